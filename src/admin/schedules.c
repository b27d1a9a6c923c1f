/*-------------------------------------------------------------------------
 *
 * schedules.c
 *		schedule, unschedule, run_schedule, pause_schedule, resume_schedule and schedule_next.
 *
 * The row of a schedule has the time when it is due next. The scheduler enqueues the job and sets
 * the following time in one transaction, in which it has locked the row (fire_schedules.c). A
 * commit that changes a schedule announces to the scheduler when it is due.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "admin/queues.h"
#include "admin/schedules.h"
#include "base/args.h"
#include "base/clock.h"
#include "cache/installation.h"
#include "cache/queue_cache.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

#define MAX_CRON 1024
#define MAX_PREVIEW 100000
/* The value of objsubid in locks on names of schedules. queues.c and queue_drop.h use others. */
#define LOCK_SCHEDULE 7

/*
 * The arguments of schedule(). The columns of jobq.schedule begin in the same order. on_conflict
 * has no column.
 */
enum
{
	ARG_NAME,
	ARG_CRON,
	ARG_QUEUE,
	ARG_PAYLOAD,
	ARG_TIMEZONE,
	ARG_MISSED,
	ARG_OVERLAP,
	ARG_JOB_NAME,
	ARG_PRIORITY,
	ARG_MAX_ATTEMPTS,
	ARG_ENABLED,
	ARG_ON_CONFLICT
};

/*
 * Sets *next to the time when a schedule is due next. It is later than now, and later than
 * last_run, the last due time that the scheduler has processed. If last_run is more than
 * SCHEDULE_CLOCK_ERROR in the future, the clock was wrong then, and last_run is ignored. Returns
 * false if the schedule is never due again.
 */
bool
schedule_plan(const CronExpr *expr, pg_tz *tz, TimestampTz now, TimestampTz last_run,
			  TimestampTz *next)
{
	return cron_next(
		expr, tz, last_run <= timestamp_add(now, SCHEDULE_CLOCK_ERROR) ? Max(now, last_run) : now,
		next);
}

/*
 * Locks the name of a schedule until the transaction ends, so that no other call of schedule() or
 * unschedule() changes it meanwhile. The scheduler does not take this lock, only that of the row.
 */
static void
lock_schedule(const text *name)
{
	LockDatabaseObject(
		installation_table_oid(TABLE_QUEUE),
		hash_bytes((const unsigned char *) VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name)),
		LOCK_SCHEDULE, ExclusiveLock);
}

/*
 * Returns an argument that must be one of some words. null means the first one. Raises 22023 for
 * any other word.
 */
static const char *
word_arg(FunctionCallInfo fcinfo, int argno, const char *what, const char *const *words,
		 const char *hint)
{
	char *given;

	if (PG_ARGISNULL(argno))
		return words[0];
	given = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	for (int i = 0; words[i]; i++)
		if (strcmp(given, words[i]) == 0)
			return words[i];
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					errmsg("invalid %s \"%s\"", what, given), errhint("%s", hint)));
}

/*
 * Reads a cron expression and a time zone from two arguments. Raises 22004 if the expression is
 * null, and 22023 if one of them is not valid.
 */
static void
cron_args(FunctionCallInfo fcinfo, int cron_arg, int timezone_arg, CronExpr *expr, pg_tz **tz)
{
	arg_not_null(fcinfo, cron_arg, "cron");
	cron_parse(text_to_cstring(arg_text(fcinfo, cron_arg, "cron", MAX_CRON)), expr);
	*tz = cron_timezone(
		PG_ARGISNULL(timezone_arg)
			? "UTC"
			: text_to_cstring(arg_text(fcinfo, timezone_arg, "timezone", JOBQ_MAX_NAME)));
}

/* The schedule that has the name already. */
typedef struct OldSchedule
{
	bool exists;
	bool same_times; /* it is enabled and not broken, and its times stay the same */
	bool has_next;
	TimestampTz next_run;
	TimestampTz last_run; /* DT_NOBEGIN: none */
	int64 version;
} OldSchedule;

/*
 * Reads the schedule that has the name already, and locks its row. values has the arguments of
 * schedule(). Needs spi_begin().
 */
