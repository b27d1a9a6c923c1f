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
 * rows and notes pass it down to every level. outcome_revive() draws a comparable number for the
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
#include "jobs/leaving.h"
#include "jobs/take_waiting.h"
#include "jobs/workflows/dependency.h"
#include "shmem/executor_slots.h"
#include "transaction/xact.h"

/*
 * Notes in a lease that the job at a position was cancelled. Returns as store_lease_lock() does.
 * Does not wait, because the owner of the lease may wait for a job that this transaction has.
 */
static TM_Result
mark_in_lease(JobTables *tables, StoreTable *leases, Lease *lease, int position,
			  TupleTableSlot *job)
{
	TM_Result result;

	/* If another transaction is ending the job, the lock on the lease would be of no use. */
	if (TransactionIdIsValid(store_blocker(tables->job, &job->tts_tid, LEASE_KEY_SHARE)))
		return TM_WouldBlock;
	result = store_lease_lock(leases, lease, LEASE_NO_KEY, false);
	/* The job may have ended before that, and without a group it still could. */
	if (result == TM_Ok)
		result = store_lease_lock_job(tables->job, lease, position, job, LEASE_KEY_SHARE, false);
	lease->cancel |= UINT64CONST(1) << position;
	return result == TM_Ok ? store_lease_update(leases, lease) : result;
}

