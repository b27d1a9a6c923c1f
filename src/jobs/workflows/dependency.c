/*-------------------------------------------------------------------------
 *
 * dependency.c
 *		Keeps notes about dependencies, and knows which queues have dependents.
 *
 * SQL functions note which jobs they have ended, and which jobs wait for others or no longer do.
 * Before the commit, dependency_resolve() makes the dependents ready or cancels them. So a call
 * need not search for dependents.
 *
 * In most queues no job has dependents, and even the commit should not search for them. So the slot
 * of each queue in shared memory says whether its jobs are watched, that is, whether other jobs may
 * wait for them. This needs no lock:
 *
 *	- A commit that ends jobs first adds itself to slot->ending, and then reads slot->watched. If
 *	  no other transaction may have named its jobs, it stays in slot->ending until it is over.
 *	- A transaction that names a job of another one first sets slot->watched, and then waits until
 *	  slot->ending is 0. Then it looks at the job again, as do all who have looked meanwhile.
 *
 * So either the commit knows that it must keep the outcome, or the call sees that the job has
 * ended. test/spin/watch.pml checks this.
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
#include "transaction/queue_drop.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* Values of QueueSlot.watched, in the order in which it can take them. */
#define WATCH_UNKNOWN 0
#define WATCH_NONE 1
#define WATCH_OWN_JOBS 2  /* but no open transaction has named a job of another one */
#define WATCH_REQUESTED 3 /* one has, but commits in progress may not know */
#define WATCH_ACTIVE 4

/* The notes of this transaction. */
DeferredList dependency_actions = {NULL, sizeof(DependencyAction), 0, 0};

/* True if this transaction has ended a job and then deleted it from the history. */
bool dependency_history_deleted = false;

/* DbSlot.prepared_checks when this transaction first named a job of another one, or -1. */
static int64 prepared_checks_seen = -1;

/* The slots whose counter "ending" includes this transaction. */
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

/* Adds a note that has no outcome and no queue. See DependencyActionKind for job and other. */
void
dependency_record_action(DependencyActionKind kind, int64 job_id, int64 other_job_id)
{
	add_dependency_action(kind, job_id)->other_job_id = other_job_id;
	if (kind == DEP_ACTION_ADD_DEPENDENT && prepared_checks_seen < 0)
		prepared_checks_seen = pg_atomic_read_u32(&xact_get_db_slot()->num_prepared_checks);
}

/* Notes that a job has ended. The note is valid until the next one is added. */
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

/* Returns the last note that this transaction has ended a job, or NULL. */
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
 * Deletes the rows of a job in jobq_internal.dependency at once. Waits for commits that are
 * changing one of them.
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

/* Leaves the members of a job from an id on to be cancelled, or with 0 the job itself. */
void
dependency_defer_cancel(int64 job_id, int64 from_job, int64 cancel_seq)
{
	StoreTable *unresolved = store_open(TABLE_UNRESOLVED);
	int64 seq = id_allocate(installation_db_slot());

	store_unresolved_insert(unresolved, seq, job_id, from_job, true, Min(cancel_seq, seq));
	store_close(unresolved);
}

/*
 * Has the commit cancel the members or children of a job that has ended (cancel.c). Other
 * transactions can add members to a batch until then.
 */
void
dependency_cancel_members(int64 job_id, bool may_be_batch)
{
	Snapshot snapshot = store_get_snapshot();

	/* A member is younger than its batch. */
	if (may_be_batch || store_member_next(snapshot, job_id, job_id + 1) != 0)
		dependency_record_action(DEP_ACTION_CANCEL_MEMBERS, job_id, may_be_batch);
	store_release_snapshot(snapshot);
}

/* Sets slot->watched, unless it has a later value. Returns the value that it had. */
static uint32
advance_watch_state(QueueSlot *slot, uint32 value)
{
	uint32 watched = pg_atomic_read_u32(&slot->watch_state);

	while (watched < value && !pg_atomic_compare_exchange_u32(&slot->watch_state, &watched, value))
		continue;
	return watched;
}

/*
 * The scheduler has this lock exclusively while it frees the slots of queues that it cannot see.
 * Such a queue may commit meanwhile, and must not lose the announcement that it is watched.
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

/* Returns the slot that a queue has now, in order to watch it. Returns NULL if there is none. */
static QueueSlot *
get_slot_to_watch(int32 queue_id)
{
	QueueInfo *queue;

	dependency_lock_slots(ShareLock);
	dependency_unlock_slots(ShareLock);
	queue = queue_by_id(queue_id);
	if (queue && queue->slot == NULL)
	{
		/* The queue can get a slot at any time, which must not begin as if it were not watched. */
		installation_db_slot()->watched_without_slot = true;
		pg_memory_barrier();
		queue = queue_by_id(queue_id);
	}
	if (queue == NULL)
		pg_atomic_fetch_add_u32(&installation_db_slot()->watch_generation,
								1); /* Its jobs are gone, too. */
	return queue ? queue->slot : NULL;
}

/*
 * Announces that the jobs of a queue are watched. Call this before you insert a row into
 * jobq_internal.dependency about a dependency in this queue. Waits until no commit is left that may
 * have read the old value. The wait is not necessary if this transaction itself has enqueued the
 * dependency, because no other one can end it: wait is false then.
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
	xact_check_not_committing(); /* While this transaction commits, it would wait for itself. */
	/* Wait even if another transaction has set the flag, because it may not have waited yet. */
	pg_memory_barrier();
	wait_for_commits(&slot->num_finish_commits);
	pg_atomic_fetch_add_u32(&installation_db_slot()->watch_generation, 1);
	/* This changes nothing if another queue has got the slot meanwhile. */
	(void) pg_atomic_compare_exchange_u32(&slot->watch_state, &expected, WATCH_ACTIVE);
}

/*
 * Returns a number to read before taking a snapshot, and again after dependency_watch_queue(). If it has
 * changed, a job that the snapshot shows as live may have ended without a trace: take a new one.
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

/* Returns slot->watched. Sets it first if it is unknown, as after a server start. */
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
 * Returns true if the jobs of the note's queue may be watched. Called just before the commit.
 * Unless others may have named them, transactions that start to do so wait until this one is over.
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
	/* This is a full memory barrier, so the flag is read after it. */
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
 * Returns true if a transaction that has not committed yet may have named a job of a queue in
 * after. slot is NULL if the queue has none.
 */
bool
dependency_may_be_referenced(QueueSlot *slot)
{
	return slot == NULL || installation_db_slot()->watched_without_slot ||
		   pg_atomic_read_u32(&slot->watch_state) >= WATCH_REQUESTED;
}

/*
 * Returns true if the notes are only about jobs that have ended and that are not watched. Called
 * just before the commit.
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
 * Returns true if the transaction can be prepared, because it has only ended jobs without
 * dependents, or changed jobs that only wait for a leaving job. Takes no locks, because a
 * prepared transaction would keep them. The scheduler checks all pending jobs after a COMMIT
 * PREPARED. So it also finds a job that another transaction makes wait for one of these jobs now.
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
 * Called after a commit. A prepared transaction may have ended a job that this one has named, after
 * its last look. If the scheduler has searched for such dependents meanwhile, it could not see the
 * new ones, and must search again.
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

/* Forgets all notes, because the transaction is over. */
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
