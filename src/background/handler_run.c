/*-------------------------------------------------------------------------
 *
 * handler_run.c
 *		Runs an in-database handler once, enforcing its privileges and timeout.
 *
 * Privileges: the session user of the process is a superuser. During a run, the current user is the
 * role of the handler. SECURITY_LOCAL_USERID_CHANGE prevents the handler from changing it with SET
 * ROLE, SET SESSION AUTHORIZATION or RESET. The role stays until the transaction has ended, because
 * deferred triggers and the queries of held cursors run inside the commit.
 *
 * A process runs the code of one role only. Procedural languages keep compiled functions for the
 * session. So a handler could call a function of another role with a search path on which the types
 * of its variables are domains of its own. When the other role later runs that function in the same
 * session, it would execute the CHECK constraints of these domains, with its privileges.
 *
 * Time: a timer ticks while the process works. If the run takes longer than its timeout, if its job
 * was cancelled, or if the process must exit and has waited long enough, the tick cancels the
 * query. A handler can catch that error and continue. Each tick then cancels it again, and in the
 * end the process exits.
 *
 * A commit that waits for a synchronous standby is not cancelled, because other sessions would then
 * see what a failover can still lose. Only SIGTERM ends that wait, and the process with it.
 *
 * After a run, handler_run_reset_session() removes what the handler has left in the session.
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
#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "background/handler_run.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/guc.h"
#include "base/limits.h"
#include "base/role_session.h"
#include "base/utf8.h"

#define TICK_MS 20
/*
 * If a handler still runs this many ticks after the first cancel, the process exits. A process that
 * must exit has the same time to record how its last job ended.
 */
#define MAX_OVERDUE_TICKS 250

static ExecutorSlot *my_slot = NULL;
static TimeoutId watchdog_timer;
static volatile sig_atomic_t got_sigterm = false; /* the process has received SIGTERM */
static volatile TimestampTz sigterm_at = 0;
static volatile sig_atomic_t sigterm_from_handler =
	false; /* the SIGTERM came from the handler that runs */
static volatile sig_atomic_t handler_running = false;
static volatile sig_atomic_t committing = false; /* the transaction can no longer be cancelled */
static volatile sig_atomic_t interrupt_reason = HANDLER_NOT_INTERRUPTED; /* a HandlerInterrupt */
static volatile TimestampTz deadline = 0;
static volatile int overdue_ticks = 0; /* since the run, or the process, had to end */

/*
 * Handles SIGTERM. The run can still finish, within jobq.stop_timeout. If the signal comes from
 * outside, the run that it interrupts is not to blame, so its attempt does not count. But a handler
 * that terminates its own process would do so each time it runs, without an end.
 */
static void
handle_sigterm(int signo, siginfo_t *info, void *context)
{
	int save_errno = errno;

	if (!got_sigterm)
	{
		sigterm_at = GetCurrentTimestamp();
		sigterm_from_handler = handler_running && info->si_pid == MyProcPid;
	}
	got_sigterm = true;
	SetLatch(MyLatch);
	errno = save_errno;
}

/* Returns true if the process must exit. */
bool
handler_run_should_exit(void)
{
	return got_sigterm || my_slot->exit_requested || !jobq_enabled;
}

/* Returns true if the process must exit now, even if a handler runs. Called by a signal handler. */
static bool
must_interrupt(TimestampTz now)
{
	if (got_sigterm && now - sigterm_at >= jobq_stop_timeout * INT64CONST(1000))
		return true;
	if (!my_slot->exit_requested)
		return false;
	pg_read_barrier(); /* pairs with executor_slot_request_exit() */
	return now >= my_slot->interrupt_at;
}

/* Returns why the run must be interrupted now, or HANDLER_NOT_INTERRUPTED. Called by a signal handler. */
static HandlerInterrupt
get_interrupt_reason(TimestampTz now)
{
	if (my_slot->cancel_requested)
		return HANDLER_CANCELLED;
	if (now >= deadline)
		return HANDLER_TIMED_OUT;
	if (must_interrupt(now))
		return sigterm_from_handler ? HANDLER_SELF_TERMINATED : HANDLER_STOPPED;
	return HANDLER_NOT_INTERRUPTED;
}

/*
 * The timer calls this function every TICK_MS milliseconds, in a signal handler. While no handler
 * runs, it never cancels anything, because a job may be about to be recorded as ended.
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
	if (committing && !(got_sigterm && must_interrupt(now)))
		return;
	if (handler_running ? interrupt_reason == HANDLER_NOT_INTERRUPTED : !must_interrupt(now))
		return;
	if (overdue_ticks++ > MAX_OVERDUE_TICKS)
		ProcDiePending = true;
	else if (!handler_running || committing)
		return;
	QueryCancelPending = true;
	InterruptPending = true;
	SetLatch(MyLatch);
}

/* Installs the signal handlers of the process and registers its timer. slot is its own slot. */
void
handler_run_init(ExecutorSlot *slot)
{
	struct sigaction action = {.sa_sigaction = handle_sigterm, .sa_flags = SA_RESTART | SA_SIGINFO};

	my_slot = slot;
	watchdog_timer = RegisterTimeout(USER_TIMEOUT, watchdog_tick);
	sigemptyset(&action.sa_mask);
	(void) sigaction(SIGTERM, &action, NULL); /* pqsignal() does not report the sender */
	pqsignal(SIGINT, StatementCancelHandler);
}