static void
find_old(Datum *values, OldSchedule *old)
{
	static SpiStatement find = {
		.sql = "SELECT next_run, last_run, enabled AND cron = $2 AND timezone = $3"
			   " AND (next_run IS NOT NULL OR finished), version"
			   " FROM jobq.schedule WHERE name = $1 ORDER BY version DESC LIMIT 1 FOR UPDATE",
		.result = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {TEXTOID, TEXTOID, TEXTOID}};
	Datum args[3] = {values[ARG_NAME], values[ARG_CRON], values[ARG_TIMEZONE]};
	bool isnull;

	memset(old, 0, sizeof(*old));
	old->last_run = DT_NOBEGIN;
	old->exists = spi_run(&find, args, NULL) > 0;
	if (!old->exists)
		return;
	old->next_run = DatumGetTimestampTz(spi_value(0, 1, &isnull));
	old->has_next = !isnull;
	old->last_run = DatumGetTimestampTz(spi_value(0, 2, &isnull));
	if (isnull)
		old->last_run = DT_NOBEGIN;
	old->same_times = DatumGetBool(spi_value(0, 3, &isnull));
	old->version = DatumGetInt64(spi_value(0, 4, &isnull));
}

/*
 * Returns the privileges of a role on the queue of a schedule. If no schedule has the name, returns
 * all privileges. Needs spi_begin().
 */
static uint32
privileges_on(Datum name, Oid role)
{
	static SpiStatement look = {.sql = "SELECT queue_id FROM jobq.schedule WHERE name = $1",
								.result = SPI_OK_SELECT,
								.nargs = 1,
								.argtypes = {TEXTOID}};
	bool isnull;

	if (spi_run(&look, &name, NULL) == 0)
		return PRIVILEGES_GRANTED;
	return privileges_of(queue_by_id(DatumGetInt32(spi_value(0, 1, &isnull))), role);
}

static void
permission_denied(Datum name, const char *hint)
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for schedule \"%s\"", TextDatumGetCString(name)),
					errhint("%s", hint)));
}

/*
 * Inserts or updates the row of a schedule. values and nulls have the arguments of schedule(), then
 * the owner, the next time, the current time, whether the schedule is finished, and the version of
 * the old row, or 0. Needs spi_begin().
 */
static void
write_schedule(Datum *values, char *nulls)
{
	static Oid types[] = {TEXTOID,        TEXTOID,        INT4OID, JSONBOID, TEXTOID, TEXTOID,
						  TEXTOID,        TEXTOID,        INT4OID, INT4OID,  BOOLOID, TEXTOID,
						  TIMESTAMPTZOID, TIMESTAMPTZOID, BOOLOID, INT8OID};

	(void) spi_run_once(
		"INSERT INTO jobq.schedule AS s (name, cron, queue_id, payload, timezone, missed, overlap,"
		" job_name, priority, max_attempts, enabled, owner, next_run, created, changed, finished,"
		" version)"
		" VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $14, $15, $16)"
		" ON CONFLICT (name, version) DO UPDATE SET version = s.version + 1,"
		" cron = excluded.cron, queue_id = excluded.queue_id,"
		" payload = excluded.payload, timezone = excluded.timezone, missed = excluded.missed,"
		" overlap = excluded.overlap, job_name = excluded.job_name, priority = excluded.priority,"
		" max_attempts = excluded.max_attempts, enabled = excluded.enabled,"
		" owner = excluded.owner, next_run = excluded.next_run, changed = excluded.changed,"
		" finished = excluded.finished, last_error = NULL",
		SPI_OK_INSERT, lengthof(types), types, values, nulls);
}

/*
 * Sets *next to the time when the schedule is due next. Returns false if it is disabled, or if it
 * keeps its times and the only one has passed. Raises 22023 if a new time has already passed.
 */
static bool
plan(const OldSchedule *old, const CronExpr *expr, pg_tz *tz, bool enabled, const char *cron,
	 TimestampTz *next)
{
	TimestampTz now = clock_now();

	if (!enabled)
		return false;
	/*
	 * A schedule whose times stay the same keeps its next time. So no due time is lost, and the
	 * only time of "at" does not come twice.
	 */
	if (old->exists && old->same_times)
	{
		*next = old->next_run;
		return old->has_next;
	}
	if (schedule_plan(expr, tz, now, old->last_run, next))
		return true;
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("\"%s\" is in the past", cron),
					errdetail("The time zone is %s.", pg_get_timezone_name(tz)),
					errhint("For a job that runs at once use jobq.enqueue().")));
}

