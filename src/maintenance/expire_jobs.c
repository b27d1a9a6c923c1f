/*-------------------------------------------------------------------------
 *
 * expire_jobs.c
 *		Expires jobs that are still waiting when their TTL runs out.
 *
 * A job that is active when its TTL runs out keeps running, and our scan cursor (see due_scan.h)
 * moves past it. If the job is requeued later, that transition reports its expiry time to the
 * scheduler again. dequeue() also expires any such jobs that it encounters before we do.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/debug.h"
#include "jobs/transition.h"
#include "jobs/waiting_job.h"
#include "maintenance/due_scan.h"
#include "maintenance/task.h"
#include "store/store.h"
#include "transaction/xact.h"

#define MAX_JOBS_PER_XACT 500
#define MAX_ENTRIES_PER_XACT 5000 /* index entries, including dead ones */

/* An expired job whose ticket we have already deleted. */
typedef struct ExpiredJob
{
	int64 job_id;
	ItemPointerData tid;
	int32 queue_id;
	int32 attempt; /* number of attempts so far */
} ExpiredJob;

/* The jobs being expired in the current transaction. */
typedef struct ExpiredJobBatch
{
	JobTables tables;
	Snapshot snapshot;
	int capacity; /* allocated length of jobs[] */
	int njobs;
	ExpiredJob *jobs;
} ExpiredJobBatch;

static DueScanPass scan_pass = DUE_SCAN_PASS_INIT;

/*
 * Scan callback: remove an expired job from the queue and add it to the batch, unless it is locked
 * or on the skip list. Returns false when the batch is full.
 */
static bool
collect_expired_job(void *arg, TupleTableSlot *job, TimestampTz expires)
{
	ExpiredJobBatch *batch = arg;
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	QueueInfo *queue = queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id)));
	ExpiredJob *expired = &batch->jobs[batch->njobs];
	TimestampTz until;
	WaitingJobLocation location;

	if (queue == NULL)
		return true;
	if (task_should_skip_item(job_id, &until))
	{
		due_scan_skip(&scan_pass, expires, until);
		return true;
	}
	task_set_current_item(job_id);
	switch (waiting_job_remove(&batch->tables, queue, job, batch->snapshot, false, &location))
	{
		case JOB_REMOVE_OK:
			expired->job_id = job_id;
			expired->tid = job->tts_tid;
			expired->queue_id = queue->id;
			expired->attempt = location.attempt;
			batch->njobs++;
			break;
		case JOB_REMOVE_BUSY:
			due_scan_skip_locked(&scan_pass, expires);
			break;
		case JOB_REMOVE_NOT_WAITING:
			break;
	}
	task_set_current_item(0);
	return batch->njobs < batch->capacity;
}

/* Collect a batch of jobs whose TTL has run out, and determine the next expiry time. */
static void
collect_expired_jobs(ExpiredJobBatch *batch, DueScanState *scan_state)
{
	DueScanSpec spec = {.table = batch->tables.job,
						.index = INDEX_JOB_EXPIRES,
						.time_column = 1,
						.has_id_column = true,
						.max_entries = MAX_ENTRIES_PER_XACT,
						.callback = collect_expired_job,
						.callback_arg = batch};

	batch->capacity = task_batch_size(MAX_JOBS_PER_XACT);
	batch->jobs = palloc(batch->capacity * sizeof(ExpiredJob));
	batch->snapshot = store_get_snapshot();
	due_scan_run(scan_state, &scan_pass, &spec, batch->snapshot, clock_now());
	store_release_snapshot(batch->snapshot);
}

/* Move the collected jobs to the expired state. */
static void
finish_expired_jobs(ExpiredJobBatch *batch)
{
	/* Having deleted the tickets, we know that nobody can modify the jobs after this snapshot. */
	Snapshot snapshot = store_get_snapshot();

	for (int i = 0; i < batch->njobs; i++)
	{
		ExpiredJob *expired = &batch->jobs[i];
		TupleTableSlot *job;

		CHECK_FOR_INTERRUPTS();
		task_set_current_item(expired->job_id);
		job = transition_read_job(&batch->tables, snapshot, expired->job_id, &expired->tid);
		if (job)
			transition_expire(&batch->tables, queue_by_id(expired->queue_id), job,
							  expired->attempt);
		task_set_current_item(0);
	}
	store_release_snapshot(snapshot);
}

/* Expire up to MAX_JOBS_PER_XACT jobs whose TTL has run out. */
static void
expire_jobs_run(TaskContext *task)
{
	ExpiredJobBatch batch = {.njobs = 0};
	TimestampTz cursor;
	DueScanState scan_state;

	if (!task_begin_xact(task))
		return;
	due_scan_begin(&scan_state, &scan_pass, task->db->expiry_cursor, task->requested_run_at);
	transition_begin(&batch.tables);
	batch.tables.batch_history = true;
	collect_expired_jobs(&batch, &scan_state);
	DEBUG_POINT("ttl-taken");
	finish_expired_jobs(&batch);
	transition_end(&batch.tables);
	if (batch.capacity == 1 && batch.njobs == 1)
		task_set_current_item(batch.jobs[0].job_id);
	task_commit_xact(task);
	task_set_current_item(0);

	cursor = due_scan_end(&scan_state, &scan_pass, &task->next_run_at);
	SpinLockAcquire(&task->db->mutex);
	task->db->expiry_cursor = cursor;
	SpinLockRelease(&task->db->mutex);
}

const SchedulerTask expire_jobs = {.name = "expire jobs", .run = expire_jobs_run};
