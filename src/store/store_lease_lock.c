/*-------------------------------------------------------------------------
 *
 * store_lease_lock.c
 *		Locks, updates and deletes lease rows, and locks the rows of leased jobs.
 *
 * We rely on a key-share lock to keep other transactions from releasing a lease or finishing a job.
 * PostgreSQL's tuple locks don't quite guarantee that:
 *
 * - heap_lock_tuple() releases the buffer lock before granting a key-share lock, and can miss an
 *   exclusive lock acquired in that window.
 * - heap_update() releases the buffer lock while looking for free space on another page, and can
 *   overwrite a key-share lock acquired in that window.
 * - A key-share lock can be granted on an outdated version of the row.
 *
 * We close these races by serializing such operations with a per-row "guard", a heavyweight lock
 * held for just one operation. A session must not wait for a tuple lock while holding the guard,
 * because the tuple lock's holder may need the guard again. It is OK to wait for a transaction that
 * has just deleted the row, since deletion is atomic and doesn't need the guard.
 *
 * The guard is always acquired in the same mode, so that its holder can reacquire it even while
 * others are waiting.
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
#include "store/store_lease_lock.h"

/* How long to sleep before retrying when a transaction is in the middle of releasing its locks. */
#define LOCK_RELEASE_WAIT_USECS 200

/* Summary of the transactions that have locked or modified a tuple. */
typedef struct TupleLockers
{
	TransactionId blocker_xid; /* first in-progress holder of a conflicting lock */
	TransactionId updater_xid; /* in-progress, nonconflicting updater */
	bool updated_or_deleted;   /* updated or deleted by a committed transaction? */
	bool held_by_my_xact;      /* do we hold a conflicting lock, or did we update it? */
} TupleLockers;

/*
 * Build the lock tag for a row's guard lock (see the file header). id is the lease token or job ID.
 */
static LOCKTAG
guard_locktag(const StoreTable *t, int64 id)
{
	LOCKTAG tag;

	Assert(t->table_id == TABLE_LEASE || t->table_id == TABLE_JOB);

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, RelationGetRelid(t->rel), (uint32) id, 0);
	return tag;
}

/*
 * Add one transaction to *lockers. We keep the first blocker rather than the newest. Otherwise, two
 * deadlocked sessions could keep waiting on a series of short transactions instead of on each
 * other, and the deadlock would never be detected.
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

/*
 * Check whether the requested lock conflicts with an existing tuple lock. The flags give the
 * existing lock's mode; both are false for the modes between key-share and exclusive.
 */
static inline bool
locks_conflict(LeaseLockMode lock, bool exclusive, bool key_share)
{
	return exclusive || lock == LEASE_EXCLUSIVE || (lock == LEASE_NO_KEY_UPDATE && !key_share);
}

/* Inspect a tuple's xmax for conflicts with lock. The caller must hold the buffer lock. */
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
 * Check whether the tuple at tid, and any uncommitted newer versions, can be locked without
 * waiting. The return values are as for store_lease_lock(). *lockers describes the last version
 * examined.
 */
static TM_Result
check_update_chain(StoreTable *t, ItemPointerData tid, LeaseLockMode lock, TupleLockers *lockers)
{
	TransactionId writer = InvalidTransactionId;

	do
	{
		HeapTupleData tuple = {.t_self = tid};
		Buffer buffer;

		*lockers = (TupleLockers) {0};
		/* If the updater just aborted, its tuple may have been pruned and the TID reused. */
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
 * Wait before retrying a failed lock attempt. If there is no blocking transaction, another session
 * may be queued for the tuple, so we queue behind it. As in heapam, we skip the queue if we already
 * hold a lock on the tuple, since that session is waiting for us.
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
 * Return another in-progress transaction that would block the given lock on the tuple at tid, or
 * InvalidTransactionId if there is none. No lock is acquired. An exclusive lock is blocked by any
 * other locker, but a key-share lock only by one that is finishing the job or releasing the lease.
 */
TransactionId
store_get_blocking_xid(StoreTable *t, ItemPointer tid, LeaseLockMode lock)
{
	TupleLockers lockers;

	(void) check_update_chain(t, *tid, lock, &lockers);
	return lockers.blocker_xid;
}

/* Is the tuple at tid the current version, and could we lock it without waiting? */
bool
store_can_lock(StoreTable *t, ItemPointer tid, LeaseLockMode lock)
{
	TupleLockers lockers;

	return check_update_chain(t, *tid, lock, &lockers) == TM_Ok;
}

/*
 * Return true if this transaction has written the row, or holds a lock on it that conflicts with
 * the given mode. The slot must come from store_create_slot().
 */
bool
store_row_held_by_my_xact(StoreTable *t, TupleTableSlot *row, LeaseLockMode lock)
{
	HeapTupleHeader tuple = ExecFetchSlotHeapTuple(row, false, NULL)->t_data;
	TupleLockers lockers;

	(void) check_update_chain(t, row->tts_tid, lock, &lockers);
	return lockers.held_by_my_xact ||
		   TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple));
}

