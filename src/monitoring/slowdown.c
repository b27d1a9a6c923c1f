/*-------------------------------------------------------------------------
 *
 * slowdown.c
 *		Detect whether and when jobs have slowed down, for _job_stats().
 *
 * The per-bucket median run times tell us whether there is a slowdown, but a bucket can span hours.
 * To narrow down when it began, we classify individual runs as fast or slow, and look for the
 * change point that best separates them. The result is a time range, which is wider if runs are
 * infrequent or the fast and slow durations overlap.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <math.h>

#include "monitoring/slowdown.h"

/* Minimum number of nonempty buckets before and after the change. */
#define MIN_BUCKETS_BEFORE 3
#define MIN_BUCKETS_AFTER 2

/* If the latest bucket has this many runs, one slow bucket is enough to report a slowdown. */
#define BUSY_BUCKET_MIN_RUNS 50
#define MIN_SLOWDOWN_FACTOR 2
#define MIN_SLOWDOWN_SECONDS 0.1 /* smaller differences are noise */

/*
 * A change point is considered plausible if its log-likelihood is within this margin of the best
 * one. That corresponds to a likelihood ratio of about 150.
 */
#define LOG_LIKELIHOOD_MARGIN 5

static int
compare_doubles(const void *a, const void *b)
{
	return (*(const double *) a > *(const double *) b) -
		   (*(const double *) a < *(const double *) b);
}

static int
compare_start_times(const void *x, const void *y)
{
	const JobRun *a = x;
	const JobRun *b = y;

	return (a->started_at > b->started_at) - (a->started_at < b->started_at);
}

static double
median(const double *values, int n)
{
	double sorted[NUM_TREND_BUCKETS];

	memcpy(sorted, values, n * sizeof(double));
	qsort(sorted, n, sizeof(double), compare_doubles);
	return sorted[n / 2];
}

/* Return the log-likelihood of nslow slow runs out of n, assuming a constant probability. */
static double
log_likelihood(int nslow, int n)
{
	double fraction = (double) nslow / n;

	return nslow == 0 || nslow == n ? 0 : nslow * log(fraction) + (n - nslow) * log(1 - fraction);
}

/*
 * Estimate when a slowdown began. Runs that took longer than "threshold" count as slow. Requires at
 * least two runs, and sorts the array in place.
 */
static void
find_change_point(JobRun *runs, int n, double threshold, Slowdown *slowdown)
{
	double *scores = palloc(n * sizeof(double)); /* score for a change just before runs[i] */
	double best = -HUGE_VAL;
	int total_slow = 0;
	int nslow = 0;

	qsort(runs, n, sizeof(JobRun), compare_start_times);
	for (int i = 0; i < n; i++)
		total_slow += runs[i].run_seconds > threshold;
	for (int i = 1; i < n; i++)
	{
		nslow += runs[i - 1].run_seconds > threshold;
		if ((double) nslow / i < (double) total_slow / n)
			scores[i] = log_likelihood(nslow, i) + log_likelihood(total_slow - nslow, n - i);
		else
			scores[i] = -HUGE_VAL;
		best = Max(best, scores[i]);
	}
	slowdown->last_fast_at = DT_NOEND;
	for (int i = 1; i < n; i++)
	{
		if (scores[i] < best - LOG_LIKELIHOOD_MARGIN)
			continue;
		slowdown->last_fast_at = Min(slowdown->last_fast_at, runs[i - 1].started_at);
		slowdown->first_slow_at = runs[i].started_at;
	}
	pfree(scores);
}

/*
 * Check whether run times rose sharply at some point and have stayed high. If so, fill *slowdown
 * and return true. medians holds each time bucket's median run time, or -1 for an empty bucket. The
 * runs array may be overwritten.
 */
bool
slowdown_detect(const double *medians, JobRun *runs, int n, Slowdown *slowdown)
{
	double times[NUM_TREND_BUCKETS];
	int buckets[NUM_TREND_BUCKETS];
	int nbuckets = 0;
	int latest_runs = 0;
	int needed;

	for (int i = 0; i < NUM_TREND_BUCKETS; i++)
	{
		if (medians[i] < 0)
			continue;
		buckets[nbuckets] = i;
		times[nbuckets++] = medians[i];
	}
	for (int i = 0; i < n; i++)
		latest_runs += runs[i].bucket == NUM_TREND_BUCKETS - 1;
	needed = latest_runs >= BUSY_BUCKET_MIN_RUNS ? 1 : MIN_BUCKETS_AFTER;
	for (int first = MIN_BUCKETS_BEFORE; first <= nbuckets - needed; first++)
	{
		double before = median(times, first);
		int end = first;
		int nkept = 0;

		while (end < nbuckets &&
			   times[end] >= Max(MIN_SLOWDOWN_FACTOR * before, before + MIN_SLOWDOWN_SECONDS))
			end++;
		if (end < nbuckets)
			continue;
		/* Discard runs far from the change, since they may reflect a different slowdown. */
		for (int i = 0; i < n; i++)
			if (runs[i].bucket >= buckets[first - MIN_BUCKETS_BEFORE] &&
				runs[i].bucket <= buckets[Min(first + MIN_BUCKETS_AFTER, nbuckets) - 1])
				runs[nkept++] = runs[i];
		slowdown->median_before = before;
		slowdown->median_after = median(times + first, nbuckets - first);
		find_change_point(runs, nkept, (before + times[first]) / 2, slowdown);
		return true;
	}
	return false;
}
