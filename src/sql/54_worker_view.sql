-- The view of workers. ALTER EXTENSION UPDATE replaces that of version 0.1.0.

-- Returns the leases that the current user can see, and the number of live jobs of each.
CREATE FUNCTION jobq._lease_counts(silent boolean)
	RETURNS TABLE (queue_id int, worker text, started timestamptz, lease_until timestamptz,
		draining boolean, jobs int, last_heartbeat timestamptz)
	LANGUAGE C STABLE ROWS 20 AS 'MODULE_PATHNAME', 'jobq_lease_counts';
REVOKE ALL ON FUNCTION jobq._lease_counts(boolean) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION jobq._lease_counts(boolean) TO pg_monitor;
COMMENT ON FUNCTION jobq._lease_counts(boolean) IS
'Returns the leases of the queues whose jobs the current user can read, the number of unfinished
jobs in each, and when its worker was last heard. silent: only leases that their workers have not
extended for long. For the view workers and for problems().';

CREATE OR REPLACE VIEW jobq.workers WITH (security_barrier) AS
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
COMMENT ON COLUMN jobq.workers.last_heartbeat IS
'When the worker last took or extended a lease. A running handler counts as heard now. NULL if this
is not known, because the lease of a group has an unusual length.';

-- That of version 0.1.0. Only its view workers has used it.
DROP FUNCTION IF EXISTS jobq._lease_counts();
