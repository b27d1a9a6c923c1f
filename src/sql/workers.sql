-- The functions that manage workers, and the view workers.

CREATE FUNCTION jobq.report_worker(worker text, queues text[], slots int[] DEFAULT NULL,
	library text DEFAULT NULL, version text DEFAULT NULL, uptime interval DEFAULT NULL,
	stopped boolean DEFAULT false)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_report_worker';
COMMENT ON FUNCTION jobq.report_worker IS
'Tells the view workers that a worker is alive, also if it has no job. The libraries do this for
you. A worker of your own calls it every 10 to 30 seconds. The result is true if the view shows the
worker now.

Arguments:
- worker: the name that it gives to dequeue()
- queues: up to 10,000 names and patterns, as in dequeue_any(). The view shows 128 queues of a
  worker, and leaves out those that do not exist or whose jobs you may not take
- slots: for each of these names, how many jobs the worker runs at a time
- library, version: its library, and the version of its application; cut to 64 bytes
- uptime: how long it has been running
- stopped: true in its last call, which removes the worker from the view

The report is kept in shared memory for an hour, or longer if the worker still has leases and there
is room. A rollback does not undo it. Only the same role can change it. The setting jobq.max_workers
limits the number of reports.

Errors: 22023 if the arrays differ in length, 22004 if `stopped` is NULL.';

CREATE FUNCTION jobq.drain_worker(worker text, step int DEFAULT 5, pause interval DEFAULT '1 s')
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drain_worker';
COMMENT ON FUNCTION jobq.drain_worker IS
'Gives a worker no more jobs, and asks it to release its groups step by step. Returns how many group
leases it still has. Repeat the call until it returns 0. Until then, each call continues the same
drain.

The call marks `step` (1 .. 10,000) of these leases; the view groups shows them as `migrating`.
After every `pause` (1 ms .. 30 days) the scheduler marks more, so that at most `step` are marked at
a time. It continues until the worker has none left.

The worker gets `drain` from extend(). When it then completes its current job, the lease ends, and
other workers can take the group. No attempt is counted for the remaining jobs. A worker that never
calls extend() first finishes all jobs of its lease. Jobs without a group are not taken away.

From the commit on, dequeue() returns no jobs to this worker, and a NOTICE says why. Only a
dequeue() that is already taking jobs at that moment still returns them. If the worker is waiting in
dequeue(), the call returns. Later calls wait as long as their argument `wait` says.

The worker gets jobs again after undrain_worker(), or in a session that began after the drain. So a
new process can use the old name.';

CREATE FUNCTION jobq.undrain_worker(worker text)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_undrain_worker';
COMMENT ON FUNCTION jobq.undrain_worker IS
'Lets a worker get jobs again after drain_worker(). It keeps the groups that it was not yet asked to
release. The result is false if the worker was not drained.';

CREATE FUNCTION jobq.end_leases(worker text, queue text DEFAULT '*')
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_end_leases';
COMMENT ON FUNCTION jobq.end_leases IS
'Ends the leases of a worker as if they had expired, so that other workers can take its jobs. Use it
for a worker that has stopped responding while its leases last for hours. The result is the number
of its jobs. For each of them this is a crash.

- `worker => ''''` means all workers that gave no name.
- `queue => ''*''` means all queues on which the caller has `manage`.
- A worker that is alive after all can still complete a job, until another worker takes it.
- The call ends at most 1,000 leases. It leaves out those of handlers, and those that another
  transaction has locked, because their jobs are about to end.

Errors: 42501 without `manage` on `queue`.';

-- Returns the leases that the current user can see, and the number of live jobs of each.
CREATE FUNCTION jobq_internal.lease_counts(silent boolean)
	RETURNS TABLE (queue_id int, worker text, started timestamptz, lease_until timestamptz,
		draining boolean, jobs int, last_heartbeat timestamptz)
	LANGUAGE C STABLE ROWS 20 AS 'MODULE_PATHNAME', 'jobq_lease_counts';
COMMENT ON FUNCTION jobq_internal.lease_counts(boolean) IS
'Internal: returns the leases of the queues whose jobs the current user can read, the number of
unfinished jobs in each, and the last heartbeat of its worker. silent: only leases whose workers
have sent no heartbeat for long. For the view workers and for problems().';

CREATE FUNCTION jobq_internal.reported_workers()
	RETURNS TABLE (queue_id int, worker text, slots int, total_slots int, library text,
		version text, started timestamptz, last_heartbeat timestamptz, silent_after interval)
	LANGUAGE C STABLE ROWS 20 AS 'MODULE_PATHNAME', 'jobq_reported_workers';
