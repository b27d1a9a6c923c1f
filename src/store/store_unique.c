/*-------------------------------------------------------------------------
 *
 * store_unique.c
 *		Unique key lookups, and access to jobq_internal.unique_window.
 *
 * Like a unique index check, a lookup sees other transactions' uncommitted inserts and deletes, and
 * can wait for their outcome. It takes no locks, so a transaction that merely finds a duplicate
 * never blocks anyone else.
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
#include "store/store_unique.h"

/* Copy a job name column into a buffer of JOBQ_MAX_NAME + 1 bytes. NULL becomes an empty string. */
static void
read_name(TupleTableSlot *slot, int column, char *buffer)
{
	text *name = slot_text(slot, column);

	buffer[0] = '\0';
	if (name)
		text_to_cstring_buffer(name, buffer, JOBQ_MAX_NAME + 1);
}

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
	read_name(slot, Anum_job_name, owner->name);
}

/*
 * Look up a unique key in an index on jobq_internal.job or jobq_internal.dead_letter. Returns the
 * job ID, or 0 if no match is visible. The tuple is copied into row, unless that is NULL. This
 * never waits, and works on a standby.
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
 * Might this unique-key index contain entries for the queue? If queue_id is 0, we check only
 * whether the index has ever had any entries, which is much cheaper than a lookup.
 */
bool
store_unique_keys_may_exist(StoreTable *t, int index, int32 queue_id)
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

/* Prepare for a series of lookups. Finish with store_unique_end(). */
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
 * Return a copy of the lowest key in use between from and to, inclusive, or NULL if there is none.
 * Keys that are being inserted or deleted concurrently count as in use.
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
 * Read the first index entry for a key, returning false if there is none. *wait_xid is set to the
 * in-progress transaction that is inserting or deleting the tuple, or to InvalidTransactionId.
 * *spec_token is nonzero if that transaction is in the middle of a speculative insertion, which
 * will finish shortly.
 */
static bool
read_first_key_entry(UniqueLookup *lookup, ScanKey keys, UniqueKeyOwner *owner,
					 TransactionId *wait_xid, uint32 *spec_token, ItemPointer tid)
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
		/* Drop the buffer pin, since the caller may be about to wait for another transaction. */
		ExecClearTuple(lookup->key_scan.slot);
	}
	return found;
}

/*
 * Find the job that owns a unique key. If the answer depends on an in-progress transaction, wait
 * for it, or return UNIQUE_KEY_BUSY if wait is false. We always wait for speculative insertions,
 * since they are brief.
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
		if (!read_first_key_entry(lookup, keys, owner, &wait_xid, &spec_token, &tid))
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

/* Return the key's reservation that is currently in effect. Its job_id is 0 if there is none. */
UniqueWindow
store_unique_window_find(StoreTable *window, Snapshot snapshot, int32 queue_id, const text *key,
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
		{
			row.job_id = DatumGetInt64(slot_value(scan.slot, Anum_unique_window_job_id));
			row.until = until;
			read_name(scan.slot, Anum_unique_window_name, row.name);
		}
	}
	store_scan_end(&scan);
	return row;
}

/*
 * Delete a job's reservation of a unique key. If all_other_jobs is true, keep that reservation and
 * delete all the other reservations of the key instead.
 */
void
store_unique_windows_delete(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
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
store_unique_window_insert(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
						   const text *name, TimestampTz since, TimestampTz until)
{
	TupleTableSlot *slot = store_insert_slot(window, 0);

	slot_set(slot, Anum_unique_window_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_unique_window_unique_key, PointerGetDatum(key));
	slot_set(slot, Anum_unique_window_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_unique_window_since, TimestampTzGetDatum(since));
	slot_set(slot, Anum_unique_window_until, TimestampTzGetDatum(until));
	if (name)
		slot_set(slot, Anum_unique_window_name, PointerGetDatum(name));
	store_insert(window, &slot, 1);
}
