/*-------------------------------------------------------------------------
 *
 * outcome.c
 *		Records job outcomes for dependent jobs and schedules.
 *
 * History and dead letters expire regardless of whether a job still has dependents, so a
 * dependency's outcome is also written to jobq_internal.outcome:
 *
 *	- for a member of a batch, or a job that has been dead before, by the call that ends it
 *	- for another job, by the commit that ends it, if it is named or may have uncommitted dependents
 *	- for a job of the history, by the call that deletes it, if it may have uncommitted dependents
 *	- for a job that has ended before, by the transaction that names it in after or await()
 *	- for a dead job, by the call that revives it, if a dependent or a cancellation may miss it
 *	- for a job that leaves no history, by the commit that ends it, if wait_job() may wait for it
 *	- for any job, by the transaction that ends it, if that is prepared or commits much later
 *
 * Rows are only inserted, so none of these waits for another one. The scheduler deletes them when
 * jobq_internal.member does not name the job any more (delete_expired_rows.c). It cannot see the
 * rows of an open transaction, so a long one looks at its jobs again before it commits. And it
 * deletes neither these rows nor the history while a commit hangs, and for an hour after that.
 *
 * Finishing a scheduled job also writes a row, which avoids locking the schedule. The row is kept
 * for as long as schedule_run references the job. Scheduled jobs are recognized by their
 * scheduled_at header. A producer can set that header too, but no run will reference its job. The
 * row omits the result and negates the ID, so that dependents cannot find a job that should have
 * been forgotten.
 *
 * When a job is deleted, erase.c clears the result and error in its rows.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "utils/memutils.h"

#include "base/clock.h"
#include "jobs/workflows/outcome.h"
#include "shmem/hanging_commits.h"
#include "store/ids_and_tokens.h"
#include "transaction/tell_scheduler.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/* A job of another transaction that this one has named in after or await(). */
typedef struct NamedJob
{
	SubTransactionId subid;
	int64 id;
	TimestampTz at;
} NamedJob;

NoteList named_jobs = {NULL, sizeof(NamedJob), 0, 0};

/* Returns check_at for a new row, and announces it to the task that deletes the row. */
TimestampTz
outcome_check_at(TaskId task)
{
	TimestampTz at = clock_now() + OUTCOME_KEPT;

	Assert(xact_used);

	tell_scheduler(task, at);
	return at;
}

/*
 * Returns the time before which no end may be forgotten, because a commit has hung. Others may have
 * named its jobs until it was over, or it may have named theirs.
 */
TimestampTz
outcome_held_until(DbSlot *db)
{
	return hanging_commits_last(db) + OUTCOME_KEPT;
}

/* Inserts a copy of a row. *kept is the table, or NULL if it is not open yet. */
static void
insert_row(StoreTable **kept, OutcomeRow row)
{
	row.check_at = outcome_check_at(TASK_DELETE_UNUSED_OUTCOMES);
	store_outcome_insert(store_open_once(kept, TABLE_OUTCOME), &row);
}

/* Does the same for a single row. */
static void
keep_row(OutcomeRow row)
{
	StoreTable *kept = NULL;

	insert_row(&kept, row);
	store_close(kept);
}

/* Returns a row with what the note says. */
static OutcomeRow
row_of_note(const DependencyNote *note)
{
	return (OutcomeRow){.job_id = note->job,
						.ended = clock_now(),
						.queue_id = note->queue_id,
						.outcome = note->outcome};
}

/* Returns the outcome of a dead letter. */
static OutcomeRow
row_of_dead_letter(TupleTableSlot *dead)
{
	return (OutcomeRow){.job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id)),
						.ended = DatumGetTimestampTz(slot_value(dead, Anum_dead_letter_died)),
						.queue_id = DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)),
						.outcome = OUTCOME_DEAD,
						.enqueued_by = slot_text(dead, Anum_dead_letter_enqueued_by),
						.name = slot_text(dead, Anum_dead_letter_name),
						.error = slot_text(dead, Anum_dead_letter_last_error)};
}

/* Keeps the outcome of a job at once, whether it has dependents or not. */
static void
keep_now(DependencyNote *note, TupleTableSlot *job, const Jsonb *result, const text *error)
{
	OutcomeRow row = row_of_note(note);

	row.enqueued_by = slot_text(job, Anum_job_enqueued_by);
	row.name = slot_text(job, Anum_job_name);
	row.result = result;
	row.error = error;
	keep_row(row);
	note->outcome_kept = true;
}

