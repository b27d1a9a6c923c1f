/*-------------------------------------------------------------------------
 *
 * store_unique.c
 *		Unique keys: finds the job that has a key. Also the rows of jobq_internal.unique_window.
 *
 * Like a unique index, a lookup also sees the jobs that other transactions have inserted or deleted
 * but not committed, and can wait for these transactions. It locks nothing. So a transaction that
 * only finds a key taken does not hold up any other.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "access/sysattr.h"
#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "store/store.h"

static void
read_holder(TupleTableSlot *slot, UniqueHolder *holder)
{
	bool isnull;
	bool never;
	Datum batch = slot_datum(slot, Anum_job_batch, &isnull);
	Datum expires = slot_datum(slot, Anum_job_expires, &never);

	holder->expires = never ? DT_NOEND : DatumGetTimestampTz(expires);
	holder->batch = isnull ? 0 : DatumGetInt64(batch);
	holder->job_id = DatumGetInt64(slot_value(slot, Anum_job_id));
}

/*
 * Returns the id of the job that an index of jobq_internal.job or jobq_internal.dead_letter has for
 * a key, or 0 if the snapshot shows none. Reads its row, unless row is NULL. Waits for nothing, and
 * works on a standby.
 */
int64
store_unique_job(StoreTable *t, int index, Snapshot snapshot, int32 queue_id, const text *key,
				 TupleTableSlot *row)
{
	ScanKeyData keys[2];
	StoreScan scan;
	int64 id = 0;

	store_keyed_by_queue(keys, queue_id, key);
	store_scan_begin(&scan, t, index, snapshot, keys, 2);
	if (store_scan_next(&scan))
	{
		id = DatumGetInt64(
			slot_value(scan.slot, t->which == TABLE_JOB ? Anum_job_id : Anum_dead_letter_id));
		if (row)
			ExecCopySlot(row, scan.slot);
	}
	store_scan_end(&scan);
	return id;
}

/*
 * Returns false if an index of keys certainly has no entry for a queue. With queue_id 0, only looks
 * whether it has ever had any entry, which is much cheaper than a lookup.
 */
bool
store_keys_exist(StoreTable *t, int index, int32 queue_id)
{
	bool found = RelationGetNumberOfBlocks(store_index(t, index)) > 1;
	Snapshot snapshot;
	ScanKeyData key;
	StoreScan scan;

	if (!found || queue_id == 0)
		return found;
	snapshot = store_snapshot();
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	store_scan_begin(&scan, t, index, snapshot, &key, 1);
	found = store_scan_next(&scan);
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	return found;
}

/* Prepares lookups. store_unique_end() must follow. */
void
store_unique_begin(UniqueLookup *lookup, StoreTable *job)
{
	memset(lookup, 0, sizeof(*lookup));
	InitDirtySnapshot(lookup->dirty);
	lookup->job = job;
}

void
store_unique_end(UniqueLookup *lookup)
{
	if (lookup->open)
		store_scan_end(&lookup->scan);
	if (lookup->range_open)
		store_scan_end(&lookup->range);
	lookup->open = lookup->range_open = false;
}

/*
 * Returns a copy of the first key from .. to, both included, that a job has or that another
 * transaction is just inserting or deleting. Returns NULL if there is none.
 */
text *
store_unique_next(UniqueLookup *lookup, int32 queue_id, const text *from, const text *to)
{
	ScanKeyData keys[3];
	bool isnull;
	text *key = NULL;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyEntryInitialize(&keys[1], 0, 2, BTGreaterEqualStrategyNumber, InvalidOid,
						   C_COLLATION_OID, F_TEXT_GE, PointerGetDatum(from));
	ScanKeyEntryInitialize(&keys[2], 0, 2, BTLessEqualStrategyNumber, InvalidOid, C_COLLATION_OID,
						   F_TEXT_LE, PointerGetDatum(to));
	if (lookup->range_open)
		index_rescan(lookup->range.desc, keys, 3, NULL, 0);
	else
		store_scan_begin(&lookup->range, lookup->job, INDEX_JOB_UNIQUE_KEY, &lookup->dirty, keys,
						 3);
	lookup->range_open = true;
	if (store_scan_next(&lookup->range))
	{
		key = DatumGetTextPCopy(slot_datum(lookup->range.slot, Anum_job_unique_key, &isnull));
		ExecClearTuple(lookup->range.slot);
	}
	return key;
}

