/* limits.h: limits on user input and stored data */
#ifndef JOBQ_LIMITS_H
#define JOBQ_LIMITS_H

/*
 * These limits are documented in doc/reference/sql/limits.md. If you change one, update that page's
 * template in scripts/docs/sql.
 */
#define JOBQ_MAX_QUEUE_NAME 128 /* bytes */
#define JOBQ_MAX_NAME 256       /* bytes in a job name, worker name or key */
#define JOBQ_MAX_LEASE_JOBS 64  /* limited by the lease's 64-bit cancellation mask */
#define JOBQ_MAX_CONCURRENCY 1000000
#define JOBQ_MAX_WEIGHT 64           /* group weight */
#define JOBQ_MAX_BATCH 10000         /* jobs per dequeue() call */
#define JOBQ_MAX_DEQUEUE_QUEUES 1000 /* names per dequeue_any() call */
#define JOBQ_MAX_STEPS 1000          /* completed steps per job */
#define JOBQ_MAX_SIGNALS 1000        /* signals per job */
#define JOBQ_MAX_SIGNAL_KEYS 1000    /* signals of earlier rounds that a job remembers */
/*
 * Maximum number of waits per job, including sleeps. This exceeds JOBQ_MAX_SIGNALS, so that a job
 * that waits for every signal still has some waits left for sleeping.
 */
#define JOBQ_MAX_WAITS 2000
#define JOBQ_MAX_SIGNALS_PER_WAIT 16
#define JOBQ_MAX_SPAWN 10000          /* child jobs per call */
#define JOBQ_MAX_ARRAY_LENGTH 1000000 /* elements in an array argument */
#define JOBQ_MAX_ERROR_BYTES 8192     /* longer error messages are truncated */
#define JOBQ_MAX_COMMAND_BYTES (1024 * 1024)
#define JOBQ_MAX_ATTEMPTS 1000000
#define JOBQ_DEFAULT_PRIORITY 1000
#define JOBQ_MAX_LEASE_USECS (INT64CONST(30) * 86400 * 1000000)    /* 30 days */
#define JOBQ_MAX_DELAY_USECS (INT64CONST(36525) * 86400 * 1000000) /* 100 years */

/*
 * Wakeup time for a job that is waiting for a signal with no timeout: 9999-01-01 UTC. The views
 * hard-code this value too. We can't use infinity, because that denotes a pending job.
 */
#define JOBQ_NO_TIMEOUT (INT64CONST(2921575) * 86400 * 1000000)

/* Thresholds on a job's consecutive crashes; see jobs/claims/crash.c. */
#define JOBQ_CRASHES_TO_SUSPECT 2 /* the job becomes a suspect */
#define JOBQ_CRASHES_TO_ISOLATE 3 /* the job can't share a worker with other suspects */
#define JOBQ_MAX_CRASHES 5        /* the job is marked dead */
#define JOBQ_MAX_SUSPECTS 32      /* maximum suspects per worker */

/*
 * A job that has been dead for longer is retried only by its ID, because its work may be long out
 * of date. jobq_internal.error_page() has the same limit.
 */
#define JOBQ_BULK_RETRY_DAYS 30
#define JOBQ_BULK_RETRY_USECS (JOBQ_BULK_RETRY_DAYS * USECS_PER_DAY)

#endif
