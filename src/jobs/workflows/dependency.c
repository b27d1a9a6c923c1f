/*-------------------------------------------------------------------------
 *
 * dependency.c
 *		Deferred dependency actions, and tracking of which queues have dependents.
 *
 * SQL functions don't search for dependents. They merely record that a job has finished, or has
 * started or stopped waiting for other jobs. At pre-commit, dependency_resolve() makes the affected
 * dependents ready or cancels them.
 *
 * Most queues have no dependents, and we want to skip the search for them entirely. Each queue's
 * shared memory slot therefore tracks whether the queue is "watched", meaning that its jobs may
 * have dependents. The protocol is lock-free:
 *
 * - A commit that finishes jobs increments num_finish_commits, then reads watch_state. If no other
 *   transaction can have referenced its jobs, it decrements the counter only at end of transaction.
 * - A transaction that references another transaction's job sets watch_state, then waits for
 *   num_finish_commits to reach zero. It then rechecks the job, as does anyone else who read a job
 *   in the meantime.
 *
 * Thus either the commit knows that it must save the outcome, or the referencing transaction sees
 * that the job has finished. test/spin/watch.pml verifies this.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "storage/lmgr.h"

#include "jobs/workflows/dependency.h"
#include "store/ids_and_tokens.h"
#include "store/store_dependency.h"
#include "transaction/queue_drop.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* Values of QueueSlot.watch_state, which only ever increases */
#define WATCH_UNKNOWN 0
#define WATCH_NONE 1
/* Jobs may have dependents, but open transactions have referenced only jobs they enqueued. */
#define WATCH_OWN_JOBS 2
/* Any job may have dependents, but commits already in progress may not have noticed that yet. */
#define WATCH_REQUESTED 3
#define WATCH_ACTIVE 4

/* This transaction's list of DependencyAction */
DeferredList dependency_actions = {NULL, sizeof(DependencyAction), 0, 0};

/* Has this transaction finished a job and then deleted its history row? */
bool dependency_history_deleted = false;

/*
 * When we first add a dependency on another transaction's job, we save DbSlot.num_prepared_checks
 * here for dependency_at_commit() to compare. Until then, this is -1.
 */
static int64 prepared_checks_seen = -1;

/* Slots whose num_finish_commits we have incremented */
static DeferredList registered_slots = {NULL, sizeof(QueueSlot *), 0, 0};

#define REGISTERED_SLOT(i) (((QueueSlot **) registered_slots.items)[i])

static DependencyAction *
add_dependency_action(DependencyActionKind kind, int64 job_id)
{
	DependencyAction *action;

	Assert(xact_uses_jobq);

	xact_check_not_committing();
	action = deferred_list_append(&dependency_actions);
	action->subid = GetCurrentSubTransactionId();
	action->kind = kind;
	action->job_id = job_id;
	action->cancel_seq = CANCEL_SEQ_CURRENT;
	return action;
}

/*
 * Record an action other than DEP_ACTION_JOB_FINISHED. The meaning of job_id and other_job_id
 * depends on the kind; see DependencyActionKind.
 */
void
dependency_record_action(DependencyActionKind kind, int64 job_id, int64 other_job_id)
{
	add_dependency_action(kind, job_id)->other_job_id = other_job_id;
	if (kind == DEP_ACTION_ADD_DEPENDENT && prepared_checks_seen < 0)
		prepared_checks_seen = pg_atomic_read_u32(&xact_get_db_slot()->num_prepared_checks);
}

/* Record that a job has finished. The returned pointer is valid until the next action is added. */
DependencyAction *
dependency_record_finished(QueueInfo *queue, int64 job_id, JobOutcome outcome)
{
	DependencyAction *action = add_dependency_action(DEP_ACTION_JOB_FINISHED, job_id);

	action->queue_id = queue->id;
	action->slot = queue->slot;
	action->outcome = outcome;
	if (outcome == OUTCOME_DEAD)
		action->dead_command_id = GetCurrentCommandId(false);
	return action;
}

