-- _queue_flow() returns each queue's recent activity by minute or by hour. The test uses
-- test_clock() to control which minute each call falls in.
\i sql/include/setup.sql

\set VERBOSITY terse
SET client_min_messages = warning;
\pset null '(null)'

-- Start at the top of a future hour. at() sets every session's clock to an offset from that time.
SELECT date_trunc('hour', now()) + interval '3 hours' AS start \gset
CREATE FUNCTION at(start timestamptz, after interval) RETURNS boolean LANGUAGE sql AS
	$$SELECT jobq.test_clock(start + after - clock_timestamp()) >= start + after$$;
-- Return the last n buckets of each series.
CREATE FUNCTION flow(hours boolean, n int, OUT queue text, OUT enqueued bigint[],
		OUT completed bigint[], OUT failed bigint[], OUT dead bigint[], OUT expired_leases bigint[],
		OUT ready bigint[], OUT waited boolean[])
	RETURNS SETOF record LANGUAGE sql AS $$
	SELECT f.queue, f.enqueued[c - n + 1:], f.completed[c - n + 1:], f.failed[c - n + 1:],
		f.dead[c - n + 1:], f.expired_leases[c - n + 1:], f.ready[c - n + 1:],
		ARRAY(SELECT w >= 0 FROM unnest(f.wait_p50[c - n + 1:]) w)
	FROM jobq._queue_flow(hours) f, cardinality(f.enqueued) c ORDER BY 1
$$;
SELECT jobq.create_queue(q, max_attempts => 1) FROM unnest('{busy,idle}'::text[]) q;
CALL becomes_true('SELECT bool_and(exact) FROM jobq.queues');

SELECT at(:'start', '1 s');
SELECT count(*) FROM jobq.enqueue_many('busy', '[1, 2, 3, 4, 5]');
SELECT at(:'start', '1 min 1 s');
SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('busy', 2);
SELECT count(*) FROM jobq.dequeue('busy') d, jobq.fail(d.job_id, d.token, 'x');
-- Two idle minutes show up as zero counts.
SELECT at(:'start', '4 min 1 s');
SELECT jobq.enqueue('busy') > 0 AS enqueued;
SELECT * FROM flow(false, 5);
SELECT * FROM flow(true, 2);
SELECT began_at = :'start'::timestamptz - interval '55 min' AS since,
		cardinality(enqueued) AS minutes, cardinality(wait_p50) AS waits
	FROM jobq._queue_flow();
SELECT began_at = :'start'::timestamptz - interval '47 hours' AS since,
		cardinality(enqueued) AS hours, enqueued[1] AS before_the_server
	FROM jobq._queue_flow(true);

-- An hour later, the per-minute buckets are reused without showing stale counts.
SELECT at(:'start', '1 h 1 min 1 s');
SELECT jobq.enqueue('busy') > 0 AS enqueued;
SELECT * FROM flow(false, 3);
SELECT (SELECT sum(n) FROM unnest(enqueued) n) AS enqueued,
		(SELECT sum(n) FROM unnest(completed) n) AS completed
	FROM jobq._queue_flow() WHERE queue = 'busy';
SELECT * FROM flow(true, 3);
-- After three days, all activity has aged out, but the ready count is still reported.
SELECT at(:'start', '3 days');
SELECT * FROM flow(false, 2);
SELECT (SELECT sum(n) FROM unnest(enqueued) n) AS enqueued, ready[1] AS ready
	FROM jobq._queue_flow(true) WHERE queue = 'busy';

SELECT outcome('SELECT jobq._queue_flow(NULL)');
SELECT * FROM jobq.verify();
