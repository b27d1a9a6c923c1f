/*-------------------------------------------------------------------------
 *
 * events.c
 *		jobq.events(), which reads the event buffer in shared memory.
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

#define READ_BATCH_SIZE 64
#define MAX_EVENTS 100000 /* upper limit for max_events */

/* Result columns of events(). */
enum
{
	COLUMN_POSITION,
	COLUMN_AT,
	COLUMN_QUEUE,
	COLUMN_EVENT,
	COLUMN_JOB_ID,
	COLUMN_NAME,
	COLUMN_ATTEMPT,
	COLUMN_MAX_ATTEMPTS,
	COLUMN_DELAY,
	COLUMN_GROUP_KEY,
	COLUMN_ERROR,
	COLUMN_COUNT,
	COLUMN_DURATION,
	COLUMN_RESULT,
	NUM_EVENT_COLUMNS
};

/* Convert n bytes to a text datum, or to SQL NULL if n is 0. */
static Datum
text_or_null(const char *bytes, int n, bool *isnull)
{
	*isnull = n == 0;
	return n == 0 ? (Datum) 0 : PointerGetDatum(cstring_to_text_with_len(bytes, n));
}

/* Convert microseconds to an interval datum. A negative value becomes SQL NULL. */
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

/* Return a copy of the job result stored in an event, or SQL NULL if there is none. */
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
 * Emit a result row for an event. Returns false if the event was skipped because its queue has been
 * dropped or the current user can't read it.
 */
static bool
emit_event_row(ReturnSetInfo *rsinfo, const EventRecord *record)
{
	QueueInfo *queue = queue_by_id(record->queue_id);
	Datum values[NUM_EVENT_COLUMNS];
	bool nulls[NUM_EVENT_COLUMNS] = {false};

	if (queue == NULL || !privileges_held(queue, PRIVILEGES_TO_READ))
		return false;
	values[COLUMN_POSITION] = Int64GetDatum((int64) record->position);
	values[COLUMN_AT] = TimestampTzGetDatum(record->at);
	values[COLUMN_QUEUE] = CStringGetTextDatum(queue->name);
	values[COLUMN_EVENT] = CStringGetTextDatum(event_names[record->kind]);
	values[COLUMN_JOB_ID] = Int64GetDatum(record->job_id);
	nulls[COLUMN_JOB_ID] = record->job_id == 0;
	values[COLUMN_NAME] = text_or_null(record->name, record->name_bytes, &nulls[COLUMN_NAME]);
	values[COLUMN_ATTEMPT] = Int32GetDatum(record->attempt);
	nulls[COLUMN_ATTEMPT] = record->attempt < 0;
	values[COLUMN_MAX_ATTEMPTS] = Int32GetDatum(record->max_attempts);
	nulls[COLUMN_MAX_ATTEMPTS] = record->max_attempts < 0;
	values[COLUMN_DELAY] = interval_or_null(record->delay_usecs, &nulls[COLUMN_DELAY]);
	values[COLUMN_GROUP_KEY] =
		text_or_null(record->group_key, record->group_key_bytes, &nulls[COLUMN_GROUP_KEY]);
	values[COLUMN_ERROR] = text_or_null(record->error, record->error_bytes, &nulls[COLUMN_ERROR]);
	values[COLUMN_COUNT] = Int64GetDatum(record->count);
	nulls[COLUMN_COUNT] = record->count < 0;
	values[COLUMN_DURATION] = interval_or_null(record->duration_usecs, &nulls[COLUMN_DURATION]);
	values[COLUMN_RESULT] = result_or_null(record, &nulls[COLUMN_RESULT]);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	return true;
}

/* Emit an EVENT_LOST row to report that some events were overwritten before they were read. */
static void
emit_lost_events_row(ReturnSetInfo *rsinfo, const EventReader *reader)
{
	Datum values[NUM_EVENT_COLUMNS] = {0};
	bool nulls[NUM_EVENT_COLUMNS];

	memset(nulls, true, sizeof(nulls));
	values[COLUMN_POSITION] = Int64GetDatum((int64) reader->first_available - 1);
	values[COLUMN_AT] = TimestampTzGetDatum(clock_now());
	values[COLUMN_EVENT] = CStringGetTextDatum(event_names[EVENT_LOST]);
	values[COLUMN_COUNT] = Int64GetDatum(reader->lost_count);
	nulls[COLUMN_POSITION] = nulls[COLUMN_AT] = nulls[COLUMN_EVENT] = false;
	nulls[COLUMN_COUNT] = reader->lost_count < 0;
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * events(start_after, queue, max_events): return the events after position start_after, in order.
 * If start_after is null, begin with the oldest event in the buffer. If queue is null, include all
 * queues that the current user can read.
 *
 * Raises 42501 or 42704 for an inaccessible queue (see privileges_require_queue()), and 22023 for
 * other invalid arguments.
 */
PG_FUNCTION_INFO_V1(jobq_events);
Datum
jobq_events(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	EventReader reader = {0};
	EventRecord *records = palloc(READ_BATCH_SIZE * sizeof(EventRecord));
	MemoryContext row_context;
	MemoryContext oldcontext;
	int remaining;

	reader.db = check_call_allowed("events", CALL_READS);
	if (!PG_ARGISNULL(0) && PG_GETARG_INT64(0) < 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("start_after must not be negative"),
						errhint("Pass the position of the last event you read, or NULL.")));
	/* No event has position 0, so treat it like a position from before the last restart. */
	if (!PG_ARGISNULL(0))
		reader.last_position = Max(PG_GETARG_INT64(0), 1);
	if (!PG_ARGISNULL(1))
	{
		QueueInfo *queue = privileges_require_queue_arg(fcinfo, 1, PRIVILEGES_TO_READ);

		reader.queue_id = queue->id;
		reader.slot = queue->slot;
	}
	remaining = arg_int32_range(fcinfo, 2, "max_events", 1000, 1, MAX_EVENTS);
	result_set_init(fcinfo);
	row_context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq events", ALLOCSET_DEFAULT_SIZES);
	oldcontext = MemoryContextSwitchTo(row_context);
	do
	{
		int n = event_read(&reader, records, Min(remaining, READ_BATCH_SIZE));

		CHECK_FOR_INTERRUPTS();
		if (reader.events_lost)
			emit_lost_events_row(rsinfo, &reader);
		for (int i = 0; i < n; i++)
			remaining -= emit_event_row(rsinfo, &records[i]);
		MemoryContextReset(row_context);
	} while (reader.has_more && remaining > 0);
	MemoryContextSwitchTo(oldcontext);
	return (Datum) 0;
}
