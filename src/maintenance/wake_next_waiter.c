/*-------------------------------------------------------------------------
 *
 * wake_next_waiter.c
 *		Wakes another waiting session if the one that was woken doesn't claim the job.
 *
 * CALL jobq.wait() only tells its client that a job is available, and the client might crash or
 * never call dequeue(). If other sessions are waiting, wait() therefore schedules this task to run
 * shortly afterward. Even if the job is gone by then, the shared timer may still need a new owner.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/counters.h"
#include "base/guc.h"
#include "base/lanes.h"
#include "maintenance/task.h"

/* For each queue with ready jobs, wake one waiting session per group filter. */
static void
wake_next_waiter_run(TaskContext *task)
{
	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueSlot *slot = &jobq_queues[i];
		bool has_jobs;

		if (queue_waiters_count(&slot->waiters) == 0)
			continue;
		SpinLockAcquire(&slot->mutex);
		has_jobs = task_owns_queue_slot(task, slot) &&
				   (slot->counts[COUNT_READY] > 0 || !slot->counts_exact);
		SpinLockRelease(&slot->mutex);
		for (int choice = 0; has_jobs && choice < NUM_GROUP_FILTERS; choice++)
			queue_waiters_wake(&slot->waiters, choice, 1);
		if (!has_jobs && task_owns_queue_slot(task, slot))
			queue_waiters_finish_handover(&slot->waiters);
	}
}

const SchedulerTask wake_next_waiter = {.name = "wake next waiter",
										.run = wake_next_waiter_run,
										.allows_idle_exit = true};
