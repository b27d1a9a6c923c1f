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

static bool listed = false;

/* Lists the current transaction, which is about to commit. Cannot fail. */
void
settings_commit_begin(TransactionId xid)
{
	Assert(!listed);

	pg_atomic_write_u32(&jobq_settings_commits[backend_index_compat()], xid);
	pg_atomic_fetch_add_u64(&settings_commits_here()->begun, 1);
	listed = true;
}

/* Removes it from the list, if it is there. Cannot fail. */
void
settings_commit_end(void)
{
	if (!listed)
		return;
	pg_atomic_fetch_add_u64(&settings_commits_here()->ended, 1);
	pg_atomic_write_u32(&jobq_settings_commits[backend_index_compat()], InvalidTransactionId);
	listed = false;
}

/* Does the work of settings_commits_since() if a commit has begun. */
bool
settings_commits_search(uint64 known, Snapshot snapshot)
{
	for (int i = 0; i < MaxBackends; i++)
	{
		TransactionId xid = pg_atomic_read_u32(&jobq_settings_commits[i]);

		if (TransactionIdIsValid(xid) && !XidInMVCCSnapshot(xid, snapshot))
			return true;
	}
	pg_read_barrier(); /* A commit counts as ended before it leaves the list. */
	return settings_commits_ended() != known;
}
