/*-------------------------------------------------------------------------
 *
 * lease_extension.c
 *		Holds the new expiry times of leases whose rows were locked when extend() was called.
 *
 * A worker may complete a job in a long transaction while sending heartbeats over another
 * connection. That transaction has locked or deleted the lease row, so extend() cannot update it.
 * Nor can extend() wait, since the transaction might outlast the lease. Instead, it records the new
 * expiry time here. Any process about to reclaim an expired lease checks here after locking the
 * row.
 *
 * Only an unexpired lease can be extended this way. To keep the two sides from racing, each follows
 * a fixed order:
 *
 * - extend() acquires lease_extension_lock, checks that the lease hasn't expired, and then writes
 *   its entry.
 * - The reclaimer checks that the lease has expired, and then acquires the lock and looks for an
 *   entry.
 *
 * The entries are lost in a server restart, but existing leases then get a grace period in which
 * their workers can extend them again. See session_liveness.c.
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

/* Number of slots to probe for an entry, starting at the hash of its token. */
#define MAX_PROBES 64

/*
 * If a late heartbeat extended a lease to its deadline, keep the entry for this long afterward. It
 * shows the scheduler that the worker was still alive.
 */
#define LATE_RETENTION_USECS USECS_PER_MINUTE

/* Hash a token to find the first slot to probe. */
static uint32
hash_token(int64 token)
{
	return hash_combine(hash_bytes((unsigned char *) &token, sizeof(token)), MyDatabaseId);
}

/*
 * Extend a lease to new_expiry in shared memory. old_expiry is the expiry time in the lease row,
 * and "late" corresponds to Lease.extended_late. This never shortens a lease. It takes effect
 * immediately and is not undone by a rollback.
 *
 * The slots are shared by all databases, so there is a quota: a queue gets a new slot only if,
 * among the slots we probe, the free ones outnumber those it already owns. Otherwise, a single
 * worker could keep all the others from extending their leases.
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
	int nowned = 0; /* probed slots that belong to this queue */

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
			nowned = -1; /* reusing the lease's slot, so bypass the quota */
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

/* Copy a lease's entry into *extension. Returns false if there is none. */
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
 * Return the expiry time recorded in shared memory for a lease, or DT_NOBEGIN if there is none. If
 * an entry is found and queue_id isn't NULL, *queue_id is set to the lease's queue.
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

/* Does the lease have an entry in shared memory with extended_late set? */
bool
lease_extension_was_late(int64 token)
{
	LeaseExtension extension;

	return find_extension(token, &extension) && extension.extended_late;
}
