/*-------------------------------------------------------------------------
 *
 * suspect.c
 *		Limits how many suspects a worker holds.
 *
 * A suspect is a job that has crashed JOBQ_CRASHES_TO_SUSPECT times in a row. A worker has room for
 * JOBQ_MAX_SUSPECTS of them, over all queues. From JOBQ_CRASHES_TO_ISOLATE on, one suspect needs all of
 * this room. Each suspect has a lease of its own, so the leases show what a worker holds.
 *
 * A claim locks the worker before it counts the leases, and keeps the lock until its transaction
 * ends if it takes a suspect. Otherwise two connections of a worker could both use the same room.
 * It never waits for this lock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/lock.h"

#include "base/debug.h"
#include "base/limits.h"
#include "jobs/claims/suspect.h"
#include "store/store.h"

/* The class of the advisory locks on workers. See also job_lock.c and group_lock.c. */
#define WORKER_LOCK_CLASS 0x4a53

/*
 * Returns the number that stands for a worker of the current user, which is never 0. The role is
 * part of it, so that no other role can use up the room of a worker by giving the same name.
 */
int64
suspect_worker_hash(const text *worker)
{
	const char *name = worker ? VARDATA_ANY(worker) : "";
	int length = worker ? VARSIZE_ANY_EXHDR(worker) : 0;

	return (int64) (hash_bytes_extended((const unsigned char *) name, length, GetUserId()) | 1);
}

static void
set_lock_tag(LOCKTAG *tag, int64 worker_hash)
{
	SET_LOCKTAG_ADVISORY(*tag, MyDatabaseId, (uint32) ((uint64) worker_hash >> 32),
						 (uint32) worker_hash, WORKER_LOCK_CLASS);
}

/* Returns how much of its worker's room a suspect needs. */
static int
quota_needed(int crashes)
{
	return crashes >= JOBQ_CRASHES_TO_ISOLATE ? JOBQ_MAX_SUSPECTS : 1;
}

/* Returns how much room the leases of a worker leave, those of this transaction included. */
static int
quota_remaining(DbSlot *db, int64 worker_hash)
{
	StoreTable *lease = store_open(TABLE_LEASE);
	int remaining = JOBQ_MAX_SUSPECTS;
	TimestampTz from;
	Snapshot snapshot;
	StoreScan scan;

	/* No lease ends before this time, so the scan skips the index entries of old ones. */
	SpinLockAcquire(&db->mutex);
	from = Min(db->lease_cursor, db->tasks[TASK_RECLAIM_EXPIRED_LEASES].requested_run_at);
	SpinLockRelease(&db->mutex);
	CommandCounterIncrement();
	snapshot = store_get_snapshot();
	store_lease_scan_by_holder(&scan, lease, snapshot, worker_hash, from);
	while (remaining > 0 && store_scan_next(&scan))
		remaining -= quota_needed(slot_int32_or_zero(scan.slot, Anum_lease_crashes));
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(lease);
	return remaining;
}

/*
 * Returns true if the worker has room for a suspect with so many crashes. It has none while another
 * transaction has locked the worker.
 */
bool
suspect_quota_allows(SuspectQuota *quota, int crashes)
{
	if (!quota->initialized)
	{
		int64 worker_hash = suspect_worker_hash(quota->worker);
		LOCKTAG tag;

		set_lock_tag(&tag, worker_hash);
		quota->initialized = true;
		quota->worker_locked =
			LockAcquire(&tag, ExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
		quota->remaining = quota->worker_locked ? quota_remaining(quota->db, worker_hash) : 0;
		DEBUG_POINT("suspects-counted");
	}
	return quota_needed(crashes) <= quota->remaining;
}

/* Notes that the claim has taken a suspect, for which suspect_quota_allows() has returned true. */
void
suspect_quota_consume(SuspectQuota *quota, int crashes)
{
	quota->remaining -= quota_needed(crashes);
	quota->claimed_any = true;
}

/* Unlocks the worker if the claim has taken no suspect, because the session may now wait. */
void
suspect_quota_end(SuspectQuota *quota)
{
	LOCKTAG tag;

	if (!quota->worker_locked || quota->claimed_any)
		return;
	set_lock_tag(&tag, suspect_worker_hash(quota->worker));
	(void) LockRelease(&tag, ExclusiveLock, false);
}
