/*-------------------------------------------------------------------------
 *
 * suspend.c
 *		suspend() and signal(): suspending a job until another session sends it a message.
 *
 * A suspended job holds no lease and costs nothing while it waits. It has a flagged ticket in
 * jobq_internal.delayed, which becomes due when the wait times out. If the job is holding up its
 * group, it is kept in the backlog instead, and the backlog row stores the deadline.
 *
 * signal() locks the job's inbox (see jobs/workflows/signal.c) and then removes its ticket. To
 * avoid deadlocks, suspend() never waits for the inbox lock while holding the job lock, or vice
 * versa. See jobs/locks.md.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "api/extend.h"
#include "api/finish.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "base/result.h"
#include "base/subtransaction.h"
#include "cache/privileges.h"
#include "jobs/event_buffer.h"
#include "jobs/transition.h"
#include "jobs/waiting_job.h"
#include "jobs/workflows/signal.h"
#include "jobs/workflows/step.h"
#include "store/job_outcome.h"
#include "store/store_entry_scan.h"
#include "store/store_finished.h"
#include "store/store_group.h"
#include "store/store_lease.h"
#include "store/store_lease_lock.h"
#include "store/store_ticket.h"
#include "transaction/xact.h"

/* How long to delay a job when its inbox is locked and we can't safely wait for the lock. */
#define SUSPEND_RETRY_DELAY_USECS (100 * 1000)

PG_FUNCTION_INFO_V1(jobq_suspend);
PG_FUNCTION_INFO_V1(jobq_signal);

/* Get the signal name argument, which must not be null. */
static text *
get_signal_name_arg(FunctionCallInfo fcinfo, int argno)
{
	arg_not_null(fcinfo, argno, "name");
	return arg_text(fcinfo, argno, "name", JOBQ_MAX_NAME);
}

/* Compute the wait's deadline from the timeout and run_at arguments. */
static TimestampTz
get_deadline_arg(FunctionCallInfo fcinfo, int timeout_argno, int run_at_argno)
{
	TimestampTz now = clock_now();

	if (PG_ARGISNULL(run_at_argno) && PG_ARGISNULL(timeout_argno))
		return JOBQ_NO_TIMEOUT;
	if (PG_ARGISNULL(run_at_argno))
	{
		/* Allow negative values, which a handler may compute from a deadline that has passed. */
		int64 timeout = arg_period(fcinfo, timeout_argno, "timeout", 0, -JOBQ_MAX_DELAY_USECS);

		return timestamp_add(now, Max(timeout, 0));
	}
	if (!PG_ARGISNULL(timeout_argno))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("cannot specify both timeout and run_at")));
	return arg_run_at(fcinfo, run_at_argno, now);
}

static int
compare_names(const void *a, const void *b)
{
	return strcmp(*(char *const *) a, *(char *const *) b);
}

/*
 * Parse the any_of argument into names[], sorted and deduplicated, and return the count. Raises
 * 22023 if the array is empty or too long, and 22004 for a null element.
 */
static int
get_any_of_arg(FunctionCallInfo fcinfo, int argno, Datum *names)
{
	int nelems;
	char **elems = text_array_to_cstrings(PG_GETARG_ARRAYTYPE_P(argno), "any_of", &nelems);
	int n = 0;

	if (nelems < 1 || nelems > JOBQ_MAX_SIGNALS_PER_WAIT)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("any_of must contain between 1 and %d signal names",
							   JOBQ_MAX_SIGNALS_PER_WAIT),
						errhint("To distinguish many events, use a single signal name and identify "
								"the event in the payload.")));
	qsort(elems, nelems, sizeof(char *), compare_names);
	for (int i = 0; i < nelems; i++)
		if (i == 0 || strcmp(elems[i - 1], elems[i]) != 0)
			names[n++] =
				PointerGetDatum(check_text_arg(cstring_to_text(elems[i]), "any_of", JOBQ_MAX_NAME));
	return n;
}

/*
 * Return a live job's queue. Raises JQ001 if there is no such job, or if the current user lacks the
 * consume privilege. Without that check, a user could briefly lock the inbox of any job.
 */
static QueueInfo *
get_job_queue(int64 job_id)
{
	StoreTable *table = store_open(TABLE_JOB);
	TupleTableSlot *job = store_create_slot(table);
	Snapshot snapshot = store_get_snapshot();
	QueueInfo *queue = NULL;

	if (store_job_fetch(table, snapshot, job_id, NULL, job))
		queue = queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id)));
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(job);
	store_close(table);
	if (queue == NULL || !privileges_held(queue, PRIVILEGE_CONSUME))
		report_lease_lost(job_id);
	return queue;
}

