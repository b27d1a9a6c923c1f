/*-------------------------------------------------------------------------
 *
 * recheck_dependencies.c
 *		Checks pending jobs whose dependencies may have ended.
 *
 * Usually the commit that ends a dependency resolves its dependents
 * (jobs/workflows/dependency_resolve.c). This task does the rest: dependents whose ticket another
 * transaction had locked then, dependencies that ended in a prepared transaction, and jobs of a
 * restored database. It runs when a commit asks for it, and once after a start. The task only notes
 * the jobs to check. The code that runs before each commit then checks them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/outcome.h"
#include "maintenance/task.h"
#include "store/store.h"

#define RECHECK_JOBS 500       /* jobs in one transaction */
#define BUSY_FIRST (20 * 1000) /* first pause before all jobs are checked again */
#define BUSY_LONGEST USECS_PER_SEC

/* The job up to which the pending jobs were checked. All of them take many transactions. */
typedef struct Position
{
	int32 queue_id;
	int64 job_id;
} Position;

static Position position = {0};
static bool failed = false; /* the last run failed, and may have left out a job */
static bool busy = false;   /* a row was locked: check all jobs once more */
static int64 backoff = 0;   /* the pause before that */

/* Returns true if a job that was dead has ended in another way since. */
static bool
has_ended_again(Snapshot snapshot, int64 id)
{
	OutcomeSearch search = {.only_reads = true};
	bool found = outcome_find(&search, snapshot, id);

	outcome_close(&search);
	return found && search.outcome != OUTCOME_NONE && search.outcome != OUTCOME_DEAD;
}

/*
 * Notes what the commit must check for one pending job: dependencies that may have ended, or
 * whether it depends on no job any more.
 */
static void
recheck_job(StoreTable *dependency, StoreTable *job, TupleTableSlot *slot, Snapshot snapshot,
			int64 id)
{
	StoreScan scan;
	bool pending = false;

	store_dependencies_of(&scan, dependency, snapshot, id);
	while (store_scan_next(&scan))
	{
		Dependency row;

		CHECK_FOR_INTERRUPTS();
		store_dependency_read(scan.slot, &row);
		pending = pending || row.keeps_pending;
		if (row.keeps_pending && row.outcome == OUTCOME_DEAD &&
			has_ended_again(snapshot, row.on_job))
			dependency_note(DEPENDENCY_UNSURE, id, row.on_job);
		if (row.outcome != OUTCOME_NONE || row.on_job == id)
			continue;
		if (!store_job_fetch(job, snapshot, row.on_job, NULL, slot) ||
			row.since < store_outcome_revived(snapshot, row.on_job))
			dependency_note(DEPENDENCY_UNSURE, id, row.on_job);
		else
			busy = busy || store_is_locked(job, snapshot, &slot->tts_tid);
	}
	store_scan_end(&scan);
	if (!pending)
		dependency_note(DEPENDENCY_CHECK, id, 0);
}

/* Checks the pending jobs of one queue from the position on. Returns false if there may be more. */
static bool
recheck_queue(int32 queue_id, int *capacity)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	StoreTable *dependency = store_open(TABLE_DEPENDENCY);
	StoreTable *job = store_open(TABLE_JOB);
	TupleTableSlot *slot = store_read_slot(job);
	Snapshot snapshot = store_snapshot();
	ScanKeyData keys[3];
	StoreScan scan;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TIMESTAMPTZ_EQ,
				TimestampTzGetDatum(DT_NOEND));
	ScanKeyInit(&keys[2], 3, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(position.job_id));
	store_scan_begin(&scan, delayed, INDEX_DELAYED_DUE, snapshot, keys, 3);
	while (*capacity > 0 && store_scan_next(&scan))
	{
		position.job_id = DatumGetInt64(slot_value(scan.slot, Anum_delayed_job_id));
		task_working_on(position.job_id);
		recheck_job(dependency, job, slot, snapshot, position.job_id);
		task_working_on(0);
		(*capacity)--;
	}
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	store_close(dependency);
	store_close(delayed);
	return *capacity > 0;
}

/*
 * Checks the pending jobs of all queues from the position on. Returns false if there may be more.
 */
static bool
recheck(TaskRun *task)
{
	int capacity = task_batch(RECHECK_JOBS);
	int32 *ids;
	int n;

	n = queue_ids(task->cycle, &ids);
	for (int i = 0; i < n; i++)
	{
		if (ids[i] < position.queue_id)
			continue;
		if (ids[i] > position.queue_id)
			position.job_id = 0;
		position.queue_id = ids[i];
		if (!recheck_queue(ids[i], &capacity))
			return false;
	}
	return true;
}

/*
 * Checks at most RECHECK_JOBS pending jobs. After the last one, begins again if a row was locked or
 * if a commit has asked for it meanwhile.
 */
static void
run(TaskRun *task)
{
	bool all;

	/* A commit may have asked because of a job before the position. */
	if (position.queue_id != 0 && (failed || TIMESTAMP_IS_NOBEGIN(task->announced)))
		busy = true;
	failed = true;
	if (!task_begin(task))
		return;
	all = recheck(task);
	task_end(task);
	failed = false;
	if (!all)
	{
		task->next = DT_NOBEGIN;
		return;
	}
	/* The commit of this run also asks for the task if a ticket was locked. */
	busy |= TIMESTAMP_IS_NOBEGIN(task_take_announced(task));
	memset(&position, 0, sizeof(position));
	backoff = !busy ? 0 : backoff == 0 ? BUSY_FIRST : Min(backoff * 2, BUSY_LONGEST);
	if (busy)
		task->next = clock_now() + backoff;
	busy = false;
}

const SchedulerTask recheck_dependencies = {.name = "recheck dependencies", .run = run};
