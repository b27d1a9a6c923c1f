/*-------------------------------------------------------------------------
 *
 * expire_jobs.c
 *		Expires jobs that are still waiting when their TTL runs out.
 *
 * If a job is active when its time to live ends, it keeps running. The cursor of the walk
 * (due_walk.h) passes it. If the job goes back to wait, the transition announces its time to the
 * scheduler again. dequeue() also ends such jobs, if it finds them before this task does.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/debug.h"
#include "jobs/take_waiting.h"
#include "jobs/transition.h"
#include "maintenance/due_walk.h"
#include "maintenance/task.h"
#include "store/store.h"
#include "transaction/xact.h"

#define TTL_JOBS 500  /* jobs in one transaction */
#define TTL_WALK 5000 /* index entries in one transaction, dead ones included */

/* A job to end, whose ticket this transaction has deleted. */
typedef struct Ending
{
	int64 job_id;
	ItemPointerData tid;
	int32 queue_id;
	int32 attempt; /* number of attempts so far */
} Ending;

/* The jobs that one transaction ends. */
typedef struct Endings
{
	JobTables tables;
	Snapshot snapshot;
	int capacity; /* size of the list */
	int n;
	Ending *list;
} Endings;

static DuePass pass = DUE_PASS_INIT;

/*
 * Takes a job out of the table where it waits. Leaves it if another transaction has locked it, or
 * if the task must skip it. Returns false if there are enough jobs for this transaction.
 */
static bool
take_job(void *arg, TupleTableSlot *job, TimestampTz expires)
{
	Endings *e = arg;
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	QueueInfo *queue = queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id)));
	Ending *ending = &e->list[e->n];
	TimestampTz until;
	Waited waited;

	if (queue == NULL)
		return true;
	if (task_is_skipped(job_id, &until))
	{
		due_walk_leave(&pass, expires, until);
		return true;
	}
	task_working_on(job_id);
	switch (take_waiting(&e->tables, queue, job, e->snapshot, false, &waited))
	{
		case WAITING_TAKEN:
			ending->job_id = job_id;
			ending->tid = job->tts_tid;
			ending->queue_id = queue->id;
			ending->attempt = waited.attempt;
			e->n++;
			break;
		case WAITING_BUSY:
			due_walk_leave_busy(&pass, expires);
			break;
		case WAITING_NOT:
			break;
	}
	task_working_on(0);
	return e->n < e->capacity;
}

/* Takes the jobs whose time to live has ended, and finds out when the next one ends. */
static void
take_jobs(Endings *e, DueLook *look)
{
	DueWalk walk = {.table = e->tables.job,
					.index = INDEX_JOB_EXPIRES,
					.column = 1,
					.has_id = true,
					.limit = TTL_WALK,
					.take = take_job,
					.arg = e};

	e->capacity = task_batch(TTL_JOBS);
	e->list = palloc(e->capacity * sizeof(Ending));
	e->snapshot = store_snapshot();
	due_walk_run(look, &pass, &walk, e->snapshot, clock_now());
	store_snapshot_done(e->snapshot);
}

/* Ends the jobs that were taken. */
static void
end_jobs(Endings *e)
{
	/* The tickets are deleted, so no other transaction can change the jobs after this snapshot. */
	Snapshot snapshot = store_snapshot();

	for (int i = 0; i < e->n; i++)
	{
		Ending *ending = &e->list[i];
		Attempt attempt = {.attempt = ending->attempt};
		TupleTableSlot *job;

		CHECK_FOR_INTERRUPTS();
		task_working_on(ending->job_id);
		job = transition_read_job(&e->tables, snapshot, ending->job_id, &ending->tid);
		if (job)
			(void) transition_finish(&e->tables, queue_by_id(ending->queue_id), job,
									 OUTCOME_EXPIRED, &attempt);
		task_working_on(0);
	}
	store_snapshot_done(snapshot);
}

/* Ends at most TTL_JOBS jobs whose time to live has ended. */
static void
run(TaskRun *task)
{
	Endings endings = {.n = 0};
	TimestampTz cursor;
	DueLook look;

	if (!task_begin(task))
		return;
	due_walk_begin(&look, &pass, task->db->expiry_cursor, task->announced);
	transition_begin(&endings.tables);
	endings.tables.batched = true;
	take_jobs(&endings, &look);
	DEBUG_POINT("ttl-taken");
	end_jobs(&endings);
	transition_end(&endings.tables);
	if (endings.capacity == 1 && endings.n == 1)
		task_working_on(endings.list[0].job_id);
	task_end(task);
	task_working_on(0);

	cursor = due_walk_end(&look, &pass, &task->next);
	SpinLockAcquire(&task->db->mutex);
	task->db->expiry_cursor = cursor;
	SpinLockRelease(&task->db->mutex);
}

const SchedulerTask expire_jobs = {.name = "expire jobs", .run = run};
