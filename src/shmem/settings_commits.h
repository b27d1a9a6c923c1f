/* settings_commits.h: tracks in-progress commits that change queue settings */
#ifndef JOBQ_SETTINGS_COMMITS_H
#define JOBQ_SETTINGS_COMMITS_H

#include "miscadmin.h"
#include "utils/snapshot.h"

#include "shmem/shmem.h"

extern void settings_commit_begin(TransactionId xid);
extern void settings_commit_end(void);
extern bool settings_commits_scan(uint64 nfinished, Snapshot snapshot);

static inline SettingsCommitCounters *
settings_commits_for_my_db(void)
{
	return &jobq_shared->settings_commits[MyDatabaseId % SETTINGS_COMMIT_SLOTS];
}

/* Return the number of settings commits that have sent their invalidations or aborted. */
static inline uint64
settings_commits_num_finished(void)
{
	return pg_atomic_read_u64(&settings_commits_for_my_db()->nfinished);
}

/*
 * Return true if the snapshot may see a settings change that the caller hasn't processed yet.
 * nfinished is an earlier result of settings_commits_num_finished(); changes that had finished by
 * then are ignored.
 */
static inline bool
settings_commits_visible_since(uint64 nfinished, Snapshot snapshot)
{
	return pg_atomic_read_u64(&settings_commits_for_my_db()->nstarted) != nfinished &&
		   settings_commits_scan(nfinished, snapshot);
}

#endif
