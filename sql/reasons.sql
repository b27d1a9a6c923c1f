-- explain_job() and explain_queue() return one row per finding, with a suggested fix where there is
-- one.
\i sql/include/setup.sql

\set VERBOSITY terse
SET client_min_messages = warning;
\pset null '(null)'

CREATE FUNCTION why(job_id bigint, OUT kind text, OUT message text, OUT call text) RETURNS SETOF record LANGUAGE sql AS
	$$SELECT r.kind, masked(r.message), regexp_replace(r.fix, '\m\d{3,}', 'N', 'g') FROM jobq.explain_job(job_id) r$$;
CREATE FUNCTION why(queue text, OUT kind text, OUT message text, OUT call text)
	RETURNS SETOF record LANGUAGE sql AS
	$$SELECT r.kind, masked(r.message), concat(r.fix_function, r.fix_arguments::text)
		FROM jobq.explain_queue(queue) r$$;
SET timezone = 'UTC';
SET datestyle = ISO;
SELECT jobq.create_queue('q "1"', max_attempts => 1);
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');

SELECT * FROM why(1);
SELECT count(*) FROM why(NULL::bigint);

-- Explain a dead job and the job that it blocks in its group.
SELECT jobq.enqueue('q "1"', group_key => 'g') AS first, jobq.enqueue('q "1"', group_key => 'g') AS second \gset
SELECT jobq.fail(job_id, token, 'broken') FROM jobq.dequeue('q "1"');
SELECT * FROM why(:first);
SELECT * FROM why(:second);
-- A paused group and a paused queue each get their own fix.
SELECT jobq.pause_group('q "1"', 'g'), jobq.pause_queue('q "1"');
SELECT * FROM why(:second) WHERE call <> '';
SELECT jobq.resume_group('q "1"', 'g'), jobq.resume_queue('q "1"');

-- Explain a job with a dead dependency, and an open batch's callback.
SELECT jobq.enqueue('q "1"', after => ARRAY[:first]) AS waits, jobq.open_batch('q "1"') AS batch \gset
SELECT * FROM why(:waits);
SELECT * FROM why(:batch);

-- Explain a job that is waiting for a signal.
SELECT jobq.unblock_group('q "1"', 'g', head => 'skip');
SELECT job_id, token FROM jobq.dequeue('q "1"') \gset
SELECT status FROM jobq.suspend(:job_id, :token, 'paid');
SELECT * FROM why(:job_id);

-- explain_queue() reports concurrency limits, rate limits and pauses.
SELECT * FROM why('q "1"');
SELECT jobq.alter_queue('q "1"', concurrency => 1);
SELECT jobq.enqueue('q "1"') > 0 AS enqueued;
SELECT count(*) FROM jobq.dequeue('q "1"');
SELECT * FROM why('q "1"');
SELECT jobq.alter_queue('q "1"', rate_limit => 1, rate_interval => '1 h', reset => '{concurrency}');
SELECT jobq.enqueue('q "1"') > 0 AS enqueued;
SELECT count(*) FROM jobq.dequeue('q "1"', 2);
SELECT * FROM why('q "1"');
SELECT jobq.pause_queue('q "1"');
SELECT * FROM why('q "1"') LIMIT 1;

-- A dequeue is recorded even while the queue is paused, so the queue is known to have a worker.
SELECT jobq.create_queue('resting'), jobq.pause_queue('resting');
SELECT count(*) FROM jobq.dequeue('resting');
SELECT * FROM why('resting');

SELECT outcome($$SELECT jobq.explain_queue('none')$$), outcome('SELECT jobq.explain_queue(NULL)');

-- A group's rate limit or cool-down is reported as the cause even while the group is leased.
SELECT count(jobq.create_queue(q, group_concurrency => c, group_rate_limit => 1, group_rate_interval => '1 h'))
	FROM (VALUES ('rated ordered', NULL), ('rated parallel', 5)) v(q, c);
SELECT jobq.create_queue('cooling', group_concurrency => 5);
SELECT count(jobq.enqueue(q, group_key => 'g'))
	FROM unnest('{rated ordered,rated parallel,cooling}'::text[]) q, generate_series(1, 3);
SELECT count(*) FROM unnest('{rated ordered,rated parallel,cooling}'::text[]) q, jobq.dequeue(q, lease => '1 day');
SELECT jobq.cool_down('cooling', '1 day', group_key => 'g') IS NOT NULL AS cools;
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT queue, kind, key, masked(message) FROM jobq.problems('0') WHERE queue ~ '^(rated|cooling)' ORDER BY 1, 2;
SELECT message FROM why('rated parallel') WHERE kind = 'backlog';

-- Changing group_concurrency or isolate_above also affects groups that are already waiting for
-- their turn.
SELECT jobq.create_queue('narrowed', group_concurrency => 3), jobq.create_queue('isolated', isolate_above => 2);
SELECT count(jobq.enqueue(q, group_key => 'g')) FROM unnest('{narrowed,isolated}'::text[]) q, generate_series(1, 4);
SELECT count(*) FROM jobq.dequeue('narrowed', lease => '1 h');
SELECT count(*) FROM jobq.dequeue('isolated', groups => 'small');
SELECT jobq.alter_queue('narrowed', group_concurrency => 1), jobq.alter_queue('isolated', reset => '{isolate_above}');
SELECT group_key FROM jobq._list_groups('narrowed', state => 'full');
SELECT count(*) FROM jobq.jobs j, jobq.explain_job(j.job_id) r WHERE j.queue = 'narrowed' AND r.kind = 'group_full';
SELECT count(*) FROM jobq.dequeue('isolated', groups => 'small');
SELECT * FROM jobq.verify();
