/*-------------------------------------------------------------------------
 *
 * lease.c
 *		Finds and locks leases by token, and deletes a lease along with its last job.
 *
 * If one of these rules is broken, a job can be lost or run twice:
 * - A call that changes a job checks under the lock on the job's row that it is still in the lease.
 * - Whoever deletes a lease also ends each of its jobs, or notes in the job's row that it has left.
 * - TM_Updated means that an extend has written a new version of the row. The call searches again.
 *
 * README.md in this directory has the reasons, and ../locks.md the order of the locks.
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

/*
 * The most pairs in one call. Each can name another lease, and a call keeps all of them in memory.
 */
#define MAX_LEASE_ITEMS 100000

/*
 * Returns how long a lease lasts, in microseconds: as long as the worker asks for, else as long as
 * the group or its first job sets, else as long as the queue sets. For groups, a queue can set
 * another length than for other jobs. asked or of_group 0: not given. group_id 0: the jobs belong
 * to no group.
 */
int64
lease_length(const QueueInfo *queue, int64 asked, int64 group_id, int64 of_group)
{
	if (asked > 0)
		return asked;
	if (group_id > 0 && of_group > 0)
		return of_group;
	return group_id > 0 && queue->group_lease > 0 ? queue->group_lease : queue->lease;
}

/* Returns the position of a job in a lease, or -1 if the lease does not contain it. */
int
lease_position(const Lease *lease, int64 job_id)
{
	for (int i = 0; i < lease->njobs; i++)
		if (lease->job_ids[i] == job_id)
			return i;
	return -1;
}

/* Returns the status that SQL functions return. */
const char *
item_status_name(ItemStatus status)
{
	static const char *const names[NUM_ITEM_STATUS] = {
		[ITEM_LISTED] = "lost",
		[ITEM_OK] = "ok",
		[ITEM_ALREADY] = "already",
		[ITEM_LOST] = "lost",
		[ITEM_CANCEL] = "cancel",
		[ITEM_CANCELLED] = "cancelled",
		[ITEM_TOO_LARGE] = "result_too_large",
		[ITEM_DRAIN] = "drain",
		[ITEM_OUT_OF_ORDER] = "out_of_order",
		[ITEM_RETRY] = "retry",
		[ITEM_DEAD] = "dead",
		[ITEM_BLOCKED] = "blocked",
	};

	return names[status];
}

/* Raises error JQ001. Does not return. */
void
lease_lost(int64 job_id)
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
 * Reads the arguments job_ids and tokens of a function for many jobs. Sets *n to the number of
 * pairs. Raises 22023 if the arrays have different lengths, and 22004 if a job id is null.
 */
