/*-------------------------------------------------------------------------
 *
 * schedule_define.c
 *		jobq.schedule(): creates a schedule, or changes its settings.
 *
 * Applications call it on every startup, often inside a migration's transaction. A call that
 * changes nothing therefore takes no locks and writes nothing, and no call overrides an operator's
 * pause_schedule() or resume_schedule().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#include "admin/queues.h"
#include "admin/schedule_define.h"
#include "admin/schedule_handler_names.h"
#include "admin/schedules.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/jsonb_push.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* Parameter numbers for the SQL statements in this file. */
enum
{
	PARAM_NAME,
	PARAM_CRON,
	PARAM_QUEUE,
	PARAM_PAYLOAD,
	PARAM_TIMEZONE,
	PARAM_MISSED,
	PARAM_OVERLAP,
	PARAM_JITTER,
	PARAM_DECLARED_ENABLED,
	PARAM_OWNER,
	PARAM_OPTIONS,
	PARAM_ENABLED,
	PARAM_NEXT_RUN,
	PARAM_NOW,
	PARAM_VERSION,
	NUM_PARAMS
};

/* A numeric job option, which is stored in schedule.options and passed on to enqueue(). */
typedef struct JobOption
{
	const char *name;
	Oid type;
	int64 min; /* for an interval, in microseconds */
	int64 max;
} JobOption;

/* Both schedule() and schedule_sql() take these arguments in this order, and then "headers". */
static const JobOption job_options[] = {
	{"priority", INT4OID, PG_INT16_MIN, PG_INT16_MAX},
	{"expires_in", INTERVALOID, 1000, JOBQ_MAX_DELAY_USECS},
	{"max_attempts", INT4OID, 1, JOBQ_MAX_ATTEMPTS},
	{"timeout", INTERVALOID, 1000, JOBQ_MAX_DELAY_USECS},
	{"cost", INT4OID, 0, PG_INT32_MAX},
};

/* Columns that are set from the arguments, and the matching parameters. */
#define SCHEDULE_COLUMNS_SQL                                                                     \
	"name, cron, queue_id, payload, timezone, missed, overlap, jitter, declared_enabled, owner," \
	" options"
#define SCHEDULE_PARAMS_SQL "$1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11"
#define UNIQUE_KEY_SQL SCHEDULE_KEY_SQL("$1")

/* A validated request, as parameters for the SQL statements. */
typedef struct ScheduleDefinition
{
	const ScheduleRequest *request;
	Datum values[NUM_PARAMS];
	char nulls[NUM_PARAMS];
} ScheduleDefinition;

/* Information about an existing schedule with the same name. */
typedef struct ExistingSchedule
{
	/* True if the settings already match the request, and next_run doesn't need repair. */
	bool unchanged;
	bool enabled; /* will it be enabled after this call? */

	/* True if enabled with the same cron and time zone, and next_run doesn't need repair. */
	bool timing_unchanged;
	TimestampTz next_run; /* DT_NOEND if none */
	TimestampTz last_run; /* DT_NOBEGIN if none */
	int64 version;
} ExistingSchedule;

/* Initializer for a statement that takes a ScheduleDefinition's values as parameters. */
#define SCHEDULE_STATEMENT(text, code)                                                    \
	{                                                                                     \
		.sql = (text), .expected = (code), .force_index_scan = true, .nargs = NUM_PARAMS, \
		.argtypes = {SCHEDULE_PARAM_TYPES}                                                \
	}
#define SCHEDULE_PARAM_TYPES                                                                       \
	TEXTOID, TEXTOID, INT4OID, JSONBOID, TEXTOID, TEXTOID, TEXTOID, INTERVALOID, BOOLOID, TEXTOID, \
		JSONBOID, BOOLOID, TIMESTAMPTZOID, TIMESTAMPTZOID, INT8OID

static void
set_param(ScheduleDefinition *def, int position, Datum value)
{
	def->values[position] = value;
	def->nulls[position] = ' ';
}

/*
 * Return a value that must be one of the choices, or the first of them if it is NULL. Raises 22023
 * for any other value.
 */
static const char *
check_choice(const text *given, const char *argname, const char *const *choices, const char *hint)
{
	const char *value = given ? text_to_cstring(given) : choices[0];

	for (int i = 0; choices[i]; i++)
		if (strcmp(value, choices[i]) == 0)
			return choices[i];
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					errmsg("invalid value for %s: \"%s\"", argname, value), errhint("%s", hint)));
}

