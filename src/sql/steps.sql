-- Functions and views for durable workflows: steps, signals and child jobs.

CREATE FUNCTION jobq.step(job_id bigint, token bigint, name text, result jsonb DEFAULT NULL,
	on_conflict text DEFAULT 'keep')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_step';
COMMENT ON FUNCTION jobq.step IS
'Saves a completed workflow step and its result. If the job runs again, dequeue() returns the saved
results in `steps`, so that the handler can skip that work. Database writes in the same transaction
as step() take effect exactly once.

Returns true if this call stored the result.

Arguments:
- name: Step name, 1 to 256 bytes. A job can have up to 1,000 steps.
- result: Value that later steps need. A job''s step results can total 16 times max_payload_bytes,
  up to 128 MB.
- on_conflict: What to do if the step exists. `keep` leaves it unchanged, `replace` overwrites its
  result, and `error` raises 42710.

Saving a step with a new name restores the job''s attempts and resets its backoff. Steps survive
failed attempts, expired leases and releases, and dead jobs keep them too. Once the job finishes,
the history retains step names and times, but not results.

Errors: JQ001 if the lease was lost; JQ003 if the job already has 1,000 steps; JQ004 if the results
are too large; 42710 as described above.';

CREATE FUNCTION jobq.suspend(job_id bigint, token bigint, name text, timeout interval DEFAULT NULL,
	run_at timestamptz DEFAULT NULL, any_of text[] DEFAULT NULL)
	RETURNS TABLE (status text, payload jsonb)
	LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_suspend';
COMMENT ON FUNCTION jobq.suspend IS
'Suspends a running job until a signal arrives or a timer fires. The job gives up its lease without
using an attempt, and later runs again with its saved steps. To wake it, call signal() with the same
`name`.

Arguments:
- name: Identifies this wait and, unless you use any_of, the signal to wait for, 1 to 256 bytes.
- timeout, run_at: How long to wait, or until when. Only the first call with this name sets the
  deadline. Default: wait indefinitely.
- any_of: Waits for the first of 1 to 16 signal names. The returned `payload` is then
  `{"name": ..., "payload": ...}`.

Status:
- suspended: The lease was released. Stop working on the job.
- signal: The oldest unread signal was consumed and is returned in `payload`. Continue with the same
  lease.
- timeout: The deadline has passed. Continue with the same lease. A signal that arrives later is
  saved for another wait.
- cancelled: The job was cancelled or replaced, and is now finished. Stop working on it.

Once a wait is resolved, calls with the same name return the same answer, so use a different name
for each loop iteration.

A suspended job holds up its FIFO group unless on_retry is `pass`, and can still expire through
expires_in. If run_now() wakes it early, it suspends again with the original deadline.

If another transaction is signaling the job, the call waits for it, unless your transaction has
already written something, such as a step. To avoid a deadlock, the signal is then treated as not
yet sent, and `suspended` means that the job will run and check again in 100 ms.

Errors: JQ003 beyond 2,000 waits; 22023 if an argument is invalid; 40001 above READ COMMITTED if a
signal is sent concurrently; any error from release().';

