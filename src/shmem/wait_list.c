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

StaticAssertDecl(NUM_WAIT_SETS == 64, "QueueWaits.sets must have a bit for each wait set");

WaitSetPool *jobq_wait_sets;

void
wait_list_init(WaitList *list)
{
	ConditionVariableInit(&list->cv);
	pg_atomic_init_u32(&list->nwaiters, 0);
	wait_timer_init(&list->timer);
}

/* Sets up the wait sets of the server. */
void
wait_sets_init(WaitSetPool *sets, int tranche)
{
	LWLockInitialize(&sets->lock, tranche);
	for (int i = 0; i < NUM_WAIT_SETS; i++)
		wait_list_init(&sets->sets[i].list);
}

/* Wakes up to n sessions of a list. It cannot fail. */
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

/* If the list's timer is vacant, wakes sessions to take it over. Cannot fail. */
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
 * Wakes sessions with this choice because the queue has n jobs that they take: up to n in the
 * queue's own list, and up to n in each wait set. It cannot fail.
 */
void
queue_waiters_wake(QueueWaiters *waiters, GroupFilter filter, int n)
{
	if (n <= 0 || pg_atomic_read_u32(&waiters->lists[filter].nwaiters) == 0)
		return;
	wait_list_wake(&waiters->lists[filter], n);
	pg_read_barrier(); /* a session enters its set before it adds itself to the waiters */
	for (uint64 sets = pg_atomic_read_u64(&waiters->wait_set_mask); sets != 0; sets &= sets - 1)
	{
		WaitSet *set = &jobq_wait_sets->sets[pg_rightmost_one_pos64(sets)];

		if (set->group_filter == filter)
			wait_list_wake(&set->list, n);
	}
}

/* Wakes all sessions that wait for a job of the queue. It cannot fail. */
void
queue_waiters_wake_all(QueueWaiters *waiters)
{
	for (int filter = 0; filter < NUM_GROUP_FILTERS; filter++)
		queue_waiters_wake(waiters, filter, PG_INT32_MAX);
}

/* Calls visit() for each list in which sessions may be waiting for the queue. */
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

/* Wakes one session per list, because a job may start earlier than expected. Cannot fail. */
void
queue_waiters_reset_timers(QueueWaiters *waiters)
{
	for_each_wait_list(waiters, reset_timer);
}

/*
 * Asks the queue's next claim to wake the successors for a vacant timer. CALL wait() leaves its job
 * in the queue, so a successor that was woken right away would report the same job and resign, too.
 */
void
queue_waiters_defer_handover(QueueWaiters *waiters)
{
	(void) pg_atomic_exchange_u32(&waiters->handover_deferred, 1);
}

/* Performs the handover that queue_waiters_defer_handover() has requested, if any. Cannot fail. */
void
queue_waiters_finish_handover(QueueWaiters *waiters)
{
	if (pg_atomic_read_u32(&waiters->handover_deferred) != 0 &&
		pg_atomic_exchange_u32(&waiters->handover_deferred, 0) != 0)
		for_each_wait_list(waiters, wait_list_wake_successors);
}

/* Returns how many sessions wait for a job of the queue. */
uint32
queue_waiters_count(QueueWaiters *waiters)
{
	uint32 n = 0;

	for (int filter = 0; filter < NUM_GROUP_FILTERS; filter++)
		n += pg_atomic_read_u32(&waiters->lists[filter].nwaiters);
	return n;
}

/*
 * Makes an unused set one for these queues. Their bits are set before the first session joins. The
 * bits of its last queues are cleared only now, so that a session can leave without a lock.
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
 * Adds this session to those that wait for a job of any of these queues, which are in ascending
 * order and differ. Returns the set in whose list it must sleep, or NULL if all sets are in use.
 * It must leave the set in any case, also after an error.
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

/* Removes this session from a set. The set stays as it is until another one needs its place. */
void
wait_set_leave(WaitSet *set)
{
	Assert(pg_atomic_read_u32(&set->list.nwaiters) > 0);

	for (int i = 0; i < set->nqueues; i++)
		pg_atomic_fetch_sub_u32(&set->queues[i]->lists[set->group_filter].nwaiters, 1);
	pg_atomic_fetch_sub_u32(&set->list.nwaiters, 1); /* last: until then, the set cannot change */
}
