/*-------------------------------------------------------------------------
 *
 * handler_run.c
 *		Runs an in-database handler once, enforcing its privileges and timeout.
 *
 * Privileges: the executor connects as a superuser, and switches to the handler's role to run it.
 * SECURITY_LOCAL_USERID_CHANGE keeps the handler from switching back with SET ROLE, SET SESSION
 * AUTHORIZATION or RESET. We keep the role until the transaction has ended, because deferred
 * triggers and WITH HOLD cursors execute user code during commit.
 *
 * Each process runs code for only one role, because procedural languages cache compiled functions
 * for the life of the session. A malicious handler could otherwise call another role's function
 * with a search_path that resolves the function's variable types to the attacker's domains. When
 * the victim later ran the cached function, it would execute those domains' CHECK constraints with
 * its own privileges.
 *
 * Timeouts: a watchdog timer ticks whenever the process is busy. It cancels the running query if
 * the handler times out, the job is cancelled, or the shutdown grace period runs out. A handler can
 * catch the error and keep going, so we repeat the cancel on every tick and eventually terminate
 * the process.
 *
 * We never cancel a commit that is waiting for a synchronous standby, since other sessions would
 * then see changes that could still be lost in a failover. Only SIGTERM interrupts that wait, by
 * terminating the process.
 *
 * After each run, handler_run_reset_session() discards any session state that the handler left
 * behind.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_type.h"
#include "commands/prepare.h"
#include "commands/sequence.h"
#include "common/hashfn.h"
#include "fmgr.h"
#include "funcapi.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/latch.h"
#include "storage/lock.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "background/handler_run.h"
#include "background/tick_timer.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/guc.h"
#include "base/limits.h"
#include "base/role_session.h"
#include "base/utf8.h"
#include "store/error_kind.h"

#define TICK_MS 20
/*
 * Terminate the process if a handler is still running this many ticks after the first cancel. A
 * process that is shutting down gets the same amount of time to record its last job's outcome.
 */
#define MAX_OVERDUE_TICKS 250

static ExecutorSlot *my_slot = NULL;
static volatile sig_atomic_t got_sigterm = false;
static volatile TimestampTz sigterm_at = 0;
/* True if the SIGTERM was aimed at the job, rather than at a shutdown. */
static volatile sig_atomic_t sigterm_fails_job = false;
static volatile sig_atomic_t handler_running = false;
static volatile sig_atomic_t committing = false; /* too late to cancel the transaction */
static volatile sig_atomic_t interrupt_reason = HANDLER_NOT_INTERRUPTED; /* a HandlerInterrupt */
static volatile TimestampTz deadline = 0;
/* Number of watchdog ticks since the handler or process should have stopped. */
static volatile int overdue_ticks = 0;

/*
 * SIGTERM handler. A running job gets jobq.stop_timeout to finish. If we then have to interrupt it,
 * it is normally not at fault and is not charged an attempt. But a handler that terminates its own
 * process would be retried forever under that rule, so remember who sent the signal.
 *
 * A command is like a session, so pg_terminate_backend() stops it at once and for good. Our own
 * code always requests an exit before it sends the signal.
 */
static void
handle_sigterm(int signo, siginfo_t *info, void *context)
{
	int save_errno = errno;

	if (!got_sigterm)
	{
		sigterm_at = GetCurrentTimestamp();
		sigterm_fails_job = handler_running && (my_slot->commands ? info->si_pid != PostmasterPid &&
																		!my_slot->exit_requested
																  : info->si_pid == MyProcPid);
	}
	got_sigterm = true;
	SetLatch(MyLatch);
	errno = save_errno;
}

/* Has this executor been asked to exit, or found that its role's settings have changed? */
bool
handler_run_should_exit(void)
{
	return got_sigterm || my_slot->exit_requested || !jobq_enabled || role_session_is_outdated();
}

/* Has the shutdown grace period run out? Called from a signal handler. */
static bool
shutdown_grace_expired(TimestampTz now)
{
	if (got_sigterm && now - sigterm_at >= jobq_stop_timeout * INT64CONST(1000))
		return true;
	if (!my_slot->exit_requested)
		return false;
	pg_read_barrier(); /* pairs with executor_slot_request_exit() */
	return now >= my_slot->interrupt_at;
}

