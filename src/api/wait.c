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
#define JOB_SLEEP_MS 5000     /* for the end of a job */
#define NO_SLOT_SLEEP_MS 100  /* for a queue without a slot, which wakes no session */
#define UNKNOWN_SLEEP_MS 1000 /* for a queue that is paused, or whose next due time is unknown */
#define DUE_SLEEP_MS 50       /* for a due ticket that another session makes ready */
#define SUSPECT_SLEEP_MS 100  /* for room for a suspect, which no other session announces */
#define DRAINED_SLEEP_MS 1000 /* for a drained worker, which no other session wakes */

bool wait_after_drain = false;

/* How many microseconds the client has for its dequeue before another session is woken. */
#define TAKE_TIME (100 * 1000)

/* What a session waits for, and where it is woken. */
typedef struct WaitPoint
{
	WaitList *list;
	WaitSet *set;       /* to which the list belongs; NULL: to none */
	QueueInfo **queues; /* NULL: it waits for the end of a job */
	int nqueues;
	long longest_sleep;    /* in milliseconds */
	bool slept;            /* it may have used up a wake-up, which an error must pass on */
	bool on_duty;          /* see wait_timer_begin_check() */
	QueueSlot *next_claim; /* the queue whose next claim hands over the timer; NULL: none */
} WaitPoint;

/* Removes the session from the waiters. Passes on the timer, and any unused wake-up. */
static void
leave_waiters(int code, Datum arg)
{
	WaitPoint *point = (WaitPoint *) DatumGetPointer(arg);

	/* With next_claim, watch_job() makes up for a missed wake-up. */
	condition_variable_cancel_compat(&point->list->wake, point->next_claim != NULL);
	/* The server takes a wake-up for used as soon as the sleep has returned. */
	if (point->slept)
		ConditionVariableSignal(&point->list->wake);
	if (wait_timer_resign(&point->list->timer, point->on_duty))
	{
		if (point->next_claim)
			queue_waits_defer_handover(&point->next_claim->waits);
		else
			wait_list_wake_successors(point->list);
	}
	if (point->set)
		wait_set_leave(point->set);
	else
		pg_atomic_fetch_sub_u32(&point->list->waiters, 1);
}

/* Returns how many milliseconds of a wait are left. Changes of the system's clock do not matter. */
static long
wait_left(instr_time begin, int64 usecs)
{
	instr_time elapsed;

	INSTR_TIME_SET_CURRENT(elapsed);
	INSTR_TIME_SUBTRACT(elapsed, begin);
	usecs -= (int64) INSTR_TIME_GET_MICROSEC(elapsed);
	return usecs > 0 ? (long) ((usecs + 999) / 1000) : 0;
}

/* Returns after how many milliseconds a queue must be checked again, even without a wake-up. */
static long
queue_sleep(QueueInfo *queue)
{
	TimestampTz now = clock_now();
	TimestampTz due;
	long ms;

	if (queue->slot == NULL)
		return NO_SLOT_SLEEP_MS;
	SpinLockAcquire(&queue->slot->mutex);
	due = queue->slot->next_due;
	SpinLockRelease(&queue->slot->mutex);
	/* The scheduler wakes sessions for due tickets. Without one, retry_at has the exact time. */
	if (!TIMESTAMP_NOT_FINITE(due))
		due += SCHEDULER_GRACE;
	/* resume_queue() wakes this session shortly before it can see the change, so look again soon */
	if (TIMESTAMP_IS_NOBEGIN(due) || queue->paused || limit_cools_down(queue))
		ms = UNKNOWN_SLEEP_MS;
	else if (due <= now)
		ms = DUE_SLEEP_MS;
	else
		ms = wait_timer_delay(now, due);
	/*
	 * A claim that has reserved more than it takes returns the rest without a wake-up, and a queue
	 * without a slot wakes no session of its limit.
	 */
	if (queue->concurrency > 0 && (queue->limit_reserved || queue->lacks_slot))
		ms = Min(ms, UNKNOWN_SLEEP_MS);
	if (queue->suspects_left && !queue->paused)
		ms = Min(ms, SUSPECT_SLEEP_MS);
	return min_int64(ms, wait_timer_delay(now, queue->retry_at));
}

