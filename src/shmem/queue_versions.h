/* queue_versions.h: the application versions that a queue's workers have reported */
#ifndef JOBQ_QUEUE_VERSIONS_H
#define JOBQ_QUEUE_VERSIONS_H

#include "shmem/shmem.h"

extern void queue_versions_record(QueueSlot *slot, const char *version, TimestampTz now,
								  int64 uptime, bool predates_restart);
extern void queue_versions_read(QueueSlot *slot, QueueVersionHistory *versions);

#endif
