-- Metrics and events for monitoring systems. These functions read only shared memory and a bounded
-- number of rows.

CREATE FUNCTION jobq.metrics()
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_metrics';
COMMENT ON FUNCTION jobq.metrics IS
'Returns all metrics for this database in Prometheus text format. Its cost depends on the number
of queues, not jobs. Members of pg_monitor can call it.';

CREATE FUNCTION jobq.metric_values()
	RETURNS TABLE (name text, queue text, le float8, value float8, kind text, severity text)
	LANGUAGE C ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_metric_values';
COMMENT ON FUNCTION jobq.metric_values IS
'Returns the same metrics as metrics(), one row per value. `queue` is NULL for database-wide
metrics. For histogram buckets, `le` is the upper bound in seconds, or `Infinity` for the last
bucket. Otherwise `le` is NULL. `kind` and `severity` are set only for jobq_open_problems.

Any role can call it and sees the queues on which it has a privilege. Database-wide rows require
permission to call metrics().';

CREATE FUNCTION jobq._queue_flow(hours boolean DEFAULT false, only_queue text DEFAULT NULL)
	RETURNS TABLE (queue text, began_at timestamptz, enqueued bigint[], completed bigint[],
		failed bigint[], dead bigint[], expired_leases bigint[], ready bigint[],
		wait_p50 real[], wait_p95 real[], run_p50 real[], run_p95 real[],
		first_counted_at timestamptz, versions text[], deployed_at timestamptz[])
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_queue_flow';
COMMENT ON FUNCTION jobq._queue_flow IS
'Internal: returns time series for each queue, covering the last 60 minutes, or 48 hours with hours
=> true. Each array has one element per minute or hour, oldest first. The first interval starts at
began_at, and the last is still in progress. only_queue filters the result by name.
- enqueued, completed, failed, dead, expired_leases: Counts per interval, as defined in the queues
  view.
- ready: Ready jobs at the end of the interval.
- wait_p50, wait_p95: Median and 95th percentile wait before a job''s first start, in seconds,
  accurate to 25% or 0.125 ms.
- run_p50, run_p95: The same percentiles for the run time of completed jobs.
- first_counted_at: Start of the data. After a server restart, this is later than began_at.
- versions, deployed_at: Up to 8 deploys of any age, oldest first. Empty unless you can see the
  queue''s workers.

Elements are NULL before server startup, and percentiles are NULL for intervals without jobs. All
data comes from shared memory. Errors: 22004 if hours is NULL.';

CREATE FUNCTION jobq._job_stats(queue text DEFAULT NULL, per text DEFAULT 'name',
	period interval DEFAULT '1 hour', max_pages int DEFAULT NULL)
	RETURNS TABLE (queue text, key text, completed bigint, failed bigint, dead bigint,
		cost float8, run_seconds float8, run_p50 float8, run_p95 float8, run_trend float8[],
		sampled bigint, exact boolean, completed_is text, failed_is text, dead_is text,
		run_before float8, run_after float8, last_fast_at timestamptz, first_slow_at timestamptz)
	LANGUAGE C STABLE ROWS 20 AS 'MODULE_PATHNAME', 'jobq_job_stats';
COMMENT ON FUNCTION jobq._job_stats IS
'Internal: returns statistics on recently completed, dead and failed jobs, per queue and key.

Arguments:
- queue: Queue name, or NULL for all queues you can read.
- per: Key to group by: name, group or worker.
- period: How far back to look, 1 second to 100 years. Only retained jobs count.
- max_pages: History pages to read, 1 to 2,000. Any more are sampled. Default: 150.

Columns:
- completed, dead: Job counts.
- failed: Attempts that failed in the period, regardless of the job''s current state. With `per =>
  ''worker''`, each counts toward the worker that it failed on.
- cost: Total cost of completed jobs.
- run_seconds, run_p50, run_p95: Their total, median and 95th percentile run time, in seconds.
- run_trend: Median run time for each of 30 equal intervals, oldest first.
- sampled: Number of jobs read.
- exact: False if the history was sampled. Costs and run times are then estimates, and rare keys may
  be missing.
- completed_is, failed_is, dead_is: The accuracy of each count: `exact`, `about` or `at_least`.
- run_before, run_after: If the median run time has at least doubled, its old and new values.
- last_fast_at, first_slow_at: The times between which that happened.

Errors: 42704 if the queue does not exist; 22023 if per or period is invalid; 22004 if either is
NULL.';

CREATE FUNCTION jobq.events(start_after bigint DEFAULT NULL, queue text DEFAULT NULL,
	max_events int DEFAULT 1000)
	RETURNS TABLE ("position" bigint, at timestamptz, queue text, event text, job_id bigint,
		name text, attempt int, max_attempts int, delay interval, group_key text, error text,
		count bigint, duration interval, result jsonb)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_events';
COMMENT ON FUNCTION jobq.events IS
'Reads published events in order.

Arguments:
- start_after: The `position` of the last event you read. NULL starts at the oldest retained event.
- queue: Restricts the result to one queue. Default: all queues that publish events.
- max_events: Maximum number of events, 1 to 100,000.

In the result, `at` is the commit time and `delay` is the time until the job becomes available.
`name`, group_key and `error` are truncated to 120, 127 and 192 bytes, respectively. In place of a
`result` over 1 kB, you get an object with the key `jobq_omitted`.

If you fall behind or the server restarts, you receive a `lost` event, meaning that up to `count`
events are missing before the next row. `count` is NULL if the number is unknown.';
