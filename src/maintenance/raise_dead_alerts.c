/*-------------------------------------------------------------------------
 *
 * raise_dead_alerts.c
 *		Raises alerts for queues that have too many dead jobs.
 *
 * The transaction that takes a queue to its alert_dead threshold detects this at commit, and asks
 * the scheduler to raise the alert.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/guc.h"
#include "cache/installation.h"
#include "jobs/event_buffer.h"
#include "maintenance/task.h"

/* Log a warning about a queue's dead jobs, and publish a dead_alert event. */
static void
raise_alert(DbSlot *db, QueueInfo *queue, int64 count)
{
	Interval interval = {.time = queue->alert_dead_interval};

	ereport(WARNING,
			(queue->alert_dead_interval > 0
				 ? errmsg_plural("queue \"%s\": " INT64_FORMAT " job failed permanently within %s",
								 "queue \"%s\": " INT64_FORMAT " jobs failed permanently within %s",
								 count, queue->name, count,
								 DatumGetCString(DirectFunctionCall1(interval_out,
																	 IntervalPGetDatum(&interval))))
				 : errmsg_plural("queue \"%s\" has " INT64_FORMAT " dead letter",
								 "queue \"%s\" has " INT64_FORMAT " dead letters", count,
								 queue->name, count),
			 errdetail("The queue's alert_dead threshold is %d.", queue->alert_dead),
			 errhint("Check the jobq.dead_letters view for the errors. Call jobq.redrive() "
					 "to retry the jobs.")));
	event_publish_now(db, queue, EVENT_DEAD_ALERT, count);
}

/* Raise all requested alerts (see shmem/dead_alert.c). */
static void
raise_dead_alerts_run(TaskContext *task)
{
	if (!task_begin_xact(task))
		return;
	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueSlot *slot = &jobq_queues[i];
		QueueInfo *queue = task_consume_queue_flag(task, slot, &slot->alert_requested);

		if (queue && queue->alert_dead > 0)
			raise_alert(task->db, queue, slot->alert_dead_count);
	}
	task_commit_xact(task);
}

const SchedulerTask raise_dead_alerts = {.name = "raise dead job alerts",
										 .run = raise_dead_alerts_run};
