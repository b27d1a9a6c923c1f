-- Functions and views for managing and inspecting groups.

CREATE FUNCTION jobq.alter_group(queue text, group_key text, weight int DEFAULT NULL,
	lease interval DEFAULT NULL, rate_limit int DEFAULT NULL, rate_interval interval DEFAULT NULL,
	concurrency int DEFAULT NULL, reset text[] DEFAULT '{}')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_group';
COMMENT ON FUNCTION jobq.alter_group IS
'Overrides queue settings for one group. NULL leaves a setting unchanged. Overrides persist even
when the group has no jobs.

Arguments:
- weight: Number of turns the group gets per round, 1 to 64, where an ordinary group gets one. Each
  turn delivers up to group_batch jobs.
- lease: Overrides group_lease, 1 ms to 30 days.
- rate_limit, rate_interval: Override group_rate_limit (at least 1) and group_rate_interval (1 ms to
  100 years). A rate-limited group''s jobs are dequeued one at a time.
- concurrency: Overrides group_concurrency, 1 to 1,000,000. Lowering it does not stop running jobs.
- reset: Names of settings that should follow the queue again.

Errors: 22023 if a setting is unknown or is both set and reset, or if you set `concurrency` on a
FIFO group.';

CREATE FUNCTION jobq.pause_group(queue text, group_key text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_group';
COMMENT ON FUNCTION jobq.pause_group IS
'Pauses a group until you call resume_group(). The pause applies to every dequeue() that starts
after you commit. Running jobs continue, and no job is modified.

You can pause a group that is empty or already paused. problems() and explain_job() show who paused
it.';

CREATE FUNCTION jobq.resume_group(queue text, group_key text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_group';
COMMENT ON FUNCTION jobq.resume_group IS
'Resumes a paused group. It also lifts the group''s cool-down, and clears any rate limit debt left
by a job with a cost above 1. It is not an error if the group is not paused.

The group still obeys its rate limit, and still waits if its first job is delayed or suspended. A
group blocked by a dead job stays blocked until you call unblock_group().';

CREATE FUNCTION jobq.unblock_group(queue text, group_key text, head text DEFAULT 'retry')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_unblock_group';
COMMENT ON FUNCTION jobq.unblock_group IS
'Unblocks a FIFO group that is blocked by a dead job. If the group is also paused, it stays paused.

`head => ''retry''` puts the dead job back in its original position with a full set of attempts.
`head => ''skip''` leaves it dead and moves on to the next job.

Errors: 55000 if the group is not blocked. `retry` also raises 55000 if the dead job no longer
exists, another job has its unique key, or another transaction is changing it.';

-- A group's state is determined by which table holds its ticket. Idle groups have no job_group row,
-- so they appear only if they have a row in group_setting.
--
-- OFFSET 0 forces an index lookup per group. These tables are often empty when they are analyzed,
-- and the planner would otherwise compare every group with every ticket. Leases are not indexed by
-- group, so the first time a query needs one, it reads them all into a JSON object that maps group
-- IDs to tokens.
CREATE VIEW jobq_internal.group_full AS
SELECT q.id AS queue_id,
	q.name AS queue,
	g.id AS group_id,
	g.group_key,
	CASE
		WHEN l.draining THEN 'migrating'
		WHEN l.token IS NOT NULL THEN 'leased'
		WHEN h.group_id IS NOT NULL THEN 'blocked'
		WHEN cardinality(t.tokens) >= coalesce(s.concurrency, q.group_concurrency) THEN 'full'
		WHEN t.tokens IS NOT NULL AND r.seq IS NULL AND d.group_id IS NULL THEN 'leased'
		WHEN d.group_id IS NOT NULL THEN 'wait'
		ELSE 'ready'
	END AS state,
	(SELECT coalesce(sum((SELECT count(*) FROM jobq_internal.job j
		WHERE j.id = ANY (x.job_ids))), 0)
		FROM jobq_internal.lease x WHERE x.token = ANY (t.tokens))::bigint AS leased_jobs,
	l.worker,
	l.token,
	jobq_internal.lease_expiry(l.token, l.lease_until) AS lease_expires_at,
	nullif(d.visible_at, '9999-01-01Z') AS wake_at,
	nullif(concat_ws('; ',
		CASE WHEN h.reason = 'blocked' THEN format('dead job %s: %s', h.dead_job,
			coalesce((SELECT x.reason FROM jobq_internal.dead_letter x WHERE x.id = h.dead_job),
				'no longer in dead_letters')) END,
		CASE WHEN s.paused OR h.reason = 'paused' THEN 'paused' END), '') AS blocked_reason,
	coalesce(h.dead_job,
		CASE WHEN l.token IS NOT NULL THEN (SELECT j.id FROM jobq_internal.job j
			WHERE j.id = ANY (l.job_ids) ORDER BY array_position(l.job_ids, j.id) LIMIT 1) END,
		(SELECT n.job_id FROM jobq_internal.group_backlog n WHERE n.group_id = g.id
			ORDER BY n.group_seq, n.version DESC LIMIT 1)) AS head_job_id,
	coalesce(h.since, l.started,
		CASE WHEN d.group_id IS NOT NULL THEN (SELECT coalesce(n.since,
				(SELECT j.created FROM jobq_internal.job j WHERE j.id = n.job_id))
			FROM jobq_internal.group_backlog n
			WHERE n.group_id = g.id
			ORDER BY n.group_seq, n.version DESC LIMIT 1) END) AS wait_began_at,
	r.priority::int AS priority,
	r.seq AS turn,
	coalesce(s.weight, 1) AS weight,
	coalesce(s.lease,
		(SELECT (SELECT j.group_lease FROM jobq_internal.job j WHERE j.id = n.job_id)
			FROM jobq_internal.group_backlog n
			WHERE n.group_id = g.id ORDER BY n.group_seq, n.version DESC LIMIT 1),
		q.group_lease, q.lease) AS lease,
	coalesce(s.rate_limit, q.group_rate_limit) AS rate_limit,
	coalesce(s.rate_interval, q.group_rate_interval) AS rate_interval,
	CASE WHEN q.group_concurrency IS NOT NULL
		THEN coalesce(s.concurrency, q.group_concurrency) END AS concurrency,
	coalesce(cardinality(t.tokens), 0) AS active
FROM jobq_internal.queue q
	JOIN jobq_internal.job_group g ON g.queue_id = q.id
	LEFT JOIN LATERAL (SELECT r.priority, r.seq
		FROM jobq_internal.ready r
		WHERE r.job_id = g.id AND r.lane > 1
		OFFSET 0) r ON true
	LEFT JOIN LATERAL (SELECT h.group_id, h.reason, h.dead_job, h.since
		FROM jobq_internal.blocked_group h
		WHERE h.group_id = g.id
		OFFSET 0) h ON true
	LEFT JOIN LATERAL (SELECT d.group_id, d.visible_at
		FROM jobq_internal.delayed d
		WHERE d.job_id = g.id AND d.group_id = g.id
		OFFSET 0) d ON true
	LEFT JOIN LATERAL (SELECT s.*
		FROM jobq_internal.group_setting s
		WHERE s.queue_id = g.queue_id AND s.group_key = g.group_key
		OFFSET 0) s ON true
	LEFT JOIN LATERAL (SELECT ((SELECT jsonb_object_agg(x.group_id, x.tokens::text)
			FROM (SELECT x.group_id, array_agg(x.token) AS tokens
				FROM jobq_internal.live_lease x
				WHERE x.group_id IS NOT NULL
				GROUP BY x.group_id) x) ->> g.id::text)::bigint[] AS tokens
		WHERE q.group_concurrency IS NOT NULL OR num_nonnulls(r.seq, h.group_id, d.group_id) = 0
		OFFSET 0) t ON true
	LEFT JOIN LATERAL (SELECT l.*
		FROM jobq_internal.lease l
		WHERE l.token = t.tokens[1] AND q.group_concurrency IS NULL
		OFFSET 0) l ON true
UNION ALL
SELECT q.id, q.name, NULL::bigint, s.group_key, 'idle', 0::bigint, NULL, NULL::bigint,
	NULL::timestamptz, NULL::timestamptz, CASE WHEN s.paused THEN 'paused' END, NULL::bigint,
	NULL::timestamptz, NULL::int, NULL::bigint, coalesce(s.weight, 1),
	coalesce(s.lease, q.group_lease, q.lease), coalesce(s.rate_limit, q.group_rate_limit),
	coalesce(s.rate_interval, q.group_rate_interval),
	CASE WHEN q.group_concurrency IS NOT NULL
		THEN coalesce(s.concurrency, q.group_concurrency) END,
	0
FROM jobq_internal.queue q
	JOIN jobq_internal.group_setting s ON s.queue_id = q.id
WHERE NOT EXISTS (SELECT FROM jobq_internal.job_group g
	WHERE g.queue_id = s.queue_id AND g.group_key = s.group_key);
COMMENT ON VIEW jobq_internal.group_full IS
'Internal: all groups, without backlog counts, which the groups view and _list_groups() add.';

CREATE VIEW jobq.groups WITH (security_barrier) AS
SELECT u.queue, u.group_key, u.state,
	(SELECT count(*) FROM jobq_internal.group_backlog n WHERE n.group_id = u.group_id)
		+ u.leased_jobs AS jobs,
	u.blocked_reason, u.head_job_id, u.wait_began_at, u.worker, u.wake_at, u.token,
	u.lease_expires_at, u.priority, u.turn, u.weight, u.lease, u.rate_limit,
	CASE WHEN u.rate_limit IS NOT NULL THEN u.rate_interval END AS rate_interval, u.concurrency,
	u.active,
	(SELECT p.since FROM jobq_internal.pause p
		WHERE p.queue_id = u.queue_id AND p.group_key = u.group_key) AS paused_at
FROM jobq_internal.group_full u
WHERE jobq_internal.may_read(u.queue_id);
COMMENT ON VIEW jobq.groups IS
'Lists groups that have waiting or active jobs, have their own settings, or are blocked or paused.
Filtering by `queue` and group_key reads only a few index pages and the current leases. Without that
filter, a query reads every group.

`weight`, `lease`, rate_limit, rate_interval and `concurrency` are the effective values, whether
they come from alter_group() or from the queue.';
COMMENT ON COLUMN jobq.groups.state IS
'- idle: The group has no jobs.
- ready: The next job is available to workers.
- wait: Waiting until wake_at, because of a rate limit, a cool-down, or a delayed or suspended first
  job.
- leased: A worker holds the group. For a parallel group, jobs are running below the concurrency
  limit and none is waiting.
- migrating: The worker holding the group has been asked to release it.
- full: A parallel group is at its concurrency limit.
- blocked: Paused, or blocked by a dead job.';
COMMENT ON COLUMN jobq.groups.concurrency IS
'Maximum number of concurrent leases for a parallel group. NULL for a FIFO group.';
COMMENT ON COLUMN jobq.groups.active IS
'Current number of leases. Jobs within a lease run sequentially.';
COMMENT ON COLUMN jobq.groups.jobs IS
'Number of jobs in the backlog, plus unfinished leased jobs. Excludes jobs that have yet to join the
backlog, such as those enqueued with a delay. Computed only if your query uses this column.';
COMMENT ON COLUMN jobq.groups.worker IS
'Worker holding a FIFO group''s lease. `token` and lease_expires_at describe the same lease.';
COMMENT ON COLUMN jobq.groups.wake_at IS 'When a group in the `wait` state can continue.';
COMMENT ON COLUMN jobq.groups.head_job_id IS
'The job at the head of the group: the dead job blocking it, the running job, or the first job in
the backlog.';
COMMENT ON COLUMN jobq.groups.wait_began_at IS
'When the group started waiting for its head job: the start of the block, pause, lease or retry
backoff. NULL if the job is available to workers.';
COMMENT ON COLUMN jobq.groups.turn IS
'A ready group''s position in line. Groups in a queue are served in order of `priority`, then
`turn`.';
COMMENT ON COLUMN jobq.groups.weight IS
'Number of turns the group gets per round, where an ordinary group gets one.';
COMMENT ON COLUMN jobq.groups.lease IS 'Lease duration used when the worker does not specify one.';
COMMENT ON COLUMN jobq.groups.paused_at IS
'When the group was paused. NULL if it is not paused or the time is unknown.';
COMMENT ON COLUMN jobq.groups.blocked_reason IS
'`dead job N: reason` if the group needs unblock_group(), `paused` if it needs resume_group(), or
both. A group paused while a worker holds it shows `paused` here while its state is still
`leased`.';

-- Find every group whose backlog fills at least two index pages. A backlog of 500 jobs always does.
CREATE FUNCTION jobq_internal.long_backlogs()
	RETURNS TABLE (queue_id int, group_id bigint, pages bigint)
	LANGUAGE C STABLE ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_long_backlogs';
COMMENT ON FUNCTION jobq_internal.long_backlogs IS
'Internal: finds candidates for the biggest_groups view. Returns the groups that appear first on a
group_backlog index page, and the number of such pages. This includes every group with a long
backlog. Errors: 55000 if the extension has changed.';

-- Find the longest backlogs without counting every group's jobs. long_backlogs() reports every
-- group with 500 or more jobs, but smaller groups may be missed. OFFSET 0 forces index lookups. We
-- query the groups view once for all the keys, because each scan of that view may read all leases.
CREATE VIEW jobq.biggest_groups WITH (security_barrier) AS
SELECT q.name AS queue, d.*
FROM jobq_internal.queue q
	CROSS JOIN LATERAL (
		SELECT array_agg(c.group_key) AS keys
		FROM (
			SELECT c.group_key
			FROM (
				SELECT g.id, g.group_key
				FROM (SELECT b.group_id
						FROM jobq_internal.long_backlogs() b
						WHERE b.queue_id = q.id
							-- Skip this branch if the queue has so few groups that the other branch
							-- of the UNION returns them all.
							AND EXISTS (SELECT FROM jobq_internal.job_group g
								WHERE g.queue_id = q.id OFFSET 500)
						ORDER BY b.pages DESC
						LIMIT 500) b
					CROSS JOIN LATERAL (SELECT * FROM jobq_internal.job_group g
						WHERE g.id = b.group_id OFFSET 0) g
				UNION
				(SELECT g.id, g.group_key
					FROM jobq_internal.job_group g
					WHERE g.queue_id = q.id
					ORDER BY g.group_key
					LIMIT 500)
			) c
			ORDER BY (SELECT count(*) FROM jobq_internal.group_backlog n
				WHERE n.group_id = c.id) DESC
			LIMIT 100
		) c
	) k
	CROSS JOIN LATERAL (
		SELECT v.group_key, v.state, v.jobs, v.blocked_reason, v.head_job_id, v.wait_began_at,
			v.worker, v.wake_at, v.token, v.lease_expires_at, v.priority, v.turn, v.weight, v.lease,
			v.rate_limit, v.rate_interval, v.concurrency, v.active, v.paused_at
		FROM jobq.groups v
		WHERE v.queue = q.name AND v.group_key = ANY (k.keys)
		OFFSET 0
	) d
WHERE jobq_internal.may_read(q.id);
COMMENT ON VIEW jobq.biggest_groups IS
'Lists the groups with the longest backlogs, up to 100 per queue, with the same columns as the
groups view. Filtered by `queue`, a query takes milliseconds even with 400,000 groups. It reliably
finds groups with more than 500 jobs, but may miss smaller groups.';

CREATE FUNCTION jobq._list_groups(queue text, state text DEFAULT NULL, start_after text
	DEFAULT NULL,
	begins text DEFAULT NULL, max_groups int DEFAULT 50)
	RETURNS TABLE (group_key text, state text, jobs bigint, worker text, token bigint,
		lease_expires_at timestamptz, wake_at timestamptz, blocked_reason text, head_job_id bigint,
		wait_began_at timestamptz, priority int, turn bigint, weight int, lease interval,
		rate_limit int, rate_interval interval, concurrency int, active int, blocked boolean,
		paused boolean, next text)
	LANGUAGE C STABLE ROWS 50 AS 'MODULE_PATHNAME', 'jobq_list_groups';
COMMENT ON FUNCTION jobq._list_groups IS
'Internal: returns one page of a queue''s groups, with the groups view''s columns except paused_at,
plus `blocked` (by a dead job), `paused` and `next`. Backlog counts are capped at 1,000.
- state: ready, wait, leased, migrating, full, blocked (longest wait first) or idle (settings but no
  jobs). NULL lists all groups with jobs, by key.
- start_after: The previous page''s last `next` value, or NULL for the first page.
- begins: Group key prefix to match.
- max_groups: Page size, up to 1,000.

If there may be more groups, the last row has `next` set, and possibly nothing else.';
