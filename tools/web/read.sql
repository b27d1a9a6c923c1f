-- What the dashboard reads. A line "--- NAME PRIVILEGE" begins each statement, and names the
-- privilege on a queue that its rows need. $1 is the body of the request. Every row becomes a JSON
-- object. Ids and payloads are text, because JavaScript rounds large numbers.
--
-- With --no-payloads, the setting jobq_web.payloads is not 'shown'. Then the statements also hide
-- all that a worker has written, because an error or a progress can quote the payload. A kind of
-- error is then known only by its hash. An unknown hash stands for the kind '0', which no error has.

--- me none
SELECT current_user AS role,
	current_database() AS database,
	current_setting('TimeZone') AS timezone,
	current_setting('jobq_web.payloads') = 'shown' AS payloads,
	pg_is_in_recovery() AS standby,
	(SELECT e.extversion FROM pg_extension e WHERE e.extname = 'jobq') AS version
WHERE $1::jsonb IS NOT NULL

--- queues any
SELECT q.queue, q.paused, q.ready, q.delayed, q.suspended, q.pending, q.active, q.dead,
	extract(epoch FROM q.oldest_ready_age) AS oldest,
	q.events, q.concurrency, q.rate_limit, q.rate_interval,
	'manage' = ANY (q.privileges) AS manage
FROM jobq.queues q
WHERE $1::jsonb IS NOT NULL
ORDER BY q.queue
LIMIT 1000

--- flow consume
SELECT f.queue, f.enqueued, f.completed, f.ready,
	extract(epoch FROM jobq.clock() - f.since) / 60 AS minutes
FROM jobq.queue_flow(coalesce(($1::jsonb ->> 'hours')::boolean, false)) f
WHERE f.queue = coalesce($1::jsonb ->> 'queue', f.queue)
ORDER BY f.queue
LIMIT 1000

--- problems consume
SELECT p.kind, p.queue, p.key, p.jobs, p.since, p.fix_function,
	CASE current_setting('jobq_web.payloads') WHEN 'shown' THEN p.message
		ELSE regexp_replace(p.message, '(?:( dead job \d+):|\. Last error:) .*', '\1.') END AS message,
	p.fix_arguments::text AS fix_arguments
FROM jobq.problems() p
WHERE $1::jsonb IS NOT NULL

--- list_jobs consume
SELECT j.job_id::text AS id, j.name, j.group_key, j.attempt, j.max_attempts, j.run_at, j.worker,
	j.lease_until, j.state, j.created, j.started, j.finished,
	CASE current_setting('jobq_web.payloads')
		WHEN 'shown' THEN left(j.last_error, 300) END AS error,
	CASE current_setting('jobq_web.payloads')
		WHEN 'shown' THEN left(j.payload::text, 300) END AS payload,
	j.next
FROM jobq.list_jobs($1::jsonb ->> 'queue', $1::jsonb ->> 'state', $1::jsonb ->> 'after',
	$1::jsonb ->> 'name', $1::jsonb ->> 'group_key',
	CASE current_setting('jobq_web.payloads')
		WHEN 'shown' THEN ($1::jsonb ->> 'has')::jsonb END,
	CASE WHEN current_setting('jobq_web.payloads') = 'shown' OR $1::jsonb ->> 'error_kind' IS NULL
		THEN $1::jsonb ->> 'error_kind'
		ELSE coalesce((SELECT e.error_kind FROM jobq.list_errors($1::jsonb ->> 'queue', NULL, 1000) e
			WHERE 'error ' || to_hex(hashtext(e.error_kind)) = $1::jsonb ->> 'error_kind'), '0') END) j

--- job any
SELECT j.job_id::text AS id, j.queue, j.state, j.name, j.priority, j.group_key, j.attempt,
	j.max_attempts, j.crashes, j.run_at, j.lease_until, j.worker, j.created, j.started,
	j.finished, j.deadline, j.unique_key, j.expires,
	p.shown, t.texts[1] AS payload, t.texts[2] AS headers, t.texts[3] AS result,
	CASE WHEN p.shown THEN j.progress::text END AS progress,
	CASE WHEN p.shown THEN j.failures
		ELSE (SELECT jsonb_agg(f - 'error') FROM jsonb_array_elements(j.failures) f) END AS failures
FROM jobq.job(($1::jsonb ->> 'job_id')::bigint) j
	CROSS JOIN (SELECT current_setting('jobq_web.payloads') = 'shown') p (shown)
	-- With indentation, a deep value would be a thousand times as long.
	CROSS JOIN LATERAL (SELECT array_agg(
			CASE WHEN v @? 'strict $.**{12}' THEN v::text ELSE jsonb_pretty(v) END ORDER BY n)
		FROM unnest(ARRAY[j.payload, j.headers, j.result]) WITH ORDINALITY u (v, n)
		WHERE p.shown) t (texts)

