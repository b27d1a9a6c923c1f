/*-------------------------------------------------------------------------
 *
 * finish_list.c
 *		Completes, fails or releases leased jobs.
 *
 * finish_leased_jobs() takes a list of (job ID, token) items, and proceeds as follows:
 *
 * - Look up the leases in token order (see lease.c). If the list covers all of a lease's jobs,
 *   delete the lease. Otherwise leave it unlocked, so that other transactions can finish its other
 *   jobs concurrently.
 * - Take a new snapshot, since the lookup may have blocked.
 * - Finish the jobs in ID order. Whoever deletes or locks a job's row gets to finish it. On
 *   reaching the first job with a unique key, lock all remaining jobs in key order.
 * - Delete any leases that are now empty.
 *
 * A group lease is always locked exclusively, and its jobs must finish in order. The group's next
 * state is determined at commit (see group_backlog.c).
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
#include "cache/handler_cache.h"
#include "cache/privileges.h"
#include "cache/queue_cache.h"
#include "jobs/claims/late_completion.h"
#include "jobs/claims/lease.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "jobs/workflows/step.h"
#include "shmem/executor_slots.h"
#include "shmem/unrunnable_names.h"
#include "store/job_outcome.h"
#include "store/store_finished.h"
#include "store/store_lease.h"
#include "transaction/xact.h"

/*
 * Does the request return jobs that never started? We assume that a release without a delay does,
 * because that is how workers give back prefetched jobs.
 */
static bool
is_unstarted(const FinishRequest *request)
{
	return request->action == FINISH_RELEASE && request->suspend_until == 0 &&
		   request->next_round == NULL &&
		   (request->delay_usecs == 0 || request->lacks != LACKS_NOTHING);
}

static LeaseExit
get_lease_exit(const FinishRequest *request)
{
	if (is_unstarted(request))
		return EXIT_UNSTARTED;
	return request->action == FINISH_RELEASE ? EXIT_YIELDED : EXIT_FAILED;
}

/* Did an earlier worker lack the handler? This avoids deforming the tuple if none did. */
static inline bool
lacked_handler(TupleTableSlot *job)
{
	return !heap_attisnull(((HeapTupleTableSlot *) job)->tuple, Anum_job_no_handler, NULL) &&
		   slot_bool(job, Anum_job_no_handler);
}

/* Record whether the job's worker could run it, for problems(). */
static inline void
record_ability(const FinishRequest *request, JobTables *tables, QueueInfo *queue,
			   TupleTableSlot *job, const JobAttempt *attempt)
{
	NameEvent event;

	if (request->lacks != LACKS_NOTHING)
		event = request->lacks == LACKS_HANDLER ? NAME_NO_HANDLER : NAME_NO_TRANSACTION;
	else if (is_unstarted(request))
		return;
	else
		event = lacked_handler(job) ? NAME_RAN_AFTER_RELEASE : NAME_RAN;
	if (queue->slot && (event != NAME_RAN || queue->slot->num_unrunnable_names > 0))
		unrunnable_names_record(queue->slot, slot_text(job, Anum_job_name), attempt->worker, event,
								tables->now);
}

/*
 * Reset the crash count of a job that is being suspended, or released with a delay. An immediate
 * release doesn't reset it, because workers also release jobs that they never started.
 */
static void
maybe_reset_crash_count(const FinishRequest *request, JobTables *tables, TupleTableSlot *job)
{
	if (request->suspend_until != 0 || request->delay_usecs != 0 || request->lacks != LACKS_NOTHING)
		store_job_set_crashes(tables->job, job, 0, 0);
}

/*
 * Return the extra delay for a job whose worker lacks a handler or a transaction for it.
 *
 * The delay starts short, since another worker may do better. It grows with the job's age,
 * so that a job with a misspelled name doesn't keep bouncing rapidly. Jitter keeps the job from
 * landing on the same worker every time.
 */
static int64
cannot_run_delay(TupleTableSlot *job, TimestampTz now)
{
	int64 age = now - DatumGetTimestampTz(slot_value(job, Anum_job_created));
	int64 min_delay = Min(Max(age / 100, USECS_PER_SEC / 4), 10 * USECS_PER_SEC);

	return (int64) pg_prng_uint64_range(&pg_global_prng_state, min_delay, 2 * min_delay);
}

