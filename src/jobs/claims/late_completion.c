/*-------------------------------------------------------------------------
 *
 * late_completion.c
 *		Completing or failing a job after its lease has expired.
 *
 * When a lease is reclaimed, its job is requeued or marked dead. The worker might merely be slow,
 * however, and there's no need to repeat its work if the job has been neither claimed nor modified
 * since. We therefore save the token in the failure or dead letter row, and complete() and fail()
 * fall back to this module when they can't find the lease. This applies only if the expiry counted
 * as a crash, rather than a timeout.
 *
 * We never wait for a concurrent claim. If another transaction has locked the ticket or the dead
 * letter, we report the lease as lost.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "utils/builtins.h"

#include "base/counters.h"
#include "cache/spi.h"
#include "jobs/claims/late_completion.h"
#include "jobs/groups/group_lease.h"
#include "jobs/waiting_job.h"
#include "jobs/workflows/outcome.h"
#include "store/job_outcome.h"
#include "store/store_failure.h"
#include "store/store_group.h"
#include "store/store_job.h"
#include "transaction/xact.h"

/*
 * Check privileges and result size. Returns ITEM_LOST if the user may not finish the job,
 * ITEM_RESULT_TOO_LARGE if the result exceeds the queue's limit, and otherwise ITEM_MATCHED.
 */
static LeaseItemStatus
check_late_finish_allowed(LeaseItem *item, QueueInfo *queue)
{
	item->entry->lease.queue_id = queue->id;
	if (!lease_user_may_finish_jobs(item, queue->id))
		return ITEM_LOST;
	return lease_result_too_large(&item->entry->lease, item) ? ITEM_RESULT_TOO_LARGE : ITEM_MATCHED;
}

static JobAttempt
make_late_attempt(const LeaseItem *item, const LostLease *lease, int32 number)
{
	JobAttempt attempt = {.token = lease->token,
						  .number = number,
						  .leased_at = lease->started,
						  .worker = lease->worker,
						  .result = item->result,
						  .lease_expired = true};

	return attempt;
}

/*
 * Check whether the item's token can still finish a job that is waiting to be retried. If so,
 * return ITEM_MATCHED and set *queue and *last to the job's queue and latest failure. Otherwise
 * return ITEM_LOST or ITEM_RESULT_TOO_LARGE.
 */
static LeaseItemStatus
check_waiting_job(Snapshot snapshot, TupleTableSlot *job, LeaseItem *item, QueueInfo **queue,
				  LastFailure *last)
{
	*queue = queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id)));
	if (*queue == NULL || !store_failure_find_last(snapshot, item->job_id, last) ||
		last->lease.token != item->token)
		return ITEM_LOST;
	return check_late_finish_allowed(item, *queue);
}

/* Complete a job that is waiting to be retried. */
static LeaseItemStatus
complete_waiting_job(JobTables *tables, Snapshot snapshot, TupleTableSlot *job, LeaseItem *item)
{
	QueueInfo *queue;
	LastFailure last;
	JobAttempt attempt;
	WaitingJobLocation location;
	LeaseItemStatus status = check_waiting_job(snapshot, job, item, &queue, &last);

	if (status != ITEM_MATCHED)
		return status;
	if (waiting_job_remove(tables, queue, job, snapshot, false, &location) != JOB_REMOVE_OK)
		return ITEM_LOST;
	attempt = make_late_attempt(item, &last.lease, last.attempt);
	if (!transition_finish(tables, queue, job, OUTCOME_COMPLETED, &attempt))
		return ITEM_LOST;
	xact_record_completion(queue, item->job_id, item->token);
	return ITEM_OK;
}

/*
 * Fail a job that is waiting to be retried. The attempt has already been counted, so the worker's
 * failure replaces the one recorded when the lease expired.
 *
 * For a job in an ordered group, we must claim the group's ticket, just as a worker would.
 */
