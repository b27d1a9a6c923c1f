/*-------------------------------------------------------------------------
 *
 * store_group_use.c
 *		Access to jobq_internal.group_use.
 *
 * For each parallel group, this table stores its lease counters and its "heads", the positions at
 * which to start scanning its backlog for each priority.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"

#include "store/store_array.h"
#include "store/store_group_use.h"

/* Initialize *heads as empty, and return it. */
GroupHeads *
group_heads_init(GroupHeads *heads)
{
	heads->nheads = 0;
	heads->partial = false;
	return heads;
}

/* Keep only the first priority's scan position, and mark the list as partial. */
static void
truncate_to_first_head(GroupHeads *heads)
{
	heads->nheads = Min(heads->nheads, 1);
	heads->partial = true;
}

/* Adjust the scan positions in heads, so that a backlog scan will find a job at group_seq. */
void
group_heads_add(GroupHeads *heads, int64 group_seq)
{
	int i = 0;

	while (i < heads->nheads && heads->seqs[i] < group_seq &&
		   !group_seq_same_priority(heads->seqs[i], group_seq))
		i++;
	if (i < heads->nheads && group_seq_same_priority(heads->seqs[i], group_seq))
		heads->seqs[i] = Min(heads->seqs[i], group_seq);
	else if (heads->nheads == MAX_GROUP_HEADS || (heads->partial && heads->nheads > 0))
	{
		heads->seqs[0] = Min(heads->seqs[0], group_seq);
		truncate_to_first_head(heads);
	}
	else
	{
		memmove(&heads->seqs[i + 1], &heads->seqs[i], (heads->nheads - i) * sizeof(int64));
		heads->seqs[i] = group_seq;
		heads->nheads++;
	}
}

/* Merge the entries of other into heads. */
void
group_heads_merge(GroupHeads *heads, const GroupHeads *other)
{
	for (int i = 0; i < other->nheads; i++)
		group_heads_add(heads, other->seqs[i]);
	if (other->partial)
		truncate_to_first_head(heads);
}

/*
 * Return true if "heads" already covers every priority in "other", so that backlog scans will find
 * new jobs with those priorities.
 */
bool
group_heads_cover(const GroupHeads *heads, const GroupHeads *other)
{
	int covered = 0;

	if (heads->partial)
		return heads->nheads > 0 &&
			   group_seq_priority(heads->seqs[0]) <= group_seq_priority(other->seqs[0]);
	for (int i = 0; i < heads->nheads && covered < other->nheads; i++)
		covered += group_seq_same_priority(heads->seqs[i], other->seqs[covered]);
	return covered == other->nheads && !other->partial;
}

/*
 * Find the first backlog job whose priority number is less than priority_bound and whose position
 * was assigned before seq_bound. Returns false if there is none.
 */
bool
group_heads_find(const GroupHeads *heads, StoreTable *backlog, Snapshot snapshot, int64 group_id,
				 int priority_bound, int64 seq_bound, BacklogRow *row)
{
	StoreScan scan;
	bool found = false;

	for (int i = 0; i < heads->nheads; i++)
	{
		if (group_seq_priority(heads->seqs[i]) >= priority_bound)
			return false;
		if (store_backlog_head(backlog, snapshot, group_id, heads->seqs[i], row) &&
			group_seq_is_before(row->group_seq, seq_bound))
			return true;
	}
	if (!heads->partial)
		return false;
	store_backlog_scan(&scan, backlog, snapshot, group_id, PG_INT64_MIN);
	while (!found && store_scan_next(&scan))
	{
		store_backlog_read(scan.slot, row);
		if (row->priority >= priority_bound)
			break;
		found = group_seq_is_before(row->group_seq, seq_bound);
	}
	store_scan_end(&scan);
	return found;
}

/*
 * Read a group's group_use row. If there is none, return false with *use zeroed, which represents a
 * group with no jobs or leases.
 */
bool
store_group_use_find(StoreTable *t, Snapshot snapshot, int64 group_id, GroupUseRow *use)
{
	StoreScan scan;
	bool found;

	memset(use, 0, sizeof(*use));
	store_scan_by_id(&scan, t, INDEX_GROUP_USE_VERSION, snapshot, group_id);
	found = store_scan_next(&scan);
	if (found)
	{
		bool isnull;
		Datum heads = slot_datum(scan.slot, Anum_group_use_heads, &isnull);

		use->tid = scan.slot->tts_tid;
		use->started = DatumGetInt64(slot_value(scan.slot, Anum_group_use_started));
		use->ended = DatumGetInt64(slot_value(scan.slot, Anum_group_use_ended));
		use->parked = DatumGetBool(slot_value(scan.slot, Anum_group_use_parked));
		use->heads.partial = DatumGetBool(slot_value(scan.slot, Anum_group_use_partial));
		if (!isnull)
			use->heads.nheads = store_array_read(heads, use->heads.seqs, sizeof(int64),
												 MAX_GROUP_HEADS, "group_use");
	}
	store_scan_end(&scan);
	return found;
}

/* Insert a group_use row. version must be a fresh number from id_allocate(). */
void
store_group_use_insert(StoreTable *t, int64 group_id, int32 queue_id, int64 version,
					   const GroupUseRow *use)
{
	TupleTableSlot *slot = store_insert_slot(t, 0);

	slot_set(slot, Anum_group_use_group_id, Int64GetDatum(group_id));
	slot_set(slot, Anum_group_use_version, Int64GetDatum(version));
	slot_set(slot, Anum_group_use_started, Int64GetDatum(use->started));
	slot_set(slot, Anum_group_use_ended, Int64GetDatum(use->ended));
	slot_set(slot, Anum_group_use_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_group_use_parked, BoolGetDatum(use->parked));
	slot_set(slot, Anum_group_use_partial, BoolGetDatum(use->heads.partial));
	if (use->heads.nheads > 0)
		slot_set(slot, Anum_group_use_heads,
				 store_array_make(use->heads.seqs, use->heads.nheads, sizeof(int64), INT8OID));
	store_insert(t, &slot, 1);
}