/* Return the default reason for a job that its worker cannot run. */
static text *
cannot_run_reason(TupleTableSlot *job, WorkerLacks lacks)
{
	text *name = slot_text(job, Anum_job_name);

	if (lacks == LACKS_TRANSACTION)
		return cstring_to_text("could not begin its transaction");
	return cstring_to_text(name
							   ? psprintf("no handler for jobs named \"%s\"", text_to_cstring(name))
							   : "no handler for jobs without a name");
}

/* Requeue a released job without counting the attempt. "release" is NULL for an ungrouped job. */
static void
release_job(const FinishRequest *request, JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
			const JobAttempt *attempt, GroupReleaseState *release, int position)
{
	TimestampTz visible_at = timestamp_add(tables->now, request->delay_usecs);

	if (request->lacks != LACKS_NOTHING)
		visible_at = timestamp_add(visible_at, cannot_run_delay(job, tables->now));
	if (request->reason || request->lacks != LACKS_NOTHING)
		transition_set_release_reason(tables, job, attempt,
									  request->reason ? request->reason
													  : cannot_run_reason(job, request->lacks),
									  request->lacks, visible_at);
	if (release)
		group_lease_requeue_job(release, position, job, attempt->number - 1, visible_at, false);
	else
		transition_requeue(tables, queue, job, attempt->number - 1, visible_at);
	event_emit_job(queue, EVENT_WAITING, job, attempt->number - 1,
				   visible_at > tables->now ? visible_at - tables->now : EVENT_NO_DELAY, NULL);
}

/*
 * Suspend a job without counting the attempt. "release" is NULL for an ungrouped job.
 *
 * A suspended job holds up the rest of its group, unless on_retry is 'pass'. If suspend_until is
 * DT_NOEND, the job is awaiting other jobs, and await() has already checked that it won't hold up a
 * group.
 */
static void
suspend_job(const FinishRequest *request, JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
			const JobAttempt *attempt, GroupReleaseState *release, int position)
{
	store_job_set_last_wait(tables->job, job, request->wait);
	if (TIMESTAMP_IS_NOEND(request->suspend_until))
		store_job_set_awaiting(tables->job, job, tables->now);
	if (release && !queue->pass_on_retry)
		group_lease_requeue_job(release, position, job, attempt->number - 1, request->suspend_until,
								true);
	else
		transition_to_waiting(tables, queue, job, attempt->number - 1, request->suspend_until,
							  true);
	event_emit_job(queue, EVENT_SUSPENDED, job, attempt->number - 1,
				   request->suspend_until >= JOBQ_NO_TIMEOUT
					   ? EVENT_NO_DELAY
					   : Max(request->suspend_until - tables->now, 0),
				   NULL);
}

/*
 * Requeue a job for its next round. It holds up its group just as a suspended job does.
 *
 * An in-database handler runs with its own role's privileges, so only a producer, or an executor
 * that is serving this queue, may choose its input.
 */
static void
continue_job(const FinishRequest *request, JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
			 GroupReleaseState *release, int position)
{
	TimestampTz visible_at = timestamp_add(tables->now, request->delay_usecs);
	const ExecutorSlot *executor = executor_slot_mine();

	if ((request->next_round->payload || request->next_round->headers) &&
		(executor == NULL || executor->queue_id != queue->id) && handler_count(queue) > 0)
		(void) privileges_require_queue(cstring_to_text(queue->name), PRIVILEGE_ENQUEUE);
	queue_check_json(queue, request->next_round->payload, "payload");
	queue_check_json(queue, request->next_round->headers, "headers");
	round_advance(tables->job, job, request->next_round);
	if (release && !queue->pass_on_retry)
		group_lease_requeue_job(release, position, job, 0, visible_at, false);
	else
		transition_to_waiting(tables, queue, job, 0, visible_at, false);
	event_emit_job(queue, EVENT_WAITING, job, 0,
				   request->delay_usecs > 0 ? request->delay_usecs : EVENT_NO_DELAY, NULL);
}

/* Apply a FINISH_RELEASE request to a job. "release" is NULL for an ungrouped job. */
static void
return_job(const FinishRequest *request, JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
		   const JobAttempt *attempt, GroupReleaseState *release, int position)
{
	maybe_reset_crash_count(request, tables, job);
	if (request->next_round)
		continue_job(request, tables, queue, job, release, position);
	else if (request->suspend_until != 0)
		suspend_job(request, tables, queue, job, attempt, release, position);
	else
		release_job(request, tables, queue, job, attempt, release, position);
}

