-- The views. They write nothing and lock no rows. They read with the privileges of their owner and show
-- the rows that the current user has privileges on. security_barrier keeps functions in a query from
-- seeing the other rows. The ticket of a job, or its row in the backlog, is in exactly one table.
-- So one snapshot shows each job exactly once.

-- Returns the counts of all queues from shared memory. Counts the rows of the tables only if these
-- are not known, as after a start of the server.
CREATE FUNCTION jobq._queue_counts()
	RETURNS TABLE (queue_id int, ready bigint, delayed bigint, pending bigint, active bigint,
		dead bigint, enqueued_total bigint, completed_total bigint, failed_total bigint,
		retried_total bigint, dead_total bigint, cancelled_total bigint,
		expired_leases_total bigint, expired_total bigint, oldest_ready timestamptz,
		next_due timestamptz, exact boolean, totals_since timestamptz)
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_queue_counts';

-- A job joins the backlog of its group at commit. Until then it has no ticket, and this function
-- returns its id, in the transaction that has enqueued it.
CREATE FUNCTION jobq._joining()
	RETURNS SETOF bigint LANGUAGE C STABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_joining';

-- If another transaction has locked the row of a lease, extend() notes the new end in shared
-- memory.
CREATE FUNCTION jobq._lease_end(token bigint, lease_until timestamptz)
	RETURNS timestamptz LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_lease_end';

-- Returns the progress that a handler has stored in its own transaction, which is still open.
CREATE FUNCTION jobq._handler_progress(job_id bigint, token bigint)
	RETURNS jsonb LANGUAGE C STABLE AS 'MODULE_PATHNAME', 'jobq_handler_progress';

-- All history tables as one. part is the number of the table; 32 stands for history_far.
DO $do$
BEGIN
	EXECUTE (
		SELECT 'CREATE VIEW jobq.history AS ' || string_agg(
			format('SELECT %s AS part, h.* FROM jobq.%I h', n,
				'history_' || CASE n WHEN 32 THEN 'far' ELSE n::text END),
			' UNION ALL ' ORDER BY n)
		FROM generate_series(0, 32) n);
END
$do$;

-- All jobs with all their data, for the view jobs. The function job() returns the same for one job
-- (src/monitoring/job_info.c). A query by job_id uses an index in each part, except for the leases,
-- which are few. A query that does not use the column failures does not read the failures.
CREATE VIEW jobq.job_full AS
SELECT u.job_id, q.name AS queue, u.state, u.name, u.priority, u.group_key, u.attempt,
	u.max_attempts, u.run_at, u.lease_until, u.worker, u.progress, u.last_error, u.created,
	u.started, u.finished, u.payload, u.headers, u.result, u.failures, u.deadline, u.reason,
	u.cancel_requested, u.queue_id, u.unique_key, u.expires, u.enqueued_by,
	u.group_seq