/* Working state for a suspend() call whose wait is still unresolved. */
typedef struct SuspendState
{
	SignalWait *wait;
	int32 queue_id;
	int64 token;
	SignalOutcome expected_outcome;

	/* True if we held no row locks on entry, which makes it safe to wait for the inbox lock. */
	bool may_block;
	bool cancelled;
} SuspendState;

/*
 * Lock a job as step() does or, if for_release is true, acquire all the locks needed to release it.
 * Raises JQ001 if the lease is lost.
 */
static void
lock_active_job(int64 job_id, int64 token, bool for_release)
{
	StoreTable *table = store_open(TABLE_JOB);
	LeaseItem item = {.job_id = job_id, .token = token};
	LeaseList list;

	lease_list_acquire(&list, &item, 1, for_release ? LEASE_INTENT_LOCK : LEASE_INTENT_READ);
	if (for_release)
		lease_lock_jobs(&list, table, false);
	if (item.status != ITEM_MATCHED ||
		!step_lock_job(&item.entry->lease, item.position,
					   for_release ? LEASE_EXCLUSIVE : LEASE_NO_KEY_UPDATE))
		report_lease_lost(job_id);
	lease_list_close(&list);
	store_close(table);
}

/*
 * Record the wait's outcome if a signal has arrived or the deadline has passed, and otherwise
 * suspend the job. Returns false if the caller must wait for the inbox lock and retry.
 */
static bool
try_suspend(void *arg)
{
	SuspendState *state = arg;
	int64 job_id = state->wait->job_id;
	bool inbox_locked = false;

	lock_active_job(job_id, state->token, state->expected_outcome == SIGNAL_WAITING);
	if (state->expected_outcome == SIGNAL_WAITING)
	{
		inbox_locked = signals_try_lock_inbox(job_id);
		if (!inbox_locked && state->may_block)
			return false;
	}
	signal_register_wait(state->queue_id, state->token, state->wait, inbox_locked);
	if (state->wait->outcome == SIGNAL_WAITING)
		state->cancelled =
			inbox_locked
				? !finish_suspend_one(job_id, state->token, state->wait->deadline,
									  psprintf("wait \"%s\"", text_to_cstring(state->wait->name)))
				: !finish_delay_one(job_id, state->token, SUSPEND_RETRY_DELAY_USECS);
	return true;
}

/* Wait for the inbox lock. Returns false so that the subtransaction aborts and releases it. */
static bool
wait_for_inbox_lock(void *arg)
{
	SuspendState *state = arg;

	if (!signals_try_lock_inbox(state->wait->job_id))
		signals_lock_inbox(get_job_queue(state->wait->job_id), state->wait->job_id);
	return false;
}

/* Workhorse for suspend(). Returns false if the job was cancelled instead of suspended. */
static bool
resolve_wait_or_suspend(SignalWait *wait, int64 token)
{
	QueueInfo *queue = get_job_queue(wait->job_id);
	SuspendState state = {.wait = wait,
						  .queue_id = queue->id,
						  .token = token,
						  .may_block = !TransactionIdIsValid(GetTopTransactionIdIfAny())};
	ErrorData *error = NULL;

	steps_mark_in_use(queue);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		state.expected_outcome = signal_peek_outcome(wait);

		/*
		 * If this wait's outcome has already been saved, it is final, so just validate the lease.
		 */
		if (wait->outcome != SIGNAL_WAITING)
		{
			require_lease_and_lock_job(wait->job_id, token);
			return true;
		}

		/*
		 * Before reporting a timeout, wait for any sender that holds the inbox lock, since it may
		 * have sent its signal before the deadline. Anyone who gets the lock after that is too
		 * late.
		 */
		if (state.may_block && state.expected_outcome == SIGNAL_TIMED_OUT)
			(void) subtransaction_run(wait_for_inbox_lock, &state, &error);
		if (error == NULL && (state.may_block ? subtransaction_run(try_suspend, &state, &error)
											  : try_suspend(&state)))
			return !state.cancelled;
		if (error == NULL)
			(void) subtransaction_run(wait_for_inbox_lock, &state, &error);
		if (error)
			ReThrowError(error);
	}
}

