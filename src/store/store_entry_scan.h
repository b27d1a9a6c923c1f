/* store_entry_scan.h: read-only table access, and index scans that also stop at dead entries */
#ifndef JOBQ_STORE_ENTRY_SCAN_H
#define JOBQ_STORE_ENTRY_SCAN_H

#include "store/store.h"

/* An index scan that stops at every entry, whether or not its tuple is visible. */
typedef struct StoreEntryScan
{
	IndexScanDesc desc;
	TupleTableSlot *slot;
	Snapshot filter_snapshot; /* as in StoreScan */
	int nentries;             /* number of entries read so far */
} StoreEntryScan;

extern StoreTable *store_open_read(JobqTable table_id);
extern void store_slot_flatten(TupleTableSlot *slot);
extern bool store_slot_is_locked(TupleTableSlot *slot);
extern bool store_tuple_is_locked(StoreTable *t, Snapshot snapshot, ItemPointer tid);
extern void store_entry_scan_begin(StoreEntryScan *entry_scan, StoreTable *t, int index,
								   Snapshot snapshot, ScanKey keys, int nkeys);
extern bool store_entry_scan_next(StoreEntryScan *entry_scan, bool *visible);
extern bool store_entry_scan_prev(StoreEntryScan *entry_scan, bool *visible);
extern bool store_entry_xmin_committed(StoreEntryScan *entry_scan);
extern Datum store_entry_get_key(StoreEntryScan *entry_scan, int column);
extern void store_entry_scan_end(StoreEntryScan *entry_scan);

#endif
