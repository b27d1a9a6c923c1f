/* store_group.h: groups and their backlogs, blocked tickets, settings and rate limits */
#ifndef JOBQ_STORE_GROUP_H
#define JOBQ_STORE_GROUP_H

#include "base/counters.h"
#include "store/store.h"

/*
 * In a parallel group, group_seq holds the job's priority in the high bits and an ID in the low
 * bits. The index therefore sorts the backlog by priority and then by commit order. Such a value is
 * greater than any ID.
 */
#define GROUP_SEQ_ID_RANGE (INT64CONST(1) << 45)

static inline int64
group_seq_make(int16 priority, int64 id)
{
	return (priority - PG_INT16_MIN + 1) * GROUP_SEQ_ID_RANGE + id % GROUP_SEQ_ID_RANGE;
}

/*
 * Return true if group_seq was assigned earlier than "bound", which is a number from the ID
 * sequence. Always true if bound is PG_INT64_MAX. We ignore the high bits, which hold the priority
 * in group_seq and the shard number in bound.
 */
static inline bool
group_seq_is_before(int64 group_seq, int64 bound)
{
	return group_seq % GROUP_SEQ_ID_RANGE < bound % GROUP_SEQ_ID_RANGE;
}

static inline int
group_seq_priority(int64 group_seq)
{
	return (int) (group_seq / GROUP_SEQ_ID_RANGE) + PG_INT16_MIN - 1;
}

/* Do two group_seq values in a parallel group have the same priority? */
static inline bool
group_seq_same_priority(int64 a, int64 b)
{
	return a / GROUP_SEQ_ID_RANGE == b / GROUP_SEQ_ID_RANGE;
}

/* A job waiting in its group's backlog. */
typedef struct BacklogRow
{
	ItemPointerData tid;
	int64 group_id;
	int64 group_seq;
	int64 job_id;
	int32 attempt; /* attempts used so far */
	int16 priority;
	ItemPointerData job_tid; /* probable TID of the job's row */
	int32 crashes;           /* copied from the job's row */
	/*
	 * When the job became ready within its group, or 0 if it has been ready since it was created.
	 */
	TimestampTz since;
	TimestampTz not_before; /* due time if delayed or suspended, or 0 if ready */
	bool suspended;
	int64 timeout; /* job's timeout in microseconds, or 0 to use the queue's */
} BacklogRow;

/* Return the queue counter that a backlog row's job counts toward. */
static inline JobqCounter
backlog_counter(const BacklogRow *row)
{
	if (row->not_before == 0)
		return COUNT_READY;
	return row->suspended ? COUNT_SUSPENDED : COUNT_DELAYED;
}

/* The ticket of a blocked or paused group, which workers cannot claim. */
typedef struct BlockedGroup
{
	ItemPointerData tid;
	int64 group_id;
	int32 queue_id;
	int16 priority;
	bool blocked_by_dead_job; /* if false, the group is paused */
	TimestampTz since;
	int64 from_group_seq;
	/* These two are valid only if blocked_by_dead_job is set. */
	int64 dead_job;
	int64 dead_group_seq;
} BlockedGroup;

/* The earliest time at which a group's rate limit lets another job start. */
typedef struct GroupRate
{
	ItemPointerData tid;
	TimestampTz next_at;
	int32 cost; /* cost of the most recently started job */
} GroupRate;

extern void store_backlog_fill(TupleTableSlot *slot, const BacklogRow *row, int64 version);
extern BacklogRow store_backlog_make_row(TupleTableSlot *job, int32 attempt, TimestampTz since);
extern void store_backlog_read(TupleTableSlot *slot, BacklogRow *row);
extern void store_backlog_scan(StoreScan *scan, StoreTable *backlog, Snapshot snapshot,
							   int64 group_id, int64 from_group_seq);
extern bool store_backlog_head(StoreTable *backlog, Snapshot snapshot, int64 group_id,
							   int64 from_group_seq, BacklogRow *row);
extern bool store_backlog_find_job(StoreTable *backlog, Snapshot snapshot, int64 job_id,
								   BacklogRow *row);
extern void store_blocked_group_insert(StoreTable *blocked_group, const BlockedGroup *row);
extern bool store_blocked_group_find(StoreTable *blocked_group, Snapshot snapshot, int64 group_id,
									 BlockedGroup *row);
extern bool store_group_find(StoreTable *job_group, Snapshot snapshot, int32 queue_id,
							 const text *key, int64 *id, ItemPointer tid);
extern text *store_group_get_key(StoreTable *job_group, Snapshot snapshot, int64 id);
extern int32 store_group_get_queue_id(StoreTable *job_group, Snapshot snapshot, int64 id);
extern ItemPointerData store_group_insert(StoreTable *job_group, int64 id, int32 queue_id,
										  const text *key);
extern bool store_group_setting_find(StoreTable *t, Snapshot snapshot, int32 queue_id,
									 const text *key, TupleTableSlot **slot);
extern bool store_group_rate_find(StoreTable *t, Snapshot snapshot, int32 queue_id, const text *key,
								  GroupRate *row);
extern void store_group_rate_insert(StoreTable *t, int32 queue_id, const text *key,
									TimestampTz next_at, int32 cost);
extern TimestampTz store_group_cool_down_until(StoreTable *t, Snapshot snapshot, int32 queue_id,
											   const text *key);

#endif
