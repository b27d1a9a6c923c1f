/*-------------------------------------------------------------------------
 *
 * cron_times.c
 *		Computes the times at which a cron expression fires in a given time zone.
 *
 * A zone's UTC offset changes from time to time, usually because of daylight saving time. We call
 * the period between two transitions a segment. Local time is continuous within a segment, so we
 * search one segment at a time, stepping from one matching local time to the next.
 *
 * If the expression specifies particular hours:
 * - times skipped by a forward transition fire once, at the moment of the transition
 * - times repeated by a backward transition fire only on their first occurrence, unless the
 *   schedule fires frequently (see fires_in_repeated_hour())
 *
 * An any_hour expression simply follows the wall clock, so skipped times don't fire and repeated
 * times fire twice.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "port/pg_bitutils.h"
#include "utils/datetime.h"
#include "utils/timestamp.h"

#include "base/cron.h"

/*
 * Upper bound on the gap between two matches of any valid expression. The worst case is February 29
 * restricted to a particular day of the week.
 */
#define SEARCH_HORIZON_SECS (INT64CONST(101) * 366 * SECS_PER_DAY)
/*
 * Upper bound on how far a transition can move local time backwards. We start searching this much
 * earlier, to learn which local times have already occurred.
 */
#define MAX_CLOCK_SETBACK_SECS (3 * SECS_PER_DAY)

#define EPOCH_OFFSET_SECS ((int64) (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * SECS_PER_DAY)

/* Integer division that rounds toward negative infinity. */
static inline int64
floor_div(int64 a, int64 b)
{
	return a / b - (a % b < 0);
}

static inline int64
to_unix(TimestampTz t)
{
	return floor_div(t, USECS_PER_SEC) + EPOCH_OFFSET_SECS;
}

static inline TimestampTz
from_unix(int64 seconds)
{
	return (seconds - EPOCH_OFFSET_SECS) * USECS_PER_SEC;
}

/*
 * Check whether a date matches. As in standard cron, the day-of-month and day-of-week fields are
 * ORed together, unless one of them starts with "*".
 */
static bool
day_matches(const CronExpr *e, int day, int days_in_month, int weekday)
{
	bool by_day = (e->days & (1u << day)) != 0 || (e->last_day && day == days_in_month);
	bool by_weekday = (e->weekdays & (1u << weekday)) != 0 ||
					  ((e->last_weekdays & (1u << weekday)) != 0 && day > days_in_month - 7);

	return e->any_day || e->any_weekday ? by_day && by_weekday : by_day || by_weekday;
}

/* Return the first matching minute of the day at or after "from", or -1 if there is none. */
static int
next_matching_minute(const CronExpr *e, int from)
{
	int hour = from / MINS_PER_HOUR;
	uint64 minutes = e->minutes & ~((UINT64CONST(1) << (from % MINS_PER_HOUR)) - 1);
	uint32 hours;

	if ((e->hours & (1u << hour)) && minutes)
		return hour * MINS_PER_HOUR + pg_rightmost_one_pos64(minutes);
	hours = hour == HOURS_PER_DAY - 1 ? 0 : e->hours & ~((2u << hour) - 1);
	return hours == 0
			   ? -1
			   : pg_rightmost_one_pos32(hours) * MINS_PER_HOUR + pg_rightmost_one_pos64(e->minutes);
}

/* Find the first matching local time in [from, end). Returns false if there is none. */
static bool
next_matching_local_time(const CronExpr *e, int64 from, int64 end, int64 *local)
{
	int64 start = -floor_div(-from, SECS_PER_MINUTE); /* round up to a whole minute */
	int64 jday = floor_div(start, MINS_PER_HOUR * HOURS_PER_DAY);
	int minute = (int) (start - jday * MINS_PER_HOUR * HOURS_PER_DAY);
	int year;
	int month;
	int day;

	if (e->kind == CRON_AT)
	{
		*local = e->at_unix_time;
		return e->at_unix_time >= from && e->at_unix_time < end;
	}
	if (from >= end)
		return false;
	j2date((int) jday + UNIX_EPOCH_JDATE, &year, &month, &day);
	while (jday * SECS_PER_DAY < end)
	{
		int days_in_month = day_tab[isleap(year)][month - 1];

		if (!(e->months & (1u << month)))
		{
			jday += days_in_month - day;
			day = days_in_month;
		}
		else if (day_matches(e, day, days_in_month, j2day((int) jday + UNIX_EPOCH_JDATE)) &&
				 (minute = next_matching_minute(e, minute)) >= 0)
		{
			*local = jday * SECS_PER_DAY + minute * SECS_PER_MINUTE;
			return *local < end;
		}
		minute = 0;
		jday++;
		if (++day > days_in_month)
		{
			day = 1;
			if (++month > MONTHS_PER_YEAR)
			{
				month = 1;
				year++;
			}
		}
	}
	return false;
}

/*
 * Decide whether a matching local time should fire a second time when the clocks go back.
 *
 * A frequent schedule should, or it would stall for an hour. We consider a schedule frequent if it
 * also fires in an adjacent hour, or more than twice in this one.
 */
static bool
fires_in_repeated_hour(const CronExpr *e, int64 local)
{
	int hour = (int) ((local - floor_div(local, SECS_PER_DAY) * SECS_PER_DAY) / SECS_PER_HOUR);
	uint32 adjacent_hours =
		1u << (hour + 1) % HOURS_PER_DAY | 1u << (hour + HOURS_PER_DAY - 1) % HOURS_PER_DAY;

	return e->kind == CRON_FIELDS &&
		   (e->any_hour || (e->hours & adjacent_hours) != 0 || pg_popcount64(e->minutes) > 2);
}

