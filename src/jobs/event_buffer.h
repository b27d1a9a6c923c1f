/*-------------------------------------------------------------------------
 *
 * event_buffer.h
 *		Job and group lifecycle events.
 *
 * Events are collected during a transaction, and become visible to other sessions when it commits.
 * If a queue has events disabled, the only overhead is a flag check.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_EVENT_BUFFER_H
#define JOBQ_EVENT_BUFFER_H

#include "utils/jsonb.h"

#include "base/event_kind.h"
#include "cache/queue_cache.h"
#include "store/store.h"

/* Does the queue record events of this kind? */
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
 * Emit a job event, if enabled for the queue. "delay" is the number of microseconds until the job
 * can be claimed, or EVENT_NO_DELAY.
 */
static inline void
event_emit_job(QueueInfo *queue, EventKind kind, TupleTableSlot *job, int32 attempt, int64 delay,
			   const text *error)
{
	if (event_is_enabled(queue, kind))
		event_record_job(queue, kind, job, attempt, delay, EVENT_NO_DURATION, error, NULL);
}

/*
 * Emit an event for a finished attempt, if enabled for the queue. "duration" is the run time in
 * microseconds, or EVENT_NO_DURATION. A note replaces a result that doesn't fit in the record.
 */
static inline void
event_emit_attempt_end(QueueInfo *queue, EventKind kind, TupleTableSlot *job, int32 attempt,
					   int64 duration, const text *error, const Jsonb *result)
{
	if (event_is_enabled(queue, kind))
		event_record_job(queue, kind, job, attempt, EVENT_NO_DELAY, duration, error, result);
}

/* Emit a group event, if enabled for the queue. dead_job is the job blocking the group, or 0. */
static inline void
event_emit_group(QueueInfo *queue, EventKind kind, const text *key, int64 dead_job)
{
	if (event_is_enabled(queue, kind))
		event_record_group(queue, kind, key, dead_job);
}

/* Cursor for reading this database's events with event_read() */
typedef struct EventReader
{
	DbSlot *db;
	uint64 last_position; /* last event seen, or 0 to start at the oldest */
	int32 queue_id;       /* queue to filter on, or 0 for all queues */
	QueueSlot *slot;      /* that queue's shared memory slot, or NULL */
	/* Output fields, set by each call to event_read() */
	bool events_lost;       /* were events missed before the first one returned? */
	int64 lost_count;       /* upper bound on the number missed, or -1 if unknown */
	uint64 first_available; /* position of the first event after the gap */
	bool stalled;           /* the next event belongs to a transaction that is still committing */
	bool has_more;          /* there are more events, so call event_read() again */
} EventReader;

extern int event_read(EventReader *reader, EventRecord *records, int max);
extern void event_precommit(void);
extern void event_at_xact_end(bool committed);
extern void event_at_subxact_end(SubTransactionId subid, SubTransactionId parent, bool committed);

#endif
