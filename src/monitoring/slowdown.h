/* slowdown.h: detects that jobs have become slower, and when */
#ifndef JOBQ_SLOWDOWN_H
#define JOBQ_SLOWDOWN_H

#include "datatype/timestamp.h"

#define NUM_TREND_BUCKETS 30 /* a trend divides its period into this many steps */

typedef struct JobRun
{
	TimestampTz started_at;
	double run_seconds;
	int bucket; /* in which it finished */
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
