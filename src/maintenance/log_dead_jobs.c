/*-------------------------------------------------------------------------
 *
 * log_dead_jobs.c
 *		Writes a server log line for each queue that has new dead jobs.
 *
 * Committing transactions count their dead jobs in the queue's slot. Logging is rate limited, so a
 * flood of failures produces only a few lines. We omit the jobs' error messages, because they may
 * quote the payload.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/guc.h"
#include "maintenance/task.h"

#define LOG_INTERVAL_USECS (10 * USECS_PER_SEC)

/* Log the number of new dead jobs in a queue, and reset the count. */
static void
log_dead_jobs_in_queue(QueueSlot *slot)
{
	QueueInfo *queue = queue_by_id(slot->queue_id);
	int64 ndead;
	int64 job_id;

	SpinLockAcquire(&slot->mutex);
	ndead = slot->num_dead_to_log;
	job_id = slot->last_dead_job_id;
	slot->num_dead_to_log = 0;
	SpinLockRelease(&slot->mutex);
	if (queue && ndead > 0)
		ereport(
			LOG,
			(ndead == 1
				 ? errmsg("job " INT64_FORMAT " in queue \"%s\" failed permanently", job_id,
						  queue->name)
				 : errmsg(
					   INT64_FORMAT
					   " jobs in queue \"%s\" failed permanently, most recently job " INT64_FORMAT,
					   ndead, queue->name, job_id),
			 errhint("Call jobq.problems() to see the error and how to retry the job.")));
}

static void
log_dead_jobs_run(TaskContext *task)
{
	if (!task_begin_xact(task))
		return;
	for (int i = 0; i < jobq_max_queues; i++)
	{
		if (jobq_queues[i].num_dead_to_log == 0 || !task_owns_queue_slot(task, &jobq_queues[i]))
			continue;
		log_dead_jobs_in_queue(&jobq_queues[i]);
		task->min_delay_usecs = LOG_INTERVAL_USECS;
	}
	task_commit_xact(task);
}

const SchedulerTask log_dead_jobs = {.name = "log dead jobs", .run = log_dead_jobs_run};
