-- The functions and views of groups.

CREATE FUNCTION jobq.alter_group(queue text, group_key text, weight int DEFAULT NULL,
	lease interval DEFAULT NULL, rate_limit int DEFAULT NULL, rate_interval interval DEFAULT NULL,
	concurrency int DEFAULT NULL, reset text[] DEFAULT '{}')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_alter_group';
COMMENT ON FUNCTION jobq.alter_group IS
'Changes settings of one group. NULL leaves a setting as it is. `reset` names the settings for which
the group uses those of the queue again. The settings stay when the group has no jobs.

Settings:
- weight: how many turns the group gets while every other group gets one, 1 .. 64; a turn is up to
  group_batch jobs
- lease: overrides the queue''s group_lease, 1 ms .. 30 days
- rate_limit, rate_interval: override the queue''s group_rate_limit (1 or more) and
  group_rate_interval (1 ms .. 100 years). With a rate limit, a worker takes one job at a time
- concurrency: overrides the queue''s group_concurrency, 1 .. 1,000,000; a lower one stops no job

Errors: 22023 if a setting is unknown, or both given and reset, or if an ordered group is given a
`concurrency`.';

CREATE FUNCTION jobq.pause_group(queue text, group_key text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_pause_group';
COMMENT ON FUNCTION jobq.pause_group IS
'Stops workers from taking jobs of a group until resume_group(). It applies to every dequeue() that
begins after the pause has committed. An active job continues, and no job changes.

The group need not have jobs, and pausing it twice is not an error. problems() and explain_job() say
who has paused a group.';

CREATE FUNCTION jobq.resume_group(queue text, group_key text)
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_resume_group';
COMMENT ON FUNCTION jobq.resume_group IS
'Lets workers take jobs of a paused group again. Resuming a group that is not paused is not an
error. The call also ends a cool-down of the group, and clears the debt that a job with a cost above
1 has left in its rate.

The group still waits for a delayed or suspended first job, and keeps to its rate limit. If a dead
letter blocks it, it stays blocked.';

CREATE FUNCTION jobq.unblock_group(queue text, group_key text, head text DEFAULT 'retry')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_unblock_group';
COMMENT ON FUNCTION jobq.unblock_group IS
'Lets a group continue that is blocked by a dead letter.

With `head => ''retry''`, the dead letter returns to its old place as a job with all its attempts.
With `head => ''skip''`, the group continues without it, and it stays a dead letter.

Errors: 55000 if the group is not blocked. With `retry`, also 55000 if the dead letter no longer
exists, if another job has its unique key, or if another transaction is changing it.

If the group is paused as well, it stays paused.';

-- The table that contains the ticket of a group determines its state. Idle groups have no row in
-- job_group, so those with settings come from group_setting.
--
-- OFFSET 0 makes the planner look for each group in the indexes. These tables are often empty when
-- they are analyzed. The planner would then compare all groups with all tickets. The leases have no
-- index on the group. So when a query first meets a group that can have one, it reads all of them
-- into a JSON object, which has the tokens of each group.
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
	jobq_internal.lease_end(l.token, l.lease_until) AS lease_expires_at,
	nullif(d.visible_at, '9999-01-01Z') AS wake_at,
	nullif(concat_ws('; ',
		CASE WHEN h.reason = 'blocked' THEN format('dead job %s: %s', h.dead_job,
			coalesce((SELECT x.reason FROM jobq_internal.dead_letter x WHERE x.id = h.dead_job),
				'no dead letter any more')) END,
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
				FROM jobq_internal.lease x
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
'Internal: every group, for the view groups and _list_groups(). These count its backlog.';

CREATE VIEW jobq.groups WITH (security_barrier) AS
SELECT u.queue, u.group_key, u.state,
	(SELECT count(*) FROM jobq_internal.group_backlog n WHERE n.group_id = u.group_id)
		+ u.leased_jobs AS jobs,
	u.blocked_reason, u.head_job_id, u.wait_began_at, u.worker, u.wake_at, u.token,
	u.lease_expires_at, u.priority, u.turn, u.weight, u.lease, u.rate_limit,
	CASE WHEN u.rate_limit IS NOT NULL THEN u.rate_interval END AS rate_interval, u.concurrency,
	u.active
FROM jobq_internal.group_full u
WHERE jobq_internal.may_read(u.queue_id);
COMMENT ON VIEW jobq.groups IS
'Shows one row per group that has waiting or active jobs, has settings, or is blocked or paused. A
query by `queue` and group_key reads a few index pages and the leases. A query without them reads
all groups.

`weight`, `lease`, rate_limit, rate_interval and `concurrency` show what applies to the group,
whether alter_group() or the queue sets it.';
COMMENT ON COLUMN jobq.groups.state IS
'- idle: It has no jobs.
- ready: A worker can take its next job.
- wait: It waits until wake_at: for its first job, which is delayed or suspended, or for its rate or
  a cool-down.
- leased: A worker has it. A parallel group runs jobs and has room for more, but none waits.
- migrating: A worker has it, and is asked to release it.
- full: A parallel group runs as many jobs as it may.
- blocked: A dead letter blocks it, or it is paused.';
COMMENT ON COLUMN jobq.groups.concurrency IS
'How many leases a parallel group can have. NULL if the group is ordered.';
COMMENT ON COLUMN jobq.groups.active IS
'How many leases the group has. The jobs of one lease run one after the other.';
COMMENT ON COLUMN jobq.groups.jobs IS
'The jobs in the backlog, plus the unfinished jobs of the lease. Jobs without a place do not count.
The view computes this only if the query uses the column.';
COMMENT ON COLUMN jobq.groups.worker IS
'The worker that has the lease of an ordered group. `token` and lease_expires_at belong to this
lease.';
COMMENT ON COLUMN jobq.groups.wake_at IS 'When a group in the state `wait` can continue.';
COMMENT ON COLUMN jobq.groups.head_job_id IS
'The job that the others of the group wait for: the dead job that blocks the group, the job that
runs, or the first one in the backlog.';
COMMENT ON COLUMN jobq.groups.wait_began_at IS
'Since when they wait for it: when the group was blocked or paused, when the lease began, or when
the job began to wait for its next attempt. NULL if a worker can take the job.';
COMMENT ON COLUMN jobq.groups.turn IS
'The position of a group in the state `ready`. Workers take the groups of a queue in the order of
`priority` and `turn`.';
COMMENT ON COLUMN jobq.groups.weight IS
'How many turns the group gets while every other group gets one.';
COMMENT ON COLUMN jobq.groups.lease IS
'How long a lease on the group lasts if the worker does not say it.';
COMMENT ON COLUMN jobq.groups.blocked_reason IS
'`dead job N: reason` if the group waits for unblock_group(), `paused` if it waits for
resume_group(), or both. A group that was paused while a worker has it stays `leased`, and already
shows `paused`.';

-- For the view biggest_groups: the groups that fill two pages of the index, which are less than 500
-- jobs.
CREATE FUNCTION jobq_internal.long_backlogs()
	RETURNS TABLE (queue_id int, group_id bigint, pages bigint)
	LANGUAGE C STABLE ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_long_backlogs';
COMMENT ON FUNCTION jobq_internal.long_backlogs IS
'Internal: returns the groups that begin a page of the index of group_backlog, and how many pages
they begin, for the view biggest_groups. All groups with a long backlog are among them.
Errors: 55000 if the extension has changed.';

-- The longest backlogs, without counting all of them. long_backlogs() finds each group that fills
-- two pages of the index, which are less than 500 jobs. Among shorter backlogs, the view compares
-- only some. The subqueries with OFFSET 0 make the planner use the indexes. The view groups is read
-- once for all keys, because it can read all leases each time.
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
			v.rate_limit, v.rate_interval, v.concurrency, v.active
		FROM jobq.groups v
		WHERE v.queue = q.name AND v.group_key = ANY (k.keys)
		OFFSET 0
	) d
WHERE jobq_internal.may_read(q.id);
COMMENT ON VIEW jobq.biggest_groups IS
'Shows up to 100 groups of each queue with the longest backlogs, with the columns of the view
groups. A query with a condition on `queue` takes milliseconds, even if there are 400,000 groups. It
finds every group with more than 500 jobs. If the longest backlogs are shorter than that, it may
miss some of them.';

CREATE FUNCTION jobq._list_groups(queue text, state text DEFAULT NULL, start_after text
	DEFAULT NULL,
	begins text DEFAULT NULL, max_groups int DEFAULT 50)
	RETURNS TABLE (group_key text, state text, jobs bigint, worker text, token bigint,
		lease_expires_at timestamptz, wake_at timestamptz, blocked_reason text, head_job_id bigint,
		wait_began_at timestamptz, priority int, turn bigint, weight int, lease interval,
		rate_limit int, rate_interval interval, concurrency int, active int, next text)
	LANGUAGE C STABLE ROWS 50 AS 'MODULE_PATHNAME', 'jobq_list_groups';
COMMENT ON FUNCTION jobq._list_groups IS
'Internal: returns the groups of a queue page by page, with the columns of the view groups and next.
A backlog of 1,000 jobs or more counts as 1,000.
- state: NULL: groups that have jobs, by their key; blocked: those that have waited longest first;
  ready, wait, leased, migrating, full; idle: groups that have settings and no jobs
- start_after: next of the last row of the page before; NULL: the first page
- begins: only groups whose keys begin with this text
- max_groups: size of a page, at most 1,000
next is not NULL in the last row if there may be more groups. The last row can have next alone.';
