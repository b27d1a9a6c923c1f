/*-------------------------------------------------------------------------
 *
 * store_lease_lock.c
 *		Locks, updates and deletes the row of a lease, and locks those of its jobs.
 *
 * A key-share lock must keep every other transaction from ending the lease, or the job. The
 * server's row locks alone do not quite ensure this:
 *
 * - heap_lock_tuple() unlocks the page before it grants a key-share lock. It overlooks an exclusive
 *   lock that another transaction takes in that moment.
 * - heap_update() unlocks the page while it looks for free space on another one. It overwrites a
 *   key-share lock that another transaction takes in that moment.
 * - A key-share lock is also granted on an old version of the row, which is out of date.
 *
 * So these operations take turns, by the guard of the row. The guard is a heavyweight lock that a
 * session holds only for one of them. No session waits for a row lock while it holds it, because
 * the owner of the row lock may need the guard again. The exception is a wait for a transaction
 * that has just deleted the row: a deletion is atomic and needs no guard.
 *
 * The guard has only one mode, so that its owner gets it again even while others wait for it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/heapam.h"
#include "access/multixact.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/procarray.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "base/compat.h"
#include "store/store.h"

/* How long to wait for a transaction that is just releasing its locks, in microseconds. */
#define LOCK_RELEASE_WAIT_USECS 200

/* What other transactions have done to one version of a row. */
typedef struct TupleLockers
{
	TransactionId blocker_xid; /* the first that is open, and has a lock that conflicts */
	TransactionId updater_xid; /* is open, and has written a newer version */
	bool updated_or_deleted;   /* one has updated or deleted this version, and committed */
	bool held_by_my_xact;      /* the current transaction has such a lock, too */
} TupleLockers;

/* id is the token of a lease, or the id of a job. */
static LOCKTAG
guard_locktag(const StoreTable *t, int64 id)
{
	LOCKTAG tag;

	Assert(t->table_id == TABLE_LEASE || t->table_id == TABLE_JOB);

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, RelationGetRelid(t->rel), (uint32) id, 0);
	return tag;
}

/*
 * Notes one transaction. Sessions that always waited for the newest blocker could wait for one
 * short transaction after another, and the server would never see that they block each other.
 */
static void
record_locker(TupleLockers *lockers, TransactionId xid, bool conflicts, bool is_update)
{
	if (!conflicts && !is_update)
		return;
	if (TransactionIdIsCurrentTransactionId(xid))
		lockers->held_by_my_xact = true;
	else if (!TransactionIdIsInProgress(xid))
		lockers->updated_or_deleted |= is_update && TransactionIdDidCommit(xid);
	else if (!conflicts)
		lockers->updater_xid = xid;
	else if (!TransactionIdIsValid(lockers->blocker_xid))
		lockers->blocker_xid = xid;
}

/* Returns true if a lock conflicts with one that is exclusive, key-share, or neither. */
static inline bool
locks_conflict(LeaseLockMode lock, bool exclusive, bool key_share)
{
	return exclusive || lock == LEASE_EXCLUSIVE || (lock == LEASE_NO_KEY_UPDATE && !key_share);
}

/* Examines a version for a lock. The caller has locked its page. */
static TupleLockers
get_tuple_lockers(HeapTupleHeader tuple, LeaseLockMode lock)
{
	TransactionId xmax = HeapTupleHeaderGetRawXmax(tuple);
	bool only_locked = HEAP_XMAX_IS_LOCKED_ONLY(tuple->t_infomask);
	bool keys_updated = (tuple->t_infomask2 & HEAP_KEYS_UPDATED) != 0;
	TupleLockers lockers = {0};
	MultiXactMember *members;
	int n;

	if ((tuple->t_infomask & HEAP_XMAX_INVALID) ||
		(only_locked && lock == LEASE_KEY_SHARE && !keys_updated))
		return lockers;
	if ((tuple->t_infomask & HEAP_XMAX_IS_MULTI) == 0)
	{
		bool key_share = only_locked && HEAP_XMAX_IS_KEYSHR_LOCKED(tuple->t_infomask);

		record_locker(&lockers, xmax, locks_conflict(lock, keys_updated, key_share), !only_locked);
		return lockers;
	}
	n = GetMultiXactIdMembers(xmax, &members, false, only_locked);
	for (int i = 0; i < n; i++)
	{
		MultiXactStatus status = members[i].status;

		keys_updated = status == MultiXactStatusForUpdate || status == MultiXactStatusUpdate;
		record_locker(&lockers, members[i].xid,
					  locks_conflict(lock, keys_updated, status == MultiXactStatusForKeyShare),
					  ISUPDATE_from_mxstatus(status));
	}
	if (n > 0)
		pfree(members);
	return lockers;
}

