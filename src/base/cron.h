/* cron.h: parsing and evaluation of cron expressions */
#ifndef JOBQ_CRON_H
#define JOBQ_CRON_H

#include "datatype/timestamp.h"
#include "pgtime.h"

typedef enum CronKind
{
	CRON_FIELDS, /* minute, hour, day of month, month, day of week */
	CRON_EVERY,
	CRON_AT
} CronKind;

/* A parsed cron expression. Each field is a bitmask in which bit n is set if value n matches. */
typedef struct CronExpr
{
	CronKind kind;
	uint64 minutes;
	uint32 hours;
	uint32 days;
	bool last_day;
	uint32 months;
	uint32 weekdays;
	uint32 last_weekdays; /* weekdays with an "L" (last of the month) suffix */
	bool any_hour;        /* hour field starts with "*" or covers all 24 hours */
	bool any_day;         /* day-of-month field starts with "*" */
	bool any_weekday;
	int64 interval_secs; /* for CRON_EVERY */
	int64 at_unix_time;  /* for CRON_AT: in UTC if at_is_utc, else local time */
	bool at_is_utc;      /* the expression included a UTC offset */
} CronExpr;

/*
 * Iterator over the times that match an expression, in ascending order. An "instant" is a Unix time
 * in seconds, and a "local time" is an instant plus the zone's UTC offset.
 */
typedef struct CronIterator
{
	const CronExpr *expr;
	pg_tz *tz;
	int64 after; /* exclusive lower bound for the next instant */
	int64 end;   /* inclusive upper bound for the next instant */
	/* The current segment, that is, the period between two UTC offset transitions. */
	int64 segment_end; /* PG_INT64_MAX if there are no more transitions */
	long utc_offset;
	int64 next_local_time; /* local time at which to resume searching */
	int64 max_local_time;  /* latest local time reached in earlier segments */
} CronIterator;

extern void cron_parse(const char *text, CronExpr *expr);
extern pg_tz *cron_lookup_timezone(const char *name);
extern void cron_iterator_init(CronIterator *iter, const CronExpr *expr, pg_tz *tz,
							   TimestampTz after);
extern bool cron_iterator_next(CronIterator *iter, TimestampTz *instant);
extern bool cron_next_match(const CronExpr *expr, pg_tz *tz, TimestampTz after,
							TimestampTz *instant);
extern int cron_latest_matches(const CronExpr *expr, pg_tz *tz, TimestampTz from, TimestampTz to,
							   TimestampTz *instants, int max);

#endif
