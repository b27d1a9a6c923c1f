/*-------------------------------------------------------------------------
 *
 * schedules.c
 *		unschedule, run_schedule, pause_schedule, resume_schedule and schedule_next.
 *
 * The row of a schedule has the time when it is due next. The scheduler enqueues the job and sets
 * the following time in one transaction, in which it has locked the row (fire_schedules.c). A
 * commit that changes a schedule announces to the scheduler when it is due.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "common/pg_prng.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "admin/schedules.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"
#include "jobs/unique_key.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

#define MAX_CRON_LENGTH 1024
#define MAX_PREVIEW_RUNS 100000

/*
 * Sets *next to the time when a schedule is due next. It is later than now, and later than
 * last_run, the last due time that the scheduler has processed. If last_run is more than
 * SCHEDULE_MAX_SKEW_USECS in the future, the clock was wrong then, and last_run is ignored. Returns
 * false if the schedule is never due again.
 */
bool
schedule_compute_next_run(const CronExpr *expr, pg_tz *tz, TimestampTz now, TimestampTz last_run,
						  TimestampTz *next)
{
	return cron_next_match(
		expr, tz,
		last_run <= timestamp_add(now, SCHEDULE_MAX_SKEW_USECS) ? Max(now, last_run) : now, next);
}

/*
 * Locks the name of a schedule until the transaction ends, so that no other call of schedule() or
 * unschedule() changes it meanwhile. The scheduler does not take this lock, only that of the row.
 * Needs spi_begin().
 *
 * A unique index makes other inserts of the name wait for this transaction, even after the row is
 * deleted. Unlike a heavyweight lock, this uses no shared memory, so a transaction can lock any
 * number of names.
 */
void
schedule_lock(Datum name)
{
	static SpiStatement insert = {
		.sql = "INSERT INTO jobq_internal.schedule_lock VALUES ($1) RETURNING ctid",
		.expected = SPI_OK_INSERT_RETURNING,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	static SpiStatement remove = {.sql = "DELETE FROM jobq_internal.schedule_lock WHERE ctid = $1",
								  .expected = SPI_OK_DELETE,
								  .force_index_scan = true,
								  .nargs = 1,
								  .argtypes = {TIDOID}};
	bool isnull;
	Datum tid;

	(void) spi_run(&insert, &name, NULL);
	tid = spi_value(0, 1, &isnull);
	(void) spi_run(&remove, &tid, NULL);
}

/*
 * Reads a cron expression and a time zone from two arguments. Raises 22004 if the expression is
 * null, and 22023 if one of them is not valid.
 */
void
schedule_parse_cron_args(FunctionCallInfo fcinfo, int cron_arg, int timezone_arg, CronExpr *expr,
						 pg_tz **tz)
{
	arg_not_null(fcinfo, cron_arg, "cron");
	cron_parse(text_to_cstring(arg_text(fcinfo, cron_arg, "cron", MAX_CRON_LENGTH)), expr);
	*tz = cron_lookup_timezone(
		PG_ARGISNULL(timezone_arg)
			? "UTC"
			: text_to_cstring(arg_text(fcinfo, timezone_arg, "timezone", JOBQ_MAX_NAME)));
}

/*
 * Returns the privileges of a role on the queue of a schedule, or `missing` if no schedule has the
 * name. Needs spi_begin().
 */
uint32
schedule_privileges(Datum name, Oid role, uint32 if_missing)
{
	static SpiStatement query = {.sql = "SELECT queue_id FROM jobq_internal.schedule"
										" WHERE name = $1",
								 .expected = SPI_OK_SELECT,
								 .force_index_scan = true,
								 .nargs = 1,
								 .argtypes = {TEXTOID}};
	bool isnull;

	if (spi_run(&query, &name, NULL) == 0)
		return if_missing;
	return privileges_for_role(queue_by_id(DatumGetInt32(spi_value(0, 1, &isnull))), role);
}

/* Raises 42501 for a schedule. */
void
schedule_permission_error(Datum name, const char *hint)
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for schedule \"%s\"", TextDatumGetCString(name)),
					errhint("%s", hint)));
}

/*
 * Returns true if a role manages a schedule, and false if there is none that it may read. Otherwise
 * raises 42501. Needs spi_begin().
 */
