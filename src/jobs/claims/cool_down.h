/* cool_down.h: periods during which a queue or group starts no jobs */
#ifndef JOBQ_COOL_DOWN_H
#define JOBQ_COOL_DOWN_H

#include "cache/queue_cache.h"

#define COOL_DOWN_MAX_USECS USECS_PER_DAY

extern void cool_down_begin(QueueInfo *queue, const text *key, TimestampTz until);
extern void cool_down_inherit(QueueInfo *queue);
extern void cool_down_end(QueueInfo *queue, const text *key);
extern bool cool_down_is_active(QueueInfo *queue, const text *key);

#endif
