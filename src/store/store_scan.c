/*-------------------------------------------------------------------------
 *
 * store_scan.c
 *		Reads rows by index scan, by TID or by full table scan.
 *
 * In a SERIALIZABLE transaction, PostgreSQL takes a predicate lock on each tuple and index page
 * read with an MVCC snapshot. Two transactions finishing unrelated jobs would then appear to
 * conflict, and one would fail. jobq does not need this protection, because its own locks keep its
 * tables consistent. Under SERIALIZABLE, we therefore scan with SnapshotAny, which takes no
 * predicate locks, and check visibility ourselves.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "executor/executor.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "base/compat.h"
#include "store/store.h"

/*
 * Decide whether to check visibility ourselves to avoid predicate locks. If so, replace *snapshot
 * with SnapshotAny and return the original snapshot. Otherwise, return NULL.
 *
 * A scan using the statement's active snapshot is part of the user's query, so it must take
 * predicate locks as usual.
 */
static inline Snapshot
choose_filter_snapshot(Snapshot *snapshot)
{
	Snapshot filter = *snapshot;

	if (likely(!IsolationIsSerializable()) || filter->snapshot_type != SNAPSHOT_MVCC ||
		(ActiveSnapshotSet() && filter == GetActiveSnapshot()))
		return NULL;
	*snapshot = SnapshotAny;
	return filter;
}

/* Is the tuple visible to the snapshot returned by choose_filter_snapshot(), if any? */
static inline bool
visible_to_filter_snapshot(Relation rel, TupleTableSlot *slot, Snapshot filter)
{
	return likely(filter == NULL) || table_tuple_satisfies_snapshot(rel, slot, filter);
}

/* Fetch the next visible tuple from an index scan. Returns false when there are no more. */
static inline bool
fetch_next_visible_tuple(IndexScanDesc desc, Snapshot filter, ScanDirection direction,
						 TupleTableSlot *slot)
{
	while (index_getnext_slot(desc, direction, slot))
		if (visible_to_filter_snapshot(desc->heapRelation, slot, filter))
			return true;
	return false;
}

/*
 * Take and register a snapshot that sees everything committed so far, regardless of the isolation
 * level. Release it with store_release_snapshot().
 */
Snapshot
store_get_snapshot(void)
{
	return RegisterSnapshot(GetLatestSnapshot());
}

void
store_release_snapshot(Snapshot snapshot)
{
	UnregisterSnapshot(snapshot);
}

/*
 * Create the slot shared by this table's index scans, if it doesn't exist yet. It is allocated in
 * the current memory context, so call this up front if you scan in a context that is reset between
 * scans.
 */
void
store_ensure_read_slot(StoreTable *t)
{
	if (t->read_slot == NULL)
		t->read_slot = table_slot_create(t->rel, NULL);
}

/* Initialize two scan keys for an index whose leading columns are a queue ID and a text key. */
void
store_init_queue_scan_keys(ScanKey keys, int32 queue_id, const text *key)
{
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyEntryInitialize(&keys[1], 0, 2, BTEqualStrategyNumber, InvalidOid, C_COLLATION_OID,
						   F_TEXTEQ, PointerGetDatum(key));
}

/*
 * Begin an index scan. The scan keys' attribute numbers refer to index columns, not table columns.
 * Finish with store_scan_end().
 */
void
store_scan_begin(StoreScan *scan, StoreTable *t, int index, Snapshot snapshot, ScanKey keys,
				 int nkeys)
{
	Assert(CheckRelationLockedByMe(t->rel, AccessShareLock, true));

	scan->table = t;
	store_ensure_read_slot(t);
	scan->slot = t->read_slot;
	scan->filter_snapshot = choose_filter_snapshot(&snapshot);
	scan->desc = index_beginscan_compat(t->rel, store_get_index(t, index), snapshot, nkeys);
	index_rescan(scan->desc, keys, nkeys, NULL, 0);
}

/* Begin a scan for rows whose first index column equals id. */
void
store_scan_by_id(StoreScan *scan, StoreTable *t, int index, Snapshot snapshot, int64 id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(id));
	store_scan_begin(scan, t, index, snapshot, &key, 1);
}

/* Fetch the next visible tuple into scan->slot. Returns false when there are no more. */
bool
store_scan_next(StoreScan *scan)
{
	return fetch_next_visible_tuple(scan->desc, scan->filter_snapshot, ForwardScanDirection,
									scan->slot);
}

/* Like store_scan_next(), but move backward. A scan cannot change direction. */
bool
store_scan_prev(StoreScan *scan)
{
	return fetch_next_visible_tuple(scan->desc, scan->filter_snapshot, BackwardScanDirection,
									scan->slot);
}

/* Fetch the visible tuple in the current index entry's HOT chain. Returns false if not found. */
bool
store_entry_fetch(IndexScanDesc desc, Snapshot filter, TupleTableSlot *slot)
{
	while (index_fetch_heap(desc, slot))
	{
		if (visible_to_filter_snapshot(desc->heapRelation, slot, filter))
			return true;
		if (!desc->xs_heap_continue)
			break;
	}
	return false;
}