/*
 * Reads the first index entry of a key. Returns false if there is none. If another transaction
 * decides which job has the key, sets *other to it, else to InvalidTransactionId. *token is not 0
 * if this transaction is still inserting the row, which takes only a moment.
 */
static bool
read_entry(UniqueLookup *lookup, ScanKey keys, UniqueHolder *holder, TransactionId *other,
		   uint32 *token, ItemPointer tid)
{
	bool found;

	if (lookup->open)
		index_rescan(lookup->scan.desc, keys, 2, NULL, 0);
	else
		store_scan_begin(&lookup->scan, lookup->job, INDEX_JOB_UNIQUE_KEY, &lookup->dirty, keys, 2);
	lookup->open = true;
	found = store_scan_next(&lookup->scan);
	if (found)
	{
		*other = TransactionIdIsValid(lookup->dirty.xmin) ? lookup->dirty.xmin : lookup->dirty.xmax;
		*token = TransactionIdIsValid(lookup->dirty.xmin) ? lookup->dirty.speculativeToken : 0;
		*tid = lookup->scan.slot->tts_tid;
		read_holder(lookup->scan.slot, holder);
		/* The caller may wait for another transaction now, so it must not keep a page pinned. */
		ExecClearTuple(lookup->scan.slot);
	}
	return found;
}

/*
 * Finds the job that has a unique key. If a transaction that has not ended yet decides, waits for
 * it, or with wait = false returns UNIQUE_KEY_BUSY. Even then, it waits for the moment that an
 * insertion takes.
 */
UniqueKeyState
store_unique_find(UniqueLookup *lookup, int32 queue_id, const text *key, bool wait,
				  UniqueHolder *holder)
{
	ScanKeyData keys[2];

	store_keyed_by_queue(keys, queue_id, key);
	for (;;)
	{
		TransactionId other;
		ItemPointerData tid;
		uint32 token;

		CHECK_FOR_INTERRUPTS();
		if (!read_entry(lookup, keys, holder, &other, &token, &tid))
			return UNIQUE_KEY_FREE;
		if (!TransactionIdIsValid(other))
			return UNIQUE_KEY_TAKEN;
		store_unique_end(lookup);
		if (token != 0)
			SpeculativeInsertionWait(other, token);
		else if (wait)
			XactLockTableWait(other, lookup->job->rel, &tid, XLTW_InsertIndexUnique);
		else
			return UNIQUE_KEY_BUSY;
	}
}

/* Returns the reservation of a unique key that runs now. */
UniqueWindow
store_window_find(StoreTable *window, Snapshot snapshot, int32 queue_id, const text *key,
				  TimestampTz now)
{
	UniqueWindow row = {0};
	ScanKeyData keys[2];
	StoreScan scan;

	store_keyed_by_queue(keys, queue_id, key);
	store_scan_begin(&scan, window, INDEX_UNIQUE_WINDOW_PKEY, snapshot, keys, 2);
	while (row.job_id == 0 && store_scan_next(&scan))
	{
		TimestampTz until = DatumGetTimestampTz(slot_value(scan.slot, Anum_unique_window_until));

		if (DatumGetTimestampTz(slot_value(scan.slot, Anum_unique_window_since)) <= now &&
			now < until)
			row = (UniqueWindow){DatumGetInt64(slot_value(scan.slot, Anum_unique_window_job_id)),
								 until};
	}
	store_scan_end(&scan);
	return row;
}

/* Deletes the reservation that a job has of a key, or with of_others all but that one. */
void
store_windows_delete(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
					 bool of_others)
{
	Snapshot snapshot = store_snapshot();
	ScanKeyData keys[2];
	StoreScan scan;

	store_keyed_by_queue(keys, queue_id, key);
	store_scan_begin(&scan, window, INDEX_UNIQUE_WINDOW_PKEY, snapshot, keys, 2);
	while (store_scan_next(&scan))
		if ((DatumGetInt64(slot_value(scan.slot, Anum_unique_window_job_id)) != job_id) ==
			of_others)
			(void) store_delete(window, &scan.slot->tts_tid, true);
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
}

void
store_window_insert(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
					TimestampTz since, TimestampTz until)
{
	TupleTableSlot *slot = store_slot(window, 0);

	slot_set(slot, Anum_unique_window_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_unique_window_unique_key, PointerGetDatum(key));
	slot_set(slot, Anum_unique_window_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_unique_window_since, TimestampTzGetDatum(since));
	slot_set(slot, Anum_unique_window_until, TimestampTzGetDatum(until));
	store_insert(window, &slot, 1);
}
