/*-------------------------------------------------------------------------
 *
 * store_group.c
 *		Access to groups and their backlogs, blocked tickets, settings and rate limits.
 *
 * Some of these rows are replaced frequently, for example when a job returns to the backlog or a
 * group alternates between idle and busy. Vacuum cannot remove the dead tuples while an old
 * snapshot exists. The indexes are therefore ordered so that lookups can start at the newest entry
 * and stop as soon as the answer is known.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/executor.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_group.h"

/*
 * Fill an empty insert slot with a backlog row. The slot points into *row, which must remain valid
 * until the insert. version must be a fresh number from id_allocate().
 */
void
store_backlog_fill(TupleTableSlot *slot, const BacklogRow *row, int64 version)
{
	slot_set(slot, Anum_group_backlog_group_id, Int64GetDatum(row->group_id));
	slot_set(slot, Anum_group_backlog_group_seq, Int64GetDatum(row->group_seq));
	slot_set(slot, Anum_group_backlog_version, Int64GetDatum(version));
	slot_set(slot, Anum_group_backlog_job_id, Int64GetDatum(row->job_id));
	slot_set(slot, Anum_group_backlog_attempt, Int32GetDatum(row->attempt));
	slot_set(slot, Anum_group_backlog_priority, Int16GetDatum(row->priority));
	slot_set(slot, Anum_group_backlog_job_tid, PointerGetDatum(&row->job_tid));
	if (row->since != 0)
		slot_set(slot, Anum_group_backlog_since, TimestampTzGetDatum(row->since));
	if (row->crashes != 0)
		slot_set(slot, Anum_group_backlog_crashes, Int32GetDatum(row->crashes));
	if (row->not_before != 0)
		slot_set(slot, Anum_group_backlog_not_before, TimestampTzGetDatum(row->not_before));
	if (row->suspended)
		slot_set(slot, Anum_group_backlog_suspended, BoolGetDatum(true));
	if (row->timeout != 0)
		slot_set(slot, Anum_group_backlog_timeout, Int64GetDatum(row->timeout));
}

/* Build a backlog row for a ready job, leaving group_id and group_seq unset. */
BacklogRow
store_backlog_make_row(TupleTableSlot *job, int32 attempt, TimestampTz since)
{
	bool no_timeout;
	Datum timeout = slot_datum(job, Anum_job_timeout, &no_timeout);
	BacklogRow row = {.job_id = DatumGetInt64(slot_value(job, Anum_job_id)),
					  .attempt = attempt,
					  .priority = DatumGetInt16(slot_value(job, Anum_job_priority)),
					  .job_tid = job->tts_tid,
					  .crashes = slot_int32_or_zero(job, Anum_job_crashes),
					  .since = since};

	if (!no_timeout)
		row.timeout =
			interval_to_usecs(DatumGetIntervalP(timeout), "timeout", PG_INT64_MIN, PG_INT64_MAX);
	return row;
}

/* Return a bigint or timestamp column of a fully deformed slot, treating NULL as 0. */
static inline int64
int64_or_zero(TupleTableSlot *slot, int attnum)
{
	return slot->tts_isnull[attnum - 1] ? 0 : DatumGetInt64(slot->tts_values[attnum - 1]);
}

void
store_backlog_read(TupleTableSlot *slot, BacklogRow *row)
{
	slot_getallattrs(slot);
	row->since = int64_or_zero(slot, Anum_group_backlog_since);
	row->not_before = int64_or_zero(slot, Anum_group_backlog_not_before);
	row->suspended = !slot->tts_isnull[Anum_group_backlog_suspended - 1];
	row->timeout = int64_or_zero(slot, Anum_group_backlog_timeout);
	row->tid = slot->tts_tid;
	row->group_id = DatumGetInt64(slot_value(slot, Anum_group_backlog_group_id));
	row->group_seq = DatumGetInt64(slot_value(slot, Anum_group_backlog_group_seq));
	row->job_id = DatumGetInt64(slot_value(slot, Anum_group_backlog_job_id));
	row->attempt = DatumGetInt32(slot_value(slot, Anum_group_backlog_attempt));
	row->priority = DatumGetInt16(slot_value(slot, Anum_group_backlog_priority));
	row->job_tid = *(ItemPointer) DatumGetPointer(slot_value(slot, Anum_group_backlog_job_tid));
	row->crashes = slot_int32_or_zero(slot, Anum_group_backlog_crashes);
}

/*
 * Begin an ordered scan of a group's backlog, starting at from_group_seq. If from_group_seq encodes
 * a priority (see group_seq_make()), scan only that priority, to avoid reading the next one's dead
 * index entries.
 */
void
store_backlog_scan(StoreScan *scan, StoreTable *backlog, Snapshot snapshot, int64 group_id,
				   int64 from_group_seq)
{
	ScanKeyData keys[3];
	int n = 2;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(group_id));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(from_group_seq));
	if (from_group_seq >= GROUP_SEQ_ID_RANGE)
		ScanKeyInit(&keys[n++], 2, BTLessEqualStrategyNumber, F_INT8LE,
					Int64GetDatum(from_group_seq | (GROUP_SEQ_ID_RANGE - 1)));
	store_scan_begin(scan, backlog, INDEX_GROUP_BACKLOG_ORDER, snapshot, keys, n);
}