void
store_scan_end(StoreScan *scan)
{
	index_endscan(scan->desc);
	ExecClearTuple(scan->slot);
}

/*
 * Look up a row by ID in the given index, and fetch it into a slot from store_create_slot().
 * Returns false if no such row is visible.
 */
bool
store_fetch_by_id(StoreTable *t, int index, Snapshot snapshot, int64 id, TupleTableSlot *slot)
{
	Snapshot filter = choose_filter_snapshot(&snapshot);
	IndexScanDesc desc = index_beginscan_compat(t->rel, store_get_index(t, index), snapshot, 1);
	ScanKeyData key;
	bool found;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(id));
	index_rescan(desc, &key, 1, NULL, 0);
	found = fetch_next_visible_tuple(desc, filter, ForwardScanDirection, slot);
	index_endscan(desc);
	if (!found)
		ExecClearTuple(slot);
	return found;
}

/*
 * Return the highest ID in a table, or 0 if it is empty. The ID must be the first column of both
 * the table and the index.
 */
int64
store_highest_id(JobqTable table_id, int index)
{
	StoreTable *t = store_open(table_id);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	int64 id;

	store_scan_begin(&scan, t, index, snapshot, NULL, 0);
	id = store_scan_prev(&scan) ? DatumGetInt64(slot_value(scan.slot, 1)) : 0;
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(t);
	return id;
}

/* Fetch the tuple at tid, whose block must exist. Returns false if it isn't visible. */
bool
store_fetch_by_tid(StoreTable *t, Snapshot snapshot, ItemPointer tid, TupleTableSlot *slot)
{
	Snapshot filter = choose_filter_snapshot(&snapshot);

	return table_tuple_fetch_row_version(t->rel, tid, snapshot, slot) &&
		   visible_to_filter_snapshot(t->rel, slot, filter);
}

/*
 * Fetch a job's row into a slot from store_create_slot(). Returns false if the job isn't visible.
 *
 * hint is the row's probable TID, or NULL. Since it may be stale, we verify that the block exists
 * and that the tuple has the right ID, and otherwise fall back to the primary key.
 */
bool
store_job_fetch(StoreTable *job, Snapshot snapshot, int64 id, ItemPointer hint,
				TupleTableSlot *slot)
{
	Assert(job->table_id == TABLE_JOB);

	if (hint && ItemPointerIsValid(hint))
	{
		if (!BlockNumberIsValid(job->nblocks) ||
			ItemPointerGetBlockNumberNoCheck(hint) >= job->nblocks)
			job->nblocks = RelationGetNumberOfBlocks(job->rel);
		if (ItemPointerGetBlockNumberNoCheck(hint) < job->nblocks &&
			store_fetch_by_tid(job, snapshot, hint, slot) &&
			DatumGetInt64(slot_value(slot, Anum_job_id)) == id)
			return true;
	}
	return store_fetch_by_id(job, INDEX_JOB_PKEY, snapshot, id, slot);
}

/*
 * Create a slot for reading the table's rows. The caller must free it with
 * ExecDropSingleTupleTableSlot().
 */
TupleTableSlot *
store_create_slot(StoreTable *t)
{
	return table_slot_create(t->rel, NULL);
}

struct StoreFullScan
{
	TableScanDesc heap_scan; /* exactly one of these two is set */
	IndexScanDesc index_scan;
	Snapshot filter_snapshot;
};

/*
 * Begin a scan of all rows in a table. Finish with store_full_scan_end().
 *
 * Leases are read through their primary key. On a busy server, a few live leases are spread over
 * thousands of pages of dead tuples and free space, which an index scan skips.
 */
StoreFullScan *
store_full_scan_begin(StoreTable *t, Snapshot snapshot)
{
	StoreFullScan *scan = palloc0(sizeof(StoreFullScan));

	scan->filter_snapshot = choose_filter_snapshot(&snapshot);
	if (t->table_id == TABLE_LEASE)
	{
		scan->index_scan =
			index_beginscan_compat(t->rel, store_get_index(t, INDEX_LEASE_PKEY), snapshot, 0);
		index_rescan(scan->index_scan, NULL, 0, NULL, 0);
	}
	else
		scan->heap_scan = table_beginscan_compat(t->rel, snapshot);
	return scan;
}

bool
store_full_scan_next(StoreFullScan *scan, TupleTableSlot *slot)
{
	if (scan->index_scan)
		return fetch_next_visible_tuple(scan->index_scan, scan->filter_snapshot,
										ForwardScanDirection, slot);
	while (table_scan_getnextslot(scan->heap_scan, ForwardScanDirection, slot))
		if (visible_to_filter_snapshot(scan->heap_scan->rs_rd, slot, scan->filter_snapshot))
			return true;
	return false;
}

void
store_full_scan_end(StoreFullScan *scan)
{
	if (scan->index_scan)
		index_endscan(scan->index_scan);
	else
		table_endscan(scan->heap_scan);
	pfree(scan);
}
