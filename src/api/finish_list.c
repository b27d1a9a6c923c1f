/*-------------------------------------------------------------------------
 *
 * finish_list.c
 *		Completes, fails or releases leased jobs.
 *
 * Each function gets a list of pairs of job id and token. The functions for one job pass a list of
 * one. All do these steps:
 *
 *	1. Find the leases that the tokens name, in the order of the tokens (lease.c). If the list has
 *	   all jobs of a lease, the call deletes the lease. Otherwise it does not lock it, so that other
 *	   transactions can end other jobs of the lease at the same time.
 *	2. Take a new snapshot, because the first step may have waited.
 *	3. End the jobs, in the order of their ids. A job belongs to the call that deletes or locks
 *	   its row. Before the first job with a unique key, lock the rest in the order of their keys.
 *	4. Delete the leases that have no job left.
 *
 * Every function locks the lease of a group exclusively, and its jobs must end in their order. The
 * commit decides what the group does next (group_backlog.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "common/pg_prng.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#include "api/finish_list.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/debug.h"
#include "base/limits.h"
#include "cache/privileges.h"
#include "cache/queue_cache.h"
#include "jobs/claims/late_completion.h"
#include "jobs/claims/lease.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/leaving.h"
#include "jobs/transition.h"
#include "jobs/workflows/step.h"
#include "transaction/xact.h"

/*
 * Forgets the crashes of a job that is suspended, or released with a delay. A job that is released
 * without one keeps them, because workers also release jobs that they have never started.
 */
static void
forget_crashes(const FinishCall *call, JobTables *r, TupleTableSlot *job)
{
	if (call->until != 0 || call->delay != 0 || call->no_handler)
		store_job_set_crashes(r->job, job, 0, 0);
}

/*
 * Returns how much longer a job waits if its worker has no handler for it. It comes back soon,
 * because a newer worker may be waiting for it. The time grows with its age, so that a job with a
 * misspelt name comes to rest. Chance keeps it from always meeting the same worker.
 */
static int64
no_handler_delay(TupleTableSlot *job, TimestampTz now)
{
	int64 age = now - DatumGetTimestampTz(slot_value(job, Anum_job_created));
	int64 least = Min(Max(age / 100, USECS_PER_SEC / 4), 10 * USECS_PER_SEC);

	return (int64) pg_prng_uint64_range(&pg_global_prng_state, least, 2 * least);
}

/* Returns the reason for a release with no_handler, if the worker gives none. */
static text *
no_handler_reason(TupleTableSlot *job)
{
	text *name = slot_text(job, Anum_job_name);

	return cstring_to_text(name
							   ? psprintf("no handler for jobs named \"%s\"", text_to_cstring(name))
							   : "no handler for jobs without a name");
}

/*
 * Returns a released job to its queue, without counting the attempt. e is the end of its group's
 * lease, or NULL.
 */
static void
release_job(const FinishCall *call, JobTables *r, QueueInfo *queue, TupleTableSlot *job,
			const Attempt *attempt, GroupLeaseEnd *e, int position)
{
	TimestampTz at = timestamp_add(r->now, call->delay);

	if (call->no_handler)
		at = timestamp_add(at, no_handler_delay(job, r->now));
	if (call->reason || call->no_handler)
		transition_write_reason(r, job, attempt,
								call->reason ? call->reason : no_handler_reason(job),
								call->no_handler, at);
	if (e)
		group_lease_put_back(e, position, job, attempt->attempt - 1, at, false);
	else
		transition_requeue(r, queue, job, attempt->attempt - 1, at);
	event_job(queue, EVENT_WAITING, job, attempt->attempt - 1,
			  at > r->now ? at - r->now : EVENT_NO_DELAY, NULL);
}

/*
 * Suspends a job, without counting the attempt. e is the end of its group's lease, or NULL. The
 * next jobs of the group wait for the job, unless on_retry is pass. With DT_NOEND as its time, the
 * job waits for other jobs, which await() does not allow if the group would wait.
 */