static bool
can_manage_schedule(Datum name, Oid role)
{
	uint32 privileges = schedule_privileges(name, role, 0);

	if ((privileges & PRIVILEGES_TO_READ) != 0 && (privileges & PRIVILEGE_MANAGE) == 0)
		schedule_permission_error(
			name, "Ask the queue's owner to grant you the \"manage\" privilege with "
				  "jobq.grant_queue().");
	return (privileges & PRIVILEGE_MANAGE) != 0;
}

/* Does the same, and locks the name of the schedule if the role manages it. */
static bool
lock_schedule_if_permitted(Datum name, Oid role)
{
	if (!can_manage_schedule(name, role))
		return false;
	schedule_lock(name);
	return can_manage_schedule(name, role); /* the name may belong to another schedule by now */
}

/*
 * unschedule(name): removes a schedule and its history. Jobs that it has enqueued stay. Returns
 * false if there is no schedule of this name, or none that the current user may read.
 *
 * Errors: 22004; 42501 if the current user may read the schedule, but does not manage its queue.
 */
PG_FUNCTION_INFO_V1(jobq_unschedule);
Datum
jobq_unschedule(PG_FUNCTION_ARGS)
{
	static SpiStatement delete_schedule = {.sql =
											   "DELETE FROM jobq_internal.schedule WHERE name = $1",
										   .expected = SPI_OK_DELETE,
										   .force_index_scan = true,
										   .nargs = 1,
										   .argtypes = {TEXTOID}};
	static SpiStatement delete_runs = {.sql = "DELETE FROM jobq_internal.schedule_run"
											  " WHERE schedule = $1",
									   .expected = SPI_OK_DELETE,
									   .force_index_scan = true,
									   .nargs = 1,
									   .argtypes = {TEXTOID}};
	DbSlot *db = check_call_allowed("unschedule", CALL_WRITES);
	SpiScope scope;
	Datum name;
	bool found;

	arg_not_null(fcinfo, 0, "name");
	name = PG_GETARG_DATUM(0);
	xact_call_begin(db);
	spi_begin(&scope);
	found = lock_schedule_if_permitted(name, scope.userid) &&
			spi_run(&delete_schedule, &name, NULL) > 0;
	if (found)
		(void) spi_run(&delete_runs, &name, NULL);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_BOOL(found);
}

/* A schedule that the current call has locked. */
typedef struct LockedSchedule
{
	Datum name;
	bool enabled;
	bool paused;
	bool has_next_run;
	bool broken; /* it is enabled, but its next time could not be computed */
	TimestampTz next_run;
	TimestampTz last_run; /* DT_NOBEGIN: none */
	char *cron;
	char *timezone;
	int64 version; /* of its row */
} LockedSchedule;

/*
 * Begins a call that changes the schedule in its first argument, and locks it. Raises 42501 if the
 * current user may read it, but does not manage its queue, and 42704 if there is none that it may
 * read. spi_end() and xact_call_end() must follow.
 */
static void
begin_schedule_change(FunctionCallInfo fcinfo, DbSlot *db, SpiScope *scope,
					  LockedSchedule *schedule)
{
	static SpiStatement query = {
		.sql = "SELECT paused, enabled, next_run, last_run, cron, timezone, version,"
			   " enabled AND next_run IS NULL AND NOT finished"
			   " FROM jobq_internal.schedule WHERE name = $1 ORDER BY version DESC LIMIT 1"
			   " FOR UPDATE",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	bool isnull;

	arg_not_null(fcinfo, 0, "name");
	schedule->name = PointerGetDatum(PG_GETARG_TEXT_PP(0));
	xact_call_begin(db);
	spi_begin(scope);
	if (!lock_schedule_if_permitted(schedule->name, scope->userid) ||
		spi_run(&query, &schedule->name, NULL) == 0)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("schedule \"%s\" does not exist", TextDatumGetCString(schedule->name)),
				 errhint("Check the name in the jobq.schedules view.")));
	schedule->enabled = DatumGetBool(spi_value(0, 2, &isnull));
	schedule->next_run = DatumGetTimestampTz(spi_value(0, 3, &isnull));
	schedule->has_next_run = !isnull;
	schedule->last_run = DatumGetTimestampTz(spi_value(0, 4, &isnull));
	if (isnull)
		schedule->last_run = DT_NOBEGIN;
	schedule->cron = TextDatumGetCString(spi_value(0, 5, &isnull));
	schedule->timezone = TextDatumGetCString(spi_value(0, 6, &isnull));
	schedule->version = DatumGetInt64(spi_value(0, 7, &isnull));
	schedule->broken = DatumGetBool(spi_value(0, 8, &isnull));
	schedule->paused = DatumGetBool(spi_value(0, 1, &isnull));
}

