/*-------------------------------------------------------------------------
 *
 * backoff.c
 *		How long a failed job waits before its next attempt.
 *
 * With base b, and n as the number of attempts that the job has used:
 *	fixed				b
 *	linear				b * n
 *	exponential			b * 2^(n-1)
 *	exponential_jitter	a random time between half of that and all of it
 *
 * No result is longer than backoff_cap. Without one, the delay stops growing at DEFAULT_BACKOFF_CAP_USECS, or at
 * b if that is longer. Strategies that grow give at least 1 ms, so that a job with a base of 0 does
 * not fail again and again without a pause.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/pg_prng.h"
#include "utils/timestamp.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "jobs/backoff.h"

#define MIN_RETRY_BACKOFF_USECS INT64CONST(1000)
#define DEFAULT_BACKOFF_CAP_USECS (10 * USECS_PER_MINUTE)

/* Returns how many microseconds the job waits after this failed attempt, counted from 1. */
int64
backoff_delay(const QueueInfo *queue, int attempt)
{
	int64 delay = queue->backoff_base;

	if (queue->backoff == BACKOFF_LINEAR)
		delay = saturating_mul(delay, attempt);
	else if (queue->backoff != BACKOFF_FIXED)
		delay = attempt > 62 ? (delay > 0 ? PG_INT64_MAX : 0)
							 : saturating_mul(delay, INT64CONST(1) << (attempt - 1));
	if (queue->backoff != BACKOFF_FIXED)
		delay = Max(delay, MIN_RETRY_BACKOFF_USECS);
	if (queue->backoff_cap == PG_INT64_MAX)
		delay = Min(delay, Max(DEFAULT_BACKOFF_CAP_USECS, queue->backoff_base));
	delay = Min(Min(delay, queue->backoff_cap), JOBQ_MAX_DELAY_USECS);
	if (queue->backoff == BACKOFF_EXPONENTIAL_JITTER)
		delay = delay - (int64) (pg_prng_double(&pg_global_prng_state) * (double) (delay / 2));
	return delay;
}
