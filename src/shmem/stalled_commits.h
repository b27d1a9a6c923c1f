/* stalled_commits.h: detection of commits that are waiting for a disk or a standby */
#ifndef JOBQ_STALLED_COMMITS_H
#define JOBQ_STALLED_COMMITS_H

#include "shmem/shmem.h"

extern void stalled_commits_register(DbSlot *db);
extern void stalled_commits_unregister(void);
extern int stalled_commits_find(DbSlot *db, TimestampTz *since);
extern void stalled_commits_hold_leases(DbSlot *db);

#endif
