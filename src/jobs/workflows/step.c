/*-------------------------------------------------------------------------
 *
 * step.c
 *		Saving steps, progress, costs and logs in jobq_internal.step.
 *
 * Most queues don't use these features, and shouldn't pay for a scan whenever a job finishes. Each
 * queue's shared memory slot therefore tracks whether the queue might have step rows:
 *
 * - A writer sets step_state to STEPS_IN_USE, then locks the job row until end of transaction.
 * - A transaction that finishes a job deletes the job row, then reads step_state.
 *
 * Thus either the finishing transaction sees STEPS_IN_USE, or the writer sees that the job has
 * finished. Once set, STEPS_IN_USE persists until the server stops.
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
#include "store/store_job.h"
#include "store/store_log.h"

/* Values of QueueSlot.step_state, in order of progression */
typedef enum QueueStepUsage
{
	STEPS_UNKNOWN, /* not checked since server start */
	STEPS_NONE,
	STEPS_IN_USE
} QueueStepUsage;

/* A progress update deferred until commit because another transaction had locked the job */
typedef struct DeferredProgress
{
	Lease lease;
	int position;
	Jsonb *value;
	MemoryContextCallback reset_callback;
} DeferredProgress;

static List *deferred_progress = NIL; /* in TopTransactionContext */

/*
 * Might any of the queue's live jobs have step rows? If we have just deleted a job's row, pass its
 * ID as finished_job_id so that it still counts as live; otherwise pass 0. step_state is never
 * initialized on a standby, since jobs don't finish there.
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

/* Flag the queue as having step rows. This must be called before writing one. */
void
steps_mark_in_use(QueueInfo *queue)
{
	if (queue->slot)
		pg_atomic_write_u32(&queue->slot->step_state, STEPS_IN_USE);
}

/*
 * Lock the job at "position" in the lease, so that no one else can finish it until our transaction
 * ends. Returns TM_Ok, TM_WouldBlock, or TM_Deleted if the job is no longer active under this
 * lease. If "cost" is not NULL, it receives the cost that the job was enqueued with.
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

		/*
		 * Also try to lock the lease. Otherwise, another transaction could lock it and then wait
		 * for the job, which could deadlock with us; see ../locks.md.
		 */
		(void) store_lease_try_lock(leases, &row, LEASE_KEY_SHARE);
		store_close(leases);
	}
	return result;
}

/* Current lockers of a job and its group lease */
typedef struct JobLockHolders
{
	/* If another transaction holds more than a key-share lock on the job, this is its XID. */
	TransactionId job_xid;
	/* If another transaction holds more than a key-share lock on the lease, this is its XID. */
	TransactionId lease_xid;
	bool lease_exclusive; /* another transaction has locked the lease exclusively */
	bool we_hold_job;     /* we hold a lock on the job, in any mode */
	bool we_hold_lease;
	/* True if we hold more than a key-share lock on the lease, and no one else has locked it */
	bool is_sole_writer;
} JobLockHolders;

static bool
has_other_lock_holder(const JobLockHolders *holders)
{
	return TransactionIdIsValid(holders->job_xid) || TransactionIdIsValid(holders->lease_xid);
}

/* Find out who has locked a job and its group lease. "leases" is NULL for an ungrouped job. */
static JobLockHolders
find_lock_holders(StoreTable *job, StoreTable *leases, const Lease *lease, int position)
{
	JobLockHolders holders = {0};
	Snapshot snapshot = store_get_snapshot();

	store_ensure_read_slot(job);
	if (store_lease_fetch_job(job, snapshot, lease, position, job->read_slot))
	{
		holders.we_hold_job = store_row_held_by_my_xact(job, job->read_slot, LEASE_EXCLUSIVE);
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

			holders.we_hold_lease = store_row_held_by_my_xact(leases, scan.slot, LEASE_EXCLUSIVE);
			holders.lease_xid = store_get_blocking_xid(leases, tid, LEASE_NO_KEY_UPDATE);
			holders.lease_exclusive =
				TransactionIdIsValid(store_get_blocking_xid(leases, tid, LEASE_KEY_SHARE));
			holders.is_sole_writer =
				store_row_held_by_my_xact(leases, scan.slot, LEASE_NO_KEY_UPDATE) &&
				store_can_lock(leases, tid, LEASE_EXCLUSIVE);
		}
		store_scan_end(&scan);
	}
	store_release_snapshot(snapshot);
	return holders;
}