--- job_reasons any
SELECT r.message, r.fix_function, r.fix_arguments::text AS fix_arguments
FROM jobq.job_reasons(($1::jsonb ->> 'job_id')::bigint) r
WHERE current_setting('jobq_web.payloads') = 'shown' OR r.kind NOT IN ('last_error', 'returned')

--- queue_reasons consume
SELECT r.message, r.fix_function, r.fix_arguments::text AS fix_arguments
FROM jobq.queue_reasons($1::jsonb ->> 'queue') r
WHERE r.kind <> 'counts'

--- steps consume
SELECT s.name, s.at,
	CASE current_setting('jobq_web.payloads') WHEN 'shown' THEN left(s.result::text, 300) END AS result
FROM jobq.steps s
WHERE s.job_id = ($1::jsonb ->> 'job_id')::bigint
ORDER BY s.at, s.name
LIMIT 50

--- dependencies consume
(SELECT 'on' AS direction, d.on_job::text AS id, d.state
	FROM jobq.dependencies d
	WHERE d.job_id = ($1::jsonb ->> 'job_id')::bigint AND d.on_job <> d.job_id
	LIMIT 50)
UNION ALL
(SELECT 'by', d.job_id::text, d.state
	FROM jobq.dependencies d
	WHERE d.on_job = ($1::jsonb ->> 'job_id')::bigint AND d.on_job <> d.job_id
	LIMIT 50)

--- search any
SELECT s.kind, s.queue, s.key, s.job_id::text AS id
FROM jobq.search($1::jsonb ->> 'word') s

--- schedules consume
SELECT s.name, s.queue, s.cron, s.timezone, s.state, s.next_run, s.last_run,
	s.last_job_id::text AS last_job, s.last_outcome, left(s.last_error, 300) AS last_error, s.owner
FROM jobq.schedules s
WHERE $1::jsonb IS NOT NULL
ORDER BY s.name
LIMIT 1000

--- schedule_runs consume
SELECT r.instant, r.outcome, r.job_id::text AS id, r.at, left(r.detail, 300) AS detail
FROM jobq.schedule_runs r
WHERE r.schedule = $1::jsonb ->> 'name'
ORDER BY r.instant DESC

--- workers consume
SELECT w.worker, w.queue, w.jobs, w.oldest_started, w.lease_until, w.expired, w.last_heartbeat
FROM jobq.workers w
WHERE $1::jsonb IS NOT NULL
ORDER BY w.lease_until, w.worker
LIMIT 1000

--- events consume
SELECT e.position::text AS position, e.at, e.queue_name AS queue, e.event, e.job_id::text AS id,
	e.name, e.attempt, e.max_attempts, extract(epoch FROM e.delay) AS delay, e.group_key, e.count,
	CASE current_setting('jobq_web.payloads') WHEN 'shown' THEN e.error END AS error
FROM (
		SELECT *
		FROM jobq.events(($1::jsonb ->> 'after')::bigint, $1::jsonb ->> 'queue', 10000)
		ORDER BY "position" DESC
		LIMIT 500
	) e
ORDER BY e.position

--- errors consume
SELECT q.queue, e.jobs, e.last_died,
	CASE current_setting('jobq_web.payloads') WHEN 'shown' THEN e.error_kind
		ELSE 'error ' || to_hex(hashtext(e.error_kind)) END AS error_kind,
	count(*) OVER () > 200 OR bool_or(e.next IS NOT NULL) OVER () AS more
FROM (
		SELECT q.queue, greatest(50, 1000 / count(*) OVER ())::int AS share
		FROM jobq.queues q
		WHERE q.dead > 0 AND q.queue = coalesce($1::jsonb ->> 'queue', q.queue)
			AND (q.privileges && '{consume,manage}' OR pg_has_role('pg_monitor', 'USAGE'))
		OFFSET 0
	) q
	CROSS JOIN LATERAL jobq.list_errors(q.queue, max_errors => q.share) e
ORDER BY e.jobs DESC NULLS LAST, q.queue, e.error_kind
LIMIT 200

--- groups consume
SELECT q.queue, g.group_key, g.state, g.jobs, g.worker, g.blocked_reason,
	g.head_job_id::text AS head_job_id, g.head_since, g.weight, g.rate_limit, g.rate_interval,
	g.next
FROM (
		SELECT q.queue
		FROM jobq.queues q
		WHERE q.queue = coalesce($1::jsonb ->> 'queue', q.queue)
			AND (q.privileges && '{consume,manage}' OR pg_has_role('pg_monitor', 'USAGE'))
		ORDER BY q.queue
	) q
	CROSS JOIN LATERAL jobq.list_groups(q.queue, $1::jsonb ->> 'state', $1::jsonb ->> 'after',
		$1::jsonb ->> 'begins') g
LIMIT 200
