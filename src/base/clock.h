/* clock.h: the clock, and timestamp and interval arithmetic */
#ifndef JOBQ_CLOCK_H
#define JOBQ_CLOCK_H

#include "datatype/timestamp.h"
#include "utils/timestamp.h"

/* jobq's time source. We call it through a function pointer so that tests can replace it. */
typedef struct JobqClock
{
	TimestampTz (*now)(void);
} JobqClock;

extern JobqClock jobq_clock;

#define clock_now() (jobq_clock.now())

extern int64 interval_to_usecs(const Interval *interval, const char *argname, int64 min, int64 max);
extern int64 interval_to_usecs_from(TimestampTz start, const Interval *interval,
									const char *argname, int64 min, int64 max);
extern char *format_duration(int64 usecs);
extern TimestampTz timestamp_add(TimestampTz t, int64 usecs);
extern int64 saturating_mul(int64 a, int64 b);

#endif