static int
compare_items_by_job_id(const void *a, const void *b)
{
	const LeaseItem *x = *(LeaseItem *const *) a;
	const LeaseItem *y = *(LeaseItem *const *) b;

	return x->job_id < y->job_id ? -1 : x->job_id > y->job_id;
}

/*
 * On reaching the first keyed job, lock all remaining jobs in lock order (see jobs/locks.md). We
 * test only the null bitmap, so that unkeyed jobs don't pay for deforming the tuple.
 */
static inline void
lock_jobs_if_keyed(const FinishRequest *request, LeaseList *list, JobTables *tables,
				   TupleTableSlot *job)
{
	if (!list->jobs_locked &&
		!heap_attisnull(((HeapTupleTableSlot *) job)->tuple, Anum_job_unique_key, NULL))
		lease_lock_jobs(list, tables->job, request->action == FINISH_COMPLETE);
}

/*
 * Complete a job. Raises 57014 if it was run by an in-database handler and has been cancelled.
 * Returns ITEM_LOST if the job row is gone, in which case finish_leased_jobs() checks whether it
 * was already completed.
 */
static LeaseItemStatus
complete_job(const FinishRequest *request, JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
			 LeaseItem *item, JobAttempt *attempt)
{
	bool cancelled;

	attempt->result = item->result;
	attempt->handler_started_at = request->handler_started_at;
	if (!transition_finish(tables, queue, job, OUTCOME_COMPLETED, attempt))
		return ITEM_LOST;
	/* Check this after transition_finish(), which leaves the latest row version in the slot. */
	cancelled = job_cancel_requested(&item->entry->lease, item->position, job);
	if (cancelled && request->handler_started_at != 0)
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED),
						errmsg("job " INT64_FORMAT " was cancelled", item->job_id)));
	if (cancelled)
		ereport(NOTICE, (errmsg("job " INT64_FORMAT " completed despite a cancellation request",
								item->job_id)));
	xact_record_completion(queue, item->job_id, item->token);
	return ITEM_OK;
}

/*
 * Cancel a job that has been superseded or has a cancellation request. This takes the place of
 * failing, releasing or suspending it.
 */
static LeaseItemStatus
cancel_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, const LeaseItem *item,
		   const JobAttempt *attempt)
{
	const text *error = item->failure ? item->failure->error : NULL;

	return transition_cancel_outgoing(tables, queue, job, attempt, error) ? ITEM_CANCELLED
																		  : ITEM_LOST;
}

/* Apply the requested action to an ungrouped job. */
static LeaseItemStatus
finish_job(const FinishRequest *request, LeaseList *list, JobTables *tables, TupleTableSlot *job,
		   LeaseItem *item)
{
	Lease *lease = &item->entry->lease;
	QueueInfo *queue = queue_by_id(lease->queue_id);
	JobAttempt attempt = attempt_from_lease(lease, item->position);
	LeaseItemStatus status;

	if (queue == NULL || store_job_left_lease(job, lease->token))
		return ITEM_LOST;
	lock_jobs_if_keyed(request, list, tables, job);
	/*
	 * Completion normally needs no separate job lock. But if we couldn't delete a single-job lease
	 * because it was locked, a concurrent cancel() may have been setting its cancel bit.
	 */
	if ((request->action != FINISH_COMPLETE || (lease->njobs == 1 && !item->entry->deleted)) &&
		!lease_lock_item_job(list, tables->job, item, job))
		return ITEM_LOST;
	record_ability(request, tables, queue, job, &attempt);
	if (request->action == FINISH_COMPLETE)
		status = complete_job(request, tables, queue, job, item, &attempt);
	else if (job_is_outgoing(tables->job, lease, item->position, job, get_lease_exit(request)))
		status = cancel_job(tables, queue, job, item, &attempt);
	else if (request->action == FINISH_RELEASE)
	{
		return_job(request, tables, queue, job, &attempt, NULL, 0);
		status = ITEM_OK;
	}
	else
	{
		JobFailResult result = transition_fail(tables, queue, job, &attempt, item->failure, NULL);

		status = result == FAIL_RETRY ? ITEM_RETRY : ITEM_DEAD;
	}
	if (status != ITEM_LOST)
		xact_add_to_counter(queue, COUNT_ACTIVE, -1);
	return status;
}