LeaseItem *
lease_items_args(FunctionCallInfo fcinfo, int *n)
{
	int ntokens;
	int64 *job_ids = arg_bigints(fcinfo, 0, "job_ids", 0, n);
	int64 *tokens = arg_bigints(fcinfo, 1, "tokens", 0, &ntokens);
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

/* Adds a row (job_id, status) to the result for each pair, in the order of the arguments. */
void
lease_items_result(FunctionCallInfo fcinfo, LeaseItem *items, int n)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Datum status[NUM_ITEM_STATUS];

	for (int i = 0; i < NUM_ITEM_STATUS; i++)
		status[i] = CStringGetTextDatum(item_status_name(i));
	for (int i = 0; i < n; i++)
	{
		Datum values[2] = {Int64GetDatum(items[i].job_id), status[items[i].status]};
		bool nulls[2] = {false, false};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
}

static int
by_token(const void *a, const void *b)
{
	const LeaseItem *x = *(LeaseItem *const *) a;
	const LeaseItem *y = *(LeaseItem *const *) b;

	if (x->token != y->token)
		return x->token < y->token ? -1 : 1;
	return x->job_id < y->job_id ? -1 : x->job_id > y->job_id;
}

/*
 * Opens the lease table and groups the pairs by their tokens, in ascending order. Locks nothing.
 * lease_close() must follow.
 */
void
lease_open(LeaseList *list, LeaseItem *items, int n)
{
	LeaseItem **order = palloc(n * sizeof(LeaseItem *));

	list->lease = store_open(TABLE_LEASE);
	list->jobs_locked = false;
	list->ntokens = 0;
	for (int i = 0; i < n; i++)
		order[i] = &items[i];
	if (n > 1)
		qsort(order, n, sizeof(LeaseItem *), by_token);
	for (int i = 0; i < n; i++)
		list->ntokens += i == 0 || order[i]->token != order[i - 1]->token;
	list->tokens = palloc0(Max(list->ntokens, 1) * sizeof(TokenItems));
	list->ntokens = 0;
	for (int i = 0; i < n; i++)
	{
		TokenItems *t;

		if (i == 0 || order[i]->token != order[i - 1]->token)
		{
			t = &list->tokens[list->ntokens++];
			t->items = &order[i];
		}
		t = &list->tokens[list->ntokens - 1];
		t->n++;
		order[i]->token_items = t;
		order[i]->status = ITEM_LISTED;
	}
}

/* Returns true if the queue of the lease does not allow a result of this size or depth. */
bool
lease_result_too_large(const Lease *lease, const LeaseItem *item)
{
	QueueInfo *queue = item->result ? queue_by_id(lease->queue_id) : NULL;

	return queue && json_fit(item->result, queue->max_payload_bytes) != JSON_FITS;
}

/*
 * Returns true if the current user may finish jobs of the queue. If not, the call gives the same
 * answer as for a token that never existed.
 */
bool
lease_item_allowed(const LeaseItem *item, int32 queue_id)
{
	return item->trusted || privileges_has_id(queue_id, PRIVILEGE_CONSUME);
}

/*
 * Finds each pair's job in the lease. A pair is lost if the lease does not contain the job, if an
 * earlier pair names the same job, or if the user has no privileges on the queue. With found =
 * false, all are lost.
 */
static void
match_items(TokenItems *t, bool found)
{
	t->listed = 0;
	for (int i = 0; i < t->n; i++)
	{
		LeaseItem *item = t->items[i];

		item->status = ITEM_LOST;
		if (!found || (i > 0 && t->items[i - 1]->job_id == item->job_id) ||
			!lease_item_allowed(item, t->lease.queue_id))
			continue;
		item->position = lease_position(&t->lease, item->job_id);
		if (item->position >= 0)
			item->status = lease_result_too_large(&t->lease, item) ? ITEM_TOO_LARGE : ITEM_LISTED;
		if (item->status == ITEM_LISTED)
			t->listed |= UINT64CONST(1) << item->position;
	}
}

/* Returns how many of the pairs have the status ITEM_LISTED. */
int
lease_listed_items(const TokenItems *t)
{
	int n = 0;

	for (int i = 0; i < t->n; i++)
		n += t->items[i]->status == ITEM_LISTED;
	return n;
}

/* Returns a bit for each job of a lease that the call may end, or return to its group. */
static uint64
jobs_to_end(const TokenItems *t, bool completes)
{
	if (t->listed != 0 && t->lease.group_id > 0 && (!completes || t->lease.drain_told))
		return PG_UINT64_MAX >> (64 - t->lease.njobs);
	return t->listed;
}

/* Returns another transaction that has locked one of these jobs, or InvalidTransactionId. */
static TransactionId
locker_of_jobs(const TokenItems *t, bool completes)
{
	StoreTable *job = store_open(TABLE_JOB);
	TransactionId locker = InvalidTransactionId;
	Snapshot snapshot = store_snapshot();
	uint64 bits = jobs_to_end(t, completes);

	store_make_read_slot(job);
	for (; bits != 0 && !TransactionIdIsValid(locker); bits &= bits - 1)
		if (store_lease_job(job, snapshot, &t->lease, pg_rightmost_one_pos64(bits), job->read_slot))
			locker = store_blocker(job, &job->read_slot->tts_tid, LEASE_EXCLUSIVE);
	store_snapshot_done(snapshot);
	store_close(job);
	return locker;
}

/*
 * Finds one lease, and deletes or locks it if the use requires this. Waits for the lease of a
 * group. For any other lease it waits only with may_wait, because its jobs can end without it.
 */
static void
acquire_one(LeaseList *list, TokenItems *t, LeaseUse use, bool may_wait)
{
	for (;;)
	{
		Snapshot snapshot = store_snapshot();
		bool found = store_lease_find(list->lease, snapshot, t->items[0]->token, &t->lease);
		TM_Result result = TM_Ok;

		store_snapshot_done(snapshot);
		match_items(t, found);
		if (!found || lease_listed_items(t) == 0)
			return;
		DEBUG_POINT("lease-found");
		/* A transaction that has one job of a group may need the lease for the next one. */
		if (t->lease.group_id > 0 && t->lease.njobs > 1 && use != LEASE_USE_FIND &&
			store_wait_for(locker_of_jobs(t, use == LEASE_USE_COMPLETE)))
			continue;
		if (use >= LEASE_USE_END && lease_listed_items(t) == t->lease.njobs)
		{
			result = store_lease_delete(list->lease, &t->lease, may_wait || t->lease.group_id > 0);
			t->deleted = result == TM_Ok;
		}
		else if (use != LEASE_USE_FIND && t->lease.group_id > 0)
		{
			/*
			 * What happens to one job of a group decides about the next ones. So only one call at a
			 * time can finish jobs of a group lease.
			 */
			result = store_lease_lock(list->lease, &t->lease, LEASE_EXCLUSIVE, true);
		}
		if (result == TM_Ok || result == TM_WouldBlock)
			return;
		if (result != TM_Updated)
		{
			match_items(t, false);
			return;
		}
		CHECK_FOR_INTERRUPTS();
	}
}

/*
 * Finds, locks or deletes every lease that the pairs name. Afterwards, the status of each pair is
 * ITEM_LISTED, ITEM_TOO_LARGE or ITEM_LOST. The caller must take a new snapshot before it reads the
 * jobs, since this function may have waited for a lock.
 */
void
lease_acquire(LeaseList *list, LeaseItem *items, int n, LeaseUse use)
{
	/* A transaction without an id has locked no job, so the owner of a lease cannot wait for it. */
	bool may_wait = !TransactionIdIsValid(GetTopTransactionIdIfAny());

	lease_open(list, items, n);
	for (int i = 0; i < list->ntokens; i++)
	{
		CHECK_FOR_INTERRUPTS();
		acquire_one(list, &list->tokens[i], use, may_wait);
	}
}

/* Finds those of these jobs that are still active. Returns how many. */
static int
find_jobs_to_lock(const TokenItems *t, StoreTable *job, TupleTableSlot *slot, bool completes,
				  JobToLock *jobs)
{
	const Lease *lease = &t->lease;
	Snapshot snapshot = store_snapshot();
	int n = 0;

	for (uint64 bits = jobs_to_end(t, completes); bits != 0; bits &= bits - 1)
	{
		int position = pg_rightmost_one_pos64(bits);
		text *key;

		if (!store_lease_job(job, snapshot, lease, position, slot))
			continue;
		key = slot_text(slot, Anum_job_unique_key);
		jobs[n++] = (JobToLock){lease->job_ids[position], lease->queue_id,
								key ? DatumGetTextPCopy(PointerGetDatum(key)) : NULL, lease};
	}
	store_snapshot_done(snapshot);
	return n;
}

/*
 * Locks the jobs that a call has still to end, in the order of unique_sort_for_locks(), if there
 * are several. The call must do this before it changes the first job that has a key.
 */
void
lease_lock_jobs(LeaseList *list, StoreTable *job, bool completes)
{
	TupleTableSlot *slot;
	JobToLock *jobs;
	int most = 0;
	int n = 0;

	list->jobs_locked = true;
	for (int i = 0; i < list->ntokens; i++)
		most += pg_popcount64(jobs_to_end(&list->tokens[i], completes));
	if (most < 2)
		return;
	CommandCounterIncrement(); /* hides the jobs that the call has ended */
	slot = store_read_slot(job);
	jobs = palloc(most * sizeof(JobToLock));
	for (int i = 0; i < list->ntokens; i++)
		n += find_jobs_to_lock(&list->tokens[i], job, slot, completes, &jobs[n]);
	unique_sort_for_locks(jobs, n);
	for (int i = 0; i < n; i++)
		(void) store_lease_lock_job(job, jobs[i].lease, lease_position(jobs[i].lease, jobs[i].id),
									slot, LEASE_EXCLUSIVE, true);
	pfree(jobs);
	ExecDropSingleTupleTableSlot(slot);
}

/*
 * Makes this transaction the owner of a job without a group, so that it can let the job wait again
 * or die. The slot has the job's row, and afterwards its last version. Returns false if another
 * transaction has ended the run. Waits only for transactions that have locked this job.
 */
bool
lease_take_job(LeaseList *list, StoreTable *job, const LeaseItem *item, TupleTableSlot *slot)
{
	Lease *lease = &item->token_items->lease;

	if (store_lease_lock_job(job, lease, item->position, slot, LEASE_EXCLUSIVE, true) != TM_Ok)
		return false;
	/* Until now, cancel() could set the bit of the job. */
	if (!item->token_items->deleted)
		(void) store_lease_reread(list->lease, lease);
	return true;
}

/*
 * Returns true if a job is still active in a lease. Ignores those whose bits are set in gone: the
 * call has just ended them, and the snapshot can still show them. Jobs usually end in their order,
 * so the search begins with the last one.
 */
static bool
jobs_left(StoreTable *job, const Lease *lease, uint64 gone)
{
	Snapshot snapshot = store_snapshot();
	TupleTableSlot *slot = store_read_slot(job);
	bool left = false;

	for (int i = lease->njobs - 1; i >= 0 && !left; i--)
	{
		if ((gone & (UINT64CONST(1) << i)) == 0)
			left = store_lease_job(job, snapshot, lease, i, slot);
	}
	ExecDropSingleTupleTableSlot(slot);
	store_snapshot_done(snapshot);
	return left;
}

/* Deletes a lease if its last job has ended or left. */
static void
delete_if_done(LeaseList *list, TokenItems *t, StoreTable *job, uint64 gone)
{
	/* If another transaction has locked the row, it stays until the lease expires. */
	if (!jobs_left(job, &t->lease, gone) &&
		store_lease_try_lock(list->lease, &t->lease, LEASE_EXCLUSIVE))
		(void) store_delete(list->lease, &t->lease.tid, true);
}

/*
 * Deletes the leases whose last jobs the call has ended. The other leases do not change, because
 * the row of a job shows whether it is still active.
 */
void
lease_delete_empty(LeaseList *list, StoreTable *job)
{
	for (int i = 0; i < list->ntokens; i++)
	{
		TokenItems *t = &list->tokens[i];
		uint64 gone = 0;

		if (t->deleted)
			continue;
		if (t->lease.group_id > 0)
		{
			if (t->ended && store_delete(list->lease, &t->lease.tid, true) != TM_Ok)
				elog(ERROR, "lease " INT64_FORMAT " was concurrently modified while locked",
					 t->lease.token);
			continue;
		}
		for (int j = 0; j < t->n; j++)
		{
			LeaseItem *item = t->items[j];

			if (item->status == ITEM_LOST || item->status == ITEM_LISTED ||
				item->status == ITEM_TOO_LARGE)
				continue;
			gone |= UINT64CONST(1) << item->position;
		}
		if (gone != 0)
			delete_if_done(list, t, job, gone);
	}
}

void
lease_close(LeaseList *list)
{
	store_close(list->lease);
}
