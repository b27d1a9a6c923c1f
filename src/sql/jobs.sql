-- The functions and views that change, show and find jobs.

CREATE FUNCTION jobq.cancel(job_id bigint)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_cancel';
COMMENT ON FUNCTION jobq.cancel IS
'Cancels a waiting job, or asks the worker of an active job to stop. The commit also cancels its
children, or the members of its batch, and theirs.

Result:
- cancelled: The job was waiting, and will never start
- active: Its worker learns of the request at its next extend(). The job is cancelled when the
  attempt ends, unless the worker completes it. A handler is interrupted at COMMIT
- finished: The job has already ended. A dead letter becomes outdated, and blocks no group any more
- not_found: There is no such job, or job_id is NULL

If another transaction has locked the job, the call waits for it. To cancel a job by its unique key,
use find_job(). A role with `enqueue` can cancel the jobs that it has enqueued, a role with `manage`
all jobs of the queue.';

CREATE FUNCTION jobq.alter_job(job_id bigint, payload jsonb DEFAULT NULL, priority int DEFAULT NULL,
	run_at timestamptz DEFAULT NULL, max_attempts int DEFAULT NULL)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_job';
COMMENT ON FUNCTION jobq.alter_job IS
'Changes a job that waits, or a dead letter. NULL leaves a value as it is.

Errors: 42704 if the job does not exist; 55000 if it is active or finished, or if you give run_at
for a dead letter; 42501 if you can read the job but have no `manage` on its queue; JQ004 if the
payload is too large; 22023 if a value is out of range or all are NULL, or if the job would expire
before run_at.

- max_attempts of a waiting job means the same as in enqueue(). If the job has used that many, its
  next attempt is the last one.
- The job keeps its dependencies and its count of attempts, and without run_at its place. With a new
  priority, it has the place that it would have if it had always had this priority.
- A dead letter stays one, and continues to block its group. redrive() and unblock_group() then run
  it with the new values.
- If another transaction has locked the job, the call waits for it. Do not change rows of jobq''s
  tables with UPDATE instead.

run_at gives a waiting job another start time. A time in the past means now.
- The job gives up its place among the ready jobs, and gets a new one when it is due.
- A suspended job is woken. It is delayed until run_at, and keeps the signals that come. Its wait
  is not over, and it repeats it then. A notice says so.
- A pending job stays pending. It does not start before run_at, even if its dependencies complete
  earlier.
- A job of an ordered group keeps its place in the backlog, unless the new start is in the future.
  Then it leaves the backlog, and joins it at the end when it is due.';

CREATE FUNCTION jobq.run_now(job_ids bigint[])
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_run_now';
COMMENT ON FUNCTION jobq.run_now IS
'Makes the delayed, suspended and pending jobs among job_ids (up to 1,000,000) ready, and redrives
the dead letters among them.

It returns one row for each id, in the order given. An id that is given twice has the same status in
both rows.

Status:
- ok: The call has woken or redriven the job
- replayed: The job was suspended. It runs, but its wait is not over, so the same code suspends it
  again. To end a wait for a signal, call signal()
- pending: The job has lost its dependencies, but waits until an outdated job with its key has ended
- ready, active, finished: The job is in this state, and stays as it is
- locked: Another transaction has locked or just changed the job. Repeat the call
- key_taken: The job stays dead, because its unique key is busy
- not_found: There is no such job that you can see, or the id is NULL

A pending job no longer waits for its dependencies. A job keeps its place in its group, which still
keeps to its rate limit.

For a dead letter, the call does what redrive() does with its id. So it also runs one that is
outdated. The jobs can belong to any queues that you manage.

Errors: 42501 if you can read a job but have no `manage` on its queue.';

