/*-------------------------------------------------------------------------
 *
 * store_entry_scan.c
 *		Opens tables for reading only, and walks over index entries whose rows are dead.
 *
 * While an old snapshot exists, an index can contain millions of dead entries between two live
 * ones. A scan that returns only visible rows has no limit then. A walk stops at every entry and
 * knows its key. So its caller can stop anywhere and continue from there in another transaction.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/heaptoast.h"
#include "access/itup.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/transam.h"
#include "access/xact.h"
#include "executor/tuptable.h"
#include "storage/bufmgr.h"
#include "storage/procarray.h"
#include "utils/rel.h"

#include "base/compat.h"
#include "store/store.h"

/*
 * Opens a table for scans, also during recovery. AccessShareLock is held until store_close(). The
 * result lives in the current memory context.
 */
StoreTable *
store_open_read(JobqTable table_id)
{
	StoreTable *t = palloc0(sizeof(StoreTable));

	t->table_id = table_id;
	t->rel = installation_open_table(table_id, AccessShareLock);
	t->nblocks = InvalidBlockNumber;
	t->release_lockmode = AccessShareLock;
	while (t->nindexes < MAX_INDEXES && OidIsValid(installation_index_oid(table_id, t->nindexes)))
		t->nindexes++;
	return t;
}

/*
 * Copies the row in a slot into the slot's own memory, with the values that are in the TOAST table.
 * A row needs this to outlive store_close(), because the table can then be emptied or rewritten.
 */
void
store_slot_flatten(TupleTableSlot *slot)
{
	HeapTuple row = ExecFetchSlotHeapTuple(slot, true, NULL);
	ItemPointerData tid = slot->tts_tid;

	if (!HeapTupleHasExternal(row))
		return;
	ExecForceStoreHeapTuple(toast_flatten_tuple(row, slot->tts_tupleDescriptor), slot, true);
	slot->tts_tid = tid;
}

/*
 * Returns the header of the row in a slot, and locks its page until unlock_header(). The ids and
 * the flags in a header fit together only under this lock. An id without its flags is worthless:
 * the server may have forgotten that transaction long ago, or have given its id to another one.
 */
static HeapTupleHeader
lock_header(TupleTableSlot *slot)
{
	LockBuffer(((BufferHeapTupleTableSlot *) slot)->buffer, BUFFER_LOCK_SHARE);
	return ExecFetchSlotHeapTuple(slot, false, NULL)->t_data;
}

static void
unlock_header(TupleTableSlot *slot)
{
	LockBuffer(((BufferHeapTupleTableSlot *) slot)->buffer, BUFFER_LOCK_UNLOCK);
}

/*
 * Returns true if another transaction that has not ended yet has deleted or locked this row. The
 * slot comes from a scan, and was not materialized.
 */
bool
store_slot_is_locked(TupleTableSlot *slot)
{
	HeapTupleHeader row = lock_header(slot);
	TransactionId xmax = HeapTupleHeaderGetRawXmax(row);
	bool locked;

	if (row->t_infomask & HEAP_XMAX_INVALID)
		locked = false;
	else if (row->t_infomask & HEAP_XMAX_IS_MULTI)
		locked = MultiXactIdIsRunning(xmax, HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask));
	else
		locked = !TransactionIdIsCurrentTransactionId(xmax) && TransactionIdIsInProgress(xmax);
	unlock_header(slot);
	return locked;
}

/* The same for a row by its address. */
bool
store_tuple_is_locked(StoreTable *t, Snapshot snapshot, ItemPointer tid)
{
	TupleTableSlot *slot = store_create_slot(t);
	bool locked = store_fetch_by_tid(t, snapshot, tid, slot) && store_slot_is_locked(slot);

	ExecDropSingleTupleTableSlot(slot);
	return locked;
}

/*
 * Starts a walk over the index entries that match the scan keys. The attribute numbers in the keys
 * are those of the index. store_entry_scan_end() ends the walk.
 */
void
store_entry_scan_begin(StoreEntryScan *entry_scan, StoreTable *t, int index, Snapshot snapshot,
					   ScanKey keys, int nkeys)
{
	StoreScan scan;

	store_scan_begin(&scan, t, index, snapshot, keys, nkeys);
	entry_scan->desc = scan.desc;
	entry_scan->filter_snapshot = scan.filter_snapshot;
	entry_scan->slot = store_create_slot(t);
	entry_scan->nentries = 0;
	/* The walk needs the keys. The scan returns them only if this is set before it starts. */
	entry_scan->desc->xs_want_itup = true;
	index_rescan(entry_scan->desc, keys, nkeys, NULL, 0);
}

/*
 * Goes to the next entry. Returns false at the end. Sets *visible if the snapshot shows the row of
 * this entry, which is then in walk->slot.
 */
bool
store_entry_scan_next(StoreEntryScan *entry_scan, bool *visible)
{
	if (index_getnext_tid(entry_scan->desc, ForwardScanDirection) == NULL)
		return false;
	entry_scan->nentries++;
	*visible = store_entry_fetch(entry_scan->desc, entry_scan->filter_snapshot, entry_scan->slot);
	return true;
}

/* Does the same as store_entry_scan_next() backwards. A walk can go in one direction only. */
bool
store_entry_scan_prev(StoreEntryScan *entry_scan, bool *visible)
{
	if (index_getnext_tid(entry_scan->desc, BackwardScanDirection) == NULL)
		return false;
	entry_scan->nentries++;
	*visible = store_entry_fetch(entry_scan->desc, entry_scan->filter_snapshot, entry_scan->slot);
	return true;
}

/*
 * Returns true if the insertion of the current entry's row was committed. The caller knows that the
 * row is not visible, so it was deleted then. Only for rows that are never updated.
 */
bool
store_entry_xmin_committed(StoreEntryScan *entry_scan)
{
	ItemPointerData tid = entry_scan->desc->xs_heaptid;
	HeapTupleHeader row;
	bool committed;

	if (!table_tuple_fetch_row_version(entry_scan->desc->heapRelation, &tid, SnapshotAny,
									   entry_scan->slot))
		return false;
	row = lock_header(entry_scan->slot);
	committed = HeapTupleHeaderXminCommitted(row) ||
				(!HeapTupleHeaderXminInvalid(row) &&
				 TransactionIdDidCommit(HeapTupleHeaderGetRawXmin(row)));
	unlock_header(entry_scan->slot);
	ExecClearTuple(entry_scan->slot);
	return committed;
}

/* Returns a column, counted from 1, of the current entry's key. It must not be null. */
Datum
store_entry_get_key(StoreEntryScan *entry_scan, int column)
{
	bool isnull;

	return index_getattr(entry_scan->desc->xs_itup, column, entry_scan->desc->xs_itupdesc, &isnull);
}

void
store_entry_scan_end(StoreEntryScan *entry_scan)
{
	index_endscan(entry_scan->desc);
	ExecDropSingleTupleTableSlot(entry_scan->slot);
}