/*
 * Return the reason to interrupt the running job, or HANDLER_NOT_INTERRUPTED if there is none.
 * Called from a signal handler.
 */
static HandlerInterrupt
get_interrupt_reason(TimestampTz now)
{
	if (my_slot->cancel_requested)
		return HANDLER_CANCELLED;
	if (now >= deadline)
		return HANDLER_TIMED_OUT;
	if (shutdown_grace_expired(now) || (sigterm_fails_job && my_slot->commands))
		return sigterm_fails_job ? HANDLER_TERMINATED : HANDLER_STOPPED;
	return HANDLER_NOT_INTERRUPTED;
}

/*
 * Watchdog callback, invoked from a signal handler every TICK_MS. We don't cancel queries between
 * jobs, because the executor may be in the middle of recording a job's outcome.
 */
static void
watchdog_tick(void)
{
	TimestampTz now = GetCurrentTimestamp();

	if (handler_running && interrupt_reason == HANDLER_NOT_INTERRUPTED)
	{
		interrupt_reason = get_interrupt_reason(now);
		overdue_ticks = 0;
	}
	if (committing && !(got_sigterm && shutdown_grace_expired(now)))
		return;
	if (handler_running ? interrupt_reason == HANDLER_NOT_INTERRUPTED
						: !shutdown_grace_expired(now))
		return;
	if (overdue_ticks++ > MAX_OVERDUE_TICKS)
		ProcDiePending = true;
	else if (!handler_running || committing)
		return;
	QueryCancelPending = true;
	InterruptPending = true;
	SetLatch(MyLatch);
}

/* Install the executor's signal handlers and register the watchdog. slot is our own slot. */
void
handler_run_init(ExecutorSlot *slot)
{
	struct sigaction action = {.sa_sigaction = handle_sigterm, .sa_flags = SA_RESTART | SA_SIGINFO};

	my_slot = slot;
	tick_timer_init(watchdog_tick);
	sigemptyset(&action.sa_mask);
	(void) sigaction(SIGTERM, &action, NULL); /* pqsignal() does not report the sender */
	pqsignal(SIGINT, StatementCancelHandler);
}

/*
 * Start or stop the watchdog. SIGTERM relies on it to interrupt a wait for a lock or a standby, so
 * we stop it only while idle, to avoid needless wakeups. An alarm that is already scheduled may
 * still set the latch once, so callers must not restart the watchdog just because they were woken.
 */
void
handler_run_set_watchdog(bool on)
{
	overdue_ticks = 0;
	tick_timer_set(on ? TICK_MS : 0);
}

/*
 * Called from commit.c, with on = true when a transaction is about to commit and on = false after
 * it has ended. The first call also services pending interrupts, so it may throw an error.
 */
void
handler_run_set_committing(bool on)
{
	if (my_slot == NULL)
		return;
	committing = on;
	if (on)
		CHECK_FOR_INTERRUPTS();
}

/* Convert a handler's return value to the job's result. Returns NULL for void or SQL NULL. */
static Jsonb *
result_to_jsonb(Datum value, bool isnull, Oid type)
{
	LOCAL_FCINFO(fcinfo, 1);
	FmgrInfo flinfo;
	Datum result;

	if (isnull || type == VOIDOID)
		return NULL;
	if (type == JSONBOID)
		return DatumGetJsonbP(value);
	/* to_jsonb() needs a call expression to determine its argument type. */
	fmgr_info(F_TO_JSONB, &flinfo);
	fmgr_info_set_expr((Node *) makeFuncExpr(F_TO_JSONB, JSONBOID,
											 list_make1(makeNullConst(type, -1, InvalidOid)),
											 InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL),
					   &flinfo);
	InitFunctionCallInfoData(*fcinfo, &flinfo, 1, InvalidOid, NULL, NULL);
	fcinfo->args[0].value = value;
	fcinfo->args[0].isnull = false;
	result = FunctionCallInvoke(fcinfo);
	return fcinfo->isnull ? NULL : DatumGetJsonbP(result);
}

