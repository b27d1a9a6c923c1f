/*-------------------------------------------------------------------------
 *
 * event_buffer.c
 *		The buffer of events: a ring in shared memory. Nothing in it is written to disk.
 *
 * A transaction notes its events in its own memory. Just before its commit, it reserves places for
 * them in the ring. After the commit, it publishes them. Readers stop at a reserved place. So if a
 * session sees a commit and then adds an event, this event comes after those of the commit. If the
 * places were taken after the commit, it could come before them.
 *
 * A commit can take long, for example if it waits for a standby. After a second, readers skip its
 * places, and the transaction writes its events again at the end of the ring.
 *
 * All memory is bounded. A full ring overwrites its oldest events, and a transaction with too many
 * events keeps the first ones. Readers learn how many events they have missed. The events of a
 * prepared transaction are lost, because the server calls no extension at COMMIT PREPARED.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/guc.h"
#include "base/utf8.h"
#include "jobs/attempts.h"
#include "jobs/event_buffer.h"
#include "transaction/note_list.h"
#include "transaction/wake.h"

/*
 * The most events that a transaction keeps. It only counts further ones, in up to 16 more notes:
 * one for each queue, and the last one for all remaining queues.
 */
#define MAX_NOTED 4096
#define MAX_LOST_NOTES 16
/* The longest time that readers wait for a commit, in microseconds. */
#define STALL USECS_PER_SEC
/* The most events of its database that a reader passes while it holds event_lock. */
#define READ_WALK 1024

typedef struct NotedEvent
{
	SubTransactionId subid;
	EventRecord record;
} NotedEvent;

static NoteList events = {NULL, sizeof(NotedEvent), 0, 0};
static int reserved = 0;          /* number of events that have places in the ring */
static uint64 reserved_place = 0; /* the first of these places */
static DbSlot *events_db = NULL;

#define EVENT(i) (&((NotedEvent *) events.items)[i])
#define RING(place) (&jobq_event_ring[(place) % jobq_event_buffer])

/* Returns the most events that a transaction keeps. They never fill more than half of the ring. */
static int
max_noted(void)
{
	return Min(MAX_NOTED, jobq_event_buffer / 2);
}

/*
 * Copies a text, and cuts it after a whole character if it is too long. Returns the number of
 * bytes.
 */
static int
copy_text(char *to, int capacity, const text *from)
{
	int bytes;

	if (from == NULL)
		return 0;
	bytes = utf8_clip(VARDATA_ANY(from), VARSIZE_ANY_EXHDR(from), capacity);
	memcpy(to, VARDATA_ANY(from), bytes);
	return bytes;
}

static void
init_record(EventRecord *record, QueueInfo *queue, EventKind kind)
{
	record->db_oid = MyDatabaseId;
	record->queue_id = queue->id;
	record->slot = queue->slot ? queue->slot - jobq_queues : -1;
	record->kind = kind;
	record->attempt = record->max_attempts = -1;
	record->delay = EVENT_NO_DELAY;
	record->duration = EVENT_NO_DURATION;
	record->count = -1;
}

/* Counts an event that the transaction does not keep. */
static void
count_lost(QueueInfo *queue)
{
	int limit = max_noted();
	EventRecord *record = NULL;

	for (int i = limit; i < events.n; i++)
		if (EVENT(i)->record.queue_id == queue->id || i == limit + MAX_LOST_NOTES - 1)
			record = &EVENT(i)->record;
	if (record == NULL)
	{
		NotedEvent *event = note_list_add(&events);

		event->subid = GetCurrentSubTransactionId();
		record = &event->record;
		init_record(record, queue, EVENT_LOST);
		record->count = 0;
	}
	record->count++;
}

/* Adds an event to the notes of this transaction. Returns NULL if it has too many already. */
static EventRecord *
note(QueueInfo *queue, EventKind kind)
{
	NotedEvent *event;

	events_db = installation_db();
	if (events.n >= max_noted())
	{
		count_lost(queue);
		return NULL;
	}
	event = note_list_add(&events);
	event->subid = GetCurrentSubTransactionId();
	init_record(&event->record, queue, kind);
	return &event->record;
}

static const text *
text_of(TupleTableSlot *job, int attnum)
{
	bool isnull;
	Datum datum = slot_datum(job, attnum, &isnull);

	return isnull ? NULL : DatumGetTextPP(datum);
}

