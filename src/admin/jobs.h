/* jobs.h: changes to a queue's individual jobs */
#ifndef JOBQ_JOBS_H
#define JOBQ_JOBS_H

#include "cache/queue_cache.h"

extern void jobs_cancel_waiting(const QueueInfo *queue);

#endif
