/*-------------------------------------------------------------------------
 *
 * schedules.c
 *		unschedule, run_schedule, pause_schedule, resume_schedule and schedule_next.
 *
 * Each schedule's row stores its next run time. The scheduler locks the row, enqueues the job and
 * advances that time, all in one transaction (see fire_schedules.c). A transaction that changes a
 * schedule notifies the scheduler of the new run time at commit.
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

#include "admin/actor.h"
#include "admin/jobs.h"
#include "admin/schedules.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/jsonb_push.h"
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
 * Set *next to the schedule's first run time after both now and last_run, which is the latest run
 * that the scheduler has processed. Returns false if there are no more runs.
 *
 * If last_run is more than SCHEDULE_MAX_SKEW_USECS in the future, we assume that it came from a bad
 * clock and ignore it.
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
 * Lock a schedule name against concurrent schedule() and unschedule() calls until the end of the
 * transaction. The scheduler doesn't take this lock; it only locks the row. Requires spi_begin().
 *
 * We lock the name by inserting it into a table with a unique index. Concurrent inserts then wait
 * for our transaction, even though we delete the row right away. Unlike a heavyweight lock, this
 * uses no shared memory, so a transaction can lock any number of names.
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
 * Parse a cron expression and a time zone, which defaults to UTC. Raises 22004 if the expression is
 * NULL, and 22023 if either is invalid.
 */
ScheduleTiming
schedule_parse_timing(text *cron, text *timezone)
{
	ScheduleTiming timing = {.cron = cron, .timezone = timezone};

	if (cron == NULL)
		arg_null_error("cron");
	cron_parse(text_to_cstring(check_text_arg(cron, "cron", MAX_CRON_LENGTH)), &timing.expr);
	timing.tz = cron_lookup_timezone(
		timezone ? text_to_cstring(check_text_arg(timezone, "timezone", JOBQ_MAX_NAME)) : "UTC");
	/*
	 * Store the canonical zone name, except for numeric offsets, whose canonical form confusingly
	 * shows both signs (such as "<+02>-02").
	 */
	if (pg_get_timezone_name(timing.tz)[0] != '<')
		timing.timezone = cstring_to_text(pg_get_timezone_name(timing.tz));
	return timing;
}

/*
 * Return the next run time of a schedule whose timing is new. A run that was already due, at
 * old_next_run, is kept. Raises 22023 if the new timing has no future runs.
 */
TimestampTz
schedule_choose_next_run(const ScheduleTiming *timing, TimestampTz old_next_run,
						 TimestampTz last_run)
{
	TimestampTz next;

	if (schedule_compute_next_run(&timing->expr, timing->tz, clock_now(), last_run, &next))
		return old_next_run <= clock_now() ? old_next_run : next;
	ereport(ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("schedule time \"%s\" is in the past or more than 100 years in the future",
					text_to_cstring(timing->cron)),
			 errdetail("The schedule's time zone is \"%s\".", text_to_cstring(timing->timezone)),
			 errhint("To run a job immediately, use jobq.enqueue().")));
}

/*
 * Return the ID of the named schedule's queue, or 0 if there is no such schedule. Requires
 * spi_begin().
 */
int32
schedule_get_queue_id(Datum name)
{
	static SpiStatement query = {.sql = "SELECT queue_id FROM jobq_internal.schedule"
										" WHERE name = $1",
								 .expected = SPI_OK_SELECT,
								 .force_index_scan = true,
								 .nargs = 1,
								 .argtypes = {TEXTOID}};
	bool isnull;

	return spi_run(&query, &name, NULL) ? DatumGetInt32(spi_value(0, 1, &isnull)) : 0;
}

/* Raise a permission error (42501) for the named schedule. */
void
schedule_permission_error(Datum name, const char *hint)
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for schedule \"%s\"", TextDatumGetCString(name)),
					errhint("%s", hint)));
}

/*
 * Return true if the role manages the schedule, or false if the schedule does not exist or the role
 * has no privilege on its queue. Otherwise raises 42501. Requires spi_begin().
 */
static bool
can_manage_schedule(Datum name, Oid role)
{
	int32 queue_id = schedule_get_queue_id(name);
	uint32 privileges = queue_id ? privileges_for_role(queue_by_id(queue_id), role) : 0;

	if ((privileges & PRIVILEGES_GRANTABLE) != 0 && (privileges & PRIVILEGE_MANAGE) == 0)
		schedule_permission_error(
			name, "Ask the queue's owner to grant you the \"manage\" privilege with "
				  "jobq.grant_queue().");
	return (privileges & PRIVILEGE_MANAGE) != 0;
}

