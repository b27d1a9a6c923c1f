-- The dashboard's read statements. Each starts with a "--- NAME PRIVILEGE" header, where PRIVILEGE
-- is the queue privilege required to see its rows. $1 is the request body, and each result row
-- becomes a JSON object. IDs and payloads are returned as text, because JavaScript rounds large
-- numbers.
--
-- With --no-payloads, jobq_web.payloads is 'hidden' instead of 'shown'. The statements must then
-- also hide everything written by workers, since errors and progress reports can quote the payload.
-- A SQL command's text ("sql"), notices and warnings are hidden too.
-- Error kinds are identified by a hash instead. An unrecognized hash is mapped to the kind '0',
-- which matches nothing. The front end also uses the hash when an error contains a secret.
--
-- The statements run with generic plans, so an optional filter needs a UNION ALL to use an index.
-- To filter a view by anything but a plain $1::jsonb ->> 'key', put that value in a subquery, or it
-- won't be pushed through the security barrier.
--
-- "as_of" is when a row was read. Some actions send it back, so that we can detect later changes.
--
-- Column names matter, because page/secrets.js uses them to decide what to mask.

--- me none
SELECT current_user AS role,
	current_database() AS database,
	nullif(current_setting('cluster_name'), '') AS cluster,
	current_setting('jobq_web.payloads') = 'shown' AS payloads,
	pg_is_in_recovery() AS standby,
	CASE WHEN $1::jsonb ? 'zone' THEN (SELECT z.name FROM pg_timezone_names z
		WHERE z.name = $1::jsonb ->> 'zone' LIMIT 1) END AS zone,
	ARRAY(SELECT p.proname FROM pg_proc p
		WHERE p.pronamespace = to_regnamespace('jobq')
			AND has_function_privilege(p.oid, 'EXECUTE')
			AND (NOT has_function_privilege('public', p.oid, 'EXECUTE')
				OR p.proname IN ('drain_worker', 'undrain_worker'))) AS granted,
	(SELECT e.extversion FROM pg_extension e WHERE e.extname = 'jobq') AS version
WHERE $1::jsonb IS NOT NULL

--- ping none
SELECT true AS alive WHERE $1::jsonb IS NOT NULL

--- queues any
SELECT q.queue, q.paused, q.ready, q.delayed, q.suspended, q.pending, q.active, q.dead,
	extract(epoch FROM q.oldest_ready_age) AS oldest,
	q.events, q.concurrency, q.group_concurrency, q.rate_limit, q.rate_interval, q.rate_burst,
	q.max_attempts,
	extract(epoch FROM q.rate_interval) AS rate_seconds, extract(epoch FROM q.lease) AS lease,
	extract(epoch FROM q.keep_completed) AS keep_completed,
	extract(epoch FROM q.keep_dead) AS keep_dead, q.privileges, q.created_at,
	q.runs_commands, q.owner,
	q.group_rate_limit, extract(epoch FROM q.group_rate_interval) AS group_rate_seconds,
	-- A queue created along with the extension is slightly older than its totals, but lost nothing.
	CASE WHEN q.created_at
			< greatest(pg_postmaster_start_time(), q.totals_reset_at - interval '1 min')
		THEN q.totals_reset_at END AS reset_at,
	q.totals_reset_at < pg_postmaster_start_time() + interval '1 min' AS reset_at_startup,
	count(*) OVER () > 1000 AS more,
	r.reads, r.reads OR (SELECT pg_has_role('pg_monitor', 'USAGE')) AS watches,
	(SELECT bool_or(pg_has_role(g, 'USAGE'))
		FROM unnest('{pg_monitor,pg_read_all_data,pg_database_owner}'::name[]) g) AS sees_all,
	(SELECT jobq.clock()) AS clock
FROM jobq.queues q, LATERAL (SELECT q.privileges && '{read,consume,manage}') r (reads)
WHERE $1::jsonb IS NOT NULL
ORDER BY q.runs_commands, q.queue
LIMIT 1000

--- flow any
SELECT f.queue, f.began_at, s.step, f.enqueued, f.completed, f.failed, f.ready,
	f.wait_p50, f.wait_p95,
	CASE WHEN $1::jsonb ? 'queue' THEN f.run_p50 END AS run_p50,
	CASE WHEN $1::jsonb ? 'queue' THEN f.run_p95 END AS run_p95,
	least(extract(epoch FROM jobq.clock() - f.began_at) / s.step - cardinality(f.ready) + 1, 1)::real
		AS elapsed,
	f.first_counted_at,
	ARRAY(SELECT to_json(d) FROM unnest(f.versions, f.deployed_at) d (version, at)) AS deploys
FROM jobq._queue_flow(($1::jsonb -> 'hours') IS NOT DISTINCT FROM 'true', $1::jsonb ->> 'queue') f,
	(SELECT CASE $1::jsonb -> 'hours' WHEN 'true' THEN 3600 ELSE 60 END) s (step)
ORDER BY f.queue
LIMIT 1000

--- job_stats read
SELECT s.queue, s.key, s.completed, s.failed, s.dead, s.cost, s.run_seconds, s.run_p50, s.run_p95,
	CASE $1::jsonb ->> 'per' WHEN 'name' THEN s.run_trend END AS run_trend, s.sampled, s.exact,
	s.completed_is, s.failed_is, s.dead_is, s.run_before, s.run_after,
	s.last_fast_at, s.first_slow_at,
	count(*) OVER () > 500 AS more, sum(s.run_seconds) OVER () AS all_seconds,
	sum(s.cost) OVER () AS all_costs, (SELECT jobq.clock()) AS clock
FROM jobq._job_stats($1::jsonb ->> 'queue', $1::jsonb ->> 'per',
	make_interval(secs => ($1::jsonb ->> 'period')::int), max_pages => 1000) s