/* Format an interval so that other sessions parse it correctly under any IntervalStyle. */
static char *
format_interval(Datum interval)
{
	int nestlevel = NewGUCNestLevel();
	char *result;

	(void) set_config_option("IntervalStyle", "postgres", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
	result = DatumGetCString(DirectFunctionCall1(interval_out, interval));
	AtEOXact_GUC(true, nestlevel);
	return result;
}

/* Return the "jitter" argument, or NULL. Raises 22023 if it is out of range. */
Interval *
schedule_read_jitter(FunctionCallInfo fcinfo, int argno)
{
	(void) arg_interval(fcinfo, argno, "jitter", 0, 0, JOBQ_MAX_LEASE_USECS);
	return PG_ARGISNULL(argno) ? NULL : PG_GETARG_INTERVAL_P(argno);
}

static void
push_optional_text(JsonbInState *state, const char *key, const text *value)
{
	if (value)
		jsonb_push_string(state, key, text_to_cstring(value));
	else
		jsonb_push_json(state, key, NULL);
}

/*
 * Set the request's headers and options from job_options[], which start at argument argno, and from
 * its job_name and group_key. Raises 22023 for an invalid argument.
 */
void
schedule_read_job_options(FunctionCallInfo fcinfo, int argno, ScheduleRequest *request)
{
	JsonbInState state = {0};

	jsonb_push(&state, WJB_BEGIN_OBJECT);
	for (int i = 0; i < lengthof(job_options); i++, argno++)
	{
		const JobOption *option = &job_options[i];

		if (arg_is_null(fcinfo, argno))
			jsonb_push_json(&state, option->name, NULL);
		else if (option->type == INT4OID)
			jsonb_push_number(
				&state, option->name,
				arg_int32_range(fcinfo, argno, option->name, 0, option->min, option->max));
		else
		{
			(void) arg_interval(fcinfo, argno, option->name, 0, option->min, option->max);
			jsonb_push_string(&state, option->name, format_interval(PG_GETARG_DATUM(argno)));
		}
	}
	request->headers = arg_json_object(fcinfo, argno, "headers");
	jsonb_push_json(&state, "headers", request->headers);
	push_optional_text(&state, "name", request->job_name);
	push_optional_text(&state, "group_key", request->group_key);
	request->options = jsonb_push_finish(&state, WJB_END_OBJECT);
}

/* Validate the rest of a request, which includes looking up its queue, and fill in *def. */
static void
build_definition(const ScheduleRequest *request, ScheduleDefinition *def)
{
	static const char *const missed_choices[] = {"last", "skip", "all", NULL};
	static const char *const overlap_choices[] = {"allow", "skip", NULL};
	const char *missed = check_choice(request->missed, "missed", missed_choices,
									  "Valid values are \"skip\", \"last\", and \"all\".");
	const char *overlap = check_choice(request->overlap, "overlap", overlap_choices,
									   "Valid values are \"allow\" and \"skip\".");
	QueueInfo *queue;

	if (strcmp(overlap, "skip") == 0 && strcmp(missed, "all") == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("overlap 'skip' cannot be combined with missed 'all'"),
				 errdetail("Every missed run after the first would be skipped as overlapping."),
				 errhint("Use missed => 'last', or allow overlap and set a group_key to run "
						 "the jobs one at a time.")));
	queue = privileges_require_queue(request->queue, PRIVILEGE_MANAGE);
	if (!request->is_command)
		queue_reject_commands(queue, "schedule jobs in");
	queue_check_json(queue, request->payload, "payload");
	queue_check_json(queue, request->headers, "headers");

	def->request = request;
	memset(def->nulls, 'n', sizeof(def->nulls));
	set_param(def, PARAM_NAME, PointerGetDatum(request->name));
	set_param(def, PARAM_CRON, PointerGetDatum(request->timing.cron));
	set_param(def, PARAM_QUEUE, Int32GetDatum(queue->id));
	set_param(def, PARAM_PAYLOAD, JsonbPGetDatum(request->payload));
	set_param(def, PARAM_TIMEZONE, PointerGetDatum(request->timing.timezone));
	set_param(def, PARAM_MISSED, CStringGetTextDatum(missed));
	set_param(def, PARAM_OVERLAP, CStringGetTextDatum(overlap));
	if (request->jitter)
		set_param(def, PARAM_JITTER, IntervalPGetDatum(request->jitter));
	set_param(def, PARAM_DECLARED_ENABLED, BoolGetDatum(request->enabled));
	set_param(def, PARAM_OWNER, CStringGetTextDatum(GetUserNameFromId(GetUserId(), false)));
	set_param(def, PARAM_OPTIONS, JsonbPGetDatum(request->options));
}