/* Wait for a transaction to commit or abort. Returns false if xid is invalid. */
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

/*
 * Acquire a row's guard, the heavyweight lock that serializes attempts to lock or update the row.
 * The caller must not wait for a row lock until it has called store_guard_release().
 */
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
 * Try to acquire the lock that keeps a multi-job lease from being extended and expired at the same
 * time. Never waits.
 *
 * extend() holds this lock in ShareLock mode for the duration of the call. A transaction that
 * expires jobs without locking the lease row holds it in ExclusiveLock mode until commit or abort.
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

/*
 * If the lease has been extended since we read it, even by an uncommitted transaction, apply the
 * new expiry time and extended_late flag to *row.
 */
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

/* Update the statistics if the tuple lock we just acquired required a multixact. */
static inline void
count_multixact(TupleTableSlot *slot)
{
	if (ExecFetchSlotHeapTuple(slot, false, NULL)->t_data->t_infomask & HEAP_XMAX_IS_MULTI)
		pg_atomic_fetch_add_u64(&installation_db_slot()->num_multixacts, 1);
}

/*
 * Lock a tuple and fetch it into slot. For key-share and exclusive locks, we do this under the
 * row's guard lock, to avoid the races described in the file header.
 */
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
 * Lock a lease that the caller has already looked up. The possible results are:
 * - TM_Ok: *row now holds the locked version.
 * - TM_Updated: the lease was concurrently updated, usually by extend(). Look up the token again.
 * - TM_Deleted: the lease no longer exists.
 * - TM_WouldBlock (only if wait is false): another transaction holds a conflicting lock, or is
 *   about to lock the lease.
 */
TM_Result
store_lease_lock(StoreTable *lease, Lease *row, LeaseLockMode lock, bool wait)
{
	TupleTableSlot *slot = store_create_slot(lease);
	Snapshot snapshot = store_get_snapshot(); /* prevents pruning while we wait */
	TM_Result result = lock_tuple_guarded(lease, row->token, row->tid, snapshot, slot, lock, wait);

	store_release_snapshot(snapshot);
	if (result == TM_Ok)
		store_lease_read(slot, row);
	ExecDropSingleTupleTableSlot(slot);
	return result;
}

/*
 * Lock the job at the given position in a lease, and fetch it into a slot from store_create_slot().
 * Returns TM_Ok, TM_WouldBlock, or TM_Deleted if the job is no longer active under this lease.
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
 * Refresh *row with the lease's current version. Returns false, leaving *row unchanged, if the
 * lease no longer exists.
 */
bool
store_lease_reread(StoreTable *lease, Lease *row)
{
	Snapshot snapshot = store_get_snapshot();
	bool found = store_lease_find(lease, snapshot, row->token, row);

	store_release_snapshot(snapshot);
	return found;
}

/* Try to lock the current version of a lease without waiting. Returns true on success. */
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
 * Like store_update(), but hold the row's guard lock (see the file header) so that concurrent
 * key-share locks aren't lost. id is the lease token or job ID. The caller must have locked the
 * row.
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

/* Write back a lease that the caller has locked with LEASE_NO_KEY_UPDATE. */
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
 * Delete a lease that the caller has looked up but not locked. The return values are as for
 * store_lease_lock().
 *
 * Another session may block on our deletion while holding the row's guard lock (see the file
 * header). Once our savepoint is released, that session would stay blocked until our top-level
 * transaction ends, even if we roll back to an outer savepoint. That is too long to hold the guard,
 * so if we are two or more savepoints deep, we lock the row before deleting it.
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
