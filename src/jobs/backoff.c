/*-------------------------------------------------------------------------
 *
 * backoff.c
 *		Retry delays for failed jobs.
 *
 * Given a base delay b and n attempts used, the strategies are:
 * - fixed: b
 * - linear: b * n
 * - exponential: b * 2^(n-1)
 * - exponential_jitter: a random 50% to 100% of the exponential delay
 *
 * The delay is limited to backoff_cap or, if that is not set, to the larger of b and
 * DEFAULT_BACKOFF_CAP_USECS. All strategies except "fixed" start from at least 1 ms, so that a base
 * of 0 doesn't cause a tight retry loop.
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

/* Return the retry delay in microseconds after the given failed attempt (1-based). */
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
