/* limit.h: limits how many jobs of a queue run at the same time, and how many start per second */
#ifndef JOBQ_LIMIT_H
#define JOBQ_LIMIT_H

#include "jobq.h"

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"

/*
 * The shortest time between two writes of a queue's row in jobq.queue_rate. If the rate is free
 * again within this time, the scheduler writes the row only when it is terminated.
 */
#define RATE_SAVE_GAP USECS_PER_SEC

static inline bool
limit_has_rate(const QueueInfo *queue)
{
	return queue->rates[RATE_OWN].gap > 0 || queue->rates[RATE_SHARED].gap > 0;
}

/* Returns true if a claim must call limit_reserve(). */
static inline bool
limit_applies(const QueueInfo *queue)
{
	return queue->concurrency > 0 || limit_has_rate(queue);
}

extern int limit_reserve(QueueInfo *queue, int wanted);
extern void limit_return(QueueInfo *queue, int reserved, int taken);
extern void limit_forget_starts(QueueInfo *queue);
extern bool limit_is_free(QueueInfo *queue);
extern TimestampTz limit_free_at(QueueInfo *queue);
extern TimestampTz limit_settled_free_at(QueueInfo *queue);

#endif
