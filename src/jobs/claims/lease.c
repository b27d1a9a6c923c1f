/*-------------------------------------------------------------------------
 *
 * lease.c
 *		Looking up and locking leases by token, and deleting them once they are empty.
 *
 * Breaking any of these rules can lose a job or run it twice:
 * - Before modifying a job, lock its row and verify that it still belongs to the lease.
 * - When deleting a lease, either finish each of its jobs or set the job's left_token.
 * - On TM_Updated, look the lease up again: a concurrent extend() has updated the tuple.
 *
 * See README.md in this directory for the rationale, and ../locks.md for the lock order.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/debug.h"
#include "base/errcodes.h"
#include "base/json_size.h"
#include "cache/privileges.h"
#include "jobs/claims/lease.h"
#include "jobs/unique_key.h"
#include "store/store_lease_lock.h"

/*
 * Maximum number of (job ID, token) pairs per call. This bounds memory use, since each pair can
 * refer to a different lease, and we keep all the leases in memory.
 */
#define MAX_LEASE_ITEMS 100000

/*
 * Choose a lease duration, in microseconds. In order of precedence, we use the worker's request,
 * the setting of the group or its first job (group_usecs), the queue's default for groups, and the
 * queue's general default. Pass 0 for an unspecified duration, and a group_id of 0 for ungrouped
 * jobs.
 */
int64
lease_choose_duration(const QueueInfo *queue, int64 requested_usecs, int64 group_id,
					  int64 group_usecs)
{
	if (requested_usecs > 0)
		return requested_usecs;
	if (group_id > 0 && group_usecs > 0)
		return group_usecs;
	return group_id > 0 && queue->group_lease > 0 ? queue->group_lease : queue->lease;
}

/* Return the job's index in the lease, or -1 if it isn't listed. */
int
lease_job_position(const Lease *lease, int64 job_id)
{
	for (int i = 0; i < lease->njobs; i++)
		if (lease->job_ids[i] == job_id)
			return i;
	return -1;
}

/* Return the SQL-visible name of an item status. */
const char *
lease_item_status_name(LeaseItemStatus status)
{
	static const char *const names[NUM_ITEM_STATUS] = {
		[ITEM_MATCHED] = "lost",
		[ITEM_OK] = "ok",
		[ITEM_ALREADY_COMPLETED] = "already",
		[ITEM_LOST] = "lost",
		[ITEM_CANCEL_REQUESTED] = "cancel",
		[ITEM_CANCELLED] = "cancelled",
		[ITEM_RESULT_TOO_LARGE] = "result_too_large",
		[ITEM_DRAIN_REQUESTED] = "drain",
		[ITEM_OUT_OF_ORDER] = "out_of_order",
		[ITEM_RETRY] = "retry",
		[ITEM_DEAD] = "dead",
		[ITEM_BLOCKED] = "blocked",
	};

	return names[status];
}

/* Raise the "lease lost" error (SQLSTATE JQ001). */
void
report_lease_lost(int64 job_id)
{
	ereport(ERROR,
			(errcode(ERRCODE_JOBQ_LEASE_LOST),
			 errmsg("lease on job " INT64_FORMAT " was lost, or the token is invalid", job_id),
			 errdetail("The token does not match an active lease on this job. The lease may "
					   "have expired, or the job may have already finished."),
			 errhint("Pass the token that was returned when the job was dequeued. If you "
					 "did, stop processing the job, because another worker may be running "
					 "it.")));
}

/*
 * Build an array of items from a bulk function's job_ids and tokens arguments, and set *n to its
 * length. Raises 22023 if the arrays differ in length, or 22004 if a job ID is null.
 */
LeaseItem *
lease_items_from_args(FunctionCallInfo fcinfo, int *n)
{
	int ntokens;
	int64 *job_ids = arg_int64_array(fcinfo, 0, "job_ids", 0, n);
	int64 *tokens = arg_int64_array(fcinfo, 1, "tokens", 0, &ntokens);
	LeaseItem *items = palloc0(Max(*n, 1) * sizeof(LeaseItem));

	if (*n > MAX_LEASE_ITEMS)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job_ids must not have more than %d elements", MAX_LEASE_ITEMS)));
	if (*n != ntokens)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job_ids has %d elements but tokens has %d", *n, ntokens)));
	for (int i = 0; i < *n; i++)
	{
		if (job_ids[i] == 0)
			ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
							errmsg("job_ids must not contain nulls")));
		items[i].job_id = job_ids[i];
		items[i].token = tokens[i];
	}
	return items;
}

