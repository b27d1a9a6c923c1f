/*-------------------------------------------------------------------------
 *
 * wake.c
 *		Wakes sessions that are waiting for a job to become available or to finish.
 *
 * Wake-ups are sent after commit or abort, so this code must not allocate memory or fail.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "port/pg_bitutils.h"

#include "base/guc.h"
#include "base/lanes.h"
#include "shmem/executor_slots.h"
#include "transaction/wake.h"

uint64 wake_job_slot_mask = 0;

/* The database in which this transaction has drained or undrained a worker, or NULL. */
static DbSlot *drain_db = NULL;

StaticAssertDecl(JOB_WAIT_SLOTS == 64, "wake_job_slot_mask has a bit for each slot");

/*
 * Wake executors and waiting sessions for a queue's new tickets. One ticket may wake two sessions,
 * one with a group filter and one without, because the unfiltered session may already have found
 * another job.
 */
void
wake_waiters(DbSlot *db, QueueSlot *slot, const TicketCounts counts)
{
	executor_slot_wake(db, slot, counts[GROUPS_ALL]);
	for (int choice = 0; choice < NUM_GROUP_FILTERS; choice++)
		queue_waiters_wake(&slot->waiters, choice, counts[choice]);
}

/*
 * Wake waiters because capacity for n jobs has freed up under a queue's concurrency limit. If the
 * limit is shared, this covers every queue that shares it.
 */
void
wake_limit_waiters(DbSlot *db, QueueSlot *slot, int64 n)
{
	uint64 limit_group = slot->limit_name_hash;
	Oid db_oid = slot->db_oid;
	TicketCounts counts; /* the freed capacity applies to every group filter */

	for (int choice = 0; choice < NUM_GROUP_FILTERS; choice++)
		counts[choice] = (int) Min(n, PG_INT32_MAX);
	if (limit_group == 0)
	{
		wake_waiters(db, slot, counts);
		return;
	}
	for (int i = 0; i < jobq_max_queues; i++)
		if (jobq_queues[i].limit_name_hash == limit_group && jobq_queues[i].db_oid == db_oid)
			wake_waiters(db, &jobq_queues[i], counts);
}

/* Record that this transaction has drained or undrained a worker. */
void
wake_record_drain(DbSlot *db)
{
	drain_db = db;
}

bool
wake_drain_is_recorded(void)
{
	return drain_db != NULL;
}

/*
 * If the transaction that just committed drained or undrained a worker, make all sessions recheck
 * their drain status, waking any that are waiting for a job.
 */
void
wake_drained_workers(void)
{
	if (drain_db == NULL)
		return;
	pg_atomic_fetch_add_u32(&drain_db->drain_generation, 1);
	for (int i = 0; i < jobq_max_queues; i++)
		if (jobq_queues[i].db_oid == drain_db->db_oid)
			queue_waiters_wake_all(&jobq_queues[i].waiters);
	drain_db = NULL;
}

/* Is any session waiting for this job to finish? Hash collisions can cause false positives. */
bool
wake_job_has_waiters(int64 job_id)
{
	return pg_atomic_read_u32(
			   &jobq_shared->job_wait_lists[wake_job_wait_list_index(job_id)].nwaiters) > 0;
}

/* After commit, wake the sessions waiting for jobs that this transaction finished. */
void
wake_job_waiters(void)
{
	for (; wake_job_slot_mask != 0; wake_job_slot_mask &= wake_job_slot_mask - 1)
	{
		WaitList *slot = &jobq_shared->job_wait_lists[pg_rightmost_one_pos64(wake_job_slot_mask)];

		if (pg_atomic_read_u32(&slot->nwaiters) > 0)
			ConditionVariableBroadcast(&slot->cv);
	}
}

/* Discard deferred wake-ups after abort or PREPARE TRANSACTION. */
void
wake_reset(void)
{
	wake_job_slot_mask = 0;
	drain_db = NULL;
}
