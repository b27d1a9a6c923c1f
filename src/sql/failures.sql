-- Functions and views for inspecting failed attempts, regardless of the job's current state.
--
-- An unfinished job's failures are rows in jobq_internal.failure. When the job finishes or is
-- marked dead, they move into a JSON array in its history or dead_letter row. We read directly from
-- those three places, so retention and erasure need no special handling.
--
-- A worker acknowledges a cancellation by calling fail(). Its message is kept in the array, with
-- the same timestamp as the cancellation. That attempt didn't fail, so the queries here skip it.

-- An alias for jsonb_to_recordset() with a realistic row estimate. The planner assumes that the
-- original returns 100 rows.
CREATE FUNCTION jobq_internal.unnest_failures(failures jsonb)
	RETURNS TABLE (attempt int, started_at timestamptz, finished_at timestamptz, worker text,
		error text)
	LANGUAGE internal STABLE ROWS 2 AS 'jsonb_to_recordset';
COMMENT ON FUNCTION jobq_internal.unnest_failures IS
'Internal: expands a job''s JSON array of failures into rows.';

CREATE VIEW jobq_internal.finished_job AS
SELECT d.id, d.queue_id, d.enqueued_by, d.name, d.group_key, d.created, d.died AS finished,
	d.failures, text 'dead' AS state
FROM jobq_internal.dead_letter d
UNION ALL
SELECT h.id, h.queue_id, h.enqueued_by, h.name, h.group_key, h.created, h.finished, h.failures,
	CASE h.state WHEN 'c' THEN 'completed' WHEN 'x' THEN 'cancelled' ELSE 'expired' END
FROM jobq_internal.history h;
COMMENT ON VIEW jobq_internal.finished_job IS
'Internal: dead and finished jobs with their failures. Add `failures IS NOT NULL` to use the partial
indexes on the history. The view omits that condition, which would keep the planner from flattening
the UNION ALL.';

CREATE FUNCTION jobq._live_state(job_id bigint)
	RETURNS text LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_live_state';
COMMENT ON FUNCTION jobq._live_state IS
'Internal: returns an unfinished job''s state, much more cheaply than job(). Returns NULL if there
is no such job that you can read.';

-- As in the job_full view, each UNION branch has its own join to the queue table, so that a filter
-- on the queue name can use an index.
CREATE VIEW jobq.failures WITH (security_barrier) AS
SELECT u.job_id, u.queue, u.name, u.group_key, u.attempt, u.started_at, u.failed_at, u.worker,
	CASE WHEN jobq_internal.may_read(u.queue_id, u.enqueued_by) THEN u.error END AS error,
	CASE WHEN jobq_internal.may_read(u.queue_id, u.enqueued_by) THEN jobq._error_kind(u.error) END
		COLLATE "C" AS error_kind,
	coalesce(u.state, jobq._live_state(u.job_id)) AS job_state
FROM (
	SELECT f.job_id, q.name AS queue, j.queue_id, j.enqueued_by, j.name, j.group_key,
		NULL::text AS state, f.attempt, f.started AS started_at, f.at AS failed_at, f.worker,
		f.error
	FROM jobq_internal.failure f
		JOIN jobq_internal.job j ON j.id = f.job_id
		LEFT JOIN jobq_internal.queue q ON q.id = f.queue_id
	UNION ALL
	SELECT j.id, q.name, j.queue_id, j.enqueued_by, j.name, j.group_key, j.state, f.attempt,
		f.started_at, f.finished_at, f.worker, f.error
	FROM jobq_internal.finished_job j
		LEFT JOIN jobq_internal.queue q ON q.id = j.queue_id
		CROSS JOIN LATERAL jobq_internal.unnest_failures(j.failures) f
	WHERE j.failures IS NOT NULL AND (j.state, j.finished) <> ('cancelled', f.finished_at)
) u
WHERE jobq_internal.may_read(u.queue_id, u.enqueued_by);
COMMENT ON VIEW jobq.failures IS
'Lists failed attempts, one per row, including those of jobs that later succeeded. Timeouts and
crashes count as failures, but an attempt that ends in the job''s cancellation does not. `name` and
group_key are the job''s, and started_at and `worker` describe the attempt. A role with only the
`enqueue` privilege sees the failures of its own jobs.

A failure is retained as long as its job: for keep_completed after the job finishes, for keep_dead
after it dies, or until you delete it. With `keep_completed => ''0''`, a job''s failures disappear
as soon as it succeeds. continue_as_new() discards the failures of the round that it ends.

