/* slowdown.h: detects that jobs have become slower, and when */
#ifndef JOBQ_SLOWDOWN_H
#define JOBQ_SLOWDOWN_H

#include "datatype/timestamp.h"

#define TREND_STEPS 30 /* a trend divides its period into this many steps */

typedef struct JobRun
{
	TimestampTz started;
	double seconds;
	int step; /* in which it finished */
} JobRun;

typedef struct Slowdown
{
	double before; /* typical run times, in seconds */
	double after;
	TimestampTz earliest; /* the change happened between these times */
	TimestampTz latest;
} Slowdown;

extern bool slowdown_find(const double *medians, JobRun *runs, int n, Slowdown *slowdown);

#endif
