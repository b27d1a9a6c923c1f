/*-------------------------------------------------------------------------
 *
 * backoff_process.c
 *		A process that calls backoff functions for one session.
 *
 * jobs/backoff_call.c starts it, and says why the session does not call the functions itself. The
 * process runs the code of one role only. Each call has a transaction of its own, which cannot
 * write and is rolled back.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/dsm.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "base/args.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/limits.h"
#include "base/role_session.h"
#include "base/utf8.h"
#include "jobs/backoff.h"
#include "jobs/backoff_call.h"

/*
 * A function that runs longer is interrupted, because the transaction that ends the failed attempt
 * waits for it. This can be a transaction of the scheduler. The interrupt is repeated, in case the
 * function catches it. In the end the process exits, so that it does not keep its worker slot.
 */
#define LONGEST_CALL USECS_PER_SEC
#define INTERRUPT_AGAIN_MS 100
#define INTERRUPTS_TO_EXIT 30

static const BackgroundWorkerSetting fixed_settings[] = {
	{"search_path", "pg_catalog, pg_temp"},
	{"default_transaction_read_only", "on"},
};

static volatile sig_atomic_t too_long = 0; /* how often the call was interrupted */

/* Runs in a signal handler. */
static void
interrupt_call(void)
{
	if (++too_long > INTERRUPTS_TO_EXIT)
		ProcDiePending = true;
	QueryCancelPending = true;
	InterruptPending = true;
	SetLatch(MyLatch);
}

/* Calls the function with the privileges of the owner. Returns microseconds. Raises any error. */
static int64
call_function(BackoffCall *call)
{
	LOCAL_FCINFO(fcinfo, 2);
	FmgrInfo flinfo;
	Oid role = backoff_owner(call->owner);
	Oid function;
	Datum value;

	role_session_check_access(role);
	background_worker_become(role, SECURITY_RESTRICTED_OPERATION);
	function = backoff_function(call->function, role);
	fmgr_info(function, &flinfo);
	if (flinfo.fn_strict && call->error_length < 0)
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("it is STRICT, and the failure has no error text")));
	InitFunctionCallInfoData(*fcinfo, &flinfo, 2, InvalidOid, NULL, NULL);
	fcinfo->args[0].value = Int32GetDatum(call->attempt);
	fcinfo->args[0].isnull = false;
	fcinfo->args[1].isnull = call->error_length < 0;
	if (!fcinfo->args[1].isnull)
		fcinfo->args[1].value =
			PointerGetDatum(cstring_to_text_with_len(call->error, call->error_length));
	InvokeFunctionExecuteHook(function);
	value = FunctionCallInvoke(fcinfo);
	if (too_long)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg("it did not end in time")));
	if (fcinfo->isnull)
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("it returned NULL")));
	return interval_usecs(DatumGetIntervalP(value), "backoff_function's result", 0,
						  JOBQ_MAX_DELAY_USECS);
}

/* Makes the process like a session of the owner, unless an earlier call has done this. */
static void
start_session(BackoffCall *call)
{
	static bool started = false;

	if (started)
		return;
	background_worker_begin();
	role_session_start(backoff_owner(call->owner));
	CommitTransactionCommand();
	background_worker_become_self();
	started = true;
}

/* Answers the question of the session. */
static void
answer(BackoffCall *call, TimeoutId timer)
{
	MemoryContext context = CurrentMemoryContext;

	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(STATE_RUNNING, call->function);
	too_long = 0;
	PG_TRY();
	{
		start_session(call);
		enable_timeout_every(timer, GetCurrentTimestamp() + role_session_time_limit(LONGEST_CALL),
							 INTERRUPT_AGAIN_MS);
		StartTransactionCommand();
		PushActiveSnapshot(GetTransactionSnapshot());
		call->delay = call_function(call);
		disable_timeout(timer, false);
	}
	PG_CATCH();
	{
		ErrorData *edata;
		const char *message;

		disable_timeout(timer, false);
		MemoryContextSwitchTo(context);
		edata = CopyErrorData();
		FlushErrorState();
		message = too_long ? psprintf("it took longer than %s",
									  interval_text(role_session_time_limit(LONGEST_CALL)))
						   : edata->message;
		call->delay = -1;
		strlcpy(call->message, message,
				utf8_clip(message, strlen(message), sizeof(call->message) - 1) + 1);
		FreeErrorData(edata);
	}
	PG_END_TRY();
	/* also restores the user */
	AbortOutOfAnyTransaction();
	MemoryContextSwitchTo(context);
	QueryCancelPending = false;
	pgstat_report_activity(STATE_IDLE, NULL);
}

/* The main function of the process. arg is the handle of the memory that it shares. */
void
jobq_backoff_main(Datum arg)
{
	TimeoutId timer;
	dsm_segment *segment;
	BackoffCall *call;
	uint32 state;

	pqsignal(SIGTERM, die);
	role_session_connect(fixed_settings, lengthof(fixed_settings));
	segment = dsm_attach((dsm_handle) DatumGetInt32(arg));
	if (segment == NULL)
		proc_exit(0); /* the session does not wait any more */
	call = dsm_segment_address(segment);
	call->process = MyLatch;
	pg_memory_barrier(); /* the session reads it after it has changed the state */
	timer = RegisterTimeout(USER_TIMEOUT, interrupt_call);
	while ((state = pg_atomic_read_u32(&call->state)) != BACKOFF_CALL_CLOSED)
	{
		if (state == BACKOFF_CALL_ASKED)
		{
			answer(call, timer);
			/* unless the session has closed the call meanwhile */
			(void) pg_atomic_compare_exchange_u32(&call->state, &state, BACKOFF_CALL_ANSWERED);
			SetLatch(call->session);
			continue;
		}
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH, 0, wait_event_compat());
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	proc_exit(0);
}