/* Copies the outcome of a job into its note, since only the commit learns whether it is needed. */
static void
note_result(DependencyNote *note, TupleTableSlot *job, const Jsonb *result, const text *error)
{
	text *enqueued_by = slot_text(job, Anum_job_enqueued_by);
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	OutcomeRow *row = palloc(sizeof(OutcomeRow));

	*row = row_of_note(note);
	if (result)
		row->result = memcpy(palloc(VARSIZE(result)), result, VARSIZE(result));
	if (error)
		row->error = DatumGetTextPCopy(PointerGetDatum(error));
	if (enqueued_by)
		row->enqueued_by = DatumGetTextPCopy(PointerGetDatum(enqueued_by));
	note->row = row;
	MemoryContextSwitchTo(caller);
}

/* Keeps an outcome for the run of a schedule, if the headers of the job are those of one. */
static void
keep_for_run(TupleTableSlot *job, int headers_column, OutcomeRow row)
{
	if (!outcome_has_header(job, headers_column, "scheduled_at"))
		return;
	row.job_id = -row.job_id;
	row.ended = clock_now();
	keep_row(row);
}

/* Notes for the run of a schedule that a user has cancelled or deleted its dead letter. */
void
outcome_dismiss(TupleTableSlot *dead)
{
	keep_for_run(
		dead, Anum_dead_letter_headers,
		(OutcomeRow){.job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id)),
					 .queue_id = DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)),
					 .outcome = OUTCOME_DEAD,
					 .error = slot_text(dead, Anum_dead_letter_last_error),
					 .revived = 1});
}

/* Notes for its dependents that a job has ended now. result and error can be NULL. */
void
outcome_note(QueueInfo *queue, TupleTableSlot *job, TimestampTz now, Outcome outcome,
			 const Jsonb *result, const text *error)
{
	DependencyNote *note =
		dependency_ended(queue, DatumGetInt64(slot_value(job, Anum_job_id)), outcome);
	bool no_batch;

	(void) slot_datum(job, Anum_job_batch, &no_batch);
	note->no_history = queue->keep_completed == 0 && outcome <= OUTCOME_EXPIRED;
	/* A dead letter can be deleted at any time, and leaves nothing behind. */
	note->soon_forgotten = queue->keep_completed < OUTCOME_KEPT || outcome == OUTCOME_DEAD;
	note->ended_at = now;
	keep_for_run(
		job, Anum_job_headers,
		(OutcomeRow){
			.job_id = note->job, .queue_id = queue->id, .outcome = outcome, .error = error});
	/* An earlier death may be kept, and must not count as the end. */
	if (!no_batch || slot_flag(job, Anum_job_was_dead))
		keep_now(note, job, result, error);
	else if (result || outcome == OUTCOME_DEAD || note->no_history)
		note_result(note, job, result, error);
}

/* Does the same for a deleted job whose row the caller does not have. */
void
outcome_note_deleted(QueueInfo *queue, int64 job_id, bool was_dead)
{
	DependencyNote *note = dependency_ended(queue, job_id, OUTCOME_DELETED);

	if (was_dead)
	{
		keep_row(row_of_note(note));
		note->outcome_kept = true;
		note->ended_at = clock_now();
	}
}

/* Keeps a death anew, because a late worker has given it another error. */
void
outcome_change_error(TupleTableSlot *dead, const text *error)
{
	OutcomeRow row = row_of_dead_letter(dead);

	row.error = error;
	row.ended = clock_now(); /* the latest end counts */
	keep_row(row);
}

/* Keeps the outcome of a note. *kept is the table, or NULL if it is not open yet. */
void
outcome_keep(StoreTable **kept, const DependencyNote *note)
{
	if (!note->outcome_kept)
		insert_row(kept, note->row ? *note->row : row_of_note(note));
}

/*
 * Returns true if others may see an end only long after its call, from which the history and the
 * rows of this file count their time. A deletion needs no row, unless it overrules a death.
 */