/*
 * Starts or stops the timer. Without it, SIGTERM ends no wait for a lock or a standby. So it stops
 * only while the process is idle, to save wake-ups. A stopped timer still wakes the process once,
 * so a wake-up alone must not start it again.
 */
void
handler_run_set_watchdog(bool on)
{
	overdue_ticks = 0;
	if (on)
		enable_timeout_every(watchdog_timer, GetCurrentTimestamp() + TICK_MS * 1000, TICK_MS);
	else
		disable_timeout(watchdog_timer, false);
}

/*
 * commit.c calls this function with true when a transaction has done all its work and is about to
 * commit, and with false when it has ended. With true, raises the error of a pending interrupt.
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

/* Converts the value that a handler returned to the result of its job. NULL: no result. */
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
	/* to_jsonb() reads the type of its argument from the expression */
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

/* Returns false if the process has run code of another role, so it must not run this handler. */
bool
handler_run_role_matches(const HandlerInfo *handler)
{
	Oid role = OidIsValid(my_slot->role) ? role_ref_oid(handler->role) : InvalidOid;

	/* handler_run() raises an error for a role that was dropped. */
	return !OidIsValid(role) || role == my_slot->role;
}

/*
 * Makes the process like a session of the handler's role, and returns true. The caller then
 * commits, and calls handler_run_end(). Returns false if an earlier call has done this.
 * handler_run_role_matches() has returned true for this handler.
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
 * Calls a handler in the current transaction, with the privileges of its role. The handler gets
 * the payload, the delivery or nothing, depending on its argument. Returns the result of the job,
 * or NULL. timeout is in microseconds.
 *
 * Sets *refused if the function returns boolean, and has not returned true. Then the job is not
 * done.
 *
 * The role stays the current user until the end of the transaction. The caller calls
 * handler_run_end() after the commit, and also after an error, when it has aborted the transaction.
 * handler_run_role_matches() has returned true for this handler, and handler_run_start_session() false.
 *
 * Raises any error of the handler; 57014 if the run was interrupted; and errors of
 * handler_resolve_function() if the role cannot call the function.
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

	QueryCancelPending = false;
	interrupt_reason = HANDLER_NOT_INTERRUPTED;
	deadline = GetCurrentTimestamp() + timeout;
	handler_running = true;
	XactReadOnly = read_only;
	InvokeFunctionExecuteHook(function.oid);
	value = FunctionCallInvoke(fcinfo);
	result = result_to_jsonb(value, fcinfo->isnull, function.result_type);
	if (read_only)
		XactReadOnly = false; /* to complete the job */
	*reported_failure =
		getBaseType(function.result_type) == BOOLOID && (fcinfo->isnull || !DatumGetBool(value));
	/* the handler has caught the cancel and continued */
	if (interrupt_reason == HANDLER_TIMED_OUT || interrupt_reason == HANDLER_CANCELLED)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED),
						errmsg("handler ignored a cancellation request")));
	return result;
}

/*
 * Restores the state of the process after the transaction of a run has committed or aborted.
 * Returns whether, and why, the run was interrupted.
 */
HandlerInterrupt
handler_run_end(void)
{
	HandlerInterrupt reason;

	handler_running = false; /* first, because a tick can come between any two of these lines */
	reason = interrupt_reason;
	interrupt_reason = HANDLER_NOT_INTERRUPTED;
	overdue_ticks = 0;
	QueryCancelPending = false;
	background_worker_reset_role();
	return reason;
}

/*
 * Returns true if a server shutdown caused a handler's error. A shutdown terminates the handler's
 * parallel workers immediately, without waiting for jobq.stop_timeout.
 */
bool
handler_run_is_shutdown_error(const ErrorData *error)
{
	return got_sigterm && !sigterm_from_handler && error->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN;
}

/*
 * Appends a label and a text to an error message. If the text has bytes that are invalid in the
 * database encoding, writes them and all later non-ASCII bytes as \x and two hex digits.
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
		return; /* the limit has cut the last character */
	utf8_append_escaped(buf, text + valid, len - valid);
}

/* Returns the text that the failed attempt stores for an error. Needs no transaction. */
text *
handler_run_format_error(const ErrorData *error, HandlerInterrupt reason, HandlerTimeLimit limit)
{
	StringInfoData buf;

	initStringInfo(&buf);
	if (reason == HANDLER_TIMED_OUT)
		appendStringInfo(&buf, "handler timed out after %s (%s)", format_duration(limit.usecs),
						 limit.source);
	else if (reason == HANDLER_SELF_TERMINATED)
		appendStringInfoString(&buf, "the handler terminated its own process");
	else
	{
		append_error_field(&buf, "", error->message ? error->message : "no message");
		appendStringInfo(&buf, " (SQLSTATE %s)", unpack_sql_state(error->sqlerrcode));
		append_error_field(&buf, "\nDETAIL: ", error->detail);
		append_error_field(&buf, "\nHINT: ", error->hint);
	}
	append_error_field(&buf, "\nCONTEXT: ", error->context);
	return cstring_to_text_with_len(buf.data, buf.len);
}

/*
 * Removes what a run may have left in the session. Call it outside of a transaction. It removes the
 * same as DISCARD ALL, except for cached plans, which jobq needs again. It starts a transaction
 * only if there are temporary tables.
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
		ResetTempTableNamespace();
		CommitTransactionCommand();
	}
}