/* Like can_manage_schedule(), but also lock the schedule name on success. */
static bool
lock_schedule_if_permitted(Datum name, Oid role)
{
	if (!can_manage_schedule(name, role))
		return false;
	schedule_lock(name);
	return can_manage_schedule(name, role); /* recheck, now that we hold the lock */
}

/*
 * Look up and lock the schedule named by the first SQL argument. The caller must finish with
 * spi_end() and xact_call_end().
 *
 * Raises 42704 if the schedule does not exist or the user has no privilege on its queue, and 42501
 * if the user does not manage that queue.
 */
void
schedule_begin_change(FunctionCallInfo fcinfo, DbSlot *db, SpiScope *scope,
					  LockedSchedule *schedule)
{
	static SpiStatement query = {
		.sql = "SELECT paused, enabled, next_run, last_run, cron, timezone, version,"
			   " enabled AND next_run IS NULL AND NOT finished, queue_id"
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
	schedule->queue_id = DatumGetInt32(spi_value(0, 9, &isnull));
}

/*
 * Trim a schedule's history to the latest 100 runs, after the caller has added nadded runs. We stop
 * after deleting nadded rows, because looking for more would scan all the dead tuples. The caller
 * must have called spi_begin() and locked the given version of the schedule row.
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
 * Record a manual run or change in schedule_run, along with the user who requested it.
 * job_id is 0 if no job was enqueued. The caller must have called spi_begin() and incremented the
 * schedule's version.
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
	const char *actor = describe_actor(scope->userid);
	Datum values[] = {
		schedule->name, TimestampTzGetDatum(now), CStringGetTextDatum(outcome),
		Int64GetDatum(job_id),
		CStringGetTextDatum(psprintf("%s by %s", job_id == 0 ? outcome : "run", actor))};

	(void) spi_run(&insert_run, values, NULL);
	schedule_trim_runs(schedule->name, schedule->version + 1, 1);
}

/*
 * Remove a command whose schedule has been deleted, and cancel the runs that haven't started. The
 * scheduler drops the queue later; see command_queue.c.
 */
static void
remove_command(const QueueInfo *queue)
{
	static SpiStatement delete_handler = {
		.sql = "DELETE FROM jobq_internal.handler WHERE queue_id = $1",
		.expected = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum queue_id = Int32GetDatum(queue->id);

	jobs_cancel_waiting(queue);
	(void) spi_run_standalone(&delete_handler, &queue_id, NULL);
	scheduler_request_task(TASK_DROP_COMMAND_QUEUES, DT_NOBEGIN);
}

/*
 * unschedule(name): delete a schedule and its run history. Jobs that it has already enqueued are
 * unaffected, unless they are SQL commands, whose history stays with their queue. Returns false if
 * the schedule does not exist or is hidden from the current user.
 *
 * Errors: 22004 for a null name; 42501 if the user has a privilege on the schedule's queue, but
 * does not manage it.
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
	QueueInfo *queue = NULL;
	SpiScope scope;
	Datum name;
	bool found;

	arg_not_null(fcinfo, 0, "name");
	name = PG_GETARG_DATUM(0);
	xact_call_begin(db);
	spi_begin(&scope);
	found = lock_schedule_if_permitted(name, scope.userid);
	if (found)
	{
		queue = queue_by_id(schedule_get_queue_id(name));
		found = spi_run(&delete_schedule, &name, NULL) > 0;
		if (queue && queue->commands)
			record_manual_action(&(LockedSchedule) {.name = name}, &scope, clock_now(),
								 "unscheduled", 0);
		else
			(void) spi_run(&delete_runs, &name, NULL);
	}
	spi_end(&scope);
	if (queue && queue->commands)
		remove_command(queue);
	xact_call_end(false);
	PG_RETURN_BOOL(found);
}

/* SQL expression for the unique key of schedule s's jobs, or NULL if they may overlap. */
#define UNIQUE_KEY_SQL "CASE s.overlap WHEN 'skip' THEN " SCHEDULE_KEY_SQL("s.name") " END"

/*
 * Return true if the schedule forbids overlap and a previous job is still live. Sets *job_id to
 * that job, or to 0 if the answer depends on an in-progress transaction, which we never wait for.
 * The caller must have called spi_begin() and locked the given version of the schedule row.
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
 * Enqueue the job for the run at scheduled_at, and return its ID. If jitter is true, apply the
 * schedule's random delay. The caller must have checked schedule_overlaps().
 *
 * Errors: same as enqueue(), plus 42704 if the queue no longer exists.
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
		.argtypes = {TEXTOID, INT8OID, TEXTOID, FLOAT8OID}};
	Datum values[] = {name, Int64GetDatum(version),
					  CStringGetTextDatum(json_format_time(scheduled_at)),
					  Float8GetDatum(jitter ? pg_prng_double(&pg_global_prng_state) : 0)};
	bool isnull;

	if (spi_run(&enqueue, values, NULL) == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("the schedule's queue no longer exists")));
	return DatumGetInt64(spi_value(0, 1, &isnull));
}

/*
 * run_schedule(name): enqueue a schedule's job immediately, even if the schedule is paused, and
 * return the job ID. This does not affect next_run, so a broken schedule keeps the error that
 * explains why it has no next run.
 *
 * Errors: 22004 for a null name; 42501 or 42704 for the schedule; 55006 if the job would overlap
 * the previous one.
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

	schedule_begin_change(fcinfo, db, &scope, &schedule);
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

/* Record a job from rerun() as a manual run of the named schedule, if that still uses the queue. */
void
schedule_record_rerun(Datum name, int32 queue_id, int64 job_id)
{
	static SpiStatement update = {
		.sql = "UPDATE jobq_internal.schedule SET last_job = $2, last_outcome = 'enqueued',"
			   " version = version + 1 WHERE name = $1 AND queue_id = $3 RETURNING version - 1",
		.expected = SPI_OK_UPDATE_RETURNING,
		.force_index_scan = true,
		.nargs = 3,
		.argtypes = {TEXTOID, INT8OID, INT4OID}};
	Datum values[] = {name, Int64GetDatum(job_id), Int32GetDatum(queue_id)};
	SpiScope scope;

	xact_call_begin(installation_db_slot());
	spi_begin(&scope);
	if (spi_run(&update, values, NULL) > 0)
		record_manual_action(&(LockedSchedule) {.name = name, .version = spi_int64(0, 1)}, &scope,
							 clock_now(), "enqueued", job_id);
	spi_end(&scope);
	xact_call_end(false);
}

/*
 * Pause or resume a schedule, set its next run time (DT_NOEND for none), and record who made the
 * change. Requires spi_begin().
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
 * pause_schedule(name): stop a schedule from enqueueing jobs until resume_schedule() is called.
 * This does not change the schedule's owner, whose privileges are used to enqueue.
 *
 * Errors: 22004 for a null name; 42501 or 42704 for the schedule.
 */
PG_FUNCTION_INFO_V1(jobq_pause_schedule);
Datum
jobq_pause_schedule(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("pause_schedule", CALL_WRITES);
	LockedSchedule schedule;
	SpiScope scope;

	schedule_begin_change(fcinfo, db, &scope, &schedule);
	if (!schedule.paused)
		set_schedule_enabled(&schedule, &scope, false, DT_NOEND);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * resume_schedule(name): resume a paused schedule, or a broken one whose time zone is valid again.
 * Returns the next run time, or null if there is none. Runs that fell within the pause are not made
 * up or counted as missed.
 *
 * Errors: same as pause_schedule(), plus 22023 if the time zone is still unrecognized.
 */
PG_FUNCTION_INFO_V1(jobq_resume_schedule);
Datum
jobq_resume_schedule(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("resume_schedule", CALL_WRITES);
	LockedSchedule schedule;
	SpiScope scope;

	schedule_begin_change(fcinfo, db, &scope, &schedule);
	if (!schedule.enabled || schedule.broken)
	{
		CronExpr expr;

		cron_parse(schedule.cron, &expr);
		/* A one-time "at" schedule still runs, even if its time passed during the pause. */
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
 * schedule_next(cron, timezone, start_after, n): return up to n upcoming run times for a cron
 * expression, starting after start_after. Raises 22004 or 22023 for an invalid argument.
 */
PG_FUNCTION_INFO_V1(jobq_schedule_next);
Datum
jobq_schedule_next(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	int n = arg_int32_range(fcinfo, 3, "n", 5, 1, MAX_PREVIEW_RUNS);
	TimestampTz after = PG_ARGISNULL(2) ? clock_now() : PG_GETARG_TIMESTAMPTZ(2);
	ScheduleTiming timing;
	CronIterator iter;
	Datum value;
	bool isnull = false;
	TimestampTz scheduled_at;

	(void) check_call_allowed("schedule_next", CALL_READS);
	timing = schedule_parse_timing(optional_text_arg(fcinfo, 0), optional_text_arg(fcinfo, 1));
	if (TIMESTAMP_NOT_FINITE(after))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("start_after must be finite")));
	result_set_init(fcinfo);
	cron_iterator_init(&iter, &timing.expr, timing.tz, after);
	while (n-- > 0 && cron_iterator_next(&iter, &scheduled_at))
	{
		CHECK_FOR_INTERRUPTS();
		value = TimestampTzGetDatum(scheduled_at);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, &value, &isnull);
	}
	return (Datum) 0;
}
