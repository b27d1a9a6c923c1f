/* purge_queue.h: deleting a queue's finished or lost jobs */
#ifndef JOBQ_PURGE_QUEUE_H
#define JOBQ_PURGE_QUEUE_H

#include "cache/installation.h"
#include "cache/queue_cache.h"

extern int64 purge_table(QueueInfo *queue, JobqTable table_id, bool wait, int64 max_jobs);

#endif