/* Apply the requested action to the first unfinished job in a group lease. */
static LeaseItemStatus
finish_group_job(const FinishRequest *request, GroupReleaseState *release, TupleTableSlot *job,
				 LeaseItem *item)
{
	JobAttempt attempt = attempt_from_lease(release->lease, item->position);

	record_ability(request, release->tables, release->queue, job, &attempt);
	if (request->action == FINISH_COMPLETE)
		return complete_job(request, release->tables, release->queue, job, item, &attempt);
	if (job_is_outgoing(release->tables->job, release->lease, item->position, job,
						get_lease_exit(request)))
		return cancel_job(release->tables, release->queue, job, item, &attempt);
	if (request->action == FINISH_RELEASE)
	{
		return_job(request, release->tables, release->queue, job, &attempt, release,
				   item->position);
		return ITEM_OK;
	}
	switch (group_lease_fail_job(release, item->position, job, &attempt, item->failure))
	{
		case FAIL_RETRY:
			return ITEM_RETRY;
		case FAIL_BLOCKED:
			return ITEM_BLOCKED;
		case FAIL_DEAD:
		case FAIL_EXPIRED:
			break;
	}
	return ITEM_DEAD;
}

/*
 * Finish the requested jobs in a group lease, in group order.
 *
 * If a job fails or is released, we release the whole lease and return the later jobs to their
 * positions in the backlog. We also do that after the last completed job if extend() has told the
 * worker to drain the group. Otherwise the worker keeps the lease, since it will go on to the next
 * job.
 */
static void
finish_group_lease(const FinishRequest *request, LeaseList *list, JobTables *tables,
				   Snapshot snapshot, LeaseEntry *entry)
{
	Lease *lease = &entry->lease;
	LeaseItem *items[JOBQ_MAX_LEASE_JOBS] = {NULL};
	QueueInfo *queue = queue_by_id(lease->queue_id);
	GroupReleaseState release;
	bool must_release = false;
	int nfinished = 0;
	int nremaining = 0;

	if (lease_count_matched_items(entry) == 0)
		return; /* no items matched, so we haven't locked the lease */
	for (int i = 0; i < entry->nitems; i++)
	{
		if (entry->items[i]->status != ITEM_MATCHED)
			continue;
		if (queue)
			items[entry->items[i]->position] = entry->items[i];
		entry->items[i]->status = ITEM_LOST; /* overwritten below if the job is found */
	}
	if (queue == NULL)
		return;
	group_lease_begin_release(&release, tables, queue, lease);
	for (int p = 0; p < lease->njobs; p++)
	{
		TupleTableSlot *job =
			transition_read_job(tables, snapshot, lease->job_ids[p], &lease->job_tids[p]);
		LeaseItem *item = items[p];

		if (job == NULL)
			continue; /* already completed, or manually deleted */
		lock_jobs_if_keyed(request, list, tables, job);
		group_lease_save_group_key(&release, job);
		if (must_release || (lease->drain_told && nfinished > 0 && item == NULL))
		{
			JobAttempt attempt = attempt_from_lease(lease, p);
			LeaseItemStatus status =
				group_lease_return_unstarted(&release, p, job, &attempt) ? ITEM_OK : ITEM_CANCELLED;

			must_release = true;
			if (item)
				item->status = request->action == FINISH_COMPLETE ? ITEM_OUT_OF_ORDER : status;
			xact_add_to_counter(queue, COUNT_ACTIVE, -1);
		}
		else if (nremaining == 0 && item)
		{
			item->status = finish_group_job(request, &release, job, item);
			if (item->status == ITEM_LOST)
				continue;
			must_release = request->action != FINISH_COMPLETE;
			nfinished++;
			xact_add_to_counter(queue, COUNT_ACTIVE, -1);
		}
		else
		{
			nremaining++;
			if (item)
				item->status = ITEM_OUT_OF_ORDER;
		}
	}
	if (must_release || nremaining == 0)
	{
		entry->needs_delete = true;
		group_lease_finish_release(&release);
	}
}

/*
 * Change lost items to ITEM_ALREADY_COMPLETED if the history shows that their jobs were completed
 * with the same token.
 */
