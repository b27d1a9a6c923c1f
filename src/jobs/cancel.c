/*-------------------------------------------------------------------------
 *
 * cancel.c
 *		Cancels active and dead jobs, and the members and children of cancelled jobs.
 *
 * The commit that cancels a job also cancels its members (dependency_resolve.c). However, there can
 * be any number of members, and the commit never waits for one. It writes a
 * jobq_internal.unresolved row for each locked member, and another to record where it hit its work
 * limit. The scheduler picks up from there in small transactions. These rows hold all the state, so
 * a crash loses nothing.
 *
 * Cancellation does not affect dead members, so it must also spare a member that was redriven after
 * the cancellation began. That starting point, "since", is a number drawn from the job IDs, and the
 * rows and notes pass it down to every level. outcome_record_revival() draws a comparable number for the
 * redrive.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "storage/procarray.h"

#include "jobs/cancel.h"
#include "jobs/groups/group_lease.h"
#include "jobs/outgoing_job.h"
#include "jobs/waiting_job.h"
#include "jobs/workflows/dependency.h"
#include "shmem/executor_slots.h"
#include "transaction/xact.h"

/*
 * Notes in a lease that the job at a position was cancelled. Returns as store_lease_lock() does.
 * Does not wait, because the owner of the lease may wait for a job that this transaction has.
 */
static TM_Result
request_cancel_in_lease(JobTables *tables, StoreTable *leases, Lease *lease, int position,
						TupleTableSlot *job)
{
	TM_Result result;

	/* If another transaction is ending the job, the lock on the lease would be of no use. */
	if (TransactionIdIsValid(store_get_blocking_xid(tables->job, &job->tts_tid, LEASE_KEY_SHARE)))
		return TM_WouldBlock;
	result = store_lease_lock(leases, lease, LEASE_NO_KEY_UPDATE, false);
	/* The job may have ended before that, and without a group it still could. */
	if (result == TM_Ok)
		result = store_lease_lock_job(tables->job, lease, position, job, LEASE_KEY_SHARE, false);
	lease->cancel |= UINT64CONST(1) << position;
	return result == TM_Ok ? store_lease_update(leases, lease) : result;
}

/* Notes the same in the row of the job. Returns as store_lock() does. */
static TM_Result
request_cancel_in_job_row(JobTables *tables, TupleTableSlot *job, bool wait)
{
	TM_Result result = outgoing_job_mark(tables->job, job, wait);

	if (result == TM_Ok)
		store_job_set_flag(tables->job, job, Anum_job_cancel_requested);
	return result;
}

/*
 * Waits for a transaction that has the lease but not the job, and returns true if it has ended. A
 * heartbeat is over long before the handler. But it may be waiting for this transaction, so this
 * gives up after deadlock_timeout or lock_timeout.
 */
static bool
wait_for_heartbeat(StoreTable *jobs, TupleTableSlot *job, StoreTable *leases, Lease *lease)
{
	TransactionId lock_holder = store_get_blocking_xid(leases, &lease->tid, LEASE_NO_KEY_UPDATE);
	int timeout_ms = LockTimeout > 0 ? Min(LockTimeout, DeadlockTimeout) : DeadlockTimeout;

	if (!TransactionIdIsValid(lock_holder))
		return store_can_lock(jobs, &job->tts_tid, LEASE_KEY_SHARE);
	if (lock_holder == store_get_blocking_xid(jobs, &job->tts_tid, LEASE_NO_KEY_UPDATE))
		return false;
	for (int i = 0; i < timeout_ms && TransactionIdIsInProgress(lock_holder); i++)
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(1000);
	}
	return !TransactionIdIsInProgress(lock_holder);
}

/*
 * Cancels the job at a position of a lease. The worker learns of it at its next extend(). If a
 * handler runs the job, the commit interrupts it. One snapshot has shown the lease and the job's
 * row.
 *
 * Returns false if the lease or the job has changed in the meantime, or without wait if another
 * transaction has locked it. The caller then searches again.
 */