/*
 * Deletes the runs of a schedule beyond the latest 100, after the caller has added some. It stops
 * after that many, because a search for more would read all dead rows. The caller has locked the
 * schedule, whose row has this version, and has called spi_begin().
 */
void
schedule_trim_runs(Datum name, int64 version, int nadded)
{
	static SpiStatement trim = {
		.sql = "WITH old AS (DELETE FROM jobq_internal.schedule_run WHERE ctid = ANY (ARRAY("
			   "SELECT ctid FROM jobq_internal.schedule_run WHERE schedule = $1"
			   " ORDER BY instant DESC OFFSET 100 LIMIT $3)) RETURNING job_id)"
			   " UPDATE jobq_internal.schedule SET has_old_jobs = true"
			   " WHERE name = $1 AND version = $2 AND NOT has_old_jobs AND EXISTS (SELECT FROM old"
			   " WHERE (SELECT true FROM jobq_internal.job WHERE id = old.job_id)"
			   " OR (SELECT true FROM jobq_internal.dead_letter WHERE id = old.job_id))",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 3,
		.argtypes = {TEXTOID, INT8OID, INT4OID}};
	Datum values[] = {name, Int64GetDatum(version), Int32GetDatum(nadded)};

	(void) spi_run(&trim, values, NULL);
}

/*
 * Records in schedule_run what the current user has done with a schedule, after the caller has
 * written the next version of its row. job_id is 0 if there is no job. Needs spi_begin().
 */
static void
record_manual_action(const LockedSchedule *schedule, const SpiScope *scope, TimestampTz now,
					 const char *outcome, int64 job_id)
{
	static SpiStatement insert_run = {
		.sql = "INSERT INTO jobq_internal.schedule_run (schedule, instant, outcome, at, job_id,"
			   " detail) VALUES ($1, $2, $3, $2, nullif($4, 0), $5)",
		.expected = SPI_OK_INSERT,
		.nargs = 5,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TEXTOID, INT8OID, TEXTOID}};
	const char *role = GetUserNameFromId(scope->userid, false);
	Datum values[] = {
		schedule->name, TimestampTzGetDatum(now), CStringGetTextDatum(outcome),
		Int64GetDatum(job_id),
		CStringGetTextDatum(psprintf("%s by %s", job_id == 0 ? outcome : "run", role))};

	(void) spi_run(&insert_run, values, NULL);
	schedule_trim_runs(schedule->name, schedule->version + 1, 1);
}

/* The unique key of the jobs of the schedule s, if they must not overlap. */
#define UNIQUE_KEY_SQL "CASE s.overlap WHEN 'skip' THEN " SCHEDULE_KEY_SQL("s.name") " END"

/*
 * Returns true if a new job would overlap with a live one, and the schedule does not allow this.
 * Sets *job_id to that job, or to 0 if an open transaction decides. Never waits for one. The caller
 * has locked this version of the row, and has called spi_begin().
 */
bool
schedule_overlaps(Datum name, int64 version, int64 *job_id)
{
	static SpiStatement query = {
		.sql = "SELECT s.queue_id, " UNIQUE_KEY_SQL ","
			   " coalesce((SELECT j.id FROM jobq_internal.job j WHERE j.id = ANY (s.earlier_jobs)"
			   " LIMIT 1), 0)"
			   " FROM jobq_internal.schedule s WHERE s.name = $1 AND s.version = $2"
			   " AND s.overlap = 'skip'",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 2,
		.argtypes = {TEXTOID, INT8OID}};
	Datum values[] = {name, Int64GetDatum(version)};
	QueueInfo *queue;
	StoreTable *job;
	UniqueKeyContext unique;
	bool isnull;
	bool is_free;

	if (spi_run(&query, values, NULL) == 0)
		return false;
	*job_id = DatumGetInt64(spi_value(0, 3, &isnull));
	queue = queue_by_id(DatumGetInt32(spi_value(0, 1, &isnull)));
	if (*job_id != 0 || queue == NULL)
		return *job_id != 0;
	job = store_open(TABLE_JOB);
	unique_key_begin(&unique, queue, job, false);
	is_free = unique_key_is_free(&unique, DatumGetTextPP(spi_value(0, 2, &isnull)), job_id) &&
			  unique_key_lock_conflicts(&unique);
	unique_key_end(&unique);
	store_close(job);
	return !is_free;
}

