/*-------------------------------------------------------------------------
 *
 * lease_extension.c
 *		Holds the new expiry times of leases whose rows were locked when extend() was called.
 *
 * A worker can complete a job in a long transaction, and send heartbeats over another connection.
 * The transaction has then deleted or locked the row of the lease, so extend() cannot write the new
 * end into it. It must not wait either, since the transaction may last longer than the lease. So it
 * notes the new end here. A process that is about to end an expired lease looks here first, after
 * it has locked the row.
 *
 * Only a lease that has not expired can be extended in this way. Both sides read the clock in a
 * fixed order, so that none of them can miss the other:
 *
 *	- extend() takes the lock, then compares the end of the lease with the clock, then writes.
 *	- A process that ends a lease compares its end with the clock, then takes the lock and reads.
 *
 * A restart of the server loses these notes. After it, workers have time to extend their leases
 * again, because no lease from before the start ends at once: see session_liveness.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "miscadmin.h"

#include "base/clock.h"
#include "shmem/lease_extension.h"
#include "shmem/shmem.h"
#include "shmem/test_clock.h"

/* A note can be in any of so many slots, beginning at the hash of its token. */
#define MAX_PROBES 64

/* For so long after the deadline, a note still tells the scheduler that the worker was alive. */
#define LATE_RETENTION_USECS USECS_PER_MINUTE

/* Returns the first slot in which the note of a token can be. */
static uint32
hash_token(int64 token)
{
	return hash_combine(hash_bytes((unsigned char *) &token, sizeof(token)), MyDatabaseId);
}

/*
 * Notes that a lease, which ends at `ends` according to its row, lasts until `until`. Never makes
 * it shorter. The effect does not wait for a commit, and a rollback does not undo it. late is
 * as Lease.extended_late.
 *
 * All databases share the slots. So a queue leaves at least as many of them free as it has, among
 * those where the note can be. Otherwise a single worker could keep all others from extending their
 * leases.
 */
LeaseExtensionResult
lease_extension_record(int64 token, int32 queue_id, TimestampTz old_expiry, TimestampTz new_expiry,
					   bool late)
{
	LeaseExtension *slot = NULL;
	LeaseExtensionResult result = LEASE_EXTENSION_RECORDED;
	uint32 first = hash_token(token);
	TimestampTz now;
	TimestampTz server_now;
	int nfree = 0;
	int nowned = 0; /* slots of the queue */

	LWLockAcquire(&jobq_shared->lease_extension_lock, LW_EXCLUSIVE);
	now = clock_now();
	server_now = test_clock_to_server(now);
	for (int i = 0; i < MAX_PROBES; i++)
	{
		LeaseExtension *e = &jobq_shared->lease_extensions[(first + i) % LEASE_EXTENSION_SLOTS];

		if (e->token == token && e->db_oid == MyDatabaseId)
		{
			slot = e;
			old_expiry = Max(old_expiry, e->expires_at);
			new_expiry = Max(new_expiry, e->expires_at);
			late |= e->extended_late;
			nowned = -1; /* the lease has a slot already */
			break;
		}
		if (e->reusable_at > server_now)
			nowned += e->queue_id == queue_id && e->db_oid == MyDatabaseId;
		else if (nfree++ == 0)
			slot = e;
	}
	if (old_expiry <= now)
		result = LEASE_EXTENSION_TOO_LATE;
	else if (nowned >= nfree)
		result = LEASE_EXTENSION_FULL;
	else
	{
		slot->db_oid = MyDatabaseId;
		slot->queue_id = queue_id;
		slot->token = token;
		slot->expires_at = new_expiry;
		slot->extended_late = late;
		slot->reusable_at = test_clock_to_server(new_expiry) + (late ? LATE_RETENTION_USECS : 0);
	}
	LWLockRelease(&jobq_shared->lease_extension_lock);
	return result;
}

/* Copies the note of a lease. Returns false if there is none. */
static bool
find_extension(int64 token, LeaseExtension *extension)
{
	uint32 first = hash_token(token);
	bool found = false;

	LWLockAcquire(&jobq_shared->lease_extension_lock, LW_SHARED);
	for (int i = 0; i < MAX_PROBES && !found; i++)
	{
		*extension = jobq_shared->lease_extensions[(first + i) % LEASE_EXTENSION_SLOTS];
		found = extension->token == token && extension->db_oid == MyDatabaseId;
	}
	LWLockRelease(&jobq_shared->lease_extension_lock);
	return found;
}

/*
 * Returns until when a lease lasts according to its note, or DT_NOBEGIN if there is none. Sets
 * *queue_id to its queue, unless queue_id is NULL.
 */
TimestampTz
lease_extension_get_expiry(int64 token, int32 *queue_id)
{
	LeaseExtension extension;

	if (!find_extension(token, &extension))
		return DT_NOBEGIN;
	if (queue_id)
		*queue_id = extension.queue_id;
	return extension.expires_at;
}

/* Returns true if a lease has a note that was made with late. */
bool
lease_extension_was_late(int64 token)
{
	LeaseExtension extension;

	return find_extension(token, &extension) && extension.extended_late;
}