CREATE FUNCTION jobq.rerun(job_id bigint, payload jsonb DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_rerun';
COMMENT ON FUNCTION jobq.rerun IS
'Enqueues a copy of a job that was completed, was cancelled or has expired, and returns the id of
the copy. The copy has the same queue, name, group, unique key and headers, and the same payload
unless you pass one. It has the priority, max_attempts, `timeout`, group_lease and cost that the job
was given. It starts at once, begins at its first step, and belongs to no batch. For a dead letter,
use redrive().

Errors: 42704 if the job does not exist or is no longer kept; 55000 if it is live or a dead letter,
if it had dependencies or a batch of its own, or if its payload was not kept; 42710 if another job
has its unique key; those of enqueue().';

CREATE FUNCTION jobq.delete_jobs(job_ids bigint[])
	RETURNS TABLE (job_id bigint, status text)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_delete_jobs';
COMMENT ON FUNCTION jobq.delete_jobs IS
'Deletes the jobs among job_ids (up to 1,000,000) that are waiting, finished or dead letters. It
leaves nothing of them in the history. It returns one row for each id, as run_now() does. The status
is `ok`, not_found, or `active` for a job that it has not deleted for this reason.

If another transaction has locked a job, the call waits. If it deletes a dead letter that blocks a
group, the group continues.

Errors: those of run_now().';

-- A job joins the backlog of its group at commit. Until then it has no ticket, and this function
-- returns its id, in the transaction that has enqueued it.
CREATE FUNCTION jobq_internal.joining()
	RETURNS SETOF bigint LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_joining';
COMMENT ON FUNCTION jobq_internal.joining IS
'Internal: returns the ids of jobs that this transaction has added to a group. They join the backlog
of the group at COMMIT. For the view jobs.';

-- If another transaction has locked the row of a lease, extend() notes the new end in shared
-- memory.
CREATE FUNCTION jobq_internal.lease_end(token bigint, lease_until timestamptz)
	RETURNS timestamptz LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_lease_end';
COMMENT ON FUNCTION jobq_internal.lease_end IS
'Internal: returns the end of a lease, given the lease_until of its row. The end is later if the
lease was extended while another transaction had locked the row. For the views.';

-- Returns the progress that a handler has stored in its own transaction, which is still open.
CREATE FUNCTION jobq_internal.handler_progress(job_id bigint, token bigint)
	RETURNS jsonb LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_handler_progress';
COMMENT ON FUNCTION jobq_internal.handler_progress IS
'Internal: returns the progress that a running handler has stored for its job, before its
transaction commits. For the view jobs.';

-- All jobs with all their data, for the view jobs. The function job() returns the same for one job
-- (src/monitoring/job_info.c). A query by job_id uses an index in each part, except for the leases,
-- which are few. A query that does not use the column failures does not read the failures.
CREATE VIEW jobq_internal.job_full AS
SELECT u.job_id, q.name AS queue, u.state, u.name, u.priority, u.group_key, u.attempt,
	-- as in src/jobs/attempts.h; the history has the result already
	greatest(coalesce(u.max_attempts, q.max_attempts) + coalesce(u.free_attempts, 0),
		CASE WHEN u.finished IS NULL THEN u.attempt + (u.state <> 'active')::int END)
		AS max_attempts,
	u.run_at, u.lease_until, u.worker, u.progress, u.last_error, u.created,
	u.started, u.finished, u.payload, u.headers, u.result,
	coalesce(u.failures, (
		SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'started_at', f.started,
			'finished_at', f.at, 'worker', f.worker, 'error', f.error) ORDER BY f.attempt)
		FROM jobq_internal.failure f WHERE f.job_id = u.job_id)) AS failures,
	u.deadline, u.reason, u.outdated, u.queue_id, u.unique_key, u.expires, u.enqueued_by,
	u.group_seq, coalesce(u.crashes, 0) AS crashes, coalesce(u.cost, 1) AS cost
