# Queries for Debian's prometheus-postgres-exporter. In /etc/default/prometheus-postgres-exporter:
#
#	ARGS="--extend.query-path=/etc/prometheus/jobq.yaml"
#	DATA_SOURCE_NAME="user=prometheus host=/run/postgresql dbname=mydb"
#
# The role needs pg_monitor. The names are those of SELECT jobq.metrics(). The exporter needs a
# column for each metric, so the queries turn the rows of metric_values() into columns. They set
# their search_path, because the owner of the database can set that of its sessions.
jobq:
  query: |
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT r.*
    FROM (SELECT jsonb_object_agg(replace(name, 'jobq_', ''), value) AS numbers
        FROM jobq.metric_values() WHERE queue IS NULL) m,
      jsonb_to_record(numbers) r (
        enabled float8, adopted float8, handlers_stopped float8, scheduler_running float8,
        executors float8, executors_free float8, executors_max float8, queues float8,
        horizon_age_seconds float8, horizon_age_transactions float8, multixacts_total float8,
        multixact_age float8, totals_start_time_seconds float8, schedules_behind float8,
        outboxes float8, outboxes_connected float8, outbox_refused float8)
  metrics:
    - enabled:
        usage: "GAUGE"
        description: "1 if jobs can start on this server: jobq.enabled is on and it is not a
          standby."
    - adopted:
        usage: "GAUGE"
        description: "0 if this database is a copy that needs adopt() before jobs can run."
    - handlers_stopped:
        usage: "GAUGE"
        description: "1 if in-database handlers were stopped with stop_handlers()."
    - scheduler_running:
        usage: "GAUGE"
        description: "1 if this database's scheduler is running. It exits when idle."
    - executors:
        usage: "GAUGE"
        description: "Processes running in-database handlers in this database."
    - executors_free:
        usage: "GAUGE"
        description: "Additional executor processes the server can start."
    - executors_max:
        usage: "GAUGE"
        description: "Server-wide executor limit, jobq.max_executors."
    - queues:
        usage: "GAUGE"
        description: "Number of queues in this database."
    - horizon_age_seconds:
        usage: "GAUGE"
        description: "Age of the oldest transaction holding back VACUUM, including prepared
          transactions."
    - horizon_age_transactions:
        usage: "GAUGE"
        description: "How far VACUUM is held back, in transactions, including by replication slots
          and standbys."
    - multixacts_total:
        usage: "COUNTER"
        description: "MultiXacts used by jobq: one per job or lease lock shared with another open
          transaction, such as progress() during a transactional handler."
    - multixact_age:
        usage: "GAUGE"
        description: "Age of this database's oldest MultiXact. At
          autovacuum_multixact_freeze_max_age, the server vacuums all tables."
    - totals_start_time_seconds:
        usage: "GAUGE"
        description: "Unix time when the counters were last reset."
    - schedules_behind:
        usage: "GAUGE"
        description: "Schedules that are broken or overdue, or have a failed, missed or skipped run.
          See problems() for details."
    - outboxes:
        usage: "GAUGE"
        description: "Outboxes this database receives jobs from."
    - outboxes_connected:
        usage: "GAUGE"
        description: "Outboxes currently connected."
    - outbox_refused:
        usage: "GAUGE"
        description: "Rejected outbox jobs awaiting retry_outbox() or discard_outbox()."
