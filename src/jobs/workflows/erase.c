/*-------------------------------------------------------------------------
 *
 * erase.c
 *		Removes what other tables keep of a deleted job (rule 20).
 *
 * Two kinds of content outlive a job's row: its signals in jobq_internal.step, and copies of its
 * result or error in jobq_internal.outcome. Code that deletes jobs calls erase_note() for each one,
 * and erase_noted_jobs() before it returns. Working in batches saves opening the tables for every
 * job, and skips the empty ones.
 *
 * Outcome rows lose only their content, because dependents and schedules still need the state.
 *
 * Nothing here waits for a row lock. The scheduler later erases whatever was locked or still
 * needed, and the copies of jobs that expire from the history (delete_expired_rows.c and
 * trim_history.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/hsearch.h"

#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "store/store.h"

#define ERASE_BATCH 1000

/* The search for a job's live dependents stops after this many, and leaves it to the scheduler. */
#define MAX_DEPENDENTS 1000

typedef struct EraseNote
{
	SubTransactionId subid;
	int64 job_id;
} EraseNote;

/* The state of erase_outcomes(). */
typedef struct Erasure
{
	Snapshot snapshot;
	StoreTable *outcome;
	StoreTable *member;
	StoreTable *job;
	StoreTable *dead;
	EndedSearch ended;
} Erasure;

NoteList erase_notes = {NULL, sizeof(EraseNote), 0, 0};

#define NOTED_JOB(i) (((EraseNote *) erase_notes.items)[i].job_id)

/* Deletes the signals and waits of the noted jobs. */
static void
erase_signals(StoreTable *step, Snapshot snapshot)
{
	for (int i = 0; i < erase_notes.n; i++)
	{
		StoreScan scan;

		CHECK_FOR_INTERRUPTS();
		store_scan_id(&scan, step, INDEX_STEP_PKEY, snapshot, NOTED_JOB(i));
		while (store_scan_next(&scan))
			(void) store_take(step, &scan.slot->tts_tid, snapshot);
		store_scan_end(&scan);
	}
}

/* Returns true if a job is live, or is dead and so can be redriven. */
static bool
can_run(Erasure *e, Snapshot snapshot, int64 job_id)
{
	return store_job_fetch(e->job, snapshot, job_id, NULL, e->job->read_slot) ||
		   store_fetch(e->dead, INDEX_DEAD_LETTER_PKEY, snapshot, job_id, e->dead->read_slot);
}

/* Returns true if a dependent may still read the result or error of a job in this queue. */
static bool
is_needed(Erasure *e, int64 job_id, int32 queue_id)
{
	/* Ask before taking the snapshot, or a dependent that commits in between would be missed. */
	bool needed = outcome_has_uncommitted_dependents(queue_id);
	Snapshot snapshot = store_snapshot();
	StoreScan scan;

	store_scan_id(&scan, e->member, INDEX_MEMBER_JOB, snapshot, job_id);
	for (int n = 0; !needed && store_scan_next(&scan); n++)
		needed = n == MAX_DEPENDENTS ||
				 can_run(e, snapshot, DatumGetInt64(slot_value(scan.slot, Anum_member_batch)));
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	return needed;
}

/*
 * Clears the result and error in the outcome rows with this ID, unless a dependent needs them. With
 * may_exist, also keeps them if the job has not been deleted.
 */
static void
erase_outcome(Erasure *e, int64 id, bool may_exist)
{
	StoreScan scan;

	CHECK_FOR_INTERRUPTS();
	store_scan_id(&scan, e->outcome, INDEX_OUTCOME_JOB, e->snapshot, id);
	while (store_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;
		TupleTableSlot *row;

		if (slot_attisnull(scan.slot, Anum_outcome_result) &&
			slot_attisnull(scan.slot, Anum_outcome_error))
			continue;
		if (may_exist && (can_run(e, e->snapshot, id) ||
						  store_ended_find(&e->ended, e->snapshot, id) != OUTCOME_NONE))
			break;
		if (id > 0 && is_needed(e, id, DatumGetInt32(slot_value(scan.slot, Anum_outcome_queue_id))))
			break;
		if (store_lock(e->outcome, &tid, e->snapshot, scan.slot, LockTupleNoKeyExclusive, false) !=
			TM_Ok)
			continue;
		row = store_slot_copy(e->outcome, scan.slot, Natts_outcome);
		row->tts_isnull[Anum_outcome_result - 1] = true;
		row->tts_isnull[Anum_outcome_error - 1] = true;
		(void) store_update(e->outcome, &tid, row);
	}
	store_scan_end(&scan);
}