/*
 * Returns true if a schedule of this name exists and is to stay as it is. Raises 42710 if it exists
 * and on_conflict is 'error'.
 */
static bool
keeps_old(const OldSchedule *old, Datum name, OnConflict on_conflict)
{
	if (old->exists && on_conflict == CONFLICT_ERROR)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("schedule \"%s\" already exists", TextDatumGetCString(name)),
						errhint("Use on_conflict => 'keep' to leave it as it is, "
								"or 'replace' to give it the new settings.")));
	return old->exists && on_conflict == CONFLICT_KEEP;
}

/*
 * schedule(name, cron, queue, ...): creates a schedule. An existing one gets the new settings, or
 * with on_conflict => 'keep' stays as it is. Returns the time when the schedule is due next. This
 * is null if an existing schedule was kept, if the schedule is disabled, or if it existed before
 * with the same only time, and that time has passed.
 *
 * Errors: 22004, 22023 bad argument, or a new schedule in the past; 42501, 42704 queue; 42501 if
 * the name belongs to a schedule that the current user does not manage; 42710 the name is taken,
 * with on_conflict => 'error'; JQ004 payload too large.
 */
PG_FUNCTION_INFO_V1(jobq_schedule);
Datum
jobq_schedule(PG_FUNCTION_ARGS)
{
	static const char *const missed_words[] = {"skip", "last", "all", NULL};
	static const char *const overlap_words[] = {"allow", "skip", NULL};
	DbSlot *db = call_check("schedule", CALL_WRITES);
	bool enabled = PG_ARGISNULL(ARG_ENABLED) || PG_GETARG_BOOL(ARG_ENABLED);
	OnConflict on_conflict = arg_on_conflict(fcinfo, ARG_ON_CONFLICT, CONFLICT_REPLACE);
	Datum values[ARG_ENABLED + 6];
	char nulls[ARG_ENABLED + 7];
	QueueInfo *queue;
	CronExpr expr;
	pg_tz *tz;
	OldSchedule old;
	SpiScope scope;
	TimestampTz next = 0;

	memset(nulls, ' ', sizeof(nulls));
	arg_not_null(fcinfo, ARG_NAME, "name");
	values[ARG_NAME] = PointerGetDatum(arg_text(fcinfo, ARG_NAME, "name", JOBQ_MAX_NAME));
	cron_args(fcinfo, ARG_CRON, ARG_TIMEZONE, &expr, &tz);
	values[ARG_CRON] = PG_GETARG_DATUM(ARG_CRON);
	values[ARG_TIMEZONE] = CStringGetTextDatum(pg_get_timezone_name(tz));
	values[ARG_MISSED] = CStringGetTextDatum(
		word_arg(fcinfo, ARG_MISSED, "missed", missed_words, "Use skip, last or all."));
	values[ARG_OVERLAP] = CStringGetTextDatum(
		word_arg(fcinfo, ARG_OVERLAP, "overlap", overlap_words, "Use allow or skip."));
	values[ARG_JOB_NAME] =
		PointerGetDatum(arg_text(fcinfo, ARG_JOB_NAME, "job_name", JOBQ_MAX_NAME));
	nulls[ARG_JOB_NAME] = PG_ARGISNULL(ARG_JOB_NAME) ? 'n' : ' ';
	values[ARG_PRIORITY] = Int32GetDatum(
		arg_int32_range(fcinfo, ARG_PRIORITY, "priority", 0, PG_INT16_MIN, PG_INT16_MAX));
	nulls[ARG_PRIORITY] = PG_ARGISNULL(ARG_PRIORITY) ? 'n' : ' ';
	values[ARG_MAX_ATTEMPTS] = Int32GetDatum(
		arg_int32_range(fcinfo, ARG_MAX_ATTEMPTS, "max_attempts", 0, 1, JOBQ_MAX_ATTEMPTS));
	nulls[ARG_MAX_ATTEMPTS] = PG_ARGISNULL(ARG_MAX_ATTEMPTS) ? 'n' : ' ';
	values[ARG_ENABLED] = BoolGetDatum(enabled);
	arg_not_null(fcinfo, ARG_PAYLOAD, "payload");
	values[ARG_PAYLOAD] = PG_GETARG_DATUM(ARG_PAYLOAD);

	xact_call_begin(db);
	(void) privileges_queue_arg(fcinfo, ARG_QUEUE, PRIVILEGE_MANAGE);
	queue_lock_name(PG_GETARG_TEXT_PP(ARG_QUEUE), ShareLock); /* so that the queue is not dropped */
	queue = privileges_queue_arg(fcinfo, ARG_QUEUE, PRIVILEGE_MANAGE);
	values[ARG_QUEUE] = Int32GetDatum(queue->id);
	queue_check_json(queue, PG_GETARG_JSONB_P(ARG_PAYLOAD), "payload");

	lock_schedule(PG_GETARG_TEXT_PP(ARG_NAME));
	values[ARG_ENABLED + 1] = CStringGetTextDatum(GetUserNameFromId(GetUserId(), false));
	spi_begin(&scope);
	find_old(values, &old);
	if ((privileges_on(values[ARG_NAME], scope.userid) & (PRIVILEGE_MANAGE | PRIVILEGE_OWN)) == 0)
		permission_denied(values[ARG_NAME],
						  "Another queue, which you do not manage, has a schedule of this name. "
						  "Choose another name.");
	if (keeps_old(&old, values[ARG_NAME], on_conflict))
	{
		spi_end(&scope);
		xact_call_end(false);
		PG_RETURN_NULL();
	}
	if (!plan(&old, &expr, tz, enabled, text_to_cstring(PG_GETARG_TEXT_PP(ARG_CRON)), &next))
		nulls[ARG_ENABLED + 2] = 'n';
	values[ARG_ENABLED + 2] = TimestampTzGetDatum(next);
	values[ARG_ENABLED + 3] = TimestampTzGetDatum(clock_now());
	values[ARG_ENABLED + 4] = BoolGetDatum(enabled && nulls[ARG_ENABLED + 2] == 'n');
	values[ARG_ENABLED + 5] = Int64GetDatum(old.version);
	write_schedule(values, nulls);
	spi_end(&scope);
	if (nulls[ARG_ENABLED + 2] == ' ')
		tell_scheduler(TASK_FIRE_SCHEDULES, next);
	xact_call_end(false);
	if (nulls[ARG_ENABLED + 2] == 'n')
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(next);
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
	static SpiStatement forget = {.sql = "DELETE FROM jobq.schedule WHERE name = $1",
								  .result = SPI_OK_DELETE,
								  .nargs = 1,
								  .argtypes = {TEXTOID}};
	static SpiStatement forget_runs = {.sql = "DELETE FROM jobq.schedule_run WHERE schedule = $1",
									   .result = SPI_OK_DELETE,
									   .nargs = 1,
									   .argtypes = {TEXTOID}};
	DbSlot *db = call_check("unschedule", CALL_WRITES);
	SpiScope scope;
	Datum name;
	uint32 privileges;
	bool found = false;

	arg_not_null(fcinfo, 0, "name");
	name = PG_GETARG_DATUM(0);
	xact_call_begin(db);
	lock_schedule(PG_GETARG_TEXT_PP(0));
	spi_begin(&scope);
	privileges = privileges_on(name, scope.userid);
	if ((privileges & (PRIVILEGE_MANAGE | PRIVILEGE_OWN)) != 0)
		found = spi_run(&forget, &name, NULL) > 0;
	else if ((privileges & PRIVILEGES_READ) != 0)
		permission_denied(
			name, "The owner of its queue can grant the privilege manage with jobq.grant_queue().");
	if (found)
		(void) spi_run(&forget_runs, &name, NULL);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_BOOL(found);
}

