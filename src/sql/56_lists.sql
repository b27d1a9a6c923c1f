-- Lists that are read page by page. However long they are, a call reads a limited number of rows.

CREATE FUNCTION jobq.list_jobs(queue text, state text, after text DEFAULT NULL,
	name text DEFAULT NULL, group_key text DEFAULT NULL, has jsonb DEFAULT NULL,
	error_kind text DEFAULT NULL, max_jobs int DEFAULT 50)
	RETURNS TABLE (job_id bigint, queue text, state text, name text, priority int, group_key text,
		attempt int, max_attempts int, run_at timestamptz, lease_until timestamptz, worker text,
		progress jsonb, last_error text, created timestamptz, started timestamptz,
		finished timestamptz, payload jsonb, headers jsonb, result jsonb, failures jsonb,
		deadline timestamptz, unique_key text, expires timestamptz, group_seq bigint, next text)
	LANGUAGE C STABLE ROWS 50 AS 'MODULE_PATHNAME', 'jobq_list_jobs';
CREATE FUNCTION jobq.search(word text)
	RETURNS TABLE (kind text, queue text, key text, job_id bigint)
	LANGUAGE C STABLE ROWS 10 AS 'MODULE_PATHNAME', 'jobq_search';
REVOKE ALL ON FUNCTION jobq.list_jobs, jobq.search FROM PUBLIC;

COMMENT ON FUNCTION jobq.list_jobs IS
'Returns the jobs of a queue in one state, page by page, with the columns of job() and next.
- state: ready, delayed, pending, active, dead, completed, cancelled, expired, or finished for the
  last three
- after: next of the last row of the page before; NULL: the first page
- name, group_key: only jobs with this name, or in this group
- has: only jobs whose payload contains this value
- error_kind: only dead letters with this kind of error, as list_errors() returns it
- max_jobs: size of a page, at most 1,000
next is not NULL in the last row if there may be more jobs. A call looks at 20,000 jobs. If these
have too few that match, the last row has no job, and created says how far the call has come.';
COMMENT ON FUNCTION jobq.search IS
'Returns what a word can mean: the job with this id, queues whose names contain the word, and unique
keys, groups and workers whose names begin with it. kind is job, queue, unique_key, group or worker.
Finds at most 10 of each kind, among live jobs, groups that have jobs, and workers that run one.';

CREATE INDEX blocked_group_since ON jobq.blocked_group (queue_id, since, group_id);

-- Reads the groups of a queue that have these keys, in this order, for list_groups(). The columns
-- are those of the view groups, but a backlog counts as 1,000 jobs at most. All leases are read
-- once, as they have no index on the group.
CREATE FUNCTION jobq._group_rows(queue_id int, keys text[])
	RETURNS TABLE (group_key text, state text, jobs bigint, worker text, token bigint,
		lease_until timestamptz, wake_at timestamptz, blocked_reason text, head_job_id bigint,
		head_since timestamptz, priority int, turn bigint, weight int, lease interval,
		rate_limit int, rate_interval interval)
	LANGUAGE sql STABLE ROWS 50
AS $$
WITH k AS MATERIALIZED (
	SELECT k.n, k.group_key, g.id
	FROM unnest($2) WITH ORDINALITY k (group_key, n)
		LEFT JOIN LATERAL (SELECT g.id
			FROM jobq.job_group g
			WHERE g.queue_id = $1 AND g.group_key = k.group_key COLLATE "C"
			ORDER BY g.id DESC
			LIMIT 1) g ON true
), l AS MATERIALIZED (
	SELECT l.* FROM jobq.lease l WHERE l.group_id IN (SELECT k.id FROM k)
)
SELECT k.group_key,
	CASE
		WHEN k.id IS NULL THEN 'IDLE'
		WHEN l.draining THEN 'MIGRATING'
		WHEN l.token IS NOT NULL THEN 'LEASED'
		WHEN h.group_id IS NOT NULL THEN 'BLOCKED'
		WHEN d.group_id IS NOT NULL THEN 'WAIT'
		ELSE 'READY'
	END,
	(SELECT count(*) FROM (SELECT FROM jobq.group_backlog n WHERE n.group_id = k.id LIMIT 1000) n)
		+ (SELECT count(*) FROM jobq.job j WHERE j.id = ANY (l.job_ids)),
	l.worker,
	l.token,
	jobq._lease_end(l.token, l.lease_until),
	d.visible_at,
	nullif(concat_ws('; ',
		CASE WHEN h.reason = 'blocked' THEN format('dead job %s: %s', h.dead_job,
			coalesce((SELECT x.reason FROM jobq.dead_letter x WHERE x.id = h.dead_job),
				'no dead letter any more')) END,
		CASE WHEN s.paused OR h.reason = 'paused' THEN 'paused' END), ''),
	coalesce(h.dead_job, a.id, f.job_id),
	coalesce(h.since, l.started,
		CASE WHEN d.group_id IS NOT NULL THEN coalesce(f.since, j.created) END),
	r.priority::int,
	r.seq,
	coalesce(s.weight, 1),
	coalesce(s.lease, j.group_lease, q.group_lease, q.lease),
	coalesce(s.rate_limit, q.group_rate_limit),
	CASE WHEN coalesce(s.rate_limit, q.group_rate_limit) IS NOT NULL
		THEN coalesce(s.rate_interval, q.group_rate_interval) END