FROM (
	-- new jobs: no attempts, so no failures
	SELECT j.id AS job_id, j.queue_id, 'ready'::text AS state, j.name, j.priority::int AS priority,
		j.group_key, r.attempt, j.max_attempts, j.free_attempts, NULL::timestamptz AS run_at,
		NULL::timestamptz AS lease_until, NULL::text AS worker, NULL::jsonb AS progress,
		NULL::text AS last_error, j.created, NULL::timestamptz AS started,
		NULL::timestamptz AS finished, j.payload, j.headers, NULL::jsonb AS result,
		'[]'::jsonb AS failures, NULL::timestamptz AS deadline, NULL::text AS reason,
		false AS outdated, j.unique_key, j.expires, j.enqueued_by,
		NULL::bigint AS group_seq, j.crashes, j.cost
	FROM jobq_internal.job j
		JOIN jobq_internal.ready r ON r.queue_id = j.queue_id AND r.lane = 1
			AND r.priority = j.priority
			AND r.seq = j.id
	UNION ALL
	-- returned jobs and suspects
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key, r.attempt,
		j.max_attempts, j.free_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost
	FROM jobq_internal.job j
		JOIN jobq_internal.ready r ON r.job_id = j.id AND r.lane IN (0, 4)
	UNION ALL
	-- in the backlog of a group, whatever the group waits for
	SELECT j.id, j.queue_id, s.state, j.name, j.priority::int, j.group_key, n.attempt,
		j.max_attempts, j.free_attempts, nullif(n.not_before, '9999-01-01Z'),
		NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, n.group_seq, j.crashes, j.cost
	FROM jobq_internal.job j
		JOIN jobq_internal.group_backlog n ON n.job_id = j.id
		JOIN (VALUES ('ready'::text), ('delayed'), ('suspended')) s (state)
			ON s.state = CASE WHEN n.not_before IS NULL THEN 'ready'
				WHEN n.suspended THEN 'suspended' ELSE 'delayed' END
	UNION ALL
	-- about to join a backlog at commit; each counted attempt has left a failure
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key,
		greatest((SELECT max(f.attempt) FROM jobq_internal.failure f WHERE f.job_id = j.id), 0),
		j.max_attempts, j.free_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost
	FROM jobq_internal.joining() g (job_id)
		JOIN jobq_internal.job j ON j.id = g.job_id
	UNION ALL
	SELECT j.id, j.queue_id, s.state, j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, j.free_attempts,
		CASE WHEN d.visible_at < '9999-01-01Z' THEN d.visible_at END, NULL, NULL,
		NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost
	FROM jobq_internal.job j
		JOIN jobq_internal.delayed d ON d.job_id = j.id
		JOIN (VALUES (false, 'delayed'::text), (true, 'suspended')) s (suspended, state)
			ON s.suspended = coalesce(d.suspended, false)
	WHERE d.visible_at < 'infinity' OR d.suspended
	UNION ALL
	-- separate from the delayed jobs, so that a query for one state does not read the other
	SELECT j.id, j.queue_id, 'pending', j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, j.free_attempts, j.run_at, NULL, NULL, NULL,
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL, NULL,
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL, j.crashes, j.cost
	FROM jobq_internal.job j
		JOIN jobq_internal.delayed d ON d.job_id = j.id
	WHERE d.visible_at = 'infinity' AND d.suspended IS NOT TRUE
	UNION ALL
	-- a lease also lists the jobs that have ended, or have left it
	SELECT j.id, j.queue_id, 'active', j.name, j.priority::int, j.group_key,
		l.attempts[array_position(l.job_ids, j.id)], j.max_attempts, j.free_attempts,
		NULL, jobq_internal.lease_end(l.token, l.lease_until), l.worker,
		coalesce(
			CASE WHEN l.session < 0 THEN jobq_internal.handler_progress(j.id, l.token) END,
			(SELECT p.value FROM jobq_internal.step p
				WHERE p.job_id = j.id AND p.kind = 'p' AND p.name = '' AND p.token = l.token)),
		(SELECT f.error FROM jobq_internal.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC
			LIMIT 1),
		j.created, l.started, NULL, j.payload, j.headers, NULL, NULL,
		nullif(l.deadline, 'infinity'), NULL,
		l.cancel >> (array_position(l.job_ids, j.id) - 1) & 1 = 1
			OR j.outdated IS TRUE OR j.cancel_requested IS TRUE,
		j.unique_key, j.expires, j.enqueued_by,
		l.group_seqs[array_position(l.job_ids, j.id)], j.crashes, j.cost
	FROM jobq_internal.lease l
		-- In this form, the planner cannot use the token to search the leases once for each job.
		JOIN jobq_internal.job j ON j.id = ANY (l.job_ids) AND (j.left_token >= l.token) IS NOT TRUE
	UNION ALL
	-- a join, so that a query for another state does not read the history
	SELECT h.id, h.queue_id, s.state, h.name, h.priority::int, h.group_key, h.attempt,
		h.max_attempts, 0, NULL, NULL, h.worker, h.progress,
		h.failures -> -1 ->> 'error', h.created, h.started, h.finished, h.payload, h.headers,
		h.result, h.failures, NULL, NULL, false, h.unique_key, NULL,
		h.enqueued_by, NULL, h.crashes, h.cost
	FROM jobq_internal.history h
		JOIN (VALUES ('c'::"char", 'completed'::text), ('x', 'cancelled'), ('e', 'expired'))
			s (code, state) ON s.code = h.state
	UNION ALL
	SELECT d.id, d.queue_id, 'dead', d.name, d.priority::int, d.group_key, d.attempt,
		d.max_attempts, d.free_attempts, NULL, NULL, d.worker, NULL,
		d.last_error, d.created, d.started, d.died, d.payload, d.headers,
		NULL, d.failures, NULL, d.reason, d.outdated, d.unique_key, NULL,
		d.enqueued_by, NULL, d.crashes, d.cost
	FROM jobq_internal.dead_letter d
) u
	LEFT JOIN jobq_internal.queue q ON q.id = u.queue_id;