/* Can this process run the handler? Not if it has already run code for a different role. */
bool
handler_run_role_matches(const HandlerInfo *handler)
{
	Oid role = OidIsValid(my_slot->role) ? role_ref_oid(handler->role) : InvalidOid;

	/* Let a dropped role through, so that the attempt to run the handler reports the error. */
	return !OidIsValid(role) || role == my_slot->role;
}

/*
 * Set the process up as if the handler's role had logged in. The caller must have checked
 * handler_run_role_matches().
 *
 * Returns false if this has been done already. Otherwise returns true, and the caller must commit
 * and then call handler_run_end().
 */
bool
handler_run_start_session(const HandlerInfo *handler)
{
	static bool started = false;

	if (started)
		return false;
	my_slot->role = handler_resolve_role(handler);
	role_session_start(my_slot->role);
	started = true;
	return true;
}

/*
 * Put the code that follows under the watchdog, until handler_run_end(). timeout is in
 * microseconds.
 */
void
handler_run_begin(int64 timeout)
{
	QueryCancelPending = false;
	interrupt_reason = HANDLER_NOT_INTERRUPTED;
	deadline = GetCurrentTimestamp() + timeout;
	handler_running = true;
}

/* Raise 57014 if the job has timed out or been cancelled, in case its code caught that error. */
void
handler_run_check_interrupt(void)
{
	if (interrupt_reason == HANDLER_TIMED_OUT || interrupt_reason == HANDLER_CANCELLED)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED),
						errmsg("%s ignored a cancellation request",
							   my_slot->commands ? "command" : "handler")));
}

/*
 * Call a handler in the current transaction, as the handler's role. Depending on its signature, the
 * handler receives the payload, the delivery, or no argument. timeout is in microseconds.
 *
 * Returns the job's result, or NULL if there is none. Sets *reported_failure if a boolean handler
 * returned anything other than true, meaning that the job did not succeed.
 *
 * The caller must have checked that handler_run_role_matches() returns true and that
 * handler_run_start_session() returns false. The role remains in effect until the end of the
 * transaction, and the caller must call handler_run_end() after committing or aborting.
 *
 * The handler's errors propagate to the caller. We also raise 57014 if it was interrupted, and
 * handler_resolve_function() fails if the role cannot execute the function.
 */
