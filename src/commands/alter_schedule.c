/*-------------------------------------------------------------------------
 *
 * alter_schedule.c
 *		jobq.alter_schedule(): changes when a schedule runs.
 *
 * It changes nothing else, because a manager must not choose what another role's command does.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "admin/schedules.h"
#include "base/args.h"
#include "base/clock.h"
#include "cache/installation.h"
#include "commands/command_declaration.h"
#include "commands/command_zone.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* Store a locked schedule's new timing, and return its next run time, or DT_NOEND. */
static TimestampTz
set_timing(const LockedSchedule *schedule, const ScheduleTiming *timing, TimestampTz old_next)
{
	static SpiStatement update = {
		.sql = "UPDATE jobq_internal.schedule SET cron = $2, timezone = $3,"
			   " next_run = nullif($4, 'infinity'), finished = false, changed = $5,"
			   " version = version + 1,"
			   " last_error = CASE WHEN last_outcome = 'failed' THEN last_error END"
			   " WHERE name = $1",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 5,
		.argtypes = {TEXTOID, TEXTOID, TEXTOID, TIMESTAMPTZOID, TIMESTAMPTZOID}};
	TimestampTz next = schedule->enabled
						   ? schedule_choose_next_run(timing, old_next, schedule->last_run)
						   : DT_NOEND;
	Datum values[] = {schedule->name, PointerGetDatum(timing->cron),
					  PointerGetDatum(timing->timezone), TimestampTzGetDatum(next),
					  TimestampTzGetDatum(clock_now())};

	(void) spi_run_standalone(&update, values, NULL);
	if (!TIMESTAMP_IS_NOEND(next))
		scheduler_request_task(TASK_FIRE_SCHEDULES, next);
	return next;
}

/*
 * alter_schedule(name, cron, timezone): change a schedule's timing, but not its owner. A null
 * argument keeps its value. Returns the next run time, or null if there is none.
 *
 * Errors: those of pause_schedule(); 22023 if there is no change or it is invalid.
 */
PG_FUNCTION_INFO_V1(jobq_alter_schedule);
Datum
jobq_alter_schedule(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("alter_schedule", CALL_WRITES);
	CommandDeclaration declaration;
	LockedSchedule schedule;
	ScheduleTiming timing;
	SpiScope scope;
	TimestampTz next;
	text *cron;
	text *timezone;

	schedule_begin_change(fcinfo, db, &scope, &schedule);
	MemoryContextSwitchTo(scope.caller_context);
	cron = cstring_to_text(schedule.cron);
	timezone = cstring_to_text(schedule.timezone);
	spi_end(&scope);
	if (PG_ARGISNULL(1) && PG_ARGISNULL(2))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("no changes specified for schedule \"%s\"",
							   TextDatumGetCString(schedule.name)),
						errhint("Pass cron, timezone, or both.")));
	timing = schedule_parse_timing(PG_ARGISNULL(1) ? cron : PG_GETARG_TEXT_PP(1),
								   PG_ARGISNULL(2) ? timezone : PG_GETARG_TEXT_PP(2));
	if (!PG_ARGISNULL(2) && command_declaration_read(queue_by_id(schedule.queue_id), &declaration))
		command_zone_check(declaration.command.sql, role_ref_oid(declaration.command.role),
						   timing.tz);
	next = schedule.has_next_run ? schedule.next_run : DT_NOEND;
	if (schedule.broken || !text_equals(timing.cron, cron) ||
		!text_equals(timing.timezone, timezone))
		next = set_timing(&schedule, &timing, next);
	xact_call_end(false);
	if (TIMESTAMP_IS_NOEND(next))
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(next);
}