static void
suspend_job(const FinishCall *call, JobTables *r, QueueInfo *queue, TupleTableSlot *job,
			const Attempt *attempt, GroupLeaseEnd *e, int position)
{
	if (TIMESTAMP_IS_NOEND(call->until))
		store_job_set_awaiting(r->job, job, r->now);
	if (e && !queue->pass_on_retry)
		group_lease_put_back(e, position, job, attempt->attempt - 1, call->until, true);
	else
		transition_wait(r, queue, job, attempt->attempt - 1, call->until, true);
	event_job(queue, EVENT_SUSPENDED, job, attempt->attempt - 1,
			  call->until >= JOBQ_NO_TIMEOUT ? EVENT_NO_DELAY : Max(call->until - r->now, 0), NULL);
}

static int
by_job(const void *a, const void *b)
{
	const LeaseItem *x = *(LeaseItem *const *) a;
	const LeaseItem *y = *(LeaseItem *const *) b;

	return x->job_id < y->job_id ? -1 : x->job_id > y->job_id;
}

/* Keeps the order of locks (jobs/locks.md). Reads no column, so jobs without keys do not pay. */
static inline void
lock_if_keyed(const FinishCall *call, LeaseList *list, JobTables *r, TupleTableSlot *job)
{
	if (!list->jobs_locked &&
		!heap_attisnull(((HeapTupleTableSlot *) job)->tuple, Anum_job_unique_key, NULL))
		lease_lock_jobs(list, r->job, call->function == FINISH_COMPLETE);
}

/*
 * Completes a job. Raises 57014 if a handler has run the job, and cancel() was called for it.
 * Returns ITEM_LOST if the row of the job is gone. finish_list() then finds out whether the job was
 * completed before.
 */
static ItemStatus
complete_job(const FinishCall *call, JobTables *r, QueueInfo *queue, TupleTableSlot *job,
			 LeaseItem *item, Attempt *attempt)
{
	bool cancelled;

	attempt->result = item->result;
	attempt->began = call->began;
	if (!transition_finish(r, queue, job, OUTCOME_COMPLETED, attempt))
		return ITEM_LOST;
	/* Only now is it certain that the slot has the last version of the row. */
	cancelled = leaving_is_cancelled(&item->token_items->lease, item->position, job);
	if (cancelled && call->began != 0)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED),
						errmsg("job " INT64_FORMAT " was cancelled", item->job_id)));
	if (cancelled)
		ereport(NOTICE, (errmsg("job " INT64_FORMAT " completed despite a cancellation request",
								item->job_id)));
	xact_done(queue, item->job_id, item->token);
	return ITEM_OK;
}

/* Cancels a leaving job that the call fails, releases or suspends. */
static ItemStatus
cancel_job(JobTables *r, QueueInfo *queue, TupleTableSlot *job, const LeaseItem *item,
		   const Attempt *attempt)
{
	const text *error = item->failure ? item->failure->error : NULL;

	return transition_leave(r, queue, job, attempt, error) ? ITEM_CANCELLED : ITEM_LOST;
}

/* Ends a job without a group, as the call requests. */
static ItemStatus
finish_job(const FinishCall *call, LeaseList *list, JobTables *r, TupleTableSlot *job,
		   LeaseItem *item)
{
	Lease *lease = &item->token_items->lease;
	QueueInfo *queue = queue_by_id(lease->queue_id);
	Attempt attempt = transition_attempt(lease, item->position);
	ItemStatus status;

	if (queue == NULL || store_job_has_left(job, lease->token))
		return ITEM_LOST;
	lock_if_keyed(call, list, r, job);
	/* If the lease of a single job was locked, cancel() may have been setting its bit. */
	if ((call->function != FINISH_COMPLETE || (lease->njobs == 1 && !item->token_items->deleted)) &&
		!lease_take_job(list, r->job, item, job))
		return ITEM_LOST;
	if (call->function == FINISH_COMPLETE)
		status = complete_job(call, r, queue, job, item, &attempt);
	else if (leaving_check(r->job, lease, item->position, job))
		status = cancel_job(r, queue, job, item, &attempt);
	else if (call->function == FINISH_RELEASE)
	{
		forget_crashes(call, r, job);
		if (call->until != 0)
			suspend_job(call, r, queue, job, &attempt, NULL, 0);
		else
			release_job(call, r, queue, job, &attempt, NULL, 0);
		status = ITEM_OK;
	}
	else
	{
		FailResult result = transition_fail(r, queue, job, &attempt, item->failure, NULL);

		status = result == FAIL_RETRY ? ITEM_RETRY : ITEM_DEAD;
	}
	if (status != ITEM_LOST)
		xact_count(queue, COUNT_ACTIVE, -1);
	return status;
}

