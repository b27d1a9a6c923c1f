/* counters.h: the counters, rates and histograms that each queue has */
#ifndef JOBQ_COUNTERS_H
#define JOBQ_COUNTERS_H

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
	RATE_PER_QUEUE, /* that of its queue */
	RATE_SHARED,    /* that of all queues with the same limit_name */
	NUM_RATES
} RateKind;

/* Times of jobs. Each queue has a histogram for each. */
typedef enum LatencyKind
{
	LATENCY_WAIT, /* from the time when a job is ready to its first start */
	LATENCY_RUN,  /* from the start of the last attempt to its completion */
	NUM_LATENCY_KINDS
} LatencyKind;

#endif
