-- The functions that manage workers, and the view workers.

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

CREATE FUNCTION jobq.end_leases(worker text, queue text DEFAULT NULL)
	RETURNS bigint LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_end_leases';
COMMENT ON FUNCTION jobq.end_leases IS
'Ends the leases of a worker as if they had expired, so that other workers can take its jobs.
Returns how many jobs there were.
- worker: NULL: all workers that gave no name
- queue: NULL: all queues that you manage
Ends at most 1,000 leases. Leaves out those of handlers, and those that another transaction has
locked.';

-- Returns the leases that the current user can see, and the number of live jobs of each.
CREATE FUNCTION jobq._lease_counts(silent boolean)
	RETURNS TABLE (queue_id int, worker text, started timestamptz, lease_until timestamptz,
		draining boolean, jobs int, last_heartbeat timestamptz)
	LANGUAGE C STABLE ROWS 20 AS 'MODULE_PATHNAME', 'jobq_lease_counts';
COMMENT ON FUNCTION jobq._lease_counts(boolean) IS
'Internal: returns the leases of the queues whose jobs the current user can read, the number of
unfinished jobs in each, and the last heartbeat of its worker. silent: only leases that their
workers have not extended for long. For the view workers and for problems().';

CREATE VIEW jobq.workers WITH (security_barrier) AS
SELECT l.worker,
	q.name AS queue,
	count(*) AS leases,
	sum(l.jobs) AS jobs,
	min(l.started) AS oldest_started,
	min(l.lease_until) AS lease_until,
	count(*) FILTER (WHERE l.lease_until < jobq.clock()) AS expired,
	count(*) FILTER (WHERE l.draining) AS draining,
	max(l.last_heartbeat) AS last_heartbeat
FROM jobq._lease_counts(false) l
	LEFT JOIN jobq.queue q ON q.id = l.queue_id
WHERE l.jobs > 0
GROUP BY l.worker, q.name;
COMMENT ON VIEW jobq.workers IS
'Leases by worker and queue, including those on groups. A lease counts as long as one of its jobs is
unfinished.';
COMMENT ON COLUMN jobq.workers.worker IS
'The name given to dequeue. NULL stands for all workers without a name.';
COMMENT ON COLUMN jobq.workers.lease_until IS 'End of the lease that ends first.';
COMMENT ON COLUMN jobq.workers.expired IS
'Leases that have expired but whose jobs have not been returned yet.';
COMMENT ON COLUMN jobq.workers.draining IS 'Leases on groups that the worker is asked to release.';
COMMENT ON COLUMN jobq.workers.last_heartbeat IS
'When the worker last took or extended a lease. For a running handler, it is the current time. NULL
if this is not known, because the lease of a group has an unusual length.';