/*
 * After an unsuccessful check, arms the list's timer and returns how long this session may sleep.
 *
 * Sharing a timer requires that the sessions can take the same jobs. That does not hold for a
 * suspect, or for a queue without a slot, which the others may not be waiting for. In those cases
 * the session uses its own timeout, and wakes any sessions that were relying on it.
 */
static long
plan_sleep(WaitPoint *point)
{
	long ms = WAIT_FOREVER;
	bool shares = true;

	for (int i = 0; i < point->nqueues; i++)
	{
		QueueInfo *queue = point->queues[i];

		ms = min_int64(ms, queue_sleep(queue));
		shares &= queue->slot != NULL && (!queue->suspects_left || queue->paused);
	}
	if (shares)
		ms = wait_timer_arm(&point->list->timer, ms);
	else if (point->on_duty)
		wait_list_wake(point->list, PG_INT32_MAX);
	point->on_duty = false;
	return Min(ms, point->longest_sleep);
}

/*
 * Ends the session if its client is gone. The server itself detects this only when it next
 * communicates with the client, and until then the session would take a job that no worker works
 * on.
 */
static void
check_client(void)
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
sleep_at(WaitPoint *point, long ms)
{
	point->slept = true;
	/*
	 * Whatever ran since the last sleep may have reset the latch, and with it a wake-up that has
	 * taken this session off the list of sleepers. A set latch makes the server look at the list.
	 */
	SetLatch(MyLatch);
	(void) ConditionVariableTimedSleep(&point->list->wake, ms, wait_event_compat());
	check_client();
}

/*
 * Calls check() now and after each wake-up, until it returns true or the time has passed. Returns
 * the last result of check(), which runs in a memory context that is reset after each call.
 *
 * The caller has added the session to the waiters, which is also a memory barrier, and calls
 * nothing in between that can fail.
 */