/*
 * If the schedule exists, raise 42501 unless the role manages it. Raise 42710 if schedule() would
 * replace a command, or schedule_sql() an ordinary schedule. Requires spi_begin().
 */
static void
check_can_redefine(const ScheduleDefinition *def, Oid role)
{
	Datum name = def->values[PARAM_NAME];
	int32 queue_id = schedule_get_queue_id(name);
	QueueInfo *queue;

	if (queue_id == 0)
		return;
	queue = queue_by_id(queue_id);
	if ((privileges_for_role(queue, role) & PRIVILEGE_MANAGE) == 0)
		schedule_permission_error(
			name, "A schedule with this name already exists on a queue that you do not "
				  "manage. Choose a different name.");
	if (def->request->is_command != (queue && queue->commands))
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("schedule \"%s\" already exists, and was created by %s()",
							   TextDatumGetCString(name),
							   def->request->is_command ? "schedule" : "schedule_sql"),
						errhint("Choose a different name, or call jobq.unschedule() first.")));
}

/*
 * Query that fills in an ExistingSchedule. The "enabled" argument ($9) takes effect only if it
 * differs from the previous schedule() call's value, and it never overrides a pause.
 */
#define FIND_EXISTING_SQL                                                              \
	"SELECT (" SCHEDULE_COLUMNS_SQL ") IS NOT DISTINCT FROM (" SCHEDULE_PARAMS_SQL ")" \
	" AND (next_run IS NOT NULL OR finished OR NOT enabled),"                          \
	" NOT paused AND CASE declared_enabled WHEN $9 THEN enabled ELSE $9 END,"          \
	" enabled AND cron = $2 AND timezone = $5 AND (next_run IS NOT NULL OR finished)," \
	" coalesce(next_run, 'infinity'), coalesce(last_run, '-infinity'), version"        \
	" FROM jobq_internal.schedule WHERE name = $1 ORDER BY version DESC LIMIT 1"

/*
 * Look up the existing schedule with this name, returning false if there is none. If lock is true,
 * lock both the name and the row.
 *
 * Raises 42501 if the current user does not manage the existing schedule, and 42710 if it exists
 * and on_conflict is 'error'.
 */
static bool
find_existing_schedule(ScheduleDefinition *def, bool lock, ExistingSchedule *old)
{
	static SpiStatement query = SCHEDULE_STATEMENT(FIND_EXISTING_SQL, SPI_OK_SELECT);
	static SpiStatement find_locked =
		SCHEDULE_STATEMENT(FIND_EXISTING_SQL " FOR UPDATE", SPI_OK_SELECT);
	Datum name = def->values[PARAM_NAME];
	SpiScope scope;
	bool isnull;
	bool exists;

	*old = (ExistingSchedule) {
		.enabled = def->request->enabled, .next_run = DT_NOEND, .last_run = DT_NOBEGIN};
	spi_begin(&scope);
	if (lock)
		schedule_lock(name);
	check_can_redefine(def, scope.userid);
	exists = spi_run(lock ? &find_locked : &query, def->values, def->nulls) > 0;
	if (exists)
	{
		old->unchanged = DatumGetBool(spi_value(0, 1, &isnull));
		old->enabled = DatumGetBool(spi_value(0, 2, &isnull));
		old->timing_unchanged = DatumGetBool(spi_value(0, 3, &isnull));
		old->next_run = DatumGetTimestampTz(spi_value(0, 4, &isnull));
		old->last_run = DatumGetTimestampTz(spi_value(0, 5, &isnull));
		old->version = DatumGetInt64(spi_value(0, 6, &isnull));
	}
	spi_end(&scope);
	if (exists && def->request->on_conflict == CONFLICT_ERROR)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("schedule \"%s\" already exists", TextDatumGetCString(name)),
						errhint("Use on_conflict => 'keep' to leave the existing schedule "
								"unchanged, or 'replace' to update it.")));
	return exists;
}

/*
 * Return the schedule's next run time, or DT_NOEND if it is disabled or is an unchanged one-time
 * schedule that has already run. Raises 22023 if the new definition has no future runs.
 */
static TimestampTz
choose_next_run(const ScheduleDefinition *def, const ExistingSchedule *old)
{
	if (!old->enabled)
		return DT_NOEND;
	/*
	 * If the timing is unchanged, keep the existing next_run, so that we neither lose a due run nor
	 * repeat a one-time "at" schedule.
	 */
	if (old->timing_unchanged)
		return old->next_run;
	return schedule_choose_next_run(&def->request->timing, old->next_run, old->last_run);
}