static bool
is_seen_late(const DependencyNote *note, bool prepare, TimestampTz now)
{
	return note->kind == DEPENDENCY_ENDED &&
		   (note->outcome != OUTCOME_DELETED || note->outcome_kept) &&
		   (prepare || note->ended_at < now - OUTCOME_KEPT / 4);
}

/*
 * Keeps the outcome of such an end. The row is due at once, so its hour begins when the scheduler
 * sees it, however late the commit comes (delete_expired_rows.c).
 */
static void
keep_from_commit(StoreTable **kept, Snapshot snapshot, const DependencyNote *note)
{
	OutcomeRow row = note->row ? *note->row : row_of_note(note);

	if (note->outcome_kept)
		(void) store_outcome_find(snapshot, note->job, &row);
	row.check_at = DT_NOBEGIN;
	tell_scheduler(TASK_DELETE_UNUSED_OUTCOMES, clock_now());
	store_outcome_insert(store_open_once(kept, TABLE_OUTCOME), &row);
}

/*
 * Before a commit or a PREPARE: keeps the outcomes that others see late, since an open transaction
 * may name the job until then. Also keeps those of the jobs without a history for which wait_job()
 * may wait. A wait that begins later counts as one after the end. If the commit takes long from
 * here on, outcome_held_until() learns of it.
 */
void
outcome_keep_for_waiters(bool prepare)
{
	StoreTable *kept = NULL;
	TimestampTz now;

	if (dependency_notes.n == 0 && named_jobs.n == 0)
		return;
	now = clock_now();
	hanging_commits_list(xact_db(), now);
	for (int i = 0; i < dependency_notes.n; i++)
	{
		DependencyNote *note = DEPENDENCY_NOTE(i);
		bool late = is_seen_late(note, prepare, now);

		if (late || (note->no_history && wake_job_has_waiters(note->job)))
		{
			Snapshot snapshot = store_snapshot(); /* for a result that is stored out of line */

			if (late)
				keep_from_commit(&kept, snapshot, note);
			else
				outcome_keep(&kept, note);
			note->outcome_kept = true;
			store_snapshot_done(snapshot);
		}
	}
	if (kept)
		store_close(kept);
}

/* Returns true if a dependent of a job knows of no end of it. */
static bool
has_unaware_dependent(int64 job_id)
{
	StoreTable *dependency = store_open_read(TABLE_DEPENDENCY);
	Snapshot snapshot = store_snapshot();
	StoreScan scan;
	bool found = false;

	store_dependencies_on(&scan, dependency, snapshot, job_id);
	while (!found && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		found = slot_attisnull(scan.slot, Anum_dependency_ended);
	}
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	store_close(dependency);
	return found;
}

/* Returns true if the scheduler may have yet to finish a cancellation. Each row can be of one. */
static bool
is_cancelling(void)
{
	StoreTable *unresolved = store_open_read(TABLE_UNRESOLVED);
	Snapshot snapshot = store_snapshot();
	StoreScan scan;
	bool found;

	store_scan_begin(&scan, unresolved, INDEX_UNRESOLVED_SEQ, snapshot, NULL, 0);
	found = store_scan_next(&scan);
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	store_close(unresolved);
	return found;
}

/*
 * Keeps the death of a job that is redriven or completed late, for dependents and cancellations
 * that the scheduler has not reached yet. Ids only grow, so a new one tells them from later ones.
 * Such dependents can also belong to an open transaction, which may commit before this one.
 */
void
outcome_revive(QueueInfo *queue, TupleTableSlot *dead)
{
	int64 job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id));
	OutcomeRow row;

	if (slot_is_mine(dead))
		dependency_note(DEPENDENCY_REVIVED, job_id, 0);
	if (!dependency_may_be_named(queue->slot) && !has_unaware_dependent(job_id) && !is_cancelling())
		return;
	row = row_of_dead_letter(dead);
	row.revived = id_allocate(installation_db());
	keep_row(row);
}

/*
 * Called before the commit of a transaction that has given a job dependents, with ids from from_job
 * on. If another transaction has revived the job meanwhile, makes their rows younger than that.
 * To others, they exist only from this commit on, so that death does not count for them (rule 2).
 */
