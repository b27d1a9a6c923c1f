/*-------------------------------------------------------------------------
 *
 * claim_size.c
 *		Measures how fast a queue's jobs run, to decide how many an executor claims at once.
 *
 * The measurements are per process, so executors may disagree.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "background/claim_size.h"
#include "base/counters.h"
#include "base/minmax.h"
#include "shmem/executor_slots.h"

/* An executor takes as many jobs at once as it can probably run in this time. */
#define TARGET_BATCH_USECS (50 * 1000)
#define MAX_CLAIM_SIZE 32

typedef struct RunTimeEstimate
{
	int32 queue_id;
	double avg_usecs; /* moving average of the length of a run */
} RunTimeEstimate;

static RunTimeEstimate run_time_estimates[16];

static RunTimeEstimate *
get_estimate(int32 queue_id)
{
	RunTimeEstimate *estimate =
		&run_time_estimates[(uint32) queue_id % lengthof(run_time_estimates)];

	if (estimate->queue_id != queue_id)
	{
		estimate->queue_id = queue_id;
		estimate->avg_usecs = TARGET_BATCH_USECS;
	}
	return estimate;
}

/*
 * Returns how many jobs to take at once: as many as run within TARGET_BATCH_USECS, but not more than the
 * share of this executor in the ready jobs.
 */
int
claim_size_choose(QueueSlot *slot)
{
	RunTimeEstimate *estimate = get_estimate(slot->queue_id);
	int n = (int) Min(TARGET_BATCH_USECS / Max(estimate->avg_usecs, 1.0), MAX_CLAIM_SIZE);
	int64 share = slot->counts[COUNT_READY] /
				  max_int64(2 * executor_slot_count_for_queue(MyDatabaseId, slot->queue_id), 1);

	return (int) Max(Min(n, share), 1);
}

/* Notes the length of a run that has ended now. */
void
claim_size_record_run(int32 queue_id, TimestampTz start_time)
{
	RunTimeEstimate *estimate = get_estimate(queue_id);
	TimestampTz now = GetCurrentTimestamp();

	estimate->avg_usecs = estimate->avg_usecs * 0.8 + 0.2 * (double) Max(now - start_time, 1);
}
