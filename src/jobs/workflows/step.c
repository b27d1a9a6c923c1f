/*-------------------------------------------------------------------------
 *
 * step.c
 *		Writes the rows of jobq_internal.step, and knows which queues may have some.
 *
 * In most queues no worker stores anything, and a transaction that ends a job there should not
 * search for its rows. So the slot of each queue in shared memory says whether there may be any:
 *
 *	- A transaction that stores a row first sets the slot to STEPS_IN_USE, and then locks the row of
 *	  the job until it ends.
 *	- A transaction that ends a job first deletes the row of the job, and then reads the slot.
 *
 * So either the second one sees STEPS_IN_USE, or the first one sees that the job has ended. The slot
 * stays at STEPS_IN_USE until the server stops.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#include "base/debug.h"
#include "base/guc.h"
#include "jobs/attempts.h"
#include "jobs/claims/rate.h"
#include "jobs/workflows/step.h"
#include "store/store_log.h"

/* Values of QueueSlot.steps, in the order in which it can take them. */
typedef enum QueueStepUsage
{
	STEPS_UNKNOWN, /* no session has searched since the server was started */
	STEPS_NONE,
	STEPS_IN_USE
} QueueStepUsage;

/* Progress that the commit stores, because another transaction had locked the job. */
typedef struct DeferredProgress
{
	Lease lease;
	int position;
	Jsonb *value;
	MemoryContextCallback reset_callback;
} DeferredProgress;

static List *deferred_progress = NIL; /* in TopTransactionContext */

/*
 * Returns false if no live job of the queue has a row. This transaction has deleted the row of the
 * job `ended`. The state is never determined on a standby, because no jobs end there.
 */
static bool
may_have_steps(const QueueInfo *queue, int64 finished_job_id)
{
	QueueSlot *slot = queue->slot;
	uint32 state = slot ? pg_atomic_read_u32(&slot->step_state) : STEPS_IN_USE;

	if (state == STEPS_UNKNOWN)
	{
		uint32 found =
			store_steps_may_exist(queue->id, finished_job_id) ? STEPS_IN_USE : STEPS_NONE;

		if (pg_atomic_compare_exchange_u32(&slot->step_state, &state, found))
			state = found;
	}
	return state == STEPS_IN_USE;
}

/* Notes that this transaction is about to write a row for a job of the queue. */
void
steps_mark_in_use(QueueInfo *queue)
{
	if (queue->slot)
		pg_atomic_write_u32(&queue->slot->step_state, STEPS_IN_USE);
}

/*
 * Locks the row of the job at this position of a lease, so that no other transaction ends the job
 * before this transaction is over. Returns as store_lease_lock_job() does. Unless cost is NULL,
 * sets it to the cost with which the job was enqueued.
 */
static TM_Result
lock_job(const Lease *lease, int position, LeaseLockMode lock, bool wait, int32 *cost)
{
	StoreTable *job = store_open(TABLE_JOB);
	TupleTableSlot *slot = store_create_slot(job);
	TM_Result result = store_lease_lock_job(job, lease, position, slot, lock, wait);

	if (cost && result == TM_Ok)
		*cost = slot_job_cost(slot, Anum_job_cost);
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	if (result == TM_Ok && lease->group_id > 0)
	{
		StoreTable *leases = store_open(TABLE_LEASE);
		Lease row = *lease;

		/* Another session must not get the lease, and then wait for the job: see locks.md. */
		(void) store_lease_try_lock(leases, &row, LEASE_KEY_SHARE);
		store_close(leases);
	}
	return result;
}

/* Who has locked a job, and the lease of its group. */
typedef struct JobLockHolders
{
	TransactionId job_xid;   /* another transaction with more than a key-share lock */
	TransactionId lease_xid; /* the same */
	bool lease_exclusive;    /* that one has locked it exclusively */
	bool we_hold_job;        /* this transaction has any lock */
	bool we_hold_lease;
	bool is_sole_writer; /* it has more than a key-share lock on the lease, and no other has any */
} JobLockHolders;

static bool
has_other_lock_holder(const JobLockHolders *holders)
{
	return TransactionIdIsValid(holders->job_xid) || TransactionIdIsValid(holders->lease_xid);
}

