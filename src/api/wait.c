/*-------------------------------------------------------------------------
 *
 * wait.c
 *		CALL jobq.wait(), and how sessions wait.
 *
 * A session registers as a waiter before it checks for jobs, so it cannot miss the wake-up for a
 * job that arrives just after the check. COMMIT PREPARED wakes nobody, so waiters also poll
 * periodically. The sessions in a wait list share one timer (shmem/wait_timer.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xlog.h"
#include "executor/spi.h"
#include "funcapi.h"
#include "lib/qunique.h"
#include "miscadmin.h"
#include "portability/instr_time.h"
#include "storage/condition_variable.h"
#include "storage/ipc.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "api/wait.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/debug.h"
#include "base/lanes.h"
#include "base/minmax.h"
#include "cache/installation.h"
#include "jobs/claims/claim.h"
#include "jobs/claims/limit.h"
#include "transaction/wake.h"

PG_FUNCTION_INFO_V1(jobq_wait);

/* The longest sleeps, in milliseconds: */
#define JOB_FINISH_POLL_MS 5000 /* for the end of a job */
#define NO_SLOT_POLL_MS 100     /* for a queue without a slot, which wakes no session */
#define FALLBACK_POLL_MS 1000   /* for a queue that is paused, or whose next due time is unknown */
#define DUE_TICKET_POLL_MS 50   /* for a due ticket that another session makes ready */
#define SUSPECT_POLL_MS 100     /* for room for a suspect, which no other session announces */
#define DRAINED_WORKER_POLL_MS 1000 /* for a drained worker, which no other session wakes */

bool worker_was_drained = false;

/* How many microseconds the client has for its dequeue before another session is woken. */
#define CLAIM_GRACE_USECS (100 * 1000)

/* What a session waits for, and where it is woken. */
typedef struct WaiterState
{
	WaitList *list;
	WaitSet *set;       /* to which the list belongs; NULL: to none */
	QueueInfo **queues; /* NULL: it waits for the end of a job */
	int nqueues;
	long max_sleep_ms;        /* in milliseconds */
	bool has_slept;           /* it may have used up a wake-up, which an error must pass on */
	bool owns_timer;          /* see wait_timer_begin_check() */
	QueueSlot *handover_slot; /* the queue whose next claim hands over the timer; NULL: none */
} WaiterState;

/* Removes the session from the waiters. Passes on the timer, and any unused wake-up. */
static void
unregister_waiter(int code, Datum arg)
{
	WaiterState *waiter = (WaiterState *) DatumGetPointer(arg);

	/* With next_claim, schedule_fallback_wakeup() makes up for a missed wake-up. */
	condition_variable_cancel_compat(&waiter->list->cv, waiter->handover_slot != NULL);
	/* The server takes a wake-up for used as soon as the sleep has returned. */
	if (waiter->has_slept)
		ConditionVariableSignal(&waiter->list->cv);
	if (wait_timer_release(&waiter->list->timer, waiter->owns_timer))
	{
		if (waiter->handover_slot)
			queue_waiters_defer_handover(&waiter->handover_slot->waiters);
		else
			wait_list_wake_successors(waiter->list);
	}
	if (waiter->set)
		wait_set_leave(waiter->set);
	else
		pg_atomic_fetch_sub_u32(&waiter->list->nwaiters, 1);
}

/* Returns how many milliseconds of a wait are left. Changes of the system's clock do not matter. */
static long
remaining_wait_ms(instr_time start_time, int64 usecs)
{
	instr_time elapsed;

	INSTR_TIME_SET_CURRENT(elapsed);
	INSTR_TIME_SUBTRACT(elapsed, start_time);
	usecs -= (int64) INSTR_TIME_GET_MICROSEC(elapsed);
	return usecs > 0 ? (long) ((usecs + 999) / 1000) : 0;
}