COMMENT ON VIEW jobq_internal.job_full IS
'Every job with all its data, for the other views. The function job() returns the same for one
job.';

CREATE VIEW jobq.jobs WITH (security_barrier) AS
SELECT j.job_id, j.queue, j.state, j.name, j.group_key, j.attempt, j.max_attempts,
	j.created AS enqueued_at, j.last_error, j.payload, j.worker, j.run_at, j.started AS started_at,
	j.finished AS finished_at, j.result, j.progress, j.priority, j.headers,
	j.lease_until AS lease_expires_at, j.unique_key, j.expires AS expires_at, j.group_seq,
	j.crashes, j.cost, j.outdated
FROM jobq_internal.job_full j
WHERE jobq_internal.may_read(j.queue_id, j.enqueued_by);
COMMENT ON VIEW jobq.jobs IS
'Shows every job: waiting, active, finished or dead. A role that may only enqueue sees the jobs that
it has enqueued. A query by job_id reads only a few index pages. To count jobs, use the view queues.

The columns without a description are as enqueued.';
COMMENT ON COLUMN jobq.jobs.queue IS 'NULL if the queue was dropped.';
COMMENT ON COLUMN jobq.jobs.state IS
'`ready`, `delayed`, `suspended` (has started, and waits for a signal or for its children),
`pending` (waits for other jobs before it starts), `active`, `completed`, `cancelled`, `expired` or
`dead`.';
COMMENT ON COLUMN jobq.jobs.attempt IS
'Number of attempts so far, including the running one. Released attempts do not count.';
COMMENT ON COLUMN jobq.jobs.max_attempts IS
'The number of the attempt in which a failure makes the job dead. By rule 5, this is its
max_attempts, or that of its queue, plus the attempts that have crashed or came before its latest
new step.';
COMMENT ON COLUMN jobq.jobs.crashes IS
'How often in a row a worker has lost the job without a result. With 2 the job is a suspect, and
with 5 it is dead.';
COMMENT ON COLUMN jobq.jobs.cost IS
'What each attempt counts against the rate limits. For a finished job, what its last attempt has
passed to set_cost(), if it has called it.';
COMMENT ON COLUMN jobq.jobs.outdated IS
'The job is active or dead, and must not start again: it was cancelled, has lost its unique key to
another job, or would have expired. A dead one runs again only if you redrive it by its id.';
COMMENT ON COLUMN jobq.jobs.run_at IS
'When a delayed job is due, or the wait of a suspended job times out. For a pending job, its
earliest start, if it has one.';
COMMENT ON COLUMN jobq.jobs.lease_expires_at IS 'End of an active job''s lease.';
COMMENT ON COLUMN jobq.jobs.last_error IS 'Error of the latest failed attempt.';
COMMENT ON COLUMN jobq.jobs.started_at IS
'Start of the running or last attempt. NULL while the job waits.';
COMMENT ON COLUMN jobq.jobs.unique_key IS
'As enqueued. A finished or replaced job still shows its key, but another job can have it now.';
COMMENT ON COLUMN jobq.jobs.group_seq IS
'The place of the job in its group: the jobs of a group run in the order of this number. NULL for
jobs without a group, and for those that are not in the backlog yet or have ended.';
COMMENT ON COLUMN jobq.jobs.expires_at IS
'When the job expires if it still waits then. NULL if it never expires, or has ended.';
COMMENT ON COLUMN jobq.jobs.worker IS 'The worker of an active or finished job.';
COMMENT ON COLUMN jobq.jobs.progress IS 'What this worker has passed to progress().';
COMMENT ON COLUMN jobq.jobs.finished_at IS 'When the job ended or became a dead letter.';
COMMENT ON COLUMN jobq.jobs.result IS 'The result of a completed job.';

