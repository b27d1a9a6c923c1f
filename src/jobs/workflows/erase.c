/*-------------------------------------------------------------------------
 *
 * erase.c
 *		Erasing a deleted job's data from other tables (rule 20 of the specification).
 *
 * Three kinds of content outlive a job's row: its signals, its SQL command, and copies of its
 * result or error in jobq_internal.outcome. Code that deletes jobs calls erase_add_job() for each
 * one, and erase_flush_jobs() before it returns. Batching avoids reopening the tables for every
 * job, and lets us skip empty tables.
 *
 * We clear an outcome row's result and error but keep the row, because dependents and schedules
 * still need to know how the job finished.
 *
 * We never wait for a row lock. The scheduler later erases whatever was locked or still needed, as
 * well as the data of jobs that expire from the history (delete_expired_rows.c and trim_history.c).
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
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_command.h"
#include "store/store_entry_scan.h"
#include "store/store_finished.h"
#include "store/store_outcome.h"

#define ERASE_BATCH_SIZE 1000

/*
 * Maximum number of dependents to check before erasing a job's outcome. If the job has more, the
 * erasure is left to the scheduler.
 */
#define MAX_DEPENDENTS 1000

typedef struct JobToErase
{
	SubTransactionId subid;
	int64 job_id;
} JobToErase;

/* Working state for erase_outcomes() */
typedef struct EraseState
{
	Snapshot snapshot;
	StoreTable *outcome;
	StoreTable *member;
	StoreTable *job;
	StoreTable *dead_letter;
	FinishedJobLookup finished_lookup;
} EraseState;

DeferredList jobs_to_erase = {NULL, sizeof(JobToErase), 0, 0};

#define ERASE_JOB_ID(i) (((JobToErase *) jobs_to_erase.items)[i].job_id)

/* Delete the signals and waits of all jobs in jobs_to_erase. */
static void
erase_signals(StoreTable *step, Snapshot snapshot)
{
	for (int i = 0; i < jobs_to_erase.nitems; i++)
	{
		StoreScan scan;

		CHECK_FOR_INTERRUPTS();
		store_scan_by_id(&scan, step, INDEX_STEP_PKEY, snapshot, ERASE_JOB_ID(i));
		while (store_scan_next(&scan))
			(void) store_try_delete(step, &scan.slot->tts_tid, snapshot);
		store_scan_end(&scan);
	}
}

/* Delete the SQL commands of all jobs in jobs_to_erase. */
static void
erase_commands(StoreTable *job_command, Snapshot snapshot)
{
	for (int i = 0; i < jobs_to_erase.nitems; i++)
		store_command_delete(job_command, snapshot, ERASE_JOB_ID(i), false);
}

/* Is the job live, or dead and therefore eligible for redrive? */
static bool
job_can_still_run(EraseState *state, Snapshot snapshot, int64 job_id)
{
	return store_job_fetch(state->job, snapshot, job_id, NULL, state->job->read_slot) ||
		   store_fetch_by_id(state->dead_letter, INDEX_DEAD_LETTER_PKEY, snapshot, job_id,
							 state->dead_letter->read_slot);
}

/* Might a dependent still need this job's result or error? */
static bool
outcome_is_needed(EraseState *state, int64 job_id, int32 queue_id)
{
	/* Check this before taking the snapshot, or we'd miss a dependent that commits in between. */
	bool needed = outcome_has_uncommitted_dependents(queue_id);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;

	store_scan_by_id(&scan, state->member, INDEX_MEMBER_JOB, snapshot, job_id);
	for (int n = 0; !needed && store_scan_next(&scan); n++)
		needed = n == MAX_DEPENDENTS ||
				 job_can_still_run(state, snapshot,
								   DatumGetInt64(slot_value(scan.slot, Anum_member_batch)));
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	return needed;
}

/*
 * Clear the result and error in a job's outcome rows, unless a dependent needs them. If may_exist
 * is true, first verify that the job has really been deleted.
 */
