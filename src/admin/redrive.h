/* redrive.h: turns dead letters back into jobs */
#ifndef JOBQ_REDRIVE_H
#define JOBQ_REDRIVE_H

#include "cache/queue_cache.h"
#include "store/store_group.h"

extern bool redrive_blocked_group(QueueInfo *queue, const BlockedGroup *blocked);
extern void redrive_jobs(const int64 *ids, const char **statuses, int n);

#endif
