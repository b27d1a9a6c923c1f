-- If a suggested fix could do harm, problems() returns it as an SQL comment. Also check that when
-- one queue has many problems, the worst problems in other queues are still reported.
\i sql/include/setup.sql
\set ECHO none
\i sql/include/rates.sql
\set ECHO all
CREATE VIEW shown AS SELECT queue, kind, masked(message) AS message, masked(fix) AS fix FROM jobq.problems();
CREATE FUNCTION kill(queue text) RETURNS text LANGUAGE sql AS
	$$SELECT jobq.alter_queue(queue, max_attempts => 1);
	SELECT jobq.fail(job_id, token, 'boom') FROM jobq.dequeue(queue, group_batch => 1)$$;

-- If a worker is unnamed, or has claimed another job in the meantime, the suggested end_leases()
-- call is commented out. It would also affect the other unnamed workers, or the newer job.
SELECT jobq.create_queue('silent', lease => '5 h'), jobq.create_queue('hung', lease => '30 days');
SELECT fill('silent', '{1,1,1}'), fill('hung', '{1,1}');
SELECT count(*)
	FROM jobq.dequeue('silent') a, jobq.dequeue('silent', worker => 'w') b,
		jobq.dequeue('hung', worker => 'w') c;
SELECT pass('130 min');
SELECT count(*) FROM jobq.dequeue('silent', worker => 'w') a, jobq.dequeue('hung', worker => 'w') b;
SELECT * FROM shown ORDER BY queue, message COLLATE "C";
SELECT jobq.drop_queue(q, force => true) FROM unnest('{silent,hung}'::text[]) q;

-- If a hung job shares its lease with a job that normally takes a long time, the suggested
-- end_leases() call is commented out.
SELECT jobq.create_queue('mixed', lease => '30 days');
SELECT count(jobq.enqueue('mixed', name => name)) FROM unnest('{export,mail}'::text[]) name, generate_series(1, 30);
CREATE TABLE usual AS SELECT * FROM jobq.dequeue('mixed', 60);
SELECT count(jobq.complete(job_id, token)) FROM usual WHERE name = 'mail';
SELECT pass('2 h');
SELECT count(jobq.complete(job_id, token)) FROM usual WHERE name = 'export';
SELECT jobq.enqueue('mixed', name => 'export') > 0, jobq.enqueue('mixed', name => 'mail') > 0;
SELECT count(*) FROM jobq.dequeue('mixed', 2, worker => 'w');
SELECT pass('15 min');
SELECT j.name, p.fix FROM jobq.problems() p, jobq.job(p.job_id) j WHERE p.kind = 'hung_job';
-- After the slow export job completes, the suggested end_leases() call is still commented out. The
-- mail job looks hung, but it may just have been waiting for the export to finish.
SELECT jobq.complete(j.job_id, l.token)
	FROM jobq.jobs j, jobq_internal.lease l WHERE j.name = 'export' AND j.state = 'active';
SELECT fix FROM shown WHERE kind = 'hung_job';
SELECT jobq.drop_queue('mixed', force => true);

-- If a schedule's dead job was passed to a dead-letter queue and then deleted, the suggested
-- run_schedule() call is commented out.
SELECT jobq.create_queue('rest'), jobq.create_queue('brief', dead_letter_queue => 'rest', keep_dead => '0');
SELECT jobq.schedule('brief', '0 0 29 2 *', 'brief') IS NOT NULL, jobq.run_schedule('brief') > 0;
SELECT kill('brief');
SELECT pass('10 min');
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq.dead_letters)');
SELECT fix FROM shown WHERE kind = 'dead_schedule';
SELECT jobq.drop_queue(q, force => true) FROM unnest('{brief,rest}'::text[]) q;