/* Returns after how many milliseconds a queue must be checked again, even without a wake-up. */
static long
queue_recheck_delay_ms(QueueInfo *queue)
{
	TimestampTz now = clock_now();
	TimestampTz due;
	long ms;

	if (queue->slot == NULL)
		return NO_SLOT_POLL_MS;
	SpinLockAcquire(&queue->slot->mutex);
	due = queue->slot->next_due_at;
	SpinLockRelease(&queue->slot->mutex);
	/* The scheduler wakes sessions for due tickets. Without one, retry_at has the exact time. */
	if (!TIMESTAMP_NOT_FINITE(due))
		due += SCHEDULER_GRACE_USECS;
	/* resume_queue() wakes this session shortly before it can see the change, so look again soon */
	if (TIMESTAMP_IS_NOBEGIN(due) || queue->paused || limit_in_cool_down(queue))
		ms = FALLBACK_POLL_MS;
	else if (due <= now)
		ms = DUE_TICKET_POLL_MS;
	else
		ms = wait_timer_delay_ms(now, due);
	/*
	 * A claim that has reserved more than it takes returns the rest without a wake-up, and a queue
	 * without a slot wakes no session of its limit.
	 */
	if (queue->concurrency > 0 && (queue->limit_has_reservations || queue->lacks_slot))
		ms = Min(ms, FALLBACK_POLL_MS);
	if (queue->skipped_suspects && !queue->paused)
		ms = Min(ms, SUSPECT_POLL_MS);
	return min_int64(ms, wait_timer_delay_ms(now, queue->retry_at));
}

/*
 * After an unsuccessful check, arms the list's timer and returns how long this session may sleep.
 *
 * Sharing a timer requires that the sessions can take the same jobs. That does not hold for a
 * suspect, or for a queue without a slot, which the others may not be waiting for. In those cases
 * the session uses its own timeout, and wakes any sessions that were relying on it.
 */
static long
prepare_to_sleep(WaiterState *waiter)
{
	long ms = WAIT_FOREVER;
	bool can_share_timer = true;

	for (int i = 0; i < waiter->nqueues; i++)
	{
		QueueInfo *queue = waiter->queues[i];

		ms = min_int64(ms, queue_recheck_delay_ms(queue));
		can_share_timer &= queue->slot != NULL && (!queue->skipped_suspects || queue->paused);
	}
	if (can_share_timer)
		ms = wait_timer_arm(&waiter->list->timer, ms);
	else if (waiter->owns_timer)
		wait_list_wake(waiter->list, PG_INT32_MAX);
	waiter->owns_timer = false;
	return Min(ms, waiter->max_sleep_ms);
}

/*
 * Ends the session if its client is gone. The server itself detects this only when it next
 * communicates with the client, and until then the session would take a job that no worker works
 * on.
 */
static void
check_client_connection(void)
{
	if (client_is_connected_compat())
		return;
	ClientConnectionLost = true;
	InterruptPending = true;
	CHECK_FOR_INTERRUPTS();
}

/*
 * Sleeps until a wake-up, at most so many milliseconds. If the client is gone afterwards, ends the
 * session, and the wake-up goes to the next waiter.
 */
static void
waiter_sleep(WaiterState *waiter, long ms)
{
	waiter->has_slept = true;
	/*
	 * Whatever ran since the last sleep may have reset the latch, and with it a wake-up that has
	 * taken this session off the list of sleepers. A set latch makes the server look at the list.
	 */
	SetLatch(MyLatch);
	(void) ConditionVariableTimedSleep(&waiter->list->cv, ms, wait_event_compat());
	check_client_connection();
}

/*
 * Calls check() now and after each wake-up, until it returns true or the time has passed. Returns
 * the last result of check(), which runs in a memory context that is reset after each call.
 *
 * The caller has added the session to the waiters, which is also a memory barrier, and calls
 * nothing in between that can fail.
 */