-- job() does not use the view job_full: to plan a query on this view takes far longer than to read
-- the tables.
CREATE FUNCTION jobq.job(job_id bigint)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean)
	LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_job';
COMMENT ON FUNCTION jobq.job IS
'Returns one job, whatever its state. It returns no row if the job never existed or is no longer
kept, or if job_id is NULL. While a job lives that has waited for it, a completed job is kept at
least with `queue`, `state`, finished_at and `result`.

The columns are those of the view jobs, and two more. `failures` is a JSON array of the failed
attempts, each with `attempt`, started_at, finished_at, `worker` and `error`. Attempts from before a
redrive() have the numbers 0, -1 and so on. deadline_at is the time at which the running attempt
reaches its `timeout`.';

CREATE FUNCTION jobq.job_log(job_id bigint, start_after bigint DEFAULT 0, max_lines int
	DEFAULT 1000)
	RETURNS TABLE (line_no bigint, attempt int, at timestamptz, line jsonb, run int)
	LANGUAGE C STABLE ROWS 100 AS 'MODULE_PATHNAME', 'jobq_job_log';
COMMENT ON FUNCTION jobq.job_log IS
'Returns up to max_lines (at most 100,000) lines of a job''s log whose numbers are above
start_after, in their order. The first line of a job has 1, and the numbers continue in later
attempts. A gap shows that old lines were deleted.

The log is kept as long as the job. The call returns no row if job() returns none. `run` rises
whenever the job begins again, also without a new attempt: after a release, a redrive or a wait.';

CREATE FUNCTION jobq.find_job(queue text, unique_key text)
	RETURNS bigint LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_find_job';
COMMENT ON FUNCTION jobq.find_job IS
'Returns the id of the job that holds this unique key, which can be dead. If there is none, it
returns the outdated job that is still active, or else NULL. The call takes the same time with any
number of jobs. Any privilege on the queue is enough.

Like the functions that change jobs, it sees each commit until now under any isolation level, and
the earlier calls of its own statement. A view in the same statement may not show that job yet.

