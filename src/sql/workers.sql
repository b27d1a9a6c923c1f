-- The functions that manage workers, and the view workers.

CREATE FUNCTION jobq.report_worker(worker text, queues text[], slots int[] DEFAULT NULL,
	library text DEFAULT NULL, version text DEFAULT NULL, uptime interval DEFAULT NULL,
	stopped boolean DEFAULT false)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_report_worker';
COMMENT ON FUNCTION jobq.report_worker IS
'Tells the view workers that a worker is alive, also if it has no job. Call it every 10 to 30
seconds. Returns true if the view shows the worker now. A rollback does not undo the call.
- worker: the name that it gives to dequeue
- queues: up to 10000 names and patterns, as in dequeue_any. The view shows 128 queues of a worker,
  and leaves out those that do not exist or whose jobs the user may not take
- slots: for each of these names, how many jobs the worker runs at a time
- library, version: its library, and the version of its application; cut to 64 bytes
- uptime: how long it has been running
- stopped: true in its last call, which removes the worker from the view
Errors: 22023 if a value is out of range or the arrays differ in length, 22004 if worker, queues or
stopped is NULL.';

CREATE FUNCTION jobq.drain_worker(worker text, step int DEFAULT 5, pause interval DEFAULT '1 s')
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drain_worker';
COMMENT ON FUNCTION jobq.drain_worker IS
'Gives a worker no more jobs, and asks it to release its groups step by step. Returns how many group
leases it still has. Repeat the call until it returns 0.
At most step (1 .. 10000) leases are marked at a time, and the scheduler marks more after every
pause (1 ms .. 30 days) until the worker has none left. The worker gets drain from extend. When it
then completes its current job, the lease ends, and no attempt is counted for the remaining jobs. A
worker that never calls extend first finishes all jobs of its lease. Jobs without a group are not
taken away.
The worker gets jobs again after undrain_worker, or in a session that began after this call.
Errors: 22023 if a value is out of range, 22004 if worker is NULL.';

CREATE FUNCTION jobq.undrain_worker(worker text)
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_undrain_worker';
COMMENT ON FUNCTION jobq.undrain_worker IS
'Lets a worker get jobs again after drain_worker. It keeps the groups that it was not yet asked to
release. Returns false if the worker was not drained.
Errors: 22023 if worker is empty or too long, 22004 if it is NULL.';

CREATE FUNCTION jobq.end_leases(worker text, queue text DEFAULT '*')
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_end_leases';
COMMENT ON FUNCTION jobq.end_leases IS
'Ends the leases of a worker as if they had expired, so that other workers can take its jobs.
Returns how many jobs there were.
- worker: an empty text stands for all workers that gave no name
- queue: * stands for all queues that you manage
Ends at most 1,000 leases. Leaves out those of handlers, and those that another transaction has
locked.
Errors: 22004 if an argument is NULL.';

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
SELECT worker,
	q.name AS queue,
	coalesce(l.leases, 0) AS leases,
	coalesce(l.jobs, 0) AS jobs,
	l.oldest_started AS oldest_started_at,
	l.lease_until AS lease_expires_at,
	coalesce(l.expired, 0) AS expired,
	coalesce(l.draining, 0) AS draining,
	greatest(l.last_heartbeat, r.last_heartbeat) AS last_heartbeat_at,
	CASE
		WHEN greatest(l.last_heartbeat, r.last_heartbeat) < jobq.clock() - r.silent_after
			THEN 'silent'
		WHEN d.requested >= coalesce(r.started, l.oldest_started, '-infinity') THEN 'draining'
		WHEN l.jobs > 0 THEN 'busy'
		ELSE 'idle'
	END AS state,
	r.slots,
	r.total_slots,
	r.library,
	r.version,
	r.started AS started_at
FROM (
		SELECT queue_id, worker, count(*) AS leases, sum(jobs) AS jobs,
			min(started) AS oldest_started, min(lease_until) AS lease_until,
			count(*) FILTER (WHERE lease_until < jobq.clock()) AS expired,
			count(*) FILTER (WHERE draining) AS draining, max(last_heartbeat) AS last_heartbeat
		FROM jobq_internal.lease_counts(false)
		WHERE jobs > 0
		GROUP BY queue_id, worker
	) l
	FULL JOIN (
		SELECT DISTINCT ON (queue_id, worker) *
		FROM jobq_internal.reported_workers()
		ORDER BY queue_id, worker, last_heartbeat DESC
	) r USING (queue_id, worker)
	LEFT JOIN jobq_internal.queue q ON q.id = queue_id
	LEFT JOIN (SELECT worker AS name, requested FROM jobq_internal.draining_worker) d
		ON d.name = worker;
COMMENT ON VIEW jobq.workers IS
'One row per worker and queue: the workers that have leases, those that have called report_worker()
in the last hour, and the executors. A lease counts as long as one of its jobs is unfinished.';
COMMENT ON COLUMN jobq.workers.worker IS
'The name given to dequeue. NULL stands for all workers without a name.';
COMMENT ON COLUMN jobq.workers.lease_expires_at IS 'End of the lease that ends first.';
COMMENT ON COLUMN jobq.workers.expired IS
'Leases that have expired but whose jobs have not been returned yet.';
COMMENT ON COLUMN jobq.workers.draining IS 'Leases on groups that the worker is asked to release.';
COMMENT ON COLUMN jobq.workers.last_heartbeat_at IS
'When the worker last reported itself, or took or extended a lease. For an executor, it is the
current time. NULL if this is not known, because the lease of a group has an unusual length.';
COMMENT ON COLUMN jobq.workers.state IS
'busy: it has jobs of this queue; idle; draining: drain_worker() keeps it from getting jobs; silent:
it has reported itself before, but has sent no heartbeat for 45 seconds, or for 15 seconds if it has
let a lease expire.';
COMMENT ON COLUMN jobq.workers.slots IS
'How many jobs of this queue it can run at a time. The queues of a pattern share their slots. This
column and those after it are NULL unless the worker has reported them.';
COMMENT ON COLUMN jobq.workers.total_slots IS 'The slots of all its queues together.';
COMMENT ON COLUMN jobq.workers.version IS 'The version of its application.';