Jsonb *
handler_run(const HandlerInfo *handler, Datum payload, HeapTuple delivery, TupleDesc desc,
			int64 timeout, bool *reported_failure)
{
	LOCAL_FCINFO(fcinfo, 1);
	FmgrInfo flinfo;
	HandlerFunction function;
	Oid role = handler_resolve_role(handler);
	bool read_only = DefaultXactReadOnly;
	Jsonb *result;
	Datum value;

	function = handler_resolve_function(handler, role);
	background_worker_set_role(role);
	(void) set_config_option("search_path", handler->search_path, PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
	fmgr_info(function.oid, &flinfo);
	InitFunctionCallInfoData(*fcinfo, &flinfo, flinfo.fn_nargs, InvalidOid, NULL, NULL);
	fcinfo->args[0].value = function.argument_type == desc->tdtypeid
								? heap_copy_tuple_as_datum(delivery, desc)
								: payload;
	fcinfo->args[0].isnull = false;

	handler_run_begin(timeout);
	XactReadOnly = read_only;
	InvokeFunctionExecuteHook(function.oid);
	value = FunctionCallInvoke(fcinfo);
	result = result_to_jsonb(value, fcinfo->isnull, function.result_type);
	if (read_only)
		XactReadOnly = false; /* completing the job requires writes */
	*reported_failure =
		getBaseType(function.result_type) == BOOLOID && (fcinfo->isnull || !DatumGetBool(value));
	handler_run_check_interrupt();
	return result;
}

/*
 * Reset the process's state after a handler's transaction has committed or aborted. Returns the
 * reason the handler was interrupted, if any.
 */
HandlerInterrupt
handler_run_end(void)
{
	HandlerInterrupt reason;

	handler_running = false; /* must come first, as the watchdog can fire at any point */
	reason = interrupt_reason;
	interrupt_reason = HANDLER_NOT_INTERRUPTED;
	overdue_ticks = 0;
	QueryCancelPending = false;
	background_worker_reset_role();
	return reason;
}

/*
 * Check whether a handler's error was caused by a server shutdown. A shutdown terminates the
 * handler's parallel workers immediately, without waiting for jobq.stop_timeout.
 */
bool
handler_run_is_shutdown_error(const ErrorData *error)
{
	return got_sigterm && !sigterm_fails_job && error->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN;
}

/*
 * Append a labeled field to an error message. If the text is not valid in the database encoding,
 * all non-ASCII bytes from the first invalid one onward are escaped as \xNN.
 */
static void
append_error_field(StringInfo buf, const char *label, const char *text)
{
	int len;
	int valid;

	if (text == NULL)
		return;
	appendStringInfoString(buf, label);
	len = strnlen(text, JOBQ_MAX_ERROR_BYTES);
	valid = pg_encoding_verifymbstr(GetDatabaseEncoding(), text, len);
	appendBinaryStringInfo(buf, text, valid);
	if (text[len] != '\0' && len - valid < MAX_MULTIBYTE_CHAR_LEN)
		return; /* just a multibyte character split by the length limit */
	utf8_append_escaped(buf, text + valid, len - valid);
}

static uint32
hash_error_kind(const char *message)
{
	text *kind = store_error_kind(cstring_to_text(message));

	return hash_bytes((unsigned char *) VARDATA_ANY(kind), VARSIZE_ANY_EXHDR(kind));
}

/*
 * Format an error for storage with the failed attempt. Can be called outside a transaction.
 *
 * The first line determines the error kind, which people see who may not see a job's contents. A
 * command's message can quote its text, so that goes on the second line, and the first has only a
 * hash of it.
 */
text *
handler_run_format_error(const ErrorData *error, HandlerInterrupt reason, HandlerTimeLimit limit)
{
	const char *message = error->message ? error->message : "no message";
	bool is_command = my_slot->commands != COMMANDS_NONE;
	StringInfoData buf;

	initStringInfo(&buf);
	if (reason == HANDLER_TIMED_OUT)
		appendStringInfo(&buf, "%s timed out after %s (%s)", is_command ? "command" : "handler",
						 format_duration(limit.usecs), limit.source);
	else if (reason == HANDLER_TERMINATED)
		appendStringInfoString(&buf, is_command ? "the command's process was terminated"
												: "the handler terminated its own process");
	else if (reason == HANDLER_STOPPED)
		appendStringInfoString(&buf, "the command was stopped, and may have done part of its work");
	else
	{
		append_error_field(&buf, "", is_command ? COMMAND_FAILED : message);
		appendStringInfo(&buf, " (SQLSTATE %s)", unpack_sql_state(error->sqlerrcode));
		if (is_command)
			appendStringInfo(&buf, " #%08x", hash_error_kind(message));
		append_error_field(&buf, "\nERROR: ", is_command ? message : NULL);
		append_error_field(&buf, "\nDETAIL: ", error->detail);
		append_error_field(&buf, "\nHINT: ", error->hint);
	}
	append_error_field(&buf, "\nCONTEXT: ", error->context);
	return cstring_to_text_with_len(buf.data, buf.len);
}

/*
 * Discard any session state that a handler left behind. This is like DISCARD ALL, except that we
 * keep cached plans, which jobq will reuse. Must be called outside a transaction; we start one only
 * if there may be temporary tables to drop.
 */
void
handler_run_reset_session(void)
{
	Oid temp;
	Oid temp_toast;

	Assert(!IsTransactionState());

	PortalHashTableDeleteAll();
	DropAllPreparedStatements();
	LockReleaseAll(USER_LOCKMETHOD, true);
	ResetSequenceCaches();
	ResetAllOptions();
	GetTempNamespaceState(&temp, &temp_toast);
	if (OidIsValid(temp))
	{
		background_worker_begin_xact();
		/* Deleting catalog tuples may access TOAST tables, which requires a snapshot. */
		PushActiveSnapshot(GetTransactionSnapshot());
		ResetTempTableNamespace();
		PopActiveSnapshot();
		CommitTransactionCommand();
	}
}
