# Prometheus alerting rules for jobq. Add this file to rule_files in prometheus.yml, and adjust the
# thresholds to what your users can tolerate. "SELECT * FROM jobq.problems()" has the details.
groups:
  - name: jobq
    rules:
      - alert: JobqCriticalProblem
        expr: max_over_time(jobq_open_problems{severity="critical"}[1m]) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Jobs won't run until someone acts
      - alert: JobqQueueLatency
        expr: jobq_queue_oldest_ready_age_seconds > 300 unless jobq_queue_paused == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Jobs are waiting too long
      - alert: JobqNothingCompletes
        expr: increase(jobq_queue_failed_total[10m]) + increase(jobq_queue_expired_total[10m]) > 4 and increase(jobq_queue_completed_total[10m]) == 0 and jobq_queue_paused == 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: Jobs keep failing or expiring, and none completes
      - alert: JobqDeadJobs
        # increase() misses a job that dies before its queue's first scrape, as a new command can.
        expr: increase(jobq_queue_dead_total[15m]) > 0 or ((jobq_queue_dead_total > 0 unless jobq_queue_dead_total offset 15m) and ignoring (queue) jobq_enabled offset 15m)
        labels:
          severity: warning
        annotations:
          summary: Jobs are failing permanently
      - alert: JobqMetricsMissing
        expr: absent(jobq_enabled) or (max_over_time(jobq_enabled[1d]) unless jobq_enabled)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A database isn't reporting metrics
      - alert: JobqSlowStarts
        expr: histogram_quantile(0.99, rate(jobq_queue_wait_seconds_bucket[5m])) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: p99 latency is high
      - alert: JobqHungJob
        expr: jobq_queue_oldest_active_age_seconds > 3600
        labels:
          severity: warning
        annotations:
          summary: A job is hung
      - alert: JobqScheduleBehind
        expr: jobq_schedules_behind > 0
        labels:
          severity: warning
        annotations:
          summary: A cron job was missed or failed
      - alert: JobqExpiredLeases
        expr: increase(jobq_queue_expired_leases_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Workers are crashing or losing leases
      - alert: JobqPoisonJob
        expr: max_over_time(jobq_queue_suspects[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: There may be a poison job
      - alert: JobqGroupBlocked
        expr: jobq_queue_groups_blocked > 0
        labels:
          severity: warning
        annotations:
          summary: A FIFO group is blocked or paused
      - alert: JobqStuckDependencies
        expr: jobq_queue_pending > 0
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: Dependencies may be stuck
      - alert: JobqSwitchedOff
        expr: jobq_enabled * jobq_adopted * (1 - jobq_handlers_stopped) == 0
        labels:
          severity: warning
        annotations:
          summary: Job processing is switched off
      - alert: JobqInexactCounts
        expr: jobq_queue_exact == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Job counts aren't being maintained
      - alert: JobqOldTransaction
        expr: jobq_horizon_age_seconds > 3600
        labels:
          severity: warning
        annotations:
          summary: An old transaction is blocking vacuum
