/* cron.h: cron expressions, and the times that they match in a time zone */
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

/* A parsed expression. The sets are bit masks: bit n represents the value n. */
typedef struct CronExpr
{
	CronKind kind;
	uint64 minutes;
	uint32 hours;
	uint32 days;
	bool last_day;
	uint32 months;
	uint32 weekdays;
	uint32 last_weekdays; /* those written with an L: the last one of the month */
	bool any_hour;        /* the hours begin with *, or are all 24 */
	bool any_day;         /* the days of the month begin with * */
	bool any_weekday;
	int64 interval_secs; /* seconds */
	int64 at_unix_time;  /* seconds since 1970, in UTC if at_is_utc, else on the wall clock */
	bool at_is_utc;      /* the expression contains an offset from UTC */
} CronExpr;

/*
 * A search for the matching times of an expression, in ascending order. Instants are in seconds
 * since 1970. Local times are what the wall clock shows, in the same unit: instant + offset.
 */
typedef struct CronIterator
{
	const CronExpr *expr;
	pg_tz *tz;
	int64 after; /* the next instant is later than this */
	int64 end;   /* and not later than this */
	/* The current segment: the time between two changes of the zone's offset. */
	int64 segment_end; /* PG_INT64_MAX: the offset never changes again */
	long utc_offset;
	int64 next_local_time; /* the local time from which the search continues */
	int64 max_local_time;  /* the latest local time that the segments before have reached */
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
