-- The views and functions that show what jobs wait for, and how their dependencies have ended.

CREATE FUNCTION jobq_internal.is_ending(job_id bigint)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_is_ending';
COMMENT ON FUNCTION jobq_internal.is_ending IS
'Internal: returns whether the current transaction has ended this job, other than by deleting it.
The jobs that have named it learn of that at the commit. For the views.';

-- A job that was known when it was named, and now is neither live nor has an outcome, was deleted
-- by hand, or with its queue. An unknown job stays so, because no privilege on it was checked.
CREATE VIEW jobq_internal.member_full AS
SELECT m.batch, m.job_id, m.in_after,
	coalesce(j.queue_id, o.queue_id) AS queue_id,
	coalesce(j.enqueued_by, o.enqueued_by) AS enqueued_by,
	coalesce(j.name, o.name) AS name,
	CASE WHEN j.queue_id IS NOT NULL THEN 'waiting'
		WHEN m.unknown THEN 'unknown'
		WHEN o.state IS NULL AND jobq_internal.is_ending(m.job_id) THEN 'waiting'
		ELSE CASE o.state WHEN 'c' THEN 'completed' WHEN 'd' THEN 'dead' WHEN 'x' THEN 'cancelled'
			WHEN 'e' THEN 'expired' ELSE 'deleted' END END AS state,
	o.result, o.error, o.ended
FROM jobq_internal.member m
	LEFT JOIN LATERAL (
		SELECT j.queue_id, j.enqueued_by, j.name FROM jobq_internal.job j
		WHERE j.id = m.job_id AND m.unknown IS NULL
		LIMIT 1) j ON true
	LEFT JOIN LATERAL (
		SELECT o.* FROM jobq_internal.outcome o
		WHERE o.job_id = m.job_id AND j.queue_id IS NULL AND m.unknown IS NULL
		ORDER BY o.state = 'c' DESC, o.ended DESC
		LIMIT 1) o ON true;
COMMENT ON VIEW jobq_internal.member_full IS
'The rows of jobq_internal.member with the state of each job, for the view dependencies, batch() and
members().';

-- If dependency.ended is in upper case, the job stays pending, because on_job may be redriven. It
-- can then end again before the row learns of that. The second part has the jobs without such a
-- row, which is deleted when on_job completes, and when the job that has waited starts anew.
CREATE VIEW jobq.dependencies WITH (security_barrier) AS
SELECT u.job_id, q.name AS queue, u.on_job, u.state, u.waits, u.result
FROM (
	SELECT d.job_id,
		j.queue_id,
		d.on_job,
		CASE
			WHEN d.on_job = d.job_id THEN 'open'
			WHEN d.ended IS NULL THEN 'waiting'
			WHEN d.ended IN ('D', 'X', 'E', 'R')
				AND EXISTS (SELECT FROM jobq_internal.job o WHERE o.id = d.on_job)
				THEN 'waiting'
			WHEN d.ended = 'D' THEN coalesce((
				SELECT CASE WHEN m.state = 'completed' THEN 'waiting' ELSE m.state END
				FROM jobq_internal.member_full m
				WHERE m.batch = d.job_id AND m.job_id = d.on_job), 'dead')
			WHEN d.ended = 'd' THEN 'dead'
			WHEN d.ended IN ('x', 'X') THEN 'cancelled'
			WHEN d.ended IN ('e', 'E') THEN 'expired'
			ELSE 'deleted'
		END AS state,
		d.ended IS NULL OR d.ended IN ('D', 'X', 'E', 'R') AS waits,
		NULL::jsonb AS result
	FROM jobq_internal.dependency d
		JOIN jobq_internal.job j ON j.id = d.job_id
	UNION ALL
	SELECT m.batch, j.queue_id, m.job_id, m.state, false,
		CASE WHEN jobq_internal.may_read(m.queue_id, m.enqueued_by) THEN m.result END
	FROM jobq_internal.member_full m
		JOIN jobq_internal.job j ON j.id = m.batch
	WHERE NOT EXISTS (
		SELECT FROM jobq_internal.dependency d WHERE d.job_id = m.batch AND d.on_job = m.job_id)
) u
	LEFT JOIN jobq_internal.queue q ON q.id = u.queue_id
WHERE jobq_internal.may_read(u.queue_id);
COMMENT ON VIEW jobq.dependencies IS
'Shows the dependencies and children of each live job, and the jobs that it has awaited, one row per
pair. A query by job_id or on_job reads only a few index pages. A user sees the rows of the waiting
jobs that the user can read.';
COMMENT ON COLUMN jobq.dependencies.queue IS 'The queue of the job that waits, which is job_id.';
COMMENT ON COLUMN jobq.dependencies.on_job IS
'The job that it waits for, in any queue. While a batch is open, its callback waits for itself.';
COMMENT ON COLUMN jobq.dependencies.state IS
'`waiting` while on_job is live; `open` for a batch that close_batch() has not closed; or how on_job
ended: `completed`, `dead`, `cancelled`, `expired` or `deleted` (also if its queue was dropped). It
is `unknown` for a job that was no longer kept when it was named. A death that has ended the wait is
shown even after a redrive of on_job, until the job that waited starts anew (rule 20).';
COMMENT ON COLUMN jobq.dependencies.waits IS
'True while on_job keeps the job pending or suspended.';
COMMENT ON COLUMN jobq.dependencies.result IS
'Result of on_job if it has completed, whatever keep_completed says. NULL if the user may not read
on_job.';

CREATE FUNCTION jobq.batch(batch bigint)
	RETURNS TABLE (open boolean, total bigint, waiting bigint, completed bigint, dead bigint,
		cancelled bigint)
	LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_batch';
COMMENT ON FUNCTION jobq.batch IS
'Returns whether a batch is open, and counts its members. `waiting` are those that have not ended,
and `cancelled` includes expired and deleted ones. The call reads all members. It works as long as
the callback is live, a dead letter or in the history.

Errors: 42704 if the batch does not exist, or if you may not read its callback.';

CREATE FUNCTION jobq.members(batch bigint, start_after bigint DEFAULT 0, max_jobs int DEFAULT NULL)
	RETURNS TABLE (job_id bigint, name text, state text, result jsonb, error text,
		finished_at timestamptz)
	LANGUAGE C STABLE ROWS 100 AS 'MODULE_PATHNAME', 'jobq_members';
COMMENT ON FUNCTION jobq.members IS
'Returns the members of a batch in the order of their ids, by default all. For pages, give max_jobs
(1 or more), and pass the last id as start_after. The members are kept as long as the callback.

`state` is `waiting`, `completed`, `dead`, `cancelled`, `expired` or `deleted`, and `error` is that
of a dead member. finished_at is when it ended. All but job_id and `state` are NULL if you may not
read the member.

Errors: those of batch().';