You can pass the result to the other functions. For NULL, cancel() returns not_found, job() returns
no row, run_now() and delete_jobs() change nothing, and alter_job() raises 42704.';

CREATE FUNCTION jobq.list_jobs(queue text, state text DEFAULT 'all', start_after text DEFAULT NULL,
	name text DEFAULT NULL, group_key text DEFAULT NULL, has jsonb DEFAULT NULL,
	has_text text DEFAULT NULL, error_kind text DEFAULT NULL, max_jobs int DEFAULT 50)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, group_key text, attempt int,
		max_attempts int, enqueued_at timestamptz, last_error text, payload jsonb, worker text,
		run_at timestamptz, started_at timestamptz, finished_at timestamptz, result jsonb,
		progress jsonb, priority int, headers jsonb, lease_expires_at timestamptz,
		failures jsonb, deadline_at timestamptz, unique_key text, expires_at timestamptz,
		group_seq bigint, crashes int, cost int, outdated boolean, next text)
	LANGUAGE C STABLE ROWS 50 AS 'MODULE_PATHNAME', 'jobq_list_jobs';
COMMENT ON FUNCTION jobq.list_jobs IS
'Returns the jobs of a queue, page by page, with the columns of job() and one more. It costs the
same for ten jobs as for ten million, and for the last page as for the first. But it must pass
the jobs that have left the state while an old snapshot exists.

The order of the jobs depends on `state`:
- ready: by priority: jobs that wait again, then new ones; then those in groups, by key
- delayed: by start time
- suspended: by the end of their wait; then those for which their groups wait
- pending: by id
- active: lease by lease, the oldest first
- dead: the last one that died first
- completed, cancelled, expired, finished: the highest id first. `finished` stands for all three
- all: one state after the other, in this order

- `name` and group_key return only jobs with this name or in this group, and `has` only jobs whose
  payload contains this value, as the operator `@>` does.
- has_text returns only jobs whose payload has this text (up to 1,000 bytes) within a string or a
  number, at any depth, in upper or lower case. Keys do not count.
- error_kind returns only dead letters with this kind of error. It needs the state `dead`.
- max_jobs is the size of a page, from 1 to 1,000.
- `next` is not null in the last row if there may be more jobs. Pass it to the next call as
  start_after. It is an error to pass it to a call for another queue or state.
- A call looks at 20,000 jobs, and with has_text at about 10 MB of payloads. If these contain fewer
  than max_jobs that match, the last row can have no job. It then only has `next`, and in
  enqueued_at when the last of them was enqueued.

Errors: 42501 without the privilege to read the queue, 22023 for an invalid argument.';

CREATE FUNCTION jobq._search(word text)
	RETURNS TABLE (kind text, queue text, key text, job_id bigint)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_search';
COMMENT ON FUNCTION jobq._search IS
'Internal: returns what a word can mean: the job with this id, queues whose names contain the word,
and unique keys, groups and workers whose names begin with it. kind is job, queue, unique_key, group
or worker. Finds at most 10 of each kind, among live jobs, groups that have jobs, and workers that
run one.';

CREATE PROCEDURE jobq.wait_job(job_id bigint, timeout interval DEFAULT '30 s',
	INOUT state text DEFAULT NULL, INOUT result jsonb DEFAULT NULL)
	LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_wait_job';
COMMENT ON PROCEDURE jobq.wait_job IS
'Waits until a job has ended, for at most `timeout` (0 .. 24 hours).

State:
- completed: The job has completed; `result` is its result
- cancelled, expired, dead: The job has ended in this state
- ready, delayed, suspended, pending, active: The job has not ended within `timeout`
- NULL: The job never existed or was deleted, it had ended before the call and is no longer kept,
  you may not read it, or job_id is NULL

Errors: 25001 in a transaction block or a function, 0A000 and 55000 as in dequeue().

While it waits, the call holds no snapshot, no transaction id and no lock.';
