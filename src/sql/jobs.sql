-- Functions and views for modifying, inspecting and searching for jobs.

CREATE FUNCTION jobq.cancel(job_id bigint)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_cancel';
COMMENT ON FUNCTION jobq.cancel IS
'Cancels a waiting job, or asks the worker to stop a running job. At commit, cancellation cascades
to its child jobs or batch members, recursively.

Result:
- cancelled: The job was waiting and will not run.
- active: The job is running, and its worker finds out at the next extend(). Unless the worker
  completes it, the job is cancelled when the attempt finishes. An in-database handler is
  interrupted at COMMIT.
- finished: The job had already finished. A dead job becomes outdated and stops blocking its group.
- not_found: The job does not exist, you have no privilege on its queue, or job_id is NULL.

The `enqueue` privilege lets a role cancel its own jobs, and `manage` lets it cancel any job in the
queue. To cancel by unique key, use find_job(). If another transaction has locked the job, the call
waits.';

CREATE FUNCTION jobq.alter_job(job_id bigint, payload jsonb DEFAULT NULL, priority int DEFAULT NULL,
	run_at timestamptz DEFAULT NULL, max_attempts int DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_job';
COMMENT ON FUNCTION jobq.alter_job IS
'Updates a waiting or dead job. NULL leaves a value unchanged. Always use this function rather than
an UPDATE on jobq''s tables. If another transaction has locked the job, the call waits.

The job keeps its dependencies and attempt count, and keeps its position unless you set run_at.
After a priority change, it is ordered as if it had been enqueued with that priority. For a waiting
job, max_attempts works as in enqueue(); a job that has already used that many attempts gets one
more.

A dead job stays dead, and keeps blocking its group. The new values apply when you retry it with
redrive() or unblock_group().

Setting run_at reschedules a waiting job, and a time in the past means now:
- A ready job loses its position and rejoins the queue when it is due.
- A suspended job becomes delayed until run_at, and keeps any signals that arrive. When it runs, it
  repeats the unfinished wait. A NOTICE points this out.
- A pending job stays pending, and does not start before run_at even if its dependencies complete
  sooner.
- A job in a FIFO group keeps its position unless run_at is in the future, in which case it joins
  the back of the group when it is due.

Errors:
- 42704 if the job does not exist.
- 55000 if the job is active or finished, or if you set run_at on a dead job.
- 42501 if you have a privilege on the job''s queue, but not `manage`.
- JQ004 if the payload is too large.
- 22023 if a value is out of range, all values are NULL, or the job would expire before run_at.';

CREATE FUNCTION jobq.run_now(job_ids bigint[])
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_run_now';
COMMENT ON FUNCTION jobq.run_now IS
'Makes delayed, suspended, pending and dead jobs ready immediately. job_ids can hold up to 1,000,000
IDs from any queues you manage.

Pending jobs stop waiting for their dependencies. Dead jobs are retried as if you had passed their
IDs to redrive(), even if they are outdated. Grouped jobs keep their position, and group rate limits
still apply.

Returns one row per ID, in input order. A repeated ID gets the same status each time.

Status:
- ok: The job was woken or redriven.
- replayed: The job was suspended. It will run, but the same code will suspend it again because the
  wait is unresolved. If it is waiting for a signal, call signal() instead.
- pending: The dependencies were removed, but the job must wait for an outdated job with the same
  unique key to finish.
- ready, active, finished: The job is already in this state and was not changed.
- locked: Another transaction has locked or just changed the job. Try again.
- key_taken: The job stays dead because another job is using its unique key.
- not_found: The job does not exist, you have no privilege on its queue, or the ID is NULL.

Errors: 42501 if you have a privilege on a job''s queue, but not `manage`.';

CREATE FUNCTION jobq.rerun(job_id bigint, payload jsonb DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_rerun';
COMMENT ON FUNCTION jobq.rerun IS
'Enqueues a copy of a completed, cancelled or expired job and returns the new job ID. To retry a
dead job, use redrive().

The copy inherits the queue, name, group, unique key, headers, priority, max_attempts, `timeout`,
group_lease and original cost. It also inherits the payload unless you pass a new one. It has no
delay, no saved steps and no batch.

Errors:
- 42704 if the job does not exist or has left the history.
- 55000 if the job is unfinished or dead, had dependencies or its own batch, or its payload was not
  retained.
- 42710 if another job has its unique key.
- Any error from enqueue().';

CREATE FUNCTION jobq.delete_jobs(job_ids bigint[])
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_delete_jobs';
COMMENT ON FUNCTION jobq.delete_jobs IS
'Permanently deletes up to 1,000,000 waiting, finished or dead jobs, leaving no history. Deleting a
dead job that blocks a group unblocks the group. A job''s signals, errors and result are deleted
with it, but an unfinished or dead job that depends on it can still read the result or last error.

Like run_now(), it returns one row per ID. The status is `ok`, not_found, or `active` for a running
job, which is not deleted. If another transaction has locked a job, the call waits.

Errors: same as run_now().';

-- A grouped job has no ticket or backlog row until its transaction commits. This function lets the
-- enqueueing transaction see such jobs in the views.
CREATE FUNCTION jobq_internal.joining()
	RETURNS SETOF bigint LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_joining';
COMMENT ON FUNCTION jobq_internal.joining IS
'Internal: returns the IDs of jobs that will join a group backlog when this transaction commits.
Used by the jobs view.';

-- When another transaction has locked a lease's row, extend() stores the new expiry time in shared
-- memory instead.
CREATE FUNCTION jobq_internal.lease_expiry(token bigint, lease_until timestamptz)
	RETURNS timestamptz LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_lease_expiry';
COMMENT ON FUNCTION jobq_internal.lease_expiry IS
'Internal: returns a lease''s effective expiry, for the views. This is later than the row''s
lease_until if the lease was extended while another transaction had the row locked.';

CREATE FUNCTION jobq_internal.handler_progress(job_id bigint, token bigint)
	RETURNS jsonb LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_handler_progress';
COMMENT ON FUNCTION jobq_internal.handler_progress IS
'Internal: returns a running in-database handler''s uncommitted progress. Used by the jobs view.';

-- The basis of the jobs view. job() returns the same data for a single job (see
-- src/monitoring/job_info.c). A lookup by job_id uses an index in every UNION branch except the one
-- for leases, of which there are few. The failures column is computed only if the query uses it.
--
-- The planner can push a filter on the queue name down into a UNION ALL, but not a join, so each
-- branch has its own join between the queue and a table that is indexed by queue ID. Branches that
-- cover several states get the state from a UNION ALL of constants. Unlike CASE or VALUES, this
-- lets the planner prune the whole branch when a query selects other states.
CREATE VIEW jobq_internal.job_full AS
SELECT u.job_id, u.queue, u.state, u.name, u.priority, u.group_key, u.attempt,
	-- Keep this in sync with src/jobs/attempts.h. History rows already store the final value.
	greatest(coalesce(u.max_attempts, u.queue_attempts) + coalesce(u.free_attempts, 0),
		CASE WHEN u.finished IS NULL THEN u.attempt + (u.state <> 'active')::int END)
		AS max_attempts,
	u.run_at, u.lease_until, u.worker,
	-- A waiting job shows the progress of the attempt that it will resume.
	coalesce(u.progress, (
		SELECT p.value FROM jobq_internal.step p
		WHERE u.finished IS NULL AND p.job_id = u.job_id AND p.kind = 'p' AND p.name = ''
			AND p.attempt = u.attempt + (u.state <> 'active')::int)) AS progress,
	u.last_error, u.created,
	u.started, u.finished, u.payload, u.headers, u.result,
	coalesce(u.failures, (
		SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'started_at', f.started,
			'finished_at', f.at, 'worker', f.worker, 'error', f.error) ORDER BY f.attempt)
		FROM jobq_internal.failure f WHERE f.job_id = u.job_id)) AS failures,
	u.deadline, u.reason, u.outdated, u.queue_id, u.unique_key, u.expires, u.enqueued_by,
	u.group_seq, coalesce(u.crashes, 0) AS crashes, coalesce(u.cost, 1) AS cost,
	coalesce(u.round, 1) AS round
