/*-------------------------------------------------------------------------
 *
 * event_buffer.c
 *		Shared memory ring buffer for events, which are never written to disk.
 *
 * A transaction collects its events in local memory, reserves ring entries for them at pre-commit,
 * and publishes them after commit. Readers stop at a reserved entry. This preserves causal order:
 * if a session sees our commit and then emits an event, its event follows ours. Allocating the
 * entries after commit would not guarantee that.
 *
 * A commit can be slow, for example when waiting for a synchronous standby. After one second,
 * readers skip its entries, and the transaction has to append its events again.
 *
 * Memory use is bounded. A full ring overwrites its oldest events, and a transaction that exceeds
 * its limit drops further events. Readers are told how many they missed. A prepared transaction's
 * events are lost, because extensions get no callback at COMMIT PREPARED.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/guc.h"
#include "base/utf8.h"
#include "jobs/attempts.h"
#include "jobs/event_buffer.h"
#include "transaction/deferred_list.h"
#include "transaction/wake.h"

/*
 * Maximum number of events stored per transaction. Further events are only counted, in one overflow
 * record per queue. If we run out of overflow records too, the remaining queues share the last one.
 */
#define MAX_XACT_EVENTS 4096
#define MAX_OVERFLOW_RECORDS 16
/* How long readers wait for a reserved entry to be published */
#define STALL_TIMEOUT_USECS USECS_PER_SEC
/* Maximum number of our database's events to scan before releasing event_lock */
#define MAX_EVENTS_PER_SCAN 1024

typedef struct DeferredEvent
{
	SubTransactionId subid;
	EventRecord record;
} DeferredEvent;

static DeferredList deferred_events = {NULL, sizeof(DeferredEvent), 0, 0};
static int nreserved = 0;             /* number of ring entries we have reserved */
static uint64 first_reserved_seq = 0; /* global_seq of the first reserved entry */
static DbSlot *events_db = NULL;

#define DEFERRED_EVENT(i) (&((DeferredEvent *) deferred_events.items)[i])
#define RING_ENTRY(place) (&jobq_event_ring[(place) % jobq_event_buffer])

/* Return the per-transaction event limit, which is at most half the ring. */
static int
max_xact_events(void)
{
	return Min(MAX_XACT_EVENTS, jobq_event_buffer / 2);
}

/*
 * Copy a text value into a buffer, truncating at a character boundary if necessary. Returns the
 * number of bytes copied.
 */
static int
copy_truncated_text(char *dest, int capacity, const text *src)
{
	int bytes;

	if (src == NULL)
		return 0;
	bytes = utf8_clip(VARDATA_ANY(src), VARSIZE_ANY_EXHDR(src), capacity);
	memcpy(dest, VARDATA_ANY(src), bytes);
	return bytes;
}

static void
init_record(EventRecord *record, QueueInfo *queue, EventKind kind)
{
	record->db_oid = MyDatabaseId;
	record->queue_id = queue->id;
	record->queue_slot_index = queue->slot ? queue->slot - jobq_queues : -1;
	record->kind = kind;
	record->attempt = record->max_attempts = -1;
	record->delay_usecs = EVENT_NO_DELAY;
	record->duration_usecs = EVENT_NO_DURATION;
	record->count = -1;
}

/* Count an event that was dropped because the transaction reached its limit. */
static void
count_lost_event(QueueInfo *queue)
{
	int limit = max_xact_events();
	EventRecord *record = NULL;

	for (int i = limit; i < deferred_events.nitems; i++)
		if (DEFERRED_EVENT(i)->record.queue_id == queue->id ||
			i == limit + MAX_OVERFLOW_RECORDS - 1)
			record = &DEFERRED_EVENT(i)->record;
	if (record == NULL)
	{
		DeferredEvent *event = deferred_list_append(&deferred_events);

		event->subid = GetCurrentSubTransactionId();
		record = &event->record;
		init_record(record, queue, EVENT_LOST);
		record->count = 0;
	}
	record->count++;
}

/* Append an event to the transaction's list. Returns NULL if the list is full. */
static EventRecord *
add_deferred_event(QueueInfo *queue, EventKind kind)
{
	DeferredEvent *event;

	events_db = installation_db_slot();
	if (deferred_events.nitems >= max_xact_events())
	{
		count_lost_event(queue);
		return NULL;
	}
	event = deferred_list_append(&deferred_events);
	event->subid = GetCurrentSubTransactionId();
	init_record(&event->record, queue, kind);
	return &event->record;
}

static const text *
get_text_column(TupleTableSlot *job, int attnum)
{
	bool isnull;
	Datum datum = slot_datum(job, attnum, &isnull);

	return isnull ? NULL : DatumGetTextPP(datum);
}

