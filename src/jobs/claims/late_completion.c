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
#include "jobs/take_waiting.h"
#include "jobs/workflows/outcome.h"
#include "transaction/xact.h"

/*
 * Returns ITEM_LISTED if the user may end the job. Otherwise returns ITEM_LOST, or
 * ITEM_TOO_LARGE if the queue does not allow a result of this size.
 */
static ItemStatus
check_item(LeaseItem *item, QueueInfo *queue)
{
	item->token_items->lease.queue_id = queue->id;
	if (!lease_item_allowed(item, queue->id))
		return ITEM_LOST;
	return lease_result_too_large(&item->token_items->lease, item) ? ITEM_TOO_LARGE : ITEM_LISTED;
}

static Attempt
late_attempt(const LeaseItem *item, const LostLease *lease, int32 number)
{
	Attempt attempt = {.token = lease->token,
					   .attempt = number,
					   .started = lease->started,
					   .worker = lease->worker,
					   .result = item->result,
					   .expired = true};

	return attempt;
}

/*
 * Returns ITEM_LISTED if the token can still end a job that waits for its next attempt. Then *queue
 * is its queue, and *last the failure of the attempt. Otherwise returns what check_item() does.
 */
static ItemStatus
check_waiting(Snapshot snapshot, TupleTableSlot *job, LeaseItem *item, QueueInfo **queue,
			  LastFailure *last)
{
	*queue = queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id)));
	if (*queue == NULL || !store_failure_last(snapshot, item->job_id, last) ||
		last->lease.token != item->token)
		return ITEM_LOST;
	return check_item(item, *queue);
}

/* Completes a job that waits for its next attempt. */
static ItemStatus
complete_waiting(JobTables *r, Snapshot snapshot, TupleTableSlot *job, LeaseItem *item)
{
	QueueInfo *queue;
	LastFailure last;
	Attempt attempt;
	Waited waited;
	ItemStatus status = check_waiting(snapshot, job, item, &queue, &last);

	if (status != ITEM_LISTED)
		return status;
	if (take_waiting(r, queue, job, snapshot, false, &waited) != WAITING_TAKEN)
		return ITEM_LOST;
	attempt = late_attempt(item, &last.lease, last.attempt);
	if (!transition_finish(r, queue, job, OUTCOME_COMPLETED, &attempt))
		return ITEM_LOST;
	xact_done(queue, item->job_id, item->token);
	return ITEM_OK;
}

/*
 * Fails a job that waits for its next attempt. Its attempt is already counted. So the new failure
 * replaces the one of the expired lease.
 *
 * If the job belongs to an ordered group, this takes the ticket of the group, as a worker does.
 */
static ItemStatus
fail_waiting(JobTables *r, Snapshot snapshot, TupleTableSlot *job, LeaseItem *item)
{
	QueueInfo *queue;
	LastFailure last;
	Attempt attempt;
	Waited waited;
	GroupLeaseEnd e;
	WaitingResult taken;
	FailResult result;
	ItemStatus status = check_waiting(snapshot, job, item, &queue, &last);
	bool alone;

	if (status != ITEM_LISTED)
		return status;
	alone = queue_is_parallel(queue) || slot_attisnull(job, Anum_job_group_key);
	taken = alone ? take_waiting(r, queue, job, snapshot, false, &waited)
				  : group_lease_take_head(&e, r, queue, snapshot, job);
	if (taken != WAITING_TAKEN)
		return ITEM_LOST;
	store_failure_delete(&last);
	store_job_set_crashes(r->job, job, 0, last.is_free ? -1 : 0);
	xact_count(queue, TOTAL_FAILED, -1);
	attempt = late_attempt(item, &last.lease, last.attempt);
	attempt.expired = false;
	if (alone)
		result = transition_fail(r, queue, job, &attempt, item->failure, NULL);
	else
	{
		result = group_lease_fail(&e, 0, job, &attempt, item->failure);
		group_lease_end(&e);
	}
	if (result == FAIL_RETRY)
		xact_count(queue, TOTAL_RETRIED, -1);
	return result == FAIL_RETRY ? ITEM_RETRY : result == FAIL_BLOCKED ? ITEM_BLOCKED : ITEM_DEAD;
}

/*
 * Deletes a dead letter. If its job belongs to an ordered group, the group must still be blocked by
 * it, and continues. Returns false if the group has continued before, or if another transaction has
 * locked the dead letter.
 */
static bool
take_dead(JobTables *r, Snapshot snapshot, QueueInfo *queue, TupleTableSlot *dead)
{
	ItemPointerData tid = dead->tts_tid;
	TupleTableSlot *locked = store_read_slot(r->dead);
	bool taken = store_lock(r->dead, &tid, snapshot, locked, LockTupleExclusive, false) == TM_Ok;
	BlockedGroup blocked;
	bool no_group;
	Datum key = slot_datum(dead, Anum_dead_letter_group_key, &no_group);

	ExecDropSingleTupleTableSlot(locked);
	return taken &&
		   (no_group || queue_is_parallel(queue) ||
			group_lease_unblock(queue, DatumGetTextPP(key),
								DatumGetInt64(slot_value(dead, Anum_dead_letter_id)), &blocked)) &&
		   store_delete(r->dead, &tid, true) == TM_Ok;
}

