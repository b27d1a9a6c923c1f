/* queue_stats.h: counters of queues, for the views and the metrics */
#ifndef JOBQ_QUEUE_STATS_H
#define JOBQ_QUEUE_STATS_H

#include "datatype/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "shmem/histogram.h"
#include "shmem/shmem.h"
#include "store/store.h"

typedef struct QueueStats
{
	QueueInfo *queue;
	bool exact; /* the counters come from shared memory, not from the tables */
	int64 counts[NUM_COUNTERS];
	TimestampTz next_due; /* DT_NOEND: never */
	bool dead_alert_raised;
	TimestampTz last_repeated_failure; /* 0: none */
	int64 retrying_job_id;             /* the job that has failed then */
	LatencyHistogram histograms[NUM_LATENCY_KINDS];
	int64 nclaims;
	int64 claim_buffers;
	/* Only oldest_job_find() sets these. */
	TimestampTz oldest_ready_at; /* DT_NOEND: none */
	char *oldest_group_key;      /* the key of its group, if it waits for that; else NULL */
	bool oldest_rate_limited;    /* it waits for the rate of this group */
	int64 cursor_distance;       /* longest distance from a claim cursor to its first ticket */
	int cursor_intervals;        /* number of open intervals of the claim cursors */
	/* Only oldest_lease_find() sets this. */
	const Lease *oldest_lease; /* with only its active jobs; NULL: none */
} QueueStats;

extern QueueStats *queue_stats_collect(DbSlot *db, int *n);
extern void queue_stats_from_shmem(DbSlot *db, QueueInfo *queue, QueueStats *stats);
extern void queue_stats_get(DbSlot *db, QueueInfo *queue, QueueStats *stats);

#endif