/* Record a job event. See event_emit_job() and event_emit_attempt_end() for the arguments. */
void
event_record_job(QueueInfo *queue, EventKind kind, TupleTableSlot *job, int32 attempt, int64 delay,
				 int64 duration, const text *error, const Jsonb *result)
{
	EventRecord *record = add_deferred_event(queue, kind);

	if (record == NULL)
		return;
	record->job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	record->attempt = attempt;
	record->max_attempts = attempts_effective_max(queue, job, attempt);
	record->delay_usecs = delay;
	record->duration_usecs = duration;
	record->name_bytes = copy_truncated_text(record->name, sizeof(record->name),
											 get_text_column(job, Anum_job_name));
	record->group_key_bytes = copy_truncated_text(record->group_key, sizeof(record->group_key),
												  get_text_column(job, Anum_job_group_key));
	record->error_bytes = copy_truncated_text(record->error, sizeof(record->error), error);
	/* Subscribers would take a missing result for null, so say that there is one. */
	if (result && VARSIZE(result) > sizeof(record->result))
		result = DatumGetJsonbP(DirectFunctionCall1(
			jsonb_in, CStringGetDatum("{\"jobq_omitted\": \"the result is over 1 kB\"}")));
	if (result)
	{
		record->result_bytes = VARSIZE(result);
		memcpy(record->result, result, record->result_bytes);
	}
}

/* Record a group event. See event_emit_group() for the arguments. */
void
event_record_group(QueueInfo *queue, EventKind kind, const text *key, int64 dead_job)
{
	EventRecord *record = add_deferred_event(queue, kind);

	if (record == NULL)
		return;
	record->job_id = dead_job;
	record->group_key_bytes =
		copy_truncated_text(record->group_key, sizeof(record->group_key), key);
}

/* Append a record to the ring. The caller must hold event_lock exclusively. */
static void
ring_append(DbSlot *db, EventRecord *record, EventState state, TimestampTz now)
{
	EventRecord *old = RING_ENTRY(jobq_shared->next_event_seq);

	Assert(LWLockHeldByMeInMode(&jobq_shared->event_lock, LW_EXCLUSIVE));

	if (old->db_oid != InvalidOid && old->state == EVENT_PUBLISHED && old->queue_slot_index >= 0 &&
		jobq_queues[old->queue_slot_index].queue_id == old->queue_id &&
		jobq_queues[old->queue_slot_index].db_oid == old->db_oid)
		jobq_queues[old->queue_slot_index].last_evicted_event = old->position;
	record->global_seq = jobq_shared->next_event_seq++;
	record->position = db->next_event_pos++;
	record->at = now;
	record->state = state;
	*old = *record;
}

/* Publish a nontransactional event immediately. */
void
event_publish_now(DbSlot *db, QueueInfo *queue, EventKind kind, int64 count)
{
	EventRecord record;

	memset(&record, 0, sizeof(record));
	init_record(&record, queue, kind);
	record.count = count;
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	ring_append(db, &record, EVENT_PUBLISHED, GetCurrentTimestamp());
	LWLockRelease(&jobq_shared->event_lock);
	shmem_request_task(db, TASK_SEND_EVENTS, DT_NOBEGIN);
}

/* Reserve ring entries for this transaction's events at pre-commit. */
void
event_precommit(void)
{
	TimestampTz now;

	if (deferred_events.nitems == 0)
		return;
	now = GetCurrentTimestamp();
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	first_reserved_seq = jobq_shared->next_event_seq;
	for (int i = 0; i < deferred_events.nitems; i++)
		ring_append(events_db, &DEFERRED_EVENT(i)->record, EVENT_RESERVED, now);
	LWLockRelease(&jobq_shared->event_lock);
	nreserved = deferred_events.nitems;
}

/*
 * Publish our reserved entries on commit, or discard them on abort. If a reservation has timed out
 * or been overwritten, a committed event is appended again.
 */
static void
publish_or_discard_events(bool committed)
{
	TimestampTz now = GetCurrentTimestamp();

	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	for (int i = 0; i < deferred_events.nitems; i++)
	{
		EventRecord *record = i < nreserved ? RING_ENTRY(first_reserved_seq + i) : NULL;

		if (record && record->global_seq == first_reserved_seq + i &&
			record->state == EVENT_RESERVED)
			record->state = committed ? EVENT_PUBLISHED : EVENT_DISCARDED;
		else if (committed)
			ring_append(events_db, &DEFERRED_EVENT(i)->record, EVENT_PUBLISHED, now);
	}
	LWLockRelease(&jobq_shared->event_lock);
	shmem_request_task(events_db, TASK_SEND_EVENTS, DT_NOBEGIN);
}

static void
reset_deferred_events(void)
{
	deferred_events.nitems = 0;
	nreserved = 0;
	/* Events are large and few transactions have this many, so don't keep the array around. */
	if (deferred_events.capacity > 128)
	{
		pfree(deferred_events.items);
		deferred_events.items = NULL;
		deferred_events.capacity = 0;
	}
}