static bool
wait_loop(WaiterState *waiter, int64 usecs, WaitCheckCallback check, void *arg)
{
	MemoryContext oldcontext = CurrentMemoryContext;
	MemoryContext context;
	bool done = false;
	instr_time start_time;

	INSTR_TIME_SET_CURRENT(start_time);
	PG_ENSURE_ERROR_CLEANUP(unregister_waiter, PointerGetDatum(waiter));
	{
		context = AllocSetContextCreate(oldcontext, "jobq wait", ALLOCSET_DEFAULT_SIZES);
		MemoryContextSwitchTo(context);
		ConditionVariablePrepareToSleep(&waiter->list->cv);
		for (;;)
		{
			long ms;
			long remaining;

			waiter->owns_timer = wait_timer_begin_check(&waiter->list->timer);
			done = check(arg);
			if (done)
				break;
			DEBUG_POINT("wait-checked");
			/* Even if the wait is over, a successor may need the deadline from this check. */
			ms = prepare_to_sleep(waiter);
			remaining = remaining_wait_ms(start_time, usecs);
			if (remaining == 0)
				break;
			CHECK_FOR_INTERRUPTS();
			MemoryContextReset(context);
			waiter_sleep(waiter, Min(remaining, ms));
		}
		waiter->has_slept = false;
	}
	PG_END_ENSURE_ERROR_CLEANUP(unregister_waiter, PointerGetDatum(waiter));
	unregister_waiter(0, PointerGetDatum(waiter));
	MemoryContextSwitchTo(oldcontext);
	MemoryContextDelete(context);
	return done;
}

static int
compare_pointers(const void *a, const void *b)
{
	char *x = *(char *const *) a;
	char *y = *(char *const *) b;

	return x < y ? -1 : x > y;
}

/*
 * Joins the wait set of the queues that have a slot. With open, a change of any queue of the
 * database wakes the session, too. Returns NULL if there is no such set.
 */
static WaitSet *
join_wait_set(QueueInfo **queues, int n, bool can_grow, GroupFilter groups)
{
	QueueWaiters *waits[MAX_QUEUES_PER_WAIT_SET];
	int nwaits = 0;

	if (n >= MAX_QUEUES_PER_WAIT_SET)
		return NULL;
	if (can_grow)
		waits[nwaits++] = &installation_db_slot()->new_queue_waiters;
	for (int i = 0; i < n; i++)
		if (queues[i]->slot)
			waits[nwaits++] = &queues[i]->slot->waiters;
	if (nwaits == 0)
		return NULL;
	qsort(waits, nwaits, sizeof(*waits), compare_pointers);
	nwaits = qunique(waits, nwaits, sizeof(*waits), compare_pointers);
	return wait_set_join(waits, nwaits, groups);
}

/* A wait for the queues that belonged to a set when the wait began. */
typedef struct QueueSetWaitState
{
	QueueSet *set;
	uint32 generation; /* set->changes at that time */
	WaiterState *waiter;
	WaitCheckCallback check;
	void *arg;
	QueueSlot **handover_slot;
	bool done; /* the last result of check() */
} QueueSetWaitState;

static bool
wait_done_or_set_changed(void *arg)
{
	QueueSetWaitState *state = arg;

	state->done = state->check(state->arg);
	if (state->set->generation != state->generation)
		return true;
	if (state->done && state->handover_slot)
		state->waiter->handover_slot = *state->handover_slot;
	return state->done;
}

/* Waits for the set's current queues, until check() returns true or the set may have changed. */
static void
wait_for_queues(QueueSetWaitState *state, GroupFilter groups, int64 usecs)
{
	int n = state->set->nqueues;
	Size size = n * sizeof(QueueInfo *);
	QueueInfo **queues = memcpy(palloc(size), state->set->queues, size);
	WaitList private_list;
	WaiterState waiter = {.queues = queues, .nqueues = n, .max_sleep_ms = WAIT_FOREVER};

	if (n == 1 && queues[0]->slot && !state->set->can_grow)
		waiter.list = &queues[0]->slot->waiters.lists[groups];
	else if ((waiter.set = join_wait_set(queues, n, state->set->can_grow, groups)) != NULL)
		waiter.list = &waiter.set->list;
	else
	{
		wait_list_init(&private_list);
		waiter.list = &private_list;
		waiter.max_sleep_ms = NO_SLOT_POLL_MS;
	}
	if (waiter.set == NULL)
		pg_atomic_fetch_add_u32(&waiter.list->nwaiters, 1);
	state->generation = state->set->generation;
	state->waiter = &waiter;
	(void) wait_loop(&waiter, usecs, wait_done_or_set_changed, state);
	state->waiter = NULL;
	pfree(queues);
}

