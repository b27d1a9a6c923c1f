/*-------------------------------------------------------------------------
 *
 * schedule_sql.c
 *		jobq.schedule_sql(): runs a SQL command on a schedule.
 *
 * The command is stored in the handler row of a queue of its own, and an ordinary schedule enqueues
 * its runs there. As with schedule(), a call that changes nothing takes no locks and writes
 * nothing.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/timestamp.h"

#include "admin/jobs.h"
#include "admin/queues.h"
#include "admin/schedule_define.h"
#include "base/args.h"
#include "base/limits.h"
#include "cache/handler_cache.h"
#include "cache/spi.h"
#include "commands/command_declaration.h"
#include "commands/command_queue.h"
#include "commands/command_text.h"
#include "commands/command_zone.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* Arguments of schedule_sql(). */
enum
{
	ARG_NAME,
	ARG_CRON,
	ARG_COMMAND,
	ARG_PAYLOAD,
	ARG_TIMEZONE,
	ARG_MISSED,
	ARG_JITTER,
	ARG_ENABLED,
	ARG_ON_CONFLICT,
	ARG_JOB_OPTIONS
};

/* What a call would replace, or the defaults if there is no such schedule. */
typedef struct PreviousSchedule
{
	text *timezone;
	text *missed;
	bool enabled;
	bool has_payload; /* other than {} */
} PreviousSchedule;

/* Does the handler, which may be NULL, run its command as the current user? */
static bool
is_confirmed_for_me(const HandlerInfo *handler)
{
	return handler && handler->confirmed && role_ref_oid(handler->role) == GetUserId();
}

/* Does the queue, which may be NULL, already run exactly this command as the current user? */
static bool
has_command(QueueInfo *queue, const JobCommand *command)
{
	CommandDeclaration stored;

	return command_queue_is_mine(queue, COMMANDS_SCHEDULED) &&
		   command_declaration_read(queue, &stored) &&
		   role_ref_oid(stored.command.role) == GetUserId() &&
		   strcmp(stored.command.sql, command->sql) == 0 &&
		   strcmp(stored.command.search_path, command->search_path) == 0;
}

/*
 * Raise 42501 if the queue belongs to another role, even for a superuser, because its owner could
 * read the command and choose its payload. Raises 42710 if it is an ordinary queue.
 */
static void
check_queue(QueueInfo *queue)
{
	if (role_ref_oid(queue->owner) != GetUserId())
		ereport(
			ERROR,
			(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			 errmsg("queue \"%s\" belongs to another role", queue->name),
			 !queue->commands ? errhint("Choose another name for the schedule.")
			 : handler_count(queue) == 0
				 ? errhint("Try again when its last run has finished.")
				 : errhint("Choose another name, or redefine the schedule after SET ROLE to its "
						   "owner. To run it as your role, call jobq.unschedule() first.")));
	if (queue->commands != COMMANDS_SCHEDULED)
		ereport(ERROR,
				(errcode(ERRCODE_DUPLICATE_OBJECT),
				 errmsg("queue \"%s\" already exists, and does not run SQL commands", queue->name),
				 errhint("Choose another name for the schedule.")));
}

/* Lock and check the schedule's queue. Creates it if necessary, or replaces another role's. */
static void
lock_queue(const ScheduleRequest *request)
{
	QueueInfo *queue = queue_find(request->queue);

	if (queue && handler_is_unscheduled(queue) && !command_queue_is_mine(queue, COMMANDS_SCHEDULED))
		(void) command_queue_drop_if_unused(request->queue);
	queue_lock_name(request->queue, ExclusiveLock);
	queue = queue_find(request->queue);
	if (queue == NULL)
	{
		(void) command_queue_create(request->queue, &request->timing.expr);
		return;
	}
	check_queue(queue);
	if (queue->paused && handler_is_unscheduled(queue))
		ereport(WARNING, (errmsg("the command will not run, because queue \"%s\" is still paused",
								 queue->name),
						  errhint("Call jobq.resume_queue(%s).", quote_literal_cstr(queue->name))));
}

