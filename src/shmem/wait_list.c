/*-------------------------------------------------------------------------
 *
 * wait_list.c
 *		Lists of sessions that are waiting for a job to become available or to finish.
 *
 * A session increments the waiter count before it checks whether it needs to wait. If a process
 * makes a change and then reads a count of 0, no session can have missed that change.
 *
 * A new job wakes every list that could take it, because a session in one list may already have
 * found another job. A session that finds nothing keeps waiting.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "port/pg_bitutils.h"

#include "base/lanes.h"
#include "shmem/wait_list.h"

StaticAssertDecl(NUM_WAIT_SETS == 64,
				 "QueueWaiters.wait_set_mask must have a bit for each wait set");

WaitSetPool *jobq_wait_sets;

void
wait_list_init(WaitList *list)
{
	ConditionVariableInit(&list->cv);
	pg_atomic_init_u32(&list->nwaiters, 0);
	wait_timer_init(&list->timer);
}

/* Initialize the server-wide pool of wait sets. */
void
wait_sets_init(WaitSetPool *sets, int tranche)
{
	LWLockInitialize(&sets->lock, tranche);
	for (int i = 0; i < NUM_WAIT_SETS; i++)
		wait_list_init(&sets->sets[i].list);
}

/* Wake up to n sessions on a list. Cannot fail. */
void
wait_list_wake(WaitList *list, int n)
{
	uint32 waiters = pg_atomic_read_u32(&list->nwaiters);

	if (waiters == 0)
		return;
	if (n >= waiters)
		ConditionVariableBroadcast(&list->cv);
	else
		while (n-- > 0)
			ConditionVariableSignal(&list->cv);
}

/* If no session is responsible for the list's timer, wake some to take it over. Cannot fail. */
void
wait_list_wake_successors(WaitList *list)
{
	wait_list_wake(list, wait_timer_num_successors(&list->timer));
}

void
queue_waiters_init(QueueWaiters *waiters)
{
	for (int filter = 0; filter < NUM_GROUP_FILTERS; filter++)
		wait_list_init(&waiters->lists[filter]);
	pg_atomic_init_u64(&waiters->wait_set_mask, 0);
	pg_atomic_init_u32(&waiters->handover_deferred, 0);
}

/*
 * Wake sessions for n new jobs that match a group filter. We wake up to n sessions on the queue's
 * own list, and up to n in each wait set that includes the queue. Cannot fail.
 */
void
queue_waiters_wake(QueueWaiters *waiters, GroupFilter filter, int n)
{
	if (n <= 0 || pg_atomic_read_u32(&waiters->lists[filter].nwaiters) == 0)
		return;
	wait_list_wake(&waiters->lists[filter], n);
	pg_read_barrier(); /* wait_set_join() sets wait_set_mask before incrementing nwaiters */
	for (uint64 sets = pg_atomic_read_u64(&waiters->wait_set_mask); sets != 0; sets &= sets - 1)
	{
		WaitSet *set = &jobq_wait_sets->sets[pg_rightmost_one_pos64(sets)];

		if (set->group_filter == filter)
			wait_list_wake(&set->list, n);
	}
}

/* Wake all sessions waiting on the queue. Cannot fail. */
void
queue_waiters_wake_all(QueueWaiters *waiters)
{
	for (int filter = 0; filter < NUM_GROUP_FILTERS; filter++)
		queue_waiters_wake(waiters, filter, PG_INT32_MAX);
}

/* Call visit() for each list in which sessions may be waiting for the queue. */
static void
for_each_wait_list(QueueWaiters *waiters, void (*visit)(WaitList *list))
{
	if (queue_waiters_count(waiters) == 0)
		return;
	for (int filter = 0; filter < NUM_GROUP_FILTERS; filter++)
		visit(&waiters->lists[filter]);
	pg_read_barrier(); /* as in queue_waiters_wake() */
	for (uint64 sets = pg_atomic_read_u64(&waiters->wait_set_mask); sets != 0; sets &= sets - 1)
		visit(&jobq_wait_sets->sets[pg_rightmost_one_pos64(sets)].list);
}

static void
reset_timer(WaitList *list)
{
	wait_timer_vacate(&list->timer);
	wait_list_wake(list, 1);
}