/*
 * Waits until check() returns true. The session is woken when a queue in the set has a new job for
 * this choice of groups. The set must be resolved, and check() must resolve it again, so that the
 * wait follows changes to its queues.
 *
 * Pass NULL for next_claim if check() claims jobs. If it only reports a job, it can set *next_claim
 * to that queue's slot to defer the timer's handover. The caller must then call schedule_fallback_wakeup().
 */
bool
wait_for_queue_set(QueueSet *set, GroupFilter groups, int64 usecs, WaitCheckCallback check,
				   void *arg, QueueSlot **handover_slot)
{
	QueueSetWaitState state = {
		.set = set, .check = check, .arg = arg, .handover_slot = handover_slot};
	int64 remaining = usecs;
	instr_time start_time;

	INSTR_TIME_SET_CURRENT(start_time);
	do
	{
		wait_for_queues(&state, groups, remaining);
	} while (!state.done &&
			 (remaining = remaining_wait_ms(start_time, usecs) * INT64CONST(1000)) > 0);
	return state.done;
}

/*
 * Waits until check() returns true, without taking wake-ups from others. So the session itself
 * looks again every second.
 */
bool
wait_by_polling(int64 usecs, WaitCheckCallback check, void *arg)
{
	WaitList private_list;
	WaiterState waiter = {.list = &private_list, .max_sleep_ms = DRAINED_WORKER_POLL_MS};

	wait_list_init(&private_list);
	pg_atomic_fetch_add_u32(&waiter.list->nwaiters, 1);
	return wait_loop(&waiter, usecs, check, arg);
}

/* Waits until check() returns true. The end of the job wakes the session. */
bool
wait_for_job(int64 job_id, int64 usecs, WaitCheckCallback check, void *arg)
{
	WaiterState waiter = {.list = &jobq_shared->job_wait_lists[wake_job_slot(job_id)],
						  .max_sleep_ms = JOB_FINISH_POLL_MS};

	pg_atomic_fetch_add_u32(&waiter.list->nwaiters, 1);
	return wait_loop(&waiter, usecs, check, arg);
}

/* Raises 25001 if a procedure that ends transactions was called inside a transaction block. */
void
wait_require_nonatomic(FunctionCallInfo fcinfo, const char *procedure, const char *hint)
{
	if (fcinfo->context == NULL || !IsA(fcinfo->context, CallContext) ||
		castNode(CallContext, fcinfo->context)->atomic)
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("CALL jobq.%s() cannot run inside a transaction block", procedure),
						errhint("%s", hint)));
}

/*
 * Ends the transaction that CALL has started, so that the session waits without a snapshot, a
 * transaction id or a lock. What must be kept is copied to PortalContext before. Returns a
 * description of the result row.
 */
TupleDesc
wait_procedure_begin(FunctionCallInfo fcinfo)
{
	MemoryContext oldcontext;
	TupleDesc desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	oldcontext = MemoryContextSwitchTo(PortalContext);
	desc = BlessTupleDesc(CreateTupleDescCopy(desc));
	MemoryContextSwitchTo(oldcontext);
	SPI_connect_ext(SPI_OPT_NONATOMIC);
	SPI_commit();
	return desc;
}

/* Ends what wait_procedure_begin() has begun. Memory that was allocated since then is freed. */
void
wait_procedure_end(void)
{
	SPI_finish();
	EnsurePortalSnapshotExists();
}

/* What CALL jobq.wait() waits for. */
typedef struct WaitRequest
{
	QueueSet set;
	GroupFilter groups;
	bool include_suspects;  /* suspects count as jobs that the worker can take */
	QueueInfo *ready_queue; /* the first queue that probably has a job */
	QueueSlot
		*handover_slot; /* its slot, if a scheduler can step in for a client that never claims */
} WaitRequest;

