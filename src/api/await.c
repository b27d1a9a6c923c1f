/*-------------------------------------------------------------------------
 *
 * await.c
 *		jobq.await(): suspends a running job until other jobs, usually its children, finish.
 *
 * The job becomes a dependent, as if it had been enqueued with "after" and after_dead => 'run'. It
 * gets a pending ticket that is flagged as suspended. The transaction that finishes the last
 * awaited job makes it ready at commit (see jobs/workflows/dependencies.md), and its handler then
 * calls await() again.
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
#include "store/job_outcome.h"
#include "store/store_entry_scan.h"
#include "store/store_job.h"
#include "store/store_lease.h"
#include "store/store_lease_lock.h"
#include "store/store_outcome.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_await);
PG_FUNCTION_INFO_V1(jobq_discarded_child);

/* Result columns of await(). */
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
 * Validate the lease and lock the job, to serialize concurrent calls with the same token. Returns
 * the job's queue.
 *
 * Raises 0A000 if waiting would block the job's group. We do so even if the awaited jobs have
 * already finished, so that the error does not depend on timing.
 */
static QueueInfo *
lock_awaiting_job(int64 job_id, int64 token)
{
	LeaseItem item = {.job_id = job_id, .token = token};
	QueueInfo *queue;
	const Lease *lease;
	LeaseList list;

	lease_list_acquire(&list, &item, 1, LEASE_INTENT_READ);
	lease = &item.entry->lease;
	queue = item.status == ITEM_MATCHED ? queue_by_id(lease->queue_id) : NULL;
	if (queue == NULL || !step_lock_job(lease, item.position, LEASE_NO_KEY_UPDATE))
		report_lease_lost(job_id);
	if (lease->group_id > 0 && !queue->pass_on_retry)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("job " INT64_FORMAT " cannot wait for other jobs because it is in "
							   "an ordered group",
							   job_id),
						errdetail("Waiting would block all later jobs in the group."),
						errhint("Enqueue the job without a group_key, or use a queue with on_retry "
								"=> 'pass' or group_concurrency.")));
	lease_list_close(&list);
	return queue;
}

/*
 * Flag a keyed job as having started a workflow, so that on_conflict => 'replace' won't overwrite
 * its payload. The caller must hold the job's row lock.
 */
static void
set_awaited_flag(int64 job_id)
{
	StoreTable *table = store_open(TABLE_JOB);
	TupleTableSlot *job = store_create_slot(table);
	Snapshot snapshot = store_get_snapshot();

	if (store_job_fetch(table, snapshot, job_id, NULL, job) &&
		!slot_attisnull(job, Anum_job_unique_key))
		store_job_set_flag(table, job, Anum_job_awaited);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(job);
	store_close(table);
}