/* Publish this transaction's events on commit, or discard them on abort. Cannot fail. */
void
event_at_xact_end(bool committed)
{
	if (committed ? deferred_events.nitems > 0 : nreserved > 0)
		publish_or_discard_events(committed);
	reset_deferred_events();
}

void
event_at_subxact_end(SubTransactionId subid, SubTransactionId parent, bool committed)
{
	deferred_list_at_subxact_end(&deferred_events, subid, parent, committed);
}

/*
 * Find where in the ring to start a forward scan for the event at "position". Returns the
 * global_seq of that event or an earlier one. The caller must hold event_lock.
 */
static uint64
find_scan_start(const EventReader *reader, uint64 position)
{
	uint64 next = jobq_shared->next_event_seq;
	uint64 oldest = next > jobq_event_buffer ? next - jobq_event_buffer : 0;
	/* For the initial guess, assume that no other database's events are interleaved. */
	uint64 behind = reader->db->next_event_pos - position;
	uint64 global_seq = next - oldest > behind ? next - behind : oldest;

	Assert(LWLockHeldByMe(&jobq_shared->event_lock));

	while (global_seq > oldest && !(RING_ENTRY(global_seq)->db_oid == MyDatabaseId &&
									RING_ENTRY(global_seq)->position <= position))
		global_seq--;
	return global_seq;
}

/* Tell the reader that it has missed the events in [first, position). */
static void
record_missed_events(EventReader *reader, uint64 first, uint64 position)
{
	if (position == first)
		return;
	/* Nothing was missed if none of the overwritten events were for the reader's queue. */
	if (reader->slot && reader->slot->queue_id == reader->queue_id &&
		reader->slot->last_evicted_event < first)
		return;
	reader->events_lost = true;
	reader->lost_count = position - first;
}

/* Discard a reserved entry whose transaction is taking too long to commit. */
static void
cancel_reservation(uint64 global_seq)
{
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	if (RING_ENTRY(global_seq)->global_seq == global_seq &&
		RING_ENTRY(global_seq)->state == EVENT_RESERVED)
		RING_ENTRY(global_seq)->state = EVENT_DISCARDED;
	LWLockRelease(&jobq_shared->event_lock);
}

/*
 * Has this entry been reserved for too long? A large backward clock jump also counts as a timeout.
 */
static bool
reservation_timed_out(const EventRecord *record)
{
	TimestampTz now = GetCurrentTimestamp();

	return now - record->at > STALL_TIMEOUT_USECS || record->at - now > STALL_TIMEOUT_USECS;
}

/*
 * Read up to "max" events into "records", and return the number read. The reader advances past
 * these events and any that its queue filter skipped. Call again if reader->has_more is set on
 * return.
 */
int
event_read(EventReader *reader, EventRecord *records, int max)
{
	DbSlot *db = reader->db;
	bool gap_checked = reader->last_position == 0; /* a new reader can't have missed events */
	bool timed_out = false;
	uint64 position;
	uint64 global_seq;
	uint64 end;
	int nscanned = 0;
	int n = 0;

	reader->events_lost = reader->stalled = reader->has_more = false;
	LWLockAcquire(&jobq_shared->event_lock, LW_SHARED);
	if (!gap_checked && (reader->last_position + 1 < db->first_event_pos ||
						 reader->last_position >= db->next_event_pos))
	{
		/* The reader's position predates the last server start. */
		reader->events_lost = gap_checked = true;
		reader->lost_count = -1;
		reader->last_position = 0;
	}
	position = gap_checked ? db->first_event_pos : reader->last_position + 1;
	reader->first_available = db->next_event_pos;
	end = jobq_shared->next_event_seq;
	global_seq = position < db->next_event_pos ? find_scan_start(reader, position) : end;
	for (; global_seq < end; global_seq++)
	{
		EventRecord *record = RING_ENTRY(global_seq);

		if (record->db_oid != MyDatabaseId || record->position < position)
			continue;
		if (reader->first_available > record->position)
			reader->first_available = record->position;
		if (!gap_checked)
			record_missed_events(reader, position, record->position);
		gap_checked = true;
		reader->stalled = record->state == EVENT_RESERVED;
		timed_out = reader->stalled && reservation_timed_out(record);
		reader->has_more = n == max || ++nscanned > MAX_EVENTS_PER_SCAN || timed_out;
		if (reader->stalled || reader->has_more)
			break;
		reader->last_position = record->position;
		if (record->state == EVENT_PUBLISHED &&
			(reader->queue_id == 0 || record->queue_id == reader->queue_id))
			records[n++] = *record;
	}
	if (!gap_checked && position < db->next_event_pos)
		record_missed_events(reader, position, db->next_event_pos);
	if (!gap_checked || reader->events_lost)
		reader->last_position = Max(reader->last_position, reader->first_available - 1);
	LWLockRelease(&jobq_shared->event_lock);
	if (timed_out)
	{
		cancel_reservation(global_seq);
		reader->stalled = false;
	}
	return n;
}
