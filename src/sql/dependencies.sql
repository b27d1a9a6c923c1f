-- Functions and views for inspecting dependencies, batches and their outcomes.

CREATE FUNCTION jobq_internal.is_finishing(job_id bigint)
	RETURNS boolean LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_is_finishing';
COMMENT ON FUNCTION jobq_internal.is_finishing IS
'Internal: returns true if the current transaction has finished this job (deleting it does not
count). Dependent jobs are not updated until commit.';

-- If a job existed when it was referenced, but now has neither a job row nor an outcome, it must
-- have been deleted manually or dropped with its queue. We never look up members marked "unknown",
-- because no privileges were checked when they were referenced.
CREATE VIEW jobq_internal.member_full AS
SELECT m.batch, m.job_id, m.in_after,
	coalesce(j.queue_id, o.queue_id) AS queue_id,
	coalesce(j.enqueued_by, o.enqueued_by) AS enqueued_by,
	coalesce(j.name, o.name) AS name,
	CASE WHEN j.queue_id IS NOT NULL THEN 'waiting'
		WHEN m.unknown THEN 'unknown'
		WHEN o.state IS NULL AND jobq_internal.is_finishing(m.job_id) THEN 'waiting'
		ELSE CASE o.state WHEN 'c' THEN 'completed' WHEN 'd' THEN 'dead' WHEN 'x' THEN 'cancelled'
			WHEN 'e' THEN 'expired' ELSE 'deleted' END END AS state,
	o.result, o.error, o.ended, m.queue_id AS batch_queue_id
FROM jobq_internal.member m
	LEFT JOIN LATERAL (
		SELECT j.queue_id, j.enqueued_by, j.name FROM jobq_internal.job j
		WHERE j.id = m.job_id AND m.unknown IS NULL
		LIMIT 1) j ON true
	LEFT JOIN LATERAL (
		SELECT o.* FROM jobq_internal.outcome o
		WHERE o.job_id = m.job_id AND j.queue_id IS NULL AND m.unknown IS NULL
		ORDER BY o.state = 'c' DESC, o.result IS NULL, o.ended DESC, o.error IS NULL
		LIMIT 1) o ON true;
COMMENT ON VIEW jobq_internal.member_full IS
'Adds each job''s state to jobq_internal.member. Used by the dependencies view, batch() and
members().';

-- An uppercase letter in dependency.ended means that the dependent stays pending in case on_job is
-- redriven. A redriven job can be running, or even finish again, before that row is updated, so we
-- check its current state. The second UNION branch covers pairs that no longer have a dependency
-- row, either because on_job completed or because the dependent started over.
CREATE VIEW jobq.dependencies WITH (security_barrier) AS
SELECT u.job_id, u.queue, u.on_job, u.state, u.waits, u.result
FROM (
	SELECT d.job_id,
		j.queue_id,
		q.name AS queue,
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
		LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
	UNION ALL
	SELECT m.batch, j.queue_id, q.name, m.job_id, m.state, false,
		CASE WHEN jobq_internal.may_read(m.queue_id, m.enqueued_by) THEN m.result END
	FROM jobq_internal.member_full m
		JOIN jobq_internal.job j ON j.id = m.batch
		LEFT JOIN jobq_internal.queue q ON q.id = m.batch_queue_id
	WHERE NOT EXISTS (
		SELECT FROM jobq_internal.dependency d WHERE d.job_id = m.batch AND d.on_job = m.job_id)
) u
WHERE jobq_internal.may_read(u.queue_id);
COMMENT ON VIEW jobq.dependencies IS
'Lists each unfinished job''s dependencies, child jobs and awaited jobs, one row per pair. You see a
row if you can read the waiting job. Lookups by job_id or on_job use an index.';
COMMENT ON COLUMN jobq.dependencies.queue IS 'Queue of the waiting job, job_id.';
COMMENT ON COLUMN jobq.dependencies.on_job IS
'The job being waited for, which can be in any queue. An open batch appears as a callback waiting
for itself.';
COMMENT ON COLUMN jobq.dependencies.state IS
'`waiting` while on_job is unfinished, or `open` until close_batch() closes the batch. Afterward,
the outcome of on_job: `completed`, `dead`, `cancelled`, `expired` or `deleted` (including when its
queue was dropped). If on_job had already left the history when the dependency was added, the
outcome is `unknown`. Once a dead dependency has resolved the wait, it shows as `dead` even after a
redrive, until the waiting job starts over.';
COMMENT ON COLUMN jobq.dependencies.waits IS
'True while this dependency keeps the job pending or suspended.';
COMMENT ON COLUMN jobq.dependencies.result IS
'Result of on_job once it completes, regardless of keep_completed. NULL if you cannot read on_job.';

CREATE FUNCTION jobq.batch(batch bigint)
	RETURNS TABLE (open boolean, total bigint, waiting bigint, completed bigint, dead bigint,
		cancelled bigint)
	LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_batch';
COMMENT ON FUNCTION jobq.batch IS
'Returns a batch''s member counts and whether it is still open. `waiting` counts unfinished members,
and `cancelled` includes expired and deleted members.

The call reads every member. It works for as long as the callback job exists, including as a dead
job or in the history.

Errors: 42704 if the batch does not exist or you cannot read its callback.';

CREATE FUNCTION jobq.members(batch bigint, start_after bigint DEFAULT 0, max_jobs int DEFAULT NULL)
	RETURNS TABLE (job_id bigint, name text, state text, result jsonb, error text,
		finished_at timestamptz)
	LANGUAGE C STABLE ROWS 100 AS 'MODULE_PATHNAME', 'jobq_members';
COMMENT ON FUNCTION jobq.members IS
'Lists a batch''s members in job ID order. By default it returns all of them. To paginate, set
max_jobs (at least 1) and pass the last job ID as start_after. Members are retained as long as the
callback job. Once the callback has finished, members that have been deleted or have left the
history lose their result and error.

`state` is `waiting`, `completed`, `dead`, `cancelled`, `expired` or `deleted`. finished_at is when
the member finished, and `error` is set for dead members. If you cannot read a member, only job_id
and `state` are filled in.

Errors: same as batch().';

CREATE FUNCTION jobq._graph(job_id bigint)
	RETURNS TABLE (job_id bigint, queue text, name text, state text, retained boolean,
		dependencies bigint[], members bigint[], more_dependencies jsonb, more_dependents jsonb,
		partial boolean)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_graph';
COMMENT ON FUNCTION jobq._graph IS
'Internal: returns a job and the jobs connected to it, up to 200 in total, for the dashboard. Jobs
that you cannot read are not returned, counted or followed.
- retained: False if the job was deleted or has left the history.
- dependencies: The returned jobs that this job was enqueued after, or has awaited.
- members: The returned jobs that are its children or batch members.
- more_dependencies, more_dependents: Counts of its direct neighbors that are not returned, such as
  {"unfinished": 40, "dead": 2, "exact": true, "set": 1}, or NULL. Unless exact, they are lower
  bounds. Counts with the same `set` describe the same jobs.
- partial: True in every row if a limit was reached.';
