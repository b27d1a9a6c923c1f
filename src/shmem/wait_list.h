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
	ConditionVariable wake;
	pg_atomic_uint32 waiters;
	WaitTimer timer;
} WaitList;

/*
 * The sessions that wait for a job of one queue, by the groups that they want. With a single list,
 * a session could use up the wake-up for a job that it does not want.
 *
 * The number of waiters includes sessions that wait for several queues. These sleep in a WaitSet.
 */
typedef struct QueueWaits
{
	WaitList lists[NUM_GROUP_CHOICES];
	pg_atomic_uint64 sets;              /* a bit for each WaitSet that contains the queue */
	pg_atomic_uint32 handover_deferred; /* see queue_waits_defer_handover() */
} QueueWaits;

#define NUM_WAIT_SETS 64 /* one bit each */
#define MAX_SET_QUEUES 1024

/*
 * The sessions that wait for a job of any of the same queues, with the same choice of groups. A
 * process can sleep in one list only, so they need a list of their own. WaitSets.lock protects all
 * but the list.
 */
typedef struct WaitSet
{
	WaitList list;
	GroupChoice choice;
	int nqueues;
	QueueWaits *queues[MAX_SET_QUEUES]; /* in ascending order */
} WaitSet;

typedef struct WaitSets
{
	LWLock lock;
	WaitSet sets[NUM_WAIT_SETS];
} WaitSets;

extern WaitSets *jobq_wait_sets; /* in shared memory */

extern void wait_list_init(WaitList *list);
extern void wait_list_wake(WaitList *list, int n);
extern void wait_list_wake_successors(WaitList *list);

extern void queue_waits_init(QueueWaits *waits);
extern void queue_waits_wake(QueueWaits *waits, GroupChoice choice, int n);
extern void queue_waits_wake_all(QueueWaits *waits);
extern void queue_waits_reset_timers(QueueWaits *waits);
extern void queue_waits_defer_handover(QueueWaits *waits);
extern void queue_waits_finish_handover(QueueWaits *waits);
extern uint32 queue_waits_count(QueueWaits *waits);

extern void wait_sets_init(WaitSets *sets, int tranche);
extern WaitSet *wait_set_join(QueueWaits **queues, int n, GroupChoice choice);
extern void wait_set_leave(WaitSet *set);

#endif
