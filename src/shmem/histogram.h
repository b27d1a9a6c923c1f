/*
 * histogram.h: histograms of how long jobs wait and run. A transaction collects its times, and its
 * commit adds them to the histogram of the queue.
 *
 * The first eight buckets divide the first millisecond evenly. After that, each doubling of the
 * time has four buckets of equal width. So the buckets are fine enough for percentiles, and eight
 * of them make one bucket of the metrics, whose bounds grow by a factor of 4.
 */
#ifndef JOBQ_HISTOGRAM_H
#define JOBQ_HISTOGRAM_H

#include "port/pg_bitutils.h"

#include "shmem/shmem.h"

#define HISTOGRAM_UNIT_USECS 125 /* the width of the first buckets, in microseconds */

/* The times that a transaction has collected. */
typedef struct LocalHistogram
{
	int64 sum_usecs;
	int nused;
	uint64 used_bitmap[2];                 /* bit i is set if bucket i is in used */
	uint8 used_buckets[HISTOGRAM_BUCKETS]; /* the numbers of the buckets that have a time */
	int32 buckets[HISTOGRAM_BUCKETS];      /* the others are not initialized */
} LocalHistogram;

static inline void
histogram_init(LocalHistogram *local)
{
	StaticAssertStmt(HISTOGRAM_BUCKETS <= 128, "seen must have a bit for each bucket");
	local->sum_usecs = local->nused = 0;
	local->used_bitmap[0] = local->used_bitmap[1] = 0;
}

/* Returns the first bucket whose upper bound is not below a time, or the last one. */
static inline int
histogram_bucket(int64 usecs)
{
	uint64 units = (uint64) Max(usecs - 1, 0) / HISTOGRAM_UNIT_USECS;
	int shift = pg_leftmost_one_pos64(units | 4) - 2;

	return Min(4 * shift + (int) (units >> shift), HISTOGRAM_BUCKETS - 1);
}

/*
 * Returns the lower bound of a bucket in microseconds, which is the upper bound of the one before.
 */
static inline int64
histogram_lower_bound(int bucket)
{
	int shift = Max(bucket / 4 - 1, 0);

	return ((int64) (bucket - 4 * shift) << shift) * HISTOGRAM_UNIT_USECS;
}

/* Adds a time. A negative time counts as 0: the clock was set back while it was measured. */
static inline void
histogram_add(LocalHistogram *local, int64 usecs)
{
	unsigned bucket = histogram_bucket(usecs);
	uint64 bit = UINT64CONST(1) << (bucket % 64);

	if ((local->used_bitmap[bucket / 64] & bit) == 0)
	{
		local->used_bitmap[bucket / 64] |= bit;
		local->used_buckets[local->nused++] = (uint8) bucket;
		local->buckets[bucket] = 0;
	}
	local->buckets[bucket]++;
	local->sum_usecs += Max(usecs, 0);
}

/* Adds the times of a transaction to the histogram of a queue. The caller holds QueueSlot.mutex. */
static inline void
histogram_merge(LatencyHistogram *h, const LocalHistogram *local)
{
	for (int i = 0; i < local->nused; i++)
	{
		h->buckets[local->used_buckets[i]] += local->buckets[local->used_buckets[i]];
		h->count += local->buckets[local->used_buckets[i]];
	}
	h->sum_usecs += local->sum_usecs;
}

/* Returns how many times a histogram has in a bucket of the metrics. */
static inline int64
histogram_metric_bucket(const LatencyHistogram *h, int bucket)
{
	int width = HISTOGRAM_BUCKETS / METRIC_BUCKETS;
	int64 n = 0;

	for (int i = 0; i < width; i++)
		n += h->buckets[bucket * width + i];
	return n;
}

#endif