ORDER BY CASE $1::jsonb ->> 'per' WHEN 'worker' THEN s.failed END DESC, s.run_seconds DESC,
	s.dead DESC, s.queue, s.key
LIMIT 500

--- problems read
-- problems() leaves out a command's error message and warning, so get those from its job.
SELECT p.kind, p.severity, p.queue, p.key, p.jobs, p.waiting, p.began_at, p.job_id::text,
	CASE WHEN p.fix_function IS NULL THEN p.fix END AS command,
	p.fix_function, starts_with(p.fix, '--') AS needs_decision,
	CASE WHEN s.shown THEN p.fix_arguments ELSE p.fix_arguments || jsonb_strip_nulls(
		jsonb_build_object('error_kind',
			'error ' || hashtext(p.fix_arguments ->> 'error_kind')::oid)) END::text AS fix_arguments,
	left(CASE WHEN NOT s.shown THEN NULL
		WHEN p.kind = 'command_warning'
			THEN (SELECT c.warning FROM jobq.commands c WHERE c.job_id = p.job_id)
		WHEN starts_with(p.error, 'SQL command failed') THEN coalesce(
			(SELECT jobq._error_summary(j.last_error) FROM jobq.job(p.job_id) j), p.error)
		ELSE nullif(p.error, 'max_attempts') END, 600) AS error,
	concat_ws(' ', p.description, p.harm) AS message, p.more_jobs, p.more_waiting, p.began_earlier,
	p.last_at, p.paused_by, p.pause_reason, p.summary, (SELECT jobq.clock()) AS as_of,
	CASE WHEN p.kind <> 'dead_jobs' THEN NULL
		WHEN s.shown THEN jobq._error_kind(p.error)
		ELSE 'error ' || hashtext(jobq._error_kind(p.error))::oid END AS error_kind,
	'error ' || hashtext(jobq._error_kind(p.error))::oid AS error_hash,
	CASE WHEN p.kind = 'dead_jobs' AND p.waiting > 0 THEN (
		SELECT g.job_id::text
		FROM jsonb_path_query(p.fix_arguments, '$.job_ids[0 to 19]') dead,
			jobq._graph(dead::bigint) g
		WHERE dead::bigint = ANY (g.dependencies || g.members)
			AND g.state IN ('pending', 'suspended')
		LIMIT 1) END AS waiting_job,
	-- A dead_jobs row with various errors covers those that the queue's other rows don't.
	CASE WHEN p.kind = 'dead_jobs' AND p.error IS NULL
		THEN string_agg('error ' || hashtext(jobq._error_kind(p.error))::oid, ',')
			OVER (PARTITION BY p.queue, p.kind) END AS except_errors
FROM jobq._problems() WITH ORDINALITY p,
	(SELECT current_setting('jobq_web.payloads') = 'shown') s (shown)
WHERE $1::jsonb IS NOT NULL
ORDER BY p.ordinality

--- list_jobs read
-- With "bulk", return larger pages and flag the retryable jobs. If payloads are hidden, a payload
-- filter matches nothing, because ignoring the filter would make a bulk action apply to every job.
-- "in_line" selects the jobs that jobq.groups counts. Finished jobs come last, so it stops at them.
SELECT CASE WHEN l.listed THEN j.job_id::text END AS id,
	j.queue, j.name, j.group_key, j.attempt, j.max_attempts, j.run_at, j.round,
	j.worker, j.lease_expires_at, j.state, j.enqueued_at, j.started_at, j.finished_at, j.outdated,
	CASE current_setting('jobq_web.payloads')
		WHEN 'shown' THEN left(jobq._error_summary(j.last_error), 600) END AS error,
	CASE current_setting('jobq_web.payloads')
		WHEN 'shown' THEN left(jobq._unwrapped(j.payload)::text, 300) END AS payload,
	CASE WHEN current_setting('jobq_web.payloads') = 'shown' AND NOT $1::jsonb ? 'bulk'
		THEN (SELECT left(c.command, 300) FROM jobq.commands c WHERE c.job_id = j.job_id) END AS sql,
	CASE WHEN $1::jsonb ? 'bulk' AND j.state IN ('dead', 'delayed')
		THEN jobq._is_retryable(j.job_id) END AS retryable,
	j.next
FROM jobq._list_jobs($1::jsonb ->> 'queue', $1::jsonb ->> 'state', $1::jsonb ->> 'start_after',
	$1::jsonb ->> 'name', $1::jsonb ->> 'group_key', ($1::jsonb ->> 'has')::jsonb,
	$1::jsonb ->> 'has_text',
	CASE WHEN current_setting('jobq_web.payloads') = 'shown'
			AND $1::jsonb ->> 'error_kind' !~ '^error \d+$' OR $1::jsonb ->> 'error_kind' IS NULL
		THEN $1::jsonb ->> 'error_kind'
		ELSE coalesce((SELECT e.error_kind
			FROM jobq._list_errors($1::jsonb ->> 'queue', NULL, 1000) e
			WHERE 'error ' || hashtext(e.error_kind)::oid = $1::jsonb ->> 'error_kind'),
				'0') END,
	CASE WHEN $1::jsonb ? 'bulk' THEN 500 ELSE 50 END, $1::jsonb -> 'has_fields',
	$1::jsonb ->> 'problem', string_to_array($1::jsonb ->> 'except_errors', ','),
	$1::jsonb ? 'unnamed', $1::jsonb ->> 'name_or_key') j,
	LATERAL (SELECT NOT $1::jsonb ? 'in_line' OR j.group_seq IS NOT NULL AND j.finished_at IS NULL)
		l (listed)
WHERE (l.listed OR j.next IS NOT NULL AND j.finished_at IS NULL)
	AND (current_setting('jobq_web.payloads') = 'shown'
		OR NOT $1::jsonb ?| '{has,has_text,has_fields}')