/*
 * Enqueues the job of a schedule for a time, and returns its id. With jitter, delays the job as the
 * schedule says. The caller has called schedule_overlaps(). Errors: 42704 queue; those of
 * enqueue().
 */
int64
schedule_enqueue(Datum name, int64 version, TimestampTz scheduled_at, bool jitter)
{
	static SpiStatement enqueue = {
		.sql = "SELECT jobq._enqueue_json(q.name, s.payload, s.options || jsonb_build_object("
			   "'delay', d.delay, 'expires_in', (s.options ->> 'expires_in')::interval + d.delay,"
			   " 'unique_key', " UNIQUE_KEY_SQL ", 'on_conflict', 'error',"
			   " 'headers', coalesce(nullif(s.options -> 'headers', 'null'), '{}')"
			   " || jsonb_build_object('schedule', s.name, 'scheduled_at', $3)))"
			   " FROM jobq_internal.schedule s,"
			   " LATERAL (SELECT name FROM jobq_internal.queue WHERE id = s.queue_id LIMIT 1) q,"
			   " LATERAL (SELECT coalesce(s.jitter * $4, '0') AS delay) d"
			   " WHERE s.name = $1 AND s.version = $2",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 4,
		.argtypes = {TEXTOID, INT8OID, TIMESTAMPTZOID, FLOAT8OID}};
	Datum values[] = {name, Int64GetDatum(version), TimestampTzGetDatum(scheduled_at),
					  Float8GetDatum(jitter ? pg_prng_double(&pg_global_prng_state) : 0)};
	bool isnull;

	if (spi_run(&enqueue, values, NULL) == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("the schedule's queue no longer exists")));
	return DatumGetInt64(spi_value(0, 1, &isnull));
}

/*
 * run_schedule(name): enqueues the job of a schedule now, also if the schedule is paused, and
 * returns its id. The times of the schedule stay as they are, so a broken one keeps the error that
 * explains why it has none. Errors: 22004; 42501, 42704 schedule; 55006 the job would overlap.
 */
PG_FUNCTION_INFO_V1(jobq_run_schedule);
Datum
jobq_run_schedule(PG_FUNCTION_ARGS)
{
	static SpiStatement update = {
		.sql = "UPDATE jobq_internal.schedule SET last_job = $2, last_outcome = 'enqueued',"
			   " last_error = CASE WHEN $3 THEN last_error END, version = version + 1"
			   " WHERE name = $1",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 3,
		.argtypes = {TEXTOID, INT8OID, BOOLOID}};
	DbSlot *db = check_call_allowed("run_schedule", CALL_WRITES);
	LockedSchedule schedule;
	TimestampTz now;
	Datum values[3];
	SpiScope scope;
	int64 job_id;

	begin_schedule_change(fcinfo, db, &scope, &schedule);
	now = clock_now();
	if (schedule_overlaps(schedule.name, schedule.version, &job_id))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("cannot run schedule \"%s\" because its previous job has not "
							   "finished",
							   TextDatumGetCString(schedule.name)),
						job_id != 0
							? errdetail("Job " INT64_FORMAT " is still waiting or running.", job_id)
							: 0,
						errhint("This schedule does not allow overlapping runs. Wait for the "
								"previous job to finish, or cancel it.")));
	job_id = schedule_enqueue(schedule.name, schedule.version, now, false);
	values[0] = schedule.name;
	values[1] = Int64GetDatum(job_id);
	values[2] = BoolGetDatum(schedule.broken);
	(void) spi_run(&update, values, NULL);
	record_manual_action(&schedule, &scope, now, "enqueued", job_id);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_INT64(job_id);
}

/*
 * Changes whether a schedule is enabled, and its next time. next_run DT_NOEND: it has none. Records
 * which role has done so. Needs spi_begin().
 */
