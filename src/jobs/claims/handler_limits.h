/* handler_limits.h: the timeouts and attempt limits that a worker's handlers declare */
#ifndef JOBQ_HANDLER_LIMITS_H
#define JOBQ_HANDLER_LIMITS_H

#include "executor/tuptable.h"

#include "cache/queue_cache.h"

/* A worker's handlers. */
typedef struct HandlerList HandlerList;

/* The limits that all jobs in a lease have in common. */
typedef struct LeaseLimits
{
	int64 timeout;          /* in microseconds, or 0 if there is none */
	bool handler_timeout;   /* is the timeout the handler's, not the job's or the queue's? */
	int32 handler_attempts; /* the handler's max_attempts, or 0 if it doesn't apply */
} LeaseLimits;

extern HandlerList *handler_list_parse(const text *json);
extern LeaseLimits lease_limits_for_job(HandlerList *handlers, const QueueInfo *queue,
										TupleTableSlot *job);

static inline bool
lease_limits_equal(const LeaseLimits *a, const LeaseLimits *b)
{
	return a->timeout == b->timeout && a->handler_timeout == b->handler_timeout &&
		   a->handler_attempts == b->handler_attempts;
}

#endif
