/*
 * histogram.h: histograms of job wait times and run times
 *
 * A transaction accumulates its measurements locally, and merges them into the queue's histogram at
 * commit.
 *
 * The first eight buckets divide the first millisecond evenly. Beyond that, each power of two is
 * split into four equal buckets, which is fine enough for estimating percentiles. Every eight
 * buckets map to one exported metrics bucket, whose bounds grow by a factor of 4.
 */
#ifndef JOBQ_HISTOGRAM_H
#define JOBQ_HISTOGRAM_H

#include "port/pg_bitutils.h"

#include "shmem/shmem.h"

#define HISTOGRAM_UNIT_USECS 125 /* width of the smallest buckets */

/* Durations accumulated by the current transaction. */
typedef struct LocalHistogram
{
	int64 sum_usecs;
	int nused;
	uint64 used_bitmap[2];                 /* bit i is set if bucket i is nonempty */
	uint8 used_buckets[HISTOGRAM_BUCKETS]; /* indexes of the nonempty buckets */
	int32 buckets[HISTOGRAM_BUCKETS];      /* counts; empty buckets are uninitialized */
} LocalHistogram;

static inline void
histogram_init(LocalHistogram *local)
{
	StaticAssertStmt(HISTOGRAM_BUCKETS <= 128, "used_bitmap must have a bit for each bucket");
	local->sum_usecs = local->nused = 0;
	local->used_bitmap[0] = local->used_bitmap[1] = 0;
}

/*
 * Return the bucket for a duration. Upper bounds are inclusive, and the last bucket is unbounded.
 */
static inline int
histogram_bucket(int64 usecs)
{
	uint64 units = (uint64) Max(usecs - 1, 0) / HISTOGRAM_UNIT_USECS;
	int shift = pg_leftmost_one_pos64(units | 4) - 2;

	return Min(4 * shift + (int) (units >> shift), HISTOGRAM_BUCKETS - 1);
}

/* Return a bucket's lower bound (the previous bucket's upper bound), in microseconds. */
static inline int64
histogram_lower_bound(int bucket)
{
	int shift = Max(bucket / 4 - 1, 0);

	return ((int64) (bucket - 4 * shift) << shift) * HISTOGRAM_UNIT_USECS;
}

/* Add a duration. Negative values, which occur if the clock is set back, are treated as 0. */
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

/* Merge a transaction's histogram into the queue's. The caller must hold QueueSlot.mutex. */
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

/* Return the number of measurements in one of the coarser buckets exported as metrics. */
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