/*
 * suspend(job_id, token, name, timeout, run_at, any_of): release a job's lease and suspend it until
 * the named signal arrives or the wait times out. The job then runs again with its saved steps. The
 * attempt is not counted.
 *
 * The first call for a given name fixes the deadline; there is none if both timeout and run_at are
 * null. With any_of, the job waits for the first of those signals, and name just identifies the
 * wait.
 *
 * The returned status is one of:
 * - 'suspended': the worker must stop running the job.
 * - 'cancelled': cancellation had been requested, and the job is now finished.
 * - 'signal': the payload of the oldest unread signal is also returned.
 * - 'timeout': the deadline has passed.
 *
 * In the last two cases the worker keeps its lease, and later runs get the same result.
 *
 * Errors: 22004, 22023, JQ001, JQ002, JQ003, 25006, and 40001 under REPEATABLE READ or
 * SERIALIZABLE.
 */
Datum
jobq_suspend(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("suspend", CALL_USES_TOKEN);
	int64 job_id = arg_int64(fcinfo, 0, "job_id");
	int64 token = get_token_arg(fcinfo, 1);
	text *name = get_signal_name_arg(fcinfo, 2);
	Datum names[JOBQ_MAX_SIGNALS_PER_WAIT] = {PointerGetDatum(name)};
	SignalWait wait = {
		.job_id = job_id, .name = name, .signal_names = names, .started_at = clock_now()};
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	const char *status;
	Datum values[2];
	bool nulls[2] = {false, false};

	wait.deadline = get_deadline_arg(fcinfo, 3, 4);
	wait.any_of = !PG_ARGISNULL(5);
	wait.nsignal_names = wait.any_of ? get_any_of_arg(fcinfo, 5, names) : 1;
	result_set_init(fcinfo);
	xact_call_begin(db);
	if (!resolve_wait_or_suspend(&wait, token))
		status = "cancelled";
	else if (wait.outcome == SIGNAL_WAITING)
		status = "suspended";
	else
		status = wait.outcome == SIGNAL_RECEIVED ? "signal" : "timeout";
	values[0] = CStringGetTextDatum(status);
	values[1] = JsonbPGetDatum(wait.result);
	nulls[1] = wait.result == NULL;
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	xact_call_end(false);
	return (Datum) 0;
}

/* The job being signaled. Tables are opened on first use. */
typedef struct SignalTarget
{
	int64 job_id;
	JobTables tables;
	FinishedJobLookup finished_lookup;
	TupleTableSlot *job_slot;
	QueueInfo *queue;
} SignalTarget;

/*
 * Return true if the target job is past its TTL and not active, so it will never run again. A job
 * with steps or rounds is marked dead instead, and can be retried.
 */
static bool
target_has_expired(SignalTarget *target, Snapshot snapshot)
{
	StoreTable *leases;
	TimestampTz now = 0;
	Lease lease;
	int position;
	bool active;

	if (!job_ttl_expired(target->job_slot, &now) ||
		steps_or_rounds_done(target->queue, target->job_slot))
		return false;
	leases = store_open_read(TABLE_LEASE);
	active = store_lease_find_by_job(leases, snapshot, target->job_slot, &lease, &position);
	store_close(leases);
	return !active;
}

/*
 * Look up the live or dead job to be signaled, and set target->queue. Returns false if it does not
 * exist or the user has no privilege on its queue. Raises 42501 if the user may not signal it.
 */
static bool
find_signal_target(SignalTarget *target)
{
	Snapshot snapshot = store_get_snapshot();
	text *enqueued_by = NULL;

	target->queue = NULL;
	if (store_job_fetch(target->tables.job, snapshot, target->job_id, NULL, target->job_slot))
	{
		target->queue = queue_by_id(DatumGetInt32(slot_value(target->job_slot, Anum_job_queue_id)));
		if (target->queue && target_has_expired(target, snapshot))
			target->queue = NULL;
		enqueued_by = slot_text(target->job_slot, Anum_job_enqueued_by);
	}
	else if (store_finished_find(&target->finished_lookup, snapshot, target->job_id) ==
			 OUTCOME_DEAD)
	{
		target->queue = queue_by_id(target->finished_lookup.queue_id);
		enqueued_by = target->finished_lookup.enqueued_by;
	}
	store_release_snapshot(snapshot);
	return target->queue &&
		   privileges_may_change_job(target->queue, target->job_id, enqueued_by, true);
}

/*
 * Make the job ready if it is waiting for a signal. Returns JOB_REMOVE_BUSY if the job was
 * concurrently moved, in which case the caller must retry.
 */
