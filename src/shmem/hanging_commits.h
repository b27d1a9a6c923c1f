/* hanging_commits.h: detection of hung commits */
#ifndef JOBQ_HANGING_COMMITS_H
#define JOBQ_HANGING_COMMITS_H

#include "shmem/shmem.h"

extern void hanging_commits_register(DbSlot *db, TimestampTz now);
extern void hanging_commits_unregister(void);
extern TimestampTz hanging_commits_last_seen(DbSlot *db);

#endif