/* Emit a (job_id, status) result row for each item, in argument order. */
void
lease_items_emit_rows(FunctionCallInfo fcinfo, LeaseItem *items, int n)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Datum status[NUM_ITEM_STATUS];

	for (int i = 0; i < NUM_ITEM_STATUS; i++)
		status[i] = CStringGetTextDatum(lease_item_status_name(i));
	for (int i = 0; i < n; i++)
	{
		Datum values[2] = {Int64GetDatum(items[i].job_id), status[items[i].status]};
		bool nulls[2] = {false, false};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
}

static int
compare_items_by_token(const void *a, const void *b)
{
	const LeaseItem *x = *(LeaseItem *const *) a;
	const LeaseItem *y = *(LeaseItem *const *) b;

	if (x->token != y->token)
		return x->token < y->token ? -1 : 1;
	return x->job_id < y->job_id ? -1 : x->job_id > y->job_id;
}

/*
 * Open the lease table and group the items by token, in ascending order. No rows are locked. The
 * caller must call lease_list_close() when done.
 */
void
lease_list_open(LeaseList *list, LeaseItem *items, int n)
{
	LeaseItem **order = palloc(n * sizeof(LeaseItem *));

	list->lease_table = store_open(TABLE_LEASE);
	list->jobs_locked = false;
	list->nentries = 0;
	for (int i = 0; i < n; i++)
		order[i] = &items[i];
	if (n > 1)
		qsort(order, n, sizeof(LeaseItem *), compare_items_by_token);
	for (int i = 0; i < n; i++)
		list->nentries += i == 0 || order[i]->token != order[i - 1]->token;
	list->entries = palloc0(Max(list->nentries, 1) * sizeof(LeaseEntry));
	list->nentries = 0;
	for (int i = 0; i < n; i++)
	{
		LeaseEntry *entry;

		if (i == 0 || order[i]->token != order[i - 1]->token)
		{
			entry = &list->entries[list->nentries++];
			entry->items = &order[i];
		}
		entry = &list->entries[list->nentries - 1];
		entry->nitems++;
		order[i]->entry = entry;
		order[i]->status = ITEM_MATCHED;
	}
}

/* Does the item's result exceed the size or nesting limit of the lease's queue? */
bool
lease_result_too_large(const Lease *lease, const LeaseItem *item)
{
	QueueInfo *queue = item->result ? queue_by_id(lease->queue_id) : NULL;

	return queue && !queue_accepts_result(queue, item->result);
}

/*
 * May the current user finish this queue's jobs? If not, callers must respond exactly as they would
 * for a nonexistent token.
 */
bool
lease_user_may_finish_jobs(const LeaseItem *item, int32 queue_id)
{
	return item->skip_privilege_check || privileges_held_on_queue_id(queue_id, PRIVILEGE_CONSUME);
}

/*
 * Match each item to a job in the lease. An item is marked ITEM_LOST if the lease was not found or
 * doesn't list the job, if it duplicates an earlier item, or if the user lacks privileges on the
 * queue.
 */
static void
match_items_to_lease_jobs(LeaseEntry *entry, bool found)
{
	entry->matched_mask = 0;
	for (int i = 0; i < entry->nitems; i++)
	{
		LeaseItem *item = entry->items[i];

		item->status = ITEM_LOST;
		if (!found || (i > 0 && entry->items[i - 1]->job_id == item->job_id) ||
			!lease_user_may_finish_jobs(item, entry->lease.queue_id))
			continue;
		item->position = lease_job_position(&entry->lease, item->job_id);
		if (item->position >= 0)
			item->status =
				lease_result_too_large(&entry->lease, item) ? ITEM_RESULT_TOO_LARGE : ITEM_MATCHED;
		if (item->status == ITEM_MATCHED)
			entry->matched_mask |= UINT64CONST(1) << item->position;
	}
}

/* Count the entry's items with status ITEM_MATCHED. */
int
lease_count_matched_items(const LeaseEntry *entry)
{
	int n = 0;

	for (int i = 0; i < entry->nitems; i++)
		n += entry->items[i]->status == ITEM_MATCHED;
	return n;
}

/* Return a bitmask of the lease's jobs that this call might finish or return to the backlog. */
static uint64
affected_jobs_mask(const LeaseEntry *entry, bool is_completion)
{
	if (entry->matched_mask != 0 && entry->lease.group_id > 0 &&
		(!is_completion || entry->lease.drain_told))
		return PG_UINT64_MAX >> (64 - entry->lease.njobs);
	return entry->matched_mask;
}

/*
 * If another transaction has locked any of the jobs in affected_jobs_mask(), return its XID.
 * Otherwise return InvalidTransactionId.
 */
