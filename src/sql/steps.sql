-- Durable workflows: the steps of a job, the signals for which it waits, and its children.

CREATE FUNCTION jobq.step(job_id bigint, token bigint, name text, result jsonb DEFAULT NULL,
	on_conflict text DEFAULT 'keep')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_step';
COMMENT ON FUNCTION jobq.step IS
'Stores that a step of a running job is done, with its result. If the job runs again, dequeue()
returns the results of all its steps in the column `steps`, so that the job resumes after them.

If you call step() in the transaction that writes the effects of the step, they happen exactly once.

Arguments:
- name: 1 .. 256 bytes; a job can have 1,000 steps
- result: what later steps need; all results of a job may be 16 times as large as max_payload_bytes,
  and have at most 128 MB
- on_conflict: if the job has a step of this name: `keep` leaves it as it is, `replace` gives it the
  new result, `error` raises 42710

It returns true if this call has stored the result.

- A step with a new name gives the job its used attempts back, and its backoff starts again.
- Steps stay when an attempt fails, when the lease expires, and when the job is released or dead.
- When the job ends, its history keeps the names and times of the steps, but not the results.

Errors: JQ001 if the lease is lost, JQ003 if the job has 1,000 steps, JQ004 if the results are too
large, 42710 as above.';

CREATE FUNCTION jobq.suspend(job_id bigint, token bigint, name text, timeout interval DEFAULT NULL,
	run_at timestamptz DEFAULT NULL, any_of text[] DEFAULT NULL)
	RETURNS TABLE (status text, payload jsonb)
	LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_suspend';
COMMENT ON FUNCTION jobq.suspend IS
'Lets a running job wait for a message, without a worker. It ends the lease until a client calls
signal() for the job with the same `name`, or until the time is over. Then the job runs again, with
its steps. The attempt is not counted.

Arguments:
- name: the name of the wait, and without any_of also that of its signal, 1 .. 256 bytes
- timeout, run_at: how long it waits, or until when; both NULL: without end. The first call for a
  name decides
- any_of: 1 .. 16 names: the job waits for the first of these signals, and `name` is only that of
  the wait. `payload` is then `{"name": .., "payload": ..}`

Status:
- suspended: the lease has ended: stop working on the job
- signal: the wait has taken the oldest unread signal, with this `payload`: continue with this lease
- timeout: the time is over: continue with this lease. A later signal is kept for another wait
- cancelled: the job was outdated by cancel() or `replace`, and has ended now: stop

- Each later call with the same name gets the same answer, so give each wait of a loop a name of its
  own.
- If the job belongs to an ordered group, the group waits, too. With `on_retry => ''pass''`, its
  next jobs run meanwhile.
- run_now() runs the job before its time. It then asks again, and is suspended until the same time.
- expires_in also ends a job that is suspended.
- If another transaction is just sending a signal to the job, the call waits for it. But if its own
  transaction has written something, such as a step, that could deadlock. Then the signal counts as
  not yet sent, and `suspended` means that the job is delayed for 100 ms, and then asks again.

Errors: those of release(); JQ003 above 2,000 waits; 22023 if an argument is not valid. Above READ
COMMITTED, 40001 if another transaction sends a signal at the same time.';

