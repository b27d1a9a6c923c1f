-- What happens to a group when its job fails, is released, or loses its lease.
\i sql/include/setup.sql
\i sql/include/groups.sql
SELECT jobq.create_queue('hold', max_attempts => 3, backoff => 'fixed', backoff_base => '1 h');
SELECT jobq.create_queue('pass', max_attempts => 3, backoff => 'fixed', backoff_base => '1 h', on_retry => 'pass');

-- With on_retry => 'hold', a failed job stays first and its group waits out the backoff. Other
-- groups are unaffected.
SELECT count(*) FROM jobq.enqueue_many('hold', '["a1", "a2", "a3", "b1"]', group_keys => '{a,a,a,b}');
SELECT jobq.enqueue('hold', '"free"', priority => 1) > 0 AS job;
SELECT take('hold', 2);
SELECT failed('a1');
SELECT * FROM groups WHERE queue = 'hold' ORDER BY 2;
SELECT * FROM jobs WHERE queue = 'hold';
SELECT explained('a1');
SELECT explained('a2');
SELECT * FROM counts WHERE queue = 'hold';
SELECT outcome($$SELECT failed('a1')$$);
SELECT take('hold', 10), done('b1'), done('free');
-- Enqueueing to a waiting group appends the job without making the group ready.
SELECT jobq.enqueue('hold', '"a4"', group_key => 'a') > 0 AS job;
SELECT take('hold', 10);
-- run_now() on the first job skips the backoff. It has no effect on later jobs, or if there is no
-- backoff.
SELECT run_now(ARRAY[id('a2'), id('a3')]);
SELECT run_now(ARRAY[id('a1')]), run_now(ARRAY[id('a1')]);
SELECT * FROM groups WHERE queue = 'hold' ORDER BY 2;
SELECT take('hold'), failed('a1', '0');
SELECT take('hold'), done('a1');
CALL drain('hold', NULL);
-- The group becomes ready automatically after the backoff.
SELECT count(*) FROM jobq.enqueue_many('hold', '["c1", "c2"]', group_keys => '{c,c}');
SELECT take('hold'), failed('c1', '50 ms');
SELECT take('hold', wait => '30 s'), done('c1');
CALL drain('hold', NULL);
SELECT f.value ->> 'attempt' AS attempt, f.value ->> 'error' AS error
	FROM jobq.job(id('a1')), jsonb_array_elements(failures) f;
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- With on_retry => 'pass', the group continues, and the failed job rejoins at the back when it is
-- due.
SELECT count(*) FROM jobq.enqueue_many('pass', '["d1", "d2", "d3"]', group_keys => '{d,d,d}');
SELECT take('pass'), failed('d1');
SELECT * FROM groups WHERE queue = 'pass';
SELECT * FROM jobs WHERE queue = 'pass';
SELECT explained('d1');
SELECT take('pass'), done('d2');
SELECT run_now(ARRAY[id('d1')]);
SELECT jobq.enqueue('pass', '"d4"', group_key => 'd') > 0 AS job;
CALL drain('pass', NULL);
SELECT * FROM left_over;

-- By default, a dead job blocks its group until an operator intervenes.
SELECT count(*) FROM jobq.enqueue_many('hold', '["e1", "e2", "f1"]', group_keys => '{e,e,f}', max_attempts => 1);
SELECT take('hold'), failed('e1');
SELECT * FROM groups ORDER BY 2;
SELECT job, state, attempt, last_error FROM jobs WHERE group_key = 'e';
SELECT explained('e2');
SELECT regexp_replace(explained('e1'), '^dead since TIME', 'dead') AS explained;
SELECT reason, group_key FROM jobq.dead_letters WHERE payload = '"e1"';
SELECT take('hold', 10), done('f1');
SELECT jobq.enqueue('hold', '"e3"', group_key => 'e') > 0 AS job;
SELECT take('hold', 10);
SELECT * FROM jobq.verify();
-- unblock_group() retries the dead job in its old position, with its attempts reset and its
-- failures kept.
SELECT jobq.unblock_group('hold', 'e');
SELECT group_key, state, jobs FROM groups ORDER BY 1;
SELECT job, state, attempt, last_error FROM jobs WHERE group_key = 'e';
SELECT take('hold'), failed('e1', retry => false);
-- When unblock_group() is called with 'skip', the group continues and the job stays dead.
SELECT jobq.unblock_group('hold', 'e', 'skip');
SELECT take('hold'), failed('e2', retry => false);
SELECT jobq.unblock_group('hold', 'e', head => 'skip');
SELECT take('hold'), done('e3');
SELECT payload, reason, attempt, jsonb_array_length(failures) AS failures
	FROM jobq.dead_letters WHERE queue = 'hold' ORDER BY job_id;
