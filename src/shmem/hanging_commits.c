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

#define HANGS_AFTER (15 * USECS_PER_MINUTE)

static RunningCommit *listed = NULL;

/* Lists the current transaction, which is about to commit. Cannot fail. */
void
hanging_commits_list(DbSlot *db, TimestampTz now)
{
	listed = &jobq_running_commits[backend_index_compat()];
	listed->db = db;
	listed->statement_start = GetCurrentStatementStartTimestamp();
	pg_write_barrier();
	pg_atomic_write_u64(&listed->since, now);
}

/* Returns true if a commit hangs. It does not if only test_clock() has let the time pass. */
static bool
hangs(RunningCommit *commit, TimestampTz now)
{
	TimestampTz since = pg_atomic_read_u64(&commit->since);

	pg_read_barrier();
	return since != 0 && since < now - HANGS_AFTER &&
		   commit->statement_start < GetCurrentTimestamp() - USECS_PER_SEC;
}

/* Removes the current transaction from the list, if it is there. Cannot fail. */
void
hanging_commits_unlist(void)
{
	TimestampTz now;

	if (listed == NULL)
		return;
	now = clock_now();
	if (hangs(listed, now))
		pg_atomic_exchange_u64(&listed->db->last_hang, now);
	pg_atomic_write_u64(&listed->since, 0);
	listed = NULL;
}

/* Returns when a listed commit of a database last hung: now if one does, 0 if none ever did. */
TimestampTz
hanging_commits_last(DbSlot *db)
{
	TimestampTz now = clock_now();
	TimestampTz last;

	for (int i = 0; i < MaxBackends; i++)
		if (hangs(&jobq_running_commits[i], now) && jobq_running_commits[i].db == db)
			return now;
	pg_read_barrier(); /* A commit sets last_hang before it leaves the list. */
	last = pg_atomic_read_u64(&db->last_hang);
	return last <= now ? last : 0; /* The clock may have been set back. */
}
