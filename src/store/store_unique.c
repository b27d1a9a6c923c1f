/*-------------------------------------------------------------------------
 *
 * store_unique.c
 *		Unique keys: finds the job that has a key. Also the rows of jobq.unique_window.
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
	holder->mine = slot_is_mine(slot);
	holder->job_id = DatumGetInt64(slot_value(slot, Anum_job_id));
	holder->priority = DatumGetInt16(slot_value(slot, Anum_job_priority));
	(void) slot_datum(slot, Anum_job_unique_started, &isnull);
	/* the index has no entry for a job that has given up its key */
	holder->until_started = !isnull;
}

/*
 * Returns the id of the live job that has a unique key, or 0 if the snapshot shows none. Waits for
 * nothing, and works on a standby. A job that has given up its key does not count.
 */
int64
store_unique_job(StoreTable *job, Snapshot snapshot, int32 queue_id, const text *key)
{
	ScanKeyData keys[2];
	StoreScan scan;
	int64 id;

	store_keyed_by_queue(keys, queue_id, key);
	store_scan_begin(&scan, job, INDEX_JOB_UNIQUE_KEY, snapshot, keys, 2);
	id = store_scan_next(&scan) ? DatumGetInt64(slot_value(scan.slot, Anum_job_id)) : 0;
	store_scan_end(&scan);
	return id;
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

/* Returns false if there are certainly no windows. This is much cheaper than a lookup. */
bool
store_windows_exist(StoreTable *window)
{
	return RelationGetNumberOfBlocks(window->rel) > 0;
}

/* Finds the window of a unique key. Returns false if there is none. */
bool
store_window_find(StoreTable *window, Snapshot snapshot, int32 queue_id, const text *key,
				  UniqueWindow *row)
{
	ScanKeyData keys[2];
	StoreScan scan;
	bool found;

	store_keyed_by_queue(keys, queue_id, key);
	store_scan_begin(&scan, window, INDEX_UNIQUE_WINDOW_PKEY, snapshot, keys, 2);
	found = store_scan_next(&scan);
	if (found)
	{
		row->tid = scan.slot->tts_tid;
		row->job_id = DatumGetInt64(slot_value(scan.slot, Anum_unique_window_job_id));
		row->until = DatumGetTimestampTz(slot_value(scan.slot, Anum_unique_window_until));
	}
	store_scan_end(&scan);
	return found;
}

void
store_window_insert(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
					TimestampTz until)
{
	TupleTableSlot *slot = store_slot(window, 0);

	slot_set(slot, Anum_unique_window_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_unique_window_unique_key, PointerGetDatum(key));
	slot_set(slot, Anum_unique_window_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_unique_window_until, TimestampTzGetDatum(until));
	store_insert(window, &slot, 1);
}
