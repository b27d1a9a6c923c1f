-- Metrics and events, for monitoring systems. The functions read shared memory, and a limited
-- number of rows.

CREATE FUNCTION jobq.metrics()
	RETURNS text LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_metrics';
COMMENT ON FUNCTION jobq.metrics IS
'Returns all metrics of this database in the text format of Prometheus. It reads no jobs, except for
the first one of each queue. Members of pg_monitor can call it.';

CREATE FUNCTION jobq.metric_values()
	RETURNS TABLE (name text, queue text, le float8, value float8)
	LANGUAGE C ROWS 1000 AS 'MODULE_PATHNAME', 'jobq_metric_values';
COMMENT ON FUNCTION jobq.metric_values IS
'Returns a row for each value of metrics(), with the same names. `queue` is NULL for a metric of the
database. `le` is the upper bound of a bucket of a histogram, in seconds. It is `Infinity` for the
last bucket, and NULL for all other values.

Any role can call it, and gets the rows of the queues on which it has a privilege. Only a role that
may call metrics() gets the rows of the database.';

CREATE FUNCTION jobq._queue_flow(hours boolean DEFAULT false)
	RETURNS TABLE (queue text, began_at timestamptz, enqueued bigint[], completed bigint[],
		failed bigint[], dead bigint[], expired_leases bigint[], ready bigint[],
		wait_p50 real[], wait_p95 real[], run_p50 real[], run_p95 real[])
	LANGUAGE C ROWS 20 AS 'MODULE_PATHNAME', 'jobq_queue_flow';
COMMENT ON FUNCTION jobq._queue_flow IS
'Internal: returns what each queue has done in the last 60 minutes, or with hours => true in the
last 48 hours. Each array has an element per minute or hour, the oldest first. began_at is when the
first one began; the last one has not ended yet.
- enqueued, completed, failed, dead, expired_leases: how many in this time, as in the view queues
- ready: ready jobs at its end
- wait_p50, wait_p95: the median and the 95th percentile of the seconds that jobs had waited when
  they started for the first time, with an error of at most a quarter, or 0.125 ms
- run_p50, run_p95: the same of the seconds that completed jobs have run
An element is NULL if the server started later, and a percentile also if there was no such job.
The numbers come from shared memory, so the call reads no table.
Errors: 22004 if hours is NULL.';

CREATE FUNCTION jobq._job_stats(queue text DEFAULT NULL, per text DEFAULT 'name',
	period interval DEFAULT '1 hour')
	RETURNS TABLE (queue text, key text, completed bigint, failed bigint, dead bigint,
		cost float8, run_seconds float8, run_p50 float8, run_p95 float8, run_trend float8[],
		sampled bigint, exact boolean)
	LANGUAGE C STABLE ROWS 20 AS 'MODULE_PATHNAME', 'jobq_job_stats';
COMMENT ON FUNCTION jobq._job_stats IS
'Internal: returns statistics of the jobs that have completed, died or failed lately. There is a
row for each queue and key.
- queue: NULL: all queues whose jobs you may read
- per: what the key is: name, group or worker
- period: how far back to look, 1 s .. 100 years
Result: completed and dead count jobs. failed counts the attempts that have failed in the period,
whatever state their jobs have now. cost is the sum of the costs of the completed jobs. Of the
seconds that these have run, run_seconds is the sum, run_p50 the median and run_p95 the 95th
percentile.
run_trend has the median of each thirtieth of the period, the oldest first. sampled is how many jobs
were read. If exact is false, these were a sample, and the numbers are estimates.
Errors: 42704 if the queue does not exist, 22023 if per or period is not valid, 22004 if one of them
is NULL.';

CREATE FUNCTION jobq.events(start_after bigint DEFAULT NULL, queue text DEFAULT NULL,
	max_events int DEFAULT 1000)
	RETURNS TABLE ("position" bigint, at timestamptz, queue text, event text, job_id bigint,
		name text, attempt int, max_attempts int, delay interval, group_key text, error text,
		count bigint, duration interval, result jsonb)
	LANGUAGE C ROWS 100 AS 'MODULE_PATHNAME', 'jobq_events';
COMMENT ON FUNCTION jobq.events IS
'Returns the events after a `position`, in their order. Pass the `position` of the last row as
start_after in the next call. With NULL, the call begins with the oldest event that is kept.

`queue` restricts the result to one queue; NULL returns the events of all queues that publish some.
max_events is 1 .. 100,000.

`at` is the time of the commit, and `delay` the time until the job can be taken. `name`, group_key
and `error` are cut to 120, 127 and 192 bytes. An event `lost` says that up to `count` events before
the next row are gone, because the caller read too late or the server was restarted. `count` is NULL
if the number is not known.';
