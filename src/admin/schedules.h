/* schedules.h: schedule timing, locking and job creation */
#ifndef JOBQ_SCHEDULES_H
#define JOBQ_SCHEDULES_H

#include "datatype/timestamp.h"
#include "fmgr.h"

#include "base/compat.h"
#include "base/cron.h"
#include "base/names.h"
#include "cache/spi.h"
#include "shmem/shmem.h"

/*
 * Per-schedule limits: the number of runs shown in the schedule_runs view, and the number of late
 * or missed runs that the scheduler will catch up on.
 */
#define SCHEDULE_RUNS_RETAINED 100
#define SCHEDULE_MAX_MISSED 100

/*
 * The most recent missed run is still enqueued if it is at most SCHEDULE_GRACE_USECS late.
 *
 * A last_run more than SCHEDULE_MAX_SKEW_USECS in the future is assumed to come from a bad clock,
 * and is ignored. A schedule that is overdue by more than the same amount is considered to have
 * missed its runs.
 */
#define SCHEDULE_GRACE_USECS (60 * USECS_PER_SEC)
#define SCHEDULE_MAX_SKEW_USECS (3 * USECS_PER_HOUR)

/* SQL expression for the unique key of a schedule's jobs. "name" is itself an SQL expression. */
#define SCHEDULE_KEY_SQL(name)                                                            \
	"'" JOBQ_SCHEDULE_KEY_PREFIX "' || CASE WHEN octet_length(" name ") < 200 THEN " name \
	" ELSE encode(sha256(convert_to(" name ", 'UTF8')), 'hex') END"

/* A parsed cron expression and time zone. */
typedef struct ScheduleTiming
{
	text *cron;
	text *timezone; /* as it is stored */
	CronExpr expr;
	pg_tz *tz;
} ScheduleTiming;

/* A schedule row locked by schedule_begin_change(). */
typedef struct LockedSchedule
{
	Datum name;
	int32 queue_id;
	bool enabled;
	bool paused;
	bool has_next_run;
	bool broken; /* enabled, but next_run could not be computed */
	TimestampTz next_run;
	TimestampTz last_run; /* DT_NOBEGIN if none */
	char *cron;
	char *timezone;
	int64 version; /* value of the version column */
} LockedSchedule;

extern ScheduleTiming schedule_parse_timing(text *cron, text *timezone);
extern TimestampTz schedule_choose_next_run(const ScheduleTiming *timing, TimestampTz old_next_run,
											TimestampTz last_run);
extern void schedule_begin_change(FunctionCallInfo fcinfo, DbSlot *db, SpiScope *scope,
								  LockedSchedule *schedule);
extern void schedule_record_rerun(Datum name, int32 queue_id, int64 job_id);
extern bool schedule_compute_next_run(const CronExpr *expr, pg_tz *tz, TimestampTz now,
									  TimestampTz last_run, TimestampTz *next);
extern bool schedule_overlaps(Datum name, int64 version, int64 *job_id);
extern int64 schedule_enqueue(Datum name, int64 version, TimestampTz scheduled_at, bool jitter);

extern void schedule_trim_runs(Datum name, int64 version, int nadded);
extern void schedule_lock(Datum name);
extern int32 schedule_get_queue_id(Datum name);
JOBQ_NORETURN extern void schedule_permission_error(Datum name, const char *hint);

#endif