FROM (
	-- New jobs, which have never been attempted and so have no failures.
	SELECT j.id AS job_id, j.queue_id, 'ready'::text AS state, j.name, j.priority::int AS priority,
		j.group_key, r.attempt, j.max_attempts, j.free_attempts, NULL::timestamptz AS run_at,
		NULL::timestamptz AS lease_until, NULL::text AS worker, NULL::jsonb AS progress,
		NULL::text AS last_error, j.created, NULL::timestamptz AS started,
		NULL::timestamptz AS finished, j.payload, j.headers, NULL::jsonb AS result,
		'[]'::jsonb AS failures, NULL::timestamptz AS deadline, NULL::text AS reason,
		false AS outdated, j.unique_key, j.expires, j.enqueued_by,
		NULL::bigint AS group_seq, j.crashes, j.cost,
		q.name AS queue, q.max_attempts AS queue_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.ready r ON r.queue_id = j.queue_id AND r.lane = 1
			AND r.priority = j.priority
			AND r.seq = j.id
		LEFT JOIN jobq_internal.queue q ON q.id = r.queue_id
	UNION ALL
	-- Requeued jobs and suspected poison jobs.
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key, r.attempt,
		coalesce(j.max_attempts, j.handler_attempts), j.free_attempts,
		NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.ready r ON r.job_id = j.id AND r.lane IN (0, 4)
		LEFT JOIN jobq_internal.queue q ON q.id = r.queue_id
	UNION ALL
	-- Jobs in a group's backlog. Their state does not depend on whether the group can run.
	SELECT j.id, j.queue_id, s.state, j.name, j.priority::int, j.group_key, n.attempt,
		coalesce(j.max_attempts, j.handler_attempts), j.free_attempts,
		nullif(n.not_before, '9999-01-01Z'),
		NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, n.group_seq, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.group_backlog n ON n.job_id = j.id
		JOIN (SELECT text 'ready' UNION ALL SELECT text 'delayed' UNION ALL SELECT text 'suspended')
			s (state) ON s.state = CASE WHEN n.not_before IS NULL THEN 'ready'
				WHEN n.suspended THEN 'suspended' ELSE 'delayed' END
		LEFT JOIN jobq_internal.job_group g ON g.id = n.group_id
		LEFT JOIN jobq_internal.queue q ON q.id = g.queue_id
	UNION ALL
	-- Jobs that will join a backlog at commit. They have no ticket yet, so we derive the attempt
	-- count from their failure records.
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key,
		greatest((SELECT max(f.attempt) FROM jobq_internal.failure f WHERE f.job_id = j.id), 0),
		coalesce(j.max_attempts, j.handler_attempts), j.free_attempts,
		NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.joining() g (job_id)
		JOIN jobq_internal.job j ON j.id = g.job_id
		LEFT JOIN jobq_internal.queue q ON q.id = j.queue_id
	UNION ALL
	SELECT j.id, j.queue_id, s.state, j.name, j.priority::int, j.group_key, d.attempt,
		coalesce(j.max_attempts, j.handler_attempts), j.free_attempts,
		CASE WHEN d.visible_at < '9999-01-01Z' THEN d.visible_at END, NULL, NULL,
		NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.delayed d ON d.job_id = j.id
		LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
		JOIN (SELECT false, text 'delayed' UNION ALL SELECT true, text 'suspended')
			s (suspended, state) ON s.suspended = coalesce(d.suspended, false)
	WHERE d.visible_at < 'infinity' OR d.suspended
	UNION ALL
	-- Pending jobs. A separate branch lets queries read these without scanning the delayed jobs,
	-- and vice versa.
	SELECT j.id, j.queue_id, 'pending', j.name, j.priority::int, j.group_key, d.attempt,
		coalesce(j.max_attempts, j.handler_attempts), j.free_attempts,
		j.run_at, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.job j
		JOIN jobq_internal.delayed d ON d.job_id = j.id
		LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
	WHERE d.visible_at = 'infinity' AND d.suspended IS NOT TRUE
	UNION ALL
	-- Active jobs. The join filters out entries in job_ids that have finished or left the lease.
	SELECT j.id, j.queue_id, 'active', j.name, j.priority::int, j.group_key,
		l.attempts[array_position(l.job_ids, j.id)],
		coalesce(j.max_attempts, l.handler_attempts, j.handler_attempts), j.free_attempts,
		NULL, jobq_internal.lease_expiry(l.token, l.lease_until), l.worker,
		CASE WHEN l.session < 0 THEN jobq_internal.handler_progress(j.id, l.token) END,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, l.started, NULL, j.payload, j.headers, NULL, NULL,
		nullif(l.deadline, 'infinity'), NULL,
		l.cancel >> (array_position(l.job_ids, j.id) - 1) & 1 = 1
			OR j.outdated IS TRUE OR j.cancel_requested IS TRUE,
		j.unique_key, j.expires, j.enqueued_by,
		l.group_seqs[array_position(l.job_ids, j.id)], j.crashes, j.cost,
		q.name, q.max_attempts, j.round
	FROM jobq_internal.live_lease l
		-- IS NOT TRUE keeps the planner from scanning the lease index by token once per job.
		JOIN jobq_internal.job j ON j.id = ANY (l.job_ids) AND (j.left_token >= l.token) IS NOT TRUE
		LEFT JOIN jobq_internal.queue q ON q.id = l.queue_id
	UNION ALL
	SELECT h.id, h.queue_id, s.state, h.name, h.priority::int, h.group_key, h.attempt,
		h.max_attempts, 0, NULL, NULL, h.worker, h.progress,
		h.failures -> -1 ->> 'error', h.created, h.started, h.finished, h.payload, h.headers,
		h.result, h.failures, NULL, NULL, false, h.unique_key, NULL,
		h.enqueued_by, NULL, h.crashes, h.cost,
		q.name, q.max_attempts, h.round
	FROM jobq_internal.history h
		JOIN (SELECT "char" 'c', text 'completed' UNION ALL SELECT "char" 'x', text 'cancelled'
			UNION ALL SELECT "char" 'e', text 'expired')
			s (code, state) ON s.code = h.state
		LEFT JOIN jobq_internal.queue q ON q.id = h.queue_id
	UNION ALL
	SELECT d.id, d.queue_id, 'dead', d.name, d.priority::int, d.group_key, d.attempt,
		coalesce(d.max_attempts, d.handler_attempts), d.free_attempts,
		NULL, NULL, d.worker, NULL,
		d.last_error, d.created, d.started, d.died, d.payload, d.headers,
		NULL, d.failures, NULL, d.reason, d.outdated, d.unique_key, NULL,
		d.enqueued_by, NULL, d.crashes, d.cost,
		q.name, q.max_attempts, d.round
	FROM jobq_internal.dead_letter d
		LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
) u;
COMMENT ON VIEW jobq_internal.job_full IS
'All data for every job, as the basis for other views. job() is the single-job equivalent.';

