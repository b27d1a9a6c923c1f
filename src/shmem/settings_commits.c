/*-------------------------------------------------------------------------
 *
 * settings_commits.c
 *		Tracks in-progress commits that change queue settings.
 *
 * A session caches queue settings, but its claims use newer snapshots, and must not start a job
 * under settings that are older than the job. Processing invalidations is not enough, because a
 * commit becomes visible before it sends them. The commit is therefore listed here from before it
 * becomes visible until its invalidations are sent. A hanging commit is not visible yet, so it
 * blocks no claims.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/snapmgr.h"

#include "base/compat.h"
#include "shmem/settings_commits.h"

static bool commit_registered = false;

/* Register the current transaction, which is about to commit. Cannot fail. */
void
settings_commit_begin(TransactionId xid)
{
	Assert(!commit_registered);

	pg_atomic_write_u32(&jobq_settings_commits[backend_index_compat()], xid);
	pg_atomic_fetch_add_u64(&settings_commits_for_my_db()->nstarted, 1);
	commit_registered = true;
}

/* Unregister the current transaction, if it was registered. Cannot fail. */
void
settings_commit_end(void)
{
	if (!commit_registered)
		return;
	pg_atomic_fetch_add_u64(&settings_commits_for_my_db()->nfinished, 1);
	pg_atomic_write_u32(&jobq_settings_commits[backend_index_compat()], InvalidTransactionId);
	commit_registered = false;
}

/* Slow path of settings_commits_visible_since(), used when a settings commit has started. */
bool
settings_commits_scan(uint64 nfinished, Snapshot snapshot)
{
	for (int i = 0; i < MaxBackends; i++)
	{
		TransactionId xid = pg_atomic_read_u32(&jobq_settings_commits[i]);

		if (TransactionIdIsValid(xid) && !XidInMVCCSnapshot(xid, snapshot))
			return true;
	}
	pg_read_barrier(); /* commits increment nfinished before unregistering */
	return settings_commits_num_finished() != nfinished;
}
