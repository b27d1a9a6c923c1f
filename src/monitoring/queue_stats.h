/* queue_stats.h: per-queue statistics for views and metrics */
#ifndef JOBQ_QUEUE_STATS_H
#define JOBQ_QUEUE_STATS_H

#include "datatype/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "shmem/histogram.h"
#include "shmem/shmem.h"
#include "store/store_lease.h"

/* A busy worker claims its next job well within this time after finishing one. */
#define NEXT_CLAIM_GRACE_USECS (2 * USECS_PER_SEC)

typedef struct QueueStats
{
	QueueInfo *queue;
	bool exact; /* counts came from shared memory rather than from table scans */
	int64 counts[NUM_COUNTERS];
	TimestampTz next_due; /* when the next delayed job is due, or DT_NOEND if none */
	bool dead_alert_raised;
	int64 repeated_failure_job_id; /* the last job that failed on attempt 3 or later, or 0 */
	LatencyHistogram histograms[NUM_LATENCY_KINDS];
	int64 nclaims;
	int64 claim_buffers;
	List *failing_groups; /* int64 pointers: IDs of groups for oldest_job_find() to ignore */
	/* These fields are set by oldest_job_find(). */
	TimestampTz oldest_ready_at; /* when the oldest job became ready, or DT_NOEND if none */
	char *oldest_group_key;      /* the group that is holding that job back, or NULL */
	bool oldest_rate_limited;    /* that job is waiting for its group's rate limit */
	int64 cursor_distance;       /* largest gap between a claim cursor and its first ticket */
	int cursor_intervals;        /* total open intervals across the claim cursors */
	/* This field is set by oldest_lease_find(). */
	const Lease *oldest_lease; /* NULL if none; job_ids lists only active jobs */
} QueueStats;

extern QueueStats *queue_stats_collect(DbSlot *db, int *n);
extern void queue_stats_from_shmem(DbSlot *db, QueueInfo *queue, QueueStats *stats);
extern void queue_stats_get(DbSlot *db, QueueInfo *queue, QueueStats *stats);

#endif