SELECT * FROM left_over;
-- unblock_group() rejects unblocked groups, unknown groups and invalid arguments.
SELECT args, outcome('SELECT jobq.unblock_group(' || args || ')')
	FROM unnest(ARRAY[$$'hold', 'e'$$, $$'hold', 'e', 'skip'$$, $$'hold', 'never seen'$$,
		$$'hold', 'e', 'drop'$$, $$'hold', 'e', NULL$$, $$'no such', 'e'$$, $$'hold', ''$$,
		$$'hold', NULL$$, $$NULL, 'e'$$]) args;

-- Failing or releasing one job releases the whole group lease. All jobs keep their positions, and
-- the later ones do not use an attempt.
SELECT count(*) FROM jobq.enqueue_many('hold', '["n1", "n2", "n3", "n4", "n5"]', group_keys => '{n,n,n,n,n}');
SELECT take('hold', 4, 4), done('n1');
SELECT failed('n2', '0');
SELECT job, state, attempt, last_error FROM jobs WHERE group_key = 'n';
SELECT outcome(format('SELECT %s(%L)', call, job))
	FROM unnest('{done,failed,released,extended}'::text[]) call, unnest('{n2,n3}'::text[]) job;
SELECT * FROM jobq.verify();
SELECT take('hold', 3, 3), released('n2');
SELECT job, state, attempt FROM jobs WHERE group_key = 'n';
SELECT take('hold', 10, 10), done('n2'), done('n3'), released('n4', '1 h');
SELECT * FROM groups;
SELECT take('hold');
SELECT run_now(ARRAY[id('n4')]);
SELECT take('hold', 10, 10), failed('n4');
SELECT run_now(ARRAY[id('n4')]);
CALL drain('hold', NULL);
-- The _many functions report "ok" for jobs that are released because an earlier job failed or was
-- released.
SELECT count(*) FROM jobq.enqueue_many('hold', '["q1", "q2", "q3", "r1", "r2", "s1", "s2"]',
	group_keys => '{q,q,q,r,r,s,s}');
SELECT take('hold', 10, 3);
SELECT h.job, s.status
	FROM jobq.fail_many((SELECT array_agg(job_id ORDER BY n DESC)
				FROM hand WHERE job IN ('q1', 'q3', 'r2', 's1')),
			(SELECT array_agg(token ORDER BY n DESC) FROM hand WHERE job IN ('q1', 'q3', 'r2', 's1')),
			'broken', '0') s
		JOIN hand h USING (job_id)
	ORDER BY 1;
SELECT job, state, attempt FROM jobs WHERE group_key IN ('q', 'r', 's');
SELECT h.job, s.status FROM jobq.release_many((SELECT array_agg(job_id ORDER BY n DESC) FROM hand WHERE job ~ '^[qrs]'),
	(SELECT array_agg(token ORDER BY n DESC) FROM hand WHERE job ~ '^[qrs]')) s JOIN hand h USING (job_id) ORDER BY 1;
SELECT take('hold', 10, 3);
SELECT h.job, s.status
	FROM jobq.complete_many((SELECT array_agg(job_id ORDER BY job)
				FROM hand WHERE n > (SELECT max(n) - 7 FROM hand)),
			(SELECT array_agg(token ORDER BY job) FROM hand WHERE n > (SELECT max(n) - 7 FROM hand))) s
		JOIN (SELECT DISTINCT job, job_id FROM hand) h USING (job_id)
	ORDER BY 1;
SELECT * FROM left_over;
SELECT * FROM jobq.verify();

