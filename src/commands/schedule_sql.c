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
#include "commands/command_queue.h"
#include "commands/command_text.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

#define QUEUE_PREFIX "sql."

/* Arguments of schedule_sql(), and those of schedule() that we supply. */
#define ARG_NAME 0
#define ARG_COMMAND 2
#define ARG_MISSED 5
#define SCHEDULE_ARG_QUEUE 2
#define SCHEDULE_ARG_TIMEZONE 4
#define SCHEDULE_ARG_OVERLAP 6
#define SCHEDULE_ARG_ENABLED 8

/* For each argument of schedule(), the position of the same argument in ours, or -1. */
static const int schedule_args[NUM_SCHEDULE_ARGS] = {0, 1,  -1, 3,  4,  5,  -1, 6,  7,
													 8, -1, 9,  10, 11, 12, 13, 14, -1};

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
	const HandlerInfo *handler =
		command_queue_is_mine(queue, COMMANDS_SCHEDULED) ? handler_find(queue, NULL) : NULL;

	return is_confirmed_for_me(handler) && handler->command &&
		   strcmp(handler->command, command->sql) == 0 &&
		   strcmp(handler->search_path, command->search_path) == 0;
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
				 ? errhint("It will be dropped when its last run has finished.")
				 : errhint("Choose another name, or redefine the schedule after SET ROLE to its "
						   "owner. To run it as your role, call jobq.unschedule() first.")));
	if (queue->commands != COMMANDS_SCHEDULED)
		ereport(ERROR,
				(errcode(ERRCODE_DUPLICATE_OBJECT),
				 errmsg("queue \"%s\" already exists, and does not run SQL commands", queue->name),
				 errhint("Choose another name for the schedule.")));
}

/* Lock and check the schedule's queue. Creates it if necessary, or replaces one that is unused. */
static void
lock_queue(text *name)
{
	QueueInfo *queue = queue_find(name);

	if (queue && queue->commands && handler_count(queue) == 0)
		(void) command_queue_drop_if_unused(name);
	queue_lock_name(name, ExclusiveLock);
	queue = queue_find(name);
	if (queue)
		check_queue(queue);
	else
		(void) command_queue_create(name, COMMANDS_SCHEDULED);
}

/*
 * Store the command, which confirms the current user as its role.
 *
 * If the role wasn't confirmed before, another role may have chosen the payloads of the queue's
 * jobs. We cancel those that are waiting, and first_job keeps the rest from being retried.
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

	if (handler_count(queue) > 0 && !is_confirmed_for_me(handler_find(queue, NULL)))
		jobs_cancel_waiting(queue);
	(void) spi_run_standalone(&upsert, values, NULL);
}

/*
 * Fill in timezone and enabled from the existing schedule if the call omits them. Someone who only
 * edits the SQL must not move its runs, or start a schedule that was switched off.
 */
static void
keep_timing(FunctionCallInfo call)
{
	static SpiStatement query = {
		.sql = "SELECT timezone, declared_enabled::int::bigint FROM jobq_internal.schedule"
			   " WHERE name = $1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	SpiScope scope;
	bool exists;

	spi_begin(&scope);
	exists = spi_run(&query, &call->args[ARG_NAME].value, NULL) > 0;
	MemoryContextSwitchTo(scope.caller_context);
	if (call->args[SCHEDULE_ARG_TIMEZONE].isnull)
		call->args[SCHEDULE_ARG_TIMEZONE] =
			(NullableDatum) {.value = CStringGetTextDatum(exists ? spi_text(0, 1) : "UTC")};
	if (call->args[SCHEDULE_ARG_ENABLED].isnull)
		call->args[SCHEDULE_ARG_ENABLED] =
			(NullableDatum) {.value = BoolGetDatum(!exists || spi_int64(0, 2) != 0)};
	spi_end(&scope);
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
 * Errors: those of schedule(), command_from_arg(), command_queue_create() and check_queue().
 */
PG_FUNCTION_INFO_V1(jobq_schedule_sql);
Datum
jobq_schedule_sql(PG_FUNCTION_ARGS)
{
	LOCAL_FCINFO(call, NUM_SCHEDULE_ARGS);
	DbSlot *db = check_call_allowed("schedule_sql", CALL_WRITES);
	JobCommand command = command_from_arg(fcinfo, ARG_COMMAND);
	TimestampTz next;
	text *name;

	arg_not_null(fcinfo, ARG_NAME, "name");
	name = arg_text(fcinfo, ARG_NAME, "name", JOBQ_MAX_QUEUE_NAME - strlen(QUEUE_PREFIX));
	name = cstring_to_text(psprintf(QUEUE_PREFIX "%s", text_to_cstring(name)));
	if (!PG_ARGISNULL(ARG_MISSED) &&
		text_equals(PG_GETARG_TEXT_PP(ARG_MISSED), cstring_to_text("all")))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a command cannot make up all of its missed runs"),
						errhint("Valid values for missed are \"last\" and \"skip\".")));
	InitFunctionCallInfoData(*call, NULL, NUM_SCHEDULE_ARGS, InvalidOid, NULL, NULL);
	for (int i = 0; i < NUM_SCHEDULE_ARGS; i++)
		call->args[i] = schedule_args[i] < 0 ? (NullableDatum) {.isnull = true}
											 : fcinfo->args[schedule_args[i]];
	call->args[SCHEDULE_ARG_QUEUE] = (NullableDatum) {.value = PointerGetDatum(name)};
	call->args[SCHEDULE_ARG_OVERLAP] = (NullableDatum) {.value = CStringGetTextDatum("skip")};
	keep_timing(call);

	if (!has_command(queue_find(name), &command))
	{
		xact_call_begin(db);
		lock_queue(name);
		xact_call_end(false);
	}
	if (schedule_define(db, call, true, &next))
		ensure_command(db, name, &command);
	if (TIMESTAMP_IS_NOEND(next))
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(next);
}