bool
cancel_active_job(JobTables *tables, StoreTable *leases, Lease *lease, int position,
				  TupleTableSlot *job, bool wait)
{
	int64 id = lease->job_ids[position];
	bool has_key = !slot_attisnull(job, Anum_job_unique_key);
	TM_Result result = TM_WouldBlock;

	/* outgoing_job.c says where the mark belongs. */
	if (!has_key && lease->njobs == 1)
		result = request_cancel_in_lease(tables, leases, lease, position, job);
	if (result == TM_WouldBlock)
		result = request_cancel_in_job_row(tables, job, false);
	if (result == TM_WouldBlock && !has_key && lease->njobs > 1)
		result = request_cancel_in_lease(tables, leases, lease, position, job);
	if (result == TM_WouldBlock && wait)
	{
		/* The handler itself may have the lock, for example because of extend(). */
		executor_slot_cancel(MyDatabaseId, id);
		if (!has_key && wait_for_heartbeat(tables->job, job, leases, lease))
			return false;
		result = request_cancel_in_job_row(tables, job, true);
	}
	if (result != TM_Ok)
		return false;
	xact_record_cancel_request(id);
	dependency_record_action(DEP_ACTION_CANCEL_MEMBERS, id,
							 0); /* It can still spawn children before the commit. */
	return true;
}

/*
 * Outdates a dead letter, and lets its group continue if it blocks that. Waits for transactions
 * that have locked it. Returns false if its row has changed since the caller read it.
 */
bool
cancel_dead_job(StoreTable *table, QueueInfo *queue, TupleTableSlot *dead)
{
	TupleTableSlot *row = store_copy_to_insert_slot(table, dead, Natts_dead_letter);
	text *group = slot_text(dead, Anum_dead_letter_group_key);
	BlockedGroup blocked;

	slot_set(row, Anum_dead_letter_outdated, BoolGetDatum(true));
	row->tts_isnull[Anum_dead_letter_token - 1] = true; /* No late worker can complete it. */
	if (store_update(table, &dead->tts_tid, row) != TM_Ok)
		return false;
	if (group && queue)
		(void) group_lease_unblock(queue, group,
								   DatumGetInt64(slot_value(dead, Anum_dead_letter_id)), &blocked);
	CommandCounterIncrement();
	return true;
}

/* Cancels a job that the snapshot has shown without a ticket. Returns false if it is locked. */
static bool
cancel_leased_job(JobTables *tables, TupleTableSlot *job, Snapshot snapshot)
{
	StoreTable *leases = store_open(TABLE_LEASE);
	Lease lease;
	int position;
	/* A job that has no lease either is damaged, and verify() reports it. */
	bool done = !store_lease_find_by_job(leases, snapshot, job, &lease, &position) ||
				cancel_active_job(tables, leases, &lease, position, job, false);

	store_close(leases);
	return done;
}

/* Cancels the live job that the snapshot has shown. Returns false if it is locked. */
static bool
cancel_live_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Snapshot snapshot)
{
	ItemPointerData tid = job->tts_tid;
	WaitingJobLocation location;
	JobRemoveResult result = waiting_job_remove(tables, queue, job, snapshot, false, &location);

	if (result != JOB_REMOVE_OK)
		return result == JOB_REMOVE_NOT_WAITING && cancel_leased_job(tables, job, snapshot);
	/* Another transaction can have the row without the ticket, for example for a foreign key. */
	store_ensure_read_slot(tables->job);
	if (store_lock(tables->job, &tid, snapshot, tables->job->read_slot, LockTupleExclusive,
				   false) == TM_WouldBlock)
	{
		waiting_job_restore(tables, queue, job, &location);
		return false;
	}
	(void) transition_finish(tables, queue, job, OUTCOME_CANCELLED,
							 &(JobAttempt){.number = location.attempt});
	return true;
}

/*
 * If a job was redriven after a cancellation began, returns the id from which on its children are
 * those of the new run. Otherwise returns PG_INT64_MAX.
 */
int64
cancel_get_cutoff_id(Snapshot snapshot, int64 id, int64 cancel_seq)
{
	int64 revive_seq = cancel_seq == CANCEL_SEQ_CURRENT ? 0 : store_last_revival(snapshot, id);

	return revive_seq > cancel_seq ? revive_seq : PG_INT64_MAX;
}

/*
 * Cancels a member, and notes that the commit must cancel its own members, even if it has ended.
 * Returns false if it is locked. slot is for the row of the job.
 */
