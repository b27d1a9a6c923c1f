/* backoff.h: retry delays for failed jobs */
#ifndef JOBQ_BACKOFF_H
#define JOBQ_BACKOFF_H

#include "cache/queue_cache.h"

extern int64 backoff_delay(const QueueInfo *queue, int attempt);

#endif