/* Notes an event of a job. event_job() and event_job_end() describe the arguments. */
void
event_note_job(QueueInfo *queue, EventKind kind, TupleTableSlot *job, int32 attempt, int64 delay,
			   int64 duration, const text *error, const Jsonb *result)
{
	EventRecord *record = note(queue, kind);

	if (record == NULL)
		return;
	record->job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	record->attempt = attempt;
	record->max_attempts = attempts_last(queue, job, attempt);
	record->delay = delay;
	record->duration = duration;
	record->name_bytes = copy_text(record->name, sizeof(record->name), text_of(job, Anum_job_name));
	record->key_bytes =
		copy_text(record->key, sizeof(record->key), text_of(job, Anum_job_group_key));
	record->error_bytes = copy_text(record->error, sizeof(record->error), error);
	if (result && VARSIZE(result) <= sizeof(record->result))
	{
		record->result_bytes = VARSIZE(result);
		memcpy(record->result, result, record->result_bytes);
	}
}

/* Notes an event of a group. event_group() describes the arguments. */
void
event_note_group(QueueInfo *queue, EventKind kind, const text *key, int64 dead_job)
{
	EventRecord *record = note(queue, kind);

	if (record == NULL)
		return;
	record->job_id = dead_job;
	record->key_bytes = copy_text(record->key, sizeof(record->key), key);
}

/* Writes a record to the next place of the ring. The caller holds event_lock exclusively. */
static void
put(DbSlot *db, EventRecord *record, EventState state, TimestampTz now)
{
	EventRecord *old = RING(jobq_shared->event_next);

	Assert(LWLockHeldByMeInMode(&jobq_shared->event_lock, LW_EXCLUSIVE));

	if (old->db_oid != InvalidOid && old->state == EVENT_PUBLIC && old->slot >= 0 &&
		jobq_queues[old->slot].queue_id == old->queue_id &&
		jobq_queues[old->slot].db_oid == old->db_oid)
		jobq_queues[old->slot].event_gone = old->position;
	record->place = jobq_shared->event_next++;
	record->position = db->event_next++;
	record->at = now;
	record->state = state;
	*old = *record;
}

/* Publishes at once an event that belongs to no transaction. */
void
event_append(DbSlot *db, QueueInfo *queue, EventKind kind, int64 count)
{
	EventRecord record;

	memset(&record, 0, sizeof(record));
	init_record(&record, queue, kind);
	record.count = count;
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	put(db, &record, EVENT_PUBLIC, GetCurrentTimestamp());
	LWLockRelease(&jobq_shared->event_lock);
	shmem_tell_scheduler(db, TASK_SEND_EVENTS, DT_NOBEGIN);
}

/* Before a commit: reserves places in the ring for the events of this transaction. */
void
event_reserve(void)
{
	TimestampTz now;

	if (events.n == 0)
		return;
	now = GetCurrentTimestamp();
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	reserved_place = jobq_shared->event_next;
	for (int i = 0; i < events.n; i++)
		put(events_db, &EVENT(i)->record, EVENT_RESERVED, now);
	LWLockRelease(&jobq_shared->event_lock);
	reserved = events.n;
}

/*
 * Publishes the events of this transaction, or makes its reserved places void. If another
 * transaction has got a place meanwhile, its event gets a new one.
 */
static void
publish(bool committed)
{
	TimestampTz now = GetCurrentTimestamp();

	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	for (int i = 0; i < events.n; i++)
	{
		EventRecord *record = i < reserved ? RING(reserved_place + i) : NULL;

		if (record && record->place == reserved_place + i && record->state == EVENT_RESERVED)
			record->state = committed ? EVENT_PUBLIC : EVENT_VOID;
		else if (committed)
			put(events_db, &EVENT(i)->record, EVENT_PUBLIC, now);
	}
	LWLockRelease(&jobq_shared->event_lock);
	shmem_tell_scheduler(events_db, TASK_SEND_EVENTS, DT_NOBEGIN);
}

static void
forget_events(void)
{
	events.n = 0;
	reserved = 0;
	/* Few transactions have so many events, and an event is large. */
	if (events.capacity > 128)
	{
		pfree(events.items);
		events.items = NULL;
		events.capacity = 0;
	}
}