-- When a group lease expires, the jobs keep their positions, and only the running job's attempt
-- number advances.
SELECT count(*) FROM jobq.enqueue_many('hold', '["t1", "t2", "t3", "t4"]', group_keys => '{t,t,t,t}');
SELECT take('hold', 3, 3, worker => 'gone', lease => '1 ms');
SELECT take('hold', wait => '30 s');
SELECT job, state, attempt, last_error FROM jobs WHERE group_key = 't';
SELECT failed, retried FROM counts WHERE queue = 'hold';
SELECT done('t1');
-- Jobs completed before the expiry stay completed. t3 has now crashed twice, so it is leased alone
-- as a suspect.
SELECT take('hold', 2, 2, lease => '2 s'), done('t2');
SELECT take('hold', 2, 2, wait => '30 s');
SELECT job, state, attempt FROM jobs WHERE group_key = 't';
SELECT done('t3');
SELECT take('hold', 2, 2), done('t4');
-- Once another worker has the group, the old token is rejected.
SELECT jobq.enqueue('hold', '"u1"', group_key => 'u') > 0 AS job;
SELECT job_id AS job, token AS old FROM jobq.dequeue('hold', lease => '1 ms') \gset
SELECT take('hold', wait => '30 s');
SELECT outcome(format('SELECT jobq.%s(%s, %s)', call, :job, :old))
	FROM unnest('{complete,fail,release,extend}'::text[]) call;
SELECT outcome(format('SELECT jobq.complete_and_dequeue(%s, %s, ''hold'')', :job, :old));
SELECT max(token) > :old AS newer FROM hand WHERE job = 'u1';
SELECT done('u1');
SELECT * FROM jobq.verify();
SELECT * FROM left_over;

-- Jobs with a cancellation request are cancelled when the lease is given up, and the group
-- continues.
SELECT count(*) FROM jobq.enqueue_many('hold', '["y1", "y2", "y3", "y4"]', group_keys => '{y,y,y,y}');
SELECT take('hold', 3, 3);
SELECT jobq.cancel(id('y1')), jobq.cancel(id('y3'));
SELECT extended('y1'), extended('y2'), extended('y3');
SELECT failed('y1');
SELECT job, state, attempt FROM jobs WHERE group_key = 'y';
SELECT take('hold'), released('y2');
SELECT jobq.cancel(id('y2'));
CALL drain('hold', NULL);
SELECT * FROM left_over;

-- A claim that is rolled back three times in a row counts as a failed attempt of the group's first job.
SELECT count(*) FROM jobq.enqueue_many('hold', '["z1", "z2"]', group_keys => '{z,z}');
DO $$
BEGIN
	FOR n IN 1 .. 3 LOOP
		PERFORM jobq.dequeue('hold');
		ROLLBACK;
	END LOOP;
END
$$;
CALL becomes_true('SELECT attempt = 1 FROM jobq.jobs WHERE payload = ''"z1"''');
SELECT job, state, attempt, last_error FROM jobs WHERE group_key = 'z';
SELECT group_key, state, jobs, waits FROM groups;
SELECT * FROM jobq.verify();
SELECT run_now(ARRAY[id('z1')]);
CALL drain('hold', NULL);

SELECT * FROM counts;
SELECT * FROM left_over;
-- A grouped job can be completed after its lease expires, provided that the group has not moved
-- past it and the lease held no other job.
SELECT jobq.create_queue('tardy', max_attempts => 2),
	jobq.create_queue('tardy_dead', max_attempts => 1),
	jobq.create_queue('tardy_pass', on_retry => 'pass'),
	jobq.create_queue('tardy_skip', max_attempts => 1, on_dead => 'skip');
CREATE FUNCTION late(job text) RETURNS text LANGUAGE sql AS $$
	SELECT split_part(outcome(format('SELECT jobq.complete(%s, %s)', job_id, token)), ' | ', 1)
	FROM hand h WHERE h.job = $1 ORDER BY n DESC LIMIT 1$$;
CREATE PROCEDURE expires() LANGUAGE plpgsql AS $$
	BEGIN
		COMMIT;
		CALL becomes_true('SELECT NOT EXISTS (SELECT FROM jobq.groups JOIN hand USING (token)
			WHERE lease_expires_at < clock_timestamp() + interval ''1 s'')');
	END$$;
