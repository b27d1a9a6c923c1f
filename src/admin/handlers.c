/*-------------------------------------------------------------------------
 *
 * handlers.c
 *		set_handler(), drop_handler(), stop_handlers() and start_handlers().
 *
 * These functions update the handler configuration tables. A trigger on those tables tells the
 * scheduler to reload them after commit, and the launcher then starts the executors (see
 * maintenance/read_handlers.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "storage/latch.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#include "admin/schedule_handler_names.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/guc.h"
#include "base/limits.h"
#include "base/role_session.h"
#include "cache/handler_cache.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "shmem/executor_slots.h"
#include "transaction/queue_drop.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_set_handler);
PG_FUNCTION_INFO_V1(jobq_drop_handler);
PG_FUNCTION_INFO_V1(jobq_handlers_changed);
PG_FUNCTION_INFO_V1(jobq_stop_handlers);
PG_FUNCTION_INFO_V1(jobq_start_handlers);

#define MAX_HANDLER_CONCURRENCY 1024
/* How long past its timeout stop_handlers() waits for interrupted handlers to exit. */
#define STOP_GRACE_USECS (2 * USECS_PER_SEC)

/*
 * Look up a handler function by name, with or without an argument list. Raises 42883 if it does not
 * exist, 42725 if the name is ambiguous, and 42602 if the name is malformed.
 */
static Oid
lookup_handler_function(const char *name)
{
	static const char *const arguments[] = {"", "pg_catalog.jsonb", "jobq.delivery"};
	Oid found = InvalidOid;

	if (*signature_find_args(name) == '(')
		return function_by_signature(name, false);
	for (int i = 0; i < (int) lengthof(arguments); i++)
	{
		Oid function = function_by_signature(psprintf("%s(%s)", name, arguments[i]), true);

		if (!OidIsValid(function))
			continue;
		if (OidIsValid(found))
			ereport(ERROR, (errcode(ERRCODE_AMBIGUOUS_FUNCTION),
							errmsg("function name \"%s\" is not unique", name),
							errhint("Specify the full signature, such as %s or %s.",
									function_signature(found), function_signature(function))));
		found = function;
	}
	if (!OidIsValid(found))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_FUNCTION),
						errmsg("function %s(), %s(jsonb) or %s(jobq.delivery) does not exist", name,
							   name, name),
						errhint(HANDLER_ARGUMENTS_HINT)));
	return found;
}

/* Get the job name that a handler applies to. '*' denotes the queue's default handler. */
static text *
get_job_name_arg(FunctionCallInfo fcinfo, int argno)
{
	arg_require_filter(fcinfo, argno, "name",
					   "Omit the argument to select the queue's default handler.");
	return arg_text(fcinfo, argno, "name", JOBQ_MAX_NAME);
}

/*
 * Raise 42710 for an attempt to give a handler another function, unless the old function was
 * dropped and the new one has the same name. The caller must have locked the handler's row. values
 * are the queue ID and the job name.
 */
