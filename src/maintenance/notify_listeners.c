/*-------------------------------------------------------------------------
 *
 * notify_listeners.c
 *		Sends notifications to clients that LISTEN for new jobs or events.
 *
 * Only the scheduler issues NOTIFY, so that other commits don't contend for the server-wide
 * notification queue lock. We pack as many events as possible into each notification, and send at
 * most once per MIN_SEND_INTERVAL_USECS.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "commands/async.h"
#include "utils/datetime.h"
#include "utils/json.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"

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
#define MAX_PAYLOAD_BYTES 7900 /* NOTIFY payloads must be under 8000 bytes */
/* Longest job result to include in an event. This leaves room for the event's other fields. */
#define MAX_RESULT_BYTES 4000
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

/* A notification being assembled for one queue's listeners. */
typedef struct EventNotification
{
	int32 queue_id;
	const char *queue_name; /* NULL if the queue has been dropped */
	int nevents;
	StringInfoData payload;
} EventNotification;

/* Append an n-byte string field to a JSON object. The field is omitted if n is 0. */
static void
append_string(StringInfo buf, const char *key, const char *bytes, int n)
{
	char value[256];

	if (n == 0)
		return;
	memcpy(value, bytes, n);
	value[n] = '\0';
	appendStringInfo(buf, ",\"%s\":", key);
	escape_json(buf, value);
}

/* Append a duration field, in seconds. The field is omitted if usecs is negative. */
static void
append_seconds(StringInfo buf, const char *key, int64 usecs)
{
	if (usecs >= 0)
		appendStringInfo(buf, ",\"%s\":" INT64_FORMAT ".%06d", key, usecs / USECS_PER_SEC,
						 (int) (usecs % USECS_PER_SEC));
}

/*
 * Append the job's result, unless it is too long. We have to check the text form, because numbers
 * can be much longer as text than as jsonb.
 */
static void
append_result(StringInfo buf, const EventRecord *record)
{
	Jsonb *result;
	char *value;

	if (record->result_bytes == 0)
		return;
	result = palloc(record->result_bytes);
	memcpy(result, record->result, record->result_bytes);
	value = JsonbToCString(NULL, &result->root, record->result_bytes);
	if (strlen(value) <= MAX_RESULT_BYTES)
		appendStringInfo(buf, ",\"result\":%s", value);
	pfree(value);
	pfree(result);
}

/* Append an event as a JSON object. */
static void
append_event(StringInfo buf, const EventRecord *record)
{
	char at[MAXDATELEN + 1];

	JsonEncodeDateTime(at, TimestampTzGetDatum(record->at), TIMESTAMPTZOID, NULL);
	appendStringInfo(buf, "{\"position\":" INT64_FORMAT ",\"at\":\"%s\",\"event\":\"%s\"",
					 (int64) record->position, at, event_names[record->kind]);
	if (record->job_id != 0)
		appendStringInfo(buf, ",\"job_id\":" INT64_FORMAT, record->job_id);
	append_string(buf, "name", record->name, record->name_bytes);
	if (record->attempt >= 0)
		appendStringInfo(buf, ",\"attempt\":%d", record->attempt);
	if (record->max_attempts >= 0)
		appendStringInfo(buf, ",\"max_attempts\":%d", record->max_attempts);
	append_seconds(buf, "delay", record->delay_usecs);
	append_string(buf, "group_key", record->group_key, record->group_key_bytes);
	append_string(buf, "error", record->error, record->error_bytes);
	if (record->count >= 0)
		appendStringInfo(buf, ",\"count\":" INT64_FORMAT, record->count);
	append_seconds(buf, "duration", record->duration_usecs);
	append_result(buf, record);
	appendStringInfoChar(buf, '}');
}

/* Reset a message's payload to contain no events. */
static void
begin_payload(EventNotification *message)
{
	resetStringInfo(&message->payload);
	appendStringInfoString(&message->payload, "{\"queue\":");
	escape_json(&message->payload, message->queue_name);
	appendStringInfoString(&message->payload, ",\"events\":[");
	message->nevents = 0;
}

/* If the message contains any events, queue it for delivery at commit and start a new one. */
static void
send_message(EventNotification *message)
{
	if (message->nevents == 0)
		return;
	appendStringInfoString(&message->payload, "]}");
	Async_Notify(channel_name("jobqevents", message->queue_name), message->payload.data);
	begin_payload(message);
}

/* Add a serialized event to a message, flushing the message first if the event won't fit. */
static void
add_to_message(EventNotification *message, const StringInfo event)
{
	if (message->payload.len + event->len + 3 > MAX_PAYLOAD_BYTES)
		send_message(message);
	if (message->nevents++ > 0)
		appendStringInfoChar(&message->payload, ',');
	appendBinaryStringInfo(&message->payload, event->data, event->len);
}

/* Find the message for a queue, creating it if necessary. */
static EventNotification *
find_or_add_message(List **messages, int32 queue_id)
{
	ListCell *lc;
	EventNotification *message;
	QueueInfo *queue;

	foreach (lc, *messages)
	{
		message = lfirst(lc);
		if (message->queue_id == queue_id)
			return message;
	}
	message = palloc0(sizeof(EventNotification));
	message->queue_id = queue_id;
	queue = queue_by_id(queue_id);
	if (queue)
	{
		message->queue_name = pstrdup(queue->name);
		initStringInfo(&message->payload);
		begin_payload(message);
	}
	*messages = lappend(*messages, message);
	return message;
}

/*
 * Add a "lost" event for each queue whose unsent events (those after position "sent") have been
 * evicted from the buffer.
 */
static void
add_lost_events(TaskContext *task, List **messages, const EventReader *reader, uint64 sent)
{
	EventRecord lost = {0};
	StringInfoData text;

	lost.position = reader->first_available - 1;
	lost.at = clock_now();
	lost.kind = EVENT_LOST;
	lost.attempt = lost.max_attempts = -1;
	lost.delay_usecs = lost.duration_usecs = -1;
	lost.count = reader->lost_count;
	initStringInfo(&text);
	append_event(&text, &lost);
	for (int i = 0; i < jobq_max_queues; i++)
	{
		EventNotification *message;

		if (!task_owns_queue_slot(task, &jobq_queues[i]) ||
			jobq_queues[i].last_evicted_event <= sent)
			continue;
		message = find_or_add_message(messages, jobq_queues[i].queue_id);
		if (message->queue_name)
			add_to_message(message, &text);
	}
}

/* Deliver new events from the shared buffer to listeners. */
static void
send_events_run(TaskContext *task)
{
	EventReader reader = {.db = task->db};
	EventRecord *records;
	List *messages = NIL;
	ListCell *lc;
	StringInfoData event;
	int sent = 0;

	if (!task_begin_xact(task))
		return;
	initStringInfo(&event);
	records = palloc(READ_BATCH_SIZE * sizeof(EventRecord));
	reader.last_position = task->db->unsent_event_pos - 1;
	do
	{
		uint64 before = reader.last_position;
		int n = event_read(&reader, records, READ_BATCH_SIZE);

		if (reader.events_lost)
			add_lost_events(task, &messages, &reader, before);
		for (int i = 0; i < n; i++)
		{
			EventNotification *message = find_or_add_message(&messages, records[i].queue_id);

			if (message->queue_name == NULL)
				continue;
			resetStringInfo(&event);
			append_event(&event, &records[i]);
			add_to_message(message, &event);
		}
		sent += n;
	} while (reader.has_more && sent < MAX_EVENTS_PER_XACT);
	foreach (lc, messages)
		send_message(lfirst(lc));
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
