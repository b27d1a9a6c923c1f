/*-------------------------------------------------------------------------
 *
 * await.c
 *		jobq.await(): a running job waits for other jobs, usually for its children.
 *
 * The job becomes a dependent, as if it had been enqueued with "after" and the policy "run". It
 * gets a pending ticket that is flagged as suspended. The commit that finishes the last awaited job
 * makes it ready (jobs/workflows/dependencies.md), and its handler then calls await() again.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/tuplestore.h"

#include "api/enqueue_after.h"
#include "api/extend.h"
#include "api/finish.h"
#include "base/args.h"
#include "base/result.h"
#include "cache/privileges.h"
#include "jobs/claims/lease.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/step.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_await);

/* The columns of the result. */
enum
{
	AWAIT_STATUS,
	AWAIT_JOB_ID,
	AWAIT_STATE,
	AWAIT_RESULT,
	AWAIT_ERROR,
	NUM_AWAIT_COLUMNS
};

/*
 * Checks the lease. Raises 0A000 if the group of the job would wait with it. It does so also if the
 * jobs have ended already, because the error must not depend on how fast they are.
 *
 * Locks the job, so that a second call with the same token waits for this one. Returns its queue.
 */
static QueueInfo *
check_waiter(int64 job_id, int64 token)
{
	LeaseItem item = {.job_id = job_id, .token = token};
	QueueInfo *queue;
	const Lease *lease;
	LeaseList list;

	lease_acquire(&list, &item, 1, LEASE_USE_FIND);
	lease = &item.token_items->lease;
	queue = item.status == ITEM_LISTED ? queue_by_id(lease->queue_id) : NULL;
	if (queue == NULL || !step_lock_job(lease, item.position, LEASE_NO_KEY))
		lease_lost(job_id);
	if (lease->group_id > 0 && !queue->pass_on_retry)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("job " INT64_FORMAT " cannot wait for other jobs because it is in "
							   "an ordered group",
							   job_id),
						errdetail("Waiting would block all later jobs in the group."),
						errhint("Enqueue the job without a group_key, or use a queue with on_retry "
								"=> 'pass' or group_concurrency.")));
	lease_close(&list);
	return queue;
}

/* Notes that a job has begun a workflow, so that it gets no new content. Its row is locked. */
static void
note_awaited(int64 job_id)
{
	StoreTable *table = store_open(TABLE_JOB);
	TupleTableSlot *job = store_read_slot(table);
	Snapshot snapshot = store_snapshot();

	if (store_job_fetch(table, snapshot, job_id, NULL, job) &&
		!slot_attisnull(job, Anum_job_unique_key))
		store_job_set_flag(table, job, Anum_job_awaited);
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(job);
	store_close(table);
}