static void
check_function_was_recreated(const QueueInfo *queue, Datum *values, const char *signature)
{
	static SpiStatement find = {
		.sql = "SELECT handler FROM jobq_internal.handler WHERE queue_id = $1 AND name = $2",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	SpiScope scope;
	char *old;

	spi_begin(&scope);
	if (spi_run(&find, values, NULL) != 1)
		elog(ERROR, "locked handler has disappeared");
	MemoryContextSwitchTo(scope.caller_context);
	old = spi_text(0, 1);
	spi_end(&scope);
	if (strncmp(old, signature, signature_find_args(signature) - signature + 1) != 0 ||
		OidIsValid(function_by_signature(old, true)))
		ereport(ERROR,
				(errcode(ERRCODE_DUPLICATE_OBJECT),
				 errmsg("queue \"%s\" already has handler %s for job name \"%s\"", queue->name, old,
						TextDatumGetCString(values[1])),
				 errhint("To run both functions, give each its own job name with the name "
						 "argument. To replace the handler, use on_conflict => 'replace'.")));
}

/*
 * set_handler(queue, handler, name, concurrency, timeout, on_conflict): register a function as the
 * handler for jobs with the given name, or update its settings. If name is '*', it handles all jobs
 * that have no handler of their own. The function will run as the calling role, with the caller's
 * current search_path.
 *
 * Errors: 22004 or 22023 for an invalid argument; 42704 for an unknown queue; 42883, 42725, 42809
 * or 42P13 for an unusable function; 42501 for insufficient privileges; 42710 if the handler has
 * another function.
 */
Datum
jobq_set_handler(PG_FUNCTION_ARGS)
{
	static SpiStatement upsert = {
		.sql = "INSERT INTO jobq_internal.handler AS h"
			   " (queue_id, name, handler, role, search_path, concurrency, timeout)"
			   " VALUES ($1, $2, $3, $4, $5, $6, $7)"
			   " ON CONFLICT (queue_id, name) DO UPDATE SET handler = excluded.handler,"
			   " role = excluded.role, search_path = excluded.search_path,"
			   " concurrency = excluded.concurrency, timeout = excluded.timeout, confirmed = true"
			   " WHERE $8 = 'replace' OR ($8 = 'error' AND h.handler = excluded.handler)",
		.expected = SPI_OK_INSERT,
		.nargs = 8,
		.argtypes = {INT4OID, TEXTOID, TEXTOID, TEXTOID, TEXTOID, INT4OID, INTERVALOID, TEXTOID}};
	DbSlot *db = check_call_allowed("set_handler", CALL_WRITES);
	QueueInfo *queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	text *name = get_job_name_arg(fcinfo, 2);
	int concurrency = arg_int32_range(fcinfo, 3, "concurrency", 1, 1, MAX_HANDLER_CONCURRENCY);
	OnConflict on_conflict = arg_on_conflict(fcinfo, 5, CONFLICT_ERROR, false);
	const char *nulls = PG_ARGISNULL(4) ? "      n " : NULL;
	Datum values[8];
	char *function_name;
	char *signature;
	Oid function;

	arg_not_null(fcinfo, 1, "handler");
	(void) arg_interval(fcinfo, 4, "timeout", 0, 1000, JOBQ_MAX_LEASE_USECS);
	function_name = text_to_cstring(check_text_arg(PG_GETARG_TEXT_PP(1), "handler", 1024));
	function = lookup_handler_function(function_name);
	(void) handler_validate_function(function, GetUserId(), function_name);
	role_session_check_access(GetUserId());
	role_session_check_search_path();
	signature = function_signature(function);

	xact_call_begin(db);
	queue_drop_lock(queue->id, ShareLock);
	queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	queue_reject_commands(queue, "set a handler for");
	handler_name_check_schedules(queue->id, name);
	values[0] = Int32GetDatum(queue->id);
	values[1] = PointerGetDatum(name);
	values[2] = CStringGetTextDatum(signature);
	values[3] = CStringGetTextDatum(GetUserNameFromId(GetUserId(), false));
	values[4] = CStringGetTextDatum(GetConfigOption("search_path", false, false));
	values[5] = Int32GetDatum(concurrency);
	values[6] = PG_GETARG_DATUM(4);
	values[7] = on_conflict == CONFLICT_ERROR ? CStringGetTextDatum("error") : PG_GETARG_DATUM(5);
	/* An upsert that changes nothing still locks the row. */
	if (spi_run_standalone(&upsert, values, nulls) == 0 && on_conflict == CONFLICT_ERROR)
	{
		check_function_was_recreated(queue, values, signature);
		values[7] = CStringGetTextDatum("replace");
		(void) spi_run_standalone(&upsert, values, nulls);
	}
	xact_call_end(false);
	if (concurrency > jobq_max_executors)
		ereport(NOTICE,
				(errmsg("concurrency (%d) exceeds jobq.max_executors (%d)", concurrency,
						jobq_max_executors),
				 errdetail("The jobq.max_executors setting limits how many handlers can run "
						   "concurrently across the whole server."),
				 errhint("Increase jobq.max_executors and restart the server.")));
	PG_RETURN_VOID();
}

/*
 * drop_handler(queue, name): remove a handler, returning false if there was none. Jobs that are
 * already running finish normally.
 *
 * Errors: 22004 or 22023 for an invalid argument; 42501 or 42704 for the queue.
 */
Datum
jobq_drop_handler(PG_FUNCTION_ARGS)
{
	static SpiStatement drop = {.sql = "DELETE FROM jobq_internal.handler"
									   " WHERE queue_id = $1 AND name = $2",
								.expected = SPI_OK_DELETE,
								.nargs = 2,
								.argtypes = {INT4OID, TEXTOID}};
	DbSlot *db = check_call_allowed("drop_handler", CALL_WRITES);
	QueueInfo *queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	Datum values[2];
	uint64 dropped;

	queue_reject_commands(queue, "drop a handler from");
	values[0] = Int32GetDatum(queue->id);
	values[1] = PointerGetDatum(get_job_name_arg(fcinfo, 1));
	xact_call_begin(db);
	dropped = spi_run_standalone(&drop, values, NULL);
	xact_call_end(false);
	PG_RETURN_BOOL(dropped > 0);
}

/* Trigger on the handler configuration tables. Tells the scheduler to reload them after commit. */
Datum
jobq_handlers_changed(PG_FUNCTION_ARGS)
{
	if (jobq_shared && installation_extension_oid(true) != InvalidOid)
	{
		/* We need our own xact_call_begin(), since a user may be modifying the table directly. */
		xact_call_begin(installation_db_slot());
		scheduler_request_task(TASK_READ_HANDLERS, DT_NOBEGIN);
		xact_call_end(false);
	}
	PG_RETURN_POINTER(NULL);
}

/*
 * stop_handlers(timeout): stop this database's handlers until start_handlers() is called.
 *
 * This takes effect immediately rather than at commit, though a rollback undoes it. Running
 * handlers have until the timeout to finish, after which they are interrupted and their jobs are
 * requeued. Returns the number of executors that have not exited yet.
 *
 * Errors: 0A000 if called from a handler, which would wait for itself; 22023 for an invalid
 * timeout; 25006 in a read-only transaction.
 */
Datum
jobq_stop_handlers(PG_FUNCTION_ARGS)
{
	static SpiStatement set_stopped = {
		.sql = "INSERT INTO jobq_internal.handlers_stopped (at) VALUES (clock_timestamp())"
			   " ON CONFLICT DO NOTHING",
		.expected = SPI_OK_INSERT};
	DbSlot *db = check_call_allowed("stop_handlers", CALL_WRITES);
	int64 timeout = arg_interval(fcinfo, 0, "timeout", 30 * USECS_PER_SEC, 0, JOBQ_MAX_LEASE_USECS);
	TimestampTz deadline;
	int nrunning;

	if (executor_slot_mine() != NULL)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot call jobq.stop_handlers() from a handler or command"),
						errhint("Use jobq.pause_queue() to stop a queue from starting new jobs.")));
	xact_call_begin(db);
	(void) spi_run_standalone(&set_stopped, NULL, NULL);
	executor_slot_prevent_starts(db);
	deadline = timestamp_add(GetCurrentTimestamp(), timeout);
	while ((nrunning = executor_slot_request_exit_all(MyDatabaseId, deadline)) > 0 &&
		   GetCurrentTimestamp() < timestamp_add(deadline, STOP_GRACE_USECS))
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 10,
						 wait_event_compat());
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	xact_call_end(false);
	PG_RETURN_INT32(nrunning);
}

/*
 * start_handlers(): allow handlers to run again. Returns false if they were not stopped. Raises
 * 25006 in a read-only transaction.
 */
Datum
jobq_start_handlers(PG_FUNCTION_ARGS)
{
	static SpiStatement clear_stopped = {.sql = "DELETE FROM jobq_internal.handlers_stopped",
										 .expected = SPI_OK_DELETE};
	DbSlot *db = check_call_allowed("start_handlers", CALL_WRITES);
	uint64 n;

	xact_call_begin(db);
	n = spi_run_standalone(&clear_stopped, NULL, NULL);
	xact_call_end(false);
	PG_RETURN_BOOL(n > 0);
}