/* A schedule that the current call has locked. */
typedef struct LockedSchedule
{
	Datum name;
	bool enabled;
	bool has_next;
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
begin_change(FunctionCallInfo fcinfo, DbSlot *db, SpiScope *scope, LockedSchedule *s)
{
	static SpiStatement find = {
		.sql = "SELECT queue_id, enabled, next_run, last_run, cron, timezone, version,"
			   " enabled AND next_run IS NULL AND NOT finished"
			   " FROM jobq.schedule WHERE name = $1 ORDER BY version DESC LIMIT 1 FOR UPDATE",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	uint32 privileges = 0;
	bool isnull;

	arg_not_null(fcinfo, 0, "name");
	s->name = PointerGetDatum(PG_GETARG_TEXT_PP(0));
	xact_call_begin(db);
	lock_schedule(PG_GETARG_TEXT_PP(0));
	spi_begin(scope);
	if (spi_run(&find, &s->name, NULL) > 0)
		privileges =
			privileges_of(queue_by_id(DatumGetInt32(spi_value(0, 1, &isnull))), scope->userid);
	if ((privileges & (PRIVILEGES_READ | PRIVILEGE_OWN)) == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("schedule \"%s\" does not exist", TextDatumGetCString(s->name))));
	if ((privileges & (PRIVILEGE_MANAGE | PRIVILEGE_OWN)) == 0)
		permission_denied(
			s->name,
			"The owner of its queue can grant the privilege manage with jobq.grant_queue().");
	s->enabled = DatumGetBool(spi_value(0, 2, &isnull));
	s->next_run = DatumGetTimestampTz(spi_value(0, 3, &isnull));
	s->has_next = !isnull;
	s->last_run = DatumGetTimestampTz(spi_value(0, 4, &isnull));
	if (isnull)
		s->last_run = DT_NOBEGIN;
	s->cron = TextDatumGetCString(spi_value(0, 5, &isnull));
	s->timezone = TextDatumGetCString(spi_value(0, 6, &isnull));
	s->version = DatumGetInt64(spi_value(0, 7, &isnull));
	s->broken = DatumGetBool(spi_value(0, 8, &isnull));
}

/*
 * Records in schedule_run what the current user has done with a schedule, and deletes the oldest
 * row if there are 100. job_id is 0 if there is no job. Needs spi_begin().
 */
static void
note_change(const LockedSchedule *s, const SpiScope *scope, TimestampTz now, const char *outcome,
			int64 job_id)
{
	static SpiStatement note = {
		.sql = "WITH old AS (DELETE FROM jobq.schedule_run WHERE schedule = $1"
			   " AND instant = ANY (ARRAY("
			   "SELECT r.instant FROM jobq.schedule_run r WHERE r.schedule = $1"
			   " ORDER BY r.instant DESC OFFSET 99)))"
			   " INSERT INTO jobq.schedule_run (schedule, instant, outcome, at, job_id, detail)"
			   " VALUES ($1, $2, $3, $2, nullif($4, 0), $5)",
		.result = SPI_OK_INSERT,
		.nargs = 5,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TEXTOID, INT8OID, TEXTOID}};
	const char *role = GetUserNameFromId(scope->userid, false);
	Datum values[] = {
		s->name, TimestampTzGetDatum(now), CStringGetTextDatum(outcome), Int64GetDatum(job_id),
		CStringGetTextDatum(psprintf("%s by %s", job_id == 0 ? outcome : "run", role))};

	(void) spi_run(&note, values, NULL);
}