/* Wake one session per list, because a job may start earlier than expected. Cannot fail. */
void
queue_waiters_reset_timers(QueueWaiters *waiters)
{
	for_each_wait_list(waiters, reset_timer);
}

/*
 * Put off waking other sessions to take over the shared timer until the queue's next claim. CALL
 * wait() reports a job without claiming it, so a session woken right away would find the same job
 * and stop waiting too.
 */
void
queue_waiters_defer_handover(QueueWaiters *waiters)
{
	(void) pg_atomic_exchange_u32(&waiters->handover_deferred, 1);
}

/* Send any wake-ups that queue_waiters_defer_handover() put off. Cannot fail. */
void
queue_waiters_finish_handover(QueueWaiters *waiters)
{
	if (pg_atomic_read_u32(&waiters->handover_deferred) != 0 &&
		pg_atomic_exchange_u32(&waiters->handover_deferred, 0) != 0)
		for_each_wait_list(waiters, wait_list_wake_successors);
}

/* Return the number of sessions waiting on the queue. */
uint32
queue_waiters_count(QueueWaiters *waiters)
{
	uint32 n = 0;

	for (int filter = 0; filter < NUM_GROUP_FILTERS; filter++)
		n += pg_atomic_read_u32(&waiters->lists[filter].nwaiters);
	return n;
}

/*
 * Assign an unused wait set to the given queues, setting its bit in their masks before the first
 * session joins. We put off clearing the previous queues' bits until now, so that wait_set_leave()
 * needs no lock.
 */
static void
assign_wait_set(WaitSet *set, QueueWaiters **queues, int n, GroupFilter filter)
{
	uint64 bit = UINT64CONST(1) << (set - jobq_wait_sets->sets);

	Assert(LWLockHeldByMeInMode(&jobq_wait_sets->lock, LW_EXCLUSIVE));
	Assert(pg_atomic_read_u32(&set->list.nwaiters) == 0);

	for (int i = 0; i < set->nqueues; i++)
		pg_atomic_fetch_and_u64(&set->queues[i]->wait_set_mask, ~bit);
	set->group_filter = filter;
	set->nqueues = n;
	memcpy(set->queues, queues, n * sizeof(QueueWaiters *));
	for (int i = 0; i < n; i++)
		pg_atomic_fetch_or_u64(&queues[i]->wait_set_mask, bit);
}

/*
 * Register this session as waiting on several queues, which must be sorted and distinct. Returns
 * the wait set to sleep on, or NULL if all sets are in use. On success, the caller must eventually
 * call wait_set_leave(), even after an error.
 */
WaitSet *
wait_set_join(QueueWaiters **queues, int n, GroupFilter filter)
{
	WaitSet *found = NULL;
	bool matches = false;

	Assert(n <= MAX_QUEUES_PER_WAIT_SET);
	LWLockAcquire(&jobq_wait_sets->lock, LW_EXCLUSIVE);
	for (int i = 0; i < NUM_WAIT_SETS && !matches; i++)
	{
		WaitSet *set = &jobq_wait_sets->sets[i];

		matches = set->group_filter == filter && set->nqueues == n &&
				  memcmp(set->queues, queues, n * sizeof(QueueWaiters *)) == 0;
		if (matches || (found == NULL && pg_atomic_read_u32(&set->list.nwaiters) == 0))
			found = set;
	}
	if (found)
	{
		if (!matches)
			assign_wait_set(found, queues, n, filter);
		pg_atomic_fetch_add_u32(&found->list.nwaiters, 1);
		for (int i = 0; i < n; i++)
			pg_atomic_fetch_add_u32(&queues[i]->lists[filter].nwaiters, 1);
	}
	LWLockRelease(&jobq_wait_sets->lock);
	return found;
}

/* Remove this session from a wait set. The set keeps its queues until it is reassigned. */
void
wait_set_leave(WaitSet *set)
{
	Assert(pg_atomic_read_u32(&set->list.nwaiters) > 0);

	for (int i = 0; i < set->nqueues; i++)
		pg_atomic_fetch_sub_u32(&set->queues[i]->lists[set->group_filter].nwaiters, 1);
	/* Do this last, because the set can be reassigned as soon as it has no waiters. */
	pg_atomic_fetch_sub_u32(&set->list.nwaiters, 1);
}
