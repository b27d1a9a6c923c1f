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

/* Returns the setting max_attempts of a job: its own, or else that of its queue. */
static inline int32
attempts_allowed(const QueueInfo *queue, TupleTableSlot *job)
{
	bool isnull;
	Datum job_max = slot_datum(job, Anum_job_max_attempts, &isnull);

	return isnull ? queue->max_attempts : DatumGetInt32(job_max);
}

/* Returns how many of a job's attempts, up to the one with this number, are not free. */
static inline int32
attempts_used(TupleTableSlot *job, int32 attempt)
{
	return attempt - slot_int32_or_zero(job, Anum_job_free_attempts);
}

/*
 * Returns max_attempts as users see it during the attempt with this number. If the setting was
 * lowered below the attempts that the job has used, this attempt is the last one.
 */
static inline int32
attempts_effective_max(const QueueInfo *queue, TupleTableSlot *job, int32 attempt)
{
	int32 last = attempts_allowed(queue, job) + slot_int32_or_zero(job, Anum_job_free_attempts);

	return Max(last, attempt);
}

/* Returns true if a crash uses an attempt of a job. */
static inline bool
attempts_include_crashes(const QueueInfo *queue, TupleTableSlot *job)
{
	if (queue->on_crash == ON_CRASH_AUTO)
		return attempts_allowed(queue, job) == 1;
	return queue->on_crash == ON_CRASH_FAIL;
}

#endif