COMMENT ON FUNCTION jobq_internal.reported_workers IS
'Internal: returns the reports of workers, and the executors, for each queue whose jobs the current
user can read. For the view workers.';

-- Two roles can report the same name for a queue. The later report counts. A worker that does not
-- report itself may extend a long lease seldom, so only problems() can tell whether it is silent.
CREATE VIEW jobq.workers WITH (security_barrier) AS
WITH l AS (
	SELECT queue_id, worker, count(*) AS leases, sum(jobs) AS jobs,
		min(started) AS oldest_started, min(lease_until) AS lease_until,
		count(*) FILTER (WHERE lease_until < jobq.clock()) AS expired,
		count(*) FILTER (WHERE draining) AS draining, max(last_heartbeat) AS last_heartbeat
	FROM jobq_internal.lease_counts(false)
	WHERE jobs > 0
	GROUP BY queue_id, worker
)
SELECT worker,
	q.name AS queue,
	CASE
		WHEN greatest(l.last_heartbeat, r.last_heartbeat) < jobq.clock() - r.silent_after
			THEN 'silent'
		WHEN d.requested >= coalesce(r.started, l.oldest_started, '-infinity') THEN 'draining'
		WHEN l.jobs > 0 THEN 'busy'
		ELSE 'idle'
	END AS state,
	coalesce(l.jobs, 0) AS jobs,
	r.slots,
	greatest(l.last_heartbeat, r.last_heartbeat) AS last_heartbeat_at,
	l.oldest_started AS oldest_started_at,
	coalesce(l.leases, 0) AS leases,
	l.lease_until AS lease_expires_at,
	coalesce(l.expired, 0) AS expired,
	coalesce(l.draining, 0) AS draining,
	r.total_slots,
	r.library,
	r.version,
	r.started AS started_at
FROM l
	FULL JOIN (
		SELECT DISTINCT ON (queue_id, worker) r.*
		FROM jobq_internal.reported_workers() r LEFT JOIN l USING (queue_id, worker)
		WHERE r.last_heartbeat > least(jobq.clock(), l.oldest_started) - interval '1 hour'
		ORDER BY queue_id, worker, r.last_heartbeat DESC
	) r USING (queue_id, worker)
	LEFT JOIN jobq_internal.queue q ON q.id = queue_id
	LEFT JOIN (SELECT worker AS name, requested FROM jobq_internal.draining_worker) d
		ON d.name = worker;
COMMENT ON VIEW jobq.workers IS
'Shows one row per worker and queue: the workers that have leases, those that have called
report_worker() in the last hour, and the executors.

`slots`, total_slots, `library`, `version` and started_at are NULL unless the worker has reported
them.';
COMMENT ON COLUMN jobq.workers.worker IS
'The name given to dequeue(). NULL stands for all workers without a name.';
COMMENT ON COLUMN jobq.workers.lease_expires_at IS 'End of the lease that ends first.';
COMMENT ON COLUMN jobq.workers.expired IS
'Leases that have expired but whose jobs have not been returned yet.';
COMMENT ON COLUMN jobq.workers.draining IS 'Leases on groups that the worker is asked to release.';
COMMENT ON COLUMN jobq.workers.last_heartbeat_at IS
'When the worker last reported itself, or took or extended a lease. For an executor, this is now.
NULL if the leases do not show it: if a worker asks for another length than the group has, or its
run timeout is near.';
COMMENT ON COLUMN jobq.workers.state IS
'- busy: It has jobs of this queue.
- idle: It has none.
- draining: drain_worker() keeps it from getting jobs.
- silent: It has reported itself before, but has sent no heartbeat for 45 seconds, or for 15 seconds
  if it has let a lease expire.';
COMMENT ON COLUMN jobq.workers.slots IS
'How many jobs of this queue it can run at a time. The queues of a pattern share their slots.';
COMMENT ON COLUMN jobq.workers.total_slots IS 'The slots of all its queues together.';
COMMENT ON COLUMN jobq.workers.version IS 'The version of its application.';
COMMENT ON COLUMN jobq.workers.leases IS
'The number of its leases. A lease counts as long as one of its jobs is unfinished.';
COMMENT ON COLUMN jobq.workers.jobs IS
'The unfinished jobs in them. This includes prefetched jobs, so it can be above `slots`.';
COMMENT ON COLUMN jobq.workers.oldest_started_at IS 'When the oldest lease started.';
COMMENT ON COLUMN jobq.workers.started_at IS 'When the worker was started.';