FROM (
	-- new jobs: no attempts, so no failures
	SELECT j.id AS job_id, j.queue_id, 'ready'::text AS state, j.name, j.priority::int AS priority,
		j.group_key, r.attempt, j.max_attempts, NULL::timestamptz AS run_at,
		NULL::timestamptz AS lease_until, NULL::text AS worker, NULL::jsonb AS progress,
		NULL::text AS last_error, j.created, NULL::timestamptz AS started,
		NULL::timestamptz AS finished, j.payload, j.headers, NULL::jsonb AS result,
		'[]'::jsonb AS failures, NULL::timestamptz AS deadline, NULL::text AS reason,
		false AS cancel_requested, j.unique_key, j.expires, j.enqueued_by, NULL::bigint AS group_seq
	FROM jobq.job j
		JOIN jobq.ready r ON r.queue_id = j.queue_id AND r.lane = 1 AND r.priority = j.priority
			AND r.seq = j.id
	UNION ALL
	-- returned jobs
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key, r.attempt,
		j.max_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq.job j
		JOIN jobq.ready r ON r.job_id = j.id AND r.lane = 0
	UNION ALL
	-- in the backlog of a group, whatever the group waits for
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key, n.attempt,
		j.max_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, n.group_seq
	FROM jobq.job j
		JOIN jobq.group_backlog n ON n.job_id = j.id
	UNION ALL
	-- about to join a backlog at commit; each counted attempt has left a failure
	SELECT j.id, j.queue_id, 'ready', j.name, j.priority::int, j.group_key,
		greatest((SELECT max(f.attempt) FROM jobq.failure f WHERE f.job_id = j.id), 0),
		j.max_attempts, NULL, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq._joining() g (job_id)
		JOIN jobq.job j ON j.id = g.job_id
	UNION ALL
	SELECT j.id, j.queue_id, 'delayed', j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, d.visible_at, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq.job j
		JOIN jobq.delayed d ON d.job_id = j.id
	WHERE d.visible_at < 'infinity'
	UNION ALL
	-- separate from the delayed jobs, so that a query for one state does not read the other
	SELECT j.id, j.queue_id, 'pending', j.name, j.priority::int, j.group_key, d.attempt,
		j.max_attempts, j.run_at, NULL, NULL, NULL,
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, NULL, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		NULL, NULL, false, j.unique_key, j.expires, j.enqueued_by, NULL
	FROM jobq.job j
		JOIN jobq.delayed d ON d.job_id = j.id
	WHERE d.visible_at = 'infinity'
	UNION ALL
	-- a job in a lease is active as long as its own row exists
	SELECT j.id, j.queue_id, 'active', j.name, j.priority::int, j.group_key,
		l.attempts[array_position(l.job_ids, j.id)], j.max_attempts,
		NULL, jobq._lease_end(l.token, l.lease_until), l.worker,
		coalesce(
			CASE WHEN l.session < 0 THEN jobq._handler_progress(j.id, l.token) END,
			(SELECT p.value FROM jobq.step p
				WHERE p.job_id = j.id AND p.kind = 'p' AND p.name = '' AND p.token = l.token)),
		(SELECT f.error FROM jobq.failure f WHERE f.job_id = j.id ORDER BY f.attempt DESC LIMIT 1),
		j.created, l.started, NULL, j.payload, j.headers, NULL,
		(SELECT jsonb_agg(jsonb_build_object('attempt', f.attempt, 'at', f.at, 'error', f.error)
				ORDER BY f.attempt)
			FROM jobq.failure f WHERE f.job_id = j.id),
		nullif(l.deadline, 'infinity'), NULL,
		l.cancel >> (array_position(l.job_ids, j.id) - 1) & 1 = 1, j.unique_key, j.expires,
		j.enqueued_by,
		l.group_seqs[array_position(l.job_ids, j.id)]
	FROM jobq.lease l
		JOIN jobq.job j ON j.id = ANY (l.job_ids)
	UNION ALL
	-- a join, so that a query for another state does not read the history
	SELECT h.id, h.queue_id, s.state, h.name, h.priority::int, h.group_key, h.attempt,
		h.max_attempts, NULL, NULL, h.worker, h.progress,
		h.failures -> -1 ->> 'error', h.created, h.started, h.finished, h.payload, h.headers,
		h.result, h.failures, NULL, NULL, false, h.unique_key, NULL,
		h.enqueued_by, NULL
	FROM jobq.history h
		JOIN (VALUES ('c'::"char", 'completed'::text), ('x', 'cancelled'), ('e', 'expired'))
			s (code, state) ON s.code = h.state
	UNION ALL
	SELECT d.id, d.queue_id, 'dead', d.name, d.priority::int, d.group_key, d.attempt,
		d.max_attempts, NULL, NULL, NULL, NULL,
		d.last_error, d.created, NULL, d.died, d.payload, d.headers,
		NULL, d.failures, NULL, d.reason, false, d.unique_key, NULL,
		d.enqueued_by, NULL
	FROM jobq.dead_letter d
) u
	LEFT JOIN jobq.queue q ON q.id = u.queue_id;

CREATE VIEW jobq.jobs WITH (security_barrier) AS
SELECT j.job_id, j.queue, j.state, j.name, j.priority, j.group_key, j.attempt, j.max_attempts,
	j.run_at, j.lease_until, j.worker, j.progress, j.last_error, j.created, j.started, j.finished,
	j.payload, j.headers, j.result, j.unique_key, j.expires, j.group_seq
