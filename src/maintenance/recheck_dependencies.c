/*-------------------------------------------------------------------------
 *
 * recheck_dependencies.c
 *		Rechecks pending jobs whose dependencies may have finished.
 *
 * Normally, the transaction that finishes a job resolves its dependents at commit (see
 * jobs/workflows/dependency_resolve.c). This task covers the remaining cases: dependents whose
 * ticket was locked at the time, dependencies that finished in a prepared transaction, and jobs in
 * a restored database. It runs on request, and once after startup.
 *
 * We only record deferred actions here. The regular pre-commit code does the actual work.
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
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_dependency.h"
#include "store/store_entry_scan.h"
#include "store/store_outcome.h"

#define MAX_JOBS_PER_XACT 500
#define MIN_BACKOFF_USECS (20 * 1000) /* initial delay between passes */
#define MAX_BACKOFF_USECS USECS_PER_SEC

/* The last pending job checked so far. A full pass can span many transactions. */
typedef struct RecheckPosition
{
	int32 queue_id;
	int64 job_id;
} RecheckPosition;

static RecheckPosition position = {0};
static bool last_run_failed = false;   /* a failed run may have missed a job */
static bool need_another_pass = false; /* must rescan, e.g., because a row was locked */
static int64 backoff_usecs = 0;        /* current delay between passes */

/* Has a formerly dead job since finished with a different outcome? */
static bool
has_newer_outcome(Snapshot snapshot, int64 id)
{
	OutcomeLookup lookup = {.read_only = true};
	bool found = outcome_find(&lookup, snapshot, id);

	outcome_lookup_close(&lookup);
	return found && lookup.outcome != OUTCOME_NONE && lookup.outcome != OUTCOME_DEAD;
}

/*
 * Record the deferred actions for one pending job: verify each dependency that may have finished,
 * or check whether the job is ready if nothing keeps it pending.
 */
static void
recheck_job(StoreTable *dependency, StoreTable *job, TupleTableSlot *slot, Snapshot snapshot,
			int64 id)
{
	StoreScan scan;
	bool pending = false;

	store_dependencies_scan(&scan, dependency, snapshot, id);
	while (store_scan_next(&scan))
	{
		DependencyRow row;

		CHECK_FOR_INTERRUPTS();
		store_dependency_read(scan.slot, &row);
		pending = pending || row.keeps_pending;
		if (row.keeps_pending && row.outcome == OUTCOME_DEAD &&
			has_newer_outcome(snapshot, row.on_job))
			dependency_record_action(DEP_ACTION_VERIFY_OUTCOME, id, row.on_job);
		if (row.outcome != OUTCOME_NONE || row.on_job == id)
			continue;
		if (!store_job_fetch(job, snapshot, row.on_job, NULL, slot) ||
			row.since < store_last_revival(snapshot, row.on_job))
			dependency_record_action(DEP_ACTION_VERIFY_OUTCOME, id, row.on_job);
		else
			need_another_pass =
				need_another_pass || store_tuple_is_locked(job, snapshot, &slot->tts_tid);
	}
	store_scan_end(&scan);
	if (!pending)
		dependency_record_action(DEP_ACTION_CHECK_READY, id, 0);
}

/* Check one queue's pending jobs, resuming at "position". Returns false if more may remain. */
static bool
recheck_queue(int32 queue_id, int *capacity)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	StoreTable *dependency = store_open(TABLE_DEPENDENCY);
	StoreTable *job = store_open(TABLE_JOB);
	TupleTableSlot *slot = store_create_slot(job);
	Snapshot snapshot = store_get_snapshot();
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
		task_set_current_item(position.job_id);
		recheck_job(dependency, job, slot, snapshot, position.job_id);
		task_set_current_item(0);
		(*capacity)--;
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	store_close(dependency);
	store_close(delayed);
	return *capacity > 0;
}

/* Check all queues' pending jobs, resuming at "position". Returns false if more may remain. */
static bool
recheck_all_queues(TaskContext *task)
{
	int capacity = task_batch_size(MAX_JOBS_PER_XACT);
	int32 *ids;
	int n;

	n = queue_list_ids(task->run_context, &ids);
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
 * Check up to MAX_JOBS_PER_XACT pending jobs. At the end of a pass, schedule another one if we
 * encountered a locked row or received a new request in the meantime.
 */
static void
recheck_dependencies_run(TaskContext *task)
{
	bool complete;

	/*
	 * If we got a new request or hit an error in the middle of a pass, the job involved may be
	 * behind our current position, so we need another pass.
	 */
	if (position.queue_id != 0 && (last_run_failed || TIMESTAMP_IS_NOBEGIN(task->requested_run_at)))
		need_another_pass = true;
	last_run_failed = true;
	if (!task_begin_xact(task))
		return;
	complete = recheck_all_queues(task);
	task_commit_xact(task);
	last_run_failed = false;
	if (!complete)
	{
		task->next_run_at = DT_NOBEGIN;
		return;
	}
	/* If our own commit found a locked ticket, it will have requested another run. */
	need_another_pass |= TIMESTAMP_IS_NOBEGIN(task_consume_request(task));
	memset(&position, 0, sizeof(position));
	backoff_usecs = !need_another_pass   ? 0
					: backoff_usecs == 0 ? MIN_BACKOFF_USECS
										 : Min(backoff_usecs * 2, MAX_BACKOFF_USECS);
	if (need_another_pass)
		task->next_run_at = clock_now() + backoff_usecs;
	need_another_pass = false;
}

const SchedulerTask recheck_dependencies = {.name = "recheck dependencies",
											.run = recheck_dependencies_run};