/* Ends the first unfinished job of a group lease, as the call requests. */
static ItemStatus
finish_group_job(const FinishCall *call, GroupLeaseEnd *e, TupleTableSlot *job, LeaseItem *item)
{
	Attempt attempt = transition_attempt(e->lease, item->position);

	if (call->function == FINISH_COMPLETE)
		return complete_job(call, e->tables, e->queue, job, item, &attempt);
	if (leaving_check(e->tables->job, e->lease, item->position, job))
		return cancel_job(e->tables, e->queue, job, item, &attempt);
	if (call->function == FINISH_RELEASE)
	{
		forget_crashes(call, e->tables, job);
		if (call->until != 0)
			suspend_job(call, e->tables, e->queue, job, &attempt, e, item->position);
		else
			release_job(call, e->tables, e->queue, job, &attempt, e, item->position);
		return ITEM_OK;
	}
	switch (group_lease_fail(e, item->position, job, &attempt, item->failure))
	{
		case FAIL_RETRY:
			return ITEM_RETRY;
		case FAIL_BLOCKED:
			return ITEM_BLOCKED;
		case FAIL_DEAD:
		case FAIL_OUTDATED:
			break;
	}
	return ITEM_DEAD;
}

/*
 * Ends the jobs of a group lease in their order, as far as the list names them.
 *
 * If a job fails or is released, the lease ends, and the jobs after it return to their places in
 * the backlog. If extend() has asked the worker to give up the group, the same happens after the
 * last job that it has completed. A worker that was not asked continues with its next job, so it
 * keeps the lease.
 */
static void
finish_group_lease(const FinishCall *call, LeaseList *list, JobTables *r, Snapshot snapshot,
				   TokenItems *t)
{
	Lease *lease = &t->lease;
	LeaseItem *items[JOBQ_MAX_LEASE_JOBS] = {NULL};
	QueueInfo *queue = queue_by_id(lease->queue_id);
	GroupLeaseEnd e;
	bool ends = false;
	int done = 0;
	int left = 0;

	if (lease_listed_items(t) == 0)
		return; /* this transaction has not locked the lease */
	for (int i = 0; i < t->n; i++)
	{
		if (t->items[i]->status != ITEM_LISTED)
			continue;
		if (queue)
			items[t->items[i]->position] = t->items[i];
		t->items[i]->status = ITEM_LOST; /* until its job is found */
	}
	if (queue == NULL)
		return;
	group_lease_end_begin(&e, r, queue, lease);
	for (int p = 0; p < lease->njobs; p++)
	{
		TupleTableSlot *job =
			transition_read_job(r, snapshot, lease->job_ids[p], &lease->job_tids[p]);
		LeaseItem *item = items[p];

		if (job == NULL)
			continue; /* completed before, or deleted by hand */
		lock_if_keyed(call, list, r, job);
		group_lease_read_key(&e, job);
		if (ends || (lease->drain_told && done > 0 && item == NULL))
		{
			Attempt attempt = transition_attempt(lease, p);
			ItemStatus status = group_lease_return(&e, p, job, &attempt) ? ITEM_OK : ITEM_CANCELLED;

			ends = true;
			if (item)
				item->status = call->function == FINISH_COMPLETE ? ITEM_OUT_OF_ORDER : status;
			xact_count(queue, COUNT_ACTIVE, -1);
		}
		else if (left == 0 && item)
		{
			item->status = finish_group_job(call, &e, job, item);
			if (item->status == ITEM_LOST)
				continue;
			ends = call->function != FINISH_COMPLETE;
			done++;
			xact_count(queue, COUNT_ACTIVE, -1);
		}
		else
		{
			left++;
			if (item)
				item->status = ITEM_OUT_OF_ORDER;
		}
	}
	if (ends || left == 0)
	{
		t->ended = true;
		group_lease_end(&e);
	}
}

/*
 * Finds the lost pairs whose job was completed with the same token before, as far as the history
 * still has it. They become ITEM_ALREADY.
 */
