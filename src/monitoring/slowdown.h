/* slowdown.h: detects whether and when jobs have slowed down */
#ifndef JOBQ_SLOWDOWN_H
#define JOBQ_SLOWDOWN_H

#include "datatype/timestamp.h"

#define NUM_TREND_BUCKETS 30 /* number of time buckets in the reporting period */

typedef struct JobRun
{
	TimestampTz started_at;
	double run_seconds;
	int bucket; /* time bucket in which the job finished */
} JobRun;

typedef struct Slowdown
{
	double median_before; /* typical run times, in seconds */
	double median_after;
	TimestampTz last_fast_at; /* the change happened between these times */
	TimestampTz first_slow_at;
} Slowdown;

extern bool slowdown_detect(const double *medians, JobRun *runs, int n, Slowdown *slowdown);

#endif
