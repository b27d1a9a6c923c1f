/* limit.h: limits how many jobs of a queue run at the same time, and when the next may start */
#ifndef JOBQ_LIMIT_H
#define JOBQ_LIMIT_H

#include "datatype/timestamp.h"

#include "base/clock.h"
#include "cache/queue_cache.h"
#include "jobs/claims/rate.h"

/* Returns true if cool_down() lets no job of the queue start now. */
static inline bool
limit_in_cool_down(const QueueInfo *queue)
{
	return queue->cool_down_until != 0 && queue->cool_down_until > clock_now();
}

/* The jobs that a claim may take. */
typedef struct LimitReservation
{
	int njobs;
	bool in_shmem; /* false: the queue had no slot, and the transaction has a lock instead */
} LimitReservation;

extern LimitReservation limit_reserve(QueueInfo *queue, int nrequested);
extern void limit_shrink_reservation(QueueInfo *queue, LimitReservation *reservation, int njobs);
extern bool limit_has_capacity(QueueInfo *queue);
extern bool limit_concurrency_reached(QueueInfo *queue);
extern TimestampTz limit_next_start_time(QueueInfo *queue);
extern TimestampTz limit_stable_next_start_time(QueueInfo *queue);

#endif
