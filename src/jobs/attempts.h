/*-------------------------------------------------------------------------
 *
 * attempts.h
 *		Attempt accounting.
 *
 * The attempt number keeps increasing, so that every failure has its own number. Some attempts are
 * free, meaning that they do not count toward the limit: crashed attempts, and all attempts before
 * the one that last stored a new step. The max_attempts that users see includes the free attempts,
 * so max_attempts - attempt is the number of retries left.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_ATTEMPTS_H
#define JOBQ_ATTEMPTS_H

#include "cache/queue_cache.h"
#include "store/store.h"

/* Return the job's max_attempts setting, falling back to the queue's. */
static inline int32
attempts_allowed(const QueueInfo *queue, TupleTableSlot *job)
{
	bool isnull;
	Datum job_max = slot_datum(job, Anum_job_max_attempts, &isnull);

	return isnull ? queue->max_attempts : DatumGetInt32(job_max);
}

/* Return how many attempts, up to and including "attempt", count toward the job's limit. */
static inline int32
attempts_used(TupleTableSlot *job, int32 attempt)
{
	return attempt - slot_int32_or_zero(job, Anum_job_free_attempts);
}

/*
 * Return the user-visible max_attempts for the given attempt. If the setting has been lowered below
 * the number of attempts already used, the current attempt is the last.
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
