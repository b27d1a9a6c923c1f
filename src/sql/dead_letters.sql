-- Functions and views for inspecting and redriving dead jobs.

-- The columns are listed, because an update could not insert a new one before kind.
CREATE VIEW jobq_internal.dead_letter_kind AS
SELECT d.id, d.created, d.died, d.queue_id, d.attempt, d.max_attempts, d.priority, d.timeout,
	d.expires, d.reason, d.last_error, d.name, d.group_key, d.unique_key, d.payload, d.headers,
	d.failures, d.outdated, d.enqueued_by, d.token, d.started, d.worker, d.group_lease, d.batch,
	d.steps, d.crashes, d.free_attempts, d.cost, d.log, d.dependent, d.awaited, d.left_token,
	jobq._error_kind(coalesce(d.last_error, d.reason)) COLLATE "C" AS kind, d.handler_attempts
FROM jobq_internal.dead_letter d;
COMMENT ON VIEW jobq_internal.dead_letter_kind IS
'Internal: dead jobs with their error kinds, computed the same way as in the index.';

CREATE VIEW jobq.dead_letters WITH (security_barrier) AS
SELECT d.id AS job_id,
	q.name AS queue,
	d.name,
	d.group_key,
	d.died AS finished_at,
	d.reason,
	CASE WHEN jobq_internal.may_read(d.queue_id) THEN d.last_error END AS last_error,
	d.attempt,
	coalesce(d.max_attempts, d.handler_attempts, q.max_attempts) + coalesce(d.free_attempts, 0)
		AS max_attempts,
	CASE WHEN jobq_internal.may_read(d.queue_id) THEN d.payload END AS payload,
	CASE WHEN jobq_internal.may_read(d.queue_id) THEN d.headers END AS headers,
	d.priority::int AS priority,
	d.created AS enqueued_at,
	CASE WHEN jobq_internal.may_read(d.queue_id) THEN d.failures END AS failures,
	d.kind AS error_kind,
	d.started AS started_at,
	d.worker,
	d.outdated
FROM jobq_internal.dead_letter_kind d
	LEFT JOIN jobq_internal.queue q ON q.id = d.queue_id
WHERE jobq_internal.may_read(d.queue_id);
COMMENT ON VIEW jobq.dead_letters IS
'Lists dead jobs with their full content and the reason they failed. `attempt`, started_at, `worker`
and last_error describe the last attempt. Other columns not described here hold the values passed to
enqueue().';
COMMENT ON COLUMN jobq.dead_letters.reason IS
'- max_attempts: The last attempt failed or timed out.
- expired: The job would have expired before its next attempt, or expired after saving a step.
- rejected: The worker called fail() with `retry => false`.
- crashed: The job crashed five times in a row.
- lease_expired: The last attempt crashed, and on_crash counts that as a failure.
- claim_rolled_back: Like lease_expired, but the crash consisted of three dequeue transactions in a
  row rolling back.';
COMMENT ON COLUMN jobq.dead_letters.outdated IS
'True if the job is outdated, in which case redrive() retries it only when you pass its ID.';
COMMENT ON COLUMN jobq.dead_letters.failures IS
'JSON array of all failed attempts, in the same format as in job().';
COMMENT ON COLUMN jobq.dead_letters.error_kind IS
'Normalized form of last_error, for grouping similar failures: the first line, with every word that
contains a digit or `@` replaced by a question mark. For example, `no stock for order 17` becomes
`no stock for order ?`. Error codes are preserved, as in `HTTP 503`, `exit status 2` and
`429 Too Many Requests`, and so is a service''s port after an IPv4 address.';
COMMENT ON COLUMN jobq.dead_letters.finished_at IS 'When the job was marked dead.';

CREATE FUNCTION jobq._list_errors(queue text, start_after text DEFAULT NULL, max_errors int
	DEFAULT 50)
	RETURNS TABLE (error_kind text, jobs bigint, first_finished_at timestamptz,
		last_finished_at timestamptz, last_job_id bigint, last_error text, outdated bigint,
		next text)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_list_errors';
COMMENT ON FUNCTION jobq._list_errors IS
'Internal: summarizes a queue''s dead jobs by error kind, in alphabetical order. Each row has the
job count (capped at 1,000), the first and last failure times, and the latest job and its error.
outdated is the number of counted jobs that redrive() retries only by ID, because they are outdated
or died over 30 days ago.
- start_after: The previous page''s last `next` value, or NULL for the first page.
- max_errors: Page size, up to 1,000.

If there may be more rows, the last row has `next` set, and possibly nothing else.';

CREATE FUNCTION jobq.redrive(queue text, job_ids bigint[] DEFAULT '[0:0]={0}',
	error_kind text DEFAULT '@any', max_jobs int DEFAULT NULL, keep_steps boolean DEFAULT true)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_redrive';
COMMENT ON FUNCTION jobq.redrive IS
'Retries a queue''s dead jobs and returns how many it made ready.

Arguments:
- job_ids: Dead jobs to retry. NULL or an empty array selects nothing. If omitted, all that died in
  the last 30 days and are not outdated, oldest first. A notice says how many were too old.
- error_kind: Retries only jobs with this error_kind in the dead_letters view. With job_ids, a job
  must match both; otherwise jobs are selected in the order they died. If omitted, any error
  matches. NULL selects nothing.
- max_jobs: Maximum number of jobs, 1 to 1,000,000. Use it to retry a large number gradually.
  Default: no limit.
- keep_steps: Pass false to restart workflows from the beginning. This discards their steps, their
  waits and the signals those waits consumed. They forget their finished children, and the dead ones
  become outdated unless they are in a group. Unfinished children keep running.

Each job keeps its ID and failure history, gets a full set of attempts, and has its crash count
reset. It no longer expires, even if it was enqueued with expires_in. The jobq_origin header records
where it died.

In a FIFO group, the job joins the back of the group. If it was blocking the group, it returns to
its original position instead and the group resumes.

The call skips jobs that another transaction has locked, or has made outdated since the statement
took its snapshot. It also skips a job, with a warning, if its unique key belongs to another job
that is waiting, active or blocking a group.';