/* Find the first job in a group's backlog. Returns false if the backlog is empty. */
bool
store_backlog_head(StoreTable *backlog, Snapshot snapshot, int64 group_id, int64 from_group_seq,
				   BacklogRow *row)
{
	StoreScan scan;
	bool found;

	store_backlog_scan(&scan, backlog, snapshot, group_id, from_group_seq);
	found = store_scan_next(&scan);
	if (found)
		store_backlog_read(scan.slot, row);
	store_scan_end(&scan);
	return found;
}

/* Find a job's backlog row. Returns false if there is none. */
bool
store_backlog_find_job(StoreTable *backlog, Snapshot snapshot, int64 job_id, BacklogRow *row)
{
	StoreScan scan;
	bool found;

	store_scan_by_id(&scan, backlog, INDEX_GROUP_BACKLOG_JOB, snapshot, job_id);
	found = store_scan_next(&scan);
	if (found)
		store_backlog_read(scan.slot, row);
	store_scan_end(&scan);
	return found;
}

void
store_blocked_group_insert(StoreTable *blocked_group, const BlockedGroup *row)
{
	TupleTableSlot *slot = store_insert_slot(blocked_group, 0);

	slot_set(slot, Anum_blocked_group_group_id, Int64GetDatum(row->group_id));
	slot_set(slot, Anum_blocked_group_queue_id, Int32GetDatum(row->queue_id));
	slot_set(slot, Anum_blocked_group_priority, Int16GetDatum(row->priority));
	slot_set(slot, Anum_blocked_group_reason,
			 CStringGetTextDatum(row->blocked_by_dead_job ? "blocked" : "paused"));
	slot_set(slot, Anum_blocked_group_since, TimestampTzGetDatum(row->since));
	slot_set(slot, Anum_blocked_group_from_group_seq, Int64GetDatum(row->from_group_seq));
	if (row->blocked_by_dead_job)
	{
		slot_set(slot, Anum_blocked_group_dead_job, Int64GetDatum(row->dead_job));
		slot_set(slot, Anum_blocked_group_dead_group_seq, Int64GetDatum(row->dead_group_seq));
	}
	store_insert(blocked_group, &slot, 1);
}

/* Find the ticket of a blocked group. Returns false if the group is not blocked. */
bool
store_blocked_group_find(StoreTable *blocked_group, Snapshot snapshot, int64 group_id,
						 BlockedGroup *row)
{
	StoreScan scan;
	bool isnull;
	bool found;

	store_scan_by_id(&scan, blocked_group, INDEX_BLOCKED_GROUP_PKEY, snapshot, group_id);
	found = store_scan_next(&scan);
	if (found)
	{
		slot_getallattrs(scan.slot);
		row->tid = scan.slot->tts_tid;
		row->group_id = group_id;
		row->queue_id = DatumGetInt32(slot_value(scan.slot, Anum_blocked_group_queue_id));
		row->priority = DatumGetInt16(slot_value(scan.slot, Anum_blocked_group_priority));
		row->blocked_by_dead_job =
			strcmp(TextDatumGetCString(slot_value(scan.slot, Anum_blocked_group_reason)),
				   "blocked") == 0;
		row->since = DatumGetTimestampTz(slot_value(scan.slot, Anum_blocked_group_since));
		row->from_group_seq =
			DatumGetInt64(slot_value(scan.slot, Anum_blocked_group_from_group_seq));
		row->dead_job = DatumGetInt64(slot_datum(scan.slot, Anum_blocked_group_dead_job, &isnull));
		row->dead_group_seq =
			DatumGetInt64(slot_datum(scan.slot, Anum_blocked_group_dead_group_seq, &isnull));
	}
	store_scan_end(&scan);
	return found;
}

/*
 * Look up a group by key. Returns false if it has no row.
 *
 * A group gets a new row only after its old one is deleted. We can therefore stop at the newest
 * entry whose insertion committed: if that tuple has been deleted, so have all the older ones.
 */
bool
store_group_find(StoreTable *job_group, Snapshot snapshot, int32 queue_id, const text *key,
				 int64 *id, ItemPointer tid)
{
	ScanKeyData keys[2];
	StoreEntryScan scan;
	bool visible = false;

	store_init_queue_scan_keys(keys, queue_id, key);
	store_entry_scan_begin(&scan, job_group, INDEX_JOB_GROUP_KEY, snapshot, keys, 2);
	while (!visible && store_entry_scan_prev(&scan, &visible))
	{
		if (visible)
		{
			*id = DatumGetInt64(slot_value(scan.slot, Anum_job_group_id));
			*tid = scan.slot->tts_tid;
		}
		else if (store_entry_xmin_committed(&scan))
			break;
	}
	store_entry_scan_end(&scan);
	return visible;
}

