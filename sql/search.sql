-- Search: a term can match an ID, a queue, a unique key, a group or a worker.
\i sql/include/setup.sql
\pset null -
SET client_min_messages = warning;
SELECT jobq.create_queue('orders'), jobq.create_queue('paid orders'), jobq.create_queue('mail');
SELECT jobq.enqueue('mail', unique_key => 'order-17') AS a,
	jobq.enqueue('orders', unique_key => 'order-18', delay => '1 day') AS b \gset
SELECT count(jobq.enqueue(q, group_key => k))
	FROM unnest('{orders,mail}'::text[]) q, unnest('{order-1,order-2,reorder}'::text[]) k;
SELECT count(*) FROM jobq.dequeue('mail', worker => 'order-worker');
SELECT count(*) FROM jobq.dequeue('mail', worker => 'order-worker');

SELECT kind, queue, key, job_id = CASE key WHEN 'order-17' THEN :a WHEN 'order-18' THEN :b END AS job
	FROM jobq._search('order') ORDER BY 1, 2, 3;
SELECT kind, queue, key FROM jobq._search('paid');
SELECT kind, queue FROM jobq._search(:'a');
SELECT count(*) FROM jobq._search('1x');
SELECT count(*) FROM jobq._search('Order');
-- Finished jobs are found by ID, but not by unique key.
SELECT jobq.cancel(:b);
SELECT kind, queue FROM jobq._search('order-18') UNION ALL SELECT kind, queue FROM jobq._search(:'b');

-- Have the session cache its plans while the tables are almost empty.
ANALYZE jobq_internal.job, jobq_internal.job_group, jobq_internal.group_backlog,
	jobq_internal.ready, jobq_internal.lease;
CREATE VIEW listed AS
	SELECT (SELECT count(*) FROM jobq.list_jobs('orders', 'ready')) AS jobs,
		(SELECT count(*) FROM jobq._list_groups('orders')) AS groups,
		(SELECT count(*) FROM jobq._list_groups('orders', 'ready')) AS ready_groups,
		(SELECT count(*) FROM jobq._search('many')) AS found;
TABLE listed;

-- A search returns at most ten results of each kind.
SELECT count(*)
	FROM jobq.enqueue_many('orders', (SELECT jsonb_agg(n) FROM generate_series(1, 30000) n),
		group_keys => (SELECT array_agg('many ' || n) FROM generate_series(1, 30000) n));
SELECT kind, count(*) FROM jobq._search('many') GROUP BY 1;
SELECT key FROM jobq._search('many 2999') ORDER BY 1;
-- The cached plans still read few rows now that the tables are large.
CREATE VIEW rows_read AS
	SELECT sum(pg_stat_get_xact_tuples_returned(oid)) AS n
	FROM pg_class WHERE relnamespace = 'jobq_internal'::regnamespace;
BEGIN;
SELECT n AS before FROM rows_read \gset
TABLE listed;
SELECT n - :before BETWEEN 160 AND 5000 AS few FROM rows_read;
COMMIT;
DROP VIEW listed, rows_read;

\set VERBOSITY terse
SELECT * FROM jobq._search('');
SELECT * FROM jobq._search(repeat('x', 257));
SELECT * FROM jobq._search(NULL);

-- Results are limited to queues that the role can see, and to data that it can read.
CREATE ROLE regress_jobq_clerk;
SELECT jobq.grant_queue('mail', 'regress_jobq_clerk', '{consume}'),
	jobq.grant_queue('paid orders', 'regress_jobq_clerk', '{enqueue}');
SET ROLE regress_jobq_clerk;
SELECT kind, queue, key FROM jobq._search('order') ORDER BY 1, 2, 3;
SELECT count(*) FROM jobq._search(:'b');
RESET ROLE;
SELECT jobq.drop_queue(q, force => true) FROM unnest('{orders,paid orders,mail}'::text[]) q;
SELECT * FROM jobq.verify();
DROP ROLE regress_jobq_clerk;
