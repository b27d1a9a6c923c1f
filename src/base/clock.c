/*-------------------------------------------------------------------------
 *
 * clock.c
 *		The clock, and time arithmetic that saturates instead of overflowing.
 *
 * Times are in microseconds. A day always has 24 hours. A period that starts at a known time, such
 * as a delay, counts months and years on the UTC calendar. Other durations count a year as 365.25
 * days and each further month as 30, as extract(epoch FROM interval) does.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/int.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/guc.h"

#define HOURS_PER_YEAR ((int) (DAYS_PER_YEAR * HOURS_PER_DAY))

static TimestampTz
server_now(void)
{
#ifdef JOBQ_DEBUG
	return GetCurrentTimestamp() + jobq_debug_clock * INT64CONST(1000);
#else
	return GetCurrentTimestamp();
#endif
}

JobqClock jobq_clock = {server_now};

/* Return a * b, clamped to the range of int64. */
int64
saturating_mul(int64 a, int64 b)
{
	int64 result;

	if (!pg_mul_s64_overflow(a, b, &result))
		return result;
	return ((a < 0) == (b < 0)) ? PG_INT64_MAX : PG_INT64_MIN;
}

/*
 * Convert an interval to microseconds. Raises 22023, naming argname, unless the result is between
 * min and max. Pass min = 0 to reject negative intervals.
 */
int64
interval_to_usecs(const Interval *interval, const char *argname, int64 min, int64 max)
{
	int64 days = (int64) (interval->month % MONTHS_PER_YEAR) * DAYS_PER_MONTH + interval->day;
	int64 hours =
		(int64) (interval->month / MONTHS_PER_YEAR) * HOURS_PER_YEAR + days * HOURS_PER_DAY;
	int64 result = saturating_mul(hours, USECS_PER_HOUR);

	if (pg_add_s64_overflow(result, interval->time, &result))
		result = interval->time > 0 ? PG_INT64_MAX : PG_INT64_MIN;
	if (result < min)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 min > 0 ? errmsg("%s must be at least " INT64_FORMAT " ms", argname, min / 1000)
						 : errmsg("%s must not be negative", argname),
				 result >= 0 ? errhint("Check the unit. For example, 30 seconds is '30 s' in SQL "
									   "and 30*time.Second in Go.")
							 : 0));
	if (result > max)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("%s is too long", argname),
						errdetail_plural("The maximum is " INT64_FORMAT " day.",
										 "The maximum is " INT64_FORMAT " days.",
										 max / USECS_PER_DAY, max / USECS_PER_DAY)));
	return result;
}

/* Like interval_to_usecs(), but count months and years on the calendar, beginning at "start". */
int64
interval_to_usecs_from(TimestampTz start, const Interval *interval, const char *argname, int64 min,
					   int64 max)
{
	Interval months = {.month = interval->month};
	Interval exact = {.day = interval->day};
	Timestamp end;

	/* Beyond 1,000 years, the calendar could overflow, and any limit is exceeded anyway. */
	if (months.month == 0 || months.month > 12000 || months.month < -12000)
		return interval_to_usecs(interval, argname, min, max);
	end = DatumGetTimestamp(DirectFunctionCall2(timestamp_pl_interval, TimestampGetDatum(start),
												IntervalPGetDatum(&months)));
	if (pg_add_s64_overflow(interval->time, end - start, &exact.time))
		exact.time = interval->time;
	return interval_to_usecs(&exact, argname, min, max);
}

/* Format a duration as, for example, "500 ms" or "2 min", regardless of IntervalStyle. */
char *
format_duration(int64 usecs)
{
	if (usecs % USECS_PER_HOUR == 0)
		return psprintf(INT64_FORMAT " h", usecs / USECS_PER_HOUR);
	if (usecs % USECS_PER_MINUTE == 0)
		return psprintf(INT64_FORMAT " min", usecs / USECS_PER_MINUTE);
	if (usecs % USECS_PER_SEC == 0)
		return psprintf(INT64_FORMAT " s", usecs / USECS_PER_SEC);
	return psprintf(INT64_FORMAT " ms", usecs / 1000);
}

/* Return t + usecs, clamped to the range of finite timestamps. */
TimestampTz
timestamp_add(TimestampTz t, int64 usecs)
{
	TimestampTz result;

	if (pg_add_s64_overflow(t, usecs, &result) || result >= END_TIMESTAMP)
		return usecs > 0 ? END_TIMESTAMP - 1 : MIN_TIMESTAMP;
	return result < MIN_TIMESTAMP ? MIN_TIMESTAMP : result;
}