FROM jobq.queue q
	CROSS JOIN k
	LEFT JOIN l ON l.group_id = k.id
	LEFT JOIN LATERAL (SELECT r.priority, r.seq
		FROM jobq.ready r
		WHERE r.job_id = k.id AND r.lane > 1
		OFFSET 0) r ON true
	LEFT JOIN LATERAL (SELECT h.group_id, h.reason, h.dead_job, h.since
		FROM jobq.blocked_group h
		WHERE h.group_id = k.id
		OFFSET 0) h ON true
	LEFT JOIN LATERAL (SELECT d.group_id, d.visible_at
		FROM jobq.delayed d
		WHERE d.job_id = k.id AND d.group_id = k.id
		OFFSET 0) d ON true
	LEFT JOIN LATERAL (SELECT s.*
		FROM jobq.group_setting s
		WHERE s.queue_id = $1 AND s.group_key = k.group_key COLLATE "C"
		OFFSET 0) s ON true
	-- the first job of the lease that has not ended, and the first one in the backlog
	LEFT JOIN LATERAL (SELECT j.id
		FROM jobq.job j
		WHERE j.id = ANY (l.job_ids)
		ORDER BY array_position(l.job_ids, j.id)
		LIMIT 1) a ON true
	LEFT JOIN LATERAL (SELECT n.job_id, n.since
		FROM jobq.group_backlog n
		WHERE n.group_id = k.id
		ORDER BY n.group_seq, n.version DESC
		LIMIT 1) f ON true
	LEFT JOIN LATERAL (SELECT j.created, j.group_lease
		FROM jobq.job j
		WHERE j.id = f.job_id
		OFFSET 0) j ON true
WHERE q.id = $1
ORDER BY k.n
$$;
CREATE FUNCTION jobq.list_groups(queue text, state text DEFAULT NULL, after text DEFAULT NULL,
	begins text DEFAULT NULL, max_groups int DEFAULT 50)
	RETURNS TABLE (group_key text, state text, jobs bigint, worker text, token bigint,
		lease_until timestamptz, wake_at timestamptz, blocked_reason text, head_job_id bigint,
		head_since timestamptz, priority int, turn bigint, weight int, lease interval,
		rate_limit int, rate_interval interval, next text)
	LANGUAGE C STABLE ROWS 50 AS 'MODULE_PATHNAME', 'jobq_list_groups';
REVOKE ALL ON FUNCTION jobq._group_rows, jobq.list_groups FROM PUBLIC;
GRANT EXECUTE ON FUNCTION jobq.list_groups TO pg_monitor;

COMMENT ON FUNCTION jobq._group_rows IS
'Internal: reads groups by their keys, for list_groups().';
COMMENT ON FUNCTION jobq.list_groups IS
'Returns the groups of a queue page by page, with the columns of the view groups and next. A backlog
of 1,000 jobs or more counts as 1,000.
- state: NULL: groups that have jobs, by their key; BLOCKED: those that have waited longest first;
  READY, WAIT, LEASED, MIGRATING; IDLE: groups that have settings and no jobs
- after: next of the last row of the page before; NULL: the first page
- begins: only groups whose keys begin with this text
- max_groups: size of a page, at most 1,000
next is not NULL in the last row if there may be more groups. The last row can have next alone.';
