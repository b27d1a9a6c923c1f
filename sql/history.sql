\i sql/include/setup.sql
-- Finished jobs are deleted soon after their retention period, by truncating whole history tables.
CREATE FUNCTION finish(queue text) RETURNS bigint LANGUAGE sql AS
	$$SELECT count(jobq.complete(job_id, token, '"done"')) FROM jobq.dequeue(queue)$$;
CREATE VIEW kept AS SELECT q.name, q.keep_completed AS keep, h.part, e.expiry - h.finished AS stays
	FROM jobq_internal.history h JOIN jobq_internal.queue q ON q.id = h.queue_id
		LEFT JOIN (SELECT part, max(expiry) AS expiry FROM jobq_internal.history_expiry GROUP BY 1) e USING (part);
-- Wait for the scheduler to trim the history. Polling the history itself would block the
-- truncation.
CREATE PROCEDURE trimmed() LANGUAGE plpgsql AS $$
	BEGIN
		CALL becomes_true(
			'SELECT NOT EXISTS (SELECT FROM jobq_internal.history_expiry WHERE expiry < jobq.clock())');
	END$$;

SELECT count(jobq.create_queue(keep, keep_completed => keep::interval))
	FROM unnest(ARRAY['1 s', '5 min', '1 h', '6 h', '361 min', '1 day', '36 h', '37 h', '7 days',
		'169 h', '35 days', '36 days']) keep;
SELECT count(jobq.enqueue(queue)) FROM jobq.queues, generate_series(1, 3);
SELECT sum(finish(queue)) FROM jobq.queues;
SELECT name, stays BETWEEN keep AND greatest(2 * keep, keep + '1 hour') AS in_time,
		part = 32 AS row_by_row
	FROM kept ORDER BY keep;

SELECT jobq.test_clock('66 min') > now() AS later;
CALL trimmed();
SELECT count(*) FILTER (WHERE keep <= '5 min') AS short, count(*) FILTER (WHERE keep >= '6 h') AS long FROM kept;
-- The scheduler catches up, however many periods it has missed.
SELECT jobq.test_clock('20 days') > now() AS later;
CALL trimmed();
SELECT name FROM kept ORDER BY keep;

-- A table cannot be truncated while an open transaction has read it, and problems() reports the
-- delay.
SELECT finish('5 min');
BEGIN;
SELECT count(*) FROM jobq_internal.history;
SELECT jobq.test_clock('20 days 2 hours') > now() AS later;
SELECT kind, regexp_replace(message, '\d+', 'N', 'g') AS message FROM jobq.problems() WHERE queue IS NULL;
-- If a history table receives new jobs while it is overdue for truncation, those jobs are not
-- deleted early.
SELECT jobq.test_clock('20 days 8 hours') > now() AS later;
SELECT finish('5 min');
COMMIT;
SELECT count(*) > 0 AS kept FROM kept WHERE name = '5 min';
SELECT jobq.test_clock('21 days') > now() AS later;
CALL trimmed();
SELECT count(*) > 0 AS kept FROM kept WHERE name = '5 min';

-- After the clock is set back, jobs are not stored in a table that expires in the far future.
INSERT INTO jobq_internal.history_expiry SELECT part, '2100-01-01' FROM generate_series(0, 7) part;
SELECT finish('1 h');
SELECT part FROM kept WHERE name = '1 h';

-- A rollback also undoes the table's history_expiry row, so the next completion must insert it
-- again.
BEGIN;
SELECT finish('1 day'), finish('1 day');
ROLLBACK;
SELECT finish('1 day');

-- With keep_payload => false, the history omits payloads. Dead jobs keep theirs, so that they can
-- be redriven.
SELECT jobq.create_queue('lean', keep_payload => false), jobq.enqueue('lean', '{"secret": 1}') > 0 AS enqueued;
SELECT finish('lean');
SELECT jobq.enqueue('lean', '"again"') > 0 AS enqueued;
SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('lean');
SELECT j.state, j.payload, j.result, (SELECT payload FROM jobq.job(j.job_id)) AS same
	FROM jobq.jobs j WHERE queue = 'lean' ORDER BY job_id;
SELECT (SELECT count(*) FROM jobq.list_jobs('lean', 'completed')) AS listed, count(*) AS matching
	FROM jobq.list_jobs('lean', 'completed', has => '{}');

-- problems() reports an index that a past backlog has bloated, and its fix resolves the problem.
SELECT count(*) FROM jobq.enqueue_many('lean', (SELECT jsonb_agg(0) FROM generate_series(1, 56000)),
	unique_keys => ARRAY(SELECT rpad(n::text, 256) FROM generate_series(100001, 156000) n));
SELECT jobq.purge_queue('lean');
ANALYZE jobq_internal.job;
SELECT kind, regexp_replace(message, '\d+ MB', 'N MB') AS message FROM jobq.problems() WHERE queue IS NULL;
SELECT fix FROM jobq.problems() WHERE queue IS NULL \gexec
VACUUM jobq_internal.job;
SELECT kind FROM jobq.problems() WHERE queue IS NULL;

-- Large values are compressed with lz4 where available, including in the history.
SELECT CASE WHEN 'lz4' = ANY (enumvals) AND source = 'default' THEN 'lz4' ELSE setting END AS best
FROM pg_settings WHERE name = 'default_toast_compression' \gset
SELECT jobq.create_queue('large'), jobq.enqueue('large', to_jsonb(repeat('payload', 3000))) AS job \gset
SELECT pg_column_compression(payload) = :'best' AS payload FROM jobq_internal.job WHERE id = :job;
SELECT jobq.complete(job_id, token, to_jsonb(repeat('result', 3000))) FROM jobq.dequeue('large');
SELECT pg_column_compression(payload) = :'best' AS payload, pg_column_compression(result) = :'best' AS result
FROM jobq_internal.history WHERE id = :job;
SELECT * FROM jobq.verify();

-- A history lookup starts with the table where the previous one succeeded, and wraps around to the
-- others.
CREATE VIEW history_scans AS
	SELECT sum(idx_scan) AS n FROM pg_stat_xact_all_tables WHERE relname ~ '^history_(\d+|far)$';
SELECT FROM jobq.create_queue('brief', keep_completed => '1 h');
SELECT FROM jobq.create_queue('lasting', keep_completed => '20 days');
SELECT jobq.enqueue('brief', '{}') AS brief, jobq.enqueue('lasting', '{}') AS lasting \gset
SELECT jobq.complete(job_id, token) FROM unnest('{brief,lasting}'::text[]) q, jobq.dequeue(q);
BEGIN;
SELECT state FROM jobq.job(:lasting);
SELECT n AS before FROM history_scans \gset
SELECT state FROM jobq.job(:lasting);
SELECT n - :before AS scans FROM history_scans;
SELECT state FROM jobq.job(:brief);
COMMIT;

-- The scheduler also notices a job that finishes, or a clock that jumps, in the middle of a pass.
-- Poll without sleeping, so that the next round starts before the pass has ended.
DO $$
DECLARE
	until timestamptz := clock_timestamp() + '30 s';
BEGIN
	FOR day IN 101..150 LOOP
		PERFORM jobq.enqueue('1 h');
		COMMIT;
		PERFORM finish('1 h');
		COMMIT;
		PERFORM jobq.test_clock(day * interval '1 day');
		WHILE EXISTS (SELECT FROM jobq_internal.history_expiry WHERE expiry < jobq.clock()) LOOP
			ASSERT clock_timestamp() < until, 'the history was not trimmed';
			COMMIT;
		END LOOP;
	END LOOP;
END$$;