CREATE VIEW jobq.jobs WITH (security_barrier) AS
SELECT j.job_id, j.queue, j.state, j.name, j.group_key, j.attempt, j.max_attempts,
	j.created AS enqueued_at,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.last_error END AS last_error,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.payload END AS payload,
	j.worker, j.run_at, j.started AS started_at, j.finished AS finished_at,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.result END AS result,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.progress END AS progress,
	j.priority,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN j.headers END AS headers,
	j.lease_until AS lease_expires_at, j.unique_key, j.expires AS expires_at, j.group_seq,
	j.crashes, j.cost, j.outdated, j.round
FROM jobq_internal.job_full j
WHERE jobq_internal.may_read(j.queue_id, j.enqueued_by);
COMMENT ON VIEW jobq.jobs IS
'Lists jobs in every state, including finished and dead jobs. A role with only the `enqueue`
privilege sees its own jobs. For job counts, use the queues view.

Compare either job_id or `queue` with a value or a list of values, and the query reads only those
jobs. A filter on `state` narrows it further. A join, LIKE or `IN (SELECT ...)` reads every job, so
use job() in a lateral join or `= ANY (ARRAY(SELECT ...))` instead.

Columns not described here hold the values passed to enqueue().';
COMMENT ON COLUMN jobq.jobs.queue IS 'Queue name, or NULL if the queue was dropped.';
COMMENT ON COLUMN jobq.jobs.state IS
'`ready`, `delayed`, `suspended` (started, now waiting for a signal or child jobs), `pending` (not
started, waiting for dependencies), `active`, `completed`, `cancelled`, `expired` or `dead`.';
COMMENT ON COLUMN jobq.jobs.attempt IS
'Attempts so far, including the current attempt but excluding released attempts.';
COMMENT ON COLUMN jobq.jobs.max_attempts IS
'The attempt number at which a failure marks the job dead. This is the max_attempts of the job, its
handler or its queue, plus any attempts that crashed or preceded the latest new workflow step. The
handler''s is known only once a worker has claimed the job.';
COMMENT ON COLUMN jobq.jobs.round IS
'Starts at 1, and increases with each continue_as_new(). Attempts, failures and steps are those of
the current round.';
COMMENT ON COLUMN jobq.jobs.crashes IS
'Number of consecutive times a worker lost the job without reporting an outcome. At 2 it is a
suspected poison job, and at 5 it is marked dead.';
COMMENT ON COLUMN jobq.jobs.cost IS
'How much each attempt counts against rate limits. For a finished job, the value its last attempt
passed to set_cost(), if any.';
COMMENT ON COLUMN jobq.jobs.outdated IS
'True for an active or dead job that must not start again, because it was cancelled, lost its unique
key to another job, or would have expired. You can still retry an outdated dead job by passing its
ID to redrive().';
COMMENT ON COLUMN jobq.jobs.run_at IS
'When a delayed job is due or a suspended job''s wait times out. For a pending job, the earliest
start time, if set.';
COMMENT ON COLUMN jobq.jobs.lease_expires_at IS 'When an active job''s lease expires.';
COMMENT ON COLUMN jobq.jobs.last_error IS 'Error message from the most recent failed attempt.';
COMMENT ON COLUMN jobq.jobs.started_at IS
'When the current or last attempt started. NULL while the job is waiting.';
COMMENT ON COLUMN jobq.jobs.unique_key IS
'The key passed to enqueue(). A finished or replaced job still shows it, even if another job now
uses the key.';
COMMENT ON COLUMN jobq.jobs.group_seq IS
'Position within the group, whose jobs run in ascending order. NULL if the job has no group, has not
joined the backlog yet, or has finished.';
COMMENT ON COLUMN jobq.jobs.expires_at IS
'When the job will expire if it is still waiting. NULL if it has no TTL or has finished.';
COMMENT ON COLUMN jobq.jobs.worker IS 'Worker that is running or finished the job.';
COMMENT ON COLUMN jobq.jobs.progress IS 'Latest value that the worker passed to progress().';
COMMENT ON COLUMN jobq.jobs.finished_at IS 'When the job finished or was marked dead.';
COMMENT ON COLUMN jobq.jobs.result IS 'Result stored when the job completed.';