/* Looks at the rows of a job and of its lease. leases is NULL for a job without a group. */
static JobLockHolders
find_lock_holders(StoreTable *job, StoreTable *leases, const Lease *lease, int position)
{
	JobLockHolders holders = {0};
	Snapshot snapshot = store_get_snapshot();

	store_ensure_read_slot(job);
	if (store_lease_fetch_job(job, snapshot, lease, position, job->read_slot))
	{
		holders.we_hold_job = store_held_by_my_xact(job, job->read_slot, LEASE_EXCLUSIVE);
		holders.job_xid =
			store_get_blocking_xid(job, &job->read_slot->tts_tid, LEASE_NO_KEY_UPDATE);
	}
	if (leases)
	{
		StoreScan scan;

		store_scan_by_id(&scan, leases, INDEX_LEASE_PKEY, snapshot, lease->token);
		if (store_scan_next(&scan))
		{
			ItemPointer tid = &scan.slot->tts_tid;

			holders.we_hold_lease = store_held_by_my_xact(leases, scan.slot, LEASE_EXCLUSIVE);
			holders.lease_xid = store_get_blocking_xid(leases, tid, LEASE_NO_KEY_UPDATE);
			holders.lease_exclusive =
				TransactionIdIsValid(store_get_blocking_xid(leases, tid, LEASE_KEY_SHARE));
			holders.is_sole_writer =
				store_held_by_my_xact(leases, scan.slot, LEASE_NO_KEY_UPDATE) &&
				store_can_lock(leases, tid, LEASE_EXCLUSIVE);
		}
		store_scan_end(&scan);
	}
	store_release_snapshot(snapshot);
	return holders;
}

/*
 * Does what lock_job() does without waiting, but only if no other transaction is changing the job
 * or the lease of its group. Sets *owners.
 */
static TM_Result
try_lock_job(const Lease *lease, int position, LeaseLockMode lock, int32 *cost,
			 JobLockHolders *holders)
{
	StoreTable *job = store_open(TABLE_JOB);
	StoreTable *leases = lease->group_id > 0 ? store_open(TABLE_LEASE) : NULL;
	int64 guard = leases ? lease->token : lease->job_ids[position];
	TM_Result result = TM_WouldBlock;

	store_guard_acquire(leases ? leases : job, guard);
	*holders = find_lock_holders(job, leases, lease, position);
	DEBUG_POINT("owners-found");
	if (!has_other_lock_holder(holders))
		result = lock_job(lease, position, lock, false, cost);
	store_guard_release(leases ? leases : job, guard);
	store_close(leases);
	store_close(job);
	return result;
}

/* Returns the transaction whose turn comes before that of this one, or InvalidTransactionId. */
static TransactionId
xact_to_wait_for(const JobLockHolders *holders)
{
	if (holders->we_hold_lease)
		return InvalidTransactionId;
	if (holders->we_hold_job)
		return holders->lease_exclusive ? InvalidTransactionId : holders->lease_xid;
	return TransactionIdIsValid(holders->job_xid) ? holders->job_xid : holders->lease_xid;
}

/*
 * Does what lock_job() does, and waits. Returns false if the job has ended.
 *
 * A transaction takes its first lock only when no other one is changing the job, or the lease of
 * its group. Otherwise each could need the other's lock later. None waits for assert_lease(),
 * because a handler that has called it can use a second connection.
 *
 * So a transaction that has extended the lease of a group is the only one that writes for its job.
 * It must not wait for one that has replaced or cancelled the job, which may need the lease next.
 * With may_pass, it is then content with a key-share lock, and must not change the job's row.
 */
static bool
wait_and_lock_job(const Lease *lease, int position, LeaseLockMode lock, bool allow_key_share,
				  int32 *cost)
{
	TM_Result result;
	JobLockHolders holders;
	bool lost_race;

	if (!IsTransactionBlock() && lock != LEASE_KEY_SHARE && lease->group_id == 0)
		return lock_job(lease, position, lock, true, cost) == TM_Ok;
	do
	{
		CHECK_FOR_INTERRUPTS();
		result = try_lock_job(lease, position, lock, cost, &holders);
		/* A producer takes no guard, so it can have locked the job just after the look. */
		lost_race = result == TM_WouldBlock && lock == LEASE_NO_KEY_UPDATE &&
					!has_other_lock_holder(&holders);
	} while (lost_race || store_wait_for_xact(xact_to_wait_for(&holders)));
	if (allow_key_share && holders.is_sole_writer)
		lock = LEASE_KEY_SHARE;
	if (result == TM_WouldBlock)
		result = lock_job(lease, position, lock, true, cost);
	return result == TM_Ok;
}

/* Does the same for a caller that may change the row of the job. */
bool
step_lock_job(const Lease *lease, int position, LeaseLockMode lock)
{
	return wait_and_lock_job(lease, position, lock, false, NULL);
}