-- If a dead job was skipped by its FIFO group or passed to a dead-letter queue, the suggested
-- redrive() call is commented out.
SELECT jobq.create_queue('skips', on_dead => 'skip'), jobq.create_queue('parallel', group_concurrency => 2);
SELECT jobq.create_queue('morgue'), jobq.create_queue('copies', dead_letter_queue => 'morgue');
SELECT fill('skips', '{1,1}', 'g'), fill('parallel', '{1}', 'g'), fill('copies', '{1}'), fill('copies', '{1}', 'g');
SELECT kill(q) FROM unnest('{skips,parallel,copies,copies}'::text[]) q;
SELECT * FROM shown WHERE kind <> 'no_worker' ORDER BY queue, kind;
SELECT fill('skips', array_fill(1, '{100}'));
SELECT count(jobq.fail(job_id, token, 'boom', retry => false))
	FROM generate_series(1, 2) n, jobq.dequeue('skips', 100, worker => 'w' || n);
SELECT fix FROM shown WHERE queue = 'skips';
SELECT jobq.create_queue('flood');
SELECT count(*) FROM jobq.enqueue_many('flood', to_jsonb(array_fill(1, '{1001}')));
SELECT count(jobq.fail(job_id, token, 'boom', retry => false)) FROM jobq.dequeue('flood', 1001);
SELECT fix FROM shown WHERE queue = 'flood';

-- explain_queue() names the group that holds up all ready jobs. Redriving a blocking job is safe,
-- because it keeps its position.
SELECT jobq.create_queue('billing'), jobq.create_queue('many');
SELECT count(fill('many', '{1}', 'g' || n)), count(jobq.pause_group('many', 'g' || n)) FROM generate_series(1, 101) n;
SELECT starts('many'), fill('billing', '{1,1}', 'g');
SELECT kill('billing');
SELECT q, kind, fix_function FROM unnest('{billing,many}'::text[]) q, jobq.explain_queue(q) WHERE fix IS NOT NULL;
SELECT masked(fix) FROM jobq.dead_letters d, jobq.explain_job(d.job_id) WHERE d.queue = 'billing' AND kind = 'dead';

-- Even when many groups were paused earlier, problems() still reports a blocked group, whether it
-- is in the same queue or in another.
SELECT fill('many', '{1,1}', 'blocked');
SELECT kill('many');
SELECT queue, kind FROM shown WHERE kind = 'group_blocked' ORDER BY 1;

-- When one queue has 100 problems of the same kind, problems() still reports that kind for a second
-- queue. Check this for group cool-downs, paused schedules and unusable schedules.
SELECT jobq.create_queue('first'), jobq.create_queue('second');
CREATE VIEW crowd AS
	SELECT CASE WHEN n <= 100 THEN 'first' ELSE 'second' END AS q, 'n' || n AS name
	FROM generate_series(1, 101) n;
SELECT count(fill(q, '{1}', name)), count(jobq.cool_down(q, '1 day', group_key => name)) FROM crowd;
SELECT count(jobq.schedule(name, '0 0 29 2 *', q)), count(jobq.pause_schedule(name)) FROM crowd;
SELECT DISTINCT queue, kind FROM jobq.problems('0') WHERE kind IN ('group_cool_down', 'paused_schedule') ORDER BY 1, 2;
SELECT kind FROM jobq.explain_queue('second') WHERE fix IS NOT NULL;
CREATE ROLE regress_jobq_planner;
SELECT jobq.grant_queue(q, 'regress_jobq_planner', '{enqueue,manage}') FROM unnest('{first,second}'::text[]) q;
SET ROLE regress_jobq_planner;
SELECT count(jobq.schedule('own' || n, '0 0 29 2 *', CASE WHEN n <= 100 THEN 'first' ELSE 'second' END))
	FROM generate_series(1, 101) n;
RESET ROLE;
SELECT jobq.revoke_queue(q, 'regress_jobq_planner', '{enqueue,manage}') FROM unnest('{first,second}'::text[]) q;
SELECT queue, count(*) FROM shown WHERE kind = 'unusable_schedule' GROUP BY 1 ORDER BY 1;