/*
 * Deal with the runs that an unscheduled command has left under a new schedule's name. A command
 * has the same queue, and continues them. Any other schedule starts afresh.
 */
static void
inherit_or_delete_runs(ScheduleDefinition *def)
{
	static SpiStatement inherit = SCHEDULE_STATEMENT(
		"UPDATE jobq_internal.schedule SET (last_job, last_outcome) = (SELECT job_id, outcome"
		" FROM jobq_internal.schedule_run WHERE schedule = $1 AND outcome = 'enqueued'"
		" ORDER BY instant DESC LIMIT 1) WHERE name = $1",
		SPI_OK_UPDATE);
	static SpiStatement delete_runs = SCHEDULE_STATEMENT(
		"DELETE FROM jobq_internal.schedule_run WHERE schedule = $1", SPI_OK_DELETE);

	if (def->request->is_command)
		(void) spi_run_standalone(&inherit, def->values, def->nulls);
	else if (spi_run_standalone(&delete_runs, def->values, def->nulls) > 0)
		scheduler_request_task(TASK_DROP_COMMAND_QUEUES, DT_NOBEGIN);
}

/*
 * Insert or update the schedule's row.
 *
 * Overlapping runs are prevented with a unique key. Jobs enqueued before a change to overlap or to
 * the queue aren't covered by that key, so we list them in earlier_jobs. Existing dead letters are
 * given the key and marked outdated, so that the key still has at most one owner. Dead letters that
 * block a group are left alone, since the group already prevents overlap.
 *
 * We find the earlier jobs through schedule_run and the unique key, and resort to scanning all jobs
 * only if one has outlived its schedule_run row.
 */
static void
write_schedule(ScheduleDefinition *def, const ExistingSchedule *old, TimestampTz next)
{
	static SpiStatement upsert = SCHEDULE_STATEMENT(
		"INSERT INTO jobq_internal.schedule AS s"
		" (" SCHEDULE_COLUMNS_SQL ", enabled, next_run, finished, created, changed, version, queue)"
		" VALUES (" SCHEDULE_PARAMS_SQL ", $12, nullif($13, 'infinity'), $12 AND $13 = 'infinity',"
		" $14, $14, $15, (SELECT name FROM jobq_internal.queue WHERE id = $3))"
		" ON CONFLICT (name, version) DO UPDATE SET (" SCHEDULE_COLUMNS_SQL
		") = (" SCHEDULE_PARAMS_SQL "),"
		" enabled = $12, next_run = excluded.next_run, finished = excluded.finished,"
		" queue = excluded.queue, changed = $14, version = s.version + 1, last_error = NULL,"
		" earlier_jobs = CASE WHEN $7 = 'skip' AND (s.overlap, s.queue_id) <> ($7, $3)"
		" THEN ARRAY(SELECT j.id FROM jobq_internal.job j WHERE j.id = ANY (s.earlier_jobs"
		" || ARRAY(SELECT r.job_id FROM jobq_internal.schedule_run r WHERE r.schedule = $1))"
		" UNION SELECT j.id FROM jobq_internal.job j WHERE j.queue_id = s.queue_id"
		" AND j.unique_key = " UNIQUE_KEY_SQL " AND j.outdated IS NOT TRUE"
		" UNION SELECT j.id FROM jobq_internal.job j WHERE s.has_old_jobs"
		" AND j.queue_id = s.queue_id AND j.headers ->> 'schedule' = $1)"
		" ELSE s.earlier_jobs END",
		SPI_OK_INSERT);
	/* "+ 0" keeps the planner from using an index that would scan all the queue's dead letters. */
	static SpiStatement mark_outdated = SCHEDULE_STATEMENT(
		"UPDATE jobq_internal.dead_letter d SET outdated = true, token = NULL,"
		" unique_key = " UNIQUE_KEY_SQL " WHERE $7 = 'skip' AND queue_id + 0 = $3"
		" AND unique_key IS NULL AND headers -> 'schedule' = to_jsonb($1)"
		" AND jsonb_hash(headers -> 'schedule') = jsonb_hash(to_jsonb($1))"
		" AND NOT EXISTS (SELECT FROM jobq_internal.blocked_group b"
		" WHERE b.queue_id = $3 AND b.dead_job = d.id OFFSET 0)",
		SPI_OK_UPDATE);
	SpiScope scope;

	set_param(def, PARAM_ENABLED, BoolGetDatum(old->enabled));
	set_param(def, PARAM_NEXT_RUN, TimestampTzGetDatum(next));
	set_param(def, PARAM_NOW, TimestampTzGetDatum(clock_now()));
	set_param(def, PARAM_VERSION, Int64GetDatum(old->version));
	spi_begin(&scope);
	(void) spi_run(&upsert, def->values, def->nulls);
	(void) spi_run(&mark_outdated, def->values, def->nulls);
	spi_end(&scope);
	if (!TIMESTAMP_IS_NOEND(next))
		scheduler_request_task(TASK_FIRE_SCHEDULES, next);
}

