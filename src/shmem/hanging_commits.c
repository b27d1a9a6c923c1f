/*-------------------------------------------------------------------------
 *
 * hanging_commits.c
 *		Detects commits that hang, for example while the synchronous standby is down.
 *
 * Such a commit's rows become visible long after they were written, when it is too late for the
 * commit to write anything else. Commits for which this matters register here while they run.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"

#include "base/clock.h"
#include "base/compat.h"
#include "shmem/hanging_commits.h"

#define HANG_THRESHOLD_USECS (15 * USECS_PER_MINUTE)

static RunningCommit *my_commit = NULL;

/* Lists the current transaction, which is about to commit. Cannot fail. */
void
hanging_commits_register(DbSlot *db, TimestampTz now)
{
	my_commit = &jobq_running_commits[backend_index_compat()];
	my_commit->db = db;
	my_commit->statement_start = GetCurrentStatementStartTimestamp();
	pg_write_barrier();
	pg_atomic_write_u64(&my_commit->started_at, now);
}

/* Returns true if a commit hangs. It does not if only test_clock() has let the time pass. */
static bool
commit_is_hung(RunningCommit *commit, TimestampTz now)
{
	TimestampTz since = pg_atomic_read_u64(&commit->started_at);

	pg_read_barrier();
	return since != 0 && since < now - HANG_THRESHOLD_USECS &&
		   commit->statement_start < GetCurrentTimestamp() - USECS_PER_SEC;
}

/* Removes the current transaction from the list, if it is there. Cannot fail. */
void
hanging_commits_unregister(void)
{
	TimestampTz now;

	if (my_commit == NULL)
		return;
	now = clock_now();
	if (commit_is_hung(my_commit, now))
		pg_atomic_exchange_u64(&my_commit->db->last_hung_commit_at, now);
	pg_atomic_write_u64(&my_commit->started_at, 0);
	my_commit = NULL;
}

/* Returns when a listed commit of a database last hung: now if one does, 0 if none ever did. */
TimestampTz
hanging_commits_last_seen(DbSlot *db)
{
	TimestampTz now = clock_now();
	TimestampTz last;

	for (int i = 0; i < MaxBackends; i++)
		if (commit_is_hung(&jobq_running_commits[i], now) && jobq_running_commits[i].db == db)
			return now;
	pg_read_barrier(); /* A commit sets last_hang before it leaves the list. */
	last = pg_atomic_read_u64(&db->last_hung_commit_at);
	return last <= now ? last : 0; /* The clock may have been set back. */
}