static void
emit_status_row(ReturnSetInfo *rsinfo, const char *status)
{
	Datum values[NUM_AWAIT_COLUMNS] = {CStringGetTextDatum(status)};
	bool nulls[NUM_AWAIT_COLUMNS] = {false, true, true, true, true};

	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * Return true if the current user may read a job's outcome. A worker can always read the outcomes
 * of its job's children, even if they ran in another queue or their queue has been dropped.
 */
static bool
can_read_outcome(const OutcomeRow *row, int32 queue_id, Snapshot snapshot, int64 waiter_id,
				 int64 id)
{
	return privileges_held_on_job(queue_by_id(queue_id), PRIVILEGES_TO_READ, row->enqueued_by) ||
		   store_job_is_child(snapshot, waiter_id, id);
}

/*
 * Emit the result row for a finished job. If it has a result or error that the current user may not
 * read, raise 42501 rather than return a null that could be mistaken for the real result.
 */
static void
emit_outcome_row(ReturnSetInfo *rsinfo, OutcomeLookup *search, Snapshot snapshot, int64 waiter_id,
				 int64 id)
{
	Datum values[NUM_AWAIT_COLUMNS] = {CStringGetTextDatum("ended"), Int64GetDatum(id)};
	bool nulls[NUM_AWAIT_COLUMNS] = {false};
	OutcomeRow row = {0};
	const char *state;
	MemberFlags member;
	bool has_member_row = store_member_find(snapshot, waiter_id, id, &member);

	/*
	 * If the job's outcome was unknown when it was first awaited, keep reporting it as unknown,
	 * even if an outcome has been committed since.
	 */
	if (!member.unknown && outcome_find(search, snapshot, id))
	{
		state = store_outcome_name(search->outcome);
		row = search->row;
	}
	else
		state = has_member_row && !member.unknown ? "deleted" : "unknown";
	if ((row.result || row.error) &&
		!can_read_outcome(&row, search->queue_id, snapshot, waiter_id, id))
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

/* Emit a row for each job. Results can be large, so work in batches to limit memory use. */
static void
emit_outcome_rows(ReturnSetInfo *rsinfo, Snapshot snapshot, int64 waiter_id, const int64 *ids,
				  int n)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq outcomes", ALLOCSET_DEFAULT_SIZES);
	MemoryContext oldcontext = MemoryContextSwitchTo(context);

	for (int first = 0; first < n; first += STORE_BATCH_SIZE)
	{
		OutcomeLookup search = {.read_only = true};

		CHECK_FOR_INTERRUPTS();
		for (int i = first; i < Min(n, first + STORE_BATCH_SIZE); i++)
			emit_outcome_row(rsinfo, &search, snapshot, waiter_id, ids[i]);
		outcome_lookup_close(&search);
		MemoryContextReset(context);
	}
	MemoryContextSwitchTo(oldcontext);
	MemoryContextDelete(context);
}

/*
 * await(job_id, token, job_ids): release a job's lease and suspend it until the given jobs have
 * finished, whatever their outcome. The job then runs again with its saved steps. The attempt is
 * not counted.
 *
 * Like suspend(), this returns a single row with status 'suspended' or 'cancelled'. If all the jobs
 * have already finished, the worker instead keeps its lease and gets one 'ended' row per element of
 * job_ids.
 *
 * Errors: 22004, 22023, 42501, 42704, 0A000, JQ001, JQ002, 25006.
 */
Datum
jobq_await(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("await", CALL_USES_TOKEN);
	int64 job_id = arg_int64(fcinfo, 0, "job_id");
	int64 token = get_token_arg(fcinfo, 1);
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Snapshot snapshot;
	QueueInfo *queue;
	DependencySpec deps;
	int64 *ids;
	int n;

	arg_not_null(fcinfo, 2, "job_ids");
	if (array_contains_nulls(PG_GETARG_ARRAYTYPE_P(2)))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("job_ids must not contain nulls")));
	ids = arg_sorted_unique_ids(fcinfo, 2, "job_ids", &n);
	result_set_init(fcinfo);
	xact_call_begin(db);
	queue = lock_awaiting_job(job_id, token);
	for (;;)
	{
		uint32 watch_generation = dependency_watch_generation();

		snapshot = store_get_snapshot();
		enqueue_after_lookup_awaited(snapshot, job_id, ids, n, &deps);
		if (dependency_watch_generation() == watch_generation && !deps.snapshot_stale)
			break;
		store_release_snapshot(snapshot);
	}

	/*
	 * If all the awaited jobs have finished, return their outcomes. But if the awaiting job has
	 * been cancelled, report the cancellation instead, since that may be why its children finished.
	 */
	if (deps.ndeps == 0 && extend_peek_status(job_id, token) != ITEM_CANCEL_REQUESTED)
	{
		ids = arg_int64_array(fcinfo, 2, "job_ids", 0, &n);
		emit_outcome_rows(rsinfo, snapshot, job_id, ids, n);
		set_awaited_flag(job_id);
		enqueue_after_insert_rows(&deps, queue, &job_id, 1);
	}
	else if (finish_suspend_one(job_id, token, DT_NOEND,
								psprintf("job " INT64_FORMAT, n > 0 ? ids[0] : 0)))
	{
		dependency_delete_rows(job_id);
		enqueue_after_insert_rows(&deps, queue, &job_id, 1);
		emit_status_row(rsinfo, "suspended");
	}
	else
		emit_status_row(rsinfo, "cancelled");
	store_release_snapshot(snapshot);
	xact_call_end(false);
	return (Datum) 0;
}

/*
 * _discarded_child(job_id, token, job_ids): return the lowest ID that belongs to a dead child whose
 * worker refused a retry, or null. A parent that fails because of that child is not retried either.
 *
 * Errors: 22004, 22023, JQ001.
 */
Datum
jobq_discarded_child(PG_FUNCTION_ARGS)
{
	LeaseItem item = {0};
	LeaseList list;
	StoreTable *dead;
	Snapshot snapshot;
	int64 found = 0;
	int64 *ids;
	int n = 0;

	(void) check_call_allowed("_discarded_child", CALL_USES_TOKEN);
	item.job_id = arg_int64(fcinfo, 0, "job_id");
	item.token = get_token_arg(fcinfo, 1);
	ids = arg_sorted_unique_ids(fcinfo, 2, "job_ids", &n);
	require_lease(&list, &item);
	dead = store_open_read(TABLE_DEAD_LETTER);
	store_ensure_read_slot(dead);
	snapshot = store_get_snapshot();
	for (int i = 0; i < n && found == 0; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (store_job_is_child(snapshot, item.job_id, ids[i]) &&
			store_fetch_by_id(dead, INDEX_DEAD_LETTER_PKEY, snapshot, ids[i], dead->read_slot) &&
			strcmp(TextDatumGetCString(slot_value(dead->read_slot, Anum_dead_letter_reason)),
				   "rejected") == 0)
			found = ids[i];
	}
	store_release_snapshot(snapshot);
	store_close(dead);
	lease_list_close(&list);
	if (found == 0)
		PG_RETURN_NULL();
	return CStringGetTextDatum(psprintf(INT64_FORMAT, found));
}
