/*-------------------------------------------------------------------------
 *
 * log_deaths.c
 *		Writes a server log line for each queue in which jobs have died.
 *
 * Commits count dead jobs in the queue's slot. The task pauses after logging, so a flood of
 * failures produces only a few lines. Error messages are left out, because they can quote the
 * payload.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/guc.h"
#include "maintenance/task.h"

#define LOG_PAUSE (10 * USECS_PER_SEC)

/* Logs the deaths that are noted in a slot, and forgets them. */
static void
log_queue(QueueSlot *slot)
{
	QueueInfo *queue = queue_by_id(slot->queue_id);
	int64 deaths;
	int64 job_id;

	SpinLockAcquire(&slot->mutex);
	deaths = slot->unlogged_deaths;
	job_id = slot->dead_job;
	slot->unlogged_deaths = 0;
	SpinLockRelease(&slot->mutex);
	if (queue && deaths > 0)
		ereport(
			LOG,
			(deaths == 1
				 ? errmsg("job " INT64_FORMAT " in queue \"%s\" failed permanently", job_id,
						  queue->name)
				 : errmsg(
					   INT64_FORMAT
					   " jobs in queue \"%s\" failed permanently, most recently job " INT64_FORMAT,
					   deaths, queue->name, job_id),
			 errhint("Call jobq.problems() to see the error and how to retry the job.")));
}

static void
run(TaskRun *task)
{
	if (!task_begin(task))
		return;
	for (int i = 0; i < jobq_max_queues; i++)
	{
		if (jobq_queues[i].unlogged_deaths == 0 || !task_slot_is_ours(task, &jobq_queues[i]))
			continue;
		log_queue(&jobq_queues[i]);
		task->pause = LOG_PAUSE;
	}
	task_end(task);
}

const SchedulerTask log_deaths = {.name = "log dead jobs", .run = run};