static void
erase_outcome(EraseState *state, int64 id, bool may_exist)
{
	StoreScan scan;

	CHECK_FOR_INTERRUPTS();
	store_scan_by_id(&scan, state->outcome, INDEX_OUTCOME_JOB, state->snapshot, id);
	while (store_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;
		TupleTableSlot *row;

		if (slot_attisnull(scan.slot, Anum_outcome_result) &&
			slot_attisnull(scan.slot, Anum_outcome_error))
			continue;
		if (may_exist &&
			(job_can_still_run(state, state->snapshot, id) ||
			 store_finished_find(&state->finished_lookup, state->snapshot, id) != OUTCOME_NONE))
			break;
		if (id > 0 && outcome_is_needed(
						  state, id, DatumGetInt32(slot_value(scan.slot, Anum_outcome_queue_id))))
			break;
		if (store_lock(state->outcome, &tid, state->snapshot, scan.slot, LockTupleNoKeyExclusive,
					   false) != TM_Ok)
			continue;
		row = store_copy_to_insert_slot(state->outcome, scan.slot, Natts_outcome);
		row->tts_isnull[Anum_outcome_result - 1] = true;
		row->tts_isnull[Anum_outcome_error - 1] = true;
		(void) store_update(state->outcome, &tid, row);
	}
	store_scan_end(&scan);
}

/* Return the set of IDs of all dependencies, members and children of the jobs being erased. */
static HTAB *
find_dependencies(EraseState *state)
{
	HASHCTL info = {
		.keysize = sizeof(int64), .entrysize = sizeof(int64), .hcxt = CurrentMemoryContext};
	HTAB *ids = hash_create("jobq dependencies", 16, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);

	for (int i = 0; i < jobs_to_erase.nitems; i++)
	{
		StoreScan scan;

		store_members_scan(&scan, state->member, state->snapshot, ERASE_JOB_ID(i), 0);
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

/*
 * Erase the saved results and errors of the jobs in jobs_to_erase. If one of their dependencies has
 * also been deleted, erase its result and error too, unless another job needs them.
 */
static void
erase_outcomes(StoreTable *outcome, Snapshot snapshot)
{
	EraseState state = {.snapshot = snapshot, .outcome = outcome};
	HASH_SEQ_STATUS seq;
	const int64 *id;

	state.member = store_open_read(TABLE_MEMBER);
	state.job = store_open_read(TABLE_JOB);
	state.dead_letter = store_open_read(TABLE_DEAD_LETTER);
	store_ensure_read_slot(state.job);
	store_ensure_read_slot(state.dead_letter);
	for (int i = 0; i < jobs_to_erase.nitems; i++)
	{
		erase_outcome(&state, ERASE_JOB_ID(i), false);
		/* A scheduled job has a second outcome row, stored under its negated ID. */
		erase_outcome(&state, -ERASE_JOB_ID(i), false);
	}
	hash_seq_init(&seq, find_dependencies(&state));
	while ((id = hash_seq_search(&seq)) != NULL)
		erase_outcome(&state, *id, true);
	store_finished_close(&state.finished_lookup);
	store_close(state.dead_letter);
	store_close(state.job);
	store_close(state.member);
}

/* Run the "erase" callback on a table, unless the table is empty. */
static void
erase_from_table(JobqTable table_id, void (*erase)(StoreTable *table, Snapshot snapshot))
{
	StoreTable *table = store_open(table_id);
	Snapshot snapshot = store_get_snapshot();

	if (RelationGetNumberOfBlocks(table->rel) > 0)
		erase(table, snapshot);
	store_release_snapshot(snapshot);
	store_close(table);
}

/* Erase the remaining data of all jobs passed to erase_add_job(), and reset the list. */
void
erase_flush_jobs(void)
{
	MemoryContext context;
	MemoryContext oldcontext;

	if (jobs_to_erase.nitems == 0)
		return;
	context = AllocSetContextCreate(CurrentMemoryContext, "jobq erase", ALLOCSET_DEFAULT_SIZES);
	oldcontext = MemoryContextSwitchTo(context);
	CommandCounterIncrement();
	erase_from_table(TABLE_STEP, erase_signals);
	erase_from_table(TABLE_JOB_COMMAND, erase_commands);
	erase_from_table(TABLE_OUTCOME, erase_outcomes);
	CommandCounterIncrement();
	MemoryContextSwitchTo(oldcontext);
	MemoryContextDelete(context);
	deferred_list_reset(&jobs_to_erase);
}

/* Queue a deleted job for erasure. The caller must eventually call erase_flush_jobs(). */
void
erase_add_job(int64 job_id)
{
	if (jobs_to_erase.nitems == ERASE_BATCH_SIZE)
		erase_flush_jobs();
	*(JobToErase *) deferred_list_append(&jobs_to_erase) =
		(JobToErase) {GetCurrentSubTransactionId(), job_id};
}