-- job() reads the tables directly, which takes far less time than planning a query on job_full.
CREATE FUNCTION jobq.job(job_id bigint)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean, round int)
	LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_job';
COMMENT ON FUNCTION jobq.job IS
'Looks up a job by ID, in any state. Returns no row if the job never existed or has left the
history, or if job_id is NULL.

The result has the columns of the jobs view, plus two more.

Columns:
- failures: JSON array of failed attempts, each with `attempt`, started_at, finished_at, `worker`
  and `error`. Attempts before a redrive() are numbered 0, -1 and so on.
- deadline_at: When the running attempt will time out.

A completed job''s `queue`, `state`, finished_at and `result` remain available as long as a job that
waited for it is unfinished.';

CREATE FUNCTION jobq.job_log(job_id bigint, start_after bigint DEFAULT 0, max_lines int
	DEFAULT 1000)
	RETURNS TABLE (line_no bigint, attempt int, at timestamptz, line jsonb, run int)
	LANGUAGE C STABLE ROWS 100 AS 'MODULE_PATHNAME', 'jobq_job_log';
COMMENT ON FUNCTION jobq.job_log IS
'Reads a job''s log in order. Returns up to max_lines lines (at most 100,000) with line numbers
greater than start_after.

Line numbers start at 1 and continue across attempts, so a gap means that old lines were discarded.
`run` increases every time the job starts, including after a release, redrive or wait, when the
attempt number may not.