/*
 * Checks whether the row at tid can be locked now, together with the newer versions that an open
 * transaction has written. The results are those of store_lease_lock(). *others is about the last
 * version that was examined.
 */
static TM_Result
check_update_chain(StoreTable *t, ItemPointerData tid, LeaseLockMode lock, TupleLockers *lockers)
{
	TransactionId writer = InvalidTransactionId;

	do
	{
		HeapTupleData tuple = {.t_self = tid};
		Buffer buffer;

		*lockers = (TupleLockers){0};
		/* If its writer has just rolled back, a newer version can be gone or replaced. */
		if (!heap_fetch(t->rel, SnapshotAny, &tuple, &buffer, false))
			return TM_Updated;
		LockBuffer(buffer, BUFFER_LOCK_SHARE);
		if (!TransactionIdIsValid(writer) || writer == HeapTupleHeaderGetXmin(tuple.t_data))
			*lockers = get_tuple_lockers(tuple.t_data, lock);
		tid = tuple.t_data->t_ctid;
		UnlockReleaseBuffer(buffer);

		if (lockers->updated_or_deleted)
			return ItemPointerEquals(&tid, &tuple.t_self) ? TM_Deleted : TM_Updated;
		if (TransactionIdIsValid(lockers->blocker_xid))
			return TM_WouldBlock;
		writer = lockers->updater_xid;
	} while (TransactionIdIsValid(writer));
	return TM_Ok;
}

/*
 * Waits after a lock was refused. If no transaction blocks it, another session may be queued for
 * the row. As in the server, a transaction that has locked the row does not join the wait queue,
 * because that session waits for it.
 */
static void
wait_for_lockers(StoreTable *t, ItemPointer tid, LeaseLockMode lock, const TupleLockers *lockers)
{
	LOCKMODE tuple_lock_mode = lock == LEASE_EXCLUSIVE ? AccessExclusiveLock : AccessShareLock;

	if (TransactionIdIsValid(lockers->blocker_xid))
	{
		XactLockTableWait(lockers->blocker_xid, t->rel, tid, XLTW_Lock);
		return;
	}
	if (!lockers->held_by_my_xact)
	{
		LockTuple(t->rel, tid, tuple_lock_mode);
		UnlockTuple(t->rel, tid, tuple_lock_mode);
	}
	pg_usleep(LOCK_RELEASE_WAIT_USECS);
}

/*
 * Returns another open transaction for which this lock on the row at tid would wait, or else
 * InvalidTransactionId. Locks nothing. An exclusive lock waits for all others, and a key-share lock
 * only for a transaction that ends the job or the lease.
 */
TransactionId
store_get_blocking_xid(StoreTable *t, ItemPointer tid, LeaseLockMode lock)
{
	TupleLockers lockers;

	(void) check_update_chain(t, *tid, lock, &lockers);
	return lockers.blocker_xid;
}

/* Returns true if the row at tid is the present version, and this lock on it would not wait. */
bool
store_can_lock(StoreTable *t, ItemPointer tid, LeaseLockMode lock)
{
	TupleLockers lockers;

	return check_update_chain(t, *tid, lock, &lockers) == TM_Ok;
}

/*
 * Returns true if this transaction has written the row in a slot of store_create_slot(), or has a
 * lock on it that conflicts with the given one.
 */
bool
store_held_by_my_xact(StoreTable *t, TupleTableSlot *row, LeaseLockMode lock)
{
	HeapTupleHeader tuple = ExecFetchSlotHeapTuple(row, false, NULL)->t_data;
	TupleLockers lockers;

	(void) check_update_chain(t, row->tts_tid, lock, &lockers);
	return lockers.held_by_my_xact ||
		   TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple));
}

