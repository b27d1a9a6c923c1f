/*-------------------------------------------------------------------------
 *
 * cancel.c
 *		Cancellation of active jobs, dead jobs, batch members and child jobs.
 *
 * When a batch or parent job is cancelled, its members or children are cancelled at commit
 * (dependency_resolve.c). We call both "members" here. The committing transaction processes a
 * limited number of members, and never waits for a lock on one. If a member is locked, it records
 * the member in jobq_internal.unresolved. If it reaches the limit, it adds a row saying where to
 * resume. The scheduler does the remaining work in small transactions. These rows hold all the
 * state, so a crash loses nothing.
 *
 * Cancellation does not affect dead members. If a dead member is redriven while the cancellation is
 * in progress, it must still be left alone. To tell which operation came first, both allocate a
 * number from the job ID sequence: cancel_seq for the cancellation, and revive_seq for the redrive
 * (see outcome_record_revival()). The unresolved rows and dependency actions propagate cancel_seq
 * to all descendants.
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
#include "store/job_outcome.h"
#include "store/store_dependency.h"
#include "store/store_entry_scan.h"
#include "store/store_group.h"
#include "store/store_job.h"
#include "store/store_lease_lock.h"
#include "store/store_outcome.h"
#include "transaction/xact.h"

/*
 * Set the lease's cancel bit for the job at "position". The result is as for store_lease_lock(). We
 * never wait, because the transaction that has locked the lease might be waiting for a job that we
 * hold.
 */
static TM_Result
request_cancel_in_lease(JobTables *tables, StoreTable *leases, Lease *lease, int position,
						TupleTableSlot *job)
{
	TM_Result result;

	/* There's no point in locking the lease if another transaction is finishing the job. */
	if (TransactionIdIsValid(store_get_blocking_xid(tables->job, &job->tts_tid, LEASE_KEY_SHARE)))
		return TM_WouldBlock;
	result = store_lease_lock(leases, lease, LEASE_NO_KEY_UPDATE, false);
	/*
	 * Lock the job too. It might have finished before we locked the lease, and the lease lock
	 * doesn't prevent an ungrouped job from finishing.
	 */
	if (result == TM_Ok)
		result = store_lease_lock_job(tables->job, lease, position, job, LEASE_KEY_SHARE, false);
	lease->cancel |= UINT64CONST(1) << position;
	return result == TM_Ok ? store_lease_update(leases, lease) : result;
}

/* Record a cancel request in the job's row. The result is as for store_lock(). */
static TM_Result
request_cancel_in_job_row(JobTables *tables, TupleTableSlot *job, bool wait)
{
	TM_Result result = outgoing_job_lock_and_outdate(tables->job, job, wait);

	if (result == TM_Ok)
		store_job_set_flag(tables->job, job, Anum_job_cancel_requested);
	return result;
}

/*
 * If another transaction has locked the lease but not the job, wait for it. Such a transaction is
 * typically a heartbeat. Returns true if the lock was released and the caller should retry.
 *
 * A heartbeat finishes much sooner than the handler, so it's worth waiting for. It might be blocked
 * on us, though, so give up after deadlock_timeout or lock_timeout, whichever is shorter.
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
 * Request cancellation of the job at "position" in the lease. The worker finds out at its next
 * extend(); an in-database handler is interrupted when we commit. The caller must have read the
 * lease and the job with the same snapshot.
 *
 * Returns false if the lease or the job was concurrently modified, or if we would have to wait for
 * a lock and "wait" is false. The caller should then look the job up again.
 */
bool
cancel_active_job(JobTables *tables, StoreTable *leases, Lease *lease, int position,
				  TupleTableSlot *job, bool wait)
{
	int64 id = lease->job_ids[position];
	bool has_key = !slot_attisnull(job, Anum_job_unique_key);
	TM_Result result = TM_WouldBlock;

	/* See outgoing_job.c for when we mark the lease and when we mark the job row. */
	if (!has_key && lease->njobs == 1)
		result = request_cancel_in_lease(tables, leases, lease, position, job);
	if (result == TM_WouldBlock)
		result = request_cancel_in_job_row(tables, job, false);
	if (result == TM_WouldBlock && !has_key && lease->njobs > 1)
		result = request_cancel_in_lease(tables, leases, lease, position, job);
	if (result == TM_WouldBlock && wait)
	{
		/* Interrupt the handler now, since it may hold the lock itself (after extend(), say). */
		executor_slot_cancel_job(MyDatabaseId, id);
		if (!has_key && wait_for_heartbeat(tables->job, job, leases, lease))
			return false;
		result = request_cancel_in_job_row(tables, job, true);
	}
	if (result != TM_Ok)
		return false;
	xact_record_cancel_request(id);
	/* Cancel its children at commit, since the job can spawn more until then. */
	dependency_record_action(DEP_ACTION_CANCEL_MEMBERS, id, 0);
	return true;
}