/*
 * Like lock_job(), but never waits, and fails if another transaction is modifying the job or its
 * group lease. Reports the current lockers in *holders.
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

/* Return the transaction we must wait for before locking the job, or InvalidTransactionId. */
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
 * Like lock_job(), but waits in a way that avoids deadlocks. Returns false if the job has finished.
 *
 * If another transaction is modifying the job or its group lease, we wait for it before locking
 * either row, since each transaction might later need the other's lock. We don't wait for
 * assert_lease()'s key-share lock, though, because the handler that holds it may be calling us on a
 * second connection.
 *
 * Consequently, if we have extended the group lease, no one else can be saving steps for the job.
 * Another transaction may still have locked the job to replace or cancel it. We must not wait for
 * that transaction, because it might need the lease next. If allow_key_share is true, we take only
 * a key-share lock in that case, so the caller must not modify the job row.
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
		/*
		 * Producers don't call store_guard_acquire(), so one may have locked the job just after we
		 * checked for lock holders.
		 */
		lost_race = result == TM_WouldBlock && lock == LEASE_NO_KEY_UPDATE &&
					!has_other_lock_holder(&holders);
	} while (lost_race || store_wait_for_xact(xact_to_wait_for(&holders)));
	if (allow_key_share && holders.is_sole_writer)
		lock = LEASE_KEY_SHARE;
	if (result == TM_WouldBlock)
		result = lock_job(lease, position, lock, true, cost);
	return result == TM_Ok;
}

/* Lock a job whose row the caller may go on to modify. See wait_and_lock_job(). */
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

/* Set the progress value to write for a job at commit. A NULL value cancels the deferred write. */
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

		*progress = (DeferredProgress) {*lease,
										position,
										DatumGetJsonbPCopy(PointerGetDatum(value)),
										{.func = reset_deferred_progress}};
		MemoryContextRegisterResetCallback(TopTransactionContext, &progress->reset_callback);
		deferred_progress = lappend(deferred_progress, progress);
	}
	MemoryContextSwitchTo(oldcontext);
}

/*
 * Write deferred progress updates for the jobs that are still active. Must be called at pre-commit,
 * and before finishing a job.
 */
void
step_flush_deferred_progress(void)
{
	ListCell *cell;

	foreach (cell, deferred_progress)
	{
		DeferredProgress *progress = lfirst(cell);
		Snapshot snapshot = store_get_snapshot(); /* needed for TOAST access */

		/* If a concurrent call is already writing progress, its value is newer, so let it win. */
		if (lock_job(&progress->lease, progress->position, LEASE_KEY_SHARE, true, NULL) == TM_Ok)
			(void) store_progress_write(&progress->lease, progress->position, progress->value,
										false);
		store_release_snapshot(snapshot);
		CommandCounterIncrement();
	}
	deferred_progress = NIL;
}

/* Is the job still active? Takes no lock, but waits for any transaction that is finishing it. */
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
 * Save the progress of the job at "position" in the lease. Returns false if the job has finished.
 *
 * A worker may report progress on a second connection while its handler's transaction has the job
 * locked. If that happens outside a transaction block, we settle for a key-share lock. We must not
 * block while holding that lock, because it keeps the handler from finishing the job. Later calls
 * in the same statement could block, so both the lock and the write are deferred until commit.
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
		result = TM_WouldBlock; /* defer this too, so that jobs are locked in call order */
	else if (lease->group_id > 0)
		result = try_lock_job(lease, position, LEASE_NO_KEY_UPDATE, NULL, &(JobLockHolders) {0});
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
 * Save the actual cost of a job's current attempt. Returns false if the job has finished. At
 * commit, the rate limit is charged only the difference from the previous cost, so this is
 * idempotent.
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