/* Waits for the end of a transaction. Returns false if xid is InvalidTransactionId. */
bool
store_wait_for_xact(TransactionId xid)
{
	Assert(!TransactionIdIsCurrentTransactionId(xid));

	if (!TransactionIdIsValid(xid))
		return false;
	XactLockTableWait(xid, NULL, NULL, XLTW_None);
	CHECK_FOR_INTERRUPTS();
	return true;
}

/* Takes the guard of a row. The caller must wait for no row before store_guard_release(). */
void
store_guard_acquire(StoreTable *t, int64 id)
{
	LOCKTAG guard = guard_locktag(t, id);

	(void) LockAcquire(&guard, ExclusiveLock, false, false);
}

void
store_guard_release(StoreTable *t, int64 id)
{
	LOCKTAG guard = guard_locktag(t, id);

	Assert(lock_held_by_me_compat(&guard, ExclusiveLock));

	(void) LockRelease(&guard, ExclusiveLock, false);
}

static LOCKTAG
expiry_locktag(const StoreTable *lease, int64 token)
{
	LOCKTAG tag = guard_locktag(lease, token);

	tag.locktag_field4 = 1;
	return tag;
}

/*
 * Tries the expiry lock of a shared lease. extend() has it in ShareLock mode during the call. A
 * transaction that lets jobs expire without a lock on the row keeps it in ExclusiveLock mode.
 */
