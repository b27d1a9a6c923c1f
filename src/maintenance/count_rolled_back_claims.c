/*-------------------------------------------------------------------------
 *
 * count_rolled_back_claims.c
 *		Records a crash against jobs whose claims keep getting rolled back.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/tuptable.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#include "base/clock.h"
#include "base/debug.h"
#include "base/minmax.h"
#include "jobs/claims/crash.h"
#include "jobs/groups/group_lease.h"
#include "jobs/transition.h"
#include "jobs/waiting_job.h"
#include "maintenance/task.h"
#include "store/store.h"
#include "store/store_group.h"
#include "store/store_lease.h"
#include "transaction/xact.h"

#define LOCK_RETRY_DELAY_USECS (50 * 1000) /* delay before retrying a locked job */

/*
 * Record a crash for a job whose claim was rolled back too many times, and return the failure to
 * apply to it. We use the queue's normal retry backoff, because rollbacks can repeat much faster
 * than leases expire.
 */
static JobFailure
record_rollback_crash(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
					  const JobAttempt *attempt)
{
	JobFailure failure = {.error = cstring_to_text("claim rolled back 3 times in a row"),
						  .reason = "claim_rolled_back",
						  .retry_in_usecs = RETRY_IN_DEFAULT,
						  .retryable = true};

	crash_record_for_job(tables, queue, job, attempt, &failure);
	return failure;
}

/* Record a crash for a job that isn't first in its group, without changing its position. */
static JobRemoveResult
record_follower_crash(JobTables *tables, QueueInfo *queue, Snapshot snapshot, TupleTableSlot *job)
{
	WaitingJobLocation location;
	JobRemoveResult result = waiting_job_remove(tables, queue, job, snapshot, false, &location);

	if (result == JOB_REMOVE_OK)
	{
		xact_record_claim(queue, DatumGetInt64(slot_value(job, Anum_job_id)));
		crash_record_later_job(tables, queue, job);
		waiting_job_restore(tables, queue, job, &location);
	}
	return result;
}

/*
 * Record crashes for the jobs whose claim was rolled back together with the group's first job. We
 * must do this before failing the first job, or the next one could move to the front of the group
 * and be treated as though it had run.
 */
static void
record_follower_crashes(JobTables *tables, QueueInfo *queue, Snapshot snapshot, const Lease *first)
{
	BacklogRow row = {.group_seq = first->group_seqs[0]};

	while (
		store_backlog_head(tables->backlog, snapshot, first->group_id, row.group_seq + 1, &row) &&
		shmem_rollback_count(MyDatabaseId, row.job_id) >= ROLLBACK_LIMIT)
	{
		TupleTableSlot *job = transition_read_job(tables, snapshot, row.job_id, &row.job_tid);

		if (job)
			(void) record_follower_crash(tables, queue, snapshot, job);
	}
}

/* Record a crash for a job in a FIFO group. */
static JobRemoveResult
record_ordered_group_crash(JobTables *tables, QueueInfo *queue, Snapshot snapshot,
						   TupleTableSlot *job)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	GroupReleaseState e;
	JobRemoveResult result = group_lease_claim_head(&e, tables, queue, snapshot, job);

	if (result == JOB_REMOVE_OK)
	{
		JobAttempt attempt = attempt_from_lease(e.lease, 0);
		JobFailure failure = record_rollback_crash(tables, queue, job, &attempt);

		xact_record_claim(queue, job_id);
		record_follower_crashes(tables, queue, snapshot, e.lease);
		(void) group_lease_fail_job(&e, 0, job, &attempt, &failure);
		group_lease_finish_release(&e);
	}
	return result == JOB_REMOVE_NOT_WAITING ? record_follower_crash(tables, queue, snapshot, job)
											: result;
}

/* Record a crash for a job, provided that it is still waiting in the given queue. */
static JobRemoveResult
record_crash_if_waiting(JobTables *tables, int32 queue_id, int64 job_id)
{
	QueueInfo *queue = queue_by_id(queue_id);
	TupleTableSlot *job = store_create_slot(tables->job);
	Snapshot snapshot = store_get_snapshot();
	JobRemoveResult result = JOB_REMOVE_NOT_WAITING;
	WaitingJobLocation location;

	if (queue && store_job_fetch(tables->job, snapshot, job_id, NULL, job) &&
		DatumGetInt32(slot_value(job, Anum_job_queue_id)) == queue_id)
	{
		bool unordered = queue_is_parallel(queue) || slot_attisnull(job, Anum_job_group_key);

		result = unordered ? waiting_job_remove(tables, queue, job, snapshot, false, &location)
						   : record_ordered_group_crash(tables, queue, snapshot, job);
		if (unordered && result == JOB_REMOVE_OK)
		{
			JobAttempt attempt = {.number = location.attempt + 1};
			JobFailure failure = record_rollback_crash(tables, queue, job, &attempt);

			xact_record_claim(queue, job_id);
			(void) transition_fail(tables, queue, job, &attempt, &failure, NULL);
		}
	}
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(job);
	return result;
}

/*
 * Record a crash for each job whose claim has been rolled back ROLLBACK_LIMIT times in a row.
 * Without this, a job that kills its worker before the dequeue() commits would be redelivered
 * forever.
 */
static void
count_rolled_back_claims_run(TaskContext *task)
{
	int position = 0;
	int32 queue_id;
	int64 job_id;
	TimestampTz until;

	while ((job_id = shmem_rollback_next(MyDatabaseId, ROLLBACK_LIMIT, &position, &queue_id)) != 0)
	{
		JobTables tables;
		JobRemoveResult result;
		int count = shmem_rollback_count(MyDatabaseId, job_id);

		CHECK_FOR_INTERRUPTS();
		if (task_should_skip_item(job_id, &until))
		{
			task->next_run_at = Min(task->next_run_at, until);
			continue;
		}
		if (!task_begin_xact(task))
			return;
		task_set_current_item(job_id);
		DEBUG_POINT("claim-rolled-back");
		transition_begin(&tables);
		result = record_crash_if_waiting(&tables, queue_id, job_id);
		transition_end(&tables);
		task_commit_xact(task);
		task_set_current_item(0);
		/*
		 * If we recorded the crash, our commit has already reset the rollback count. Clearing it
		 * again could discard newer rollbacks.
		 */
		if (result == JOB_REMOVE_NOT_WAITING)
			shmem_rollback_clear(MyDatabaseId, job_id, count);
		else if (result == JOB_REMOVE_BUSY)
			task->next_run_at = min_int64(task->next_run_at, clock_now() + LOCK_RETRY_DELAY_USECS);
	}
}

const SchedulerTask count_rolled_back_claims = {.name = "count rolled back claims",
												.run = count_rolled_back_claims_run};