The log is retained as long as the job. If job() returns no row, neither does this function.';

CREATE FUNCTION jobq.find_job(queue text, unique_key text)
	RETURNS bigint LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_find_job';
COMMENT ON FUNCTION jobq.find_job IS
'Returns the ID of the job that has a unique key, which may be a dead job. If there is none, it
returns an outdated job with that key that is still running. Failing that, it returns the finished
job that still reserves the key through unique_for, as enqueue() does, or else NULL. Any privilege
on the queue is sufficient, and lookup time does not depend on the number of jobs.

You can pass the result straight to other functions. Given NULL, cancel() returns not_found, job()
returns no row, run_now() and delete_jobs() do nothing, and alter_job() raises 42704. Given a
finished job, cancel() returns `finished`, alter_job() raises 55000, and delete_jobs() deletes it
from the history. A reservation can outlast the history, so job() may return no row for the ID.

Like the functions that modify jobs, it sees the latest committed data at any isolation level, plus
earlier calls in the same statement. It can therefore find a job that a view in that statement does
not show yet.';

CREATE FUNCTION jobq.list_jobs(queue text, state text DEFAULT 'all', start_after text DEFAULT NULL,
	name text DEFAULT NULL, group_key text DEFAULT NULL, has jsonb DEFAULT NULL,
	has_text text DEFAULT NULL, error_kind text DEFAULT NULL, max_jobs int DEFAULT 50)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean, next text, round int)
	LANGUAGE C STABLE ROWS 50 AS 'MODULE_PATHNAME', 'jobq_list_jobs';