/*
 * Enqueues the job of a schedule for a time, and returns its id. The caller has locked this version
 * of the row, and has called spi_begin(). Errors: 42704 queue; those of enqueue().
 */
int64
schedule_enqueue(Datum name, int64 version, TimestampTz instant)
{
	static SpiStatement enqueue = {
		.sql = "SELECT jobq.enqueue(q.name, s.payload, name => s.job_name,"
			   " priority => s.priority, max_attempts => s.max_attempts,"
			   " headers => jsonb_build_object('schedule', s.name, 'scheduled_for', $3))"
			   " FROM jobq.schedule s JOIN jobq.queue q ON q.id = s.queue_id"
			   " WHERE s.name = $1 AND s.version = $2",
		.result = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {TEXTOID, INT8OID, TIMESTAMPTZOID}};
	Datum values[] = {name, Int64GetDatum(version), TimestampTzGetDatum(instant)};
	bool isnull;

	if (spi_run(&enqueue, values, NULL) == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("the queue of the schedule does not exist")));
	return DatumGetInt64(spi_value(0, 1, &isnull));
}

/*
 * run_schedule(name): enqueues the job of a schedule now, also if the schedule is paused, and
 * returns its id. The times of the schedule stay as they are, so a broken one keeps the error that
 * explains why it has none. Errors: 22004; 42501, 42704 schedule.
 */