/* Returns the IDs of the noted jobs' dependencies, members and children, as a set. */
static HTAB *
find_dependencies(Erasure *e)
{
	HASHCTL info = {
		.keysize = sizeof(int64), .entrysize = sizeof(int64), .hcxt = CurrentMemoryContext};
	HTAB *ids = hash_create("jobq dependencies", 16, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);

	for (int i = 0; i < erase_notes.n; i++)
	{
		StoreScan scan;

		store_members_scan(&scan, e->member, e->snapshot, NOTED_JOB(i), 0);
		while (store_scan_next(&scan))
		{
			int64 id = DatumGetInt64(slot_value(scan.slot, Anum_member_job_id));

			CHECK_FOR_INTERRUPTS();
			(void) hash_search(ids, &id, HASH_ENTER, NULL);
		}
		store_scan_end(&scan);
	}
	return ids;
}

/* Erases the outcomes of the noted jobs, and of deleted jobs that were kept only for them. */
static void
erase_outcomes(StoreTable *outcome, Snapshot snapshot)
{
	Erasure e = {.snapshot = snapshot, .outcome = outcome};
	HASH_SEQ_STATUS seq;
	const int64 *id;

	e.member = store_open_read(TABLE_MEMBER);
	e.job = store_open_read(TABLE_JOB);
	e.dead = store_open_read(TABLE_DEAD_LETTER);
	store_make_read_slot(e.job);
	store_make_read_slot(e.dead);
	for (int i = 0; i < erase_notes.n; i++)
	{
		erase_outcome(&e, NOTED_JOB(i), false);
		erase_outcome(&e, -NOTED_JOB(i), false); /* the copy for a schedule run */
	}
	hash_seq_init(&seq, find_dependencies(&e));
	while ((id = hash_seq_search(&seq)) != NULL)
		erase_outcome(&e, *id, true);
	store_ended_close(&e.ended);
	store_close(e.dead);
	store_close(e.job);
	store_close(e.member);
}

/* Calls erase() for a table, unless the table is empty. */
static void
erase_from(JobqTable which, void (*erase)(StoreTable *table, Snapshot snapshot))
{
	StoreTable *table = store_open(which);
	Snapshot snapshot = store_snapshot();

	if (RelationGetNumberOfBlocks(table->rel) > 0)
		erase(table, snapshot);
	store_snapshot_done(snapshot);
	store_close(table);
}

/* Erases what is left of the noted jobs, and forgets the notes. */
void
erase_noted_jobs(void)
{
	MemoryContext context;
	MemoryContext caller;

	if (erase_notes.n == 0)
		return;
	context = AllocSetContextCreate(CurrentMemoryContext, "jobq erase", ALLOCSET_DEFAULT_SIZES);
	caller = MemoryContextSwitchTo(context);
	CommandCounterIncrement();
	erase_from(TABLE_STEP, erase_signals);
	erase_from(TABLE_OUTCOME, erase_outcomes);
	CommandCounterIncrement();
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
	note_list_empty(&erase_notes);
}

/* Notes that this transaction has deleted a job in any state. erase_noted_jobs() must follow. */
void
erase_note(int64 job_id)
{
	if (erase_notes.n == ERASE_BATCH)
		erase_noted_jobs();
	*(EraseNote *) note_list_add(&erase_notes) = (EraseNote){GetCurrentSubTransactionId(), job_id};
}
