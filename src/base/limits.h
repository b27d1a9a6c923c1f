/* limits.h: the limits on what users can pass and store */
#ifndef JOBQ_LIMITS_H
#define JOBQ_LIMITS_H

/* Keep doc/reference/sql/limits.md in sync, through its template in scripts/docs/sql. */
#define JOBQ_MAX_QUEUE_NAME 128 /* bytes */
#define JOBQ_MAX_NAME 256       /* bytes of a job name, worker name or key */
#define JOBQ_MAX_LEASE_JOBS 64  /* jobs in a lease, which has 64 bits for cancel() */
#define JOBQ_MAX_CONCURRENCY 1000000
#define JOBQ_MAX_WEIGHT 64         /* weight of a group */
#define JOBQ_MAX_BATCH 10000       /* jobs that one dequeue() can take */
#define JOBQ_MAX_DEQUEUE_QUEUES 64 /* queues that one dequeue_any() can name */
#define JOBQ_MAX_STEPS 1000        /* finished steps of a job */
#define JOBQ_MAX_SIGNALS 1000      /* signals of a job */
#define JOBQ_MAX_WAITS 2000 /* waits of a job, so that it can read all signals and also sleep */
#define JOBQ_MAX_SIGNALS_PER_WAIT 16  /* signals of one wait */
#define JOBQ_MAX_SPAWN 10000          /* children of one call */
#define JOBQ_MAX_ARRAY_LENGTH 1000000 /* elements of an array that is an argument */
#define JOBQ_MAX_ERROR_BYTES 8192     /* longest error text that is stored */
#define JOBQ_MAX_ATTEMPTS 1000000
#define JOBQ_DEFAULT_PRIORITY 1000
#define JOBQ_MAX_LEASE_USECS (INT64CONST(30) * 86400 * 1000000)    /* 30 days */
#define JOBQ_MAX_DELAY_USECS (INT64CONST(36525) * 86400 * 1000000) /* 100 years */

/*
 * The end of a wait for a signal that has no timeout: 9999-01-01 UTC, which the views also know. It
 * is not infinity, because that marks a pending job.
 */
#define JOBQ_NO_TIMEOUT (INT64CONST(2921575) * 86400 * 1000000)

/* What follows from so many crashes of a job in a row. jobs/claims/crash.c explains them. */
#define JOBQ_CRASHES_TO_SUSPECT 2 /* the job is a suspect */
#define JOBQ_CRASHES_TO_ISOLATE 3 /* it must be the only suspect of its worker */
#define JOBQ_MAX_CRASHES 5        /* it is dead */
#define JOBQ_MAX_SUSPECTS 32      /* suspects that a worker may hold */

#endif
