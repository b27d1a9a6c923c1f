/*-------------------------------------------------------------------------
 *
 * lease_grace.c
 *		Keeps leases from expiring while commits are stalled.
 *
 * A commit stalls if the disk doesn't respond, or if a synchronous standby is away. A worker then
 * can't report its finished jobs, because it is waiting for its previous report. That is not the
 * jobs' fault, so we treat the stall as an outage for as long as it lasts.
 *
 * Only commits that use jobq count. Unlike in retention_hold.c, what matters here is the real time
 * that a client has been waiting, so we don't use the test clock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/compat.h"
#include "shmem/lease_grace.h"

#define STALLED_COMMIT_MS 5000

static CommitWait *my_wait = NULL;

/* Register the current transaction, which is about to write its commit record. Cannot fail. */
void
lease_grace_register_commit(DbSlot *db)
{
	my_wait = &jobq_commit_waits[backend_index_compat()];
	my_wait->db = db;
	my_wait->pid = MyProcPid;
	pg_write_barrier();
	pg_atomic_write_u64(&my_wait->started_at, GetCurrentTimestamp());
}

/* Return when the commit began if it is stalled, and otherwise 0. */
static TimestampTz
stalled_since(CommitWait *wait, TimestampTz now)
{
	TimestampTz since = pg_atomic_read_u64(&wait->started_at);

	pg_read_barrier();
	return since != 0 && TimestampDifferenceExceeds(since, now, STALLED_COMMIT_MS) ? since : 0;
}

/*
 * Unregister the current transaction, if it was registered. Cannot fail.
 *
 * After a stall, its leases may have expired before they became visible, so call this before waking
 * the scheduler.
 */
void
lease_grace_unregister_commit(void)
{
	if (my_wait == NULL)
		return;
	if (stalled_since(my_wait, GetCurrentTimestamp()) != 0)
		shmem_record_outage(my_wait->db);
	pg_write_barrier();
	pg_atomic_write_u64(&my_wait->started_at, 0);
	my_wait = NULL;
}

/*
 * Return the PID of the database's oldest stalled commit, and set *since to when it began, by the
 * server's clock. Returns 0 if there is none.
 */
int
lease_grace_find_stalled_commit(DbSlot *db, TimestampTz *since)
{
	TimestampTz now = GetCurrentTimestamp();
	int pid = 0;

	*since = DT_NOEND;
	for (int i = 0; i < MaxBackends; i++)
	{
		CommitWait *wait = &jobq_commit_waits[i];
		TimestampTz began = stalled_since(wait, now);

		if (began != 0 && began < *since && wait->db == db)
		{
			*since = began;
			pid = wait->pid;
		}
	}
	return pid;
}

/* Call this before reclaiming expired leases. It renews their grace period during a stall. */
void
lease_grace_renew_if_stalled(DbSlot *db)
{
	TimestampTz since;

	if (lease_grace_find_stalled_commit(db, &since) != 0)
		shmem_record_outage(db);
}
