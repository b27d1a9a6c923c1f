/*-------------------------------------------------------------------------
 *
 * count_rolled_back_claims.c
 *		Counts a crash for jobs whose claims are rolled back again and again.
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
#include "jobs/take_waiting.h"
#include "jobs/transition.h"
#include "maintenance/task.h"
#include "store/store.h"
#include "transaction/xact.h"

#define BUSY_PAUSE (50 * 1000) /* before a locked job is tried again */

/*
 * Counts the crash of a job whose claims were rolled back too often, and returns how its attempt
 * has failed. The job waits for the backoff of its queue, because rollbacks can follow each other
 * much faster than leases expire.
 */
static Failure
rolled_back_attempt(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
					const Attempt *attempt)
{
	Failure failure = {.error = cstring_to_text("claim rolled back 3 times in a row"),
					   .reason = "claim_rolled_back",
					   .retry_in = RETRY_IN_DEFAULT,
					   .retry = true};

	crash_count(tables, queue, job, attempt, &failure);
	return failure;
}

/* Counts a crash for a job that waits behind others of its group. It keeps its place. */
static WaitingResult
count_follower(JobTables *tables, QueueInfo *queue, Snapshot snapshot, TupleTableSlot *job)
{
	Waited waited;
	WaitingResult result = take_waiting(tables, queue, job, snapshot, false, &waited);

	if (result == WAITING_TAKEN)
	{
		xact_claimed(queue, DatumGetInt64(slot_value(job, Anum_job_id)));
		crash_count_follower(tables, queue, job);
		take_waiting_return(tables, queue, job, &waited);
	}
	return result;
}

/*
 * Does the same for the jobs that were rolled back together with the first one of a lease. If that
 * job left its place before, the next one would be taken for a job that has run.
 */
static void
count_followers(JobTables *tables, QueueInfo *queue, Snapshot snapshot, const Lease *first)
{
	BacklogRow row = {.group_seq = first->group_seqs[0]};

	while (
		store_backlog_head(tables->backlog, snapshot, first->group_id, row.group_seq + 1, &row) &&
		shmem_rollback_count(MyDatabaseId, row.job_id) >= ROLLBACK_LIMIT)
	{
		TupleTableSlot *job = transition_read_job(tables, snapshot, row.job_id, &row.job_tid);

		if (job)
			(void) count_follower(tables, queue, snapshot, job);
	}
}

/* Counts a crash for a job of an ordered group. */
static WaitingResult
count_in_backlog(JobTables *tables, QueueInfo *queue, Snapshot snapshot, TupleTableSlot *job)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	GroupLeaseEnd e;
	WaitingResult result = group_lease_take_head(&e, tables, queue, snapshot, job);

	if (result == WAITING_TAKEN)
	{
		Attempt attempt = transition_attempt(e.lease, 0);
		Failure failure = rolled_back_attempt(tables, queue, job, &attempt);

		xact_claimed(queue, job_id);
		count_followers(tables, queue, snapshot, e.lease);
		(void) group_lease_fail(&e, 0, job, &attempt, &failure);
		group_lease_end(&e);
	}
	return result == WAITING_NOT ? count_follower(tables, queue, snapshot, job) : result;
}

/* Counts a crash for a job, if it still waits in this queue. */
static WaitingResult
count_attempt(JobTables *tables, int32 queue_id, int64 job_id)
{
	QueueInfo *queue = queue_by_id(queue_id);
	TupleTableSlot *job = store_read_slot(tables->job);
	Snapshot snapshot = store_snapshot();
	WaitingResult result = WAITING_NOT;
	Waited waited;

	if (queue && store_job_fetch(tables->job, snapshot, job_id, NULL, job) &&
		DatumGetInt32(slot_value(job, Anum_job_queue_id)) == queue_id)
	{
		bool alone = queue_is_parallel(queue) || slot_attisnull(job, Anum_job_group_key);

		result = alone ? take_waiting(tables, queue, job, snapshot, false, &waited)
					   : count_in_backlog(tables, queue, snapshot, job);
		if (alone && result == WAITING_TAKEN)
		{
			Attempt attempt = {.attempt = waited.attempt + 1};
			Failure failure = rolled_back_attempt(tables, queue, job, &attempt);

			xact_claimed(queue, job_id);
			(void) transition_fail(tables, queue, job, &attempt, &failure, NULL);
		}
	}
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(job);
	return result;
}

/*
 * Counts a crash for each job whose claims were rolled back ROLLBACK_LIMIT times in a row.
 * Otherwise, a job that makes its workers fail before they commit their dequeue() runs forever.
 */
static void
run(TaskRun *task)
{
	int position = 0;
	int32 queue_id;
	int64 job_id;
	TimestampTz until;

	while ((job_id = shmem_rollback_next(MyDatabaseId, ROLLBACK_LIMIT, &position, &queue_id)) != 0)
	{
		JobTables tables;
		WaitingResult result;
		int count = shmem_rollback_count(MyDatabaseId, job_id);

		CHECK_FOR_INTERRUPTS();
		if (task_is_skipped(job_id, &until))
		{
			task->next = Min(task->next, until);
			continue;
		}
		if (!task_begin(task))
			return;
		task_working_on(job_id);
		DEBUG_POINT("claim-rolled-back");
		transition_begin(&tables);
		result = count_attempt(&tables, queue_id, job_id);
		transition_end(&tables);
		task_end(task);
		task_working_on(0);
		/* if the crash was counted, the commit has cleared the rollbacks: new ones stay */
		if (result == WAITING_NOT)
			shmem_rollback_clear(MyDatabaseId, job_id, count);
		else if (result == WAITING_BUSY)
			task->next = min_int64(task->next, clock_now() + BUSY_PAUSE);
	}
}

const SchedulerTask count_rolled_back_claims = {.name = "count rolled back claims", .run = run};
