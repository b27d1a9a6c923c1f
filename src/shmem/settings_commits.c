/*-------------------------------------------------------------------------
 *
 * settings_commits.c
 *		The commits that are changing settings.
 *
 * A session caches the settings of queues, but a claim finds jobs with later snapshots. It must not
 * start a job by settings that are older than the job. Accepting invalidations would not be enough,
 * because a commit is visible before it sends them. So it is listed here from before it is visible
 * until it has sent them. A commit that hangs is not visible, and holds up no claim.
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
