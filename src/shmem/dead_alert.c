/*-------------------------------------------------------------------------
 *
 * dead_alert.c
 *		Detects when a queue has too many dead letters.
 *
 * The check runs in every commit that updates the queue's counters, so it catches even brief spikes
 * without having to count rows. The alert itself is raised by the scheduler.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/counters.h"
#include "shmem/dead_alert.h"

/*
 * Slide the alert_buckets window forward to now, clearing expired buckets. width is the bucket
 * width in microseconds.
 *
 * Commits can get here out of timestamp order, so we normally never move the window backward. If it
 * is a full window length ahead of us, though, the clock must have been set back, so we start over.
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
 * Check whether the scheduler should raise an alert. Call this after every counter update, while
 * holding slot->mutex.
 *
 * If interval is 0, the threshold applies to the current number of dead letters. Otherwise, it
 * applies to the number added in the last interval microseconds, including the ndead added by this
 * update. Once an alert has fired, it won't fire again until the count has dropped below the
 * threshold.
 */
bool
dead_alert_check(QueueSlot *slot, int threshold, int64 interval, int64 ndead, TimestampTz now)
{
	int64 count;

	Assert(threshold > 0);

	if (interval == 0)
	{
		if (!slot->counts_exact)
			return false; /* we'll be called again after the recount */
		count = slot->counts[COUNT_DEAD];
	}
	else
	{
		if (ndead == 0)
			return false;
		advance_window(slot, Max(interval / ALERT_BUCKETS, 1), now);
		/* Rearm the alert if the count has dropped below the threshold since the last check. */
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
