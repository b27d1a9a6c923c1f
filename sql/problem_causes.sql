-- problems() returns one row per root cause, with its severity and the number of jobs that it holds
-- up.
\i sql/include/setup.sql

SET client_min_messages = warning;
SET timezone = 'UTC';
SET datestyle = 'ISO';
\pset null '(null)'
SELECT jobq.create_queue('hooks', concurrency => 2, lease => '20 min'),
	jobq.create_queue('llm', max_attempts => 1), jobq.create_queue('docs'),
	jobq.create_queue('reports');
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
CREATE VIEW shown AS
	SELECT severity, kind, queue, jobs, waiting, job_id IS NOT NULL AS job, error,
		masked(message) AS message
	FROM jobq.problems();

-- When a silent worker holds all slots, it is reported instead of the concurrency limit.
SELECT count(*) FROM jobq.enqueue_many('hooks', '[1, 2, 3, 4, 5]');
SELECT count(*) FROM jobq.dequeue('hooks', 2, worker => 'gone');
SELECT jobq.test_clock('2 min') > now() AS later;
SELECT * FROM shown;
SELECT jobq.test_clock('10 min') > now() AS later;
SELECT * FROM shown;

-- Dead jobs are grouped by error. A pending job that depends on two of them is counted once.
SELECT jobq.pause_queue('reports'), jobq.enqueue('reports') > 0 AS waits;
SELECT array_agg(jobq.enqueue('llm', to_jsonb('overloaded ' || i))) AS pages FROM generate_series(1, 3) i \gset
SELECT count(jobq.enqueue('llm', to_jsonb(e))) FROM unnest('{refused,refused,torn,wet}'::text[]) e;
SELECT count(jobq.enqueue('docs', after => (:'pages'::bigint[])[:2])) FROM generate_series(1, 2);
SELECT count(jobq.fail(job_id, token, payload #>> '{}')) FROM jobq.dequeue('llm', 10);
CALL becomes_true($$SELECT count(*) = 4 FROM jobq.dependencies WHERE state = 'dead'$$);
SELECT * FROM shown;
SELECT outcome(fix) FROM jobq.problems() WHERE error LIKE 'overloaded%';
SELECT kind, jobs, waiting FROM shown WHERE queue IN ('llm', 'docs');

-- A problem's error has the same error kind as its dead jobs, even with leading whitespace or a
-- long message.
SELECT jobq.create_queue('odd', max_attempts => 1);
SELECT count(jobq.enqueue('odd', to_jsonb(e)))
	FROM unnest(ARRAY[E'\n  torn\nat line 3', repeat('12345 ', 50) || 'wet']) e;
SELECT count(jobq.fail(job_id, token, payload #>> '{}')) FROM jobq.dequeue('odd', 10);
SELECT left(p.error, 11), jobq._error_kind(p.error) = d.error_kind AS same_kind, length(p.message) < 300 AS short
	FROM jobq.problems() p JOIN jobq.dead_letters d USING (job_id) WHERE p.queue = 'odd' ORDER BY 1;

-- A group is only named as the cause while it holds jobs back, not while it is available to
-- workers.
SELECT jobq.create_queue('ordered'), jobq.create_queue('parallel', group_concurrency => 1);
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');
SELECT count(jobq.enqueue(q, group_key => 'acme')) FROM unnest('{ordered,parallel}'::text[]) q, generate_series(1, 3);
CREATE VIEW cause AS
	SELECT queue, kind, key FROM jobq.problems('1 hour')
	WHERE queue IN ('ordered', 'parallel') ORDER BY 1;
SELECT jobq.test_clock('2 hours') > now() AS later;
CREATE TABLE taken AS
	SELECT d.job_id, d.token
	FROM unnest('{ordered,parallel}'::text[]) q,
		jobq.dequeue(q, group_batch => 1, lease => '1 day') d;
SELECT * FROM cause;
-- If a queue has no recent dequeues but has a live worker, no_worker is not reported, since the
-- worker may be busy with another queue. It is reported once the worker stops.
SELECT bool_and(jobq.complete(job_id, token)) FROM taken;
SELECT jobq.test_clock('2 hours 11 s') > now() AS later;
SELECT jobq.report_worker('w', '{ordered,parallel}');
SELECT * FROM cause;
SELECT jobq.report_worker('w', '{ordered,parallel}', stopped => true);
SELECT * FROM cause;
SELECT * FROM jobq.verify();
