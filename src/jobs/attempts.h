/*-------------------------------------------------------------------------
 *
 * attempts.h
 *		Attempt accounting.
 *
 * A job's attempt number keeps increasing, so that every failure has its own number. However, some
 * attempts are "free": they do not count toward the attempt limit. A crashed attempt is normally
 * free. Saving a new step also makes all earlier attempts free.
 *
 * The max_attempts value shown to users includes the free attempts, so max_attempts - attempt is
 * the number of retries left.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_ATTEMPTS_H
#define JOBQ_ATTEMPTS_H

#include "cache/queue_cache.h"
#include "store/store.h"

/* Return the job's max_attempts setting, falling back to its handler's and then its queue's. */
static inline int32
attempts_allowed(const QueueInfo *queue, TupleTableSlot *job)
{
	int32 limit = slot_int32_or_zero(job, Anum_job_max_attempts);

	if (limit == 0)
		limit = slot_int32_or_zero(job, Anum_job_handler_attempts);
	return limit > 0 ? limit : queue->max_attempts;
}

/*
 * Return whose attempt limit a live or dead job has, given its two columns, for use in a message.
 */
static inline const char *
attempts_source(TupleTableSlot *row, int job_column, int handler_column)
{
	return slot_int32_or_zero(row, job_column) > 0       ? "job"
		   : slot_int32_or_zero(row, handler_column) > 0 ? "handler"
														 : "queue";
}

/*
 * Make the functions here see the handler's limit in an active job's lease, unless that is 0. This
 * changes only the slot's values, not its tuple.
 */
static inline void
attempts_apply_lease_limit(TupleTableSlot *job, int32 handler_attempts)
{
	if (handler_attempts == 0)
		return;
	slot_getallattrs(job);
	slot_set(job, Anum_job_handler_attempts, Int32GetDatum(handler_attempts));
}

/* Return how many attempts, up to and including "attempt", count toward the job's limit. */
static inline int32
attempts_used(TupleTableSlot *job, int32 attempt)
{
	return attempt - slot_int32_or_zero(job, Anum_job_free_attempts);
}

/* Return the count that determines the backoff if "attempt" fails. */
static inline int32
attempts_for_backoff(TupleTableSlot *job, int32 attempt)
{
	int32 used = attempts_used(job, attempt);

	return Max(used, 1);
}

/*
 * Return the max_attempts value to show to users: the configured limit plus any attempts that don't
 * count toward it. The limit may have been lowered since the job first ran, so never return less
 * than the current attempt number.
 */
static inline int32
attempts_effective_max(const QueueInfo *queue, TupleTableSlot *job, int32 attempt)
{
	int32 last = attempts_allowed(queue, job) + slot_int32_or_zero(job, Anum_job_free_attempts);

	return Max(last, attempt);
}

/* Do crashes count toward this job's attempt limit? */
static inline bool
attempts_include_crashes(const QueueInfo *queue, TupleTableSlot *job)
{
	if (queue->on_crash == ON_CRASH_AUTO)
		return attempts_allowed(queue, job) == 1;
	return queue->on_crash == ON_CRASH_FAIL;
}

#endif