static void
reset_deferred_progress(void *arg)
{
	deferred_progress = NIL;
}

/* Replaces the progress that the commit stores for a job. value NULL: it stores none. */
static void
set_deferred_progress(const Lease *lease, int position, const Jsonb *value)
{
	MemoryContext oldcontext = MemoryContextSwitchTo(TopTransactionContext);
	ListCell *cell;

	foreach (cell, deferred_progress)
	{
		DeferredProgress *old = lfirst(cell);

		if (old->lease.token == lease->token && old->position == position)
			deferred_progress = foreach_delete_current (deferred_progress, cell);
	}
	if (value)
	{
		DeferredProgress *progress = palloc(sizeof(DeferredProgress));

		*progress = (DeferredProgress){*lease,
									   position,
									   DatumGetJsonbPCopy(PointerGetDatum(value)),
									   {.func = reset_deferred_progress}};
		MemoryContextRegisterResetCallback(TopTransactionContext, &progress->reset_callback);
		deferred_progress = lappend(deferred_progress, progress);
	}
	MemoryContextSwitchTo(oldcontext);
}

/*
 * Stores the noted progress of the jobs that are still active. Call this before the commit, and
 * before a job ends.
 */
void
step_flush_deferred_progress(void)
{
	ListCell *cell;

	foreach (cell, deferred_progress)
	{
		DeferredProgress *progress = lfirst(cell);
		Snapshot snapshot = store_get_snapshot(); /* for values that are stored out of line */

		/* A call that has begun to write since the note counts as the later one. */
		if (lock_job(&progress->lease, progress->position, LEASE_KEY_SHARE, true, NULL) == TM_Ok)
			(void) store_progress_write(&progress->lease, progress->position, progress->value,
										false);
		store_release_snapshot(snapshot);
		CommandCounterIncrement();
	}
	deferred_progress = NIL;
}

/* Waits for a transaction that is ending a job, without a lock. Returns false if it has ended. */
static bool
job_is_still_active(const Lease *lease, int position)
{
	StoreTable *job = store_open(TABLE_JOB);
	bool active;

	store_ensure_read_slot(job);
	do
	{
		Snapshot snapshot = store_get_snapshot();

		active = store_lease_fetch_job(job, snapshot, lease, position, job->read_slot);
		store_release_snapshot(snapshot);
	} while (active && store_wait_for_xact(
						   store_get_blocking_xid(job, &job->read_slot->tts_tid, LEASE_KEY_SHARE)));
	store_close(job);
	return active;
}

/*
 * Stores the progress of the job at this position of a lease. Returns false if the job has ended.
 *
 * A worker reports progress on a second connection while the transaction of its handler has locked
 * the job. So a statement that commits at once is content with a key-share lock. It must not wait
 * while it has that, because the other transaction could then not end the job. The statement can
 * make more calls, so only its commit takes the lock and stores the value.
 */
bool
step_write_progress(QueueInfo *queue, const Lease *lease, int position, const Jsonb *value)
{
	int64 job_id = lease->job_ids[position];
	TM_Result result;

	steps_mark_in_use(queue);
	if (IsTransactionBlock())
		result = wait_and_lock_job(lease, position, LEASE_NO_KEY_UPDATE, true, NULL) ? TM_Ok
																					 : TM_Deleted;
	else if (deferred_progress != NIL)
		result = TM_WouldBlock; /* The jobs must be locked in the order of the calls. */
	else if (lease->group_id > 0)
		result = try_lock_job(lease, position, LEASE_NO_KEY_UPDATE, NULL, &(JobLockHolders){0});
	else
		result = lock_job(lease, position, LEASE_NO_KEY_UPDATE, false, NULL);
	set_deferred_progress(lease, position, result == TM_WouldBlock ? value : NULL);
	if (result == TM_WouldBlock)
	{
		store_progress_wait_for_writer(job_id);
		return job_is_still_active(lease, position);
	}
	if (result != TM_Ok)
		return false;
	while (!store_progress_write(lease, position, value, true))
		store_progress_wait_for_writer(job_id);
	return true;
}

/*
 * Does the same for the true cost of the attempt. The commit pays the difference to what the
 * attempt has paid so far, so a call that is repeated pays nothing.
 */
bool
step_write_cost(QueueInfo *queue, const Lease *lease, int position, int32 cost)
{
	int32 old_cost = 0;

	steps_mark_in_use(queue);
	if (!wait_and_lock_job(lease, position, LEASE_NO_KEY_UPDATE, true, &old_cost))
		return false;
	old_cost = store_cost_replace(lease->job_ids[position], lease->token, cost, old_cost);
	rate_adjust_cost(queue, old_cost, cost);
	return true;
}