A query reads only jobs that have failed. Filter by `queue` or job_id to read fewer; a filter on
failed_at does not use an index.';
COMMENT ON COLUMN jobq.failures.attempt IS
'The attempt number. Attempts before a redrive() are numbered 0, -1 and so on.';
COMMENT ON COLUMN jobq.failures.failed_at IS 'When the failure was recorded.';
COMMENT ON COLUMN jobq.failures.error IS 'The error message, or NULL if the worker gave none.';
COMMENT ON COLUMN jobq.failures.error_kind IS
'Normalized form of `error`, for grouping, as in the dead_letters view.';
COMMENT ON COLUMN jobq.failures.job_state IS
'The job''s current state, as in the jobs view. `completed` means that it recovered.';

-- See lists.sql for how pagination works. Part 0 covers dead and finished jobs in order of finish
-- time, and part 1 covers unfinished jobs. This order means that a job that finishes between two
-- calls may be missed, but is never counted twice. Jobs outside the time range don't count toward
-- max_failures, because the index scan can skip them without visiting the heap.
CREATE FUNCTION jobq_internal.failure_page(of_queue int, start_at timestamptz, stop_at timestamptz,
	start_after text, max_failures int)
	RETURNS TABLE (job_id bigint, name text, job_state text, failed_at timestamptz, error text,
		worker text, next text)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH scanned AS MATERIALIZED (
	-- Emit each job once per failure, so that LIMIT counts failures without splitting a job across
	-- pages. Only the first copy carries the array. Every 2 kB of error text counts as an extra
	-- failure, using the length of the job's last error as an estimate for all of them.
	SELECT p.part, j.finished, j.id, j.name, j.state,
		CASE WHEN c.copy = 1 THEN j.failures END AS failures, row_number() OVER () AS position
	FROM jobq_internal.remaining_parts(ARRAY[0, 1],
			format('failures/%s/', of_queue), start_after) p,
		LATERAL (
			(SELECT j.finished, j.id, j.name, j.state, j.failures
			FROM jobq_internal.finished_job j
			WHERE p.part = 0 AND j.queue_id = of_queue AND j.failures IS NOT NULL
				AND (j.finished, j.id) > (coalesce(p.at, start_at), coalesce(p.b, 0))
				AND j.created < stop_at
			ORDER BY j.finished, j.id)
			UNION ALL
			(SELECT NULL, f.job_id, (SELECT j.name FROM jobq_internal.job j WHERE j.id = f.job_id),
				'unfinished', jsonb_agg(
					jsonb_build_object('finished_at', f.at, 'error', f.error, 'worker', f.worker))
			FROM jobq_internal.failure f
			-- Avoid writing queue_id = of_queue, which would let the planner use the job_id index.
			WHERE p.part = 1 AND (f.queue_id, f.job_id) > (of_queue, coalesce(p.b, 0))
				AND f.queue_id <= of_queue AND f.at >= start_at AND f.at < stop_at
			GROUP BY f.queue_id, f.job_id
			ORDER BY f.queue_id, f.job_id)
		) j,
		LATERAL (SELECT generate_series(1, jsonb_array_length(j.failures)
			* (1 + coalesce(octet_length(j.failures #>> '{-1,error}'), 0) / 2000))) c (copy)
	LIMIT max_failures
)
SELECT s.id, s.name, s.state, f.finished_at, f.error, f.worker, NULL
FROM scanned s, jobq_internal.unnest_failures(s.failures) f
WHERE f.finished_at >= start_at AND f.finished_at < stop_at
	AND (s.state, s.finished) <> ('cancelled', f.finished_at)
UNION ALL
SELECT NULL, NULL, NULL, NULL, NULL, NULL,
	format('failures/%s/', of_queue)
		|| jobq_internal.page_cursor(s.part, NULL, s.finished, NULL, s.id)
FROM scanned s
WHERE s.position = max_failures;
END;
COMMENT ON FUNCTION jobq_internal.failure_page IS 'Internal: reads one page of _list_failures().';

CREATE FUNCTION jobq._list_failures(queue text, start_at timestamptz, stop_at timestamptz,
	start_after text DEFAULT NULL, max_failures int DEFAULT 50)
	RETURNS TABLE (job_id bigint, name text, job_state text, failed_at timestamptz, error text,
		worker text, next text)
	LANGUAGE C STABLE ROWS 100 AS 'MODULE_PATHNAME', 'jobq_list_failures';
COMMENT ON FUNCTION jobq._list_failures IS
'Internal: returns a queue''s failed attempts with start_at <= failed_at < stop_at, one page at a
time. A call examines about max_failures attempts (up to 20,000), and never splits a job between
pages. If there may be more, the last row contains only `next`, to pass as start_after. job_state is
dead, completed, cancelled, expired or unfinished.';

CREATE FUNCTION jobq._is_retryable(job_id bigint)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_is_retryable';
COMMENT ON FUNCTION jobq._is_retryable IS
'Internal: returns true if the job is waiting out the backoff after a failure, or if redrive() would
retry it without its ID. Returns false if it is delayed for another reason, such as a snooze, or if
you cannot read it.';