# The exporter turns NULL into NaN, so this query leaves out command queues. The few metrics that
# they share with other queues come from the queries that follow it.
jobq_queue:
  query: |
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT queue, r.*, bounds AS wait_seconds, wait_seconds_bucket, bounds AS run_seconds,
      run_seconds_bucket
    FROM (SELECT queue, jsonb_object_agg(metric, value) FILTER (WHERE le IS NULL) AS numbers,
          array_agg(le ORDER BY le) FILTER (WHERE metric = 'wait_seconds_bucket') AS bounds,
          array_agg(value::bigint ORDER BY le) FILTER (WHERE metric = 'wait_seconds_bucket')
            AS wait_seconds_bucket,
          array_agg(value::bigint ORDER BY le) FILTER (WHERE metric = 'run_seconds_bucket')
            AS run_seconds_bucket
        FROM (SELECT *, replace(name, 'jobq_queue_', '') AS metric FROM jobq.metric_values()) v
        WHERE queue IS NOT NULL AND le IS DISTINCT FROM 'Infinity'
        GROUP BY queue
        HAVING bool_or(metric = 'ready')) m,
      jsonb_to_record(numbers) r (
        paused float8, cool_down_seconds float8, exact float8, ready float8, delayed float8,
        suspended float8, pending float8, active float8, dead float8, suspects float8,
        groups_ready float8, groups_waiting float8, groups_leased float8, groups_migrating float8,
        groups_blocked float8, waiters float8, executors float8, dead_alert float8,
        cursor_distance float8, cursor_intervals float8, enqueued_total float8, failed_total float8,
        retried_total float8, cancelled_total float8, expired_total float8,
        expired_leases_total float8, crashes_total float8, claims_total float8,
        claim_buffers_total float8, wait_seconds_sum float8, wait_seconds_count bigint,
        run_seconds_sum float8, run_seconds_count bigint)
  metrics:
    - queue:
        usage: "LABEL"
        description: "Name of the queue."
    - paused:
        usage: "GAUGE"
        description: "1 if the queue is paused."
    - cool_down_seconds:
        usage: "GAUGE"
        description: "Time remaining in the queue's cool_down()."
    - exact:
        usage: "GAUGE"
        description: "1 if job counts came from shared memory; 0 if table rows had to be counted, as
          happens just after a restart."
    - ready:
        usage: "GAUGE"
        description: "Ready jobs, including group backlogs. Excludes a group's first job if it is
          delayed or suspended."
    - delayed:
        usage: "GAUGE"
        description: "Jobs waiting for their start time or a retry."
    - suspended:
        usage: "GAUGE"
        description: "Started jobs waiting for a signal, a timer or other jobs."
    - pending:
        usage: "GAUGE"
        description: "Jobs waiting for dependencies, and open batches."
    - active:
        usage: "GAUGE"
        description: "Jobs leased to a worker."
    - dead:
        usage: "GAUGE"
        description: "Dead jobs currently retained."
    - suspects:
        usage: "GAUGE"
        description: "Ready jobs that have crashed repeatedly and are waiting for a worker that can
          accept a suspected poison job."
    - groups_ready:
        usage: "GAUGE"
        description: "Groups whose next job is ready for a worker."
    - groups_waiting:
        usage: "GAUGE"
        description: "Groups waiting for a retry, delay or rate limit."
    - groups_leased:
        usage: "GAUGE"
        description: "Groups that are leased to a worker."
    - groups_migrating:
        usage: "GAUGE"
        description: "Leased groups being handed over by drain_worker()."
    - groups_blocked:
        usage: "GAUGE"
        description: "Groups that are paused or blocked by a dead job."
    - waiters:
        usage: "GAUGE"
        description: "Sessions waiting for a job."
    - executors:
        usage: "GAUGE"
        description: "Executors running this queue's jobs."
    - dead_alert:
        usage: "GAUGE"
        description: "1 if dead jobs have reached the alert_dead threshold."
    - cursor_distance:
        usage: "GAUGE"
        description: "Gap, in sequence numbers, between where a dequeue starts scanning and the
          first ready job or group."
    - cursor_intervals:
        usage: "GAUGE"
        description: "Earlier index ranges that each dequeue must also scan."
    - enqueued_total:
        usage: "COUNTER"
        description: "Jobs enqueued."
    - failed_total:
        usage: "COUNTER"
        description: "Failed attempts, including expired leases."
    - retried_total:
        usage: "COUNTER"
        description: "Failed attempts that led to a retry."
    - cancelled_total:
        usage: "COUNTER"
        description: "Jobs cancelled."
    - expired_total:
        usage: "COUNTER"
        description: "Jobs whose TTL expired while they were waiting."
    - expired_leases_total:
        usage: "COUNTER"
        description: "Leases that expired with unfinished jobs. Excludes timeouts if the worker was
          still responsive."
    - crashes_total:
        usage: "COUNTER"
        description: "Times a worker lost a job without reporting an outcome."
    - claims_total:
        usage: "COUNTER"
        description: "Dequeue scans, including those that found no job."
    - claim_buffers_total:
        usage: "COUNTER"
        description: "Pages read by dequeue scans, from cache or disk."
    - wait_seconds:
        usage: "HISTOGRAM"
        description: "Time from a job becoming available to its first start, or to its start after a
          snooze or a wait."
    - run_seconds:
        usage: "HISTOGRAM"
        description: "Duration of each completed job's final attempt."
jobq_queue_oldest:
  query: |
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT queue,
      max(value) FILTER (WHERE name = 'jobq_queue_oldest_ready_age_seconds') AS ready_age_seconds,
      max(value) FILTER (WHERE name = 'jobq_queue_oldest_active_age_seconds') AS active_age_seconds
    FROM jobq.metric_values()
    WHERE starts_with(name, 'jobq_queue_oldest_')
    GROUP BY queue
  metrics:
    - queue:
        usage: "LABEL"
        description: "Name of the queue."
    - ready_age_seconds:
        usage: "GAUGE"
        description: "Queue latency: how long the oldest ready job has been waiting; 0 if none is
          ready."
    - active_age_seconds:
        usage: "GAUGE"
        description: "How long the oldest active job has been running; 0 if none is active."
jobq_queue_completed:
  query: |
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT queue, completed_total AS total FROM jobq.queues
  metrics:
    - queue:
        usage: "LABEL"
        description: "Name of the queue."
    - total:
        usage: "COUNTER"
        description: "Jobs completed."
jobq_queue_dead:
  query: |
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT queue, dead_total AS total FROM jobq.queues
  metrics:
    - queue:
        usage: "LABEL"
        description: "Name of the queue."
    - total:
        usage: "COUNTER"
        description: "Jobs marked dead."
jobq_open:
  query: |
    SET LOCAL search_path = pg_catalog, pg_temp;
    SELECT coalesce(queue, '') AS queue, kind, severity, value AS problems
    FROM jobq.metric_values()
    WHERE name = 'jobq_open_problems'
  metrics:
    - queue:
        usage: "LABEL"
        description: "Name of the queue."
    - kind:
        usage: "LABEL"
        description: "Kind of problem."
    - severity:
        usage: "LABEL"
        description: "critical, warning or notice."
    - problems:
        usage: "GAUGE"
        description: "Rows of problems(), by queue, kind and severity. The queue is empty if a
          problem has none."