static TransactionId
find_job_lock_holder(const LeaseEntry *entry, bool is_completion)
{
	StoreTable *job_table = store_open(TABLE_JOB);
	TransactionId locker = InvalidTransactionId;
	Snapshot snapshot = store_get_snapshot();
	uint64 bits = affected_jobs_mask(entry, is_completion);

	store_ensure_read_slot(job_table);
	for (; bits != 0 && !TransactionIdIsValid(locker); bits &= bits - 1)
		if (store_lease_fetch_job(job_table, snapshot, &entry->lease, pg_rightmost_one_pos64(bits),
								  job_table->read_slot))
			locker =
				store_get_blocking_xid(job_table, &job_table->read_slot->tts_tid, LEASE_EXCLUSIVE);
	store_release_snapshot(snapshot);
	store_close(job_table);
	return locker;
}

/*
 * Look up one lease, and lock or delete it as "intent" requires. If another transaction has locked
 * a group lease, we always wait. For other leases we wait only if may_wait is true, since ungrouped
 * jobs can be finished without the lease lock.
 */
static void
acquire_lease_entry(LeaseList *list, LeaseEntry *entry, LeaseIntent intent, bool may_wait)
{
	for (;;)
	{
		Snapshot snapshot = store_get_snapshot();
		bool found =
			store_lease_find(list->lease_table, snapshot, entry->items[0]->token, &entry->lease);
		TM_Result result = TM_Ok;

		store_release_snapshot(snapshot);
		match_items_to_lease_jobs(entry, found);
		if (!found || lease_count_matched_items(entry) == 0)
			return;
		DEBUG_POINT("lease-found");
		/*
		 * Wait for job locks before locking the lease. If another transaction has locked one of
		 * these jobs, it may need the lease lock to finish the next job, and would deadlock with
		 * us.
		 */
		if (entry->lease.group_id > 0 && entry->lease.njobs > 1 && intent != LEASE_INTENT_READ &&
			store_wait_for_xact(find_job_lock_holder(entry, intent == LEASE_INTENT_COMPLETE)))
			continue;
		if (intent >= LEASE_INTENT_FINISH && lease_count_matched_items(entry) == entry->lease.njobs)
		{
			result = store_lease_delete(list->lease_table, &entry->lease,
										may_wait || entry->lease.group_id > 0);
			entry->deleted = result == TM_Ok;
		}
		else if (intent != LEASE_INTENT_READ && entry->lease.group_id > 0)
		{
			/*
			 * Each job's outcome determines what happens to the group's later jobs, so calls that
			 * finish jobs in a group lease must be serialized.
			 */
			result = store_lease_lock(list->lease_table, &entry->lease, LEASE_EXCLUSIVE, true);
		}
		if (result == TM_Ok || result == TM_WouldBlock)
			return;
		if (result != TM_Updated)
		{
			match_items_to_lease_jobs(entry, false);
			return;
		}
		CHECK_FOR_INTERRUPTS();
	}
}

/*
 * Look up all the items' leases, and lock or delete them as "intent" requires. Sets each item's
 * status to ITEM_MATCHED, ITEM_RESULT_TOO_LARGE or ITEM_LOST. This may wait for locks, so the
 * caller must take a new snapshot before reading the jobs.
 */
void
lease_list_acquire(LeaseList *list, LeaseItem *items, int n, LeaseIntent intent)
{
	/* If we have no XID yet, we hold no job locks, so waiting for a lease can't deadlock. */
	bool may_wait = !TransactionIdIsValid(GetTopTransactionIdIfAny());

	lease_list_open(list, items, n);
	for (int i = 0; i < list->nentries; i++)
	{
		CHECK_FOR_INTERRUPTS();
		acquire_lease_entry(list, &list->entries[i], intent, may_wait);
	}
}

/*
 * Find which of the jobs in affected_jobs_mask() are still active, and store them in "jobs".
 * Returns the number of jobs found.
 */
static int
find_jobs_to_lock(const LeaseEntry *entry, StoreTable *job_table, TupleTableSlot *slot,
				  bool is_completion, JobToLock *jobs)
{
	const Lease *lease = &entry->lease;
	Snapshot snapshot = store_get_snapshot();
	int n = 0;

	for (uint64 bits = affected_jobs_mask(entry, is_completion); bits != 0; bits &= bits - 1)
	{
		int position = pg_rightmost_one_pos64(bits);
		text *key;

		if (!store_lease_fetch_job(job_table, snapshot, lease, position, slot))
			continue;
		key = slot_text(slot, Anum_job_unique_key);
		jobs[n++] = (JobToLock) {lease->job_ids[position], lease->queue_id,
								 key ? DatumGetTextPCopy(PointerGetDatum(key)) : NULL, lease};
	}
	store_release_snapshot(snapshot);
	return n;
}

