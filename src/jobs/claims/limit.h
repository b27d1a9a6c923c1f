/* limit.h: queue concurrency limits, and the earliest time at which the next job may start */
#ifndef JOBQ_LIMIT_H
#define JOBQ_LIMIT_H

#include "datatype/timestamp.h"

#include "base/clock.h"
#include "cache/queue_cache.h"
#include "jobs/claims/rate.h"

/* Is a queue-wide cool-down in effect? */
static inline bool
limit_in_cool_down(const QueueInfo *queue)
{
	return queue->cool_down_until != 0 && queue->cool_down_until > clock_now();
}

/* Capacity reserved for a claim */
typedef struct LimitReservation
{
	int njobs;
	/*
	 * True if the reservation is recorded in the queue's shared memory slot. If the queue had no
	 * slot, we hold its claim lock instead.
	 */
	bool in_shmem;
} LimitReservation;

extern bool limit_lacks_slot(const QueueInfo *queue);
extern LimitReservation limit_reserve(QueueInfo *queue, int nrequested);
extern void limit_shrink_reservation(QueueInfo *queue, LimitReservation *reservation, int njobs);
extern bool limit_has_capacity(QueueInfo *queue);
extern bool limit_concurrency_reached(QueueInfo *queue);
extern bool limit_was_full_since(QueueInfo *queue, TimestampTz since);
extern TimestampTz limit_next_start_time(QueueInfo *queue);
extern TimestampTz limit_stable_next_start_time(QueueInfo *queue);

#endif