static LeaseItemStatus
fail_waiting_job(JobTables *tables, Snapshot snapshot, TupleTableSlot *job, LeaseItem *item)
{
	QueueInfo *queue;
	LastFailure last;
	JobAttempt attempt;
	WaitingJobLocation location;
	GroupReleaseState release;
	JobRemoveResult remove_result;
	JobFailResult result;
	LeaseItemStatus status = check_waiting_job(snapshot, job, item, &queue, &last);
	bool unordered;

	if (status != ITEM_MATCHED)
		return status;
	unordered = queue_is_parallel(queue) || slot_attisnull(job, Anum_job_group_key);
	remove_result = unordered ? waiting_job_remove(tables, queue, job, snapshot, false, &location)
							  : group_lease_claim_head(&release, tables, queue, snapshot, job);
	if (remove_result != JOB_REMOVE_OK)
		return ITEM_LOST;
	store_failure_delete(&last);
	store_job_set_crashes(tables->job, job, 0, last.is_free ? -1 : 0);
	xact_add_to_counter(queue, TOTAL_FAILED, -1);
	attempt = make_late_attempt(item, &last.lease, last.attempt);
	attempt.lease_expired = false;
	if (unordered)
		result = transition_fail(tables, queue, job, &attempt, item->failure, NULL);
	else
	{
		result = group_lease_fail_job(&release, 0, job, &attempt, item->failure);
		group_lease_finish_release(&release);
	}
	if (result == FAIL_RETRY)
		xact_add_to_counter(queue, TOTAL_RETRIED, -1);
	return result == FAIL_RETRY ? ITEM_RETRY : result == FAIL_BLOCKED ? ITEM_BLOCKED : ITEM_DEAD;
}

/*
 * Delete a dead letter and, if the job is in an ordered group, unblock the group. Returns false if
 * the group is no longer blocked by this job, or if another transaction has locked the dead letter.
 */
static bool
remove_dead_letter(JobTables *tables, Snapshot snapshot, QueueInfo *queue, TupleTableSlot *dead)
{
	ItemPointerData tid = dead->tts_tid;
	TupleTableSlot *lock_slot = store_create_slot(tables->dead_letter);
	bool got_lock = store_lock(tables->dead_letter, &tid, snapshot, lock_slot, LockTupleExclusive,
							   false) == TM_Ok;
	BlockedGroup blocked;
	bool no_group;
	Datum key = slot_datum(dead, Anum_dead_letter_group_key, &no_group);

	ExecDropSingleTupleTableSlot(lock_slot);
	return got_lock &&
		   (no_group || queue_is_parallel(queue) ||
			group_lease_unblock(queue, DatumGetTextPP(key),
								DatumGetInt64(slot_value(dead, Anum_dead_letter_id)), &blocked)) &&
		   store_delete(tables->dead_letter, &tid, true) == TM_Ok;
}

/* Like check_waiting_job(), but for a dead job. */
static LeaseItemStatus
check_dead_job(TupleTableSlot *dead, LeaseItem *item, QueueInfo **queue, LostLease *lease)
{
	*queue = queue_by_id(DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)));
	store_lost_lease_read(dead, Anum_dead_letter_token, lease);
	if (*queue == NULL || lease->token != item->token)
		return ITEM_LOST;
	return check_late_finish_allowed(item, *queue);
}

/* Complete a dead job, removing its dead letter. */
static LeaseItemStatus
complete_dead_job(JobTables *tables, Snapshot snapshot, TupleTableSlot *dead, LeaseItem *item)
{
	QueueInfo *queue;
	LostLease lease;
	JobAttempt attempt;
	LeaseItemStatus status = check_dead_job(dead, item, &queue, &lease);

	if (status != ITEM_MATCHED)
		return status;
	if (!remove_dead_letter(tables, snapshot, queue, dead))
		return ITEM_LOST;
	attempt =
		make_late_attempt(item, &lease, DatumGetInt32(slot_value(dead, Anum_dead_letter_attempt)));
	transition_complete_dead(tables, queue, dead, &attempt);
	xact_record_completion(queue, item->job_id, item->token);
	return ITEM_OK;
}

