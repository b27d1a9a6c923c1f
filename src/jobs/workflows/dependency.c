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
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

/* Values of QueueSlot.watched, in the order in which it can take them. */
#define WATCHED_UNKNOWN 0
#define WATCHED_NOT 1
#define WATCHED_OWN 2       /* but no open transaction has named a job of another one */
#define WATCHED_ANNOUNCED 3 /* one has, but commits in progress may not know */
#define WATCHED_YES 4

/* The notes of this transaction. */
NoteList dependency_notes = {NULL, sizeof(DependencyNote), 0, 0};

/* True if this transaction has ended a job and then deleted it from the history. */
bool dependency_history_deleted = false;

/* DbSlot.prepared_checks when this transaction first named a job of another one, or -1. */
static int64 prepared_checks_seen = -1;

/* The slots whose counter "ending" includes this transaction. */
static NoteList counted = {NULL, sizeof(QueueSlot *), 0, 0};

#define COUNTED(i) (((QueueSlot **) counted.items)[i])

static DependencyNote *
new_note(DependencyKind kind, int64 job)
{
	DependencyNote *note;

	Assert(xact_used);

	xact_check_open();
	note = note_list_add(&dependency_notes);
	note->subid = GetCurrentSubTransactionId();
	note->kind = kind;
	note->job = job;
	note->since = CANCEL_NOW;
	return note;
}

/* Adds a note that has no outcome and no queue. See DependencyKind for job and other. */
void
dependency_note(DependencyKind kind, int64 job, int64 other)
{
	new_note(kind, job)->other = other;
	if (kind == DEPENDENCY_NAMED && prepared_checks_seen < 0)
		prepared_checks_seen = pg_atomic_read_u32(&xact_db()->prepared_checks);
}

/* Notes that a job has ended. The note is valid until the next one is added. */
DependencyNote *
dependency_ended(QueueInfo *queue, int64 job, Outcome outcome)
{
	DependencyNote *note = new_note(DEPENDENCY_ENDED, job);

	note->queue_id = queue->id;
	note->slot = queue->slot;
	note->outcome = outcome;
	if (outcome == OUTCOME_DEAD)
		note->died_in = GetCurrentCommandId(false);
	return note;
}

/* Returns the last note that this transaction has ended a job, or NULL. */
const DependencyNote *
dependency_ended_here(int64 job)
{
	for (int i = dependency_notes.n - 1; i >= 0; i--)
		if (DEPENDENCY_NOTE(i)->job == job && DEPENDENCY_NOTE(i)->kind == DEPENDENCY_ENDED)
			return DEPENDENCY_NOTE(i);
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
	bool again = true;

	while (again)
	{
		Snapshot snapshot = store_snapshot();
		StoreScan scan;

		again = false;
		store_dependencies_of(&scan, dependency, snapshot, job_id);
		while (store_scan_next(&scan))
		{
			CHECK_FOR_INTERRUPTS();
			again |= store_delete(dependency, &scan.slot->tts_tid, true) != TM_Ok;
		}
		store_scan_end(&scan);
		store_snapshot_done(snapshot);
		CommandCounterIncrement();
	}
	store_close(dependency);
}

/* Leaves the members of a job from an id on to be cancelled, or with 0 the job itself. */
void
dependency_cancel_later(int64 job, int64 from_job, int64 since)
{
	StoreTable *unresolved = store_open(TABLE_UNRESOLVED);
	int64 seq = id_allocate(installation_db());

	store_unresolved_insert(unresolved, seq, job, from_job, true, Min(since, seq));
	store_close(unresolved);
}

/*
 * Has the commit cancel the members or children of a job that has ended (cancel.c). Other
 * transactions can add members to a batch until then.
 */
void
dependency_cancel_members(int64 job, bool may_be_batch)
{
	Snapshot snapshot = store_snapshot();

	/* A member is younger than its batch. */
	if (may_be_batch || store_member_next(snapshot, job, job + 1) != 0)
		dependency_note(DEPENDENCY_CANCEL, job, may_be_batch);
	store_snapshot_done(snapshot);
}