static void
set_schedule_enabled(const LockedSchedule *schedule, const SpiScope *scope, bool enabled,
					 TimestampTz next_run)
{
	static SpiStatement update = {
		.sql = "UPDATE jobq_internal.schedule SET enabled = $2, paused = NOT $2,"
			   " next_run = nullif($3, 'infinity'),"
			   " finished = $2 AND $3 = 'infinity', changed = $4, version = version + 1,"
			   " last_error = CASE WHEN last_outcome = 'enqueued' THEN NULL ELSE last_error END"
			   " WHERE name = $1",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 4,
		.argtypes = {TEXTOID, BOOLOID, TIMESTAMPTZOID, TIMESTAMPTZOID}};
	TimestampTz now = clock_now();
	Datum values[] = {schedule->name, BoolGetDatum(enabled), TimestampTzGetDatum(next_run),
					  TimestampTzGetDatum(now)};

	(void) spi_run(&update, values, NULL);
	record_manual_action(schedule, scope, now, enabled ? "resumed" : "paused", 0);
}

/*
 * pause_schedule(name): a schedule enqueues no jobs until resume_schedule() is called. It keeps its
 * owner, with whose privileges it enqueues. Errors: those of run_schedule().
 */
PG_FUNCTION_INFO_V1(jobq_pause_schedule);
Datum
jobq_pause_schedule(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("pause_schedule", CALL_WRITES);
	LockedSchedule schedule;
	SpiScope scope;

	begin_schedule_change(fcinfo, db, &scope, &schedule);
	if (!schedule.paused)
		set_schedule_enabled(&schedule, &scope, false, DT_NOEND);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * resume_schedule(name): resumes a paused schedule, or a broken one whose time zone is known again.
 * Returns its next time, or null if it has none. The times of the pause count as if they had never
 * been. Errors: those of run_schedule(); 22023 the time zone is still not known.
 */
PG_FUNCTION_INFO_V1(jobq_resume_schedule);
Datum
jobq_resume_schedule(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("resume_schedule", CALL_WRITES);
	LockedSchedule schedule;
	SpiScope scope;

	begin_schedule_change(fcinfo, db, &scope, &schedule);
	if (!schedule.enabled || schedule.broken)
	{
		CronExpr expr;

		cron_parse(schedule.cron, &expr);
		/* The only time of "at" gets its job, however late. */
		schedule.has_next_run = schedule_compute_next_run(
			&expr, cron_lookup_timezone(schedule.timezone),
			expr.kind == CRON_AT ? Max(schedule.last_run, 0) : clock_now(), schedule.last_run,
			&schedule.next_run);
		set_schedule_enabled(&schedule, &scope, true,
							 schedule.has_next_run ? schedule.next_run : DT_NOEND);
	}
	spi_end(&scope);
	if (schedule.has_next_run)
		scheduler_request_task(TASK_FIRE_SCHEDULES, schedule.next_run);
	xact_call_end(false);
	if (!schedule.has_next_run)
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(schedule.next_run);
}

/*
 * schedule_next(cron, timezone, start_after, n): returns the first n times of a cron expression
 * that are later than start_after, or fewer if there are not so many. Errors: 22004; 22023.
 */
PG_FUNCTION_INFO_V1(jobq_schedule_next);
Datum
jobq_schedule_next(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	int n = arg_int32_range(fcinfo, 3, "n", 5, 1, MAX_PREVIEW_RUNS);
	TimestampTz after = PG_ARGISNULL(2) ? clock_now() : PG_GETARG_TIMESTAMPTZ(2);
	CronExpr expr;
	CronIterator iter;
	pg_tz *tz;
	Datum value;
	bool isnull = false;
	TimestampTz scheduled_at;

	(void) check_call_allowed("schedule_next", CALL_READS);
	schedule_parse_cron_args(fcinfo, 0, 1, &expr, &tz);
	if (TIMESTAMP_NOT_FINITE(after))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("start_after must be finite")));
	result_set_init(fcinfo);
	cron_iterator_init(&iter, &expr, tz, after);
	while (n-- > 0 && cron_iterator_next(&iter, &scheduled_at))
	{
		CHECK_FOR_INTERRUPTS();
		value = TimestampTzGetDatum(scheduled_at);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, &value, &isnull);
	}
	return (Datum) 0;
}