CREATE FUNCTION jobq.signal(job_id bigint, name text, payload jsonb DEFAULT NULL,
	unique_key text DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_signal';
COMMENT ON FUNCTION jobq.signal IS
'Appends a message to the signals of a job. Each signal answers one wait of suspend(), as rule 21
says. Give a unique_key of 1 .. 256 bytes if the call may be repeated, as by a webhook or after a
lost connection.

Result:
- woken: the job was suspended until a signal of this name, and runs again
- kept: the job does not wait for it now, and keeps it until it does
- duplicate: the job has a signal with this name and unique_key, read or not
- not_found: there is no such live job or dead letter, or you may not cancel it

A sender that does not know the id of the job uses its unique key, with find_job(). The roles that
may cancel a job may also send it signals: a role with `manage`, and the role that has enqueued the
job.

A signal is part of your transaction. Until it ends, other signals and new waits of the job wait.

Errors: JQ003 above 1,000 signals; JQ004 if `payload` is too large. Above READ COMMITTED, 40001 if
another transaction signals or suspends the job at the same time.';

CREATE FUNCTION jobq.spawn(job_id bigint, token bigint, step text, jobs jsonb)
	RETURNS bigint[] LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_spawn';
COMMENT ON FUNCTION jobq.spawn IS
'Enqueues children of a running job, stores their ids as a step, and returns the ids. If the job has
this step already, it only returns the ids. So no retry or crash enqueues a child twice.

`jobs` is a JSON array of up to 10,000 objects. Their keys are arguments of enqueue(), such as
`queue`, `payload`, `name`, group_key and `delay`. Without `queue`, the child is in the queue of the
job. A child cannot have `after`, after_dead or `batch`.

If another child of the job has the unique_key of an element, spawn() returns the id of that child,
unless on_conflict is `error`. It cannot be `skip` or `replace`. If any other job has the key, the
call raises 42710, as enqueue() does for a member of a batch. It does not wait for keys: if
another transaction has locked one, it raises 55P03, and you can try again.

The children are the members of a batch that has the id of the job. So batch() counts them,
members() lists them, and cancel() of the job reaches them.

Errors: those of step() and of enqueue(); 22023 if an element is no object or has another key; 42710
if the job has a step of this name that is no list of ids.';

CREATE FUNCTION jobq.await(job_id bigint, token bigint, job_ids bigint[])
	RETURNS TABLE (status text, job_id bigint, state text, result jsonb, error text)
	LANGUAGE C ROWS 10 AS 'MODULE_PATHNAME', 'jobq_await';
COMMENT ON FUNCTION jobq.await IS
'Lets a running job wait for other jobs, usually for its children. It ends the lease until all of
them have ended in any way. Then the job runs again, with its steps. The attempt is not counted.

Status:
- suspended: the only row. The lease has ended: stop working on the job
- ended: one row for each element of job_ids, in their order: continue with this lease
- cancelled: the only row. The job was outdated by cancel() or `replace`, and has ended now: stop

`state` is `completed` with the `result`, `dead` with the `error`, `cancelled`, `expired` or
`deleted`. It is `unknown` for a job that is no child and was no longer kept at the first call. The
results are kept as long as the job that has waited.

Errors: those of release(); 22004 if an id is NULL; 22023 if there was never such a job, or if it
waits for this one; 42704 if its enqueue has not committed; 42501 if you may not read it; 0A000 if
the job belongs to an ordered group and on_retry is `hold`.';

CREATE VIEW jobq.steps WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name, s.at, s.value AS result
FROM jobq_internal.step s
	JOIN jobq_internal.job j ON j.id = s.job_id
	LEFT JOIN jobq_internal.queue q ON q.id = j.queue_id
WHERE s.kind = 's' AND jobq_internal.may_read(j.queue_id, j.enqueued_by);
COMMENT ON VIEW jobq.steps IS
'Shows the finished steps of live jobs, with the `name` and the `result` that were passed to
step().';
COMMENT ON COLUMN jobq.steps.at IS 'When the result was stored.';

CREATE VIEW jobq.signals WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name, s.status, s.at, s.until AS timeout_at, s.payload,
	s.unique_key, s.wait
FROM (
	SELECT m.job_id, m.signal AS name, 'signal'::text AS status, m.at, NULL::timestamptz AS until,
		m.value AS payload, m.unique_key, m.wait
	FROM jobq_internal.step m
	WHERE m.kind = 'm'
	UNION ALL
	SELECT w.job_id, n.name, CASE WHEN t.timed_out THEN 'timeout' ELSE 'waiting' END,
		CASE WHEN t.timed_out THEN w.until ELSE w.started END, nullif(w.until, '9999-01-01Z'), NULL,
		NULL, w.name
	FROM jobq_internal.step w, unnest(w.names) n (name),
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
	LEFT JOIN jobq_internal.queue q ON q.id = j.queue_id
WHERE jobq_internal.may_read(j.queue_id, j.enqueued_by);
COMMENT ON VIEW jobq.signals IS
'Shows one row for each signal that a live job or a dead letter has received, and one for each name
of a wait for which no signal has come. `name` is as passed to suspend() or signal(). `payload` and
unique_key are what signal() has sent.';
COMMENT ON COLUMN jobq.signals.status IS
'- waiting: The job has asked for the signal.
- signal: The signal has come.
- timeout: The wait is over without it.';
COMMENT ON COLUMN jobq.signals.at IS 'When the status last changed.';
COMMENT ON COLUMN jobq.signals.timeout_at IS
'When the wait ends without a signal. NULL if it has no timeout, and for a signal that has come.';
COMMENT ON COLUMN jobq.signals.wait IS
'The name of the wait. For a signal that has come, NULL until a wait has read it.';

-- The steps and waits of a job are rows of jobq_internal.step. When it ends, they move into its
-- dead letter or into the history (store_steps_take). No row says when a run began that ended in a
-- wait, except for the steps that it has stored.
CREATE FUNCTION jobq_internal.timeline_rows(job_id bigint)
	RETURNS TABLE (kind text, name text, attempt int, started_at timestamptz,
		finished_at timestamptz, state text, worker text, error text, result jsonb)
	LANGUAGE sql STABLE ROWS 10
BEGIN ATOMIC
WITH job AS MATERIALIZED (
	SELECT * FROM jobq.job($1)
), failed AS (
	SELECT f.*
	FROM job, jsonb_to_recordset(job.failures)
		f (attempt int, started_at timestamptz, finished_at timestamptz, worker text, error text)
), stored AS (
	-- A wait is over when its signal has come, also if no run has read it yet.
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
	SELECT f.attempt, f.started_at AS started, f.finished_at AS ended, 'failed' AS state, f.worker,
		f.error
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
'Internal: reads the timeline of a job, for _timeline().';

CREATE FUNCTION jobq._timeline(job_id bigint)
	RETURNS TABLE (kind text, name text, attempt int, started_at timestamptz,
		finished_at timestamptz, state text, worker text, error text, result jsonb)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_timeline';
COMMENT ON FUNCTION jobq._timeline IS
'Internal: returns what a job has done and when, also after it has ended: each attempt, followed by
its steps and its waits for signals. No row means that the job has not started, or is not known.
- kind: attempt, step, wait, or signal for one that no wait has read
- name: of the step, the wait or the signal
- started_at, finished_at: a step begins with its run, or when the step before it ends. finished_at
  is NULL while an attempt or a wait lasts
- state: of an attempt, failed or the state of the job; of a step, completed; of a wait, as the
  status in the view signals; of a signal, kept
- worker, error: of an attempt
- result: of a step, or the payload of a signal. The history does not keep them';