static void
find_in_history(LeaseItem *items, int n)
{
	EndedSearch search = {0};
	Snapshot snapshot = store_snapshot();

	for (int i = 0; i < n; i++)
	{
		bool isnull;

		CHECK_FOR_INTERRUPTS();
		if (items[i].status == ITEM_LOST &&
			store_ended_find(&search, snapshot, items[i].job_id) == OUTCOME_COMPLETED &&
			DatumGetInt64(slot_datum(search.row, Anum_history_token, &isnull)) == items[i].token &&
			!isnull && lease_item_allowed(&items[i], search.queue_id))
			items[i].status = ITEM_ALREADY;
	}
	store_ended_close(&search);
	store_snapshot_done(snapshot);
}

/*
 * Finds the lost pairs whose job was completed with the same token before: by this transaction, by
 * what this server remembers, or by the history. They become ITEM_ALREADY. Completes the others if
 * their lease has expired and the job still waits for its next attempt.
 */
static void
complete_lost(JobTables *r, LeaseItem *items, int n)
{
	bool lost = false;

	for (int i = 0; i < n; i++)
	{
		int32 queue_id;

		if (items[i].status != ITEM_LOST)
			continue;
		CHECK_FOR_INTERRUPTS();
		if (xact_done_here(items[i].job_id, items[i].token) ||
			(shmem_done_known(MyDatabaseId, items[i].job_id, items[i].token, &queue_id) &&
			 lease_item_allowed(&items[i], queue_id)))
			items[i].status = ITEM_ALREADY;
		else
			lost = true;
	}
	if (!lost)
		return;
	find_in_history(items, n);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (items[i].status == ITEM_LOST)
			items[i].status = xact_done_here(items[i].job_id, items[i].token)
								  ? ITEM_ALREADY
								  : late_completion(r, &items[i]);
	}
}

/* Fails the jobs of lost pairs if their lease has expired and they wait for their next attempt. */
static void
fail_lost(JobTables *r, LeaseItem *items, int n)
{
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (items[i].status == ITEM_LOST)
			items[i].status = late_completion(r, &items[i]);
	}
}

/* Notes the jobs whose lease has ended although they are not completed. */
static void
note_returned(LeaseItem *items, int n)
{
	for (int i = 0; i < n; i++)
		if (items[i].status != ITEM_LOST && items[i].status != ITEM_OUT_OF_ORDER)
			xact_returned(items[i].job_id, items[i].token);
}

/* Does all four steps for a list, and sets the status of each item. */
void
finish_list(const FinishCall *call, LeaseItem *items, int n)
{
	LeaseList list;
	LeaseItem **order = palloc(Max(n, 1) * sizeof(LeaseItem *));
	JobTables r;
	Snapshot snapshot;

	lease_acquire(&list, items, n,
				  call->function == FINISH_COMPLETE ? LEASE_USE_COMPLETE : LEASE_USE_END);
	step_write_noted_progress();
	DEBUG_POINT("finish-leased");
	snapshot = store_snapshot();
	transition_begin(&r);
	r.batched = true;
	for (int i = 0; i < n; i++)
		order[i] = &items[i];
	if (n > 1)
		qsort(order, n, sizeof(LeaseItem *), by_job);
	for (int i = 0; i < n; i++)
	{
		LeaseItem *item = order[i];
		TupleTableSlot *job;

		CHECK_FOR_INTERRUPTS();
		if (item->status != ITEM_LISTED || item->token_items->lease.group_id > 0)
			continue;
		job = transition_read_job(&r, snapshot, item->job_id,
								  &item->token_items->lease.job_tids[item->position]);
		item->status = job ? finish_job(call, &list, &r, job, item) : ITEM_LOST;
	}
	for (int i = 0; i < list.ntokens; i++)
		if (list.tokens[i].lease.group_id > 0)
			finish_group_lease(call, &list, &r, snapshot, &list.tokens[i]);
	store_snapshot_done(snapshot);
	lease_delete_empty(&list, r.job);
	if (call->function == FINISH_COMPLETE)
		complete_lost(&r, items, n);
	else
	{
		if (call->function == FINISH_FAIL)
			fail_lost(&r, items, n);
		note_returned(items, n);
	}
	transition_end(&r);
	lease_close(&list);
	pfree(order);
}
