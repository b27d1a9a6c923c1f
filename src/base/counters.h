/* counters.h: per-queue counters, rate limits and histograms */
#ifndef JOBQ_COUNTERS_H
#define JOBQ_COUNTERS_H

/* Per-queue counters. The first NUM_GAUGES are gauges, and the rest are cumulative totals. */
typedef enum JobqCounter
{
	COUNT_READY,
	COUNT_DELAYED,
	COUNT_ACTIVE,
	COUNT_DEAD,
	COUNT_GROUPS, /* non-idle groups */
	COUNT_GROUPS_READY,
	COUNT_GROUPS_LEASED, /* includes migrating groups */
	COUNT_GROUPS_MIGRATING,
	COUNT_GROUPS_BLOCKED,
	COUNT_PENDING,   /* pending jobs, which COUNT_DELAYED excludes */
	COUNT_SUSPECTS,  /* tickets in the suspect lanes */
	COUNT_SUSPENDED, /* jobs suspended in a workflow */
	NUM_GAUGES,
	TOTAL_ENQUEUED = NUM_GAUGES,
	TOTAL_COMPLETED,
	TOTAL_FAILED,  /* failed attempts, including expired leases */
	TOTAL_RETRIED, /* failed attempts that led to a retry */
	TOTAL_DEAD,
	TOTAL_CANCELLED,
	TOTAL_EXPIRED_LEASES,
	TOTAL_EXPIRED, /* jobs whose TTL ran out while they were waiting */
	TOTAL_CRASHES, /* worker crashes, counted once for each affected job */
	NUM_COUNTERS
} JobqCounter;

/* The rate limits that are checked and charged when a job starts. */
typedef enum RateKind
{
	RATE_PER_QUEUE, /* the queue's own limit */
	RATE_SHARED,    /* shared by all queues with the same limit_name */
	NUM_RATES
} RateKind;

/* The latencies for which each queue keeps a histogram. */
typedef enum LatencyKind
{
	LATENCY_WAIT, /* from becoming ready until the first attempt starts */
	LATENCY_RUN,  /* duration of the attempt that completed the job */
	NUM_LATENCY_KINDS
} LatencyKind;

#endif
