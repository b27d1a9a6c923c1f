-- verify() checks the invariants of jobq's tables, and returns one row per violation. The test
-- suites call it after every scenario.
--
-- All tables are read by a single statement, and thus with a single snapshot, so concurrent commits
-- cannot cause false positives. Sequences are not covered by the snapshot, but they only increase,
-- so it is safe to read them later.
--
-- The shared-memory counters are not covered by the snapshot either. We check them only if no
-- transaction could have changed them since the snapshot was taken, which requires that:
-- - The snapshot has no transactions in progress.
-- - No transaction is in the middle of committing or aborting. Such a transaction holds its XID
--   lock until it has updated the counters.
-- - After we read the counters, the next XID still equals the snapshot's xmax, so that age()
--   returns 0. age() fetches the next XID only once per transaction, so verify() must be the
--   transaction's first statement.
--
-- A transaction that has modified a group's jobs should not call verify(), because the group may
-- appear to have no ticket until commit.
--
-- The query reads every row, so hash joins are best regardless of the statistics.
CREATE FUNCTION jobq.verify()
	RETURNS TABLE (rule text, detail text)
	LANGUAGE sql STABLE SECURITY DEFINER ROWS 10
	SET search_path = pg_catalog, pg_temp
	SET enable_nestloop = off
	SET jit = off