FROM jobq.job_full j
WHERE jobq._may_read(j.queue_id, j.enqueued_by);

-- Who may not read the view jobs sees no payloads here either.
CREATE VIEW jobq.schedules WITH (security_barrier) AS
SELECT s.name,
	q.name AS queue,
	s.cron,
	s.timezone,
	CASE WHEN NOT s.enabled THEN 'disabled'
		WHEN s.next_run IS NOT NULL THEN 'active'
		WHEN s.finished THEN 'finished'
		ELSE 'broken' END AS state,
	s.next_run,
	s.last_run,
	s.last_job AS last_job_id,
	s.last_outcome,
	s.last_error,
	s.missed,
	s.overlap,
	s.job_name,
	s.priority,
	s.max_attempts,
	CASE WHEN has_table_privilege('jobq.jobs'::regclass, 'SELECT') THEN s.payload END AS payload,
	s.owner,
	s.created,
	s.changed
FROM jobq.schedule s
	LEFT JOIN jobq.queue q ON q.id = s.queue_id
WHERE jobq._may_read(s.queue_id);

CREATE VIEW jobq.schedule_runs WITH (security_barrier) AS
SELECT r.schedule, r.instant, r.outcome, r.job_id, r.at, r.detail
FROM jobq.schedule_run r
	JOIN jobq.schedule s ON s.name = r.schedule
WHERE jobq._may_read(s.queue_id);

-- If dependency.ended is in upper case, the job stays pending, because on_job may be redriven. This
-- has happened if on_job has a row in jobq.job. When on_job completes, its row here is deleted. But
-- the history knows the batch of each member, so the second part finds those that have completed.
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
				AND EXISTS (SELECT FROM jobq.job o WHERE o.id = d.on_job) THEN 'waiting'
			WHEN d.ended IN ('d', 'D') THEN 'dead'
			WHEN d.ended IN ('x', 'X') THEN 'cancelled'
			WHEN d.ended IN ('e', 'E') THEN 'expired'
			ELSE 'removed'
		END AS state,
		d.ended IS NULL OR d.ended IN ('D', 'X', 'E', 'R') AS waits,
		NULL::jsonb AS result
	FROM jobq.dependency d
		JOIN jobq.job j ON j.id = d.job_id
	UNION ALL
	SELECT h.batch, j.queue_id, h.id, 'completed', false,
		CASE WHEN jobq._may_read(h.queue_id, h.enqueued_by) THEN h.result END
	FROM jobq.history h
		JOIN jobq.job j ON j.id = h.batch
	WHERE h.batch IS NOT NULL AND h.state = 'c'
) u
	LEFT JOIN jobq.queue q ON q.id = u.queue_id
WHERE jobq._may_read(u.queue_id);

CREATE VIEW jobq.steps WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name, s.at, s.value AS result
FROM jobq.step s
	JOIN jobq.job j ON j.id = s.job_id
	LEFT JOIN jobq.queue q ON q.id = j.queue_id
WHERE s.kind = 's' AND jobq._may_read(j.queue_id, j.enqueued_by);

CREATE VIEW jobq.signals WITH (security_barrier) AS
SELECT s.job_id, q.name AS queue, s.name,
	CASE s.outcome WHEN 's' THEN 'signal' WHEN 't' THEN 'timeout' ELSE 'waiting' END AS status,
	s.at, s.until, s.value AS payload
FROM jobq.step s
	JOIN (
		SELECT j.id, j.queue_id, j.enqueued_by FROM jobq.job j
		UNION ALL
		SELECT d.id, d.queue_id, d.enqueued_by FROM jobq.dead_letter d) j ON j.id = s.job_id
	LEFT JOIN jobq.queue q ON q.id = j.queue_id
WHERE s.kind = 'w' AND jobq._may_read(j.queue_id, j.enqueued_by);

-- For the view biggest_groups: the groups that fill two pages of the index, which are less than 500
-- jobs.
CREATE FUNCTION jobq._long_backlogs()
	RETURNS TABLE (group_id bigint, pages bigint)
	LANGUAGE C STABLE ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_long_backlogs';