void
outcome_skip_past_deaths(int64 job_id, int64 from_job)
{
	Snapshot snapshot = store_snapshot();
	int64 revived = store_outcome_revived_by_others(snapshot, job_id);

	if (revived > from_job)
	{
		StoreTable *dependency = store_open(TABLE_DEPENDENCY);
		StoreScan scan;

		store_dependencies_on(&scan, dependency, snapshot, 0);
		store_dependencies_on_next(&scan, job_id, from_job);
		while (store_scan_next(&scan))
		{
			Dependency row;
			TupleTableSlot *slot;

			CHECK_FOR_INTERRUPTS();
			store_dependency_read(scan.slot, &row);
			if (row.outcome != OUTCOME_NONE || row.since >= revived || !slot_is_mine(scan.slot) ||
				store_delete(dependency, &row.tid, false) != TM_Ok)
				continue;
			slot = store_slot(dependency, 0);
			store_dependency_fill(slot, row.queue_id, row.job_id, job_id, OUTCOME_NONE, true);
			slot_set(slot, Anum_dependency_since, Int64GetDatum(revived));
			store_insert(dependency, &slot, 1);
		}
		store_scan_end(&scan);
		store_close(dependency);
		CommandCounterIncrement();
	}
	store_snapshot_done(snapshot);
}

/* Returns the outcome of a job of the history, for its dependents. */
static OutcomeRow
row_of_history(TupleTableSlot *history)
{
	OutcomeRow row = {.job_id = DatumGetInt64(slot_value(history, Anum_history_id)),
					  .ended = DatumGetTimestampTz(slot_value(history, Anum_history_finished)),
					  .queue_id = DatumGetInt32(slot_value(history, Anum_history_queue_id)),
					  .outcome = store_outcome_read(slot_value(history, Anum_history_state)),
					  .enqueued_by = slot_text(history, Anum_history_enqueued_by),
					  .name = slot_text(history, Anum_history_name)};
	bool isnull;
	Datum result = slot_datum(history, Anum_history_result, &isnull);

	if (!isnull)
		row.result = DatumGetJsonbP(result);
	return row;
}

/*
 * Keeps the outcome of a job whose row the caller deletes from the history, if an open transaction
 * may have named the job in after while it was live. The commit that ended it has relied on the
 * row. If that commit is still to come, others can name the job until then, so it decides again.
 */
void
outcome_keep_deleted(TupleTableSlot *history)
{
	QueueInfo *queue = queue_by_id(DatumGetInt32(slot_value(history, Anum_history_queue_id)));
	TimestampTz ended = DatumGetTimestampTz(slot_value(history, Anum_history_finished));
	TimestampTz now = clock_now();

	dependency_history_deleted |= slot_is_mine(history);
	if (queue == NULL || !dependency_may_be_named(queue->slot) ||
		(ended < now - OUTCOME_KEPT && outcome_held_until(installation_db()) <= now))
		return;
	keep_row(row_of_history(history));
}

/* Does the work of outcome_find() for a job that is not live. */
static bool
find_ended(OutcomeSearch *search, Snapshot snapshot, int64 job_id)
{
	OutcomeRow row = {0};
	bool kept = store_outcome_find(snapshot, job_id, &row);
	/* It must last for half an hour until the commit, and for a commit that does not quite hang. */
	bool copy = !kept || search->always_copies || row.check_at < clock_now() + OUTCOME_KEPT * 3 / 4;

	if (store_ended_find(&search->ended, snapshot, job_id) != OUTCOME_NONE)
	{
		OutcomeRow last = search->ended.outcome == OUTCOME_DEAD
							  ? row_of_dead_letter(search->ended.row)
							  : row_of_history(search->ended.row);

		copy |= last.outcome != row.outcome;
		/* A transaction that is deleting the job may have erased the kept row. */
		if (kept && !store_can_lock(search->ended.tables[search->ended.table],
									&search->ended.row->tts_tid, LEASE_KEY_SHARE))
		{
			copy = true;
			last.ended = Max(last.ended, row.ended); /* the latest end counts */
		}
		row = last;
	}
	else if (!kept)
		return false;
	if (copy && !search->only_reads)
		insert_row(&search->kept, row);
	search->outcome = row.outcome;
	search->queue_id = row.queue_id;
	search->row = row;
	return true;
}

/*
 * Finds out what a job is for a dependent, and sets the first fields of *search. If the job has
 * ended, keeps its outcome long enough for the caller to commit a row of jobq_internal.member.
 * Returns false if nothing is known of the job.
 */