COMMENT ON FUNCTION jobq.list_jobs IS
'Searches a queue''s jobs, one page at a time. Returns the columns of job(), plus a pagination
cursor, `next`.

Arguments:
- name, group_key: Match jobs with this name or in this group.
- has: Matches payloads that contain this JSON value, like the `@>` operator.
- has_text: Case-insensitive substring, up to 1,000 bytes, to find in the payload''s strings and
  numbers at any depth, or in the job''s SQL command. Object keys are not searched. Both filters
  also look inside the arguments of a Django or Celery task that are stored as one string.
- error_kind: Matches the error_kind shown in the dead_letters view. Requires the state `dead`.
- max_jobs: Page size, 1 to 1,000.
- start_after: The `next` value from the previous page''s last row, which is set whenever there may
  be more jobs. Using it with a different queue or state is an error.

`state` selects the jobs and determines their order:
- ready: By priority, with requeued jobs before new jobs, followed by grouped jobs by key.
- delayed: By start time.
- suspended: By wait timeout, followed by jobs that are holding up their groups.
- pending: By job ID.
- active: Oldest lease first.
- dead: Most recently failed first.
- completed, cancelled, expired, finished: Highest job ID first. `finished` covers the other three.
- all: Each of the above in turn.

One call examines up to 20,000 jobs, or about 10 MB of payloads with has_text. If that does not fill
the page, the last row may contain no job, only `next` and the enqueued_at of the last job examined.

Query time does not depend on the queue''s size or the page number. However, while an old snapshot
is open, the call has to skip over jobs that have since changed state.

Errors: 42501 if you cannot read the queue; 22023 if an argument is invalid.';

CREATE FUNCTION jobq._list_jobs(queue text, state text DEFAULT 'all', start_after text DEFAULT NULL,
	name text DEFAULT NULL, group_key text DEFAULT NULL, has jsonb DEFAULT NULL,
	has_text text DEFAULT NULL, error_kind text DEFAULT NULL, max_jobs int DEFAULT 50,
	has_fields jsonb DEFAULT NULL, problem text DEFAULT NULL, except_errors text[] DEFAULT NULL,
	unnamed boolean DEFAULT NULL, name_or_key text DEFAULT NULL)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean, next text, round int)
	LANGUAGE C STABLE ROWS 50 AS 'MODULE_PATHNAME', 'jobq_list_jobs';
COMMENT ON FUNCTION jobq._list_jobs IS
'Internal: like list_jobs(), with more filters.
- has_fields: A JSON object that maps dotted paths to values, such as {"customer.id": "42"}. They
  are compared as text, so "42" also matches the number 42, or a list with it. A path that is
  missing at the top level is looked up where Django and Celery tasks keep their arguments.
- problem: Matches the jobs behind this kind of problems() row: no_handler, no_transaction,
  retrying_jobs or dead_jobs. Any other value matches nothing.
- except_errors: With the problem dead_jobs, the dashboard''s hashes of error kinds to leave out.
- unnamed: If true, matches jobs without a name.
- name_or_key: Matches jobs with this name or unique key.';

CREATE FUNCTION jobq._search(word text)
	RETURNS TABLE (kind text, queue text, key text, job_id bigint)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_search';
COMMENT ON FUNCTION jobq._search IS
'Internal: searches for a word as a job ID, a queue name substring, or a prefix of a unique key,
group key or worker name. Returns up to 10 matches per kind: job, queue, unique_key (of an
unfinished job), dead_key, reserved_key (by unique_for), group (if nonempty) or worker (if busy).';

CREATE PROCEDURE jobq.wait_job(job_id bigint, timeout interval DEFAULT '30 s',
	INOUT state text DEFAULT NULL, INOUT result jsonb DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_job';
COMMENT ON PROCEDURE jobq.wait_job IS
'Blocks until a job finishes or `timeout` (0 to 24 hours) elapses, and returns the job''s state.
While waiting, it holds no snapshot, transaction ID or lock.

State:
- completed: The job succeeded, and `result` holds its result.
- cancelled, expired, dead: The job finished without completing.
- ready, delayed, suspended, pending, active: The timeout elapsed first.
- NULL: The job never existed, was deleted, had already left the history or is not visible to you,
  or job_id is NULL.

Errors: 25001 inside a transaction block or function; 0A000 and 55000 as for dequeue().';