/* Returns true if the scheduler is running, or has only exited because it was idle. */
static bool
scheduler_available(DbSlot *db)
{
	return db->scheduler_latch != NULL || (!db->scheduler_requested && !RecoveryInProgress());
}

/*
 * Looks whether a dequeue of one of the queues would probably find a job. Has a snapshot of its
 * own, and ends the transaction after the look.
 *
 * The call does not know whether its worker has room for a suspect. So suspects count only from the
 * second look on. Otherwise a worker without room would call wait and dequeue without a rest.
 */
static bool
job_may_be_available(void *arg)
{
	WaitRequest *request = arg;
	DbSlot *db = check_call_allowed("wait", CALL_WAITS);
	bool available = false;

	PushActiveSnapshot(GetTransactionSnapshot());
	queue_set_resolve(&request->set);
	for (int i = 0; i < request->set.nqueues && !available; i++)
	{
		QueueInfo *queue = request->set.queues[i];

		queue->retry_at = DT_NOEND;
		queue->skipped_suspects = false;
		available = !queue->paused && limit_has_capacity(queue) &&
					claim_would_find_job(db, queue, request->groups, request->include_suspects);
		request->ready_queue = queue;
		request->handover_slot = scheduler_available(db) ? queue->slot : NULL;
	}
	request->include_suspects = true;
	PopActiveSnapshot();
	SPI_commit();
	return available;
}

/*
 * Has another session woken if the client does not take the job soon. The client may have other
 * things to do, or die.
 */
static void
schedule_fallback_wakeup(QueueInfo *queue)
{
	if (queue->slot && queue_waiters_count(&queue->slot->waiters) > 0)
		shmem_request_task(installation_db_slot(), TASK_WAKE_NEXT_WAITER,
						   clock_now() + CLAIM_GRACE_USECS);
}

static bool
always_false(void *arg)
{
	return false;
}

/*
 * CALL jobq.wait(queues, timeout, groups, queue): waits until a dequeue of one of the queues would
 * probably find a job. The result is the name of the first such queue, or NULL if the time has
 * passed without that.
 *
 * The call does not know for which worker it waits. If the last dequeue of the session got nothing
 * because its worker is drained, it sleeps for a second first. Otherwise a worker that calls wait
 * and dequeue in turn would never rest while the queue has jobs.
 *
 * Errors: 25001 in a transaction block; 22004; 22023; those of queue_set_resolve().
 */
Datum
jobq_wait(PG_FUNCTION_ARGS)
{
	WaitRequest request;
	MemoryContext oldcontext;
	int64 timeout;
	TupleDesc desc;
	Datum queue;
	bool timed_out;

	(void) check_call_allowed("wait", CALL_WAITS);
	wait_require_nonatomic(fcinfo, "wait",
						   "Call the procedure in autocommit mode, or use "
						   "jobq.dequeue_any(queues, wait => ...).");
	oldcontext = MemoryContextSwitchTo(PortalContext);
	timeout = arg_interval(fcinfo, 1, "timeout", 30 * USECS_PER_SEC, 0, WAIT_MAX_USECS);
	request.groups = arg_group_filter(fcinfo, 2);
	request.include_suspects = timeout == 0;
	queue_set_from_arg(&request.set, fcinfo, 0);
	for (int i = 0; i < request.set.nnames; i++)
		request.set.names[i] = DatumGetTextPCopy(PointerGetDatum(request.set.names[i]));
	MemoryContextSwitchTo(oldcontext);
	queue_set_resolve(&request.set);
	desc = wait_procedure_begin(fcinfo);
	if (worker_was_drained)
		(void) wait_by_polling(Min(timeout, USECS_PER_SEC), always_false, NULL);
	timed_out = !wait_for_queue_set(&request.set, request.groups, timeout, job_may_be_available,
									&request, &request.handover_slot);
	if (!timed_out)
		schedule_fallback_wakeup(request.ready_queue);
	wait_procedure_end();
	queue = timed_out ? (Datum) 0 : CStringGetTextDatum(request.ready_queue->name);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, &queue, &timed_out)));
}