bool
store_expiry_try_lock(StoreTable *lease, int64 token, LOCKMODE mode)
{
	LOCKTAG tag = expiry_locktag(lease, token);

	Assert(mode == ShareLock || mode == ExclusiveLock);

	return LockAcquire(&tag, mode, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

void
store_expiry_unlock(StoreTable *lease, int64 token, LOCKMODE mode)
{
	LOCKTAG tag = expiry_locktag(lease, token);

	Assert(lock_held_by_me_compat(&tag, mode));

	(void) LockRelease(&tag, mode, false);
}

/* Adds to *row the extensions in newer versions of the lease, even if they are not committed. */
void
store_lease_merge_uncommitted(StoreTable *lease, Lease *row)
{
	SnapshotData dirty;
	StoreScan scan;
	Lease version;

	InitDirtySnapshot(dirty);
	store_scan_by_id(&scan, lease, INDEX_LEASE_PKEY, &dirty, row->token);
	while (store_scan_next(&scan))
	{
		store_lease_read(scan.slot, &version);
		row->lease_until = Max(row->lease_until, version.lease_until);
		row->extended_late |= version.extended_late;
	}
	store_scan_end(&scan);
}

/* Counts the lock on the row in the slot if another transaction shares it. */
static inline void
count_multixact(TupleTableSlot *slot)
{
	if (ExecFetchSlotHeapTuple(slot, false, NULL)->t_data->t_infomask & HEAP_XMAX_IS_MULTI)
		pg_atomic_fetch_add_u64(&installation_db_slot()->num_multixacts, 1);
}

/* Locks a version of a row, under the guard if necessary, and reads it into the slot. */
static TM_Result
lock_tuple_guarded(StoreTable *t, int64 id, ItemPointerData tid, Snapshot snapshot,
				   TupleTableSlot *slot, LeaseLockMode lock, bool wait)
{
	LOCKTAG guard = guard_locktag(t, id);
	LockTupleMode mode = lock == LEASE_EXCLUSIVE ? LockTupleExclusive : LockTupleKeyShare;

	if (lock == LEASE_NO_KEY_UPDATE)
	{
		TM_Result result = store_lock(t, &tid, snapshot, slot, LockTupleNoKeyExclusive, wait);

		if (result == TM_Ok)
			count_multixact(slot);
		return result;
	}
	for (;;)
	{
		TupleLockers lockers;
		TM_Result result;

		if (LockAcquire(&guard, ExclusiveLock, false, !wait) == LOCKACQUIRE_NOT_AVAIL)
			return TM_WouldBlock;
		result = check_update_chain(t, tid, lock, &lockers);
		if (result == TM_Ok)
			result = store_lock(t, &tid, snapshot, slot, mode, false);
		(void) LockRelease(&guard, ExclusiveLock, false);
		if (result == TM_Ok)
			count_multixact(slot);
		if (result != TM_WouldBlock || !wait)
			return result;
		Assert(!lock_held_by_me_compat(&guard, ExclusiveLock));
		wait_for_lockers(t, &tid, lock, &lockers);
		CHECK_FOR_INTERRUPTS();
	}
}

/*
 * Locks a lease that the caller has found. Returns
 * - TM_Ok: *row is the locked version
 * - TM_Updated: the lease was updated meanwhile, mostly to extend it; the caller looks the token up
 *   again
 * - TM_Deleted: the lease has ended
 * - TM_WouldBlock, only with wait = false: another transaction has a lock that conflicts, or is
 *   about to lock the lease
 */
TM_Result
store_lease_lock(StoreTable *lease, Lease *row, LeaseLockMode lock, bool wait)
{
	TupleTableSlot *slot = store_create_slot(lease);
	Snapshot snapshot = store_get_snapshot(); /* keeps the row from being pruned during a wait */
	TM_Result result = lock_tuple_guarded(lease, row->token, row->tid, snapshot, slot, lock, wait);

	store_release_snapshot(snapshot);
	if (result == TM_Ok)
		store_lease_read(slot, row);
	ExecDropSingleTupleTableSlot(slot);
	return result;
}

/*
 * Locks the job at a position of a lease, and reads it into a slot of store_create_slot(). Returns
 * TM_Ok, TM_WouldBlock, or TM_Deleted if the job is not active in this lease any more.
 */
TM_Result
store_lease_lock_job(StoreTable *job, const Lease *lease, int position, TupleTableSlot *slot,
					 LeaseLockMode lock, bool wait)
{
	TM_Result result;

	do
	{
		Snapshot snapshot = store_get_snapshot();

		CHECK_FOR_INTERRUPTS();
		result = TM_Deleted;
		if (store_lease_fetch_job(job, snapshot, lease, position, slot))
			result = lock_tuple_guarded(job, lease->job_ids[position], slot->tts_tid, snapshot,
										slot, lock, wait);
		store_release_snapshot(snapshot);
	} while (result == TM_Updated);
	return result;
}

/*
 * Reads the present version of a lease again. Returns false, and leaves *row as it is, if the lease
 * has ended.
 */
bool
store_lease_reread(StoreTable *lease, Lease *row)
{
	Snapshot snapshot = store_get_snapshot();
	bool found = store_lease_find(lease, snapshot, row->token, row);

	store_release_snapshot(snapshot);
	return found;
}

/* Does what store_lease_lock() does for the present version of a lease, without waiting. */
bool
store_lease_try_lock(StoreTable *lease, Lease *row, LeaseLockMode lock)
{
	TM_Result result = TM_Updated;

	while (result == TM_Updated && store_lease_reread(lease, row))
	{
		CHECK_FOR_INTERRUPTS();
		result = store_lease_lock(lease, row, lock, false);
	}
	return result == TM_Ok;
}

/*
 * Does what store_update() does for the lease or the job with this token or id, and keeps the
 * key-share locks of other transactions. The caller has locked the row.
 */
TM_Result
store_update_guarded(StoreTable *t, int64 id, ItemPointer tid, TupleTableSlot *slot)
{
	TM_Result result;

	store_guard_acquire(t, id);
	result = store_update(t, tid, slot);
	store_guard_release(t, id);
	return result;
}

/* Writes back a lease that the caller has locked with LEASE_NO_KEY_UPDATE. */
TM_Result
store_lease_update(StoreTable *lease, Lease *row)
{
	TupleTableSlot *slot = store_insert_slot(lease, 0);
	TM_Result result;

	store_lease_fill(slot, row);
	result = store_update_guarded(lease, row->token, &row->tid, slot);
	row->tid = slot->tts_tid;
	return result;
}

/*
 * Deletes a lease that the caller has found but not locked. The results are those of
 * store_lease_lock().
 *
 * A session that waits for a savepoint that is released then waits for the whole transaction, even
 * if an outer savepoint is rolled back. It must not hold the guard for so long. So inside of two
 * savepoints, this locks the row first.
 */
TM_Result
store_lease_delete(StoreTable *lease, Lease *row, bool wait)
{
	TM_Result result = TM_BeingModified;

	if (GetCurrentTransactionNestLevel() <= 2)
		result = store_delete(lease, &row->tid, wait);
	if (result != TM_BeingModified)
		return result;
	result = store_lease_lock(lease, row, LEASE_EXCLUSIVE, wait);
	return result == TM_Ok ? store_delete(lease, &row->tid, true) : result;
}