/* Return our latest DEP_ACTION_JOB_FINISHED action for a job, or NULL if there is none. */
const DependencyAction *
dependency_find_finish_action(int64 job_id)
{
	for (int i = dependency_actions.nitems - 1; i >= 0; i--)
		if (DEPENDENCY_ACTION(i)->job_id == job_id &&
			DEPENDENCY_ACTION(i)->kind == DEP_ACTION_JOB_FINISHED)
			return DEPENDENCY_ACTION(i);
	return NULL;
}

/*
 * Delete a job's jobq_internal.dependency rows now, rather than at commit. Waits for concurrent
 * commits that are modifying them.
 */
void
dependency_delete_rows(int64 job_id)
{
	StoreTable *dependency = store_open(TABLE_DEPENDENCY);
	bool retry = true;

	while (retry)
	{
		Snapshot snapshot = store_get_snapshot();
		StoreScan scan;

		retry = false;
		store_dependencies_scan(&scan, dependency, snapshot, job_id);
		while (store_scan_next(&scan))
		{
			CHECK_FOR_INTERRUPTS();
			retry |= store_delete(dependency, &scan.slot->tts_tid, true) != TM_Ok;
		}
		store_scan_end(&scan);
		store_release_snapshot(snapshot);
		CommandCounterIncrement();
	}
	store_close(dependency);
}

/*
 * Leave a cancellation for the scheduler to carry out. If from_job is 0, it will cancel the job
 * itself. Otherwise, it will cancel the job's members with IDs >= from_job.
 */
void
dependency_defer_cancel(int64 job_id, int64 from_job, int64 cancel_seq)
{
	StoreTable *unresolved = store_open(TABLE_UNRESOLVED);
	int64 seq = id_allocate(installation_db_slot());

	store_unresolved_insert(unresolved, seq, job_id, from_job, true, Min(cancel_seq, seq));
	store_close(unresolved);
}

/*
 * Arrange to cancel a finished job's members or children at commit (see cancel.c). If the job may
 * be a batch, do so even if it has no members yet, since other transactions could still add some.
 */
void
dependency_cancel_members(int64 job_id, bool may_be_batch)
{
	Snapshot snapshot = store_get_snapshot();

	/* Members always have higher IDs than their batch. */
	if (may_be_batch || store_member_next(snapshot, job_id, job_id + 1) != 0)
		dependency_record_action(DEP_ACTION_CANCEL_MEMBERS, job_id, may_be_batch);
	store_release_snapshot(snapshot);
}

/* Raise slot->watch_state to at least "value", and return its previous value. */
static uint32
advance_watch_state(QueueSlot *slot, uint32 value)
{
	uint32 watched = pg_atomic_read_u32(&slot->watch_state);

	while (watched < value && !pg_atomic_compare_exchange_u32(&slot->watch_state, &watched, value))
		continue;
	return watched;
}

/*
 * Acquire the lock that keeps a watch_state change from racing with the cleanup of queue slots.
 *
 * If the scheduler can't see a queue, it frees the queue's slot while holding this lock
 * exclusively. In rare cases, that can be a queue that has just been created (see
 * queue_exists_dirty()). Without the lock, another backend could then set watch_state just before
 * the slot is freed, and the change would be lost.
 */
void
dependency_lock_slots(LOCKMODE mode)
{
	LockDatabaseObject(RelationRelationId, installation_table_oid(TABLE_DEPENDENCY), 0, mode);
}

void
dependency_unlock_slots(LOCKMODE mode)
{
	UnlockDatabaseObject(RelationRelationId, installation_table_oid(TABLE_DEPENDENCY), 0, mode);
}

/*
 * Wait until the scheduler has finished freeing unused slots, then return the queue's shared memory
 * slot. Returns NULL if the queue has no slot.
 */
