-- The views of groups. ALTER EXTENSION UPDATE replaces those of version 0.1.0.

-- The table that contains the ticket of a group determines its state. A query by key uses indexes,
-- except for the leases, which are few. Idle groups have no row in job_group, so those with
-- settings come from group_setting. security_barrier has no effect on a view that is a UNION, so
-- the UNION is in a subquery.
--
-- OFFSET 0 makes the planner look for each group in the indexes. These tables are often empty when
-- they are analyzed. The planner would then compare all groups with all tickets.
CREATE OR REPLACE VIEW jobq.groups WITH (security_barrier) AS
SELECT u.queue, u.group_key, u.state, u.jobs, u.worker, u.token, u.lease_until, u.wake_at,
	u.blocked_reason, u.head_job_id, u.head_since, u.priority, u.turn, u.weight, u.lease,
	u.rate_limit, CASE WHEN u.rate_limit IS NOT NULL THEN u.rate_interval END AS rate_interval
FROM (
	SELECT q.id AS queue_id,
		q.name AS queue,
		g.group_key,
		CASE
			WHEN l.draining THEN 'MIGRATING'
			WHEN l.token IS NOT NULL THEN 'LEASED'
			WHEN h.group_id IS NOT NULL THEN 'BLOCKED'
			WHEN d.group_id IS NOT NULL THEN 'WAIT'
			ELSE 'READY'
		END AS state,
		(SELECT count(*) FROM jobq.group_backlog n WHERE n.group_id = g.id)
			+ CASE WHEN l.token IS NULL THEN 0
				ELSE (SELECT count(*) FROM jobq.job j WHERE j.id = ANY (l.job_ids)) END AS jobs,
		l.worker,
		l.token,
		jobq._lease_end(l.token, l.lease_until) AS lease_until,
		d.visible_at AS wake_at,
		nullif(concat_ws('; ',
			CASE WHEN h.reason = 'blocked' THEN format('dead job %s: %s', h.dead_job,
				coalesce((SELECT x.reason FROM jobq.dead_letter x WHERE x.id = h.dead_job),
					'no dead letter any more')) END,
			CASE WHEN s.paused OR h.reason = 'paused' THEN 'paused' END), '') AS blocked_reason,
		coalesce(h.dead_job,
			CASE WHEN l.token IS NOT NULL THEN (SELECT j.id FROM jobq.job j
				WHERE j.id = ANY (l.job_ids) ORDER BY array_position(l.job_ids, j.id) LIMIT 1) END,
			(SELECT n.job_id FROM jobq.group_backlog n WHERE n.group_id = g.id
				ORDER BY n.group_seq, n.version DESC LIMIT 1)) AS head_job_id,
		coalesce(h.since, l.started,
			CASE WHEN d.group_id IS NOT NULL THEN (SELECT coalesce(n.since, j.created)
				FROM jobq.group_backlog n
					JOIN jobq.job j ON j.id = n.job_id
				WHERE n.group_id = g.id
				ORDER BY n.group_seq, n.version DESC LIMIT 1) END) AS head_since,
		r.priority::int AS priority,
		r.seq AS turn,
		coalesce(s.weight, 1) AS weight,
		coalesce(s.lease,
			(SELECT j.group_lease FROM jobq.group_backlog n JOIN jobq.job j ON j.id = n.job_id
				WHERE n.group_id = g.id ORDER BY n.group_seq, n.version DESC LIMIT 1),
			q.group_lease, q.lease) AS lease,
		coalesce(s.rate_limit, q.group_rate_limit) AS rate_limit,
		coalesce(s.rate_interval, q.group_rate_interval) AS rate_interval
	FROM jobq.queue q
		JOIN jobq.job_group g ON g.queue_id = q.id
		LEFT JOIN LATERAL (SELECT r.priority, r.seq
			FROM jobq.ready r
			WHERE r.job_id = g.id AND r.lane > 1
			OFFSET 0) r ON true
		LEFT JOIN jobq.lease l ON l.group_id = g.id
		LEFT JOIN LATERAL (SELECT h.group_id, h.reason, h.dead_job, h.since
			FROM jobq.blocked_group h
			WHERE h.group_id = g.id
			OFFSET 0) h ON true
		LEFT JOIN LATERAL (SELECT d.group_id, d.visible_at
			FROM jobq.delayed d
			WHERE d.job_id = g.id AND d.group_id = g.id
			OFFSET 0) d ON true
		LEFT JOIN jobq.group_setting s ON s.queue_id = g.queue_id AND s.group_key = g.group_key
	UNION ALL
	SELECT q.id, q.name, s.group_key, 'IDLE', 0::bigint, NULL, NULL::bigint, NULL::timestamptz,
		NULL::timestamptz, CASE WHEN s.paused THEN 'paused' END, NULL::bigint, NULL::timestamptz,
		NULL::int, NULL::bigint, coalesce(s.weight, 1), coalesce(s.lease, q.group_lease, q.lease),
		coalesce(s.rate_limit, q.group_rate_limit),
		coalesce(s.rate_interval, q.group_rate_interval)
	FROM jobq.queue q
		JOIN jobq.group_setting s ON s.queue_id = q.id
	WHERE NOT EXISTS (SELECT FROM jobq.job_group g
		WHERE g.queue_id = s.queue_id AND g.group_key = s.group_key)
) u
WHERE jobq._may_read(u.queue_id);

-- The longest backlogs, without counting all of them. _long_backlogs() finds each group that fills
-- two pages of the index, which are less than 500 jobs. Among shorter backlogs, the view compares
-- only some. The subquery with OFFSET 0 reads the view groups by key.
CREATE OR REPLACE VIEW jobq.biggest_groups WITH (security_barrier) AS
SELECT q.name AS queue, d.*
FROM jobq.queue q
	CROSS JOIN LATERAL (
		SELECT c.group_key
		FROM (
			(SELECT g.id, g.group_key
				FROM jobq._long_backlogs() b
					JOIN jobq.job_group g ON g.id = b.group_id
				WHERE g.queue_id = q.id
				ORDER BY b.pages DESC
				LIMIT 500)
			UNION
			(SELECT g.id, g.group_key
				FROM jobq.job_group g
				WHERE g.queue_id = q.id
				ORDER BY g.group_key
				LIMIT 500)
		) c
		ORDER BY (SELECT count(*) FROM jobq.group_backlog n WHERE n.group_id = c.id) DESC
		LIMIT 100
	) k
	CROSS JOIN LATERAL (
		SELECT v.group_key, v.state, v.jobs, v.worker, v.token, v.lease_until, v.wake_at,
			v.blocked_reason, v.head_job_id, v.head_since, v.priority, v.turn, v.weight, v.lease,
			v.rate_limit, v.rate_interval
		FROM jobq.groups v
		WHERE v.queue = q.name AND v.group_key = k.group_key
		OFFSET 0
	) d
WHERE jobq._may_read(q.id);