/* Does the same for lines of the log. See store_log_append(). */
bool
step_write_log(QueueInfo *queue, const Lease *lease, int position, Jsonb *lines, int64 seq)
{
	steps_mark_in_use(queue);
	if (!wait_and_lock_job(lease, position, LEASE_NO_KEY_UPDATE, true, NULL))
		return false;
	store_log_append(lease->job_ids[position], lease->token, lease->attempts[position], seq, lines,
					 Min((int64) queue->max_payload_bytes * LOG_PAYLOAD_MULTIPLIER, LOG_MAX_BYTES));
	return true;
}

/*
 * Forgets the crashes of a job that has made progress. After a new step, all of its earlier
 * attempts are free, too. This transaction has locked the row of the job.
 */
static void
reset_failure_counts(const Lease *lease, int position, bool new_step)
{
	StoreTable *table = store_open(TABLE_JOB);
	TupleTableSlot *job = store_create_slot(table);
	Snapshot snapshot = store_get_snapshot();

	if (store_lease_fetch_job(table, snapshot, lease, position, job))
		store_job_set_crashes(table, job, 0,
							  new_step ? attempts_used(job, lease->attempts[position] - 1) : 0);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(job);
	store_close(table);
}

/* Stores a finished step of the job at this position of a lease. See store_step_write(). */
StepWriteResult
step_write(QueueInfo *queue, const Lease *lease, int position, text *name, const Jsonb *result,
		   bool replace)
{
	StepWriteResult written;

	steps_mark_in_use(queue);
	if (!step_lock_job(lease, position, LEASE_NO_KEY_UPDATE))
		return STEP_NO_JOB;
	written = store_step_write(lease, lease->job_ids[position], name, result, replace,
							   steps_max_bytes(queue));
	if (written == STEP_ADDED || written == STEP_CHANGED)
		reset_failure_counts(lease, position, written == STEP_ADDED);
	return written;
}

/* Clears the progress of a waiting job whose attempt numbers are about to start over. */
void
step_clear_progress(QueueInfo *queue, int64 job_id)
{
	if (may_have_steps(queue, job_id))
		store_progress_delete(job_id);
}

/* Returns true if a live job has finished a step, or has called suspend(). */
bool
steps_or_waits_exist(QueueInfo *queue, int64 job_id)
{
	bool no_steps;

	if (!may_have_steps(queue, 0))
		return false;
	(void) store_steps_read(job_id, &no_steps);
	return !no_steps || store_waits_count(job_id) > 0;
}

/*
 * Returns the results of the finished steps of a live job as an object with their names as keys.
 * Sets *isnull if it has none.
 */
Datum
steps_read(QueueInfo *queue, int64 job_id, bool *isnull)
{
	*isnull = true;
	return may_have_steps(queue, 0) ? store_steps_read(job_id, isnull) : (Datum) 0;
}

/*
 * Deletes what workers have stored for a job. This transaction has deleted the row of the job.
 * Returns what is to be kept, as described for store_steps_extract().
 */
RetainedStepData
steps_remove(QueueInfo *queue, int64 job_id, int64 token, int32 attempt, StepRetention retention)
{
	RetainedStepData retained = {.progress_isnull = true, .steps_isnull = true};

	if (may_have_steps(queue, job_id))
		store_steps_extract(job_id, token, attempt, retention, &retained);
	return retained;
}

/* Gives a job that this transaction has inserted the steps of a dead letter. */
void
steps_restore(QueueInfo *queue, int64 job_id, Datum steps)
{
	steps_mark_in_use(queue);
	store_steps_restore(queue->id, job_id, DatumGetJsonbP(steps));
}

/* Does the same for its log. */
void
steps_restore_log(QueueInfo *queue, int64 job_id, Datum log)
{
	steps_mark_in_use(queue);
	store_log_restore(job_id, DatumGetJsonbP(log));
}

/*
 * Called if rows may have come into jobq_internal.step without step_write_progress(), as into a
 * copy of a database. Makes the next session that ends a job of a queue search for them.
 */
void
steps_invalidate_usage(void)
{
	for (int i = 0; i < jobq_max_queues; i++)
	{
		uint32 state = STEPS_NONE;

		if (jobq_queues[i].db_oid == MyDatabaseId)
			(void) pg_atomic_compare_exchange_u32(&jobq_queues[i].step_state, &state,
												  STEPS_UNKNOWN);
	}
}