bool
cancel_member_nowait(JobTables *tables, TupleTableSlot *slot, int64 id, int64 cancel_seq)
{
	Snapshot snapshot = store_get_snapshot();
	QueueInfo *queue = NULL;
	int first_action = dependency_actions.nitems;
	bool done = true;

	if (store_job_fetch(tables->job, snapshot, id, NULL, slot))
		queue = queue_by_id(DatumGetInt32(slot_value(slot, Anum_job_queue_id)));
	if (queue && cancel_get_cutoff_id(snapshot, id, cancel_seq) == PG_INT64_MAX)
		done = cancel_live_job(tables, queue, slot, snapshot);
	else
		dependency_cancel_members(id, false);
	for (int i = first_action; i < dependency_actions.nitems; i++)
		DEPENDENCY_ACTION(i)->cancel_seq = cancel_seq;
	store_release_snapshot(snapshot);
	CommandCounterIncrement(); /* The next job can be in the same lease. */
	return done;
}

/* What cancel_deferred_members() works with. */
typedef struct CancelMembersState
{
	CancelProgress *progress;
	JobTables tables;
	TupleTableSlot *job;
	int64 cancel_seq; /* of the present row */
} CancelMembersState;

/* Cancels a member, or leaves it for later. Returns true in the first case. */
static bool
cancel_or_defer_member(CancelMembersState *state, int64 id)
{
	if ((state->progress->before_job_callback == NULL ||
		 state->progress->before_job_callback(id)) &&
		cancel_member_nowait(&state->tables, state->job, id, state->cancel_seq))
		return true;
	dependency_defer_cancel(id, 0, state->cancel_seq);
	state->progress->skipped_locked = true;
	return false;
}

/* Cancels the members of a batch from an id on, as far as the capacity allows. */
static void
cancel_batch_members(CancelMembersState *state, Snapshot snapshot, int64 batch, int64 from_job)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	StoreScan scan;
	int64 cutoff_id = cancel_get_cutoff_id(snapshot, batch, state->cancel_seq);
	int nscanned = 0;

	store_members_scan(&scan, member, snapshot, batch, from_job);
	while (store_scan_next(&scan))
	{
		int64 id = DatumGetInt64(slot_value(scan.slot, Anum_member_job_id));

		CHECK_FOR_INTERRUPTS();
		if (id >= cutoff_id)
			break;
		/* The caller has counted the first one. */
		if (nscanned++ > 0 && state->progress->jobs_remaining-- <= 0)
		{
			dependency_defer_cancel(batch, id, state->cancel_seq);
			break;
		}
		if (!DatumGetBool(slot_value(scan.slot, Anum_member_in_after)))
			(void) cancel_or_defer_member(state, id);
	}
	store_scan_end(&scan);
	store_close(member);
}

/* Does what a row of jobq_internal.unresolved asks for, which this transaction has deleted. */
static void
process_deferred_cancel(CancelMembersState *state, Snapshot snapshot, TupleTableSlot *row)
{
	int64 id = DatumGetInt64(slot_value(row, Anum_unresolved_job_id));
	bool single_job;
	int64 from_job = DatumGetInt64(slot_datum(row, Anum_unresolved_from_job, &single_job));

	state->cancel_seq = DatumGetInt64(slot_value(row, Anum_unresolved_since));
	state->progress->jobs_remaining--;
	if (!single_job)
		cancel_batch_members(state, snapshot, id, from_job);
	if (!single_job || cancel_or_defer_member(state, id))
		state->progress->made_progress = true;
}

/*
 * Cancels members that earlier transactions have left, the oldest rows first. Never waits
 * for a locked job. Call it again as long as work->advanced or work->locked is set afterwards.
 */
void
cancel_deferred_members(CancelProgress *progress)
{
	StoreTable *unresolved = store_open(TABLE_UNRESOLVED);
	Snapshot snapshot = store_get_snapshot();
	CancelMembersState state = {.progress = progress};
	StoreScan scan;

	transition_begin(&state.tables);
	state.job = store_create_slot(state.tables.job);
	store_cancellations_scan(&scan, unresolved, snapshot);
	while (progress->jobs_remaining > 0 && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		if (store_try_delete(unresolved, &scan.slot->tts_tid, snapshot))
			process_deferred_cancel(&state, snapshot, scan.slot);
		else
			progress->skipped_locked = true;
	}
	store_scan_end(&scan);
	transition_end(&state.tables);
	ExecDropSingleTupleTableSlot(state.job);
	store_release_snapshot(snapshot);
	store_close(unresolved);
	CommandCounterIncrement();
}
