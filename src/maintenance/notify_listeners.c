/*-------------------------------------------------------------------------
 *
 * notify_listeners.c
 *		Sends notifications to clients that LISTEN for new jobs or events.
 *
 * Only the scheduler issues NOTIFY, so that other commits don't contend for the server-wide
 * notification queue lock. We send at most once per MIN_SEND_INTERVAL_USECS.
 *
 * Any role can LISTEN on any channel, so an event notification carries only a position. Listeners
 * read the events with jobq.events(), which checks their privileges.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "commands/async.h"

#include "base/clock.h"
#include "base/guc.h"
#include "base/utf8.h"
#include "cache/installation.h"
#include "jobs/event_buffer.h"
#include "maintenance/task.h"

#define READ_BATCH_SIZE 64 /* events read from the buffer at once */
/* Minimum time between notifications. New jobs and events are throttled separately. */
#define MIN_SEND_INTERVAL_USECS (50 * 1000)
#define MAX_EVENTS_PER_XACT 2048
#define STALL_RETRY_USECS USECS_PER_SEC /* polling interval during a slow commit */

/* Build a queue's channel name, truncated to identifier length just as LISTEN would. */
static char *
channel_name(const char *prefix, const char *queue)
{
	char *name = psprintf("%s_%s", prefix, queue);
	int len = strlen(name);

	if (len >= NAMEDATALEN)
		name[utf8_clip(name, len, NAMEDATALEN - 1)] = '\0';
	return name;
}

/* Send a notification for each queue that has received jobs since the last run. */
static void
notify_listeners_run(TaskContext *task)
{
	if (!task_begin_xact(task))
		return;
	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueInfo *queue =
			task_consume_queue_flag(task, &jobq_queues[i], &jobq_queues[i].notify_requested);

		if (queue)
			Async_Notify(channel_name("jobq", queue->name), "");
	}
	task_commit_xact(task);
	task->min_delay_usecs = MIN_SEND_INTERVAL_USECS;
}

/* Tell these queues' listeners that events have been published up to this position. */
static void
notify_event_listeners(const List *queue_ids, uint64 position)
{
	ListCell *lc;

	foreach (lc, queue_ids)
	{
		QueueInfo *queue = queue_by_id(lfirst_int(lc));

		if (queue)
			Async_Notify(channel_name("jobqevents", queue->name),
						 psprintf(INT64_FORMAT, (int64) position));
	}
}

/* Notify the listeners of each queue that has new events in the shared buffer, or lost some. */
static void
send_events_run(TaskContext *task)
{
	EventReader reader = {.db = task->db};
	EventRecord *records;
	List *queue_ids = NIL;
	int sent = 0;

	if (!task_begin_xact(task))
		return;
	records = palloc(READ_BATCH_SIZE * sizeof(EventRecord));
	reader.last_position = task->db->unsent_event_pos - 1;
	do
	{
		uint64 before = reader.last_position;
		int n = event_read(&reader, records, READ_BATCH_SIZE);

		for (int i = 0; reader.events_lost && i < jobq_max_queues; i++)
			if (task_owns_queue_slot(task, &jobq_queues[i]) &&
				jobq_queues[i].last_evicted_event > before)
				queue_ids = list_append_unique_int(queue_ids, jobq_queues[i].queue_id);
		for (int i = 0; i < n; i++)
			queue_ids = list_append_unique_int(queue_ids, records[i].queue_id);
		sent += n;
	} while (reader.has_more && sent < MAX_EVENTS_PER_XACT);
	notify_event_listeners(queue_ids, reader.last_position);
	task_commit_xact(task);
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	/* Never move backwards: a concurrent re-creation of the extension may have advanced this. */
	if (reader.last_position + 1 > task->db->unsent_event_pos)
		task->db->unsent_event_pos = reader.last_position + 1;
	LWLockRelease(&jobq_shared->event_lock);
	/*
	 * The reader stalls on events whose transaction is still committing. That transaction will wake
	 * us when it is done, but poll anyway in case it takes a long time.
	 */
	if (reader.has_more)
		task->next_run_at = DT_NOBEGIN;
	else if (reader.stalled)
		task->next_run_at = clock_now() + STALL_RETRY_USECS;
	task->min_delay_usecs = MIN_SEND_INTERVAL_USECS;
}

const SchedulerTask notify_listeners = {.name = "notify listeners", .run = notify_listeners_run};

const SchedulerTask send_events = {.name = "send events", .run = send_events_run};