static void
mark_already_completed(LeaseItem *items, int n)
{
	FinishedJobLookup search = {0};
	Snapshot snapshot = store_get_snapshot();

	for (int i = 0; i < n; i++)
	{
		bool isnull;

		CHECK_FOR_INTERRUPTS();
		if (items[i].status == ITEM_LOST &&
			store_finished_find(&search, snapshot, items[i].job_id) == OUTCOME_COMPLETED &&
			DatumGetInt64(slot_datum(search.row, Anum_history_token, &isnull)) == items[i].token &&
			!isnull && lease_user_may_finish_jobs(&items[i], search.queue_id))
			items[i].status = ITEM_ALREADY_COMPLETED;
	}
	store_finished_close(&search);
	store_release_snapshot(snapshot);
}

/*
 * Handle completions whose lease was lost.
 *
 * If the job was already completed with the same token, according to this transaction's state,
 * shared memory or the history, report ITEM_ALREADY_COMPLETED. Otherwise, accept the completion if
 * the lease merely expired and the next attempt hasn't started.
 */
static void
handle_late_completions(JobTables *tables, LeaseItem *items, int n)
{
	bool lost = false;

	for (int i = 0; i < n; i++)
	{
		int32 queue_id;

		if (items[i].status != ITEM_LOST)
			continue;
		CHECK_FOR_INTERRUPTS();
		if (xact_has_completed_job(items[i].job_id, items[i].token) ||
			(shmem_completion_lookup(MyDatabaseId, items[i].job_id, items[i].token, &queue_id) &&
			 lease_user_may_finish_jobs(&items[i], queue_id)))
			items[i].status = ITEM_ALREADY_COMPLETED;
		else
			lost = true;
	}
	if (!lost)
		return;
	mark_already_completed(items, n);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (items[i].status == ITEM_LOST)
			items[i].status = xact_has_completed_job(items[i].job_id, items[i].token)
								  ? ITEM_ALREADY_COMPLETED
								  : late_completion_apply(tables, &items[i]);
	}
}

/* Accept failures reported on an expired lease, if the job's next attempt hasn't started. */
static void
handle_late_failures(JobTables *tables, LeaseItem *items, int n)
{
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (items[i].status == ITEM_LOST)
			items[i].status = late_completion_apply(tables, &items[i]);
	}
}

/* Remember the jobs that this transaction failed or released. */
static void
record_returned_jobs(LeaseItem *items, int n)
{
	for (int i = 0; i < n; i++)
		if (items[i].status != ITEM_LOST && items[i].status != ITEM_OUT_OF_ORDER)
			xact_record_release(items[i].job_id, items[i].token);
}

/* Complete, fail or release a list of jobs, setting each item's status. See the file header. */
void
finish_leased_jobs(const FinishRequest *request, LeaseItem *items, int n)
{
	LeaseList list;
	LeaseItem **sorted = palloc(Max(n, 1) * sizeof(LeaseItem *));
	JobTables tables;
	Snapshot snapshot;

	lease_list_acquire(&list, items, n,
					   request->action == FINISH_COMPLETE ? LEASE_INTENT_COMPLETE
														  : LEASE_INTENT_FINISH);
	step_flush_deferred_progress();
	DEBUG_POINT("finish-leased");
	snapshot = store_get_snapshot();
	transition_begin(&tables);
	tables.batch_history = true;
	for (int i = 0; i < n; i++)
		sorted[i] = &items[i];
	if (n > 1)
		qsort(sorted, n, sizeof(LeaseItem *), compare_items_by_job_id);
	for (int i = 0; i < n; i++)
	{
		LeaseItem *item = sorted[i];
		TupleTableSlot *job;

		CHECK_FOR_INTERRUPTS();
		if (item->status != ITEM_MATCHED || item->entry->lease.group_id > 0)
			continue;
		job = transition_read_job(&tables, snapshot, item->job_id,
								  &item->entry->lease.job_tids[item->position]);
		item->status = job ? finish_job(request, &list, &tables, job, item) : ITEM_LOST;
	}
	for (int i = 0; i < list.nentries; i++)
		if (list.entries[i].lease.group_id > 0)
			finish_group_lease(request, &list, &tables, snapshot, &list.entries[i]);
	store_release_snapshot(snapshot);
	lease_delete_empty(&list, tables.job);
	if (request->action == FINISH_COMPLETE)
		handle_late_completions(&tables, items, n);
	else
	{
		if (request->action == FINISH_FAIL)
			handle_late_failures(&tables, items, n);
		record_returned_jobs(items, n);
	}
	transition_end(&tables);
	lease_list_close(&list);
	pfree(sorted);
}
