/*-------------------------------------------------------------------------
 *
 * suspect.c
 *		Limits how many suspects a worker holds.
 *
 * A suspect is a job that has crashed JOBQ_SUSPECT_CRASHES times in a row. A worker has room for
 * JOBQ_MAX_SUSPECTS of them, over all queues. From JOBQ_ALONE_CRASHES on, one suspect needs all of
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
#define LOCK_CLASS 0x4a53

/*
 * Returns the number that stands for a worker of the current user, which is never 0. The role is
 * part of it, so that no other role can use up the room of a worker by giving the same name.
 */
int64
suspect_holder(const text *worker)
{
	const char *name = worker ? VARDATA_ANY(worker) : "";
	int length = worker ? VARSIZE_ANY_EXHDR(worker) : 0;

	return (int64) (hash_bytes_extended((const unsigned char *) name, length, GetUserId()) | 1);
}

static void
set_lock_tag(LOCKTAG *tag, int64 holder)
{
	SET_LOCKTAG_ADVISORY(*tag, MyDatabaseId, (uint32) ((uint64) holder >> 32), (uint32) holder,
						 LOCK_CLASS);
}

/* Returns how much of its worker's room a suspect needs. */
static int
room_needed(int crashes)
{
	return crashes >= JOBQ_ALONE_CRASHES ? JOBQ_MAX_SUSPECTS : 1;
}

/* Returns how much room the leases of a worker leave, those of this transaction included. */
static int
room_left(DbSlot *db, int64 holder)
{
	StoreTable *lease = store_open(TABLE_LEASE);
	int left = JOBQ_MAX_SUSPECTS;
	TimestampTz from;
	Snapshot snapshot;
	StoreScan scan;

	/* No lease ends before this time, so the scan skips the index entries of old ones. */
	SpinLockAcquire(&db->mutex);
	from = Min(db->lease_cursor, db->tasks[TASK_END_EXPIRED_LEASES].announced);
	SpinLockRelease(&db->mutex);
	CommandCounterIncrement();
	snapshot = store_snapshot();
	store_lease_scan_holder(&scan, lease, snapshot, holder, from);
	while (left > 0 && store_scan_next(&scan))
		left -= room_needed(slot_count(scan.slot, Anum_lease_crashes));
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	store_close(lease);
	return left;
}

/*
 * Returns true if the worker has room for a suspect with so many crashes. It has none while another
 * transaction has locked the worker.
 */
bool
suspect_fits(SuspectRoom *room, int crashes)
{
	if (!room->counted)
	{
		int64 holder = suspect_holder(room->worker);
		LOCKTAG tag;

		set_lock_tag(&tag, holder);
		room->counted = true;
		room->locked = LockAcquire(&tag, ExclusiveLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
		room->free = room->locked ? room_left(room->db, holder) : 0;
		DEBUG_POINT("suspects-counted");
	}
	return room_needed(crashes) <= room->free;
}

/* Notes that the claim has taken a suspect, for which suspect_fits() has returned true. */
void
suspect_taken(SuspectRoom *room, int crashes)
{
	room->free -= room_needed(crashes);
	room->used = true;
}

/* Unlocks the worker if the claim has taken no suspect, because the session may now wait. */
void
suspect_room_end(SuspectRoom *room)
{
	LOCKTAG tag;

	if (!room->locked || room->used)
		return;
	set_lock_tag(&tag, suspect_holder(room->worker));
	(void) LockRelease(&tag, ExclusiveLock, false);
}
