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

WaitSets *jobq_wait_sets;

void
wait_list_init(WaitList *list)
{
	ConditionVariableInit(&list->wake);
	pg_atomic_init_u32(&list->waiters, 0);
	wait_timer_init(&list->timer);
}

/* Sets up the wait sets of the server. */
void
wait_sets_init(WaitSets *sets, int tranche)
{
	LWLockInitialize(&sets->lock, tranche);
	for (int i = 0; i < NUM_WAIT_SETS; i++)
		wait_list_init(&sets->sets[i].list);
}

/* Wakes up to n sessions of a list. It cannot fail. */
void
wait_list_wake(WaitList *list, int n)
{
	uint32 waiters = pg_atomic_read_u32(&list->waiters);

	if (waiters == 0)
		return;
	if (n >= waiters)
		ConditionVariableBroadcast(&list->wake);
	else
		while (n-- > 0)
			ConditionVariableSignal(&list->wake);
}

/* If the list's timer is vacant, wakes sessions to take it over. Cannot fail. */
void
wait_list_wake_successors(WaitList *list)
{
	wait_list_wake(list, wait_timer_successors(&list->timer));
}

void
queue_waits_init(QueueWaits *waits)
{
	for (int choice = 0; choice < NUM_GROUP_CHOICES; choice++)
		wait_list_init(&waits->lists[choice]);
	pg_atomic_init_u64(&waits->sets, 0);
	pg_atomic_init_u32(&waits->handover_deferred, 0);
}

/*
 * Wakes sessions with this choice because the queue has n jobs that they take: up to n in the
 * queue's own list, and up to n in each wait set. It cannot fail.
 */
void
queue_waits_wake(QueueWaits *waits, GroupChoice choice, int n)
{
	if (n <= 0 || pg_atomic_read_u32(&waits->lists[choice].waiters) == 0)
		return;
	wait_list_wake(&waits->lists[choice], n);
	pg_read_barrier(); /* a session enters its set before it adds itself to the waiters */
	for (uint64 sets = pg_atomic_read_u64(&waits->sets); sets != 0; sets &= sets - 1)
	{
		WaitSet *set = &jobq_wait_sets->sets[pg_rightmost_one_pos64(sets)];

		if (set->choice == choice)
			wait_list_wake(&set->list, n);
	}
}

/* Wakes all sessions that wait for a job of the queue. It cannot fail. */
void
queue_waits_wake_all(QueueWaits *waits)
{
	for (int choice = 0; choice < NUM_GROUP_CHOICES; choice++)
		queue_waits_wake(waits, choice, PG_INT32_MAX);
}

/* Calls visit() for each list in which sessions may be waiting for the queue. */
static void
visit_lists(QueueWaits *waits, void (*visit)(WaitList *list))
{
	if (queue_waits_count(waits) == 0)
		return;
	for (int choice = 0; choice < NUM_GROUP_CHOICES; choice++)
		visit(&waits->lists[choice]);
	pg_read_barrier(); /* as in queue_waits_wake() */
	for (uint64 sets = pg_atomic_read_u64(&waits->sets); sets != 0; sets &= sets - 1)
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
queue_waits_reset_timers(QueueWaits *waits)
{
	visit_lists(waits, reset_timer);
}

/*
 * Asks the queue's next claim to wake the successors for a vacant timer. CALL wait() leaves its job
 * in the queue, so a successor that was woken right away would report the same job and resign, too.
 */
void
queue_waits_defer_handover(QueueWaits *waits)
{
	(void) pg_atomic_exchange_u32(&waits->handover_deferred, 1);
}

/* Performs the handover that queue_waits_defer_handover() has requested, if any. Cannot fail. */
void
queue_waits_finish_handover(QueueWaits *waits)
{
	if (pg_atomic_read_u32(&waits->handover_deferred) != 0 &&
		pg_atomic_exchange_u32(&waits->handover_deferred, 0) != 0)
		visit_lists(waits, wait_list_wake_successors);
}

/* Returns how many sessions wait for a job of the queue. */
uint32
queue_waits_count(QueueWaits *waits)
{
	uint32 n = 0;

	for (int choice = 0; choice < NUM_GROUP_CHOICES; choice++)
		n += pg_atomic_read_u32(&waits->lists[choice].waiters);
	return n;
}

/*
 * Makes an unused set one for these queues. Their bits are set before the first session joins. The
 * bits of its last queues are cleared only now, so that a session can leave without a lock.
 */
static void
set_queues(WaitSet *set, QueueWaits **queues, int n, GroupChoice choice)
{
	uint64 bit = UINT64CONST(1) << (set - jobq_wait_sets->sets);

	Assert(LWLockHeldByMeInMode(&jobq_wait_sets->lock, LW_EXCLUSIVE));
	Assert(pg_atomic_read_u32(&set->list.waiters) == 0);

	for (int i = 0; i < set->nqueues; i++)
		pg_atomic_fetch_and_u64(&set->queues[i]->sets, ~bit);
	set->choice = choice;
	set->nqueues = n;
	memcpy(set->queues, queues, n * sizeof(QueueWaits *));
	for (int i = 0; i < n; i++)
		pg_atomic_fetch_or_u64(&queues[i]->sets, bit);
}

/*
 * Adds this session to those that wait for a job of any of these queues, which are in ascending
 * order and differ. Returns the set in whose list it must sleep, or NULL if all sets are in use.
 * It must leave the set in any case, also after an error.
 */
WaitSet *
wait_set_join(QueueWaits **queues, int n, GroupChoice choice)
{
	WaitSet *found = NULL;
	bool same = false;

	Assert(n <= MAX_SET_QUEUES);
	LWLockAcquire(&jobq_wait_sets->lock, LW_EXCLUSIVE);
	for (int i = 0; i < NUM_WAIT_SETS && !same; i++)
	{
		WaitSet *set = &jobq_wait_sets->sets[i];

		same = set->choice == choice && set->nqueues == n &&
			   memcmp(set->queues, queues, n * sizeof(QueueWaits *)) == 0;
		if (same || (found == NULL && pg_atomic_read_u32(&set->list.waiters) == 0))
			found = set;
	}
	if (found)
	{
		if (!same)
			set_queues(found, queues, n, choice);
		pg_atomic_fetch_add_u32(&found->list.waiters, 1);
		for (int i = 0; i < n; i++)
			pg_atomic_fetch_add_u32(&queues[i]->lists[choice].waiters, 1);
	}
	LWLockRelease(&jobq_wait_sets->lock);
	return found;
}

/* Removes this session from a set. The set stays as it is until another one needs its place. */
void
wait_set_leave(WaitSet *set)
{
	Assert(pg_atomic_read_u32(&set->list.waiters) > 0);

	for (int i = 0; i < set->nqueues; i++)
		pg_atomic_fetch_sub_u32(&set->queues[i]->lists[set->choice].waiters, 1);
	pg_atomic_fetch_sub_u32(&set->list.waiters, 1); /* last: until then, the set cannot change */
}