/* Cancel the queue's waiting jobs, and keep problems() from suggesting a retry of its dead ones. */
static void
retire_jobs(QueueInfo *queue)
{
	static SpiStatement mark_outdated = {
		.sql = "UPDATE jobq_internal.dead_letter SET outdated = true, token = NULL"
			   " WHERE queue_id = $1 AND NOT outdated",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum queue_id = Int32GetDatum(queue->id);

	jobs_cancel_waiting(queue);
	(void) spi_run_standalone(&mark_outdated, &queue_id, NULL);
}

/*
 * Store the command, which confirms the current user as its role.
 *
 * If the role wasn't confirmed before, another role may have chosen the payloads of the queue's
 * jobs. We retire those jobs, and first_job keeps any of them from being retried.
 */
static void
save_command(DbSlot *db, QueueInfo *queue, const JobCommand *command)
{
	static SpiStatement upsert = {
		.sql = "INSERT INTO jobq_internal.handler AS h (queue_id, name, handler, concurrency, role,"
			   " search_path, command, defined_by, first_job)"
			   " VALUES ($1, '*', '', 1, $2, $3, $4, $5, $6)"
			   " ON CONFLICT (queue_id, name) DO UPDATE SET role = $2, search_path = $3,"
			   " command = $4, defined_by = $5, confirmed = true,"
			   " first_job = CASE WHEN h.confirmed AND h.role = $2 THEN h.first_job ELSE $6 END",
		.expected = SPI_OK_INSERT,
		.nargs = 6,
		.argtypes = {INT4OID, TEXTOID, TEXTOID, TEXTOID, TEXTOID, INT8OID}};
	Datum values[] = {Int32GetDatum(queue->id),
					  CStringGetTextDatum(role_ref_name(command->role)),
					  CStringGetTextDatum(command->search_path),
					  CStringGetTextDatum(command->sql),
					  CStringGetTextDatum(command->defined_by),
					  Int64GetDatum(id_allocate(db))};

	if (!is_confirmed_for_me(handler_find(queue, NULL)))
		retire_jobs(queue);
	(void) spi_run_standalone(&upsert, values, NULL);
}

/* Read the schedule that a call would replace. Only the current user's own command counts. */
static PreviousSchedule
read_previous(text *name, QueueInfo *queue)
{
	static SpiStatement query = {
		.sql = "SELECT timezone, missed, declared_enabled::int::bigint,"
			   " (payload <> '{}')::int::bigint FROM jobq_internal.schedule WHERE name = $1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	PreviousSchedule previous = {.timezone = cstring_to_text("UTC"), .enabled = true};
	Datum value = PointerGetDatum(name);
	SpiScope scope;

	if (!command_queue_is_mine(queue, COMMANDS_SCHEDULED) || handler_is_unscheduled(queue))
		return previous;
	spi_begin(&scope);
	if (spi_run(&query, &value, NULL) > 0)
	{
		MemoryContextSwitchTo(scope.caller_context);
		previous =
			(PreviousSchedule) {cstring_to_text(spi_text(0, 1)), cstring_to_text(spi_text(0, 2)),
								spi_int64(0, 3) != 0, spi_int64(0, 4) != 0};
	}
	spi_end(&scope);
	return previous;
}

/*
 * Build the request for a call. timezone, missed and enabled keep their values if it omits them,
 * because someone who only edits the SQL must not move its runs or switch them on. Raises 42P02 if
 * the command would lose a payload that it reads.
 */
static ScheduleRequest
build_request(FunctionCallInfo fcinfo, const JobCommand *command)
{
	ScheduleRequest request = {.overlap = cstring_to_text("skip"), .is_command = true};
	PreviousSchedule previous;

	arg_not_null(fcinfo, ARG_NAME, "name");
	request.name =
		arg_text(fcinfo, ARG_NAME, "name", JOBQ_MAX_QUEUE_NAME - strlen(JOBQ_COMMAND_QUEUE_PREFIX));
	request.queue =
		cstring_to_text(psprintf(JOBQ_COMMAND_QUEUE_PREFIX "%s", text_to_cstring(request.name)));
	previous = read_previous(request.name, queue_find(request.queue));
	request.timing = schedule_parse_timing(
		optional_text_arg(fcinfo, ARG_CRON),
		PG_ARGISNULL(ARG_TIMEZONE) ? previous.timezone : PG_GETARG_TEXT_PP(ARG_TIMEZONE));
	request.payload = DatumGetJsonbP(PG_ARGISNULL(ARG_PAYLOAD)
										 ? DirectFunctionCall1(jsonb_in, CStringGetDatum("{}"))
										 : PG_GETARG_DATUM(ARG_PAYLOAD));
	request.missed = PG_ARGISNULL(ARG_MISSED) ? previous.missed : PG_GETARG_TEXT_PP(ARG_MISSED);
	request.jitter = schedule_read_jitter(fcinfo, ARG_JITTER);
	request.enabled = PG_ARGISNULL(ARG_ENABLED) ? previous.enabled : PG_GETARG_BOOL(ARG_ENABLED);
	request.on_conflict = arg_on_conflict(fcinfo, ARG_ON_CONFLICT, CONFLICT_REPLACE, false);
	schedule_read_job_options(fcinfo, ARG_JOB_OPTIONS, &request);

	if (text_equals(request.missed, cstring_to_text("all")))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a command cannot make up all of its missed runs"),
						errhint("Valid values for missed are \"last\" and \"skip\".")));
	if (PG_ARGISNULL(ARG_PAYLOAD) && previous.has_payload &&
		request.on_conflict == CONFLICT_REPLACE && command_uses_payload(command->sql))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_PARAMETER),
						errmsg("the command uses $1, but the call would discard its payload"),
						errhint("Pass the payload again, as the jobq.schedules view shows it. To "
								"clear it, pass payload => '{}'.")));
	if (!PG_ARGISNULL(ARG_TIMEZONE) || !text_equals(previous.timezone, cstring_to_text("UTC")))
		command_zone_check(command->sql, GetUserId(), request.timing.tz);
	return request;
}