bool
outcome_find(OutcomeSearch *search, Snapshot snapshot, int64 job_id)
{
	TupleTableSlot *job;

	store_make_read_slot(store_open_once(&search->job, TABLE_JOB));
	job = search->job->read_slot;
	search->mine = false;
	search->row = (OutcomeRow){0};
	if (!store_job_fetch(search->job, snapshot, job_id, NULL, job))
		return find_ended(search, snapshot, job_id);
	search->outcome = OUTCOME_NONE;
	search->queue_id = DatumGetInt32(slot_value(job, Anum_job_queue_id));
	search->mine = slot_is_mine(job);
	return true;
}

/*
 * Returns the lock that marks a transaction as having named a job in this queue. It is only ever
 * taken in share mode, so nobody waits for it.
 */
static LOCKTAG
naming_tag(int32 queue_id)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, installation_table_oid(TABLE_OUTCOME), (Oid) queue_id, 0);
	return tag;
}

/* Returns true if another open or prepared transaction has named a job in this queue. */
bool
outcome_has_uncommitted_dependents(int32 queue_id)
{
	LOCKTAG tag = naming_tag(queue_id);
	int holders;

	pfree(GetLockConflicts(&tag, ExclusiveLock, &holders));
	return holders > 0;
}

/* Notes that this transaction has named a job, and needs its outcome to be known at the commit. */
void
outcome_note_named(int64 job_id, int32 queue_id)
{
	LOCKTAG tag = naming_tag(queue_id);
	NamedJob *job = note_list_add(&named_jobs);

	Assert(xact_used);

	*job = (NamedJob){.subid = GetCurrentSubTransactionId(), .id = job_id, .at = clock_now()};
	(void) LockAcquire(&tag, ShareLock, false, false);
}

/*
 * Returns true if it is certain what has become of a job, and keeps its outcome anew if necessary.
 * A death that is only kept may be this transaction's own copy. After a long time, the job may
 * have been redriven since, and its end forgotten.
 */
static bool
is_still_known(OutcomeSearch *search, int64 job_id, bool long_ago)
{
	Snapshot snapshot = store_snapshot();
	bool known = outcome_find(search, snapshot, job_id);

	store_snapshot_done(snapshot);
	CommandCounterIncrement();
	if (long_ago && search->outcome == OUTCOME_DEAD && search->ended.outcome != OUTCOME_DEAD)
		known = false;
	return known || !long_ago || dependency_ended_here(job_id) != NULL;
}

/*
 * Before a commit: keeps the outcomes anew of the jobs that were named so long ago that the
 * scheduler may delete them. A prepared transaction can last for any time, so it keeps them all.
 *
 * Raises 42704 if it is too late for one. The job may have completed, and its dependents would wait
 * for ever, or miss its result. Raises 0A000 before a PREPARE if one is dead, because it can end
 * again and be forgotten before the COMMIT PREPARED.
 */
void
outcome_renew_named(bool prepare)
{
	OutcomeSearch search = {.always_copies = prepare};
	TimestampTz now = clock_now();

	for (int i = 0; i < named_jobs.n; i++)
	{
		NamedJob *job = (NamedJob *) named_jobs.items + i;
		bool long_ago = job->at < now - OUTCOME_KEPT / 2;

		CHECK_FOR_INTERRUPTS();
		if ((long_ago || prepare) && !is_still_known(&search, job->id, long_ago))
			ereport(ERROR,
					(errcode(ERRCODE_UNDEFINED_OBJECT),
					 errmsg("could not determine whether job " INT64_FORMAT " completed", job->id),
					 errdetail("This transaction added a dependency on the job, which has "
							   "since been deleted or passed its retention period."),
					 errhint("Commit within 30 minutes, or increase keep_completed.")));
		if (prepare && search.outcome == OUTCOME_DEAD)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot PREPARE a transaction that has awaited a dead job"),
							errdetail("Job " INT64_FORMAT " can still be redriven.", job->id),
							errhint("Use a regular COMMIT instead of two-phase commit.")));
	}
	outcome_close(&search);
}

void
outcome_close(OutcomeSearch *search)
{
	store_ended_close(&search->ended);
	store_close(search->kept);
	store_close(search->job);
}
