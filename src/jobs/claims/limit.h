/* limit.h: limits how many jobs of a queue run at the same time, and when the next may start */
#ifndef JOBQ_LIMIT_H
#define JOBQ_LIMIT_H

#include "datatype/timestamp.h"

#include "base/clock.h"
#include "cache/queue_cache.h"
#include "jobs/claims/rate.h"

/* Returns true if cool_down() lets no job of the queue start now. */
static inline bool
limit_cools_down(const QueueInfo *queue)
{
	return queue->cool_down_until != 0 && queue->cool_down_until > clock_now();
}

/* The jobs that a claim may take. */
typedef struct Reservation
{
	int jobs;
	bool in_slot; /* false: the queue had no slot, and the transaction has a lock instead */
} Reservation;

extern Reservation limit_reserve(QueueInfo *queue, int wanted);
extern void limit_keep(QueueInfo *queue, Reservation *reservation, int jobs);
extern bool limit_is_free(QueueInfo *queue);
extern bool limit_is_full(QueueInfo *queue);
extern TimestampTz limit_free_at(QueueInfo *queue);
extern TimestampTz limit_settled_free_at(QueueInfo *queue);

#endif