/*
 * Make the queue run the command, after its schedule has been written. Raises 42501 if the queue
 * now belongs to another role, because our payload would steer that role's command.
 *
 * REASSIGN OWNED doesn't lock the queue's name, so any write may have waited for it. The last check
 * must therefore follow the last write.
 */
static void
ensure_command(DbSlot *db, text *name, const JobCommand *command)
{
	AcceptInvalidationMessages();
	if (has_command(queue_find(name), command))
		return;
	xact_call_begin(db);
	queue_lock_name(name, ExclusiveLock);
	check_queue(queue_by_name(name));
	save_command(db, queue_by_name(name), command);
	AcceptInvalidationMessages();
	check_queue(queue_by_name(name));
	xact_call_end(false);
}

/*
 * schedule_sql(name, cron, command, ...): create or update a schedule that runs a command as the
 * current role. The result is as for schedule().
 *
 * Errors: those of schedule(), command_from_arg(), build_request(), command_zone_check(),
 * command_queue_create() and check_queue().
 */
PG_FUNCTION_INFO_V1(jobq_schedule_sql);
Datum
jobq_schedule_sql(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("schedule_sql", CALL_WRITES);
	JobCommand command = command_from_arg(fcinfo, ARG_COMMAND);
	ScheduleRequest request = build_request(fcinfo, &command);
	TimestampTz next;

	if (!has_command(queue_find(request.queue), &command))
	{
		xact_call_begin(db);
		lock_queue(&request);
		xact_call_end(false);
	}
	if (schedule_define(db, &request, &next))
		ensure_command(db, request.queue, &command);
	if (TIMESTAMP_IS_NOEND(next))
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(next);
}
