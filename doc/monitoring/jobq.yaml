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
        description: "1 if jobs can start on this server: jobq.enabled is on and it is not a standby."
    - adopted:
        usage: "GAUGE"
        description: "0 if this database is a copy that was not adopted, so its jobs do not run."
    - handlers_stopped:
        usage: "GAUGE"
        description: "1 if stop_handlers() has stopped the handlers."
    - scheduler_running:
        usage: "GAUGE"
        description: "1 if the scheduler of this database runs. It exits when it has nothing to do."
    - executors:
        usage: "GAUGE"
        description: "Processes that run handlers of this database."
    - executors_free:
        usage: "GAUGE"
        description: "Executors that the server can still start."
    - executors_max:
        usage: "GAUGE"
        description: "The setting jobq.max_executors, which limits the whole server."
    - queues:
        usage: "GAUGE"
        description: "Queues of this database."
    - horizon_age_seconds:
        usage: "GAUGE"
        description: "Age of the oldest transaction that prevents the removal of dead rows."
    - horizon_age_transactions:
        usage: "GAUGE"
        description: "Transactions since the oldest transaction or slot that keeps dead rows."
    - multixacts_total:
        usage: "COUNTER"
        description: "MultiXacts used by transactions that locked a row at the same time."
    - multixact_age:
        usage: "GAUGE"
        description: "MultiXacts of the server since the oldest one that this database keeps."
    - totals_start_time_seconds:
        usage: "GAUGE"
        description: "Unix time at which all totals began at 0."
    - schedules_behind:
        usage: "GAUGE"
        description: "Schedules that are broken or overdue, or whose run has failed or not happened."
    - outboxes:
        usage: "GAUGE"
        description: "Other databases whose jobs this one receives."
    - outboxes_connected:
        usage: "GAUGE"
        description: "Those of them that are connected now."
    - outbox_refused:
        usage: "GAUGE"
        description: "Jobs of other databases that wait for retry_outbox()."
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
        GROUP BY queue) m,
      jsonb_to_record(numbers) r (
        paused float8, cool_down_seconds float8, exact float8, ready float8, delayed float8,
        suspended float8, pending float8, active float8, dead float8, suspects float8,
        oldest_ready_age_seconds float8, oldest_active_age_seconds float8, groups_ready float8,
        groups_waiting float8, groups_leased float8, groups_migrating float8, groups_blocked float8,
        waiters float8, executors float8, dead_alert float8, cursor_distance float8,
        cursor_intervals float8, enqueued_total float8, completed_total float8, failed_total float8,
        retried_total float8, dead_total float8, cancelled_total float8, expired_total float8,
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
        description: "How much longer cool_down() lets no job of the queue start."
    - exact:
        usage: "GAUGE"
        description: "1 if the counters are exact; 0 soon after a restart, while queries count the jobs."
    - ready:
        usage: "GAUGE"
        description: "Jobs that are ready, including the backlogs of groups."
    - delayed:
        usage: "GAUGE"
        description: "Jobs that wait for their start time or for a retry."
    - suspended:
        usage: "GAUGE"
        description: "Jobs that have started and wait for a signal."
    - pending:
        usage: "GAUGE"
        description: "Jobs that wait for other jobs, and open batches."
    - active:
        usage: "GAUGE"
        description: "Jobs that a worker has taken."
    - dead:
        usage: "GAUGE"
        description: "Dead letters."
    - suspects:
        usage: "GAUGE"
        description: "Ready jobs that have crashed repeatedly, and wait for a worker with room for them."
    - oldest_ready_age_seconds:
        usage: "GAUGE"
        description: "How long the oldest ready job has waited for a worker; 0 if none is ready."
    - oldest_active_age_seconds:
        usage: "GAUGE"
        description: "How long the oldest active job has been running; 0 if none is active."
    - groups_ready:
        usage: "GAUGE"
        description: "Groups whose next job is ready for a worker."
    - groups_waiting:
        usage: "GAUGE"
        description: "Groups that wait for a retry, a delay or their rate limit."
    - groups_leased:
        usage: "GAUGE"
        description: "Groups that are leased to a worker."
    - groups_migrating:
        usage: "GAUGE"
        description: "Groups that their worker must give up."
    - groups_blocked:
        usage: "GAUGE"
        description: "Groups that are paused or blocked by a dead job."
    - waiters:
        usage: "GAUGE"
        description: "Sessions that wait for a job."
    - executors:
        usage: "GAUGE"
        description: "Executors that run jobs of the queue."
    - dead_alert:
        usage: "GAUGE"
        description: "1 if the queue has too many dead letters, according to alert_dead."
    - cursor_distance:
        usage: "GAUGE"
        description: "Sequence numbers between the start of a claim's scan and its first ticket."
    - cursor_intervals:
        usage: "GAUGE"
        description: "Open intervals that claims scan before that."
    - enqueued_total:
        usage: "COUNTER"
        description: "Jobs enqueued."
    - completed_total:
        usage: "COUNTER"
        description: "Jobs completed."
    - failed_total:
        usage: "COUNTER"
        description: "Failed attempts, including expired leases."
    - retried_total:
        usage: "COUNTER"
        description: "Failed attempts after which the job runs again."
    - dead_total:
        usage: "COUNTER"
        description: "Jobs that became dead letters."
    - cancelled_total:
        usage: "COUNTER"
        description: "Jobs cancelled."
    - expired_total:
        usage: "COUNTER"
        description: "Jobs that expired because they waited longer than their time to live."
    - expired_leases_total:
        usage: "COUNTER"
        description: "Leases that expired before their jobs ended."
    - crashes_total:
        usage: "COUNTER"
        description: "Jobs that a worker has lost without a result."
    - claims_total:
        usage: "COUNTER"
        description: "Searches for jobs by dequeue, including those that found none."
    - claim_buffers_total:
        usage: "COUNTER"
        description: "Pages that these searches read, from cache or disk."
    - wait_seconds:
        usage: "HISTOGRAM"
        description: "Time from when a job could start to its first start."
    - run_seconds:
        usage: "HISTOGRAM"
        description: "Time from the start of the last attempt to the completion of the job."
