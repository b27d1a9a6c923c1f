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
read_key_owner(TupleTableSlot *slot, UniqueKeyOwner *owner)
{
	bool isnull;
	bool expires_isnull;
	Datum batch = slot_datum(slot, Anum_job_batch, &isnull);
	Datum expires = slot_datum(slot, Anum_job_expires, &expires_isnull);

	owner->expires = expires_isnull ? DT_NOEND : DatumGetTimestampTz(expires);
	owner->batch = isnull ? 0 : DatumGetInt64(batch);
	owner->job_id = DatumGetInt64(slot_value(slot, Anum_job_id));
}

/*
 * Returns the id of the job that an index of jobq_internal.job or jobq_internal.dead_letter has for
 * a key, or 0 if the snapshot shows none. Reads its row, unless row is NULL. Waits for nothing, and
 * works on a standby.
 */
int64
store_unique_find_job(StoreTable *t, int index, Snapshot snapshot, int32 queue_id, const text *key,
					  TupleTableSlot *row)
{
	ScanKeyData keys[2];
	StoreScan scan;
	int64 id = 0;

	store_init_queue_scan_keys(keys, queue_id, key);
	store_scan_begin(&scan, t, index, snapshot, keys, 2);
	if (store_scan_next(&scan))
	{
		id = DatumGetInt64(
			slot_value(scan.slot, t->table_id == TABLE_JOB ? Anum_job_id : Anum_dead_letter_id));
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
store_keys_may_exist(StoreTable *t, int index, int32 queue_id)
{
	bool found = RelationGetNumberOfBlocks(store_get_index(t, index)) > 1;
	Snapshot snapshot;
	ScanKeyData key;
	StoreScan scan;

	if (!found || queue_id == 0)
		return found;
	snapshot = store_get_snapshot();
	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	store_scan_begin(&scan, t, index, snapshot, &key, 1);
	found = store_scan_next(&scan);
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	return found;
}

/* Prepares lookups. store_unique_end() must follow. */
void
store_unique_begin(UniqueLookup *lookup, StoreTable *job)
{
	memset(lookup, 0, sizeof(*lookup));
	InitDirtySnapshot(lookup->dirty_snapshot);
	lookup->job_table = job;
}

void
store_unique_end(UniqueLookup *lookup)
{
	if (lookup->key_scan_open)
		store_scan_end(&lookup->key_scan);
	if (lookup->range_scan_open)
		store_scan_end(&lookup->range_scan);
	lookup->key_scan_open = lookup->range_scan_open = false;
}

/*
 * Returns a copy of the first key from .. to, both included, that a job has or that another
 * transaction is just inserting or deleting. Returns NULL if there is none.
 */
text *
store_unique_next_key(UniqueLookup *lookup, int32 queue_id, const text *from, const text *to)
{
	ScanKeyData keys[3];
	bool isnull;
	text *key = NULL;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyEntryInitialize(&keys[1], 0, 2, BTGreaterEqualStrategyNumber, InvalidOid,
						   C_COLLATION_OID, F_TEXT_GE, PointerGetDatum(from));
	ScanKeyEntryInitialize(&keys[2], 0, 2, BTLessEqualStrategyNumber, InvalidOid, C_COLLATION_OID,
						   F_TEXT_LE, PointerGetDatum(to));
	if (lookup->range_scan_open)
		index_rescan(lookup->range_scan.desc, keys, 3, NULL, 0);
	else
		store_scan_begin(&lookup->range_scan, lookup->job_table, INDEX_JOB_UNIQUE_KEY,
						 &lookup->dirty_snapshot, keys, 3);
	lookup->range_scan_open = true;
	if (store_scan_next(&lookup->range_scan))
	{
		key = DatumGetTextPCopy(slot_datum(lookup->range_scan.slot, Anum_job_unique_key, &isnull));
		ExecClearTuple(lookup->range_scan.slot);
	}
	return key;
}

/*
 * Reads the first index entry of a key. Returns false if there is none. If another transaction
 * decides which job has the key, sets *other to it, else to InvalidTransactionId. *token is not 0
 * if this transaction is still inserting the row, which takes only a moment.
 */
static bool
read_entry(UniqueLookup *lookup, ScanKey keys, UniqueKeyOwner *owner, TransactionId *wait_xid,
		   uint32 *spec_token, ItemPointer tid)
{
	bool found;

	if (lookup->key_scan_open)
		index_rescan(lookup->key_scan.desc, keys, 2, NULL, 0);
	else
		store_scan_begin(&lookup->key_scan, lookup->job_table, INDEX_JOB_UNIQUE_KEY,
						 &lookup->dirty_snapshot, keys, 2);
	lookup->key_scan_open = true;
	found = store_scan_next(&lookup->key_scan);
	if (found)
	{
		*wait_xid = TransactionIdIsValid(lookup->dirty_snapshot.xmin) ? lookup->dirty_snapshot.xmin
																	  : lookup->dirty_snapshot.xmax;
		*spec_token = TransactionIdIsValid(lookup->dirty_snapshot.xmin)
						  ? lookup->dirty_snapshot.speculativeToken
						  : 0;
		*tid = lookup->key_scan.slot->tts_tid;
		read_key_owner(lookup->key_scan.slot, owner);
		/* The caller may wait for another transaction now, so it must not keep a page pinned. */
		ExecClearTuple(lookup->key_scan.slot);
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
				  UniqueKeyOwner *owner)
{
	ScanKeyData keys[2];

	store_init_queue_scan_keys(keys, queue_id, key);
	for (;;)
	{
		TransactionId wait_xid;
		ItemPointerData tid;
		uint32 spec_token;

		CHECK_FOR_INTERRUPTS();
		if (!read_entry(lookup, keys, owner, &wait_xid, &spec_token, &tid))
			return UNIQUE_KEY_FREE;
		if (!TransactionIdIsValid(wait_xid))
			return UNIQUE_KEY_TAKEN;
		store_unique_end(lookup);
		if (spec_token != 0)
			SpeculativeInsertionWait(wait_xid, spec_token);
		else if (wait)
			XactLockTableWait(wait_xid, lookup->job_table->rel, &tid, XLTW_InsertIndexUnique);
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

	store_init_queue_scan_keys(keys, queue_id, key);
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
					 bool all_other_jobs)
{
	Snapshot snapshot = store_get_snapshot();
	ScanKeyData keys[2];
	StoreScan scan;

	store_init_queue_scan_keys(keys, queue_id, key);
	store_scan_begin(&scan, window, INDEX_UNIQUE_WINDOW_PKEY, snapshot, keys, 2);
	while (store_scan_next(&scan))
		if ((DatumGetInt64(slot_value(scan.slot, Anum_unique_window_job_id)) != job_id) ==
			all_other_jobs)
			(void) store_delete(window, &scan.slot->tts_tid, true);
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
}

void
store_window_insert(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
					TimestampTz since, TimestampTz until)
{
	TupleTableSlot *slot = store_insert_slot(window, 0);

	slot_set(slot, Anum_unique_window_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_unique_window_unique_key, PointerGetDatum(key));
	slot_set(slot, Anum_unique_window_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_unique_window_since, TimestampTzGetDatum(since));
	slot_set(slot, Anum_unique_window_until, TimestampTzGetDatum(until));
	store_insert(window, &slot, 1);
}
