/* settings_commits.h: the commits that are changing settings */
#ifndef JOBQ_SETTINGS_COMMITS_H
#define JOBQ_SETTINGS_COMMITS_H

#include "miscadmin.h"
#include "utils/snapshot.h"

#include "shmem/shmem.h"

extern void settings_commit_begin(TransactionId xid);
extern void settings_commit_end(void);
extern bool settings_commits_search(uint64 known, Snapshot snapshot);

static inline SettingsCommits *
settings_commits_here(void)
{
	return &jobq_shared->settings_commits[MyDatabaseId % SETTINGS_COMMIT_SLOTS];
}

/* Returns how many of these commits have sent their invalidation, or have failed. */
static inline uint64
settings_commits_ended(void)
{
	return pg_atomic_read_u64(&settings_commits_here()->ended);
}

/*
 * Returns true if a snapshot may show a commit that had not ended when settings_commits_ended()
 * returned known.
 */
static inline bool
settings_commits_since(uint64 known, Snapshot snapshot)
{
	return pg_atomic_read_u64(&settings_commits_here()->begun) != known &&
		   settings_commits_search(known, snapshot);
}

#endif
