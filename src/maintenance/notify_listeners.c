/*-------------------------------------------------------------------------
 *
 * notify_listeners.c
 *		Sends NOTIFY to clients that listen for jobs or for events.
 *
 * Only the scheduler sends these messages, so that no other commit takes the lock of the server's
 * notification queue. Each message contains as many events as fit. The scheduler sends messages at
 * most every SEND_GAP.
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

#define READ_BATCH 64             /* events read from the buffer at once */
#define SEND_GAP (50 * 1000)      /* between two runs of either task */
#define SEND_EVENTS 2048          /* events in one transaction */
#define PAYLOAD_BYTES 7900        /* of a message; NOTIFY allows less than 8000 */
#define RESULT_BYTES 4000         /* of a result in a message; all else takes less than the rest */
#define STALL_PAUSE USECS_PER_SEC /* before looking again for the events of a slow commit */

/*
 * Returns the name of the channel of a queue. It is cut to the length of an identifier, as LISTEN
 * does it.
 */
static char *
channel_name(const char *prefix, const char *queue)
{
	char *name = psprintf("%s_%s", prefix, queue);
	int len = strlen(name);

	if (len >= NAMEDATALEN)
		name[utf8_clip(name, len, NAMEDATALEN - 1)] = '\0';
	return name;
}

/* Sends a notification for each queue that has got jobs since the last run. */
static void
notify_run(TaskRun *task)
{
	if (!task_begin(task))
		return;
	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueInfo *queue = task_take_flag(task, &jobq_queues[i], &jobq_queues[i].notify_wanted);

		if (queue)
			Async_Notify(channel_name("jobq", queue->name), "");
	}
	task_end(task);
	task->pause = SEND_GAP;
}

/* The next message to the listeners of one queue. */
typedef struct Message
{
	int32 queue_id;
	const char *queue; /* its name; NULL: the queue was dropped */
	int n;             /* number of events */
	StringInfoData payload;
} Message;

/* Appends a key and a string of n bytes to a JSON object. Appends nothing if n is 0. */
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

/* Appends a time in seconds. Appends nothing if it is negative, which means that there is none. */
static void
append_seconds(StringInfo buf, const char *key, int64 usecs)
{
	if (usecs >= 0)
		appendStringInfo(buf, ",\"%s\":" INT64_FORMAT ".%06d", key, usecs / USECS_PER_SEC,
						 (int) (usecs % USECS_PER_SEC));
}

/* Appends the result of the job, unless its text is long. A number can be longer than its Jsonb. */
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
	if (strlen(value) <= RESULT_BYTES)
		appendStringInfo(buf, ",\"result\":%s", value);
	pfree(value);
	pfree(result);
}

/* Appends an event as a JSON object. */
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
	append_seconds(buf, "delay", record->delay);
	append_string(buf, "group_key", record->key, record->key_bytes);
	append_string(buf, "error", record->error, record->error_bytes);
	if (record->count >= 0)
		appendStringInfo(buf, ",\"count\":" INT64_FORMAT, record->count);
	append_seconds(buf, "duration", record->duration);
	append_result(buf, record);
	appendStringInfoChar(buf, '}');
}

/* Begins an empty message. */
static void
begin_payload(Message *message)
{
	resetStringInfo(&message->payload);
	appendStringInfoString(&message->payload, "{\"queue\":");
	escape_json(&message->payload, message->queue);
	appendStringInfoString(&message->payload, ",\"events\":[");
	message->n = 0;
}

/* Sends the message at commit, if it contains events, and begins a new one. */
static void
send_message(Message *message)
{
	if (message->n == 0)
		return;
	appendStringInfoString(&message->payload, "]}");
	Async_Notify(channel_name("jobqevents", message->queue), message->payload.data);
	begin_payload(message);
}

/*
 * Adds the text of an event to a message. Sends the message first if the event does not fit any
 * more.
 */
static void
add_to_message(Message *message, const StringInfo event)
{
	if (message->payload.len + event->len + 3 > PAYLOAD_BYTES)
		send_message(message);
	if (message->n++ > 0)
		appendStringInfoChar(&message->payload, ',');
	appendBinaryStringInfo(&message->payload, event->data, event->len);
}

/* Returns the message of a queue. Creates it if there is none. */
static Message *
message_of(List **messages, int32 queue_id)
{
	ListCell *lc;
	Message *message;
	QueueInfo *queue;

	foreach (lc, *messages)
	{
		message = lfirst(lc);
		if (message->queue_id == queue_id)
			return message;
	}
	message = palloc0(sizeof(Message));
	message->queue_id = queue_id;
	queue = queue_by_id(queue_id);
	if (queue)
	{
		message->queue = pstrdup(queue->name);
		initStringInfo(&message->payload);
		begin_payload(message);
	}
	*messages = lappend(*messages, message);
	return message;
}

/*
 * Adds the event "lost" to the message of each queue that has lost events after the position
 * `sent`.
 */
static void
add_lost_events(TaskRun *task, List **messages, const EventReader *reader, uint64 sent)
{
	EventRecord lost = {0};
	StringInfoData text;

	lost.position = reader->lost_before - 1;
	lost.at = clock_now();
	lost.kind = EVENT_LOST;
	lost.attempt = lost.max_attempts = -1;
	lost.delay = lost.duration = -1;
	lost.count = reader->lost_count;
	initStringInfo(&text);
	append_event(&text, &lost);
	for (int i = 0; i < jobq_max_queues; i++)
	{
		Message *message;

		if (!task_slot_is_ours(task, &jobq_queues[i]) || jobq_queues[i].event_gone <= sent)
			continue;
		message = message_of(messages, jobq_queues[i].queue_id);
		if (message->queue)
			add_to_message(message, &text);
	}
}

/* Sends the new events. */
static void
events_run(TaskRun *task)
{
	EventReader reader = {.db = task->db};
	EventRecord *records;
	List *messages = NIL;
	ListCell *lc;
	StringInfoData event;
	int sent = 0;

	if (!task_begin(task))
		return;
	initStringInfo(&event);
	records = palloc(READ_BATCH * sizeof(EventRecord));
	reader.after = task->db->event_sent - 1;
	do
	{
		uint64 before = reader.after;
		int n = event_read(&reader, records, READ_BATCH);

		if (reader.lost)
			add_lost_events(task, &messages, &reader, before);
		for (int i = 0; i < n; i++)
		{
			Message *message = message_of(&messages, records[i].queue_id);

			if (message->queue == NULL)
				continue;
			resetStringInfo(&event);
			append_event(&event, &records[i]);
			add_to_message(message, &event);
		}
		sent += n;
	} while (reader.more && sent < SEND_EVENTS);
	foreach (lc, messages)
		send_message(lfirst(lc));
	task_end(task);
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	/* The position may be higher already if the extension was created again meanwhile. */
	if (reader.after + 1 > task->db->event_sent)
		task->db->event_sent = reader.after + 1;
	LWLockRelease(&jobq_shared->event_lock);
	/*
	 * A transaction that is committing announces its events to the scheduler. If its commit takes
	 * long, look again after a pause.
	 */
	if (reader.more)
		task->next = DT_NOBEGIN;
	else if (reader.stalled)
		task->next = clock_now() + STALL_PAUSE;
	task->pause = SEND_GAP;
}

const SchedulerTask notify_listeners = {.name = "notify listeners", .run = notify_run};

const SchedulerTask send_events = {.name = "send events", .run = events_run};