/* Append lines to a job's log; see store_log_append(). Returns false if the job has finished. */
bool
step_write_log(QueueInfo *queue, const Lease *lease, int position, Jsonb *lines, int64 seq,
			   TimestampTz at)
{
	steps_mark_in_use(queue);
	if (!wait_and_lock_job(lease, position, LEASE_NO_KEY_UPDATE, true, NULL))
		return false;
	store_log_append(lease->job_ids[position], lease->token, lease->attempts[position], seq, lines,
					 at,
					 Min((int64) queue->max_payload_bytes * LOG_PAYLOAD_MULTIPLIER, LOG_MAX_BYTES));
	return true;
}

/*
 * Reset a job's crash count after it has saved a step. If the step is new, the job's earlier
 * attempts also stop counting toward max_attempts. We also forget its last wait, which the step may
 * let a replay skip. The caller must have locked the job row.
 */
static void
record_saved_step(const Lease *lease, int position, bool new_step)
{
	StoreTable *table = store_open(TABLE_JOB);
	TupleTableSlot *job = store_create_slot(table);
	Snapshot snapshot = store_get_snapshot();

	if (store_lease_fetch_job(table, snapshot, lease, position, job))
	{
		store_job_set_crashes(table, job, 0,
							  new_step ? attempts_used(job, lease->attempts[position] - 1) : 0);
		store_job_set_last_wait(table, job, NULL);
	}
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(job);
	store_close(table);
}

/* Save a completed step for the job at "position" in the lease. See store_step_write(). */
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
		record_saved_step(lease, position, written == STEP_ADDED);
	return written;
}

/* Has this live job saved a step or finished a round? */
bool
steps_or_rounds_done(QueueInfo *queue, TupleTableSlot *job)
{
	return slot_job_round(job, Anum_job_round) > 1 ||
		   (may_have_steps(queue, 0) &&
			store_step_count(DatumGetInt64(slot_value(job, Anum_job_id)), STEP_KIND_STEP) > 0);
}

/* Has one of this live job's waits received its signal or timed out? */
bool
steps_have_finished_waits(QueueInfo *queue, int64 job_id)
{
	return may_have_steps(queue, 0) && store_waits_any_finished(job_id);
}

/* Return a live job's step results as a jsonb object keyed by step name. Sets *isnull if none. */
Datum
steps_read(QueueInfo *queue, int64 job_id, bool *isnull)
{
	*isnull = true;
	return may_have_steps(queue, 0) ? store_steps_read(job_id, isnull) : (Datum) 0;
}

/*
 * Delete a job's step rows. "retention" selects which of their contents to return (see
 * store_steps_extract()). The caller must already have deleted the job row.
 */
RetainedStepData
steps_remove(QueueInfo *queue, int64 job_id, int64 token, int32 attempt, StepRetention retention)
{
	RetainedStepData retained = {.progress_isnull = true, .steps_isnull = true};

	if (may_have_steps(queue, job_id))
		store_steps_extract(job_id, token, attempt, retention, &retained);
	return retained;
}

/* Restore a dead letter's saved steps to the job that we have just reinserted. */
void
steps_restore(QueueInfo *queue, int64 job_id, Datum steps)
{
	steps_mark_in_use(queue);
	store_steps_restore(queue->id, job_id, DatumGetJsonbP(steps));
}

/* Restore a dead letter's saved log to the job that we have just reinserted. */
void
steps_restore_log(QueueInfo *queue, int64 job_id, Datum log)
{
	steps_mark_in_use(queue);
	store_log_restore(job_id, DatumGetJsonbP(log));
}

/*
 * Invalidate the cached STEPS_NONE state of this database's queues, forcing a new check. Called
 * when step rows may have appeared without steps_mark_in_use(), as in a copied database.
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