SELECT count(*) FROM jobq.enqueue_many('tardy', '["t1","t2","t3"]', group_keys => '{g,g,g}');
SELECT take('tardy', lease => '1 ms');
CALL expires();
SELECT late('t1');
SELECT take('tardy', 2, 2, lease => '1 ms');
CALL expires();
SELECT late('t2'), late('t3');
SELECT take('tardy');
SELECT count(*) FROM jobq.enqueue_many('tardy_dead', '["d1","d2"]', group_keys => '{g,g}');
SELECT take('tardy_dead', lease => '1 ms');
CALL expires();
SELECT state FROM jobq.groups WHERE queue = 'tardy_dead';
SELECT late('d1');
SELECT take('tardy_dead', lease => '1 ms');
CALL expires();
SELECT jobq.unblock_group('tardy_dead', 'g', head => 'skip');
SELECT late('d2');
-- With on_retry => 'pass', a crashed job keeps its position, so it can be completed late. A skipped
-- dead job cannot.
SELECT count(*)
	FROM jobq.enqueue_many('tardy_pass', '["p1","p2"]', group_keys => '{g,g}') p,
		jobq.enqueue_many('tardy_skip', '["s1","s2"]', group_keys => '{g,g}') s;
SELECT take('tardy_pass', lease => '1 ms'), take('tardy_skip', lease => '1 ms');
CALL expires();
SELECT late('p1'), late('s1');
SELECT take('tardy_pass'), take('tardy_skip');
-- A late fail() also works, and leaves the group in backoff or blocked.
SELECT count(*)
	FROM jobq.enqueue_many('tardy', '["late1","late2"]', group_keys => '{u,u}') u,
		jobq.enqueue_many('tardy_dead', '["stuck1","stuck2"]', group_keys => '{v,v}') v;
SELECT take('tardy', lease => '1 ms'), take('tardy_dead', lease => '1 ms');
CALL expires();
SELECT job, jobq.fail(job_id, token, 'no answer', '1 hour') FROM hand WHERE job IN ('late1', 'stuck1') ORDER BY 1;
SELECT group_key, state, jobs, wake_at > now() + interval '50 min' AS waits
	FROM jobq.groups WHERE group_key IN ('u', 'v') ORDER BY 1;
SELECT payload, state, attempt, last_error FROM jobq.jobs WHERE group_key IN ('u', 'v') ORDER BY job_id;

SELECT * FROM jobq.verify();

-- When a multi-job claim is rolled back three times, only the first job in each group is charged an
-- attempt.
SELECT count(jobq.drop_queue(queue, force => true)) > 0 AS dropped
	FROM (SELECT queue FROM jobq.queues ORDER BY dead_letter_queue) q;
SELECT jobq.create_queue('work', backoff => 'fixed', backoff_base => '1 h');
SELECT count(*) FROM jobq.enqueue_many(
	'work',
	(SELECT jsonb_agg(g || n ORDER BY n, g)
		FROM unnest('{a,b,c,d,e,f}'::text[]) g, generate_series(1, 6) n),
	group_keys => (SELECT array_agg(g ORDER BY n, g)
		FROM unnest('{a,b,c,d,e,f}'::text[]) g, generate_series(1, 6) n));
BEGIN;
SELECT take('work', 36, 6);
ROLLBACK;
BEGIN;
SELECT take('work', 36, 6) \g /dev/null
ROLLBACK;
BEGIN;
SELECT take('work', 36, 6) \g /dev/null
ROLLBACK;
CALL becomes_true($$SELECT count(*) = 6 FROM jobq_internal.failure$$);
SELECT * FROM backlogs;
SELECT failed, retried FROM counts;
SELECT DISTINCT last_error FROM jobs ORDER BY 1;
SELECT * FROM jobq.verify();
SELECT jobq.purge_queue('work', '{ready,delayed}');
SELECT * FROM left_over;
-- Releasing the first job in a group lease releases the others too. If one of them has a
-- cancellation request, release_many() still reports it as cancelled.
SELECT jobq.create_queue('behind');
SELECT count(*) FROM jobq.enqueue_many('behind', '[1, 2, 3]', group_keys => '{g,g,g}');
SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM jobq.dequeue('behind', 3, group_batch => 3) \gset
SELECT jobq.cancel((:'ids'::bigint[])[3]);
SELECT status FROM jobq.release_many(:'ids', :'tokens');
SELECT * FROM jobq.verify();