--- members any
-- Like list_jobs, but for a job's children or batch members. Each call examines up to 10,000. For a
-- member that has left the history or can't be read, only the columns from members() are set.
-- members() still reports a dead member as dead once it has been deleted.
WITH member AS MATERIALIZED (
	SELECT m.job_id, m.name, m.state = 'waiting' AS unfinished,
		m.ordinality = 10000 AND EXISTS (
			SELECT FROM jobq.members(($1::jsonb ->> 'job_id')::bigint, m.job_id, 1)) AS at_limit,
		CASE WHEN m.state = 'waiting' THEN coalesce(jobq._live_state(m.job_id), 'unfinished')
			WHEN m.state = 'dead' AND m.finished_at IS NOT NULL
				AND NOT EXISTS (SELECT FROM jobq.job(m.job_id)) THEN 'deleted'
			ELSE m.state END AS state
	FROM jobq.members(($1::jsonb ->> 'job_id')::bigint, ($1::jsonb ->> 'start_after')::bigint, 10000)
		WITH ORDINALITY m
), page AS (
	SELECT m.*, l.listed, row_number() OVER (ORDER BY m.job_id) AS n, count(*) OVER () AS total,
		CASE WHEN $1::jsonb ? 'bulk' THEN 500 ELSE 50 END AS size
	FROM member m, LATERAL (SELECT $1::jsonb ->> 'state'
		IN ('all', m.state, CASE WHEN m.unfinished THEN 'unfinished' END)) l (listed)
	WHERE l.listed OR m.at_limit
)
SELECT CASE WHEN p.listed THEN p.job_id::text END AS id, p.name, p.state, j.queue, j.group_key,
	j.attempt, j.max_attempts, j.enqueued_at, j.outdated,
	CASE WHEN s.shown THEN left(jobq._error_summary(j.last_error), 600) END AS error,
	CASE WHEN s.shown THEN left(jobq._unwrapped(j.payload)::text, 300) END AS payload,
	jobq._is_retryable(p.job_id) AS retryable,
	CASE WHEN p.at_limit OR p.n = p.size AND p.total > p.n THEN p.job_id::text END AS next
FROM (SELECT * FROM page p WHERE p.n <= p.size OFFSET 0) p
	LEFT JOIN LATERAL jobq.job(p.job_id) j ON true,
	(SELECT current_setting('jobq_web.payloads') = 'shown') s (shown)
ORDER BY p.job_id

--- waits read
-- Report what each job is waiting for. We don't record when a job started waiting for other jobs,
-- so use the time of its last step, which is normally the one that enqueued them.
SELECT j.id::text, s.signals, d.jobs, d.dead, d.first_job::text, d.open,
	coalesce(s.since, (SELECT max(t.at) FROM jobq.steps t WHERE t.job_id = j.id)) AS since
FROM (SELECT jsonb_array_elements_text($1::jsonb -> 'job_ids')::bigint LIMIT 50) j (id)
	CROSS JOIN LATERAL (
		SELECT array_agg(s.name ORDER BY s.name) AS signals, max(s.at) AS since
		FROM jobq.signals s
		WHERE s.job_id = j.id AND s.status = 'waiting'
	) s
	CROSS JOIN LATERAL (
		SELECT count(*) FILTER (WHERE d.state <> 'open') AS jobs,
			bool_or(d.state = 'dead') AS dead, bool_or(d.state = 'open') AS open,
			min(d.on_job) FILTER (WHERE d.state <> 'open') AS first_job
		FROM (
			SELECT d.on_job, d.state FROM jobq.dependencies d
			WHERE d.job_id = j.id AND d.waits
			LIMIT 101) d
	) d