/*
 * Mark a dead job as outdated, and unblock its group if the job was blocking it. Waits for
 * conflicting row locks. Returns false if the row has changed since the caller read it.
 */
bool
cancel_dead_job(StoreTable *table, QueueInfo *queue, TupleTableSlot *dead)
{
	TupleTableSlot *row = store_copy_to_insert_slot(table, dead, Natts_dead_letter);
	text *group = slot_text(dead, Anum_dead_letter_group_key);
	BlockedGroup blocked;

	slot_set(row, Anum_dead_letter_outdated, BoolGetDatum(true));
	row->tts_isnull[Anum_dead_letter_token - 1] = true; /* prevent late completion */
	if (store_update(table, &dead->tts_tid, row) != TM_Ok)
		return false;
	if (group && queue)
		(void) group_lease_unblock(queue, group,
								   DatumGetInt64(slot_value(dead, Anum_dead_letter_id)), &blocked);
	CommandCounterIncrement();
	return true;
}

/*
 * Request cancellation of a job through its lease. The caller found no ticket for the job, so it
 * should be active. Returns false if the job is locked.
 */
static bool
cancel_leased_job(JobTables *tables, TupleTableSlot *job, Snapshot snapshot)
{
	StoreTable *leases = store_open(TABLE_LEASE);
	Lease lease;
	int position;
	/* A job with neither a ticket nor a lease is corrupt. Skip it; verify() will report it. */
	bool done = !store_lease_find_by_job(leases, snapshot, job, &lease, &position) ||
				cancel_active_job(tables, leases, &lease, position, job, false);

	store_close(leases);
	return done;
}

/* Cancel a waiting or active job read with "snapshot". Returns false if it is locked. */
static bool
cancel_live_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Snapshot snapshot)
{
	ItemPointerData tid = job->tts_tid;
	WaitingJobLocation location;
	JobRemoveResult result = waiting_job_remove(tables, queue, job, snapshot, false, &location);

	if (result != JOB_REMOVE_OK)
		return result == JOB_REMOVE_NOT_WAITING && cancel_leased_job(tables, job, snapshot);
	/* The job row can be locked even though the ticket wasn't, e.g. by a foreign key check. */
	store_ensure_read_slot(tables->job);
	if (store_lock(tables->job, &tid, snapshot, tables->job->read_slot, LockTupleExclusive,
				   false) == TM_WouldBlock)
	{
		waiting_job_restore(tables, queue, job, &location);
		return false;
	}
	(void) transition_finish(tables, queue, job, OUTCOME_CANCELLED,
							 &(JobAttempt) {.number = location.attempt});
	return true;
}

/*
 * Return the cutoff for cancelling a job's children: only children with lower IDs are cancelled. If
 * the job was redriven after the cancellation began, the cutoff protects the children of its new
 * run. Otherwise we return PG_INT64_MAX.
 */
int64
cancel_get_cutoff_id(Snapshot snapshot, int64 id, int64 cancel_seq)
{
	int64 revive_seq = cancel_seq == CANCEL_SEQ_CURRENT ? 0 : store_last_revival(snapshot, id);

	return revive_seq > cancel_seq ? revive_seq : PG_INT64_MAX;
}

/*
 * Cancel a batch member or child job. If the job has members or children of its own, they are
 * cancelled at commit, even if the job itself has already finished. Returns false if the job is
 * locked. "slot" is workspace for the job row.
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
	CommandCounterIncrement(); /* the next job may share this job's lease */
	return done;
}

/* Working state for cancel_deferred_members() */
typedef struct CancelMembersState
{
	CancelProgress *progress;
	JobTables tables;
	TupleTableSlot *job;
	int64 cancel_seq; /* from the unresolved row being processed */
} CancelMembersState;

/* Try to cancel a member. If it is locked, defer the cancellation and return false. */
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

/*
 * Cancel a batch's members, starting at job ID from_job. If jobs_remaining runs out, leave the rest
 * for a later transaction.
 */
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
		/* The caller has already decremented jobs_remaining for the first member. */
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

/*
 * Carry out a deferred cancellation. "row" is its jobq_internal.unresolved row, which the caller
 * has just deleted.
 */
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
 * Process cancellations deferred by earlier transactions, oldest first. Never waits for a locked
 * job. Call again as long as progress->made_progress or progress->skipped_locked is set on return.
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
