/*-------------------------------------------------------------------------
 *
 * dead_alert.c
 *		Decides when a queue has too many dead letters.
 *
 * Each commit that changes the counters of a queue makes this check, and the scheduler raises the
 * alert. So jobq notices even a short peak, without counting dead letters again.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/counters.h"
#include "shmem/dead_alert.h"

/*
 * Moves the window of alert_deaths to the present, and clears the buckets that are too old. width
 * is the length of a bucket in microseconds.
 *
 * Commits can arrive here in another order than that of their times, so the window never moves
 * back. But if it is ahead by its whole length, the clock was set back, and the window begins
 * again.
 */
static void
advance_window(QueueSlot *slot, int64 width, TimestampTz now)
{
	int64 bucket = now / width;

	if (slot->alert_bucket_usecs != width || bucket - slot->alert_newest_bucket >= ALERT_BUCKETS ||
		slot->alert_newest_bucket - bucket >= ALERT_BUCKETS)
	{
		memset(slot->alert_buckets, 0, sizeof(slot->alert_buckets));
		slot->alert_bucket_usecs = width;
		slot->alert_newest_bucket = bucket;
	}
	while (slot->alert_newest_bucket < bucket)
		slot->alert_buckets[++slot->alert_newest_bucket % ALERT_BUCKETS] = 0;
}

static int64
dead_jobs_in_window(const QueueSlot *slot)
{
	int64 sum = 0;

	for (int i = 0; i < ALERT_BUCKETS; i++)
		sum += slot->alert_buckets[i];
	return sum;
}

/*
 * Returns true if the scheduler must raise an alert. Call it after each change of the counters,
 * with slot->mutex held.
 *
 * If interval is 0, the threshold applies to the current number of dead letters. Otherwise it
 * applies to the jobs that have died within the latest interval microseconds; deaths is their
 * number in this change. While an alert is active, there is no second one: the number must first
 * fall below the threshold.
 */
bool
dead_alert_check(QueueSlot *slot, int threshold, int64 interval, int64 ndead, TimestampTz now)
{
	int64 count;

	Assert(threshold > 0);

	if (interval == 0)
	{
		if (!slot->counts_exact)
			return false; /* the recount calls this function again */
		count = slot->counts[COUNT_DEAD];
	}
	else
	{
		if (ndead == 0)
			return false;
		advance_window(slot, Max(interval / ALERT_BUCKETS, 1), now);
		/* The number can have fallen since the last death. Then this one can raise a new alert. */
		if (dead_jobs_in_window(slot) < threshold)
			slot->alert_active = false;
		slot->alert_buckets[slot->alert_newest_bucket % ALERT_BUCKETS] += ndead;
		count = dead_jobs_in_window(slot);
	}
	if (count < threshold)
		slot->alert_active = false;
	if (count < threshold || slot->alert_active)
		return false;
	slot->alert_active = slot->alert_requested = true;
	slot->alert_dead_count = count;
	return true;
}