static JobRemoveResult
try_wake_target(SignalTarget *target, Snapshot snapshot)
{
	JobRemoveResult result;
	BacklogRow row;
	Ticket ticket;
	WaitingJobLocation location;
	bool awaits_signal;

	if (store_ticket_find(TABLE_DELAYED, store_ensure_open(&target->tables.delayed, TABLE_DELAYED),
						  snapshot, target->job_id, 0, 0, &ticket))
		awaits_signal = ticket.suspended && !TIMESTAMP_IS_NOEND(ticket.visible_at);
	else
		awaits_signal =
			store_backlog_find_job(store_ensure_open(&target->tables.backlog, TABLE_GROUP_BACKLOG),
								   snapshot, target->job_id, &row) &&
			row.suspended;
	if (!awaits_signal)
		return JOB_REMOVE_NOT_WAITING;
	result = waiting_job_remove_delayed(&target->tables, target->queue, target->job_slot, snapshot,
										true, &location);
	if (result == JOB_REMOVE_OK)
	{
		waiting_job_make_ready(&target->tables, target->queue, target->job_slot, &location);
		event_emit_job(target->queue, EVENT_WAITING, target->job_slot, location.attempt,
					   EVENT_NO_DELAY, NULL);
	}
	return result;
}

/*
 * Call try_wake_target(), retrying after concurrent changes. May wait for a lock on the ticket.
 * Returns true if the job was woken.
 */
static bool
wake_target(SignalTarget *target)
{
	JobRemoveResult result = JOB_REMOVE_BUSY;

	while (result == JOB_REMOVE_BUSY)
	{
		Snapshot snapshot = store_get_snapshot();

		CHECK_FOR_INTERRUPTS();
		result =
			store_job_fetch(target->tables.job, snapshot, target->job_id, NULL, target->job_slot)
				? try_wake_target(target, snapshot)
				: JOB_REMOVE_NOT_WAITING;
		store_release_snapshot(snapshot);
	}
	return result == JOB_REMOVE_OK;
}

/* Workhorse for signal(). Returns the status string. */
static const char *
send_signal(SignalTarget *target, text *name, const Jsonb *payload, text *unique_key)
{
	Snapshot snapshot;
	SignalWait wait;
	TimestampTz now;
	bool awaited;

	if (!find_signal_target(target))
		return "not_found";
	queue_check_json(target->queue, payload, "payload");
	signals_lock_inbox(target->queue, target->job_id);
	/* Recheck, in case the job finished while we waited for the lock. */
	if (!find_signal_target(target))
		return "not_found";
	now = clock_now();
	snapshot = store_get_snapshot();
	awaited = signal_get_current_wait(snapshot, target->job_id, &wait) &&
			  signal_matches_wait(&wait, name, now);
	store_release_snapshot(snapshot);
	if (!signal_append(target->queue->id, target->job_id, name, payload, unique_key, now))
		return "duplicate";
	return awaited && wake_target(target) ? "woken" : "kept";
}

/*
 * signal(job_id, name, payload, unique_key): append a signal to a job's inbox.
 *
 * Returns 'woken' if the job was suspended waiting for this signal, 'kept' if the signal was stored
 * for later, 'duplicate' if the job already has a signal with this name and key, or 'not_found' if
 * no such live or dead job is visible to the current user. A null ID also yields 'not_found', since
 * jobq.find_job() returns null when there is no match.
 *
 * Errors: 22004, 22023, JQ003, JQ004, 25006, and 40001 under REPEATABLE READ or SERIALIZABLE.
 */
Datum
jobq_signal(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("signal", CALL_WRITES);
	text *name = get_signal_name_arg(fcinfo, 1);
	text *unique_key = arg_text(fcinfo, 3, "unique_key", JOBQ_MAX_NAME);
	SignalTarget target = {0};
	const char *status;

	if (PG_ARGISNULL(0))
		PG_RETURN_TEXT_P(cstring_to_text("not_found"));
	target.job_id = PG_GETARG_INT64(0);
	xact_call_begin(db);
	transition_begin(&target.tables);
	target.job_slot = store_create_slot(target.tables.job);
	status = send_signal(&target, name, PG_ARGISNULL(2) ? NULL : PG_GETARG_JSONB_P(2), unique_key);
	transition_end(&target.tables);
	ExecDropSingleTupleTableSlot(target.job_slot);
	store_finished_close(&target.finished_lookup);
	xact_call_end(false);
	PG_RETURN_TEXT_P(cstring_to_text(status));
}
