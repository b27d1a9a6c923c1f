/*-------------------------------------------------------------------------
 *
 * suspect.c
 *		Per-worker quota for suspected poison jobs.
 *
 * A suspect is a job that has crashed JOBQ_CRASHES_TO_SUSPECT times in a row. A worker may hold up
 * to JOBQ_MAX_SUSPECTS of them across all queues. After JOBQ_CRASHES_TO_ISOLATE crashes, a single
 * suspect uses the entire quota. Each suspect gets its own lease, so we can compute a worker's
 * usage from its leases.
 *
 * A claim acquires an advisory lock on the worker before counting, and holds it until end of
 * transaction if it claims a suspect. Otherwise, two connections from one worker could race and
 * exceed the quota. We never wait for this lock.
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
#include "store/store_lease.h"

/* Advisory lock class for workers; must differ from those in job_lock.c and group_lock.c */
#define WORKER_LOCK_CLASS 0x4a53

/*
 * Return a nonzero hash of the worker name and current role. Including the role prevents another
 * role from exhausting a worker's quota by using the same name.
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

/* Return how much of the quota a suspect with this crash count uses. */
static int
quota_needed(int crashes)
{
	return crashes >= JOBQ_CRASHES_TO_ISOLATE ? JOBQ_MAX_SUSPECTS : 1;
}

/* Compute a worker's unused quota from its leases, including our own uncommitted ones. */
static int
quota_remaining(DbSlot *db, int64 worker_hash)
{
	StoreTable *lease = store_open(TABLE_LEASE);
	int remaining = JOBQ_MAX_SUSPECTS;
	TimestampTz from;
	Snapshot snapshot;
	StoreScan scan;

	/* No lease expires before "from", so start the scan there to skip dead index entries. */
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
 * Can the worker accept a suspect with this crash count? Always false if another transaction holds
 * the worker's lock.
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

/* Charge a claimed suspect to the quota. suspect_quota_allows() must have returned true. */
void
suspect_quota_consume(SuspectQuota *quota, int crashes)
{
	quota->remaining -= quota_needed(crashes);
	quota->claimed_suspect = true;
}

/*
 * Release the advisory lock on the worker, since the session may be about to wait for jobs. If we
 * claimed a suspect, however, keep the lock until end of transaction.
 */
void
suspect_quota_end(SuspectQuota *quota)
{
	LOCKTAG tag;

	if (!quota->worker_locked || quota->claimed_suspect)
		return;
	set_lock_tag(&tag, suspect_worker_hash(quota->worker));
	(void) LockRelease(&tag, ExclusiveLock, false);
}
