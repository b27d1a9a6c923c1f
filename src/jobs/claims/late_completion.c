/*-------------------------------------------------------------------------
 *
 * late_completion.c
 *		Completes or fails a job for a worker whose lease has expired.
 *
 * When a lease expires, its attempt has ended, and the job waits again or is dead. But the worker
 * may only be late. As long as no other worker has taken the job and the job is unchanged, the work
 * need not be done again. So the failure or the dead letter keeps the token, and complete() and
 * fail() call this file when they find no lease. This holds after a crash, not after a timeout.
 *
 * These functions never wait for a worker that is taking the job. If another transaction has locked
 * the ticket or the dead letter, the lease is lost.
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
#include "transaction/xact.h"

/*
 * Returns ITEM_MATCHED if the user may end the job. Otherwise returns ITEM_LOST, or
 * ITEM_RESULT_TOO_LARGE if the queue does not allow a result of this size.
 */
static LeaseItemStatus
check_item(LeaseItem *item, QueueInfo *queue)
{
	item->entry->lease.queue_id = queue->id;
	if (!lease_item_allowed(item, queue->id))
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
 * Returns ITEM_MATCHED if the token can still end a job that waits for its next attempt. Then *queue
 * is its queue, and *last the failure of the attempt. Otherwise returns what check_item() does.
 */
static LeaseItemStatus
check_waiting_job(Snapshot snapshot, TupleTableSlot *job, LeaseItem *item, QueueInfo **queue,
				  LastFailure *last)
{
	*queue = queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id)));
	if (*queue == NULL || !store_failure_find_last(snapshot, item->job_id, last) ||
		last->lease.token != item->token)
		return ITEM_LOST;
	return check_item(item, *queue);
}

/* Completes a job that waits for its next attempt. */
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
 * Fails a job that waits for its next attempt. Its attempt is already counted. So the new failure
 * replaces the one of the expired lease.
 *
 * If the job belongs to an ordered group, this takes the ticket of the group, as a worker does.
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
	FailResult result;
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
	xact_add_count(queue, TOTAL_FAILED, -1);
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
		xact_add_count(queue, TOTAL_RETRIED, -1);
	return result == FAIL_RETRY ? ITEM_RETRY : result == FAIL_BLOCKED ? ITEM_BLOCKED : ITEM_DEAD;
}

/*
 * Deletes a dead letter. If its job belongs to an ordered group, the group must still be blocked by
 * it, and continues. Returns false if the group has continued before, or if another transaction has
 * locked the dead letter.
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

/* Does the same as check_waiting_job() for a job that is a dead letter. */
static LeaseItemStatus
check_dead_job(TupleTableSlot *dead, LeaseItem *item, QueueInfo **queue, LostLease *lease)
{
	*queue = queue_by_id(DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)));
	store_lost_lease_read(dead, Anum_dead_letter_token, lease);
	if (*queue == NULL || lease->token != item->token)
		return ITEM_LOST;
	return check_item(item, *queue);
}

/* Completes a job that is a dead letter. */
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

/* Fails a job that is a dead letter. It stays one, but with the reason and error of the worker. */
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
 * Forgets the token of an expired lease, because the job starts or is changed. The caller has taken
 * the job.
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
 * Ends the job of a pair whose lease was not found: fails it if item->failure says how, or else
 * completes it. Returns the status that the call would have had in time; ITEM_LOST if the token is
 * not that of the last lease, or if the job was taken or changed since; or ITEM_RESULT_TOO_LARGE.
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