static void
return_status(ReturnSetInfo *rsinfo, const char *status)
{
	Datum values[NUM_AWAIT_COLUMNS] = {CStringGetTextDatum(status)};
	bool nulls[NUM_AWAIT_COLUMNS] = {false, true, true, true, true};

	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * Returns true if the current user may read how a job has ended. A worker may read that of its
 * job's children, even if they have ended in another queue, or their queue was dropped.
 */
static bool
may_read(const OutcomeRow *row, int32 queue_id, Snapshot snapshot, int64 waiter, int64 id)
{
	return privileges_has_job(queue_by_id(queue_id), PRIVILEGES_READ, row->enqueued_by) ||
		   store_is_child(snapshot, waiter, id);
}

/*
 * Returns the row of a job that has ended. Raises 42501 if it has a result or an error that the
 * current user may not read, because the caller would take a null for the result.
 */
static void
return_outcome(ReturnSetInfo *rsinfo, OutcomeSearch *search, Snapshot snapshot, int64 waiter,
			   int64 id)
{
	Datum values[NUM_AWAIT_COLUMNS] = {CStringGetTextDatum("ended"), Int64GetDatum(id)};
	bool nulls[NUM_AWAIT_COLUMNS] = {false};
	OutcomeRow row = {0};
	const char *state;
	MemberRow member;
	bool was_named = store_member_find(snapshot, waiter, id, &member);

	/* An unknown job stays so, even if another transaction has committed something about it. */
	if (!member.unknown && outcome_find(search, snapshot, id))
	{
		state = store_outcome_name(search->outcome);
		row = search->row;
	}
	else
		state = was_named && !member.unknown ? "deleted" : "unknown";
	if ((row.result || row.error) && !may_read(&row, search->queue_id, snapshot, waiter, id))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to read the result of job " INT64_FORMAT, id),
						errhint("You can read a job's result if you enqueued the job or have the "
								"\"consume\" privilege on its queue.")));
	values[AWAIT_STATE] = CStringGetTextDatum(state);
	values[AWAIT_RESULT] = PointerGetDatum(row.result);
	nulls[AWAIT_RESULT] = row.result == NULL;
	values[AWAIT_ERROR] = PointerGetDatum(row.error);
	nulls[AWAIT_ERROR] = row.error == NULL;
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/* Returns a row for each job. Results can be large, so only some are in memory at a time. */
static void
return_outcomes(ReturnSetInfo *rsinfo, Snapshot snapshot, int64 waiter, const int64 *ids, int n)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq outcomes", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);

	for (int first = 0; first < n; first += STORE_BATCH)
	{
		OutcomeSearch search = {.only_reads = true};

		CHECK_FOR_INTERRUPTS();
		for (int i = first; i < Min(n, first + STORE_BATCH); i++)
			return_outcome(rsinfo, &search, snapshot, waiter, ids[i]);
		outcome_close(&search);
		MemoryContextReset(context);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
}

/*
 * await(job_id, token, job_ids): ends the lease of a job until the other jobs have ended in any
 * way. Then the job runs again, with its steps. The attempt is not counted.
 *
 * Returns one row 'suspended' or 'cancelled', as suspend() does. If all jobs have ended, the worker
 * keeps the lease, and gets a row 'ended' for each element of job_ids.
 *
 * Errors: 22004; 22023; 42501; 42704; 0A000; JQ001; JQ002; 25006.
 */
Datum
jobq_await(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("await", CALL_USES_TOKEN);
	int64 job_id = arg_int64(fcinfo, 0, "job_id");
	int64 token = token_arg(fcinfo, 1);
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Snapshot snapshot;
	QueueInfo *queue;
	After after;
	int64 *ids;
	int n;

	arg_not_null(fcinfo, 2, "job_ids");
	if (array_contains_nulls(PG_GETARG_ARRAYTYPE_P(2)))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("job_ids must not contain nulls")));
	ids = arg_id_set(fcinfo, 2, "job_ids", &n);
	result_begin(fcinfo);
	xact_call_begin(db);
	queue = check_waiter(job_id, token);
	for (;;)
	{
		uint32 watches = dependency_watches();

		snapshot = store_snapshot();
		enqueue_after_find_live(snapshot, job_id, ids, n, &after);
		if (dependency_watches() == watches && !after.look_again)
			break;
		store_snapshot_done(snapshot);
	}
	/* The children of a cancelled job may have ended only because of that. */
	if (after.n == 0 && extend_look(job_id, token) != ITEM_CANCEL)
	{
		ids = arg_bigints(fcinfo, 2, "job_ids", 0, &n);
		return_outcomes(rsinfo, snapshot, job_id, ids, n);
		note_awaited(job_id);
		enqueue_after_attach(&after, queue, &job_id, 1);
	}
	else if (finish_suspend_one(job_id, token, DT_NOEND))
	{
		dependency_delete_rows(job_id);
		enqueue_after_attach(&after, queue, &job_id, 1);
		return_status(rsinfo, "suspended");
	}
	else
		return_status(rsinfo, "cancelled");
	store_snapshot_done(snapshot);
	xact_call_end(false);
	return (Datum) 0;
}
