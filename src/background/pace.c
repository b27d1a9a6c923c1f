/*-------------------------------------------------------------------------
 *
 * pace.c
 *		Measures how fast a queue's jobs run, to decide how many an executor claims at once.
 *
 * The measurements are per process, so executors may disagree.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "background/pace.h"
#include "base/counters.h"
#include "base/minmax.h"
#include "shmem/executor_slots.h"

/* An executor takes as many jobs at once as it can probably run in this time. */
#define BATCH_USECS (50 * 1000)
#define LARGEST_BATCH 32

typedef struct Pace
{
	int32 queue_id;
	double usecs; /* moving average of the length of a run */
} Pace;

static Pace paces[16];

static Pace *
pace_of(int32 queue_id)
{
	Pace *pace = &paces[(uint32) queue_id % lengthof(paces)];

	if (pace->queue_id != queue_id)
	{
		pace->queue_id = queue_id;
		pace->usecs = BATCH_USECS;
	}
	return pace;
}

/*
 * Returns how many jobs to take at once: as many as run within BATCH_USECS, but not more than the
 * share of this executor in the ready jobs.
 */
int
pace_batch_size(QueueSlot *slot)
{
	Pace *pace = pace_of(slot->queue_id);
	int n = (int) Min(BATCH_USECS / Max(pace->usecs, 1.0), LARGEST_BATCH);
	int64 share = slot->counts[COUNT_READY] /
				  max_int64(2 * executor_slot_executing(MyDatabaseId, slot->queue_id), 1);

	return (int) Max(Min(n, share), 1);
}

/* Notes the length of a run that has ended now. */
void
pace_note_run(int32 queue_id, TimestampTz began)
{
	Pace *pace = pace_of(queue_id);
	TimestampTz now = GetCurrentTimestamp();

	pace->usecs = pace->usecs * 0.8 + 0.2 * (double) Max(now - began, 1);
}