/* Does the same as check_waiting() for a job that is a dead letter. */
static ItemStatus
check_dead(TupleTableSlot *dead, LeaseItem *item, QueueInfo **queue, LostLease *lease)
{
	*queue = queue_by_id(DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)));
	store_lost_lease_read(dead, Anum_dead_letter_token, lease);
	if (*queue == NULL || lease->token != item->token)
		return ITEM_LOST;
	return check_item(item, *queue);
}

/* Completes a job that is a dead letter. */
static ItemStatus
complete_dead(JobTables *r, Snapshot snapshot, TupleTableSlot *dead, LeaseItem *item)
{
	QueueInfo *queue;
	LostLease lease;
	Attempt attempt;
	ItemStatus status = check_dead(dead, item, &queue, &lease);

	if (status != ITEM_LISTED)
		return status;
	if (!take_dead(r, snapshot, queue, dead))
		return ITEM_LOST;
	attempt = late_attempt(item, &lease, DatumGetInt32(slot_value(dead, Anum_dead_letter_attempt)));
	transition_complete_dead(r, queue, dead, &attempt);
	xact_done(queue, item->job_id, item->token);
	return ITEM_OK;
}

/* Fails a job that is a dead letter. It stays one, but with the reason and error of the worker. */
static ItemStatus
fail_dead(TupleTableSlot *dead, LeaseItem *item)
{
	static SpiStatement change = {
		.sql = "WITH dead AS (SELECT id FROM jobq_internal.dead_letter WHERE id = $1 AND token = $2"
			   " FOR UPDATE SKIP LOCKED)"
			   " UPDATE jobq_internal.dead_letter d SET reason = $3, last_error = $4,"
			   " failures = jsonb_set(d.failures, '{-1,error}', coalesce(to_jsonb($4), 'null')),"
			   " token = NULL"
			   " FROM dead WHERE d.id = dead.id",
		.result = SPI_OK_UPDATE,
		.nargs = 4,
		.argtypes = {INT8OID, INT8OID, TEXTOID, TEXTOID}};
	const text *error = transition_cut_error(item->failure->error);
	Datum values[4] = {Int64GetDatum(item->job_id), Int64GetDatum(item->token),
					   CStringGetTextDatum(item->failure->reason), PointerGetDatum(error)};
	QueueInfo *queue;
	LostLease lease;
	text *key = slot_text(dead, Anum_dead_letter_group_key);
	ItemStatus status = check_dead(dead, item, &queue, &lease);
	bool ordered;

	if (status != ITEM_LISTED)
		return status;
	ordered = key && !queue_is_parallel(queue);
	if ((ordered && !group_lease_is_blocked_by(queue, key, item->job_id)) ||
		spi_run_alone(&change, values, error ? NULL : "   n") == 0)
		return ITEM_LOST;
	outcome_change_error(dead, error);
	return ordered ? ITEM_BLOCKED : ITEM_DEAD;
}

/*
 * Forgets the token of an expired lease, because the job starts or is changed. The caller has taken
 * the job.
 */
void
late_completion_forget(TupleTableSlot *job)
{
	static SpiStatement forget = {.sql = "UPDATE jobq_internal.failure SET token = NULL"
										 " WHERE job_id = $1 AND token IS NOT NULL",
								  .result = SPI_OK_UPDATE,
								  .nargs = 1,
								  .argtypes = {INT8OID}};
	Datum value = slot_value(job, Anum_job_id);

	if (slot_count(job, Anum_job_crashes) > 0)
		(void) spi_run_alone(&forget, &value, NULL);
}

/*
 * Ends the job of a pair whose lease was not found: fails it if item->failure says how, or else
 * completes it. Returns the status that the call would have had in time; ITEM_LOST if the token is
 * not that of the last lease, or if the job was taken or changed since; or ITEM_TOO_LARGE.
 */
ItemStatus
late_completion(JobTables *r, LeaseItem *item)
{
	Snapshot snapshot;
	TupleTableSlot *job;
	ItemStatus status = ITEM_LOST;

	if (item->token == 0)
		return ITEM_LOST;
	snapshot = store_snapshot();
	job = transition_read_job(r, snapshot, item->job_id, NULL);
	if (job)
		status = item->failure ? fail_waiting(r, snapshot, job, item)
							   : complete_waiting(r, snapshot, job, item);
	else
	{
		StoreTable *dead = store_open_once(&r->dead, TABLE_DEAD_LETTER);
		TupleTableSlot *slot = store_read_slot(dead);

		if (store_fetch(dead, INDEX_DEAD_LETTER_PKEY, snapshot, item->job_id, slot))
			status = item->failure ? fail_dead(slot, item) : complete_dead(r, snapshot, slot, item);
		ExecDropSingleTupleTableSlot(slot);
	}
	store_snapshot_done(snapshot);
	return status;
}
