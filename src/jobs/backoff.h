/* backoff.h: how long a failed job waits */
#ifndef JOBQ_BACKOFF_H
#define JOBQ_BACKOFF_H

#include "cache/queue_cache.h"

extern int64 backoff_delay(QueueInfo *queue, int attempt, const text *error);
extern bool backoff_function_fits(Oid oid);
extern Oid backoff_owner(const char *owner);
extern Oid backoff_function(const char *signature, Oid role);

#endif
