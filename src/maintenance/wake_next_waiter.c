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
run(TaskRun *task)
{
	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueSlot *slot = &jobq_queues[i];
		bool has_jobs;

		if (queue_waits_count(&slot->waits) == 0)
			continue;
		SpinLockAcquire(&slot->mutex);
		has_jobs = task_slot_is_ours(task, slot) && (slot->counts[COUNT_READY] > 0 || !slot->exact);
		SpinLockRelease(&slot->mutex);
		for (int choice = 0; has_jobs && choice < NUM_GROUP_CHOICES; choice++)
			queue_waits_wake(&slot->waits, choice, 1);
		if (!has_jobs && task_slot_is_ours(task, slot))
			queue_waits_finish_handover(&slot->waits);
	}
}

const SchedulerTask wake_next_waiter = {.name = "wake next waiter", .run = run, .is_tidying = true};