/* Sets slot->watched, unless it has a later value. Returns the value that it had. */
static uint32
raise_watched(QueueSlot *slot, uint32 value)
{
	uint32 watched = pg_atomic_read_u32(&slot->watched);

	while (watched < value && !pg_atomic_compare_exchange_u32(&slot->watched, &watched, value))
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
slot_to_watch(int32 queue_id)
{
	QueueInfo *queue;

	dependency_lock_slots(ShareLock);
	dependency_unlock_slots(ShareLock);
	queue = queue_by_id(queue_id);
	if (queue && queue->slot == NULL)
	{
		/* The queue can get a slot at any time, which must not begin as if it were not watched. */
		installation_db()->watched_without_slot = true;
		pg_memory_barrier();
		queue = queue_by_id(queue_id);
	}
	if (queue == NULL)
		pg_atomic_fetch_add_u32(&installation_db()->watches, 1); /* Its jobs are gone, too. */
	return queue ? queue->slot : NULL;
}

/*
 * Announces that the jobs of a queue are watched. Call this before you insert a row into
 * jobq_internal.dependency about a dependency in this queue. Waits until no commit is left that may
 * have read the old value. The wait is not necessary if this transaction itself has enqueued the
 * dependency, because no other one can end it: wait is false then.
 */
void
dependency_watch(QueueInfo *queue, bool wait)
{
	uint32 announced = WATCHED_ANNOUNCED;
	uint32 wanted = wait ? WATCHED_ANNOUNCED : WATCHED_OWN;
	QueueSlot *slot = queue->slot;

	if (slot && pg_atomic_read_u32(&slot->watched) >= (wait ? WATCHED_YES : WATCHED_OWN))
		return;
	slot = slot_to_watch(queue->id);
	if (slot == NULL || raise_watched(slot, wanted) == WATCHED_YES || !wait)
		return;
	xact_check_open(); /* While this transaction commits, it would wait for itself. */
	/* Wait even if another transaction has set the flag, because it may not have waited yet. */
	pg_memory_barrier();
	wait_for_commits(&slot->ending);
	pg_atomic_fetch_add_u32(&installation_db()->watches, 1);
	/* This changes nothing if another queue has got the slot meanwhile. */
	(void) pg_atomic_compare_exchange_u32(&slot->watched, &announced, WATCHED_YES);
}

/*
 * Returns a number to read before taking a snapshot, and again after dependency_watch(). If it has
 * changed, a job that the snapshot shows as live may have ended without a trace: take a new one.
 */
uint32
dependency_watches(void)
{
	uint32 watches;

	pg_read_barrier();
	watches = pg_atomic_read_u32(&installation_db()->watches);
	pg_read_barrier();
	return watches;
}

/* Returns slot->watched. Sets it first if it is unknown, as after a server start. */
static uint32
read_watched(QueueSlot *slot)
{
	if (pg_atomic_read_u32(&slot->watched) == WATCHED_UNKNOWN)
	{
		bool exist = store_members_exist() || installation_db()->watched_without_slot;

		(void) raise_watched(slot, exist ? WATCHED_OWN : WATCHED_NOT);
	}
	return pg_atomic_read_u32(&slot->watched);
}

/*
 * Returns true if the jobs of the note's queue may be watched. Called just before the commit.
 * Unless others may have named them, transactions that start to do so wait until this one is over.
 */
bool
dependency_is_watched(const DependencyNote *note)
{
	QueueSlot *slot = note->slot;
	uint32 watched = WATCHED_YES;

	if (slot == NULL)
		return true;
	for (int i = 0; i < counted.n; i++)
		if (COUNTED(i) == slot)
			return read_watched(slot) != WATCHED_NOT;
	note_list_reserve(&counted);
	/* This is a full memory barrier, so the flag is read after it. */
	pg_atomic_fetch_add_u32(&slot->ending, 1);
	COUNTED(counted.n++) = slot;
	/* The slot may belong to another queue by now. */
	if (slot->queue_id == note->queue_id && slot->db_oid == MyDatabaseId)
		watched = read_watched(slot);
	if (watched >= WATCHED_ANNOUNCED)
	{
		counted.n--;
		pg_atomic_fetch_sub_u32(&slot->ending, 1);
	}
	return watched != WATCHED_NOT;
}

/*
 * Returns true if a transaction that has not committed yet may have named a job of a queue in
 * after. slot is NULL if the queue has none.
 */
bool
dependency_may_be_named(QueueSlot *slot)
{
	return slot == NULL || installation_db()->watched_without_slot ||
		   pg_atomic_read_u32(&slot->watched) >= WATCHED_ANNOUNCED;
}

/*
 * Returns true if the notes are only about jobs that have ended and that are not watched. Called
 * just before the commit.
 */
bool
dependency_nothing_to_do(void)
{
	int32 queue_id = 0;

	for (int i = 0; i < dependency_notes.n; i++)
	{
		DependencyNote *note = DEPENDENCY_NOTE(i);

		if (note->kind != DEPENDENCY_ENDED)
			return false;
		if (note->queue_id != queue_id && dependency_is_watched(note))
			return false;
		queue_id = note->queue_id;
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
dependency_may_prepare(void)
{
	StoreTable *dependency = store_open(TABLE_DEPENDENCY);
	Snapshot snapshot = store_snapshot();
	bool may = true;

	for (int i = 0; i < dependency_notes.n && may; i++)
	{
		const DependencyNote *note = DEPENDENCY_NOTE(i);
		StoreScan scan;

		if (note->kind == DEPENDENCY_CANCEL)
			continue;
		may = note->kind == DEPENDENCY_ENDED || note->kind == DEPENDENCY_CHECK;
		if (!may)
			break;
		if (note->kind == DEPENDENCY_ENDED)
			store_dependencies_on(&scan, dependency, snapshot, note->job);
		else
			store_dependencies_of(&scan, dependency, snapshot, note->job);
		may = !store_scan_next(&scan);
		store_scan_end(&scan);
	}
	store_snapshot_done(snapshot);
	store_close(dependency);
	return may;
}

/*
 * Called after a commit. A prepared transaction may have ended a job that this one has named, after
 * its last look. If the scheduler has searched for such dependents meanwhile, it could not see the
 * new ones, and must search again.
 */
void
dependency_committed(void)
{
	if (prepared_checks_seen < 0)
		return;
	pg_memory_barrier();
	if (pg_atomic_read_u32(&xact_db()->prepared_checks) != prepared_checks_seen)
		tell_scheduler(TASK_RECHECK_DEPENDENCIES, DT_NOBEGIN);
}

/* Forgets all notes, because the transaction is over. */
void
dependency_forget(void)
{
	for (int i = 0; i < counted.n; i++)
		pg_atomic_fetch_sub_u32(&COUNTED(i)->ending, 1);
	note_list_empty(&counted);
	note_list_empty(&dependency_notes);
	dependency_history_deleted = false;
	prepared_checks_seen = -1;
}
