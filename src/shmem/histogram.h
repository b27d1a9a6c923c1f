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

#define HISTOGRAM_UNIT 125 /* the width of the first buckets, in microseconds */

/* The times that a transaction has collected. */
typedef struct NotedTimes
{
	int64 sum;
	int nused;
	uint64 seen[2];              /* bit i is set if bucket i is in used */
	uint8 used[TIME_BUCKETS];    /* the numbers of the buckets that have a time */
	int32 buckets[TIME_BUCKETS]; /* the others are not initialized */
} NotedTimes;

static inline void
histogram_begin(NotedTimes *p)
{
	StaticAssertStmt(TIME_BUCKETS <= 128, "seen must have a bit for each bucket");
	p->sum = p->nused = 0;
	p->seen[0] = p->seen[1] = 0;
}

/* Returns the first bucket whose upper bound is not below a time, or the last one. */
static inline int
histogram_bucket(int64 usecs)
{
	uint64 units = (uint64) Max(usecs - 1, 0) / HISTOGRAM_UNIT;
	int shift = pg_leftmost_one_pos64(units | 4) - 2;

	return Min(4 * shift + (int) (units >> shift), TIME_BUCKETS - 1);
}

/*
 * Returns the lower bound of a bucket in microseconds, which is the upper bound of the one before.
 */
static inline int64
histogram_bound(int bucket)
{
	int shift = Max(bucket / 4 - 1, 0);

	return ((int64) (bucket - 4 * shift) << shift) * HISTOGRAM_UNIT;
}

/* Adds a time. A negative time counts as 0: the clock was set back while it was measured. */
static inline void
histogram_add(NotedTimes *p, int64 usecs)
{
	unsigned bucket = histogram_bucket(usecs);
	uint64 bit = UINT64CONST(1) << (bucket % 64);

	if ((p->seen[bucket / 64] & bit) == 0)
	{
		p->seen[bucket / 64] |= bit;
		p->used[p->nused++] = (uint8) bucket;
		p->buckets[bucket] = 0;
	}
	p->buckets[bucket]++;
	p->sum += Max(usecs, 0);
}

/* Adds the times of a transaction to the histogram of a queue. The caller holds QueueSlot.mutex. */
static inline void
histogram_apply(TimeHistogram *h, const NotedTimes *p)
{
	for (int i = 0; i < p->nused; i++)
	{
		h->buckets[p->used[i]] += p->buckets[p->used[i]];
		h->count += p->buckets[p->used[i]];
	}
	h->sum += p->sum;
}

/* Returns how many times a histogram has in a bucket of the metrics. */
static inline int64
histogram_metric_bucket(const TimeHistogram *h, int bucket)
{
	int width = TIME_BUCKETS / METRIC_BUCKETS;
	int64 n = 0;

	for (int i = 0; i < width; i++)
		n += h->buckets[bucket * width + i];
	return n;
}

#endif