--- job any
SELECT j.job_id::text AS id, j.queue, j.state, j.name, j.priority, j.group_key, j.attempt,
	j.max_attempts, j.crashes, j.run_at, j.lease_expires_at, j.worker, j.enqueued_at, j.started_at,
	j.finished_at, j.deadline_at, j.unique_key, j.expires_at, j.cost, j.outdated, j.round,
	t.texts[1] AS payload, t.texts[2] AS headers, t.texts[3] AS result,
	CASE WHEN p.shown THEN hashtext(j.payload::text) END AS payload_hash,
	jobq._can_rerun(j.job_id) AND (p.shown OR j.payload IS NOT NULL) AS can_rerun,
	CASE j.state WHEN 'dead'
		THEN EXISTS (SELECT FROM jobq._timeline(j.job_id) WHERE kind IN ('step', 'wait'))
		ELSE EXISTS (SELECT FROM jobq.steps s WHERE s.job_id = j.job_id) END AS has_steps,
	CASE WHEN p.shown THEN left(j.progress::text, 1000) END AS progress,
	CASE WHEN p.shown AND c.role IS NOT NULL AND jsonb_typeof(j.progress) = 'string'
		THEN left(j.progress #>> '{}', 1000) END AS notice,
	CASE WHEN p.shown THEN c.command END AS sql, c.role, c.defined_by, c.search_path, c.warnings,
	CASE WHEN p.shown THEN left(c.warning, 1000) END AS warning
FROM jobq.job(($1::jsonb ->> 'job_id')::bigint) j
	LEFT JOIN LATERAL (SELECT * FROM jobq.commands c WHERE c.job_id = j.job_id OFFSET 0) c ON true
	CROSS JOIN (SELECT current_setting('jobq_web.payloads') = 'shown') p (shown)
	-- Don't pretty-print deeply nested values: indentation could inflate them a thousandfold.
	CROSS JOIN LATERAL (SELECT array_agg(
			CASE WHEN v @? 'strict $.**{12}' THEN v::text ELSE jsonb_pretty(v) END ORDER BY n)
		FROM unnest(ARRAY[j.payload, j.headers, CASE j.name WHEN j.headers ->> 'jobq_tags'
			THEN jobq._without_tags(j.result) ELSE j.result END]) WITH ORDINALITY u (v, n)
		WHERE p.shown) t (texts)

--- commands any
-- The SQL and payloads that would run for "job_ids", or for the schedule "name", with a count of
-- each. A job in a schedule's queue gets its current SQL, and a scheduled run its payload too.
SELECT left(c.sql, 20000) AS sql, left(nullif(c.payload, '{}')::text, 2000) AS payload,
	length(c.sql) > 20000 OR length(c.payload::text) > 2000 AS truncated, count(*) AS jobs
FROM (
		SELECT coalesce(s.command,
				(SELECT c.command FROM jobq.commands c WHERE c.job_id = j.job_id)),
			CASE WHEN s.command IS NOT NULL AND j.headers ? 'schedule' THEN s.payload
				ELSE j.payload END
		FROM jsonb_array_elements_text($1::jsonb -> 'job_ids') i
			CROSS JOIN jobq.job(i::bigint) j
			LEFT JOIN LATERAL (SELECT s.command, s.payload FROM jobq.schedules s
				WHERE s.name = substr(j.queue, 5) AND s.queue = j.queue OFFSET 0) s ON true
		UNION ALL
		SELECT s.command, s.payload FROM jobq.schedules s WHERE s.name = $1::jsonb ->> 'name'
	) c (sql, payload)
WHERE c.sql IS NOT NULL AND current_setting('jobq_web.payloads') = 'shown'
GROUP BY c.sql, c.payload
ORDER BY jobs DESC, 1, 2
LIMIT 20

--- descendants any
-- Count a job's unfinished children and batch members, and theirs, up to 10,000.
WITH RECURSIVE tree (id) AS (
	SELECT ($1::jsonb ->> 'job_id')::bigint
	UNION ALL
	SELECT m.job_id FROM tree, jobq.members(tree.id, 0, 10000) m WHERE m.state = 'waiting'
)
SELECT count(*) - 1 AS jobs, count(*) > 10000 AS more FROM (SELECT FROM tree LIMIT 10001) t

--- explain_job any
SELECT r.kind, r.message, r.fix_function, r.fix_arguments::text,
	CASE r.fix_function WHEN 'unblock_group' THEN (SELECT g.head_job_id::text FROM jobq.groups g
		WHERE g.queue = (SELECT r.fix_arguments ->> 'queue')
			AND g.group_key = (SELECT r.fix_arguments ->> 'group_key')) END AS blocking_job,
	starts_with(r.fix, '--') AS needs_decision, r.fix_arguments ->> 'queue' AS queue,
	CASE WHEN r.fix_function IS NULL THEN r.fix END AS command, (SELECT jobq.clock()) AS as_of
FROM jobq.explain_job(($1::jsonb ->> 'job_id')::bigint) r
WHERE current_setting('jobq_web.payloads') = 'shown' OR r.kind NOT IN ('last_error', 'returned')

--- explain_queue read
-- The group_blocked message quotes the dead job's error, so replace it if payloads are hidden.
SELECT r.kind, r.fix_function, r.fix_arguments::text,
	CASE r.fix_function WHEN 'unblock_group' THEN (SELECT g.head_job_id::text FROM jobq.groups g
		WHERE g.queue = (SELECT r.fix_arguments ->> 'queue')
			AND g.group_key = (SELECT r.fix_arguments ->> 'group_key')) END AS blocking_job,
	CASE WHEN r.kind = 'group_blocked' AND current_setting('jobq_web.payloads') <> 'shown'
		THEN 'A group is blocked by a dead job.' ELSE r.message END AS message,
	starts_with(r.fix, '--') AS needs_decision, r.fix_arguments ->> 'group_key' AS key,
	(SELECT jobq.clock()) AS as_of
FROM jobq.explain_queue($1::jsonb ->> 'queue') r
WHERE r.kind NOT IN ('counts', 'last_dequeue')

--- timeline any
-- The libraries save a child call as the step jobq.children:NAME, whose result lists the children.
-- They save a handled failure as jobq.failed:STEP, whose result is a message, an object with one,
-- or an array of the unsuccessful children. A failed child call can have both steps, and we return
-- only the failure. Any other failed step is named on the last line of its attempt's error.
WITH part AS (
	SELECT *, kind = 'step' AND starts_with(name, 'jobq.failed:') AS failed
	FROM jobq._timeline(($1::jsonb ->> 'job_id')::bigint) WITH ORDINALITY
), call AS (
	SELECT p.ordinality, bool_or(m.state = 'waiting') AS waiting,
		jsonb_agg(jsonb_build_object('id', m.job_id, 'state', m.state, 'error', left(m.error, 600))
			ORDER BY m.job_id) FILTER (WHERE m.state NOT IN ('waiting', 'completed')) AS failures
	FROM part p
		CROSS JOIN jsonb_path_query(p.result, '$[*]') child
		JOIN jobq.members(($1::jsonb ->> 'job_id')::bigint, 0, 10000) m
			ON to_jsonb(m.job_id) = child
	WHERE p.kind = 'step' AND starts_with(p.name, 'jobq.children:')
	GROUP BY 1
), entry AS (
	SELECT p.kind, p.attempt, p.started_at, p.finished_at, p.worker, p.name,
		CASE WHEN c.waiting THEN 'started' WHEN p.failed OR c.failures IS NOT NULL THEN 'failed'
			ELSE p.state END AS state,
		p.error, CASE WHEN c.waiting THEN p.result ELSE coalesce(c.failures, p.result) END AS result,
		p.ordinality::numeric AS place
	FROM part p
		LEFT JOIN call c USING (ordinality)
	UNION ALL
	SELECT 'step', a.attempt, greatest(a.started_at, before.finished_at), a.finished_at, NULL,
		step.name, 'failed', NULL, NULL, before.ordinality + 0.5
	FROM part a, substring(a.error FROM '\nFailed step: ([^\n]+)$') step (name),
		LATERAL (
			SELECT max(p.ordinality) AS ordinality,
				max(p.finished_at) FILTER (WHERE p.kind <> 'attempt') AS finished_at
			FROM part p WHERE p.finished_at <= a.finished_at) before
	WHERE step.name IS NOT NULL
)
SELECT t.kind, t.attempt, t.started_at, t.finished_at, t.worker, t.state,
	CASE WHEN t.kind <> 'step' THEN t.name WHEN t.name = 'jobq.checkpoint' THEN 'checkpoint'
		WHEN starts_with(t.name, 'jobq.checkpoint:') THEN 'checkpoint of ' || substr(t.name, 17)
		ELSE regexp_replace(t.name, '^(jobq[.]failed:)?(jobq[.]children:)?', '') END AS name,
	CASE WHEN s.shown THEN t.error END AS error,
	CASE WHEN s.shown AND t.state = 'failed' THEN left(CASE jsonb_typeof(t.result)
		WHEN 'array' THEN (
			SELECT string_agg(concat('job ', c ->> 'id', ' (', c ->> 'state', ')',
				': ' || split_part(c ->> 'error', E'\n', 1)), E'\n')
			FROM jsonb_array_elements(t.result) c)
		WHEN 'object' THEN t.result ->> 'message'
		ELSE t.result #>> '{}' END, 600) END AS message,
	CASE WHEN s.shown AND t.state <> 'failed'
		THEN left(nullif(CASE t.kind WHEN 'step' THEN jobq._without_tags(t.result) ELSE t.result END,
			'null')::text, 120) END AS result
FROM (
		SELECT * FROM entry
		WHERE kind <> 'step' OR 'jobq.failed:' || name NOT IN (SELECT name FROM part WHERE failed)
		ORDER BY place DESC
		LIMIT 200
	) t,
	(SELECT current_setting('jobq_web.payloads') = 'shown') s (shown)
ORDER BY t.place

--- children any
-- Summarize the first 10,000 children by name, state and queue. We fetch the details of only a
-- sample from each state. Deleted members are recognized as in the "members" statement.
-- "ends" is a histogram of finish times, with about 100 buckets.
WITH child AS MATERIALIZED (
	SELECT m.job_id, m.name, s.state, extract(epoch FROM m.finished_at)::float8 AS finished_at,
		row_number() OVER (PARTITION BY s.state ORDER BY m.job_id) AS n
	FROM jobq.job(($1::jsonb ->> 'job_id')::bigint) p, jobq.members(p.job_id, 0, 10000) m,
		LATERAL (SELECT CASE WHEN m.state = 'dead' AND m.finished_at IS NOT NULL
			AND NOT EXISTS (SELECT FROM jobq.job(m.job_id)) THEN 'deleted'
			ELSE m.state END) s (state)
), known AS MATERIALIZED (
	SELECT c.job_id, j.state, j.queue, j.enqueued_at, j.failures, j.last_error, j.outdated
	FROM child c, jobq.job(c.job_id) j
	WHERE c.n <= CASE WHEN c.state IN ('waiting', 'dead') THEN 150 ELSE 1 END
), part AS (
	SELECT c.name, CASE WHEN c.state = 'waiting' THEN coalesce(k.state, c.state)
		ELSE c.state END AS state,
		k.queue, count(*) AS jobs, min(k.enqueued_at) AS enqueued_at,
		max(c.finished_at) AS finished_at,
		CASE c.state WHEN 'dead' THEN k.job_id END AS dead_job
	FROM child c
		LEFT JOIN known k USING (job_id)
	GROUP BY 1, 2, 3, dead_job,
		floor(c.finished_at
			/ (SELECT (max(finished_at) - min(finished_at)) / 100 + 0.001 FROM child))
)
SELECT p.name, p.state, p.queue, sum(p.jobs) AS jobs, min(p.enqueued_at) AS enqueued_at,
	max(p.finished_at) AS finished_at,
	json_agg(json_build_array(p.finished_at, p.jobs))
		FILTER (WHERE p.finished_at IS NOT NULL) AS ends,
	json_agg(json_build_object('id', d.job_id::text, 'started_at', d.failures -> 0 -> 'started_at',
		'outdated', d.outdated,
		'failures', jsonb_path_query_array(d.failures, '$[0 to 29, last].finished_at'),
		'error', CASE current_setting('jobq_web.payloads')
			WHEN 'shown' THEN left(jobq._error_summary(d.last_error), 100) END) ORDER BY d.job_id)
		FILTER (WHERE d.job_id IS NOT NULL) AS dead
FROM part p
	LEFT JOIN known d ON d.job_id = p.dead_job
GROUP BY 1, 2, 3
ORDER BY 4 DESC, 1, 2, 3

--- job_log any
-- If a log line is a JSON object, extract its level and message and return the rest as "fields".
SELECT l.line_no, l.at, l.more, left(lower(l.line ->> 'level'), 8) AS level,
	left(CASE jsonb_typeof(l.line) WHEN 'string' THEN l.line #>> '{}'
		ELSE coalesce(l.line ->> 'message', l.line ->> 'msg') END, 2000) AS message,
	left(CASE jsonb_typeof(l.line) WHEN 'string' THEN NULL
		WHEN 'object' THEN nullif(l.line - '{level,message,msg}'::text[], '{}')
		ELSE l.line END::text, 2000) AS fields
FROM (
		SELECT *, count(*) OVER () = 100000 AS more
		FROM jobq.job_log(($1::jsonb ->> 'job_id')::bigint, 0, 100000)
		ORDER BY line_no DESC
		LIMIT 200
	) l
WHERE current_setting('jobq_web.payloads') = 'shown'
ORDER BY l.line_no

--- graph any
SELECT g.job_id::text AS id, g.queue, g.name, g.state, g.retained, g.dependencies::text[],
	g.members::text[], g.more_dependencies, g.more_dependents, g.partial
FROM jobq._graph(($1::jsonb ->> 'job_id')::bigint) g
ORDER BY g.job_id

--- search any
-- Job names aren't indexed, so the substring search only covers names that have run recently.
-- Unique keys have a column of their own, so that they are masked. _search() rejects long words.
SELECT s.kind, s.queue, CASE WHEN s.kind !~ '_key$' THEN s.key END AS key, s.job_id::text AS id,
	CASE WHEN s.kind ~ '_key$' THEN s.key END AS unique_key
FROM jobq._search($1::jsonb ->> 'word') s
WHERE octet_length($1::jsonb ->> 'word') BETWEEN 1 AND 256
UNION ALL
(SELECT 'schedule', s.queue, s.name, NULL, NULL FROM jobq.schedules s
WHERE strpos(lower(s.name COLLATE "default"), lower($1::jsonb ->> 'word')) > 0
	OR current_setting('jobq_web.payloads') = 'shown' AND starts_with(s.queue, 'sql.')
		AND strpos(lower(s.command), lower($1::jsonb ->> 'word')) > 0
LIMIT 10)
UNION ALL
(SELECT 'name', s.queue, s.key, NULL, NULL FROM jobq._job_stats(period => '48 hours') s
WHERE strpos(lower(s.key), lower($1::jsonb ->> 'word')) > 0
ORDER BY s.key, s.queue
LIMIT 10)

--- schedules read
-- Each run costs a job lookup, so the more schedules we list, the fewer runs we fetch for each.
-- Because the plan is generic, each filter needs its own UNION ALL branch. The view is already
-- sorted by name, and we fetch a 101st row to detect whether there is another page. The coalesce()
-- calls are wrapped in subqueries so that the filters can be pushed through the view's security
-- barrier. "last_run" passes over skipped times, which would hide the job that caused them.
WITH shown AS NOT MATERIALIZED (
	SELECT s.name, s.queue, s.cron, s.timezone, s.state, s.next_run_at, s.last_error,
		s.last_job_error, s.command, s.owner, s.defined_by, s.search_path, s.payload
	FROM jobq.schedules s
	WHERE s.name > (SELECT coalesce($1::jsonb ->> 'start_after', ''))
		AND nullif(strpos(lower(s.name COLLATE "default"),
			(SELECT lower(coalesce($1::jsonb ->> 'contains', '')))), 0) IS NOT NULL
)
SELECT s.name, s.queue, s.cron, s.timezone, s.state, s.next_run_at, r.runs, l.last_run,
	CASE current_setting('jobq_web.payloads') WHEN 'shown'
		THEN CASE WHEN $1::jsonb ? 'name' THEN s.command ELSE left(s.command, 300) END END AS sql,
	CASE WHEN current_setting('jobq_web.payloads') = 'shown' AND $1::jsonb ? 'name'
		THEN left(nullif(s.payload, '{}')::text, 2000) END AS payload,
	s.owner AS role, s.defined_by, s.search_path,
	CASE WHEN s.last_error IS NOT NULL THEN left(s.last_error, 300)
		WHEN l.last_run ->> 'job_state' = 'dead'
			AND current_setting('jobq_web.payloads') = 'shown'
		THEN left(jobq._error_summary(s.last_job_error), 300) END AS error
FROM (
		SELECT s.*, greatest(1, least(10, 200 / count(*) OVER ())) AS share
		FROM (
			SELECT * FROM shown s WHERE s.name = $1::jsonb ->> 'name'
			UNION ALL
			(SELECT * FROM shown s
			WHERE $1::jsonb ->> 'queue' IS NOT NULL AND s.queue = $1::jsonb ->> 'queue' LIMIT 101)
			UNION ALL
			(SELECT * FROM shown s
			WHERE coalesce($1::jsonb ->> 'name', $1::jsonb ->> 'queue') IS NULL LIMIT 101)) s
	) s
	CROSS JOIN LATERAL (
		SELECT json_agg(r ORDER BY r.scheduled_at) AS runs
		FROM (
			SELECT r.scheduled_at, r.at, r.outcome, r.job_id::text AS id, r.job_state
			FROM jobq.schedule_runs r
			WHERE r.schedule = s.name AND r.outcome NOT IN ('paused', 'resumed', 'unscheduled')
			ORDER BY r.scheduled_at DESC
			LIMIT s.share) r
	) r
	CROSS JOIN LATERAL (SELECT coalesce(
		CASE WHEN r.runs -> -1 ->> 'outcome' = 'skipped' THEN coalesce(
			(SELECT to_json(r) FROM (
				SELECT r.scheduled_at, r.at, r.outcome, r.job_id::text AS id, r.job_state
				FROM jobq.schedule_runs r
				WHERE r.schedule = s.name AND r.outcome = 'enqueued'
				ORDER BY r.scheduled_at DESC
				LIMIT 1) r),
			-- A hundred skips have pushed the run out of the history.
			(SELECT json_build_object('outcome', 'enqueued', 'id', o.last_job_id::text,
					'job_state', o.last_job_state)
				FROM jobq.schedules o WHERE o.name = s.name AND o.last_job_id IS NOT NULL)) END,
		r.runs -> -1) OFFSET 0) l (last_run)
ORDER BY s.name

--- schedule_runs read
-- "sql" is the command that ran, but only if the schedule now has a different one.
SELECT r.scheduled_at, r.outcome, r.job_id::text AS id, r.job_state, left(r.detail, 300) AS detail,
	r.started_at, extract(epoch FROM r.duration) AS duration, r.warning IS NOT NULL AS warned,
	CASE WHEN r.command IS NOT NULL THEN jobq._can_rerun(r.job_id) END AS can_rerun,
	CASE WHEN s.shown THEN left(nullif(r.result, 'null')::text, 120) END AS result,
	CASE WHEN s.shown THEN left(r.warning, 300) END AS warning,
	CASE WHEN s.shown THEN left(nullif(r.command,
		(SELECT c.command FROM jobq.schedules c WHERE c.name = $1::jsonb ->> 'name')), 300) END AS sql,
	CASE WHEN s.shown AND r.job_state <> 'completed' THEN left(jobq._error_summary(
		coalesce(r.job_error, (SELECT j.last_error FROM jobq.job(r.job_id) j))), 300) END AS error
FROM jobq.schedule_runs r, (SELECT current_setting('jobq_web.payloads') = 'shown') s (shown)
WHERE r.schedule = $1::jsonb ->> 'name'
ORDER BY r.scheduled_at DESC

--- workers read
SELECT w.worker, w.queue, w.state, w.jobs, w.slots, w.total_slots, w.oldest_started_at,
	w.last_heartbeat_at, w.library, w.version, w.started_at, count(*) OVER () > 2000 AS more,
	(SELECT jobq.clock()) AS as_of
FROM jobq.workers w
WHERE w.queue = coalesce($1::jsonb ->> 'queue', w.queue)
ORDER BY w.state <> 'silent', w.worker, w.queue
LIMIT 2000

--- events read
-- An event leaves out a command's error message, so get it from the job.
SELECT e.position::text AS position, e.at, e.queue, e.event, e.job_id::text AS id,
	e.name, e.attempt, e.max_attempts, extract(epoch FROM e.delay) AS delay, e.group_key, e.count,
	CASE WHEN current_setting('jobq_web.payloads') <> 'shown' THEN NULL
		WHEN starts_with(e.error, 'SQL command failed') THEN coalesce((
			SELECT left(jobq._error_summary(j.last_error), 300) FROM jobq.job(e.job_id) j
			WHERE j.attempt = e.attempt AND starts_with(j.last_error, e.error)), e.error)
		ELSE e.error END AS error
FROM (
		SELECT *
		FROM jobq.events(($1::jsonb ->> 'start_after')::bigint, $1::jsonb ->> 'queue', 10000)
		ORDER BY "position" DESC
		LIMIT 500
	) e
ORDER BY e.position

--- errors read
SELECT q.queue, e.jobs, e.outdated, e.first_finished_at, e.last_finished_at,
	e.last_job_id::text AS id,
	CASE current_setting('jobq_web.payloads')
		WHEN 'shown' THEN left(jobq._error_summary(e.last_error), 600) END AS error,
	CASE current_setting('jobq_web.payloads') WHEN 'shown' THEN e.error_kind
		ELSE 'error ' || hashtext(e.error_kind)::oid END AS error_kind,
	'error ' || hashtext(e.error_kind)::oid AS error_hash,
	count(*) OVER () > 200 OR bool_or(e.next IS NOT NULL) OVER () AS more
FROM (
		SELECT q.queue, greatest(50, 1000 / count(*) OVER ())::int AS share
		FROM (SELECT queue, dead, privileges FROM jobq.queues WHERE queue = $1::jsonb ->> 'queue'
			UNION ALL
			SELECT queue, dead, privileges FROM jobq.queues WHERE $1::jsonb ->> 'queue' IS NULL) q
		WHERE q.dead > 0 AND q.privileges && '{read,consume,manage}'
		OFFSET 0
	) q
	CROSS JOIN LATERAL jobq._list_errors(q.queue, max_errors => q.share) e
ORDER BY e.jobs DESC NULLS LAST, q.queue, e.error_kind
LIMIT 200

--- failures read
-- Summarize one page of failures from each queue in "cursors", as a single row. since, until and
-- step are in seconds. A null name selects unnamed jobs. With "bulk", also list every job, flagging
-- retryable jobs whose latest error differs in kind from the errors that matched. "worker" matches
-- a worker's name or its host, as defined in page/hosts.js.
WITH request AS MATERIALIZED (
	SELECT r.*, $1::jsonb ? 'name' AS has_name,
		current_setting('jobq_web.payloads') = 'shown' AS shown,
		(SELECT count(*)::int FROM jsonb_object_keys(r.cursors)) AS queues,
		CASE WHEN r.bulk THEN 5000 ELSE 20000 END AS budget
	FROM jsonb_to_record($1::jsonb) r (cursors jsonb, since float8, until float8, step int,
		name text, worker text, error_text text, error_hash text, bulk boolean)
), share AS (
	-- Run a small probe to find the queues with many failures, and divide the request's row limit
	-- ("budget") among them.
	SELECT greatest(20, (SELECT r.budget FROM request r) / greatest(count(f.next), 1))::int AS size
	FROM request r, jsonb_each_text(r.cursors) c (queue, start_after),
		jobq._list_failures(c.queue, to_timestamp(r.since), to_timestamp(r.until), c.start_after,
			greatest(20, r.budget / 10 / greatest(r.queues, 1))) f
), page AS MATERIALIZED (
	SELECT c.queue COLLATE "C", f.job_id, f.name COLLATE "C", f.job_state COLLATE "C", f.failed_at,
		f.worker COLLATE "C", f.next, floor(date_part('epoch', f.failed_at) / r.step) AS bucket,
		'error ' COLLATE "C" || hashtext(coalesce(jobq._error_kind(f.error), ''))::oid AS error_hash,
		CASE WHEN r.shown THEN jobq._error_summary(left(f.error, 600)) END AS error
	FROM request r, jsonb_each_text(r.cursors) c (queue, start_after),
		jobq._list_failures(c.queue, to_timestamp(r.since), to_timestamp(r.until), c.start_after,
			(SELECT s.size FROM share s)) f
	WHERE f.next IS NOT NULL
		OR (NOT r.has_name OR f.name IS NOT DISTINCT FROM r.name)
			AND (r.worker IS NULL OR starts_with(f.worker, r.worker)
				AND substr(f.worker, length(r.worker) + 1) ~ '^(-[0-9]+-[0-9a-f]{4})?$')
			AND (r.error_text IS NULL OR r.shown AND strpos(lower(f.error), lower(r.error_text)) > 0)
), failure AS NOT MATERIALIZED (
	SELECT * FROM page p
	WHERE p.next IS NULL AND (p.error_hash = (SELECT r.error_hash FROM request r)) IS NOT FALSE
), job AS (
	SELECT f.job_id, f.queue, f.name, f.job_state, count(*) AS attempts,
		max(f.failed_at) AS failed_at, (array_agg(f.error ORDER BY f.failed_at DESC))[1] AS error,
		array_agg(f.error_hash ORDER BY f.failed_at DESC) AS error_hashes
	FROM failure f
	GROUP BY 1, 2, 3, 4
), error_group AS (
	SELECT f.queue, f.name, f.error_hash, count(*) AS attempts, count(DISTINCT f.job_id) AS jobs,
		count(DISTINCT f.job_id) FILTER (WHERE f.job_state = 'completed') AS completed,
		count(DISTINCT f.job_id) FILTER (WHERE f.job_state = 'unfinished') AS unfinished,
		count(DISTINCT f.job_id) FILTER (WHERE f.job_state = 'dead') AS dead,
		min(f.failed_at) AS first_at, max(f.failed_at) AS last_at,
		(array_agg(f.error ORDER BY f.failed_at DESC))[1] AS error
	FROM failure f
	GROUP BY 1, 2, 3
)
SELECT (SELECT json_object_agg(p.queue, p.next) FROM page p WHERE p.next IS NOT NULL) AS cursors,
	(SELECT count(*) FROM failure) AS attempts,
	(SELECT count(*) FROM job) AS jobs,
	ARRAY(SELECT g FROM error_group g ORDER BY g.attempts DESC LIMIT 1000) AS groups,
	(SELECT count(*) > 1000 FROM error_group) AS truncated,
	ARRAY(SELECT w FROM (
		SELECT f.queue, f.name, f.error_hash, f.worker, count(*) AS attempts
		FROM failure f WHERE f.worker IS NOT NULL
		GROUP BY 1, 2, 3, 4 ORDER BY 5 DESC LIMIT 5000) w) AS workers,
	ARRAY(SELECT json_build_object('bucket', f.bucket, 'job_state', f.job_state,
			'attempts', count(*))
		FROM failure f GROUP BY f.bucket, f.job_state) AS buckets,
	ARRAY(SELECT json_build_object('id', j.job_id::text, 'name', j.name, 'state', s.state,
			'queue', j.queue, 'attempts', j.attempts, 'failed_at', j.failed_at, 'error', j.error,
			'error_hash', j.error_hashes[1])
		FROM (SELECT * FROM job j ORDER BY j.failed_at DESC, j.job_id LIMIT 20) j,
			jobq.job(j.job_id) s) AS latest,
	ARRAY(SELECT json_build_object('id', j.job_id::text, 'queue', j.queue, 'state', s.state,
			'retryable', r.failed_differently IS NOT NULL,
			'failed_differently', r.failed_differently)
		FROM job j
			CROSS JOIN coalesce(nullif(j.job_state, 'unfinished'), jobq._live_state(j.job_id))
				s (state)
			LEFT JOIN LATERAL (
				SELECT 'error ' || hashtext(coalesce(jobq._error_kind(l.last_error), ''))::oid
					<> ALL (j.error_hashes)
				FROM jobq.job(CASE WHEN s.state IN ('dead', 'delayed') THEN j.job_id END) l
				WHERE jobq._is_retryable(l.job_id)) r (failed_differently) ON true
		WHERE (SELECT r.bulk FROM request r)) AS all_jobs

--- groups read
-- A group is "retrying" while its first job waits out the backoff after a failure.
SELECT q.queue, g.group_key, g.state, g.jobs, g.worker, g.blocked, g.paused,
	g.head_job_id::text AS head_job_id, g.wait_began_at, g.weight, g.rate_limit, g.rate_interval,
	g.concurrency, g.active, r.retrying, g.next, (SELECT jobq.clock()) AS as_of
FROM (
		SELECT q.queue
		FROM (SELECT queue, privileges FROM jobq.queues WHERE queue = $1::jsonb ->> 'queue'
			UNION ALL
			SELECT queue, privileges FROM jobq.queues WHERE $1::jsonb ->> 'queue' IS NULL) q
		WHERE q.privileges && '{read,consume,manage}'
		ORDER BY q.queue
	) q
	CROSS JOIN LATERAL jobq._list_groups(q.queue, replace($1::jsonb ->> 'state', 'retrying', 'wait'),
		$1::jsonb ->> 'start_after', $1::jsonb ->> 'begins') g
	CROSS JOIN LATERAL (SELECT g.state = 'wait' AND jobq._is_retryable(g.head_job_id)) r (retrying)
WHERE $1::jsonb ->> 'state' IS DISTINCT FROM 'retrying' OR r.retrying OR g.next IS NOT NULL
LIMIT 200

--- biggest_groups read
SELECT g.group_key, g.state, g.concurrency, g.active, g.jobs - g.active AS ready,
	(SELECT extract(epoch FROM jobq.clock() - j.enqueued_at)
		FROM jobq.job(g.head_job_id) j) AS oldest
FROM (
		SELECT g.group_key, g.state, g.concurrency, g.active, g.jobs, g.head_job_id
		FROM jobq.biggest_groups g
		WHERE g.queue = $1::jsonb ->> 'queue'
		ORDER BY g.jobs DESC, g.group_key
		LIMIT 20
	) g