/* Fail a dead job. It stays dead, but gets the reason and error that the worker reported. */
static LeaseItemStatus
fail_dead_job(TupleTableSlot *dead, LeaseItem *item)
{
	static SpiStatement statement = {
		.sql = "WITH dead AS (SELECT id FROM jobq_internal.dead_letter WHERE id = $1 AND token = $2"
			   " FOR UPDATE SKIP LOCKED)"
			   " UPDATE jobq_internal.dead_letter d SET reason = $3, last_error = $4,"
			   " failures = jsonb_set(d.failures, '{-1,error}', coalesce(to_jsonb($4), 'null')),"
			   " token = NULL"
			   " FROM dead WHERE d.id = dead.id",
		.expected = SPI_OK_UPDATE,
		.nargs = 4,
		.argtypes = {INT8OID, INT8OID, TEXTOID, TEXTOID}};
	const text *error = transition_truncate_error(item->failure->error);
	Datum values[4] = {Int64GetDatum(item->job_id), Int64GetDatum(item->token),
					   CStringGetTextDatum(item->failure->reason), PointerGetDatum(error)};
	QueueInfo *queue;
	LostLease lease;
	text *key = slot_text(dead, Anum_dead_letter_group_key);
	LeaseItemStatus status = check_dead_job(dead, item, &queue, &lease);
	bool ordered;

	if (status != ITEM_MATCHED)
		return status;
	ordered = key && !queue_is_parallel(queue);
	if ((ordered && !group_lease_is_blocked_by(queue, key, item->job_id)) ||
		spi_run_standalone(&statement, values, error ? NULL : "   n") == 0)
		return ITEM_LOST;
	outcome_update_error(dead, error);
	return ordered ? ITEM_BLOCKED : ITEM_DEAD;
}

/*
 * Clear the saved token of an expired lease, so that it can no longer finish the job. Called when
 * the job is claimed again or modified. The caller must own the job.
 */
void
late_completion_revoke_token(TupleTableSlot *job)
{
	static SpiStatement statement = {.sql = "UPDATE jobq_internal.failure SET token = NULL"
											" WHERE job_id = $1 AND token IS NOT NULL",
									 .expected = SPI_OK_UPDATE,
									 .nargs = 1,
									 .argtypes = {INT8OID}};
	Datum value = slot_value(job, Anum_job_id);

	if (slot_int32_or_zero(job, Anum_job_crashes) > 0)
		(void) spi_run_standalone(&statement, &value, NULL);
}

/*
 * Try to finish a job even though its lease no longer exists. The job is failed if item->failure is
 * set, and completed otherwise.
 *
 * On success, returns the same status as if the lease had still been valid. Returns ITEM_LOST if
 * the token isn't from the job's latest lease or the job has since been claimed or modified, and
 * ITEM_RESULT_TOO_LARGE for an oversized result.
 */
LeaseItemStatus
late_completion_apply(JobTables *tables, LeaseItem *item)
{
	Snapshot snapshot;
	TupleTableSlot *job;
	LeaseItemStatus status = ITEM_LOST;

	if (item->token == 0)
		return ITEM_LOST;
	snapshot = store_get_snapshot();
	job = transition_read_job(tables, snapshot, item->job_id, NULL);
	if (job)
		status = item->failure ? fail_waiting_job(tables, snapshot, job, item)
							   : complete_waiting_job(tables, snapshot, job, item);
	else
	{
		StoreTable *dead = store_ensure_open(&tables->dead_letter, TABLE_DEAD_LETTER);
		TupleTableSlot *slot = store_create_slot(dead);

		if (store_fetch_by_id(dead, INDEX_DEAD_LETTER_PKEY, snapshot, item->job_id, slot))
			status = item->failure ? fail_dead_job(slot, item)
								   : complete_dead_job(tables, snapshot, slot, item);
		ExecDropSingleTupleTableSlot(slot);
	}
	store_release_snapshot(snapshot);
	return status;
}
