/*-------------------------------------------------------------------------
 *
 * events.c
 *		jobq.events(): returns events from the buffer in shared memory.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/result.h"
#include "cache/privileges.h"
#include "jobs/event_buffer.h"

#define READ_BATCH 64
#define MAX_EVENTS 100000 /* in one call */

/* The columns of the result. */
enum
{
	OUT_POSITION,
	OUT_AT,
	OUT_QUEUE,
	OUT_EVENT,
	OUT_JOB_ID,
	OUT_NAME,
	OUT_ATTEMPT,
	OUT_MAX_ATTEMPTS,
	OUT_DELAY,
	OUT_GROUP_KEY,
	OUT_ERROR,
	OUT_COUNT,
	OUT_DURATION,
	OUT_RESULT,
	NUM_OUT
};

/* Returns a text of n bytes; NULL if there are none. */
static Datum
text_or_null(const char *bytes, int n, bool *isnull)
{
	*isnull = n == 0;
	return n == 0 ? (Datum) 0 : PointerGetDatum(cstring_to_text_with_len(bytes, n));
}

/* Returns a time as an interval; NULL if it is negative, which means that there is none. */
static Datum
interval_or_null(int64 usecs, bool *isnull)
{
	Interval *interval;

	*isnull = usecs < 0;
	if (*isnull)
		return (Datum) 0;
	interval = palloc0(sizeof(Interval));
	interval->time = usecs;
	return IntervalPGetDatum(interval);
}

/* Returns the result of the job; NULL if the event has none. */
static Datum
result_or_null(const EventRecord *record, bool *isnull)
{
	Jsonb *result;

	*isnull = record->result_bytes == 0;
	if (*isnull)
		return (Datum) 0;
	result = palloc(record->result_bytes);
	memcpy(result, record->result, record->result_bytes);
	return JsonbPGetDatum(result);
}

/*
 * Adds an event to the result. Returns false if it is left out, because its queue was dropped or
 * the current user may not read the queue.
 */
static bool
put_row(ReturnSetInfo *rsinfo, const EventRecord *record)
{
	QueueInfo *queue = queue_by_id(record->queue_id);
	Datum values[NUM_OUT];
	bool nulls[NUM_OUT] = {false};

	if (queue == NULL || !privileges_has(queue, PRIVILEGES_READ))
		return false;
	values[OUT_POSITION] = Int64GetDatum((int64) record->position);
	values[OUT_AT] = TimestampTzGetDatum(record->at);
	values[OUT_QUEUE] = CStringGetTextDatum(queue->name);
	values[OUT_EVENT] = CStringGetTextDatum(event_names[record->kind]);
	values[OUT_JOB_ID] = Int64GetDatum(record->job_id);
	nulls[OUT_JOB_ID] = record->job_id == 0;
	values[OUT_NAME] = text_or_null(record->name, record->name_bytes, &nulls[OUT_NAME]);
	values[OUT_ATTEMPT] = Int32GetDatum(record->attempt);
	nulls[OUT_ATTEMPT] = record->attempt < 0;
	values[OUT_MAX_ATTEMPTS] = Int32GetDatum(record->max_attempts);
	nulls[OUT_MAX_ATTEMPTS] = record->max_attempts < 0;
	values[OUT_DELAY] = interval_or_null(record->delay, &nulls[OUT_DELAY]);
	values[OUT_GROUP_KEY] = text_or_null(record->key, record->key_bytes, &nulls[OUT_GROUP_KEY]);
	values[OUT_ERROR] = text_or_null(record->error, record->error_bytes, &nulls[OUT_ERROR]);
	values[OUT_COUNT] = Int64GetDatum(record->count);
	nulls[OUT_COUNT] = record->count < 0;
	values[OUT_DURATION] = interval_or_null(record->duration, &nulls[OUT_DURATION]);
	values[OUT_RESULT] = result_or_null(record, &nulls[OUT_RESULT]);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	return true;
}

/* Adds a row of kind EVENT_LOST to the result: the buffer has overwritten some events. */
static void
put_lost(ReturnSetInfo *rsinfo, const EventReader *reader)
{
	Datum values[NUM_OUT] = {0};
	bool nulls[NUM_OUT];

	memset(nulls, true, sizeof(nulls));
	values[OUT_POSITION] = Int64GetDatum((int64) reader->lost_before - 1);
	values[OUT_AT] = TimestampTzGetDatum(clock_now());
	values[OUT_EVENT] = CStringGetTextDatum(event_names[EVENT_LOST]);
	values[OUT_COUNT] = Int64GetDatum(reader->lost_count);
	nulls[OUT_POSITION] = nulls[OUT_AT] = nulls[OUT_EVENT] = false;
	nulls[OUT_COUNT] = reader->lost_count < 0;
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * events(start_after, queue, max_events): returns the events that follow start_after, in their
 * order. If it is null, starts with the oldest event in the buffer. If queue is null, returns the
 * events of all queues that the current user may read.
 *
 * Raises 42501 or 42704 for the queue like privileges_queue_arg(), and 22023 for other bad
 * arguments.
 */
PG_FUNCTION_INFO_V1(jobq_events);
Datum
jobq_events(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	EventReader reader = {0};
	EventRecord *records = palloc(READ_BATCH * sizeof(EventRecord));
	MemoryContext rows;
	MemoryContext old;
	int left;

	reader.db = call_check("events", CALL_READS);
	if (!PG_ARGISNULL(0) && PG_GETARG_INT64(0) < 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("start_after must not be negative"),
						errhint("Pass the position of the last event you read, or NULL.")));
	/* No event has position 0. It means the same as a position from before the last restart. */
	if (!PG_ARGISNULL(0))
		reader.after = Max(PG_GETARG_INT64(0), 1);
	if (!PG_ARGISNULL(1))
	{
		QueueInfo *queue = privileges_queue_arg(fcinfo, 1, PRIVILEGES_READ);

		reader.queue_id = queue->id;
		reader.slot = queue->slot;
	}
	left = arg_int32_range(fcinfo, 2, "max_events", 1000, 1, MAX_EVENTS);
	result_begin(fcinfo);
	rows = AllocSetContextCreate(CurrentMemoryContext, "jobq events", ALLOCSET_DEFAULT_SIZES);
	old = MemoryContextSwitchTo(rows);
	do
	{
		int n = event_read(&reader, records, Min(left, READ_BATCH));

		CHECK_FOR_INTERRUPTS();
		if (reader.lost)
			put_lost(rsinfo, &reader);
		for (int i = 0; i < n; i++)
			left -= put_row(rsinfo, &records[i]);
		MemoryContextReset(rows);
	} while (reader.more && left > 0);
	MemoryContextSwitchTo(old);
	return (Datum) 0;
}
