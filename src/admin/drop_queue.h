/* drop_queue.h: deleting all jobs in a queue */
#ifndef JOBQ_DROP_QUEUE_H
#define JOBQ_DROP_QUEUE_H

#include "cache/queue_cache.h"

extern void drop_queue_wait_for_lockers(QueueInfo *queue);
extern void drop_queue_delete_jobs(QueueInfo *queue);

#endif