/* Position the iterator on the segment that contains the given instant. */
static void
seek_utc_offset_segment(CronIterator *iter, int64 at)
{
	pg_time_t t = at;
	pg_time_t boundary;
	long before;
	long after;
	int before_isdst;
	int after_isdst;
	int found =
		pg_next_dst_boundary(&t, &before, &before_isdst, &boundary, &after, &after_isdst, iter->tz);

	iter->utc_offset = before;
	iter->segment_end = found == 1 && boundary > at ? boundary : PG_INT64_MAX;
}

/*
 * Advance to the next segment. If the transition skips over a match of a fixed-hour expression, set
 * *instant to the time of the transition and return true.
 */
static bool
next_segment(CronIterator *iter, int64 *instant)
{
	int64 start = iter->segment_end;
	int64 local;
	bool fixed = iter->expr->kind != CRON_FIELDS || !iter->expr->any_hour;
	bool jumped = false;

	iter->max_local_time = Max(iter->max_local_time, start + iter->utc_offset);
	seek_utc_offset_segment(iter, start);
	iter->next_local_time = start + iter->utc_offset;
	if (fixed && iter->max_local_time < iter->next_local_time && start > iter->after)
	{
		jumped = next_matching_local_time(iter->expr, iter->max_local_time, iter->next_local_time,
										  &local);
		*instant = start;
	}
	if (jumped)
		iter->next_local_time++; /* don't fire twice at the instant of the transition */
	iter->next_local_time = Max(iter->next_local_time, iter->after + 1 + iter->utc_offset);
	return jumped;
}

/* Initialize an iterator over the matches later than "after". expr must outlive the iterator. */
void
cron_iterator_init(CronIterator *iter, const CronExpr *expr, pg_tz *tz, TimestampTz after)
{
	int64 ignored;

	iter->expr = expr;
	iter->tz = tz;
	iter->after = to_unix(after);
	iter->end = Min(iter->after + SEARCH_HORIZON_SECS, to_unix(END_TIMESTAMP) - 1);
	if (expr->kind == CRON_EVERY || (expr->kind == CRON_AT && expr->at_is_utc))
		return;
	seek_utc_offset_segment(iter, iter->after - MAX_CLOCK_SETBACK_SECS);
	iter->max_local_time = iter->after - MAX_CLOCK_SETBACK_SECS + iter->utc_offset;
	iter->next_local_time = iter->after + 1 + iter->utc_offset;
	while (iter->segment_end <= iter->after)
		(void) next_segment(iter, &ignored);
}

/* Fetch the next matching time. Returns false if there are no more. */
bool
cron_iterator_next(CronIterator *iter, TimestampTz *instant)
{
	const CronExpr *e = iter->expr;
	int64 found;
	int64 local;

	if (e->kind == CRON_EVERY)
		found = (floor_div(iter->after, e->interval_secs) + 1) * e->interval_secs;
	else if (e->kind == CRON_AT && e->at_is_utc)
		found = e->at_unix_time > iter->after ? e->at_unix_time : PG_INT64_MAX;
	else
		for (;;)
		{
			int64 end = Min(iter->segment_end, iter->end + 1);

			if (next_matching_local_time(e, iter->next_local_time, end + iter->utc_offset, &local))
			{
				found = local - iter->utc_offset;
				iter->next_local_time = local + 1;
				if (local < iter->max_local_time && !fires_in_repeated_hour(e, local))
					continue;
				break;
			}
			if (iter->segment_end > iter->end)
				return false;
			if (next_segment(iter, &found))
				break;
		}
	if (found > iter->end)
		return false;
	/* Advance the bounds, so that this instant can never be returned again. */
	iter->after = found;
	iter->end = Min(found + SEARCH_HORIZON_SECS, to_unix(END_TIMESTAMP) - 1);
	*instant = from_unix(found);
	return true;
}

/* Find the first match later than "after". Returns false if there is none. */
bool
cron_next_match(const CronExpr *expr, pg_tz *tz, TimestampTz after, TimestampTz *instant)
{
	CronIterator iter;

	cron_iterator_init(&iter, expr, tz, after);
	return cron_iterator_next(&iter, instant);
}

/*
 * Store the last "max" matches in [from, to] into instants[], in ascending order, and return how
 * many were found. To avoid scanning the whole range, we start with a small window ending at "to"
 * and widen it until we have enough.
 */
int
cron_latest_matches(const CronExpr *expr, pg_tz *tz, TimestampTz from, TimestampTz to,
					TimestampTz *instants, int max)
{
	int64 window = USECS_PER_HOUR;

	for (;;)
	{
		TimestampTz start = to - from <= window ? from : to - window;
		TimestampTz instant;
		CronIterator iter;
		int64 n = 0;

		cron_iterator_init(&iter, expr, tz, start - 1);
		while (cron_iterator_next(&iter, &instant) && instant <= to)
		{
			if (n++ >= max)
				memmove(instants, instants + 1, (max - 1) * sizeof(TimestampTz));
			instants[Min(n, max) - 1] = instant;
		}
		if (n >= max || start == from)
			return (int) Min(n, max);
		window *= 16;
	}
}
