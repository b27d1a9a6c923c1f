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

/* An executor claims as many jobs at once as it expects to finish in this much time. */
#define TARGET_BATCH_USECS (50 * 1000)
#define MAX_CLAIM_SIZE 32

typedef struct RunTimeEstimate
{
	int32 queue_id;
	double avg_usecs; /* moving average of the run time */
} RunTimeEstimate;

static RunTimeEstimate run_time_estimates[16];

static RunTimeEstimate *
get_run_time_estimate(int32 queue_id)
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
 * Choose how many jobs to claim at once: as many as we expect to run in TARGET_BATCH_USECS, but no
 * more than half of our fair share of the ready jobs, so that other executors get some too.
 */
int
claim_size_choose(QueueSlot *slot)
{
	RunTimeEstimate *estimate = get_run_time_estimate(slot->queue_id);
	int n = (int) Min(TARGET_BATCH_USECS / Max(estimate->avg_usecs, 1.0), MAX_CLAIM_SIZE);
	int64 share = slot->counts[COUNT_READY] /
				  max_int64(2 * executor_slot_count_for_queue(MyDatabaseId, slot->queue_id), 1);

	return (int) Max(Min(n, share), 1);
}

/* Update the queue's run time estimate with a job that has just finished. */
void
claim_size_record_run(int32 queue_id, TimestampTz start_time)
{
	RunTimeEstimate *estimate = get_run_time_estimate(queue_id);
	TimestampTz now = GetCurrentTimestamp();

	estimate->avg_usecs = estimate->avg_usecs * 0.8 + 0.2 * (double) Max(now - start_time, 1);
}
