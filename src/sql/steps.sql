-- Durable workflows: the steps of a job, the signals for which it waits, and its children.

CREATE FUNCTION jobq.step(job_id bigint, token bigint, name text, result jsonb DEFAULT NULL,
	on_conflict text DEFAULT 'keep')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_step';
COMMENT ON FUNCTION jobq.step IS
'Stores that a step of a running job is done, with its result. Later attempts of the job get the
results of all its steps in the column steps of dequeue. What the transaction writes besides is done
once, together with the step. A step with a new name gives the job its used attempts back.
on_conflict says what happens if the job has a step of this name: keep = it stays as it is;
replace = it gets the new result; error = error 42710.
Returns true if this call has stored the result.
Errors: JQ001 as in complete, JQ003 above 1000 steps, JQ004 if result is too large, or all results
of the job together are 16 times as large, 22004 if job_id or name is NULL, 22023 if name is too
long.';

CREATE FUNCTION jobq.suspend(job_id bigint, token bigint, name text, timeout interval DEFAULT NULL,
	run_at timestamptz DEFAULT NULL, any_of text[] DEFAULT NULL)
	RETURNS TABLE (status text, payload jsonb)
	LANGUAGE C ROWS 1 AS 'MODULE_PATHNAME', 'jobq_suspend';
COMMENT ON FUNCTION jobq.suspend IS
'Ends the lease of a running job until signal() is called for it with this name, or until the time
is over. Then the job runs again, with its steps. The attempt is not counted, and meanwhile the job
needs no worker.
- timeout, run_at: how long the job waits, or until when (both NULL = without end). The first call
for a name decides; later calls do not change it.
- any_of: 1 .. 16 names. The job waits for the first of these signals, and name is only that of the
wait. The payload is then {"name": .., "payload": ..}. To read several signals of one name, give
each wait a name of its own.
Returns the status suspended if the worker must stop now; signal with the payload of the oldest
unread signal that came in time; timeout if there is none and the time is over; cancelled if
cancel() was called for the job, which has ended now. After signal and timeout the worker keeps the
lease, and each later call with this name gets the same answer.
Errors: JQ001 and JQ002 as in complete, JQ003 above 2000 waits, 22004 if job_id or name is NULL,
22023 if an argument is not valid, 40001 above READ COMMITTED.';

CREATE FUNCTION jobq.signal(job_id bigint, name text, payload jsonb DEFAULT NULL,
	unique_key text DEFAULT NULL)
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_signal';
COMMENT ON FUNCTION jobq.signal IS
'Appends a message to the signals of a job. Each signal answers one wait of suspend().
- unique_key: makes it safe to repeat the call, as for a webhook or after a lost connection
Returns woken if the job was suspended until a signal of this name, and now runs again; kept if it
was not; duplicate if it has a signal with this name and key, read or not; not_found if there is no
live job or dead letter with this id, or if it is not one that the user may cancel.
Errors: JQ003 above 1000 signals, JQ004 if payload is too large, 22004 if name is NULL, 22023 if
name or unique_key is empty or too long, 40001 above READ COMMITTED.';

CREATE FUNCTION jobq.spawn(job_id bigint, token bigint, step text, jobs jsonb)
	RETURNS bigint[] LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_spawn';
COMMENT ON FUNCTION jobq.spawn IS
'Enqueues children of a running job, stores their ids as a step, and returns the ids. If the job has
this step already, it only returns the ids. So no retry or crash enqueues a child twice. The
children are the members of a batch with the id of the job, and are cancelled with it.
- jobs: a JSON array of up to 10000 objects. Their keys are arguments of enqueue, except for after,
  after_dead and batch. Without queue, the child is in that of the job. on_conflict is keep or
  error. With keep, a duplicate has the id of the job that has its unique key, which is no child
Errors: those of step and of enqueue, 22023 if an element is no object or has another key, 42710 if
the job has a step of this name with another result than ids.';

CREATE FUNCTION jobq.await(job_id bigint, token bigint, job_ids bigint[])
	RETURNS TABLE (status text, job_id bigint, state text, result jsonb, error text)
	LANGUAGE C ROWS 10 AS 'MODULE_PATHNAME', 'jobq_await';
COMMENT ON FUNCTION jobq.await IS
'Ends the lease of a running job until other jobs have ended in any way, usually its children. Then
the job runs again, with its steps. The attempt is not counted.
Returns one row with the status suspended or cancelled, as suspend does. If all jobs have ended, the
worker keeps the lease, and gets a row with the status ended for each element of job_ids, in their
order. state is completed, dead, cancelled, expired, deleted, or unknown if the job is no longer
kept. error is that of a dead job. Results are kept as long as the job that has waited.
Errors: JQ001 and JQ002 as in complete, 22004 if an id is NULL, 22023 if there was never such a job
or if it waits for this one, 42501 if the user may not read it, 0A000 if the group of the job would
have to wait, too.';

CREATE VIEW jobq.steps WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name, s.at, s.value AS result
FROM jobq_internal.step s
	JOIN jobq_internal.job j ON j.id = s.job_id
	LEFT JOIN jobq_internal.queue q ON q.id = j.queue_id
WHERE s.kind = 's' AND jobq_internal.may_read(j.queue_id, j.enqueued_by);
COMMENT ON VIEW jobq.steps IS
'The finished steps of live jobs, as stored by step().';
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
'One row per signal that a live job or a dead letter has got, and per name of each of its waits for
which no signal has come.';
COMMENT ON COLUMN jobq.signals.status IS
'waiting: the job has asked for the signal; signal: it has come; timeout: the wait is over
without it.';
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