/*
 * Return a copy of the group's key in the current memory context, or NULL if there is no such
 * group.
 */
text *
store_group_get_key(StoreTable *job_group, Snapshot snapshot, int64 id)
{
	StoreScan scan;
	text *result = NULL;

	store_scan_by_id(&scan, job_group, INDEX_JOB_GROUP_PKEY, snapshot, id);
	if (store_scan_next(&scan))
		result = DatumGetTextPCopy(slot_value(scan.slot, Anum_job_group_group_key));
	store_scan_end(&scan);
	return result;
}

/* Return a group's queue ID, or 0 if there is no such group. */
int32
store_group_get_queue_id(StoreTable *job_group, Snapshot snapshot, int64 id)
{
	StoreScan scan;
	int32 result = 0;

	store_scan_by_id(&scan, job_group, INDEX_JOB_GROUP_PKEY, snapshot, id);
	if (store_scan_next(&scan))
		result = DatumGetInt32(slot_value(scan.slot, Anum_job_group_queue_id));
	store_scan_end(&scan);
	return result;
}

/* Insert a group's row and return its TID. */
ItemPointerData
store_group_insert(StoreTable *job_group, int64 id, int32 queue_id, const text *key)
{
	TupleTableSlot *slot = store_insert_slot(job_group, 0);

	slot_set(slot, Anum_job_group_id, Int64GetDatum(id));
	slot_set(slot, Anum_job_group_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_job_group_group_key, PointerGetDatum(key));
	store_insert(job_group, &slot, 1);
	return slot->tts_tid;
}

/*
 * Look up a group's custom settings, returning false if it has none. On success, *slot is a new
 * slot that the caller must drop.
 */
bool
store_group_setting_find(StoreTable *t, Snapshot snapshot, int32 queue_id, const text *key,
						 TupleTableSlot **slot)
{
	ScanKeyData keys[2];
	StoreScan scan;
	bool found;

	store_init_queue_scan_keys(keys, queue_id, key);
	store_scan_begin(&scan, t, INDEX_GROUP_SETTING_PKEY, snapshot, keys, 2);
	found = store_scan_next(&scan);
	if (found)
	{
		*slot = MakeSingleTupleTableSlot(RelationGetDescr(t->rel), &TTSOpsVirtual);
		ExecCopySlot(*slot, scan.slot);
	}
	store_scan_end(&scan);
	return found;
}

/*
 * Look up when a group's rate limit next allows a job to start. Returns false if no time is
 * recorded.
 */
bool
store_group_rate_find(StoreTable *t, Snapshot snapshot, int32 queue_id, const text *key,
					  GroupRate *row)
{
	ScanKeyData keys[2];
	StoreEntryScan scan;
	bool visible = false;

	store_init_queue_scan_keys(keys, queue_id, key);
	store_entry_scan_begin(&scan, t, INDEX_GROUP_RATE_KEY, snapshot, keys, 2);
	while (!visible && store_entry_scan_prev(&scan, &visible))
	{
		if (visible)
		{
			row->next_at = DatumGetTimestampTz(slot_value(scan.slot, Anum_group_rate_next_at));
			row->cost = slot_job_cost(scan.slot, Anum_group_rate_cost);
			row->tid = scan.slot->tts_tid;
		}
		else if (DatumGetTimestampTz(store_entry_get_key(&scan, 3)) <= clock_now() &&
				 store_entry_xmin_committed(&scan))
			/*
			 * All remaining entries are in the past too, so none can limit the group. We can't stop
			 * at a deleted entry in the future, because alter_group() may have replaced it with an
			 * earlier time.
			 */
			break;
	}
	store_entry_scan_end(&scan);
	return visible;
}

void
store_group_rate_insert(StoreTable *t, int32 queue_id, const text *key, TimestampTz next_at,
						int32 cost)
{
	TupleTableSlot *slot = store_insert_slot(t, 0);

	slot_set(slot, Anum_group_rate_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_group_rate_group_key, PointerGetDatum(key));
	slot_set(slot, Anum_group_rate_next_at, TimestampTzGetDatum(next_at));
	if (cost != 1)
		slot_set(slot, Anum_group_rate_cost, Int32GetDatum(cost));
	store_insert(t, &slot, 1);
}

/* Return when the group's last cool-down expires, or 0 if none is in effect. */
TimestampTz
store_group_cool_down_until(StoreTable *t, Snapshot snapshot, int32 queue_id, const text *key)
{
	TimestampTz until = 0;
	ScanKeyData keys[3];
	StoreScan scan;

	store_init_queue_scan_keys(keys, queue_id, key);
	ScanKeyInit(&keys[2], 3, BTGreaterStrategyNumber, F_TIMESTAMPTZ_GT,
				TimestampTzGetDatum(clock_now()));
	store_scan_begin(&scan, t, INDEX_COOL_DOWN_KEY, snapshot, keys, lengthof(keys));
	if (store_scan_prev(&scan))
		until = DatumGetTimestampTz(slot_value(scan.slot, Anum_cool_down_until));
	store_scan_end(&scan);
	return until;
}