/*
 * Lock all the jobs that this call has yet to finish, in sort_jobs_in_lock_order() order. To avoid
 * deadlocks, this must be done before modifying any job that has a unique key. It's a no-op for a
 * single job.
 */
void
lease_lock_jobs(LeaseList *list, StoreTable *job_table, bool is_completion)
{
	TupleTableSlot *slot;
	JobToLock *jobs;
	int max_jobs = 0;
	int n = 0;

	list->jobs_locked = true;
	for (int i = 0; i < list->nentries; i++)
		max_jobs += pg_popcount64(affected_jobs_mask(&list->entries[i], is_completion));
	if (max_jobs < 2)
		return;
	CommandCounterIncrement(); /* hide the jobs we have already finished */
	slot = store_create_slot(job_table);
	jobs = palloc(max_jobs * sizeof(JobToLock));
	for (int i = 0; i < list->nentries; i++)
		n += find_jobs_to_lock(&list->entries[i], job_table, slot, is_completion, &jobs[n]);
	sort_jobs_in_lock_order(jobs, n);
	for (int i = 0; i < n; i++)
		(void) store_lease_lock_job(job_table, jobs[i].lease,
									lease_job_position(jobs[i].lease, jobs[i].id), slot,
									LEASE_EXCLUSIVE, true);
	pfree(jobs);
	ExecDropSingleTupleTableSlot(slot);
}

/*
 * Lock an ungrouped job, making us its owner so that we can requeue it or mark it dead. "slot"
 * holds the job's tuple, and is updated to the latest version. Returns false if another transaction
 * has already finished the run. We wait only for locks on this job.
 */
bool
lease_lock_item_job(LeaseList *list, StoreTable *job_table, const LeaseItem *item,
					TupleTableSlot *slot)
{
	Lease *lease = &item->entry->lease;

	if (store_lease_lock_job(job_table, lease, item->position, slot, LEASE_EXCLUSIVE, true) !=
		TM_Ok)
		return false;
	/* cancel() may have set the job's cancel bit before we got the lock. */
	if (!item->entry->deleted)
		(void) store_lease_reread(list->lease_table, lease);
	return true;
}

/*
 * Does the lease still have an active job? Jobs in finished_mask are ignored: we have just finished
 * them, but they may still be visible to the snapshot. We search backward, since jobs usually
 * finish in order.
 */
static bool
has_active_jobs(StoreTable *job_table, const Lease *lease, uint64 finished_mask)
{
	Snapshot snapshot = store_get_snapshot();
	TupleTableSlot *slot = store_create_slot(job_table);
	bool found = false;

	for (int i = lease->njobs - 1; i >= 0 && !found; i--)
	{
		if ((finished_mask & (UINT64CONST(1) << i)) == 0)
			found = store_lease_fetch_job(job_table, snapshot, lease, i, slot);
	}
	ExecDropSingleTupleTableSlot(slot);
	store_release_snapshot(snapshot);
	return found;
}

/* Delete the lease if it has no active jobs left. */
static void
delete_lease_if_empty(LeaseList *list, LeaseEntry *entry, StoreTable *job_table,
					  uint64 finished_mask)
{
	/* If another transaction has locked the lease, just let it expire. */
	if (!has_active_jobs(job_table, &entry->lease, finished_mask) &&
		store_lease_try_lock(list->lease_table, &entry->lease, LEASE_EXCLUSIVE))
		(void) store_delete(list->lease_table, &entry->lease.tid, true);
}

/*
 * Delete the leases that this call has emptied. Other leases need no update, because each job's own
 * row shows whether it is still active.
 */
void
lease_delete_empty(LeaseList *list, StoreTable *job_table)
{
	for (int i = 0; i < list->nentries; i++)
	{
		LeaseEntry *entry = &list->entries[i];
		uint64 finished_mask = 0;

		if (entry->deleted)
			continue;
		if (entry->lease.group_id > 0)
		{
			if (entry->needs_delete &&
				store_delete(list->lease_table, &entry->lease.tid, true) != TM_Ok)
				elog(ERROR, "lease " INT64_FORMAT " was concurrently modified while locked",
					 entry->lease.token);
			continue;
		}
		for (int j = 0; j < entry->nitems; j++)
		{
			LeaseItem *item = entry->items[j];

			if (item->status == ITEM_LOST || item->status == ITEM_MATCHED ||
				item->status == ITEM_RESULT_TOO_LARGE)
				continue;
			finished_mask |= UINT64CONST(1) << item->position;
		}
		if (finished_mask != 0)
			delete_lease_if_empty(list, entry, job_table, finished_mask);
	}
}

void
lease_list_close(LeaseList *list)
{
	store_close(list->lease_table);
}