BEGIN ATOMIC
	WITH RECURSIVE
	-- The state of each live job. Ignore lease entries for jobs that finished or left the lease.
	job_state AS MATERIALIZED (
		SELECT 'ready' AS kind, CASE r.lane WHEN 1 THEN r.seq ELSE r.job_id END AS job_id,
			r.queue_id, r.priority, r.attempt
		FROM jobq_internal.ready r WHERE r.group_id IS NULL
		UNION ALL
		SELECT CASE WHEN d.suspended THEN 'suspended' WHEN d.visible_at = 'infinity' THEN 'pending'
				ELSE 'delayed' END,
			d.job_id, d.queue_id, d.priority, d.attempt
		FROM jobq_internal.delayed d WHERE coalesce(d.group_id, 0) = 0
		UNION ALL
		SELECT 'group_backlog', n.job_id, g.queue_id, n.priority, n.attempt
		FROM jobq_internal.group_backlog n
			LEFT JOIN jobq_internal.job_group g ON g.id = n.group_id
		UNION ALL
		SELECT 'lease', h.job_id, h.queue_id, NULL, h.attempt
		FROM (
			SELECT unnest(l.job_ids) AS job_id, unnest(l.attempts) AS attempt, l.queue_id, l.token
			FROM jobq_internal.lease l) h
			JOIN jobq_internal.job j ON j.id = h.job_id AND (j.left_token >= h.token) IS NOT TRUE
	),
	-- Jobs whose dependency rows the scheduler has not updated yet.
	unresolved AS MATERIALIZED (
		SELECT DISTINCT u.job_id, u.from_job IS NULL AS dependent FROM jobq_internal.unresolved u
		WHERE NOT u.cancels
	),
	-- The next CTEs find jobs that are waiting for other jobs. behind_outgoing lists jobs that must
	-- wait for an outdated job with the same unique key. waiter lists all jobs that are pending, or
	-- are suspended in await().
	behind_outgoing AS (
		SELECT j.id AS job_id, o.id AS leaving
		FROM jobq_internal.job o
			JOIN jobq_internal.job j ON j.queue_id = o.queue_id AND j.unique_key = o.unique_key
			JOIN jobq_internal.queue q ON q.id = o.queue_id
		WHERE o.outdated AND j.id <> o.id
			AND (j.group_key = o.group_key AND q.group_concurrency IS NULL) IS NOT TRUE),
	waiter AS MATERIALIZED (
		SELECT d.job_id FROM jobq_internal.delayed d
		WHERE d.visible_at = 'infinity' AND coalesce(d.group_id, 0) = 0
	),
	-- Dependencies that are keeping a job pending.
	awaited AS MATERIALIZED (
		SELECT d.job_id, d.on_job, d.ended FROM jobq_internal.dependency d
		WHERE d.ended IS NULL OR d.ended IN ('D', 'X', 'E', 'R')
	),
	parallel AS MATERIALIZED (
		SELECT g.id AS group_id
		FROM jobq_internal.job_group g
			JOIN jobq_internal.queue q ON q.id = g.queue_id
		WHERE q.group_concurrency IS NOT NULL
	),
	-- Each group's ticket, or the row that currently takes its place.
	group_ticket AS MATERIALIZED (
		SELECT 'ready' AS kind, r.group_id, r.job_id, r.queue_id, r.from_group_seq, r.leases
		FROM jobq_internal.ready r WHERE r.group_id IS NOT NULL
		UNION ALL
		SELECT 'delayed', d.group_id, d.job_id, d.queue_id, d.from_group_seq, d.leases
		FROM jobq_internal.delayed d
		WHERE d.group_id = d.job_id OR d.group_id <> 0 AND d.from_group_seq <> 0
		UNION ALL
		SELECT 'blocked_group', h.group_id, h.group_id, h.queue_id, h.from_group_seq, NULL
		FROM jobq_internal.blocked_group h
		UNION ALL
		SELECT 'lease', l.group_id, l.group_id, l.queue_id, NULL, NULL
		FROM jobq_internal.lease l
		WHERE l.group_id IS NOT NULL
			AND NOT EXISTS (SELECT FROM parallel p WHERE p.group_id = l.group_id)
		UNION ALL
		SELECT 'group_use', u.group_id, u.group_id, u.queue_id, NULL, NULL
		FROM jobq_internal.group_use u WHERE u.parked
	),
	-- For each parallel group, the actual number of leases and the number according to its
	-- counters.
	parallel_use AS MATERIALIZED (
		SELECT u.group_id, u.queue_id, u.parked, u.partial, u.heads,
			coalesce(l.leases, 0) AS leases, coalesce(r.leases, 0) AS unreconciled,
			greatest(u.started, t.leases) - u.ended AS counted,
			coalesce(s.concurrency, q.group_concurrency) AS concurrency
		FROM jobq_internal.group_use u
			JOIN jobq_internal.job_group g ON g.id = u.group_id
			JOIN jobq_internal.queue q ON q.id = g.queue_id
			LEFT JOIN jobq_internal.group_setting s ON s.queue_id = g.queue_id
				AND s.group_key = g.group_key
			LEFT JOIN group_ticket t ON t.group_id = u.group_id
			LEFT JOIN (SELECT l.group_id, count(*) AS leases FROM jobq_internal.lease l
				GROUP BY l.group_id) l ON l.group_id = u.group_id
			LEFT JOIN (SELECT d.group_id, sum(d.leases) AS leases FROM jobq_internal.delayed d
				WHERE d.group_id <> d.job_id GROUP BY d.group_id) r ON r.group_id = u.group_id
	),
	-- Unfinished jobs in group leases.
	leased AS MATERIALIZED (
		SELECT h.group_id, h.job_id, h.group_seq
		FROM (
			SELECT l.group_id, unnest(l.job_ids) AS job_id, unnest(l.group_seqs) AS group_seq
			FROM jobq_internal.lease l WHERE l.group_id IS NOT NULL) h
			JOIN jobq_internal.job j ON j.id = h.job_id
	),
	leased_group AS (
		SELECT l.group_id, max(l.group_seq) AS last FROM leased l GROUP BY l.group_id
	),
	backlog AS MATERIALIZED (
		SELECT n.group_id, min(n.group_seq) AS first FROM jobq_internal.group_backlog n
		GROUP BY n.group_id
	),
	state_count AS (
		SELECT s.job_id, count(*) AS n,
			count(*) FILTER (WHERE s.kind = 'ready') AS ready,
			count(*) FILTER (WHERE s.kind IN ('delayed', 'suspended')) AS delayed,
			count(*) FILTER (WHERE s.kind = 'pending') AS pending,
			count(*) FILTER (WHERE s.kind = 'lease') AS lease,
			count(*) FILTER (WHERE s.kind = 'group_backlog') AS backlog
		FROM job_state s
		GROUP BY s.job_id
	),
	dead_letter_chain AS (
		SELECT q.id AS start, q.dead_letter_queue AS id
		FROM jobq_internal.queue q WHERE q.dead_letter_queue IS NOT NULL
		UNION
		SELECT c.start, q.dead_letter_queue
		FROM dead_letter_chain c
			JOIN jobq_internal.queue q ON q.id = c.id
		WHERE q.dead_letter_queue IS NOT NULL
	),
	last_block AS MATERIALIZED (
		SELECT s.last_value - CASE WHEN s.is_called THEN 0 ELSE 1 END AS block
		FROM jobq_internal.job_block_seq s
	),
	true_counts AS (
		SELECT q.id AS queue_id, coalesce(s.ready, 0) AS ready, coalesce(s.delayed, 0) AS delayed,
			coalesce(s.pending, 0) AS pending, coalesce(s.active, 0) AS active,
			coalesce(s.suspended, 0) AS suspended, coalesce(d.dead, 0) AS dead
		FROM jobq_internal.queue q
			LEFT JOIN (
				SELECT s.queue_id,
					count(*) FILTER (WHERE s.kind = 'ready') AS ready,
					count(*) FILTER (WHERE s.kind = 'delayed') AS delayed,
					count(*) FILTER (WHERE s.kind = 'pending') AS pending,
					count(*) FILTER (WHERE s.kind = 'suspended') AS suspended,
					count(*) FILTER (WHERE s.kind = 'lease') AS active
				FROM (
					SELECT s.queue_id, CASE WHEN s.kind <> 'group_backlog' THEN s.kind
						WHEN n.job_id IS NULL THEN 'ready'
						WHEN n.suspended THEN 'suspended' ELSE 'delayed' END AS kind
					FROM job_state s
						LEFT JOIN jobq_internal.group_backlog n
							ON n.job_id = s.job_id AND n.not_before IS NOT NULL) s
				GROUP BY s.queue_id) s ON s.queue_id = q.id
			LEFT JOIN (
				SELECT d.queue_id, count(*) AS dead
				FROM jobq_internal.dead_letter d
				GROUP BY d.queue_id) d ON d.queue_id = q.id
	),
	-- Returns a row only if it is safe to check the shared-memory counters.
	quiet AS MATERIALIZED (
		SELECT pg_snapshot_xmax(pg_current_snapshot()) AS next_xid
		WHERE now() = statement_timestamp()
			AND pg_current_xact_id_if_assigned() IS NULL
			AND NOT EXISTS (SELECT FROM pg_snapshot_xip(pg_current_snapshot()))
			AND NOT EXISTS (SELECT FROM pg_locks l
				WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted)
	),
	-- Call queue_counts() in the select list, so that it is evaluated after the "quiet" check.
	counts AS MATERIALIZED (
		SELECT q.id AS queue_id, jobq_internal.queue_counts(q.id) AS c, quiet.next_xid
		FROM quiet, jobq_internal.queue q
	)

	-- A live job must have exactly one state, or none if it is about to join a backlog at commit.
	SELECT 'job_state',
		format('Job %s should be in exactly one state, but is in %s: '
			'ready %s, delayed %s, pending %s, backlog %s, lease %s.',
		j.id, coalesce(s.n, 0), coalesce(s.ready, 0), coalesce(s.delayed, 0),
		coalesce(s.pending, 0), coalesce(s.backlog, 0), coalesce(s.lease, 0))
	FROM jobq_internal.job j
		LEFT JOIN state_count s ON s.job_id = j.id
		LEFT JOIN jobq_internal.joining() g (job_id) ON g.job_id = j.id
	WHERE coalesce(s.n, 0) <> CASE WHEN g.job_id IS NULL THEN 1 ELSE 0 END
	UNION ALL
	-- Every job ticket must reference a live job.
	SELECT 'ticket_without_job',
		format('A %s row in queue %s references job %s, which does not exist.',
		s.kind, s.queue_id, coalesce(s.job_id::text, 'NULL'))
	FROM job_state s
		LEFT JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE j.id IS NULL
	UNION ALL
	-- A ticket must have the same queue and priority as its job.
	SELECT 'ticket_differs',
		format('Job %s has queue %s and priority %s, but its %s row has queue %s%s.',
		j.id, j.queue_id, j.priority, s.kind, s.queue_id, ' and priority ' || s.priority::text)
	FROM job_state s
		JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE s.queue_id <> j.queue_id OR s.priority <> j.priority
	UNION ALL
	-- Job tickets use lanes 0, 1 and 4, and group tickets use lanes 2, 3 and 5. A new job's seq
	-- must equal its ID.
	SELECT 'ticket_lane',
		format('Ready ticket %s has an invalid combination of lane %s and job ID %s.',
		r.seq, r.lane, coalesce(r.job_id::text, 'NULL'))
	FROM jobq_internal.ready r
	WHERE CASE WHEN r.group_id IS NULL
		THEN r.lane NOT IN (0, 1, 4) OR r.lane = 1 AND r.job_id <> r.seq
		ELSE r.lane NOT IN (2, 3, 5) END
	UNION ALL
	SELECT 'crashes',
		format('Job %s has a negative counter: crashes is %s and free_attempts is %s.',
		j.id, coalesce(j.crashes, 0), coalesce(j.free_attempts, 0))
	FROM jobq_internal.job j
	WHERE j.crashes < 0 OR j.free_attempts < 0
	UNION ALL
	-- dequeue() identifies suspected poison jobs by their lane or backlog row, so these must agree
	-- with the job's crash count.
	SELECT 'crashes',
		format('Job %s has crashed %s times in a row, but its %s row %s it as a suspected poison '
			'job.',
		j.id, coalesce(j.crashes, 0), t.kind,
		CASE WHEN t.suspect THEN 'marks' ELSE 'does not mark' END)
	FROM (
		SELECT 'ready' AS kind, r.job_id, r.lane = 4 AS suspect
		FROM jobq_internal.ready r WHERE r.lane IN (0, 4)
		UNION ALL
		SELECT 'group_backlog', n.job_id, coalesce(n.crashes, 0) >= 2
		FROM jobq_internal.group_backlog n) t
		JOIN jobq_internal.job j ON j.id = t.job_id
	WHERE t.suspect <> (coalesce(j.crashes, 0) >= 2)
	UNION ALL
	-- A suspected poison job must be leased alone, unless an in-database handler is running it.
	-- Note that saving a step can reset the job's crash count to 0 during the lease.
	SELECT 'suspect_lease',
		CASE WHEN coalesce(j.crashes, 0) < 2
			THEN format('Job %s is not a suspected poison job, but lease %s marks it as one.',
				j.id, h.token)
		WHEN h.jobs > 1
			THEN format('Suspected poison job %s must be leased alone, but lease %s has %s jobs.',
				j.id, h.token, h.jobs)
		WHEN h.holder IS NULL
			THEN format('Job %s is a suspected poison job, but lease %s does not mark it as one.',
				j.id, h.token)
		ELSE format('Job %s has crashed %s times in a row, but lease %s records %s crashes.',
			j.id, j.crashes, h.token, coalesce(h.crashes, 0)) END
	FROM (
		SELECT l.token, l.crashes, l.holder, cardinality(l.job_ids) AS jobs,
			unnest(l.job_ids) AS job_id
		FROM jobq_internal.lease l WHERE coalesce(l.session, 0) >= 0) h
		JOIN jobq_internal.job j ON j.id = h.job_id AND (j.left_token >= h.token) IS NOT TRUE
	WHERE CASE WHEN j.crashes >= 2
		THEN h.jobs > 1 OR h.holder IS NULL OR h.crashes IS DISTINCT FROM j.crashes
		ELSE h.holder IS NOT NULL AND j.crashes IS DISTINCT FROM 0 END
	UNION ALL
	SELECT 'ticket_seq', format('%s ready tickets have the same seq %s.', count(*), r.seq)
	FROM jobq_internal.ready r
	GROUP BY r.seq
	HAVING count(*) > 1
	UNION ALL
	-- A job must appear exactly once across the job, history and dead_letter tables.
	SELECT 'job_twice',
		format('Job %s is stored %s times (live: %s, history: %s, dead letters: %s).',
		f.id, count(*),
		count(*) FILTER (WHERE f.kind = 1), count(*) FILTER (WHERE f.kind = 2),
		count(*) FILTER (WHERE f.kind = 3))
	FROM (
		SELECT j.id, 1 AS kind FROM jobq_internal.job j
		UNION ALL
		SELECT h.id, 2 FROM jobq_internal.history h
		UNION ALL
		SELECT d.id, 3 FROM jobq_internal.dead_letter d) f
	GROUP BY f.id
	HAVING count(*) > 1
	UNION ALL
	SELECT 'history',
		format('Finished job %s has an invalid state or attempt number (state '
		'%s, attempt %s of %s).',
		h.id, h.state, h.attempt, h.max_attempts)
	FROM jobq_internal.history h
	WHERE h.state NOT IN ('c', 'x', 'e') OR h.attempt NOT BETWEEN 0 AND h.max_attempts
	UNION ALL
	-- A history table is truncated at its latest time in history_expiry, so none of its jobs may
	-- expire later than that.
	SELECT 'history_expiry',
		format('Job %s should be retained until %s, but its table history_%s %s.',
		h.id, h.expiry, h.part, coalesce('expires at ' || e.expiry::text, 'has no expiry time'))
	FROM jobq_internal.history h
		LEFT JOIN (SELECT e.part, max(e.expiry) AS expiry FROM jobq_internal.history_expiry e
			GROUP BY e.part) e ON e.part = h.part
	WHERE h.part < 32 AND coalesce(h.expiry > e.expiry, true)
	UNION ALL
	SELECT 'lost_job',
		format('Job %s in queue %s is missing from jobq_internal.job (detected at %s).',
		l.job_id, l.queue_id, l.found)
	FROM jobq_internal.lost_job l
	UNION ALL
	SELECT 'dead_letter', format('Dead job %s has a negative attempt number (%s).', d.id, d.attempt)
	FROM jobq_internal.dead_letter d
	WHERE d.attempt < 0
	UNION ALL
	SELECT 'lease_arrays',
		format('Lease %s has malformed arrays (%s jobs, %s TIDs, %s attempts, cancel bits %s).',
		l.token, cardinality(l.job_ids), cardinality(l.job_tids), cardinality(l.attempts), l.cancel)
	FROM jobq_internal.lease l
	WHERE cardinality(l.job_ids) NOT BETWEEN 1 AND 64
		OR cardinality(l.job_tids) <> cardinality(l.job_ids)
		OR cardinality(l.attempts) <> cardinality(l.job_ids)
		OR array_position(l.job_ids, NULL) IS NOT NULL
		OR array_position(l.attempts, NULL) IS NOT NULL
		OR cardinality(l.job_ids) < 64 AND l.cancel >> cardinality(l.job_ids) <> 0
	UNION ALL
	-- Every group in job_group must have exactly one ticket.
	SELECT 'group_ticket',
		format('Group %s should have exactly one ticket, but has %s%s.',
		g.id, count(t.kind), ' (' || string_agg(t.kind, ', ') || ')')
	FROM jobq_internal.job_group g
		LEFT JOIN group_ticket t ON t.group_id = g.id
	GROUP BY g.id
	HAVING count(t.kind) <> 1
	UNION ALL
	-- Every group ticket must have a matching job_group row.
	SELECT 'group_ticket',
		format('A %s ticket in queue %s references group %s, which does not exist.',
		t.kind, t.queue_id, t.group_id)
	FROM group_ticket t
		LEFT JOIN jobq_internal.job_group g ON g.id = t.group_id AND g.queue_id = t.queue_id
	WHERE g.id IS NULL
	UNION ALL
	-- A group ticket must repeat the group ID in job_id, so that the job_id index can find it.
	SELECT 'group_ticket',
		format('The %s ticket for group %s has job ID %s instead of the group''s ID.',
		t.kind, t.group_id, coalesce(t.job_id::text, 'NULL'))
	FROM group_ticket t
	WHERE t.job_id IS DISTINCT FROM t.group_id
	UNION ALL
	-- visible_at = infinity means pending, which is valid for jobs but not for groups.
	SELECT 'group_ticket', format('The delayed ticket for group %s will never become due.',
		d.group_id)
	FROM jobq_internal.delayed d
	WHERE d.group_id <> 0 AND d.visible_at = 'infinity'
	UNION ALL
	SELECT 'group_key',
		format('Group "%s" of queue %s is stored %s times.', g.group_key, g.queue_id, count(*))
	FROM jobq_internal.job_group g
	GROUP BY g.queue_id, g.group_key
	HAVING count(*) > 1
	UNION ALL
	-- A group must have a job, unless it is blocked by a dead job or is awaiting cleanup. The
	-- scheduler cleans up groups that have a delayed ticket or a recheck request. A ready ticket
	-- can be left over if the last job was removed while a worker was claiming the ticket, and the
	-- worker then rolled back. The next worker cleans that up.
	SELECT 'group_empty', format('Group %s has a %s row, but no jobs.', t.group_id, t.kind)
	FROM group_ticket t
		LEFT JOIN backlog b ON b.group_id = t.group_id
		LEFT JOIN leased_group w ON w.group_id = t.group_id
		LEFT JOIN jobq_internal.blocked_group h ON h.group_id = t.group_id
	WHERE b.group_id IS NULL AND w.group_id IS NULL
		AND t.kind NOT IN ('delayed', 'ready', 'group_use')
		AND h.reason IS DISTINCT FROM 'blocked'
		AND NOT EXISTS (SELECT FROM jobq_internal.delayed d WHERE d.group_id = t.group_id)
	UNION ALL
	SELECT 'group_use',
		CASE WHEN p.group_id IS NULL
			THEN format('Group %s has a group_use row, but is not a parallel group.', u.group_id)
		ELSE format('Parallel group %s should have exactly one group_use row, but has %s.',
			p.group_id, coalesce(u.n, 0)) END
	FROM parallel p
		FULL JOIN (SELECT u.group_id, count(*) AS n FROM jobq_internal.group_use u
			GROUP BY u.group_id) u
			ON u.group_id = p.group_id
	WHERE p.group_id IS NULL OR u.n IS DISTINCT FROM 1
	UNION ALL
	SELECT 'group_leases',
		format('Group %s has %s active leases and %s awaiting recheck, but '
		'its lease counter is %s.',
		u.group_id, u.leases, u.unreconciled, u.counted)
	FROM parallel_use u
	WHERE u.counted <> u.leases + u.unreconciled
	UNION ALL
	-- A parked group has no ticket to claim, and is woken only when one of its leases is released
	-- or the scheduler rechecks the whole queue. Unless a recheck has been requested, the group
	-- must either be at its concurrency limit, or hold a lease and have no backlog.
	SELECT 'group_parked',
		format('Group %s should not be parked: it is using %s of %s leases and has %s.',
		u.group_id, u.counted, u.concurrency,
		CASE WHEN b.group_id IS NULL THEN 'no waiting job' ELSE 'a waiting job' END)
	FROM parallel_use u
		LEFT JOIN backlog b ON b.group_id = u.group_id
	WHERE u.parked AND u.counted < CASE WHEN b.group_id IS NULL THEN 1 ELSE u.concurrency END
		AND NOT EXISTS (SELECT FROM jobq_internal.delayed d
			WHERE d.queue_id = u.queue_id AND d.group_id = 9223372036854775807)
	UNION ALL
	-- Every job in a parallel group must be reachable from the scan start position for its
	-- priority.
	SELECT 'group_heads',
		format('Job %s in group %s (priority %s, group_seq %s) is unreachable '
		'from the scan start positions %s.',
		n.job_id, n.group_id, n.priority, n.group_seq, u.heads)
	FROM jobq_internal.group_backlog n
		JOIN parallel_use u ON u.group_id = n.group_id
	WHERE n.group_seq >> 45 <> n.priority + 32769 OR NOT EXISTS (SELECT FROM unnest(u.heads) h
		WHERE h <= n.group_seq AND (u.partial OR h >> 45 = n.group_seq >> 45))
	UNION ALL
	SELECT 'group_backlog_job',
		format('The backlog of group %s contains job %s, which belongs to %s in queue %s.',
		n.group_id, n.job_id, coalesce('group "' || j.group_key || '"', 'no group'), j.queue_id)
	FROM jobq_internal.group_backlog n
		JOIN jobq_internal.job j ON j.id = n.job_id
		LEFT JOIN jobq_internal.job_group g ON g.id = n.group_id
	WHERE (g.queue_id, g.group_key) IS DISTINCT FROM (j.queue_id, j.group_key)
	UNION ALL
	SELECT 'group_backlog_job',
		CASE WHEN j.timeout IS NULL
			THEN format('Job %s has no timeout, but its group_backlog row has one.', j.id)
		ELSE format('Job %s has a timeout of %s, but its group_backlog row has no timeout.',
			j.id, j.timeout) END
	FROM jobq_internal.group_backlog n
		JOIN jobq_internal.job j ON j.id = n.job_id
	WHERE (n.timeout IS NULL) <> (j.timeout IS NULL)
	UNION ALL
	-- The scheduler promotes only the first job in a backlog, and only when the group has a due row
	-- in the delayed table. Any other delayed job would never become ready.
	SELECT 'group_backlog_wait',
		format('Job %s in group %s is delayed until %s, but is not scheduled to become ready.',
		n.job_id, n.group_id, n.not_before)
	FROM jobq_internal.group_backlog n
		JOIN backlog b ON b.group_id = n.group_id
		LEFT JOIN jobq_internal.delayed d ON d.group_id = n.group_id
	WHERE n.not_before IS NOT NULL AND (n.group_seq > b.first OR d.group_id IS NULL)
	UNION ALL
	SELECT 'lease_job',
		format('The lease on group %s contains job %s, which belongs to %s in queue %s.',
		l.group_id, l.job_id, coalesce('group "' || j.group_key || '"', 'no group'), j.queue_id)
	FROM leased l
		JOIN jobq_internal.job j ON j.id = l.job_id
		JOIN jobq_internal.job_group g ON g.id = l.group_id
	WHERE (g.queue_id, g.group_key) IS DISTINCT FROM (j.queue_id, j.group_key)
	UNION ALL
	SELECT 'group_backlog_order', format('Group %s has %s jobs with the same group_seq %s.',
		n.group_id, count(*), n.group_seq)
	FROM (
		SELECT n.group_id, n.group_seq FROM jobq_internal.group_backlog n
		UNION ALL
		SELECT l.group_id, l.group_seq FROM leased l WHERE l.group_seq IS NOT NULL) n
	GROUP BY n.group_id, n.group_seq
	HAVING count(*) > 1
	UNION ALL
	-- In a FIFO group, the leased jobs must precede all jobs in the backlog.
	SELECT 'group_backlog_order',
		format('Group %s has a leased job with group_seq %s, but its backlog begins at %s.',
		w.group_id, w.last, b.first)
	FROM leased_group w
		JOIN backlog b ON b.group_id = w.group_id
	WHERE w.last > b.first AND NOT EXISTS (SELECT FROM parallel p WHERE p.group_id = w.group_id)
	UNION ALL
	SELECT 'group_backlog_from',
		format('The %s ticket for group %s starts at group_seq %s, but the backlog begins at %s.',
		t.kind, t.group_id, t.from_group_seq, b.first)
	FROM group_ticket t
		JOIN (SELECT n.group_id, min(n.group_seq) AS first FROM jobq_internal.group_backlog n
			GROUP BY n.group_id, n.group_seq >> 45) b ON b.group_id = t.group_id
	WHERE t.from_group_seq > b.first AND t.from_group_seq >> 45 = b.first >> 45
	UNION ALL
	SELECT 'lease_group_seqs',
		format('Lease %s (%s) has an invalid group_seqs value %s for jobs %s.',
		l.token, coalesce('group ' || l.group_id::text, 'ungrouped'),
		coalesce(l.group_seqs::text, 'NULL'), l.job_ids)
	FROM jobq_internal.lease l
	WHERE (l.group_id IS NULL) <> (l.group_seqs IS NULL)
		OR l.group_id IS NOT NULL
			AND (cardinality(l.group_seqs) <> cardinality(l.job_ids)
				OR array_position(l.group_seqs, NULL) IS NOT NULL
				OR EXISTS (SELECT FROM generate_subscripts(l.group_seqs, 1) i
					WHERE l.group_seqs[i] >= l.group_seqs[i + 1]))
	UNION ALL
	-- A lease's lane must match its type (job or group), and only group leases can be draining.
	SELECT 'lease_lane',
		format('Lease %s (%s) has an invalid lane or drain state: lane = %s, draining = %s, '
			'drain_told = %s.',
		l.token, coalesce('group ' || l.group_id::text, 'ungrouped'), l.lane, l.draining::text,
		coalesce(l.drain_told, false)::text)
	FROM jobq_internal.lease l
	WHERE CASE WHEN l.group_id IS NULL THEN l.lane NOT IN (0, 1, 4) OR l.draining
		ELSE l.lane NOT IN (2, 3, 5) END
		OR l.drain_told AND NOT l.draining
	UNION ALL
	SELECT 'blocked_group',
		format('The blocked_group row for group %s is invalid: reason = %s, dead_job = %s, '
			'dead_group_seq = %s.',
		h.group_id, h.reason, coalesce(h.dead_job::text, 'NULL'),
		coalesce(h.dead_group_seq::text, 'NULL'))
	FROM jobq_internal.blocked_group h
	WHERE h.reason NOT IN ('paused', 'blocked')
		OR h.reason = 'blocked' AND (h.dead_job IS NULL OR h.dead_group_seq IS NULL)
		OR h.reason = 'paused' AND (h.dead_job IS NOT NULL OR h.dead_group_seq IS NOT NULL)
	UNION ALL
	-- If a ticket is marked as paused but its group is not, nothing will ever resume the group.
	SELECT 'blocked_group',
		format('Group %s ("%s") is stuck: it is not paused, but its ticket is marked as paused.',
		h.group_id, g.group_key)
	FROM jobq_internal.blocked_group h
		JOIN jobq_internal.job_group g ON g.id = h.group_id
		LEFT JOIN jobq_internal.group_setting s ON s.queue_id = g.queue_id
			AND s.group_key = g.group_key
	WHERE h.reason = 'paused' AND s.paused IS DISTINCT FROM true
	UNION ALL
	SELECT 'blocked_group', format('Group %s is blocked by job %s, which is not dead.',
		h.group_id, h.dead_job)
	FROM jobq_internal.blocked_group h
		JOIN jobq_internal.job j ON j.id = h.dead_job AND j.queue_id = h.queue_id
	UNION ALL
	-- The dead job that is blocking a group must precede all jobs in the backlog.
	SELECT 'group_backlog_order',
		format('Group %s is blocked at group_seq %s, but its backlog begins at %s.',
		h.group_id, h.dead_group_seq, b.first)
	FROM jobq_internal.blocked_group h
		JOIN backlog b ON b.group_id = h.group_id
	WHERE h.dead_group_seq >= b.first
	UNION ALL
	SELECT 'delayed_group',
		CASE WHEN j.group_key IS NULL
			THEN format('Delayed job %s has no group key, but its ticket is marked as grouped.',
				j.id)
		ELSE format('Delayed job %s belongs to group "%s", but its ticket is marked as ungrouped.',
			j.id, j.group_key) END
	FROM jobq_internal.delayed d
		JOIN jobq_internal.job j ON j.id = d.job_id
	WHERE (d.group_id IS NOT NULL) <> (j.group_key IS NOT NULL)
	UNION ALL
	SELECT 'job_outside_group',
		format('Job %s belongs to group "%s", but has an ungrouped ticket or lease.',
		j.id, j.group_key)
	FROM jobq_internal.job j
		JOIN (
			SELECT CASE r.lane WHEN 1 THEN r.seq ELSE r.job_id END AS job_id
			FROM jobq_internal.ready r WHERE r.group_id IS NULL
			UNION ALL
			SELECT s.job_id FROM job_state s
			WHERE s.kind = 'lease'
				AND NOT EXISTS (SELECT FROM leased l WHERE l.job_id = s.job_id)) t
			ON t.job_id = j.id
	WHERE j.group_key IS NOT NULL
	UNION ALL
	SELECT 'lease_deadline', format('Lease %s expires at %s, after its deadline %s.',
		l.token, l.lease_until, l.deadline)
	FROM jobq_internal.lease l
	WHERE l.lease_until > l.deadline
	UNION ALL
	-- free_attempts cannot exceed the number of finished attempts. For an active job, the attempt
	-- number includes the running attempt, so subtract one.
	SELECT 'attempt',
		format('Job %s has free_attempts = %s, but its %s row shows only %s finished attempts.',
		j.id, coalesce(j.free_attempts, 0), s.kind, s.attempt - (s.kind = 'lease')::int)
	FROM job_state s
		JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE s.attempt - (s.kind = 'lease')::int < coalesce(j.free_attempts, 0)
	UNION ALL
	-- A failure must belong to a live job and an attempt that has started. There is no lower bound,
	-- because failures from before a redrive are numbered 0 and below.
	SELECT 'failure', format('A failure is recorded for attempt %s of job %s, which %s.',
		f.attempt, f.job_id,
		CASE WHEN j.id IS NULL THEN 'has finished or does not exist'
			ELSE format('is only on attempt %s', s.attempt) END)
	FROM jobq_internal.failure f
		LEFT JOIN jobq_internal.job j ON j.id = f.job_id
		LEFT JOIN job_state s ON s.job_id = f.job_id
	WHERE j.id IS NULL OR f.attempt > s.attempt
	UNION ALL
	-- If a failed attempt records a token or a worker, it must also record a start time.
	SELECT f.kind,
		format('Attempt %s of job %s records a lease (token %s, worker %s), but no start time.',
		f.attempt, f.id, coalesce(f.token::text, 'NULL'), coalesce(f.worker, 'NULL'))
	FROM (
		SELECT 'failure' AS kind, f.job_id AS id, f.attempt, f.token, f.started, f.worker
		FROM jobq_internal.failure f
		UNION ALL
		SELECT 'dead_letter', d.id, d.attempt, d.token, d.started, d.worker
		FROM jobq_internal.dead_letter d) f
	WHERE f.started IS NULL AND (f.token IS NOT NULL OR f.worker IS NOT NULL)
	UNION ALL
	SELECT 'failure',
		format('There are %s failure records for attempt %s of job %s.',
			count(*), f.attempt, f.job_id)
	FROM jobq_internal.failure f
	GROUP BY f.job_id, f.attempt
	HAVING count(*) > 1
	UNION ALL
	SELECT 'step',
		format('Job %s %s step row (kind "%s", name "%s").', p.job_id,
		CASE WHEN j.id IS NULL THEN 'has finished or does not exist, but still has a'
			ELSE 'has an invalid' END,
		p.kind, p.name)
	FROM jobq_internal.step p
		LEFT JOIN jobq_internal.job j ON j.id = p.job_id
	-- A signal that races with the job finishing can leave orphaned rows behind temporarily.
	WHERE (j.id IS NULL AND p.kind NOT IN ('i', 'k', 'm', 'w'))
		OR p.kind NOT IN ('p', 's', 'a', 'i', 'm', 'k', 'w', 'c', 'l')
		OR (p.kind IN ('c', 'i', 'p')) <> (p.name = '')
		OR (p.kind IN ('a', 'c', 'l', 'p') AND p.value IS NULL)
		OR (p.kind IN ('a', 'c') AND jsonb_typeof(p.value) <> 'number')
		OR (p.kind = 'l' AND p.name IS DISTINCT FROM lpad(p.value ->> 'last_line', 19, '0'))
		OR (p.kind <> 'w' AND num_nonnulls(p.until, p.outcome, p.names) > 0)
		OR (p.kind = 'w'
			AND (num_nulls(p.started, p.until, p.names) > 0 OR p.outcome NOT IN ('s', 't')))
		OR (p.kind = 'm') <> (p.signal IS NOT NULL AND p.name ~ '^[0-9]{12}$')
		OR (p.kind NOT IN ('i', 'm') AND p.wait IS NOT NULL)
	UNION ALL
	-- A wait that was resolved by a signal must have consumed exactly one signal. Other waits must
	-- not have consumed any.
	SELECT 'step',
		format('The wait step "%s" in job %s consumed %s signals, but should have consumed %s.',
		coalesce(p.wait, p.name), p.job_id, count(p.wait), count(p.outcome))
	FROM jobq_internal.step p
		JOIN jobq_internal.job j ON j.id = p.job_id
	WHERE p.kind = 'w' AND p.outcome = 's' OR p.kind = 'm' AND p.wait IS NOT NULL
	GROUP BY p.job_id, coalesce(p.wait, p.name)
	HAVING count(p.outcome) <> count(p.wait)
	UNION ALL
	-- Unless it is in await(), a suspended job must be waiting for a signal that hasn't arrived.
	SELECT 'suspended', format('Job %s is suspended, but is not waiting for a signal.', u.job_id)
	FROM (
		SELECT d.job_id, d.visible_at AS until FROM jobq_internal.delayed d
		WHERE d.suspended AND d.visible_at < 'infinity'
		UNION ALL
		SELECT n.job_id, n.not_before FROM jobq_internal.group_backlog n WHERE n.suspended) u
	WHERE u.until = 'infinity' OR NOT EXISTS (
		SELECT FROM jobq_internal.step i
			JOIN jobq_internal.step w ON w.job_id = i.job_id AND w.kind = 'w' AND w.name = i.wait
		WHERE i.job_id = u.job_id AND i.kind = 'i' AND w.outcome IS NULL AND NOT EXISTS (
			SELECT FROM jobq_internal.step m
			WHERE m.job_id = w.job_id AND m.kind = 'm' AND m.wait IS NULL
				AND m.signal = ANY (w.names) AND m.at <= w.until))
	UNION ALL
	SELECT 'missing_queue',
		format('Queue %s does not exist, but is referenced by %s.', u.queue_id,
		concat_ws(' ', u.kind, u.id))
	FROM (
		SELECT 'job' AS kind, j.id, j.queue_id FROM jobq_internal.job j
		UNION ALL
		SELECT 'the ' || s.kind || ' row for job', s.job_id, s.queue_id
		FROM job_state s WHERE s.kind <> 'group_backlog'
		UNION ALL
		SELECT 'group', g.id, g.queue_id FROM jobq_internal.job_group g
		UNION ALL
		SELECT DISTINCT 'a group_setting row', NULL::bigint, s.queue_id
		FROM jobq_internal.group_setting s
		UNION ALL
		SELECT DISTINCT 'a group_rate row', NULL::bigint, r.queue_id
		FROM jobq_internal.group_rate r
		UNION ALL
		SELECT DISTINCT 'a cool_down row', NULL::bigint, w.queue_id FROM jobq_internal.cool_down w
		UNION ALL
		SELECT 'the unique key reservation for job', w.job_id, w.queue_id
		FROM jobq_internal.unique_window w
		UNION ALL
		SELECT DISTINCT 'a queue_acl row', NULL::bigint, a.queue_id
		FROM jobq_internal.queue_acl a
		UNION ALL
		SELECT 'a pause row', NULL::bigint, p.queue_id FROM jobq_internal.pause p
		UNION ALL
		SELECT 'the dead_letter_queue setting of queue', q.id, q.dead_letter_queue
		FROM jobq_internal.queue q WHERE q.dead_letter_queue IS NOT NULL) u
		LEFT JOIN jobq_internal.queue q ON q.id = u.queue_id
	WHERE q.id IS NULL
	UNION ALL
	-- A leftover pause row could make the next pause show the wrong role and reason.
	SELECT 'pause',
		format('%s %s is not paused, but has a leftover pause record (paused by %s at %s).',
		coalesce('Group "' || nullif(p.group_key, '') || '" in queue', 'Queue'), q.id,
		p.paused_by, p.since)
	FROM jobq_internal.pause p
		JOIN jobq_internal.queue q ON q.id = p.queue_id
	WHERE CASE WHEN p.group_key = '' THEN NOT q.paused
		ELSE NOT EXISTS (SELECT FROM jobq_internal.group_setting s
			WHERE s.queue_id = p.queue_id AND s.group_key = p.group_key AND s.paused) END
	UNION ALL
	-- A job must be pending if and only if it is waiting for a dependency or for an outdated job
	-- with its unique key. Skip tickets locked by another transaction, which the scheduler will
	-- recheck later.
	SELECT 'pending_without_dependency',
		format('Job %s is pending, but has no dependency.', s.job_id)
	FROM waiter s
		LEFT JOIN awaited a ON a.job_id = s.job_id
	WHERE a.job_id IS NULL
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = s.job_id AND u.dependent)
		AND NOT EXISTS (SELECT FROM behind_outgoing b WHERE b.job_id = s.job_id)
		AND NOT EXISTS (SELECT FROM jobq_internal.delayed d WHERE d.job_id = s.job_id
			AND d.xmax <> '0')
	UNION ALL
	SELECT 'dependency_not_pending', format('Job %s is waiting for job %s, but is not pending.',
		a.job_id, a.on_job)
	FROM awaited a
		JOIN jobq_internal.job j ON j.id = a.job_id
		LEFT JOIN waiter s ON s.job_id = a.job_id
	WHERE s.job_id IS NULL
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = a.job_id AND u.dependent)
	UNION ALL
	SELECT 'dependency_without_job',
		format('Job %s no longer exists, but its dependency on job %s remains.',
		d.job_id, d.on_job)
	FROM jobq_internal.dependency d
		LEFT JOIN jobq_internal.job j ON j.id = d.job_id
	WHERE j.id IS NULL
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = d.job_id AND u.dependent)
	UNION ALL
	-- dependency.ended must be consistent with the job's after_dead policy.
	SELECT 'dependency_ended',
		format('Job %s depends on job %s, but the dependency has an invalid outcome code "%s" '
			'(after_dead = %s).',
		d.job_id, d.on_job, d.ended, coalesce(j.after_dead::text, 'NULL'))
	FROM jobq_internal.dependency d
		JOIN jobq_internal.job j ON j.id = d.job_id
	WHERE d.ended IS NOT NULL AND (d.on_job = d.job_id
		OR CASE WHEN d.ended IN ('d', 'x', 'e', 'r') THEN coalesce(j.after_dead, 'w') = 'w'
			WHEN d.ended IN ('D', 'X', 'E', 'R') THEN j.after_dead IS DISTINCT FROM 'w'
			ELSE true END)
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = d.job_id AND u.dependent)
	UNION ALL
	-- A job must not be left waiting for a dependency that has already finished, since nothing
	-- would ever wake it.
	SELECT 'dependency_unresolved', format('Job %s is still waiting for job %s, which %s.',
		a.job_id, a.on_job, coalesce(e.state, 'does not exist'))
	FROM awaited a
		LEFT JOIN jobq_internal.job j ON j.id = a.on_job
		LEFT JOIN (
			SELECT h.id, 'has completed' AS state FROM jobq_internal.history h
			WHERE h.state = 'c') e
			ON e.id = a.on_job
	WHERE j.id IS NULL AND (a.ended IS NULL OR e.id IS NOT NULL)
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = a.on_job AND NOT u.dependent)
		AND NOT EXISTS (SELECT FROM unresolved u WHERE u.job_id = a.job_id AND u.dependent)
	UNION ALL
	-- Every dependency needs a member row, which keeps its outcome from being deleted too early.
	SELECT 'member',
		format('Job %s depends on job %s, but the matching jobq_internal.member row is missing.',
		d.job_id, d.on_job)
	FROM jobq_internal.dependency d
		JOIN jobq_internal.job j ON j.id = d.job_id
		LEFT JOIN jobq_internal.member m ON m.batch = d.job_id AND m.job_id = d.on_job
	WHERE m.batch IS NULL AND d.on_job <> d.job_id
	UNION ALL
	-- Completion is final, so a live job cannot have a "completed" outcome.
	SELECT 'outcome',
		CASE WHEN o.state = 'c'
			THEN format('Job %s has not finished, but its outcome is recorded as completed.',
				o.job_id)
		ELSE format('Job %s has an unrecognized outcome code "%s".', o.job_id, o.state) END
	FROM jobq_internal.outcome o
		LEFT JOIN jobq_internal.job j ON j.id = o.job_id
	WHERE o.state NOT IN ('c', 'x', 'e', 'd', 'r') OR o.state = 'c' AND j.id IS NOT NULL
	UNION ALL
	SELECT 'after_dead',
		CASE WHEN j.after_dead IS NULL
			THEN format('Job %s is waiting for other jobs, but has no after_dead policy.', j.id)
		ELSE format('Job %s has an unrecognized after_dead policy "%s".', j.id, j.after_dead) END
	FROM jobq_internal.job j
		LEFT JOIN waiter s ON s.job_id = j.id
	WHERE j.after_dead NOT IN ('w', 'c', 'r') OR s.job_id IS NOT NULL AND j.after_dead IS NULL
		AND (j.unique_key IS NULL OR EXISTS (SELECT FROM awaited a WHERE a.job_id = j.id))
	UNION ALL
	SELECT 'unique_key', format('Unique key "%s" in queue %s is held by %s jobs.',
		h.unique_key, h.queue_id, count(*))
	FROM (SELECT j.queue_id, j.unique_key FROM jobq_internal.job j WHERE j.outdated IS NOT TRUE
		UNION ALL
		SELECT d.queue_id, d.unique_key FROM jobq_internal.dead_letter d WHERE NOT d.outdated) h
	WHERE h.unique_key IS NOT NULL
	GROUP BY h.queue_id, h.unique_key
	HAVING count(*) > 1
	UNION ALL
	SELECT 'unique_key',
		format('Job %s should be pending until job %s, which has the same '
		'unique key, stops running.',
		b.job_id, b.leaving)
	FROM behind_outgoing b
	WHERE NOT EXISTS (SELECT FROM waiter s WHERE s.job_id = b.job_id)
	UNION ALL
	SELECT 'outdated',
		format('Job %s is marked as outdated, but %s.', j.id,
		CASE WHEN j.unique_key IS NULL THEN 'has no unique key' ELSE 'is not active' END)
	FROM job_state s
		JOIN jobq_internal.job j ON j.id = s.job_id
	WHERE j.outdated AND (s.kind <> 'lease' OR j.unique_key IS NULL)
	UNION ALL
	SELECT 'outdated',
		format('Dead job %s is marked as outdated, but is still blocking its group.', d.id)
	FROM jobq_internal.blocked_group b
		JOIN jobq_internal.dead_letter d ON d.id = b.dead_job
	WHERE d.outdated
	UNION ALL
	SELECT 'unique_window',
		format('Unique key "%s" in queue %s is reserved for both job %s and job %s.',
		w.unique_key, w.queue_id, w.job_id, v.job_id)
	FROM jobq_internal.unique_window w
		JOIN jobq_internal.unique_window v ON v.queue_id = w.queue_id
			AND v.unique_key = w.unique_key
	WHERE w.job_id < v.job_id AND w.since < v.until AND v.since < w.until
	UNION ALL
	SELECT 'dead_letter_loop',
		format('Queue %s is part of a cycle of dead-letter queues.', c.start)
	FROM dead_letter_chain c
	WHERE c.id = c.start
	UNION ALL
	-- No stored ID may be ahead of the sequence, or it could be allocated a second time.
	SELECT 'id_sequence',
		format('Table %s contains ID %s, which is beyond the last allocated block (%s) of '
			'job_block_seq.',
		m.kind, m.highest, b.block)
	FROM (
		SELECT 'job' AS kind, (SELECT max(j.id) FROM jobq_internal.job j) AS highest
		UNION ALL
		SELECT 'ready', (SELECT max(r.seq) FROM jobq_internal.ready r)
		UNION ALL
		SELECT 'group', (SELECT max(g.id) FROM jobq_internal.job_group g)
		UNION ALL
		SELECT 'group_backlog',
			(SELECT max(greatest(n.group_seq % (1::bigint << 45), n.version))
				FROM jobq_internal.group_backlog n)
		UNION ALL
		SELECT 'blocked_group', (SELECT max(h.dead_group_seq) FROM jobq_internal.blocked_group h)
		UNION ALL
		SELECT 'group_use', (SELECT max(u.version) FROM jobq_internal.group_use u)
		UNION ALL
		SELECT 'lease', (SELECT max(l.group_seqs[cardinality(l.group_seqs)] % (1::bigint << 45))
			FROM jobq_internal.lease l)
		UNION ALL
		SELECT 'dependency', (SELECT max(d.on_job) FROM jobq_internal.dependency d)
		UNION ALL
		SELECT 'member', (SELECT max(m.job_id) FROM jobq_internal.member m)
		UNION ALL
		SELECT 'outcome', (SELECT max(o.job_id) FROM jobq_internal.outcome o)
		UNION ALL
		SELECT 'dead_letter', (SELECT max(d.id) FROM jobq_internal.dead_letter d)
		UNION ALL
		SELECT 'history', (SELECT max(h.id) FROM jobq_internal.history h)) m
		CROSS JOIN last_block b
	WHERE m.highest >> 8 > b.block
	UNION ALL
	SELECT 'token_sequence',
		format('Table %s contains token %s, which is beyond the last allocated token (generation '
			'%s, block %s).', l.kind, l.token, g.last_value, t.last_value)
	FROM (
		SELECT 'lease' AS kind, h.token FROM jobq_internal.lease h
		UNION ALL
		SELECT 'job', max(j.left_token) FROM jobq_internal.job j
		UNION ALL
		SELECT 'step', p.token FROM jobq_internal.step p) l
		CROSS JOIN jobq_internal.token_generation g
		CROSS JOIN jobq_internal.token_block_seq t
	WHERE l.token >= (g.last_value << 40) + (t.last_value + 1) * 16384
	UNION ALL
	SELECT 'counters',
		format('Queue %s has ready %s, delayed %s, suspended %s, pending %s, active %s, dead %s, '
		'but its counters are %s, %s, %s, %s, %s, %s.',
		t.queue_id, t.ready, t.delayed, t.suspended, t.pending, t.active, t.dead,
		(c.c).ready, (c.c).delayed, (c.c).suspended, (c.c).pending, (c.c).active, (c.c).dead)
	FROM counts c
		JOIN true_counts t ON t.queue_id = c.queue_id
	WHERE (c.c).exact
		AND ((c.c).ready, (c.c).delayed, (c.c).suspended, (c.c).pending, (c.c).active, (c.c).dead)
			IS DISTINCT FROM (t.ready, t.delayed, t.suspended, t.pending, t.active, t.dead)
		-- The aggregate reads every queue's counters before age() fetches the next XID.
		AND (SELECT age(max(a.next_xid)::xid) FROM counts a) = 0;
END;
COMMENT ON FUNCTION jobq.verify IS
'Checks jobq''s data for corruption. Returns one row per inconsistency, where `rule` names the
failed check and `detail` locates the problem. A healthy database returns no rows.

It reads all jobq tables in one snapshot, so it is safe to call while jobs are running. Counters are
checked only if this is the transaction''s first statement and no other transaction writes
meanwhile. If your transaction has changed a group, commit before calling it.';
