/* schedules.h: when schedules are due */
#ifndef JOBQ_SCHEDULES_H
#define JOBQ_SCHEDULES_H

#include "datatype/timestamp.h"
#include "fmgr.h"

#include "base/compat.h"
#include "base/cron.h"
#include "base/names.h"

/*
 * How many times of a schedule the view schedule_runs shows, and for how many late or missed
 * ones the scheduler enqueues a job.
 */
#define SCHEDULE_RUNS_RETAINED 100
#define SCHEDULE_MAX_MISSED 100

/*
 * A missed time still gets its job if it is the latest one, and not longer ago than SCHEDULE_GRACE_USECS.
 * If the last time of a schedule is further in the future than SCHEDULE_MAX_SKEW_USECS, the clock was
 * wrong then, and the schedule ignores that time. A schedule that is overdue by more than that has
 * missed its runs.
 */
#define SCHEDULE_GRACE_USECS (60 * USECS_PER_SEC)
#define SCHEDULE_MAX_SKEW_USECS (3 * USECS_PER_HOUR)

/* The SQL expression for the unique key of the jobs of a schedule, given that for its name. */
#define SCHEDULE_KEY_SQL(name)                                                            \
	"'" JOBQ_SCHEDULE_KEY_PREFIX "' || CASE WHEN octet_length(" name ") < 200 THEN " name \
	" ELSE encode(sha256(convert_to(" name ", 'UTF8')), 'hex') END"

extern bool schedule_compute_next_run(const CronExpr *expr, pg_tz *tz, TimestampTz now,
									  TimestampTz last_run, TimestampTz *next);
extern bool schedule_overlaps(Datum name, int64 version, int64 *job_id);
extern int64 schedule_enqueue(Datum name, int64 version, TimestampTz scheduled_at, bool jitter);

extern void schedule_trim_runs(Datum name, int64 version, int nadded);
extern void schedule_lock(Datum name);
extern void schedule_parse_cron_args(FunctionCallInfo fcinfo, int cron_arg, int timezone_arg,
									 CronExpr *expr, pg_tz **tz);
extern uint32 schedule_privileges(Datum name, Oid role, uint32 if_missing);
JOBQ_NORETURN extern void schedule_permission_error(Datum name, const char *hint);

#endif
