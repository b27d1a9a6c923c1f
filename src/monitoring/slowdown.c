/*-------------------------------------------------------------------------
 *
 * slowdown.c
 *		Detects that jobs have become slower, and when, for _job_stats().
 *
 * The trend's medians show whether there is a slowdown, but a step can be hours long. To date it,
 * we classify the individual runs as fast or slow, and find the times that best separate the two.
 * The result is a range, which widens if runs are rare or their durations overlap.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <math.h>

#include "monitoring/slowdown.h"

#define STEPS_BEFORE 3 /* steps with jobs that are needed before and after the change */
#define STEPS_AFTER 2
#define BUSY_STEP 50 /* with this many runs, the last step is evidence enough by itself */
#define MIN_FACTOR 2
#define MIN_SECONDS 0.1 /* smaller differences are noise */

/* A time is plausible if its log-likelihood is within this much of the best: a factor of 150. */
#define PLAUSIBLE 5

static int
compare_doubles(const void *a, const void *b)
{
	return (*(const double *) a > *(const double *) b) -
		   (*(const double *) a < *(const double *) b);
}

static int
compare_starts(const void *x, const void *y)
{
	const JobRun *a = x;
	const JobRun *b = y;

	return (a->started > b->started) - (a->started < b->started);
}

static double
median(const double *values, int n)
{
	double sorted[TREND_STEPS];

	memcpy(sorted, values, n * sizeof(double));
	qsort(sorted, n, sizeof(double), compare_doubles);
	return sorted[n / 2];
}

/* Returns the log-likelihood of n runs, if each has the same chance of being one of the slow. */
static double
likelihood(int slow, int n)
{
	double share = (double) slow / n;

	return slow == 0 || slow == n ? 0 : slow * log(share) + (n - slow) * log(1 - share);
}

/* Dates a slowdown from two or more runs, which it sorts. A run above the threshold is slow. */
static void
date_slowdown(JobRun *runs, int n, double threshold, Slowdown *slowdown)
{
	double *scores = palloc(n * sizeof(double)); /* for a change just before each run */
	double best = -HUGE_VAL;
	int all_slow = 0;
	int slow = 0;

	qsort(runs, n, sizeof(JobRun), compare_starts);
	for (int i = 0; i < n; i++)
		all_slow += runs[i].seconds > threshold;
	for (int i = 1; i < n; i++)
	{
		slow += runs[i - 1].seconds > threshold;
		if ((double) slow / i < (double) all_slow / n)
			scores[i] = likelihood(slow, i) + likelihood(all_slow - slow, n - i);
		else
			scores[i] = -HUGE_VAL;
		best = Max(best, scores[i]);
	}
	slowdown->earliest = DT_NOEND;
	for (int i = 1; i < n; i++)
	{
		if (scores[i] < best - PLAUSIBLE)
			continue;
		slowdown->earliest = Min(slowdown->earliest, runs[i - 1].started);
		slowdown->latest = runs[i].started;
	}
	pfree(scores);
}

/*
 * Returns true, and sets *slowdown, if jobs have been much slower from some step on. medians has
 * the median of the runs in each step, or -1 if there are none. Overwrites the runs.
 */
bool
slowdown_find(const double *medians, JobRun *runs, int n, Slowdown *slowdown)
{
	double times[TREND_STEPS];
	int steps[TREND_STEPS];
	int known = 0;
	int latest_runs = 0;
	int needed;

	for (int i = 0; i < TREND_STEPS; i++)
	{
		if (medians[i] < 0)
			continue;
		steps[known] = i;
		times[known++] = medians[i];
	}
	for (int i = 0; i < n; i++)
		latest_runs += runs[i].step == TREND_STEPS - 1;
	needed = latest_runs >= BUSY_STEP ? 1 : STEPS_AFTER;
	for (int first = STEPS_BEFORE; first <= known - needed; first++)
	{
		double before = median(times, first);
		int end = first;
		int kept = 0;

		while (end < known && times[end] >= Max(MIN_FACTOR * before, before + MIN_SECONDS))
			end++;
		if (end < known)
			continue;
		/* Leave out distant runs, which may belong to another slowdown. */
		for (int i = 0; i < n; i++)
			if (runs[i].step >= steps[first - STEPS_BEFORE] &&
				runs[i].step <= steps[Min(first + STEPS_AFTER, known) - 1])
				runs[kept++] = runs[i];
		slowdown->before = before;
		slowdown->after = median(times + first, known - first);
		date_slowdown(runs, kept, (before + times[first]) / 2, slowdown);
		return true;
	}
	return false;
}