static bool
wait_at(WaitPoint *point, int64 usecs, WaitCheck check, void *arg)
{
	MemoryContext old = CurrentMemoryContext;
	MemoryContext context;
	bool done = false;
	instr_time begin;

	INSTR_TIME_SET_CURRENT(begin);
	PG_ENSURE_ERROR_CLEANUP(leave_waiters, PointerGetDatum(point));
	{
		context = AllocSetContextCreate(old, "jobq wait", ALLOCSET_DEFAULT_SIZES);
		MemoryContextSwitchTo(context);
		ConditionVariablePrepareToSleep(&point->list->wake);
		for (;;)
		{
			long ms;
			long left;

			point->on_duty = wait_timer_begin_check(&point->list->timer);
			done = check(arg);
			if (done)
				break;
			DEBUG_POINT("wait-checked");
			/* Even if the wait is over, a successor may need the deadline from this check. */
			ms = plan_sleep(point);
			left = wait_left(begin, usecs);
			if (left == 0)
				break;
			CHECK_FOR_INTERRUPTS();
			MemoryContextReset(context);
			sleep_at(point, Min(left, ms));
		}
		point->slept = false;
	}
	PG_END_ENSURE_ERROR_CLEANUP(leave_waiters, PointerGetDatum(point));
	leave_waiters(0, PointerGetDatum(point));
	MemoryContextSwitchTo(old);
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
join_set(QueueInfo **queues, int n, bool open, GroupChoice groups)
{
	QueueWaits *waits[MAX_SET_QUEUES];
	int nwaits = 0;

	if (n >= MAX_SET_QUEUES)
		return NULL;
	if (open)
		waits[nwaits++] = &installation_db()->settings_waits;
	for (int i = 0; i < n; i++)
		if (queues[i]->slot)
			waits[nwaits++] = &queues[i]->slot->waits;
	if (nwaits == 0)
		return NULL;
	qsort(waits, nwaits, sizeof(*waits), compare_pointers);
	nwaits = qunique(waits, nwaits, sizeof(*waits), compare_pointers);
	return wait_set_join(waits, nwaits, groups);
}

/* A wait for the queues that belonged to a set when the wait began. */
typedef struct SetWait
{
	QueueSet *set;
	uint32 changes; /* set->changes at that time */
	WaitPoint *point;
	WaitCheck check;
	void *arg;
	QueueSlot **next_claim;
	bool done; /* the last result of check() */
} SetWait;

static bool
done_or_changed(void *arg)
{
	SetWait *w = arg;

	w->done = w->check(w->arg);
	if (w->set->changes != w->changes)
		return true;
	if (w->done && w->next_claim)
		w->point->next_claim = *w->next_claim;
	return w->done;
}

/* Waits for the set's current queues, until check() returns true or the set may have changed. */
static void
wait_for_queues(SetWait *w, GroupChoice groups, int64 usecs)
{
	int n = w->set->n;
	Size size = n * sizeof(QueueInfo *);
	QueueInfo **queues = memcpy(palloc(size), w->set->queues, size);
	WaitList private_list;
	WaitPoint point = {.queues = queues, .nqueues = n, .longest_sleep = WAIT_FOREVER};

	if (n == 1 && queues[0]->slot && !w->set->open)
		point.list = &queues[0]->slot->waits.lists[groups];
	else if ((point.set = join_set(queues, n, w->set->open, groups)) != NULL)
		point.list = &point.set->list;
	else
	{
		wait_list_init(&private_list);
		point.list = &private_list;
		point.longest_sleep = NO_SLOT_SLEEP_MS;
	}
	if (point.set == NULL)
		pg_atomic_fetch_add_u32(&point.list->waiters, 1);
	w->changes = w->set->changes;
	w->point = &point;
	(void) wait_at(&point, usecs, done_or_changed, w);
	w->point = NULL;
	pfree(queues);
}

/*
 * Waits until check() returns true. The session is woken when a queue in the set has a new job for
 * this choice of groups. The set must be resolved, and check() must resolve it again, so that the
 * wait follows changes to its queues.
 *
 * Pass NULL for next_claim if check() claims jobs. If it only reports a job, it can set *next_claim
 * to that queue's slot to defer the timer's handover. The caller must then call watch_job().
 */
bool
wait_for_set(QueueSet *set, GroupChoice groups, int64 usecs, WaitCheck check, void *arg,
			 QueueSlot **next_claim)
{
	SetWait w = {.set = set, .check = check, .arg = arg, .next_claim = next_claim};
	int64 left = usecs;
	instr_time begin;

	INSTR_TIME_SET_CURRENT(begin);
	do
	{
		wait_for_queues(&w, groups, left);
	} while (!w.done && (left = wait_left(begin, usecs) * INT64CONST(1000)) > 0);
	return w.done;
}

/*
 * Waits until check() returns true, without taking wake-ups from others. So the session itself
 * looks again every second.
 */
bool
wait_unwoken(int64 usecs, WaitCheck check, void *arg)
{
	WaitList private_list;
	WaitPoint point = {.list = &private_list, .longest_sleep = DRAINED_SLEEP_MS};

	wait_list_init(&private_list);
	pg_atomic_fetch_add_u32(&point.list->waiters, 1);
	return wait_at(&point, usecs, check, arg);
}

/* Waits until check() returns true. The end of the job wakes the session. */
bool
wait_for_job(int64 job_id, int64 usecs, WaitCheck check, void *arg)
{
	WaitPoint point = {.list = &jobq_shared->job_waits[wake_job_slot(job_id)],
					   .longest_sleep = JOB_SLEEP_MS};

	pg_atomic_fetch_add_u32(&point.list->waiters, 1);
	return wait_at(&point, usecs, check, arg);
}

/* Raises 25001 if a procedure that ends transactions was called inside a transaction block. */
void
wait_check_call(FunctionCallInfo fcinfo, const char *procedure, const char *hint)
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
wait_begin_call(FunctionCallInfo fcinfo)
{
	MemoryContext old;
	TupleDesc desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	old = MemoryContextSwitchTo(PortalContext);
	desc = BlessTupleDesc(CreateTupleDescCopy(desc));
	MemoryContextSwitchTo(old);
	SPI_connect_ext(SPI_OPT_NONATOMIC);
	SPI_commit();
	return desc;
}

/* Ends what wait_begin_call() has begun. Memory that was allocated since then is freed. */
void
wait_end_call(void)
{
	SPI_finish();
	EnsurePortalSnapshotExists();
}

/* What CALL jobq.wait() waits for. */
typedef struct WantedJob
{
	QueueSet set;
	GroupChoice groups;
	bool suspects;         /* suspects count as jobs that the worker can take */
	QueueInfo *found;      /* the first queue that probably has a job */
	QueueSlot *next_claim; /* its slot, if a scheduler can step in for a client that never claims */
} WantedJob;

/* Returns true if the scheduler is running, or has only exited because it was idle. */
static bool
scheduler_available(DbSlot *db)
{
	return db->scheduler_latch != NULL || (!db->wanted && !RecoveryInProgress());
}

/*
 * Looks whether a dequeue of one of the queues would probably find a job. Has a snapshot of its
 * own, and ends the transaction after the look.
 *
 * The call does not know whether its worker has room for a suspect. So suspects count only from the
 * second look on. Otherwise a worker without room would call wait and dequeue without a rest.
 */
static bool
job_is_possible(void *arg)
{
	WantedJob *wanted = arg;
	DbSlot *db = call_check("wait", CALL_WAITS);
	bool possible = false;

	PushActiveSnapshot(GetTransactionSnapshot());
	queue_set_resolve(&wanted->set);
	for (int i = 0; i < wanted->set.n && !possible; i++)
	{
		QueueInfo *queue = wanted->set.queues[i];

		queue->retry_at = DT_NOEND;
		queue->suspects_left = false;
		possible = !queue->paused && limit_is_free(queue) &&
				   claim_possible(db, queue, wanted->groups, wanted->suspects);
		wanted->found = queue;
		wanted->next_claim = scheduler_available(db) ? queue->slot : NULL;
	}
	wanted->suspects = true;
	PopActiveSnapshot();
	SPI_commit();
	return possible;
}

/*
 * Has another session woken if the client does not take the job soon. The client may have other
 * things to do, or die.
 */
static void
watch_job(QueueInfo *queue)
{
	if (queue->slot && queue_waits_count(&queue->slot->waits) > 0)
		shmem_tell_scheduler(installation_db(), TASK_WAKE_NEXT_WAITER, clock_now() + TAKE_TIME);
}

static bool
never(void *arg)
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
	WantedJob wanted;
	MemoryContext old;
	int64 timeout;
	TupleDesc desc;
	Datum queue;
	bool timed_out;

	(void) call_check("wait", CALL_WAITS);
	wait_check_call(fcinfo, "wait",
					"Call the procedure in autocommit mode, or use "
					"jobq.dequeue_any(queues, wait => ...).");
	old = MemoryContextSwitchTo(PortalContext);
	timeout = arg_interval(fcinfo, 1, "timeout", 30 * USECS_PER_SEC, 0, WAIT_MAX_USECS);
	wanted.groups = arg_groups(fcinfo, 2);
	wanted.suspects = timeout == 0;
	queue_set_of_arg(&wanted.set, fcinfo, 0);
	for (int i = 0; i < wanted.set.nnames; i++)
		wanted.set.names[i] = DatumGetTextPCopy(PointerGetDatum(wanted.set.names[i]));
	MemoryContextSwitchTo(old);
	queue_set_resolve(&wanted.set);
	desc = wait_begin_call(fcinfo);
	if (wait_after_drain)
		(void) wait_unwoken(Min(timeout, USECS_PER_SEC), never, NULL);
	timed_out = !wait_for_set(&wanted.set, wanted.groups, timeout, job_is_possible, &wanted,
							  &wanted.next_claim);
	if (!timed_out)
		watch_job(wanted.found);
	wait_end_call();
	queue = timed_out ? (Datum) 0 : CStringGetTextDatum(wanted.found->name);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, &queue, &timed_out)));
}
