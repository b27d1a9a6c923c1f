/* schedule_define.h: creates a schedule, or changes its settings */
#ifndef JOBQ_SCHEDULE_DEFINE_H
#define JOBQ_SCHEDULE_DEFINE_H

#include "datatype/timestamp.h"
#include "fmgr.h"

#include "admin/schedules.h"
#include "base/args.h"

/* What schedule() or schedule_sql() asks for. */
typedef struct ScheduleRequest
{
	text *name;
	ScheduleTiming timing;
	text *queue;
	Jsonb *payload;
	text *missed;     /* NULL for the default */
	text *overlap;    /* likewise */
	Interval *jitter; /* NULL for none */
	bool enabled;
	OnConflict on_conflict;
	text *job_name;  /* NULL for none */
	text *group_key; /* likewise */
	Jsonb *headers;  /* likewise */
	Jsonb *options;  /* all job options, as they are stored */
	bool is_command; /* is this for schedule_sql()? */
} ScheduleRequest;

extern Interval *schedule_read_jitter(FunctionCallInfo fcinfo, int argno);
extern void schedule_read_job_options(FunctionCallInfo fcinfo, int argno, ScheduleRequest *request);
extern bool schedule_define(DbSlot *db, const ScheduleRequest *request, TimestampTz *next);

#endif
