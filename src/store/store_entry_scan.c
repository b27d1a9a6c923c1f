/*-------------------------------------------------------------------------
 *
 * store_entry_scan.c
 *		Read-only table access, and index scans that also stop at dead entries.
 *
 * While an old snapshot exists, there can be millions of dead index entries between two live ones,
 * so fetching the next visible tuple can take arbitrarily long. An entry scan instead returns every
 * entry along with its key. The caller can then stop at any point and resume in a later
 * transaction.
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
#include "store/store_entry_scan.h"

/*
 * Open a table read-only, holding AccessShareLock until store_close(). This also works during
 * recovery. The result is allocated in the current memory context.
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
 * Materialize a slot's tuple and inline any out-of-line TOAST values. This is required to use the
 * tuple after store_close(), when the table could be truncated or rewritten.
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
 * Share-lock the slot's buffer and return the tuple header. Call unlock_tuple_header() when done.
 *
 * We need the lock to read the XIDs and infomask bits consistently. An XID is meaningless without
 * its infomask, since its commit status may have been truncated away or the XID reused.
 */
static HeapTupleHeader
lock_tuple_header(TupleTableSlot *slot)
{
	LockBuffer(((BufferHeapTupleTableSlot *) slot)->buffer, BUFFER_LOCK_SHARE);
	return ExecFetchSlotHeapTuple(slot, false, NULL)->t_data;
}

static void
unlock_tuple_header(TupleTableSlot *slot)
{
	LockBuffer(((BufferHeapTupleTableSlot *) slot)->buffer, BUFFER_LOCK_UNLOCK);
}

/*
 * Has another in-progress transaction locked or deleted this tuple? The slot must come straight
 * from a scan, without having been materialized.
 */
bool
store_slot_is_locked(TupleTableSlot *slot)
{
	HeapTupleHeader row = lock_tuple_header(slot);
	TransactionId xmax = HeapTupleHeaderGetRawXmax(row);
	bool locked;

	if (row->t_infomask & HEAP_XMAX_INVALID)
		locked = false;
	else if (row->t_infomask & HEAP_XMAX_IS_MULTI)
		locked = MultiXactIdIsRunning(xmax, HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask));
	else
		locked = !TransactionIdIsCurrentTransactionId(xmax) && TransactionIdIsInProgress(xmax);
	unlock_tuple_header(slot);
	return locked;
}

/* Like store_slot_is_locked(), but fetch the tuple by TID. */
bool
store_tuple_is_locked(StoreTable *t, Snapshot snapshot, ItemPointer tid)
{
	TupleTableSlot *slot = store_create_slot(t);
	bool locked = store_fetch_by_tid(t, snapshot, tid, slot) && store_slot_is_locked(slot);

	ExecDropSingleTupleTableSlot(slot);
	return locked;
}

/*
 * Begin a scan of all index entries that match keys, whose attribute numbers refer to index
 * columns. Finish with store_entry_scan_end().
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
	/* We need the index tuples. xs_want_itup takes effect only at scan start, so rescan. */
	entry_scan->desc->xs_want_itup = true;
	index_rescan(entry_scan->desc, keys, nkeys, NULL, 0);
}

/*
 * Advance to the next index entry, returning false at the end of the scan. If its tuple is visible
 * to the snapshot, *visible is set to true and the tuple is stored in entry_scan->slot.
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

/* Like store_entry_scan_next(), but move backward. A scan cannot change direction. */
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
 * Return true if the current entry's tuple was inserted by a committed transaction. If such a tuple
 * is invisible, the caller can conclude that it was deleted. Valid only for rows that are never
 * updated.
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
	row = lock_tuple_header(entry_scan->slot);
	committed = HeapTupleHeaderXminCommitted(row) ||
				(!HeapTupleHeaderXminInvalid(row) &&
				 TransactionIdDidCommit(HeapTupleHeaderGetRawXmin(row)));
	unlock_tuple_header(entry_scan->slot);
	ExecClearTuple(entry_scan->slot);
	return committed;
}

/* Return a key column (numbered from 1) of the current index entry. It must not be null. */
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
