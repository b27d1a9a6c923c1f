/*-------------------------------------------------------------------------
 *
 * event_buffer.h
 *		Events: messages about what happened to jobs and groups.
 *
 * A call notes the events of its transaction. They are in the buffer, for other sessions to read,
 * after the commit. If a queue records no events, a call only makes one comparison.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_EVENT_BUFFER_H
#define JOBQ_EVENT_BUFFER_H

#include "utils/jsonb.h"

#include "base/event_kind.h"
#include "cache/queue_cache.h"
#include "store/store.h"

/* Returns true if the queue records events of this kind. */
static inline bool
event_is_enabled(const QueueInfo *queue, EventKind kind)
{
	return unlikely((queue->events & (1u << kind)) != 0);
}

extern void event_record_job(QueueInfo *queue, EventKind kind, TupleTableSlot *job, int32 attempt,
							 int64 delay, int64 duration, const text *error, const Jsonb *result);
extern void event_record_group(QueueInfo *queue, EventKind kind, const text *key, int64 dead_job);
extern void event_publish_now(DbSlot *db, QueueInfo *queue, EventKind kind, int64 count);

#define EVENT_NO_DELAY INT64CONST(-1)
#define EVENT_NO_DURATION INT64CONST(-1)

/*
 * Notes an event of a job, if the queue records it. job is the row of the job. delay says in how
 * many microseconds a worker can take it, or is EVENT_NO_DELAY.
 */
static inline void
event_emit_job(QueueInfo *queue, EventKind kind, TupleTableSlot *job, int32 attempt, int64 delay,
			   const text *error)
{
	if (event_is_enabled(queue, kind))
		event_record_job(queue, kind, job, attempt, delay, EVENT_NO_DURATION, error, NULL);
}

/*
 * Notes the event of an attempt that has ended, if the queue records it. duration is how many
 * microseconds the attempt took, or EVENT_NO_DURATION. The event has the result only if it is
 * small.
 */
static inline void
event_emit_attempt_end(QueueInfo *queue, EventKind kind, TupleTableSlot *job, int32 attempt,
					   int64 duration, const text *error, const Jsonb *result)
{
	if (event_is_enabled(queue, kind))
		event_record_job(queue, kind, job, attempt, EVENT_NO_DELAY, duration, error, result);
}

/* Notes an event of a group, if the queue records it. dead_job is the job that blocks it, or 0. */
static inline void
event_emit_group(QueueInfo *queue, EventKind kind, const text *key, int64 dead_job)
{
	if (event_is_enabled(queue, kind))
		event_record_group(queue, kind, key, dead_job);
}

/* A position in the events of this database, from which event_read() continues. */
typedef struct EventReader
{
	DbSlot *db;
	uint64 last_position; /* position of the last event seen; 0: begin with the oldest one */
	int32 queue_id;       /* read only events of this queue; 0: of all queues */
	QueueSlot *slot;      /* the slot of that queue, or NULL */
	/* The rest is set by each event_read(). */
	bool events_lost;       /* events before the first one returned are missing */
	int64 lost_count;       /* at most so many are missing; -1: not known */
	uint64 first_available; /* position of the first event that is not missing */
	bool stalled;           /* the next event belongs to a transaction that is still committing */
	bool has_more;          /* there are more events, so call event_read() again */
} EventReader;

extern int event_read(EventReader *reader, EventRecord *records, int max);
extern void event_precommit(void);
extern void event_at_xact_end(bool committed);
extern void event_at_subxact_end(SubTransactionId subid, SubTransactionId parent, bool committed);

#endif
