/*-------------------------------------------------------------------------
 *
 * jobq.h
 *		Limits, enumerations and error codes that all files of jobq can use.
 *
 * Each file has a header of its own for its prototypes. The directories of src/ form layers. A file
 * includes only headers of its own directory and of the layers below it (doc/internals.md).
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_H
#define JOBQ_H

#include "postgres.h"

#include "fmgr.h"

#define JOBQ_SCHEMA "jobq"
#define JOBQ_INTERNAL_SCHEMA "jobq_internal"

/* The start of the unique key of the jobs of a schedule that must not overlap. */
#define JOBQ_SCHEDULE_KEY "schedule:"

/* Limits for users. README.md lists them. */
#define JOBQ_MAX_QUEUE_NAME 128 /* bytes */
#define JOBQ_MAX_NAME 256       /* bytes of a job name, worker name or key */
#define JOBQ_MAX_LEASE_JOBS 64  /* jobs in a lease, which has 64 bits for cancel() */
#define JOBQ_MAX_CONCURRENCY 1000000
#define JOBQ_MAX_WEIGHT 64     /* weight of a group */
#define JOBQ_MAX_BATCH 10000   /* jobs that one dequeue() can take */
#define JOBQ_MAX_ANY_QUEUES 64 /* queues that one dequeue_any() can name */
#define JOBQ_MAX_STEPS 1000    /* finished steps of a job */
#define JOBQ_MAX_SIGNALS 1000  /* signals of a job */
#define JOBQ_MAX_WAITS 2000    /* waits of a job, so that it can read all signals and also sleep */
#define JOBQ_MAX_ANY_OF 16     /* signals of one wait */
#define JOBQ_MAX_SPAWN 10000   /* children of one call */
#define JOBQ_MAX_MANY 1000000  /* elements of an array that is an argument */
#define JOBQ_MAX_ERROR_BYTES 8192 /* longest error text that is stored */
#define JOBQ_MAX_ATTEMPTS 1000000
#define JOBQ_DEFAULT_PRIORITY 1000
#define JOBQ_MAX_LEASE_USECS (INT64CONST(30) * 86400 * 1000000)    /* 30 days */
#define JOBQ_MAX_DELAY_USECS (INT64CONST(36525) * 86400 * 1000000) /* 100 years */

/*
 * The end of a wait for a signal that has no timeout: 9999-01-01 UTC, which the views also know. It
 * is not infinity, because that marks a pending job.
 */
#define JOBQ_NO_TIMEOUT (INT64CONST(2921575) * 86400 * 1000000)

/* What follows from so many crashes of a job in a row. jobs/crash.c explains them. */
#define JOBQ_SUSPECT_CRASHES 2 /* the job is a suspect */
#define JOBQ_ALONE_CRASHES 3   /* it must be the only suspect of its worker */
#define JOBQ_MAX_CRASHES 5     /* it is dead */
#define JOBQ_MAX_SUSPECTS 32   /* suspects that a worker may hold */

/* The lanes of a priority, as in the column lane of jobq_internal.ready. */
typedef enum JobqLane
{
	LANE_RETURNED = 0, /* jobs that wait again after an attempt, and delayed jobs that were due */
	LANE_FRESH = 1,    /* new jobs; the seq of the ticket is the id of the job */
	LANE_GROUP = 2,    /* groups */
	LANE_BULK = 3,     /* groups with a long backlog (isolate_above) */
	LANE_SUSPECT = 4,  /* suspects */
	LANE_SUSPECT_GROUP = 5, /* groups whose first job is a suspect */
	NUM_LANES               /* src/sql/restore.sql also has this limit */
} JobqLane;

static inline bool
lane_has_groups(int lane)
{
	return lane >= LANE_GROUP && lane != LANE_SUSPECT;
}

static inline bool
lane_has_suspects(int lane)
{
	return lane >= LANE_SUSPECT;
}

/* Which jobs a worker takes: the argument groups of dequeue(). */
typedef enum GroupChoice
{
	GROUPS_ALL,
	GROUPS_SMALL, /* all but those of LANE_BULK */
	GROUPS_BIG,   /* only those of LANE_BULK */
	NUM_GROUP_CHOICES
} GroupChoice;

/* Returns true if a worker with this choice takes tickets of the lane. */
static inline bool
lane_is_chosen(GroupChoice choice, int lane)
{
	return choice == GROUPS_ALL || (choice == GROUPS_BIG) == (lane == LANE_BULK);
}

/* The counters of a queue. The first NUM_GAUGES can fall, the others only grow. */
typedef enum JobqCounter
{
	COUNT_READY,
	COUNT_DELAYED,
	COUNT_ACTIVE,
	COUNT_DEAD,
	COUNT_GROUPS, /* groups that are not idle */
	COUNT_GROUPS_READY,
	COUNT_GROUPS_LEASED, /* including those that are migrating */
	COUNT_GROUPS_MIGRATING,
	COUNT_GROUPS_BLOCKED,
	COUNT_PENDING,   /* not included in COUNT_DELAYED */
	COUNT_SUSPECTS,  /* tickets in the lanes of suspects */
	COUNT_SUSPENDED, /* without those in the backlog of a group, which count as ready */
	NUM_GAUGES,
	TOTAL_ENQUEUED = NUM_GAUGES,
	TOTAL_COMPLETED,
	TOTAL_FAILED,  /* failed attempts, including expired leases */
	TOTAL_RETRIED, /* failed attempts after which the job runs again */
	TOTAL_DEAD,
	TOTAL_CANCELLED,
	TOTAL_EXPIRED_LEASES,
	TOTAL_EXPIRED, /* jobs that expired while they waited */
	TOTAL_CRASHES, /* one for each job, not for each lease */
	NUM_COUNTERS
} JobqCounter;

/* The rates that the start of a job must find room in, and uses. */
typedef enum RateKind
{
	RATE_OWN,    /* that of its queue */
	RATE_SHARED, /* that of all queues with the same limit_name */
	NUM_RATES
} RateKind;

/* Times of jobs. Each queue has a histogram for each. */
typedef enum JobqTime
{
	TIME_WAIT, /* from the time when a job is ready to its first start */
	TIME_RUN,  /* from the start of the last attempt to its completion */
	NUM_TIMES
} JobqTime;

#define ERRCODE_JOBQ_LEASE_LOST MAKE_SQLSTATE('J', 'Q', '0', '0', '1')
#define ERRCODE_JOBQ_OUT_OF_ORDER MAKE_SQLSTATE('J', 'Q', '0', '0', '2')
#define ERRCODE_JOBQ_TOO_MANY_STEPS MAKE_SQLSTATE('J', 'Q', '0', '0', '3')
#define ERRCODE_JOBQ_PAYLOAD_TOO_LARGE MAKE_SQLSTATE('J', 'Q', '0', '0', '4')

/* Min() and Max() evaluate an argument twice. So the result of a call goes through these. */
static inline int64
min_int64(int64 a, int64 b)
{
	return Min(a, b);
}

static inline int64
max_int64(int64 a, int64 b)
{
	return Max(a, b);
}

#endif /* JOBQ_H */