/* Raise 22023 if the schedule has no job_name, but is named after one of its queue's handlers. */
static void
check_job_name(const ScheduleDefinition *def, bool lock)
{
	if (!def->request->is_command && def->request->job_name == NULL)
		schedule_name_check_handlers(DatumGetInt32(def->values[PARAM_QUEUE]), def->request->name,
									 lock);
}

/*
 * Create or update a schedule. Sets *next to its next run time, or DT_NOEND if there is none.
 * Returns false if on_conflict has kept an existing schedule.
 */
bool
schedule_define(DbSlot *db, const ScheduleRequest *request, TimestampTz *next)
{
	ScheduleDefinition def;
	ExistingSchedule old;
	bool exists;
	bool is_kept;

	build_definition(request, &def);
	is_kept = find_existing_schedule(&def, false, &old) && request->on_conflict == CONFLICT_KEEP;
	*next = is_kept ? DT_NOEND : old.next_run;
	if (is_kept)
		return false;
	check_job_name(&def, false);
	if (old.unchanged)
		return true;
	xact_call_begin(db);
	queue_lock_name(request->queue, ShareLock); /* prevent a concurrent drop */
	build_definition(request, &def); /* recheck: the name may now refer to another queue */
	check_job_name(&def, true);
	exists = find_existing_schedule(&def, true, &old);
	is_kept = exists && request->on_conflict == CONFLICT_KEEP;
	*next = is_kept ? DT_NOEND : choose_next_run(&def, &old);
	if (!is_kept)
		write_schedule(&def, &old, *next);
	if (!exists)
		inherit_or_delete_runs(&def);
	xact_call_end(false);
	return !is_kept;
}

/*
 * schedule(name, cron, queue, ...): create a schedule, or update an existing one unless on_conflict
 * is 'keep'.
 *
 * Returns the next run time. The result is null if an existing schedule was kept, if the schedule
 * is disabled, or if it is an unchanged one-time schedule whose time has passed.
 *
 * Errors: 22004 or 22023 for an invalid argument, including a new schedule in the past; 42501 or
 * 42704 for the queue; 42501 if the name belongs to a schedule that the current user does not
 * manage; 42710 if the name is taken and on_conflict is 'error'; JQ004 if the payload or headers
 * are too large.
 */
PG_FUNCTION_INFO_V1(jobq_schedule);
Datum
jobq_schedule(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("schedule", CALL_WRITES);
	ScheduleRequest request = {0};
	TimestampTz next;

	arg_not_null(fcinfo, 0, "name");
	request.name = arg_text(fcinfo, 0, "name", JOBQ_MAX_NAME);
	request.timing =
		schedule_parse_timing(optional_text_arg(fcinfo, 1), optional_text_arg(fcinfo, 4));
	arg_not_null(fcinfo, 2, "queue");
	request.queue = PG_GETARG_TEXT_PP(2);
	arg_not_null(fcinfo, 3, "payload");
	request.payload = PG_GETARG_JSONB_P(3);
	request.missed = optional_text_arg(fcinfo, 5);
	request.overlap = optional_text_arg(fcinfo, 6);
	request.jitter = schedule_read_jitter(fcinfo, 7);
	request.enabled = PG_ARGISNULL(8) || PG_GETARG_BOOL(8);
	request.on_conflict = arg_on_conflict(fcinfo, 9, CONFLICT_REPLACE, false);
	request.job_name = arg_text(fcinfo, 10, "job_name", JOBQ_MAX_NAME);
	request.group_key = arg_text(fcinfo, 17, "group_key", JOBQ_MAX_NAME);
	schedule_read_job_options(fcinfo, 11, &request);
	if (queue_find(request.queue) == NULL && privileges_may_create_queue(GetUserId()))
		queue_not_found_error_with_hint(
			request.queue,
			"Create it with jobq.create_queue(). To schedule SQL, call jobq.schedule_sql().");
	(void) schedule_define(db, &request, &next);
	if (TIMESTAMP_IS_NOEND(next))
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(next);
}
