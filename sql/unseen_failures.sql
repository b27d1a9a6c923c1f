-- A failure stays in problems() until it is resolved, and all diagnostic functions agree on its
-- cause.
\i sql/include/setup.sql
\pset format unaligned
\pset tuples_only on
SET client_min_messages = warning;
SET timezone = 'UTC';
SET datestyle = 'ISO';
SELECT to_char(now() + '1 year', '"at" YYYY-MM-DD HH24:MI') AS next_year \gset
CREATE VIEW shown AS SELECT kind, queue, fix_function, masked(message) FROM jobq.problems();
CREATE VIEW runs AS SELECT job_state, job_error FROM jobq.schedule_runs WHERE job_id IS NOT NULL ORDER BY scheduled_at;

-- A dead scheduled job and an ordinary dead job are both still reported two days later.
SELECT jobq.create_queue('night', max_attempts => 1, keep_completed => '0');
SELECT jobq.schedule('nightly', :'next_year', 'night', expires_in => '1 h') IS NOT NULL;
SELECT jobq.run_schedule('nightly') AS job \gset
SELECT jobq.enqueue('night', headers => '{"schedule": "nightly", "scheduled_at": "2999-01-01"}') AS other \gset
SELECT jobq.fail(job_id, token, 'disk full') FROM jobq.dequeue('night', 2);
SELECT jobq.test_clock('2 days') > now();
CALL becomes_true('SELECT count(*) = 1 FROM jobq_internal.outcome');
TABLE shown;
-- Completing a job with forged schedule headers does not clear the schedule's problem.
SELECT jobq.redrive('night', ARRAY[:other]);
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('night');
TABLE shown;
-- Redriving or deleting the dead job clears the problem. The run's outcome is retained.
SELECT jobq.redrive('night', ARRAY[:job]);
TABLE shown;
TABLE runs;
SELECT jobq.fail(job_id, token, 'still full') FROM jobq.dequeue('night');
SELECT status FROM jobq.delete_jobs(ARRAY[:job]);
TABLE shown;
-- The problem does not reappear once keep_dead has passed.
SELECT jobq.alter_queue('night', keep_dead => '0');
TABLE shown;
-- If keep_dead removes the dead job, the problem remains, although only the run record still refers
-- to the job.
SELECT jobq.run_schedule('nightly') AS job \gset
SELECT jobq.fail(job_id, token, 'full again') FROM jobq.dequeue('night');
SELECT jobq.test_clock('2 days 10 min') > now();
CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq.dead_letters)');
SELECT left(outcome(format($$SELECT jobq.enqueue('night', after => ARRAY[%s])$$, id)), 5)
	FROM unnest(ARRAY[:job, -:job]) id;
TABLE shown;
SELECT last_job_state, last_job_error FROM jobq.schedules;
-- A cancelled run does not clear the problem, and an expired run counts as a failure. A completed
-- run clears it.
SELECT jobq.cancel(jobq.run_schedule('nightly'));
TABLE shown;
SELECT jobq.run_schedule('nightly') > 0;
SELECT jobq.test_clock('2 days 2 h') > now();
CALL becomes_true($$SELECT last_job_state = 'expired' FROM jobq.schedules$$);
TABLE shown;
SELECT jobq.run_schedule('nightly') > 0;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('night');
TABLE shown;
TABLE runs;
SELECT jobq.pause_schedule('nightly');
TABLE shown;
SELECT jobq.unschedule('nightly');

-- If a dead job is followed by too many newer ones to be listed, its dependent is reported
-- separately. Once the newer ones are cancelled, the old dead job is reported again.
SELECT jobq.alter_queue('night', reset => '{keep_dead}');
SELECT jobq.enqueue('night') AS job \gset
SELECT jobq.enqueue('night', after => ARRAY[:job]) > 0;
SELECT jobq.fail(job_id, token, 'later') FROM jobq.dequeue('night');
SELECT count(*) FROM jobq.enqueue_many('night', (SELECT jsonb_agg(0) FROM generate_series(1, 100)));
SELECT count(jobq.fail(job_id, token, 'later')) FROM jobq.dequeue('night', 100);
TABLE shown;
SELECT count(jobq.cancel(job_id)) FROM jobq.dead_letters WHERE job_id <> :job;
TABLE shown;
SELECT jobq.drop_queue('night', force => true);

-- Unusable handlers and schedules are reported before any job fails.
CREATE ROLE regress_jobq_app;
CREATE FUNCTION work(jsonb) RETURNS void LANGUAGE sql AS '';
SELECT jobq.create_queue('code');
SELECT jobq.grant_queue('code', 'regress_jobq_app', '{manage}');
SET ROLE regress_jobq_app;
SELECT jobq.set_handler('code', 'work'), jobq.schedule('yearly', :'next_year', 'code') IS NOT NULL;
RESET ROLE;
TABLE shown;
REVOKE EXECUTE ON FUNCTION work FROM PUBLIC;
SELECT jobq.revoke_queue('code', 'regress_jobq_app', '{manage}');
TABLE shown;
DROP FUNCTION work;
SELECT * FROM shown WHERE kind = 'unusable_handler';
SELECT kind FROM jobq.explain_queue('code') WHERE kind LIKE 'unusable%';
SELECT jobq.drop_queue('code', force => true);