static QueueSlot *
get_slot_to_watch(int32 queue_id)
{
	QueueInfo *queue;

	dependency_lock_slots(ShareLock);
	dependency_unlock_slots(ShareLock);
	queue = queue_by_id(queue_id);
	if (queue && queue->slot == NULL)
	{
		/*
		 * The queue could get a slot at any time. Make sure that the new slot starts out flagged as
		 * possibly having dependents.
		 */
		installation_db_slot()->watched_without_slot = true;
		pg_memory_barrier();
		queue = queue_by_id(queue_id);
	}

	/* If the queue was dropped along with its jobs, make the caller take a new snapshot. */
	if (queue == NULL)
		pg_atomic_fetch_add_u32(&installation_db_slot()->watch_generation, 1);
	return queue ? queue->slot : NULL;
}

/*
 * Mark a queue as watched, meaning that its jobs may have dependents. This must be done before
 * inserting a jobq_internal.dependency row that references one of its jobs.
 *
 * If "wait" is true, also wait for any commits that may have seen the old state. Pass false if this
 * transaction enqueued the referenced job, since no one else can finish it.
 */
void
dependency_watch_queue(QueueInfo *queue, bool wait)
{
	uint32 expected = WATCH_REQUESTED;
	uint32 new_state = wait ? WATCH_REQUESTED : WATCH_OWN_JOBS;
	QueueSlot *slot = queue->slot;

	if (slot && pg_atomic_read_u32(&slot->watch_state) >= (wait ? WATCH_ACTIVE : WATCH_OWN_JOBS))
		return;
	slot = get_slot_to_watch(queue->id);
	if (slot == NULL || advance_watch_state(slot, new_state) == WATCH_ACTIVE || !wait)
		return;
	xact_check_not_committing(); /* at pre-commit, we would end up waiting for ourselves */
	/*
	 * Wait for in-progress commits even if another transaction set WATCH_REQUESTED first, since it
	 * may still be waiting for them too.
	 */
	pg_memory_barrier();
	wait_for_enqueue_commits(&slot->num_finish_commits);
	pg_atomic_fetch_add_u32(&installation_db_slot()->watch_generation, 1);
	/* This is a no-op if the slot has since been reassigned to another queue. */
	(void) pg_atomic_compare_exchange_u32(&slot->watch_state, &expected, WATCH_ACTIVE);
}

/*
 * Return a counter that advances when dependency_watch_queue() makes older snapshots unsafe to use.
 * Read the counter before taking a snapshot, and again after calling that function. If it has
 * changed, take a new snapshot, because a job that appears live may have finished without saving
 * its outcome.
 */
uint32
dependency_watch_generation(void)
{
	uint32 generation;

	pg_read_barrier();
	generation = pg_atomic_read_u32(&installation_db_slot()->watch_generation);
	pg_read_barrier();
	return generation;
}

/* Return slot->watch_state, first initializing it if it is unknown, e.g. after a restart. */
static uint32
get_watch_state(QueueSlot *slot)
{
	if (pg_atomic_read_u32(&slot->watch_state) == WATCH_UNKNOWN)
	{
		bool exist = store_members_exist() || installation_db_slot()->watched_without_slot;

		(void) advance_watch_state(slot, exist ? WATCH_OWN_JOBS : WATCH_NONE);
	}
	return pg_atomic_read_u32(&slot->watch_state);
}

/*
 * At pre-commit, check whether jobs in the action's queue may have dependents. If no other
 * transaction can have referenced those jobs yet, we leave num_finish_commits incremented until our
 * transaction ends. Any transaction that wants to reference one will then wait for us.
 */
bool
dependency_queue_is_watched(const DependencyAction *action)
{
	QueueSlot *slot = action->slot;
	uint32 watched = WATCH_ACTIVE;

	if (slot == NULL)
		return true;
	for (int i = 0; i < registered_slots.nitems; i++)
		if (REGISTERED_SLOT(i) == slot)
			return get_watch_state(slot) != WATCH_NONE;
	deferred_list_reserve(&registered_slots);
	/* The increment is a full memory barrier, so it is ordered before the read of watch_state. */
	pg_atomic_fetch_add_u32(&slot->num_finish_commits, 1);
	REGISTERED_SLOT(registered_slots.nitems++) = slot;
	/* The slot may belong to another queue by now. */
	if (slot->queue_id == action->queue_id && slot->db_oid == MyDatabaseId)
		watched = get_watch_state(slot);
	if (watched >= WATCH_REQUESTED)
	{
		registered_slots.nitems--;
		pg_atomic_fetch_sub_u32(&slot->num_finish_commits, 1);
	}
	return watched != WATCH_NONE;
}