PG_FUNCTION_INFO_V1(jobq_run_schedule);
Datum
jobq_run_schedule(PG_FUNCTION_ARGS)
{
	static SpiStatement change = {
		.sql = "UPDATE jobq.schedule SET last_job = $2, last_outcome = 'enqueued',"
			   " last_error = CASE WHEN $3 THEN last_error END, version = version + 1"
			   " WHERE name = $1",
		.result = SPI_OK_UPDATE,
		.nargs = 3,
		.argtypes = {TEXTOID, INT8OID, BOOLOID}};
	DbSlot *db = call_check("run_schedule", CALL_WRITES);
	LockedSchedule s;
	TimestampTz now;
	Datum values[3];
	SpiScope scope;
	int64 job_id;

	begin_change(fcinfo, db, &scope, &s);
	now = clock_now();
	job_id = schedule_enqueue(s.name, s.version, now);
	values[0] = s.name;
	values[1] = Int64GetDatum(job_id);
	values[2] = BoolGetDatum(s.broken);
	(void) spi_run(&change, values, NULL);
	note_change(&s, &scope, now, "enqueued", job_id);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_INT64(job_id);
}

/*
 * Changes whether a schedule is enabled, and its next time. next_run DT_NOEND: it has none. Records
 * which role has done so. Needs spi_begin().
 */
static void
enable_schedule(const LockedSchedule *s, const SpiScope *scope, bool enabled, TimestampTz next_run)
{
	static SpiStatement change = {
		.sql = "UPDATE jobq.schedule SET enabled = $2, next_run = nullif($3, 'infinity'),"
			   " finished = $2 AND $3 = 'infinity', changed = $4, version = version + 1,"
			   " last_error = CASE WHEN last_outcome = 'enqueued' THEN NULL ELSE last_error END"
			   " WHERE name = $1",
		.result = SPI_OK_UPDATE,
		.nargs = 4,
		.argtypes = {TEXTOID, BOOLOID, TIMESTAMPTZOID, TIMESTAMPTZOID}};
	TimestampTz now = clock_now();
	Datum values[] = {s->name, BoolGetDatum(enabled), TimestampTzGetDatum(next_run),
					  TimestampTzGetDatum(now)};

	(void) spi_run(&change, values, NULL);
	note_change(s, scope, now, enabled ? "resumed" : "paused", 0);
}

/*
 * pause_schedule(name): a schedule enqueues no jobs until resume_schedule() is called. It keeps its
 * owner, with whose privileges it enqueues. Errors: those of run_schedule().
 */
PG_FUNCTION_INFO_V1(jobq_pause_schedule);
Datum
jobq_pause_schedule(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("pause_schedule", CALL_WRITES);
	LockedSchedule s;
	SpiScope scope;

	begin_change(fcinfo, db, &scope, &s);
	if (s.enabled)
		enable_schedule(&s, &scope, false, DT_NOEND);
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
	DbSlot *db = call_check("resume_schedule", CALL_WRITES);
	LockedSchedule s;
	SpiScope scope;

	begin_change(fcinfo, db, &scope, &s);
	if (!s.enabled || s.broken)
	{
		CronExpr expr;

		cron_parse(s.cron, &expr);
		s.has_next =
			schedule_plan(&expr, cron_timezone(s.timezone), clock_now(), s.last_run, &s.next_run);
		enable_schedule(&s, &scope, true, s.has_next ? s.next_run : DT_NOEND);
	}
	spi_end(&scope);
	if (s.has_next)
		tell_scheduler(TASK_FIRE_SCHEDULES, s.next_run);
	xact_call_end(false);
	if (!s.has_next)
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(s.next_run);
}

/*
 * schedule_next(cron, timezone, after, n): returns the first n times of a cron expression that are
 * later than after, or fewer if there are not so many. Errors: 22004; 22023.
 */
PG_FUNCTION_INFO_V1(jobq_schedule_next);
Datum
jobq_schedule_next(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	int n = arg_int32_range(fcinfo, 3, "n", 5, 1, MAX_PREVIEW);
	TimestampTz after = PG_ARGISNULL(2) ? clock_now() : PG_GETARG_TIMESTAMPTZ(2);
	CronExpr expr;
	CronWalk walk;
	pg_tz *tz;
	Datum value;
	bool isnull = false;
	TimestampTz instant;

	(void) call_check("schedule_next", CALL_READS);
	cron_args(fcinfo, 0, 1, &expr, &tz);
	if (TIMESTAMP_NOT_FINITE(after))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("after must be finite")));
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	cron_walk_begin(&walk, &expr, tz, after);
	while (n-- > 0 && cron_walk_next(&walk, &instant))
	{
		CHECK_FOR_INTERRUPTS();
		value = TimestampTzGetDatum(instant);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, &value, &isnull);
	}
	return (Datum) 0;
}