-- Return the fixes that explain_job(), explain_queue() and problems() suggest.
CREATE FUNCTION fixes(job bigint) RETURNS TABLE (source text, kind text, fix text) LANGUAGE sql AS $$
	SELECT 'job', kind, fix_function || fix_arguments
	FROM jobq.explain_job(job) WHERE fix_function IS NOT NULL
	UNION ALL SELECT 'queue', e.kind, fix_function || fix_arguments
		FROM jobq.job(job) j, jobq.explain_queue(j.queue) e WHERE fix_function IS NOT NULL
	UNION ALL SELECT 'problems', kind, concat(fix_function, fix_arguments)
		FROM jobq.problems() WHERE waiting > 0
$$;

-- A silent worker in another queue holds all slots of a shared limit.
SELECT jobq.create_queue(q, concurrency => 2, limit_name => 'api', lease => '20 min') FROM unnest('{a,b}'::text[]) q;
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT count(*) FROM jobq.enqueue_many('a', '[1, 2]');
SELECT count(*) FROM jobq.dequeue('a', 2, worker => 'gone');
SELECT jobq.enqueue('b') AS job \gset
SELECT jobq.test_clock('2 days 2 h 2 min') > now();
SELECT source, kind FROM fixes(:job);
SELECT jobq.test_clock('2 days 2 h 9 min') > now();
SELECT * FROM fixes(:job);
SELECT queue, condition FROM jobq.status;
SELECT jobq.end_leases('gone', 'a');
SELECT job_id = :job FROM jobq.dequeue('b');
SELECT jobq.drop_queue(q, force => true) FROM unnest('{a,b}'::text[]) q;

-- All three functions blame the hung job that is holding up a group.
SELECT jobq.create_queue('orders', group_lease => '30 days');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT max(jobq.enqueue('orders', group_key => 'ann')) AS job FROM generate_series(1, 2) \gset
SELECT count(*) FROM jobq.dequeue('orders', group_batch => 1, worker => 'w');
SELECT jobq.test_clock('2 days 4 h') > now();
SELECT * FROM fixes(:job);
SELECT jobq.drop_queue('orders', force => true);

-- If a job runs far longer than usual, it is reported as hung even though it has a timeout. A hung
-- job that started later is reported too.
SELECT jobq.create_queue('slow', lease => '30 days');
SELECT jobq.enqueue('slow', name => 'quick') > 0;
SELECT jobq.complete(job_id, token) FROM jobq.dequeue('slow');
SELECT count(jobq.enqueue('slow', name => n, timeout => t))
	FROM (VALUES ('new', interval '12 h'), ('quick', '12 h'), ('other', NULL)) v (n, t);
SELECT d.name FROM unnest('{first,second,third}'::text[]) w, jobq.dequeue('slow', worker => w) d;
-- A dead worker is listed as silent for as long as it holds a lease.
SELECT jobq.create_queue('long', lease => '30 days'), jobq.enqueue('long') > 0;
SELECT jobq.report_worker('dead', '{long}'), count(*) FROM jobq.dequeue('long', worker => 'dead');
SELECT jobq.test_clock('2 days 6 h') > now();
SELECT kind, key FROM jobq.problems() ORDER BY 1, 2;
SELECT state FROM jobq.workers WHERE worker = 'dead';
SELECT jobq.end_leases('dead');
SELECT count(*) FROM jobq.workers WHERE worker = 'dead';
SELECT jobq.drop_queue(q, force => true) FROM unnest('{slow,long}'::text[]) q;

-- The fixes also cover groups and dead jobs beyond the listing limit, even without an error
-- message.
SELECT jobq.create_queue('many', max_attempts => 1);
SELECT count(jobq.enqueue('many', group_key => CASE WHEN i <= 120 THEN i::text END)) FROM generate_series(1, 240) i;
SELECT count(jobq.fail(job_id, token)) FROM generate_series(1, 240) i, jobq.dequeue('many', worker => 'w' || i);
SELECT kind, message FROM jobq.problems() WHERE fix_function = 'redrive';
SELECT outcome(fix) FROM (SELECT fix FROM jobq.problems() WHERE kind = 'group_blocked' AND key IS NULL) p;
SELECT fix FROM jobq.problems() WHERE kind = 'dead_jobs' \gexec
SELECT ready, dead FROM jobq.status;
SELECT jobq.drop_queue('many', force => true);

-- An executor only counts as a worker for the queue whose job it is running. Its hung job can be
-- cancelled.
CREATE FUNCTION hang() RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(600)';
SELECT count(jobq.create_queue(q)), count(jobq.set_handler(q, 'hang', timeout => '1 day'))
	FROM unnest('{hangs,idle}'::text[]) q;
SELECT jobq.enqueue('hangs') AS job \gset
CALL becomes_true($$SELECT workers = 1 AND active = 1 FROM jobq.status WHERE queue = 'hangs'$$);
SELECT jobq.test_clock('2 days 12 h') > now();
SELECT queue, condition, workers FROM jobq.status;
SELECT message LIKE format('Job %s %% cancel the job.', :job) FROM jobq.problems();
SELECT jobq.cancel(:job);
CALL becomes_true($$SELECT bool_and(condition = 'ok' AND active = 0) FROM jobq.status$$);
SELECT * FROM jobq.verify();