CREATE FUNCTION jobq.signal(job_id bigint, name text, payload jsonb DEFAULT NULL,
	unique_key text DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_signal';
COMMENT ON FUNCTION jobq.signal IS
'Sends a signal to a job. Each signal resolves one suspend() wait. If the call might be repeated,
for example by a webhook or after a lost connection, pass a unique_key (1 to 256 bytes) to
deduplicate it.

Result:
- woken: The job was waiting for this signal and will resume.
- kept: The signal is saved until the job waits for it. If the job completes first, that call raises
  a warning, and adds `{"unread_signal": NAME, "payload": ...}` to the job log. The payload is left
  out unless the queue keeps payloads.
- duplicate: The job already received a signal with this name and unique_key, whether or not it has
  read it. Of the signals that earlier rounds have read, the last 1,000 with a key count.
- not_found: No unfinished or dead job has this ID, or you have no privilege on its queue.

As with cancel(), you need `manage` on the queue or must be the role that enqueued the job. If you
know only the job''s unique key, use find_job().

Signals are transactional. Until you commit or roll back, other signals and new waits for the same
job are blocked.

Errors: 42501 if your privileges on the queue are not enough; JQ003 beyond 1,000 signals; JQ004 if
`payload` is too large; 40001 above READ COMMITTED if another transaction signals or suspends the
job concurrently.';

CREATE FUNCTION jobq.spawn(job_id bigint, token bigint, step text, jobs jsonb)
	RETURNS bigint[] LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_spawn';
COMMENT ON FUNCTION jobq.spawn IS
'Enqueues child jobs for a running job and returns their IDs. The IDs are saved as a step, so after
a retry or crash the call returns the same IDs without enqueueing anything twice.

`jobs` is a JSON array of up to 10,000 objects whose keys are enqueue() arguments, such as `queue`,
`payload`, `name`, group_key and `delay`. `queue` defaults to the parent''s queue. `after`,
after_dead and `batch` are not allowed, and on_conflict cannot be `skip` or `replace`.

If a sibling already has an element''s unique_key, that sibling''s ID is returned, unless
on_conflict is `error`.

The children form a batch whose ID is the parent''s job ID, so you can count them with batch() and
list them with members(). Calling cancel() on the parent cancels them too.

Errors:
- 22023 if an element is not an object or has an unsupported key.
- 42710 if a job other than a sibling has the unique key, or if a step with this name exists and is
  not a list of IDs.
- 55P03 if another transaction has locked a unique key. The call does not wait, so try again.
- Any error from step() or enqueue().';

CREATE FUNCTION jobq.await(job_id bigint, token bigint, job_ids bigint[])
	RETURNS TABLE (status text, job_id bigint, state text, result jsonb, error text)
	LANGUAGE C ROWS 10 AS 'MODULE_PATHNAME', 'jobq_await';
COMMENT ON FUNCTION jobq.await IS
'Suspends a running job until other jobs, usually its children, have all finished with any outcome.
The job gives up its lease without using an attempt, and later runs again with its saved steps.

Status:
- suspended: Returned as a single row. The lease was released, so stop working on the job.
- ended: Returned for each element of job_ids, in order. Continue with the same lease.
- cancelled: Returned as a single row. The job was cancelled or replaced and is now finished, so
  stop working on it.

Each awaited job''s `state` is `completed` (with `result`), `dead` (with `error`), `cancelled`,
`expired` or `deleted`. It is `unknown` if the job is not a child and had already left the history
at the first call. Results are retained as long as the awaiting job.

Errors:
- 22004 if an ID is NULL.
- 22023 if an awaited job never existed or is itself waiting for this job.
- 42704 if an awaited job has not been committed yet.
- 42501 if you cannot read an awaited job.
- 0A000 if this job is in a FIFO group and on_retry is `hold`.
- Any error from release().';

CREATE FUNCTION jobq.continue_as_new(job_id bigint, token bigint, payload jsonb DEFAULT NULL,
	delay interval DEFAULT NULL, headers jsonb DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_continue_as_new';
COMMENT ON FUNCTION jobq.continue_as_new IS
'Ends a running job''s current round, so that a workflow can run forever without reaching a limit.
The job gives up its lease, and starts its next round with no steps, waits, progress or failures,
and with all of its attempts.

Arguments:
- payload, headers: The next round''s payload and headers. Default: unchanged.
- delay: How long to wait before the next round. Default: none.

Result:
- continued: The lease was released. Stop working on the job.
- cancelled: The job was cancelled or replaced, and is now finished. Stop working on it.

The job keeps its ID, unique key, unread signals, log and TTL, and whatever waits for it keeps
waiting. It holds up its FIFO group unless on_retry is `pass`. Unfinished child jobs keep running,
and cancel() still reaches them.

Signals that the job has read are deleted. It remembers the name and unique_key of the last 1,000
that had a key, so that signal() still recognizes a duplicate.

Errors:
- JQ004 if `payload` or `headers` is too large.
- 22023 if `headers` is not an object.
- 42501 if you change either without the `enqueue` privilege, and the queue has an in-database
  handler. The handler itself needs no such privilege.
- Any error from release().';

CREATE VIEW jobq.steps WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name, s.at,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN s.value END AS result
FROM jobq_internal.step s
	JOIN jobq_internal.job j ON j.id = s.job_id
	LEFT JOIN jobq_internal.queue q ON q.id = s.queue_id
WHERE s.kind = 's' AND jobq_internal.may_read(j.queue_id, j.enqueued_by);
COMMENT ON VIEW jobq.steps IS
'Lists the saved steps of unfinished jobs, with the `name` and `result` passed to step().';
COMMENT ON COLUMN jobq.steps.at IS 'When the result was saved.';

CREATE VIEW jobq.signals WITH (security_barrier) AS
SELECT s.job_id, s.queue, s.name, s.status, s.at, s.until AS timeout_at,
	CASE WHEN jobq_internal.may_read(j.queue_id, j.enqueued_by) THEN s.payload END AS payload,
	s.unique_key, s.wait
FROM (
	SELECT m.job_id, m.signal AS name, 'signal'::text AS status, m.at, NULL::timestamptz AS until,
		m.value AS payload, m.unique_key, m.wait, q.name AS queue
	FROM jobq_internal.step m
		LEFT JOIN jobq_internal.queue q ON q.id = m.queue_id
	WHERE m.kind = 'm'
	UNION ALL
	SELECT w.job_id, n.name, CASE WHEN t.timed_out THEN 'timeout' ELSE 'waiting' END,
		CASE WHEN t.timed_out THEN w.until ELSE w.started END, nullif(w.until, '9999-01-01Z'), NULL,
		NULL, w.name, q.name
	FROM jobq_internal.step w
		LEFT JOIN jobq_internal.queue q ON q.id = w.queue_id,
		unnest(w.names) n (name),
		LATERAL (SELECT coalesce(w.outcome = 't', w.until <= (SELECT jobq.clock()))) t (timed_out)
	WHERE w.kind = 'w' AND coalesce(w.outcome = 't', NOT EXISTS (
		SELECT FROM jobq_internal.step m
		WHERE m.job_id = w.job_id AND m.kind = 'm' AND m.wait IS NULL
			AND m.signal = ANY (w.names) AND m.at <= w.until))) s
	JOIN (
		SELECT j.id, j.queue_id, j.enqueued_by FROM jobq_internal.job j
		UNION ALL
		SELECT d.id, d.queue_id, d.enqueued_by FROM jobq_internal.dead_letter d) j
			ON j.id = s.job_id
WHERE jobq_internal.may_read(j.queue_id, j.enqueued_by);
COMMENT ON VIEW jobq.signals IS
'Lists the signals received by unfinished and dead jobs, plus a row for each awaited name whose
signal has not arrived. `name` is the name passed to suspend() or signal(). `payload` and unique_key
come from signal().';
COMMENT ON COLUMN jobq.signals.status IS
'- waiting: The job is waiting for the signal.
- signal: The signal has arrived.
- timeout: The wait finished without this signal.';
COMMENT ON COLUMN jobq.signals.at IS 'When the status last changed.';
COMMENT ON COLUMN jobq.signals.timeout_at IS
'When the wait times out. NULL if there is no timeout or the signal has arrived.';
COMMENT ON COLUMN jobq.signals.wait IS
'Name of the suspend() wait. NULL for a signal that has not been consumed yet.';

-- An unfinished job's steps and waits are stored in jobq_internal.step. When the job finishes, they
-- move into its dead_letter or history row (see store_steps_extract()). If a run ended by
-- suspending the job, its start time is recorded only in the steps that it saved.
CREATE FUNCTION jobq_internal.timeline_rows(job_id bigint)
	RETURNS TABLE (kind text, name text, attempt int, started_at timestamptz,
		finished_at timestamptz, state text, worker text, error text, result jsonb)
	LANGUAGE sql STABLE ROWS 10
BEGIN ATOMIC
WITH job AS MATERIALIZED (
	SELECT * FROM jobq.job($1)
), failed AS (
	SELECT f.*, CASE WHEN (job.state, job.finished_at) = ('cancelled', f.finished_at)
		THEN 'cancelled' ELSE 'failed' END AS state
	FROM job, jsonb_to_recordset(job.failures)
		f (attempt int, started_at timestamptz, finished_at timestamptz, worker text, error text)
), stored AS (
	-- A wait counts as resolved once its signal arrives, even if the job hasn't read it yet.
	SELECT s.kind::text, coalesce(s.signal, s.name) AS name, s.started, coalesce(m.at, s.at) AS at,
		s.until, CASE WHEN m.at IS NULL THEN s.outcome::text ELSE 's' END AS outcome, s.value
	FROM jobq_internal.step s, job, LATERAL (
		SELECT min(m.at) AS at FROM jobq_internal.step m
		WHERE s.kind = 'w' AND s.outcome IS NULL AND m.job_id = $1 AND m.kind = 'm'
			AND m.wait IS NULL AND m.signal = ANY (s.names) AND m.at <= s.until) m
	WHERE s.job_id = $1 AND s.kind IN ('s', 'w', 'm') AND s.wait IS NULL
		AND (job.finished_at IS NULL OR job.state = 'dead')
	UNION ALL
	SELECT 's', s.key, (s.value ->> 'started')::timestamptz, (s.value ->> 'at')::timestamptz, NULL,
		NULL, s.value -> 'result'
	FROM jobq_internal.dead_letter d, jsonb_each(d.steps) s
	WHERE d.id = $1
	UNION ALL
	SELECT s.*, NULL
	FROM jobq_internal.history h, jsonb_to_recordset(h.steps) s (kind text, name text,
		started timestamptz,
		at timestamptz, until timestamptz, outcome text)
	WHERE h.id = $1
), part AS (
	SELECT 'step' AS kind, s.name, greatest(s.started, lag(s.at) OVER (ORDER BY s.at)) AS started,
		s.at AS ended, 'completed' AS state, s.value
	FROM stored s
	WHERE s.kind = 's'
	UNION ALL
	SELECT 'wait', s.name, s.started,
		CASE w.state WHEN 'signal' THEN s.at WHEN 'timeout' THEN s.until ELSE job.finished_at END,
		w.state, s.value
	FROM stored s, job, LATERAL (SELECT CASE WHEN s.outcome = 's' THEN 'signal'
		WHEN s.outcome = 't' OR s.until <= coalesce(job.finished_at, jobq.clock()) THEN 'timeout'
		ELSE 'waiting' END) w (state)
	WHERE s.kind = 'w'
	UNION ALL
	SELECT 'signal', s.name, s.at, s.at, 'kept', s.value
	FROM stored s
	WHERE s.kind = 'm'
), numbered AS (
	SELECT p.*, coalesce((SELECT min(f.attempt) FROM failed f WHERE f.finished_at >= p.started),
		(SELECT max(f.attempt) + 1 FROM failed f), 1) AS attempt
	FROM part p
), attempt AS (
	SELECT f.attempt, f.started_at AS started, f.finished_at AS ended, f.state, f.worker, f.error
	FROM failed f
	UNION ALL
	SELECT coalesce((SELECT max(f.attempt) + 1 FROM failed f), 1), started_at, finished_at,
		state, worker, NULL
	FROM job
	WHERE state <> 'dead' AND (started_at IS NULL OR started_at NOT IN (
		SELECT f.started_at FROM failed f WHERE f.started_at IS NOT NULL))
)
SELECT * FROM (
	SELECT 'attempt' AS kind, NULL, a.attempt, least(a.started, p.started) AS started, a.ended,
		a.state, a.worker, a.error, NULL::jsonb
	FROM attempt a
		LEFT JOIN (SELECT n.attempt, min(n.started) AS started FROM numbered n
			WHERE n.started <> n.ended IS NOT FALSE GROUP BY n.attempt) p USING (attempt)
	WHERE a.state = 'failed' OR least(a.started, p.started) IS NOT NULL
	UNION ALL
	SELECT n.kind, n.name, n.attempt, n.started, n.ended, n.state, NULL, NULL, n.value
	FROM numbered n
) t
ORDER BY t.attempt, t.kind <> 'attempt', t.started, t.ended;
END;
COMMENT ON FUNCTION jobq_internal.timeline_rows IS
'Internal: reads a job''s timeline for _timeline().';

CREATE FUNCTION jobq._timeline(job_id bigint)
	RETURNS TABLE (kind text, name text, attempt int, started_at timestamptz,
		finished_at timestamptz, state text, worker text, error text, result jsonb)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_timeline';
COMMENT ON FUNCTION jobq._timeline IS
'Internal: returns a job''s timeline, even after it finishes: each attempt, followed by its steps
and signal waits. Returns no rows if the job is unknown or has not started.
- kind: attempt, step, wait, or signal for an unread signal.
- name: Step, wait or signal name.
- started_at, finished_at: A step''s real start is unknown, so started_at is when its run started or
  the previous step finished. finished_at is NULL for an attempt or wait in progress.
- state: For an attempt, failed or the job''s state. For a step, completed. For a wait, its status
  in the signals view. For a signal, kept.
- worker, error: Set for attempts.
- result: Step result or signal payload. Not retained in the history.';