/* After a commit or an abort: publishes the events, or makes their places void. Cannot fail. */
void
event_end(bool committed)
{
	if (committed ? events.n > 0 : reserved > 0)
		publish(committed);
	forget_events();
}

void
event_end_subxact(SubTransactionId subid, SubTransactionId parent, bool committed)
{
	note_list_end_subxact(&events, subid, parent, committed);
}

/*
 * Returns a place in the ring that is not after the reader's next event, where the search for it
 * can begin. The caller holds event_lock.
 */
static uint64
find_place(const EventReader *r, uint64 position)
{
	uint64 next = jobq_shared->event_next;
	uint64 oldest = next > jobq_event_buffer ? next - jobq_event_buffer : 0;
	/* The distance from the end, if there were no events of other databases between. */
	uint64 behind = r->db->event_next - position;
	uint64 place = next - oldest > behind ? next - behind : oldest;

	Assert(LWLockHeldByMe(&jobq_shared->event_lock));

	while (place > oldest &&
		   !(RING(place)->db_oid == MyDatabaseId && RING(place)->position <= position))
		place--;
	return place;
}

/* Records in the reader that the events from first up to, but without, position are missing. */
static void
note_gap(EventReader *r, uint64 first, uint64 position)
{
	if (position == first)
		return;
	/* The reader misses nothing if none of these events was of its queue. */
	if (r->slot && r->slot->queue_id == r->queue_id && r->slot->event_gone < first)
		return;
	r->lost = true;
	r->lost_count = position - first;
}

/* Makes a reserved place void, because its commit takes too long. */
static void
make_void(uint64 place)
{
	LWLockAcquire(&jobq_shared->event_lock, LW_EXCLUSIVE);
	if (RING(place)->place == place && RING(place)->state == EVENT_RESERVED)
		RING(place)->state = EVENT_VOID;
	LWLockRelease(&jobq_shared->event_lock);
}

/*
 * Returns true if readers have waited too long for the commit of this event, or if the clock was
 * changed meanwhile.
 */
static bool
is_hung(const EventRecord *record)
{
	TimestampTz now = GetCurrentTimestamp();

	return now - record->at > STALL || record->at - now > STALL;
}

/*
 * Copies up to max of the next events into records, and returns their number. Moves the reader
 * behind them, and behind the events of other queues. If reader->more is set afterwards, call it
 * again.
 */
int
event_read(EventReader *r, EventRecord *records, int max)
{
	DbSlot *db = r->db;
	bool begun = r->after == 0; /* the reader can miss nothing before its first event */
	bool hung = false;
	uint64 position;
	uint64 place;
	uint64 end;
	int walked = 0;
	int n = 0;

	r->lost = r->stalled = r->more = false;
	LWLockAcquire(&jobq_shared->event_lock, LW_SHARED);
	if (!begun && (r->after + 1 < db->event_first || r->after >= db->event_next))
	{
		/* The position is from before the last start of the server. */
		r->lost = begun = true;
		r->lost_count = -1;
		r->after = 0;
	}
	position = begun ? db->event_first : r->after + 1;
	r->lost_before = db->event_next;
	end = jobq_shared->event_next;
	place = position < db->event_next ? find_place(r, position) : end;
	for (; place < end; place++)
	{
		EventRecord *record = RING(place);

		if (record->db_oid != MyDatabaseId || record->position < position)
			continue;
		if (r->lost_before > record->position)
			r->lost_before = record->position;
		if (!begun)
			note_gap(r, position, record->position);
		begun = true;
		r->stalled = record->state == EVENT_RESERVED;
		hung = r->stalled && is_hung(record);
		r->more = n == max || ++walked > READ_WALK || hung;
		if (r->stalled || r->more)
			break;
		r->after = record->position;
		if (record->state == EVENT_PUBLIC && (r->queue_id == 0 || record->queue_id == r->queue_id))
			records[n++] = *record;
	}
	if (!begun && position < db->event_next)
		note_gap(r, position, db->event_next);
	if (!begun || r->lost)
		r->after = Max(r->after, r->lost_before - 1);
	LWLockRelease(&jobq_shared->event_lock);
	if (hung)
	{
		make_void(place);
		r->stalled = false;
	}
	return n;
}