/* Notes the same in the row of the job. Returns as store_lock() does. */
static TM_Result
mark_in_row(JobTables *tables, TupleTableSlot *job, bool wait)
{
	TM_Result result = leaving_mark(tables->job, job, wait);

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
outwait_heartbeat(StoreTable *jobs, TupleTableSlot *job, StoreTable *leases, Lease *lease)
{
	TransactionId owner = store_blocker(leases, &lease->tid, LEASE_NO_KEY);
	int patience = LockTimeout > 0 ? Min(LockTimeout, DeadlockTimeout) : DeadlockTimeout;

	if (!TransactionIdIsValid(owner))
		return store_can_lock(jobs, &job->tts_tid, LEASE_KEY_SHARE);
	if (owner == store_blocker(jobs, &job->tts_tid, LEASE_NO_KEY))
		return false;
	for (int i = 0; i < patience && TransactionIdIsInProgress(owner); i++)
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(1000);
	}
	return !TransactionIdIsInProgress(owner);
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
cancel_active(JobTables *tables, StoreTable *leases, Lease *lease, int position,
			  TupleTableSlot *job, bool wait)
{
	int64 id = lease->job_ids[position];
	bool has_key = !slot_attisnull(job, Anum_job_unique_key);
	TM_Result result = TM_WouldBlock;

	/* leaving.c says where the mark belongs. */
	if (!has_key && lease->njobs == 1)
		result = mark_in_lease(tables, leases, lease, position, job);
	if (result == TM_WouldBlock)
		result = mark_in_row(tables, job, false);
	if (result == TM_WouldBlock && !has_key && lease->njobs > 1)
		result = mark_in_lease(tables, leases, lease, position, job);
	if (result == TM_WouldBlock && wait)
	{
		/* The handler itself may have the lock, for example because of extend(). */
		executor_slot_cancel(MyDatabaseId, id);
		if (!has_key && outwait_heartbeat(tables->job, job, leases, lease))
			return false;
		result = mark_in_row(tables, job, true);
	}
	if (result != TM_Ok)
		return false;
	xact_cancelled(id);
	dependency_note(DEPENDENCY_CANCEL, id, 0); /* It can still spawn children before the commit. */
	return true;
}

/*
 * Outdates a dead letter, and lets its group continue if it blocks that. Waits for transactions
 * that have locked it. Returns false if its row has changed since the caller read it.
 */
bool
cancel_dead(StoreTable *table, QueueInfo *queue, TupleTableSlot *dead)
{
	TupleTableSlot *row = store_slot_copy(table, dead, Natts_dead_letter);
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
cancel_leased(JobTables *tables, TupleTableSlot *job, Snapshot snapshot)
{
	StoreTable *leases = store_open(TABLE_LEASE);
	Lease lease;
	int position;
	/* A job that has no lease either is damaged, and verify() reports it. */
	bool done = !store_lease_of_job(leases, snapshot, job, &lease, &position) ||
				cancel_active(tables, leases, &lease, position, job, false);

	store_close(leases);
	return done;
}

/* Cancels the live job that the snapshot has shown. Returns false if it is locked. */
static bool
cancel_live(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Snapshot snapshot)
{
	ItemPointerData tid = job->tts_tid;
	Waited waited;
	WaitingResult result = take_waiting(tables, queue, job, snapshot, false, &waited);

	if (result != WAITING_TAKEN)
		return result == WAITING_NOT && cancel_leased(tables, job, snapshot);
	/* Another transaction can have the row without the ticket, for example for a foreign key. */
	store_make_read_slot(tables->job);
	if (store_lock(tables->job, &tid, snapshot, tables->job->read_slot, LockTupleExclusive,
				   false) == TM_WouldBlock)
	{
		take_waiting_return(tables, queue, job, &waited);
		return false;
	}
	(void) transition_finish(tables, queue, job, OUTCOME_CANCELLED,
							 &(Attempt){.attempt = waited.attempt});
	return true;
}

/*
 * If a job was redriven after a cancellation began, returns the id from which on its children are
 * those of the new run. Otherwise returns PG_INT64_MAX.
 */
int64
cancel_spared_from(Snapshot snapshot, int64 id, int64 since)
{
	int64 revived = since == CANCEL_NOW ? 0 : store_outcome_revived(snapshot, id);

	return revived > since ? revived : PG_INT64_MAX;
}

/*
 * Cancels a member, and notes that the commit must cancel its own members, even if it has ended.
 * Returns false if it is locked. slot is for the row of the job.
 */
bool
cancel_member_now(JobTables *tables, TupleTableSlot *slot, int64 id, int64 since)
{
	Snapshot snapshot = store_snapshot();
	QueueInfo *queue = NULL;
	int first_note = dependency_notes.n;
	bool done = true;

	if (store_job_fetch(tables->job, snapshot, id, NULL, slot))
		queue = queue_by_id(DatumGetInt32(slot_value(slot, Anum_job_queue_id)));
	if (queue && cancel_spared_from(snapshot, id, since) == PG_INT64_MAX)
		done = cancel_live(tables, queue, slot, snapshot);
	else
		dependency_cancel_members(id, false);
	for (int i = first_note; i < dependency_notes.n; i++)
		DEPENDENCY_NOTE(i)->since = since;
	store_snapshot_done(snapshot);
	CommandCounterIncrement(); /* The next job can be in the same lease. */
	return done;
}

/* What cancel_some_members() works with. */
typedef struct Cancelling
{
	CancelWork *work;
	JobTables tables;
	TupleTableSlot *job;
	int64 since; /* of the present row */
} Cancelling;

/* Cancels a member, or leaves it for later. Returns true in the first case. */
static bool
cancel_member(Cancelling *c, int64 id)
{
	if ((c->work->begin_job == NULL || c->work->begin_job(id)) &&
		cancel_member_now(&c->tables, c->job, id, c->since))
		return true;
	dependency_cancel_later(id, 0, c->since);
	c->work->locked = true;
	return false;
}

/* Cancels the members of a batch from an id on, as far as the capacity allows. */
static void
cancel_batch(Cancelling *c, Snapshot snapshot, int64 batch, int64 from_job)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	StoreScan scan;
	int64 spared = cancel_spared_from(snapshot, batch, c->since);
	int seen = 0;

	store_members_scan(&scan, member, snapshot, batch, from_job);
	while (store_scan_next(&scan))
	{
		int64 id = DatumGetInt64(slot_value(scan.slot, Anum_member_job_id));

		CHECK_FOR_INTERRUPTS();
		if (id >= spared)
			break;
		/* The caller has counted the first one. */
		if (seen++ > 0 && c->work->capacity-- <= 0)
		{
			dependency_cancel_later(batch, id, c->since);
			break;
		}
		if (!DatumGetBool(slot_value(scan.slot, Anum_member_in_after)))
			(void) cancel_member(c, id);
	}
	store_scan_end(&scan);
	store_close(member);
}

/* Does what a row of jobq_internal.unresolved asks for, which this transaction has deleted. */
static void
carry_out(Cancelling *c, Snapshot snapshot, TupleTableSlot *row)
{
	int64 id = DatumGetInt64(slot_value(row, Anum_unresolved_job_id));
	bool itself;
	int64 from_job = DatumGetInt64(slot_datum(row, Anum_unresolved_from_job, &itself));

	c->since = DatumGetInt64(slot_value(row, Anum_unresolved_since));
	c->work->capacity--;
	if (!itself)
		cancel_batch(c, snapshot, id, from_job);
	if (!itself || cancel_member(c, id))
		c->work->advanced = true;
}

/*
 * Cancels members that earlier transactions have left, the oldest rows first. Never waits
 * for a locked job. Call it again as long as work->advanced or work->locked is set afterwards.
 */
void
cancel_some_members(CancelWork *work)
{
	StoreTable *unresolved = store_open(TABLE_UNRESOLVED);
	Snapshot snapshot = store_snapshot();
	Cancelling c = {.work = work};
	StoreScan scan;

	transition_begin(&c.tables);
	c.job = store_read_slot(c.tables.job);
	store_cancels_scan(&scan, unresolved, snapshot);
	while (work->capacity > 0 && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		if (store_take(unresolved, &scan.slot->tts_tid, snapshot))
			carry_out(&c, snapshot, scan.slot);
		else
			work->locked = true;
	}
	store_scan_end(&scan);
	transition_end(&c.tables);
	ExecDropSingleTupleTableSlot(c.job);
	store_snapshot_done(snapshot);
	store_close(unresolved);
	CommandCounterIncrement();
}
