-- pause_queue() records who paused a queue, when and why. purge_queue() can delete jobs
-- incrementally.
\i sql/include/setup.sql

\set VERBOSITY terse
SET client_min_messages = warning;
\pset null '(null)'
SET timezone = 'UTC';
SET datestyle = ISO;

CREATE FUNCTION pauses(OUT queue text, OUT paused boolean, OUT since boolean, OUT paused_by text,
		OUT reason text)
	RETURNS SETOF record LANGUAGE sql AS
	$$SELECT queue, paused, paused_at BETWEEN now() - interval '1 min' AND clock_timestamp(),
			as_postgres(paused_by), pause_reason
		FROM jobq.queues ORDER BY 1$$;
SELECT jobq.create_queue(q, max_attempts => 1) FROM unnest('{a,b}'::text[]) q;
CREATE ROLE regress_jobq_operator;
SELECT jobq.grant_queue('a', 'regress_jobq_operator', '{manage}');
SELECT * FROM pauses();

SET ROLE regress_jobq_operator;
SELECT jobq.pause_queue('a', 'the provider is down');
RESET ROLE;
SELECT jobq.pause_queue('b');
SELECT * FROM pauses();
-- Pausing again changes nothing, unless a new reason is given.
SELECT jobq.pause_queue('a'), jobq.pause_queue('b', reason => 'night');
SELECT * FROM pauses();
SELECT jobq.enqueue('a') > 0 AS waits;
SELECT kind, began_at IS NOT NULL AS since, masked(message) FROM jobq.problems();

-- Resuming removes the pause record, unless it is rolled back.
BEGIN;
SELECT jobq.resume_queue('a');
ROLLBACK;
SELECT jobq.resume_queue('b');
SELECT * FROM pauses();
SELECT count(*) FROM jobq_internal.pause;
-- Group pauses are recorded too, even for empty groups. Resuming an unpaused group is a no-op.
SELECT jobq.enqueue('b', group_key => 'g') AS job \gset
SET ROLE regress_jobq_operator;
SELECT outcome($$SELECT jobq.pause_group('b', 'g')$$), jobq.pause_group('a', 'idle');
RESET ROLE;
SELECT jobq.pause_group('b', 'g');
SELECT masked(message) FROM jobq.problems() WHERE kind = 'group_paused';
SELECT masked(message) FROM jobq.explain_job(:job) WHERE kind = 'group_paused';
SELECT queue, group_key, blocked_reason, wait_began_at <= now() AS since FROM jobq.groups WHERE state = 'blocked';
SELECT group_key, as_postgres(paused_by) AS paused_by, reason FROM jobq_internal.pause ORDER BY 1;
SELECT jobq.resume_group('b', 'g'), jobq.resume_group('a', 'idle'), jobq.resume_group('a', 'other');
SELECT group_key, as_postgres(paused_by) AS paused_by, reason FROM jobq_internal.pause ORDER BY 1;
SELECT jobq.purge_queue('b');
-- A queue that was paused by a direct UPDATE has no pause details.
UPDATE jobq_internal.queue SET paused = true WHERE name = 'b';
SELECT * FROM pauses();
-- Dropping a queue removes its pause records.
SELECT jobq.drop_queue('a', force => true), jobq.drop_queue('b');
SELECT count(*) FROM jobq_internal.pause;
DROP ROLE regress_jobq_operator;

SELECT jobq.create_queue('q', max_attempts => 1);
SELECT outcome($$SELECT jobq.pause_queue('q', '')$$),
	outcome($$SELECT jobq.pause_queue('q', repeat('x', 1001))$$),
	outcome($$SELECT jobq.pause_queue('none', 'x')$$);

-- With max_jobs, jobs are purged in this order: ready, grouped, delayed, pending, dead, completed.
SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3]');
SELECT count(*) FROM jobq.dequeue('q', 3) d, jobq.fail(d.job_id, d.token, 'x');
SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3]');
SELECT count(*) FROM jobq.dequeue('q', 3) d, jobq.complete(d.job_id, d.token);
SELECT count(*) FROM jobq.enqueue_many('q', (SELECT jsonb_agg(i) FROM generate_series(1, 1000) i));
SELECT count(jobq.enqueue('q', group_key => 'g' || i % 2)) FROM generate_series(1, 5) i;
SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3]', delay => '1 hour');
SELECT jobq.open_batch('q') > 0 AS pending;
CREATE VIEW counts AS
	SELECT ready, delayed, pending, dead, (SELECT count(*) FROM jobq_internal.history) AS completed
	FROM jobq.queues WHERE queue = 'q';
SELECT * FROM counts;
SELECT jobq.purge_queue('q', max_jobs => 999);
SELECT * FROM counts;
SELECT jobq.purge_queue('q', max_jobs => 3);
SELECT * FROM counts;
SELECT jobq.purge_queue('q', '{dead,completed,delayed,pending,ready}', 8);
SELECT * FROM counts;
SELECT jobq.purge_queue('q', '{dead,completed,delayed,pending,ready}', 3);
SELECT * FROM counts;
SELECT jobq.purge_queue('q', '{dead,completed}', 2);
SELECT * FROM counts;
SELECT jobq.purge_queue('q', '{dead,completed}');
SELECT * FROM counts;
SELECT jobq.purge_queue('q', max_jobs => 1);
SELECT outcome($$SELECT jobq.purge_queue('q', max_jobs => 0)$$);
SELECT * FROM jobq.verify();
