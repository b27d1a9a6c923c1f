/*-------------------------------------------------------------------------
 *
 * store_scan.c
 *		Reads rows: by an index, by their address, or the whole table.
 *
 * In a SERIALIZABLE transaction, the server takes a predicate lock on each row and index page read
 * with an MVCC snapshot. Two transactions finishing unrelated jobs would then appear to conflict,
 * and one would fail. jobq does not need this protection, because its own locks keep its tables
 * consistent. Under SERIALIZABLE, a scan therefore reads all row versions, which takes no predicate
 * locks, and checks visibility itself.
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
 * Returns the snapshot that a scan must apply itself, and sets *snapshot to the one for the server.
 * Returns NULL if the server applies it. A scan with the snapshot of the user's statement is a
 * query of the user, which the server must note like any other.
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

/* Returns true if a result of choose_filter_snapshot() shows the row that the server has read. */
static inline bool
passes_filter(Relation rel, TupleTableSlot *slot, Snapshot filter)
{
	return likely(filter == NULL) || table_tuple_satisfies_snapshot(rel, slot, filter);
}

/* Reads the next visible row of an index scan. Returns false at the end. */
static inline bool
next_visible(IndexScanDesc desc, Snapshot filter, ScanDirection direction, TupleTableSlot *slot)
{
	while (index_getnext_slot(desc, direction, slot))
		if (passes_filter(desc->heapRelation, slot, filter))
			return true;
	return false;
}

/*
 * Returns a registered snapshot that shows every commit until now, under any isolation level. The
 * caller passes it to store_release_snapshot().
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
 * Creates the slot that the index scans of this table share. The slot lives in the memory context
 * of the first caller, so a caller that resets its context between scans calls this before.
 */
void
store_ensure_read_slot(StoreTable *t)
{
	if (t->read_slot == NULL)
		t->read_slot = table_slot_create(t->rel, NULL);
}

/* Fills two scan keys for an index that begins with a queue's id and a text. */
void
store_init_queue_scan_keys(ScanKey keys, int32 queue_id, const text *key)
{
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyEntryInitialize(&keys[1], 0, 2, BTEqualStrategyNumber, InvalidOid, C_COLLATION_OID,
						   F_TEXTEQ, PointerGetDatum(key));
}

/*
 * Starts an index scan. The attribute numbers in the scan keys are those of the index, not of the
 * table. store_scan_end() ends the scan.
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

/* Starts a scan of the rows with this id. The index has it in its first column. */
void
store_scan_by_id(StoreScan *scan, StoreTable *t, int index, Snapshot snapshot, int64 id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(id));
	store_scan_begin(scan, t, index, snapshot, &key, 1);
}

/* Reads the next visible row into scan->slot. Returns false at the end. */
bool
store_scan_next(StoreScan *scan)
{
	return next_visible(scan->desc, scan->filter_snapshot, ForwardScanDirection, scan->slot);
}

/* Does the same backwards. A scan can go in one direction only. */
bool
store_scan_prev(StoreScan *scan)
{
	return next_visible(scan->desc, scan->filter_snapshot, BackwardScanDirection, scan->slot);
}

/* Reads the visible version of the row at the current index entry. Returns false if it has none. */
bool
store_entry_fetch(IndexScanDesc desc, Snapshot filter, TupleTableSlot *slot)
{
	while (index_fetch_heap(desc, slot))
	{
		if (passes_filter(desc->heapRelation, slot, filter))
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
 * Reads the row with the given id into a slot of store_create_slot(), by an index on the id. Returns
 * false if the snapshot shows no such row.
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
	found = next_visible(desc, filter, ForwardScanDirection, slot);
	index_endscan(desc);
	if (!found)
		ExecClearTuple(slot);
	return found;
}

/*
 * Returns the highest id in a table whose first column is the id, by an index on it. Returns 0 if
 * the table is empty.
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

/* Reads the row at an address within the table. Returns false if the snapshot shows none there. */
bool
store_fetch_by_tid(StoreTable *t, Snapshot snapshot, ItemPointer tid, TupleTableSlot *slot)
{
	Snapshot filter = choose_filter_snapshot(&snapshot);

	return table_tuple_fetch_row_version(t->rel, tid, snapshot, slot) &&
		   passes_filter(t->rel, slot, filter);
}

/*
 * Reads the row of a job into a slot of store_create_slot(). Returns false if the snapshot shows no
 * such job.
 *
 * hint is the address where the row probably is, or NULL. It can be wrong, so the block is compared
 * with the size of the table and the id with that of the row. The primary key finds the row
 * otherwise.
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
 * Returns a new slot for reading rows of the table. The caller drops it with
 * ExecDropSingleTupleTableSlot().
 */
TupleTableSlot *
store_create_slot(StoreTable *t)
{
	return table_slot_create(t->rel, NULL);
}

struct StoreFullScan
{
	TableScanDesc heap_scan; /* one of these two is NULL */
	IndexScanDesc index_scan;
	Snapshot filter_snapshot;
};

/*
 * Starts a scan of all rows in a table, which store_full_scan_end() ends.
 *
 * Leases are read through their primary key. On a busy server, a few live leases are spread over
 * thousands of pages of dead rows and free space, which an index scan skips.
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
		return next_visible(scan->index_scan, scan->filter_snapshot, ForwardScanDirection, slot);
	while (table_scan_getnextslot(scan->heap_scan, ForwardScanDirection, slot))
		if (passes_filter(scan->heap_scan->rs_rd, slot, scan->filter_snapshot))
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