/*
 * Could an uncommitted transaction have added a dependency on one of this queue's jobs? "slot" is
 * NULL if the queue has no slot.
 */
bool
dependency_may_be_referenced(QueueSlot *slot)
{
	return slot == NULL || installation_db_slot()->watched_without_slot ||
		   pg_atomic_read_u32(&slot->watch_state) >= WATCH_REQUESTED;
}

/*
 * Pre-commit fast path: return true if all we have done is finish jobs in queues that are known to
 * have no dependents.
 */
bool
dependency_can_skip_resolve(void)
{
	int32 queue_id = 0;

	for (int i = 0; i < dependency_actions.nitems; i++)
	{
		DependencyAction *action = DEPENDENCY_ACTION(i);

		if (action->kind != DEP_ACTION_JOB_FINISHED)
			return false;
		if (action->queue_id != queue_id && dependency_queue_is_watched(action))
			return false;
		queue_id = action->queue_id;
	}
	return true;
}

/*
 * Return true if this transaction's dependency actions allow it to be prepared. If it finished any
 * jobs, they must have no dependents. If it modified any pending jobs, they must be waiting only
 * for the previous owner of their unique key. Any other action prevents PREPARE, except for
 * cancelling members.
 *
 * We take no job locks, since a prepared transaction would keep holding them. A dependent could
 * therefore be added concurrently, but the scheduler will find it when it rechecks all pending jobs
 * after COMMIT PREPARED.
 */
bool
dependency_can_prepare(void)
{
	StoreTable *dependency = store_open(TABLE_DEPENDENCY);
	Snapshot snapshot = store_get_snapshot();
	bool can_prepare = true;

	for (int i = 0; i < dependency_actions.nitems && can_prepare; i++)
	{
		const DependencyAction *action = DEPENDENCY_ACTION(i);
		StoreScan scan;

		if (action->kind == DEP_ACTION_CANCEL_MEMBERS)
			continue;
		can_prepare =
			action->kind == DEP_ACTION_JOB_FINISHED || action->kind == DEP_ACTION_CHECK_READY;
		if (!can_prepare)
			break;
		if (action->kind == DEP_ACTION_JOB_FINISHED)
			store_dependents_scan(&scan, dependency, snapshot, action->job_id);
		else
			store_dependencies_scan(&scan, dependency, snapshot, action->job_id);
		can_prepare = !store_scan_next(&scan);
		store_scan_end(&scan);
	}
	store_release_snapshot(snapshot);
	store_close(dependency);
	return can_prepare;
}

/*
 * After commit, handle a race with prepared transactions. We have added dependencies on other jobs,
 * and a prepared transaction may have finished one of those jobs since we last checked. The
 * scheduler rechecks pending jobs after COMMIT PREPARED, but if it did so before we committed, it
 * couldn't see our new dependents. In that case, ask it to check again.
 */
void
dependency_at_commit(void)
{
	if (prepared_checks_seen < 0)
		return;
	pg_memory_barrier();
	if (pg_atomic_read_u32(&xact_get_db_slot()->num_prepared_checks) != prepared_checks_seen)
		scheduler_request_task(TASK_RECHECK_DEPENDENCIES, DT_NOBEGIN);
}

/* Clean up at end of transaction. */
void
dependency_reset(void)
{
	for (int i = 0; i < registered_slots.nitems; i++)
		pg_atomic_fetch_sub_u32(&REGISTERED_SLOT(i)->num_finish_commits, 1);
	deferred_list_reset(&registered_slots);
	deferred_list_reset(&dependency_actions);
	dependency_history_deleted = false;
	prepared_checks_seen = -1;
}
