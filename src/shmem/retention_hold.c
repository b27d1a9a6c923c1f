/*-------------------------------------------------------------------------
 *
 * retention_hold.c
 *		Keeps outcomes and history from being deleted while a commit hangs.
 *
 * A commit can hang while the synchronous standby is down, for example. Its rows then become
 * visible long after they were written, when it is too late for the commit to write anything else.
 * Commits that finish or reference jobs register here while they run; see outcome_retain_until().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"

#include "base/clock.h"
#include "base/compat.h"
#include "shmem/retention_hold.h"

#define HANG_THRESHOLD_USECS (15 * USECS_PER_MINUTE)

static RunningCommit *my_commit = NULL;

/* Register the current transaction, which is about to commit. Cannot fail. */
void
retention_hold_register_commit(DbSlot *db, TimestampTz now)
{
	my_commit = &jobq_running_commits[backend_index_compat()];
	my_commit->db = db;
	my_commit->statement_start = GetCurrentStatementStartTimestamp();
	pg_write_barrier();
	pg_atomic_write_u64(&my_commit->started_at, now);
}

/*
 * Is this commit hung? We also check the real clock, so that advancing test_clock() doesn't make a
 * commit look hung.
 */
static bool
commit_is_hung(RunningCommit *commit, TimestampTz now)
{
	TimestampTz since = pg_atomic_read_u64(&commit->started_at);

	pg_read_barrier();
	return since != 0 && since < now - HANG_THRESHOLD_USECS &&
		   commit->statement_start < GetCurrentTimestamp() - USECS_PER_SEC;
}

/* Unregister the current transaction, if it was registered. Cannot fail. */
void
retention_hold_unregister_commit(void)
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

/*
 * Return the last time a registered commit was hung in this database. That is the current time if
 * one is still hung, or 0 if it has never happened.
 */
TimestampTz
retention_hold_last_needed(DbSlot *db)
{
	TimestampTz now = clock_now();
	TimestampTz last;

	for (int i = 0; i < MaxBackends; i++)
		if (commit_is_hung(&jobq_running_commits[i], now) && jobq_running_commits[i].db == db)
			return now;
	pg_read_barrier(); /* commits set last_hung_commit_at before unregistering */
	last = pg_atomic_read_u64(&db->last_hung_commit_at);
	/* Ignore a time in the future, which means that the clock was set back. */
	return last <= now ? last : 0;
}
