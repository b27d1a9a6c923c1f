/*-------------------------------------------------------------------------
 *
 * wake_next_waiter.c
 *		Wakes another waiting session if the one that was woken has not taken the job.
 *
 * CALL jobq.wait() only reports to its client that there is a job. The client can die before it
 * calls dequeue, or do something else. So wait() has this task run a moment later if other sessions
 * wait. If the job is gone by then, the shared timer may still need a new keeper.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/counters.h"
#include "base/guc.h"
#include "base/lanes.h"
#include "maintenance/task.h"

/* Wakes a session of each kind that waits for a queue with ready jobs. */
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
		has_jobs =
			task_owns_slot(task, slot) && (slot->counts[COUNT_READY] > 0 || !slot->counts_exact);
		SpinLockRelease(&slot->mutex);
		for (int choice = 0; has_jobs && choice < NUM_GROUP_FILTERS; choice++)
			queue_waiters_wake(&slot->waiters, choice, 1);
		if (!has_jobs && task_owns_slot(task, slot))
			queue_waiters_finish_handover(&slot->waiters);
	}
}

const SchedulerTask wake_next_waiter = {.name = "wake next waiter",
										.run = wake_next_waiter_run,
										.allows_idle_exit = true};
