/* wait_list.h: lists of sessions waiting for a job to become available or to finish */
#ifndef JOBQ_WAIT_LIST_H
#define JOBQ_WAIT_LIST_H

#include "port/atomics.h"
#include "storage/condition_variable.h"
#include "storage/lwlock.h"

#include "base/lanes.h"
#include "shmem/wait_timer.h"

/* Sessions that wait for the same thing. */
typedef struct WaitList
{
	ConditionVariable cv;
	pg_atomic_uint32 nwaiters;
	WaitTimer timer;
} WaitList;

/*
 * The sessions that wait for a job of one queue, by the groups that they want. With a single list,
 * a session could use up the wake-up for a job that it does not want.
 *
 * The number of waiters includes sessions that wait for several queues. These sleep in a WaitSet.
 */
typedef struct QueueWaiters
{
	WaitList lists[NUM_GROUP_FILTERS];
	pg_atomic_uint64 wait_set_mask;     /* a bit for each WaitSet that contains the queue */
	pg_atomic_uint32 handover_deferred; /* see queue_waiters_defer_handover() */
} QueueWaiters;

#define NUM_WAIT_SETS 64 /* one bit each */
#define MAX_QUEUES_PER_WAIT_SET 1024

/*
 * The sessions that wait for a job of any of the same queues, with the same choice of groups. A
 * process can sleep in one list only, so they need a list of their own. WaitSetPool.lock protects all
 * but the list.
 */
typedef struct WaitSet
{
	WaitList list;
	GroupFilter group_filter;
	int nqueues;
	QueueWaiters *queues[MAX_QUEUES_PER_WAIT_SET]; /* in ascending order */
} WaitSet;

typedef struct WaitSetPool
{
	LWLock lock;
	WaitSet sets[NUM_WAIT_SETS];
} WaitSetPool;

extern WaitSetPool *jobq_wait_sets; /* in shared memory */

extern void wait_list_init(WaitList *list);
extern void wait_list_wake(WaitList *list, int n);
extern void wait_list_wake_successors(WaitList *list);

extern void queue_waiters_init(QueueWaiters *waiters);
extern void queue_waiters_wake(QueueWaiters *waiters, GroupFilter filter, int n);
extern void queue_waiters_wake_all(QueueWaiters *waiters);
extern void queue_waiters_reset_timers(QueueWaiters *waiters);
extern void queue_waiters_defer_handover(QueueWaiters *waiters);
extern void queue_waiters_finish_handover(QueueWaiters *waiters);
extern uint32 queue_waiters_count(QueueWaiters *waiters);

extern void wait_sets_init(WaitSetPool *sets, int tranche);
extern WaitSet *wait_set_join(QueueWaiters **queues, int n, GroupFilter filter);
extern void wait_set_leave(WaitSet *set);

#endif
