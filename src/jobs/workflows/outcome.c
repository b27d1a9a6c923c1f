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
#include "transaction/scheduler_request.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/* A job of another transaction that this one has named in after or await(). */
typedef struct ReferencedJob
{
	SubTransactionId subid;
	int64 id;
	TimestampTz referenced_at;
} ReferencedJob;

DeferredList referenced_jobs = {NULL, sizeof(ReferencedJob), 0, 0};

/* Returns check_at for a new row, and announces it to the task that deletes the row. */
TimestampTz
outcome_schedule_cleanup(TaskId task)
{
	TimestampTz at = clock_now() + OUTCOME_RETENTION_USECS;

	Assert(xact_uses_jobq);

	scheduler_request_task(task, at);
	return at;
}

/*
 * Returns the time before which no end may be forgotten, because a commit has hung. Others may have
 * named its jobs until it was over, or it may have named theirs.
 */
TimestampTz
outcome_retain_until(DbSlot *db)
{
	return hanging_commits_last_seen(db) + OUTCOME_RETENTION_USECS;
}

/* Inserts a copy of a row. *kept is the table, or NULL if it is not open yet. */
static void
insert_outcome_row(StoreTable **table, OutcomeRow row)
{
	row.check_at = outcome_schedule_cleanup(TASK_DELETE_UNUSED_OUTCOMES);
	store_outcome_insert(store_ensure_open(table, TABLE_OUTCOME), &row);
}

/* Does the same for a single row. */
static void
save_outcome_row(OutcomeRow row)
{
	StoreTable *table = NULL;

	insert_outcome_row(&table, row);
	store_close(table);
}

/* Returns a row with what the note says. */
static OutcomeRow
outcome_from_action(const DependencyAction *action)
{
	return (OutcomeRow){.job_id = action->job_id,
						.ended = clock_now(),
						.queue_id = action->queue_id,
						.outcome = action->outcome};
}

/* Returns the outcome of a dead letter. */
static OutcomeRow
outcome_from_dead_letter(TupleTableSlot *dead)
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
save_outcome_now(DependencyAction *action, TupleTableSlot *job, const Jsonb *result,
				 const text *error)
{
	OutcomeRow row = outcome_from_action(action);

	row.enqueued_by = slot_text(job, Anum_job_enqueued_by);
	row.name = slot_text(job, Anum_job_name);
	row.result = result;
	row.error = error;
	save_outcome_row(row);
	action->outcome_saved = true;
}

/* Copies the outcome of a job into its note, since only the commit learns whether it is needed. */
static void
copy_result_to_action(DependencyAction *action, TupleTableSlot *job, const Jsonb *result,
					  const text *error)
{
	text *enqueued_by = slot_text(job, Anum_job_enqueued_by);
	MemoryContext oldcontext = MemoryContextSwitchTo(TopTransactionContext);
	OutcomeRow *row = palloc(sizeof(OutcomeRow));

	*row = outcome_from_action(action);
	if (result)
		row->result = memcpy(palloc(VARSIZE(result)), result, VARSIZE(result));
	if (error)
		row->error = DatumGetTextPCopy(PointerGetDatum(error));
	if (enqueued_by)
		row->enqueued_by = DatumGetTextPCopy(PointerGetDatum(enqueued_by));
	action->outcome_row = row;
	MemoryContextSwitchTo(oldcontext);
}

/* Keeps an outcome for the run of a schedule, if the headers of the job are those of one. */
static void
save_schedule_run_outcome(TupleTableSlot *job, int headers_column, OutcomeRow row)
{
	if (!job_has_header(job, headers_column, "scheduled_at"))
		return;
	row.job_id = -row.job_id;
	row.ended = clock_now();
	save_outcome_row(row);
}

/* Notes for the run of a schedule that a user has cancelled or deleted its dead letter. */
void
outcome_record_dismissal(TupleTableSlot *dead)
{
	save_schedule_run_outcome(
		dead, Anum_dead_letter_headers,
		(OutcomeRow){.job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id)),
					 .queue_id = DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)),
					 .outcome = OUTCOME_DEAD,
					 .error = slot_text(dead, Anum_dead_letter_last_error),
					 .revived = 1});
}

/* Notes for its dependents that a job has ended now. result and error can be NULL. */
void
outcome_record(QueueInfo *queue, TupleTableSlot *job, TimestampTz now, JobOutcome outcome,
			   const Jsonb *result, const text *error)
{
	DependencyAction *action =
		dependency_record_finished(queue, DatumGetInt64(slot_value(job, Anum_job_id)), outcome);
	bool no_batch;

	(void) slot_datum(job, Anum_job_batch, &no_batch);
	action->no_history = queue->keep_completed == 0 && outcome <= OUTCOME_EXPIRED;
	/* A dead letter can be deleted at any time, and leaves nothing behind. */
	action->short_retention =
		queue->keep_completed < OUTCOME_RETENTION_USECS || outcome == OUTCOME_DEAD;
	action->finished_at = now;
	save_schedule_run_outcome(
		job, Anum_job_headers,
		(OutcomeRow){
			.job_id = action->job_id, .queue_id = queue->id, .outcome = outcome, .error = error});
	/* An earlier death may be kept, and must not count as the end. */
	if (!no_batch || slot_bool(job, Anum_job_was_dead))
		save_outcome_now(action, job, result, error);
	else if (result || outcome == OUTCOME_DEAD || action->no_history)
		copy_result_to_action(action, job, result, error);
}

/* Does the same for a deleted job whose row the caller does not have. */
void
outcome_record_deletion(QueueInfo *queue, int64 job_id, bool was_dead)
{
	DependencyAction *action = dependency_record_finished(queue, job_id, OUTCOME_DELETED);

	if (was_dead)
	{
		save_outcome_row(outcome_from_action(action));
		action->outcome_saved = true;
		action->finished_at = clock_now();
	}
}

/* Keeps a death anew, because a late worker has given it another error. */
void
outcome_update_error(TupleTableSlot *dead, const text *error)
{
	OutcomeRow row = outcome_from_dead_letter(dead);

	row.error = error;
	row.ended = clock_now(); /* the latest end counts */
	save_outcome_row(row);
}

/* Keeps the outcome of a note. *kept is the table, or NULL if it is not open yet. */
void
outcome_save(StoreTable **table, const DependencyAction *action)
{
	if (!action->outcome_saved)
		insert_outcome_row(table, action->outcome_row ? *action->outcome_row
													  : outcome_from_action(action));
}

/*
 * Returns true if others may see an end only long after its call, from which the history and the
 * rows of this file count their time. A deletion needs no row, unless it overrules a death.
 */
static bool
becomes_visible_late(const DependencyAction *action, bool prepare, TimestampTz now)
{
	return action->kind == DEP_ACTION_JOB_FINISHED &&
		   (action->outcome != OUTCOME_DELETED || action->outcome_saved) &&
		   (prepare || action->finished_at < now - OUTCOME_RETENTION_USECS / 4);
}

/*
 * Keeps the outcome of such an end. The row is due at once, so its hour begins when the scheduler
 * sees it, however late the commit comes (delete_expired_rows.c).
 */
static void
save_late_outcome(StoreTable **table, Snapshot snapshot, const DependencyAction *action)
{
	OutcomeRow row = action->outcome_row ? *action->outcome_row : outcome_from_action(action);

	if (action->outcome_saved)
		(void) store_outcome_find(snapshot, action->job_id, &row);
	row.check_at = DT_NOBEGIN;
	scheduler_request_task(TASK_DELETE_UNUSED_OUTCOMES, clock_now());
	store_outcome_insert(store_ensure_open(table, TABLE_OUTCOME), &row);
}

/*
 * Before a commit or a PREPARE: keeps the outcomes that others see late, since an open transaction
 * may name the job until then. Also keeps those of the jobs without a history for which wait_job()
 * may wait. A wait that begins later counts as one after the end. If the commit takes long from
 * here on, outcome_retain_until() learns of it.
 */
void
outcome_precommit(bool prepare)
{
	StoreTable *table = NULL;
	TimestampTz now;

	if (dependency_actions.nitems == 0 && referenced_jobs.nitems == 0)
		return;
	now = clock_now();
	hanging_commits_register(xact_get_db_slot(), now);
	for (int i = 0; i < dependency_actions.nitems; i++)
	{
		DependencyAction *action = DEPENDENCY_ACTION(i);
		bool late = becomes_visible_late(action, prepare, now);

		if (late || (action->no_history && wake_job_has_waiters(action->job_id)))
		{
			Snapshot snapshot = store_get_snapshot(); /* for a result that is stored out of line */

			if (late)
				save_late_outcome(&table, snapshot, action);
			else
				outcome_save(&table, action);
			action->outcome_saved = true;
			store_release_snapshot(snapshot);
		}
	}
	if (table)
		store_close(table);
}

/* Returns true if a dependent of a job knows of no end of it. */
static bool
has_unresolved_dependent(int64 job_id)
{
	StoreTable *dependency = store_open_read(TABLE_DEPENDENCY);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	bool found = false;

	store_dependents_scan(&scan, dependency, snapshot, job_id);
	while (!found && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		found = slot_attisnull(scan.slot, Anum_dependency_ended);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(dependency);
	return found;
}

/* Returns true if the scheduler may have yet to finish a cancellation. Each row can be of one. */
static bool
cancellation_in_progress(void)
{
	StoreTable *unresolved = store_open_read(TABLE_UNRESOLVED);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	bool found;

	store_scan_begin(&scan, unresolved, INDEX_UNRESOLVED_SEQ, snapshot, NULL, 0);
	found = store_scan_next(&scan);
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(unresolved);
	return found;
}

/*
 * Keeps the death of a job that is redriven or completed late, for dependents and cancellations
 * that the scheduler has not reached yet. Ids only grow, so a new one tells them from later ones.
 * Such dependents can also belong to an open transaction, which may commit before this one.
 */
void
outcome_record_revival(QueueInfo *queue, TupleTableSlot *dead)
{
	int64 job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id));
	OutcomeRow row;

	if (slot_inserted_by_my_xact(dead))
		dependency_record_action(DEP_ACTION_JOB_REVIVED, job_id, 0);
	if (!dependency_may_be_referenced(queue->slot) && !has_unresolved_dependent(job_id) &&
		!cancellation_in_progress())
		return;
	row = outcome_from_dead_letter(dead);
	row.revived = id_allocate(installation_db_slot());
	save_outcome_row(row);
}

/*
 * Called before the commit of a transaction that has given a job dependents, with ids from from_job
 * on. If another transaction has revived the job meanwhile, makes their rows younger than that.
 * To others, they exist only from this commit on, so that death does not count for them (rule 2).
 */
void
outcome_ignore_earlier_failures(int64 job_id, int64 from_job)
{
	Snapshot snapshot = store_get_snapshot();
	int64 revive_seq = store_last_revival_by_others(snapshot, job_id);

	if (revive_seq > from_job)
	{
		StoreTable *dependency = store_open(TABLE_DEPENDENCY);
		StoreScan scan;

		store_dependents_scan(&scan, dependency, snapshot, 0);
		store_dependents_rescan(&scan, job_id, from_job);
		while (store_scan_next(&scan))
		{
			DependencyRow row;
			TupleTableSlot *slot;

			CHECK_FOR_INTERRUPTS();
			store_dependency_read(scan.slot, &row);
			if (row.outcome != OUTCOME_NONE || row.since >= revive_seq ||
				!slot_inserted_by_my_xact(scan.slot) ||
				store_delete(dependency, &row.tid, false) != TM_Ok)
				continue;
			slot = store_insert_slot(dependency, 0);
			store_dependency_fill(slot, row.queue_id, row.job_id, job_id, OUTCOME_NONE, true);
			slot_set(slot, Anum_dependency_since, Int64GetDatum(revive_seq));
			store_insert(dependency, &slot, 1);
		}
		store_scan_end(&scan);
		store_close(dependency);
		CommandCounterIncrement();
	}
	store_release_snapshot(snapshot);
}

/* Returns the outcome of a job of the history, for its dependents. */
static OutcomeRow
outcome_from_history(TupleTableSlot *history)
{
	OutcomeRow row = {.job_id = DatumGetInt64(slot_value(history, Anum_history_id)),
					  .ended = DatumGetTimestampTz(slot_value(history, Anum_history_finished)),
					  .queue_id = DatumGetInt32(slot_value(history, Anum_history_queue_id)),
					  .outcome = store_outcome_decode(slot_value(history, Anum_history_state)),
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
outcome_save_before_delete(TupleTableSlot *history)
{
	QueueInfo *queue = queue_by_id(DatumGetInt32(slot_value(history, Anum_history_queue_id)));
	TimestampTz finished_at = DatumGetTimestampTz(slot_value(history, Anum_history_finished));
	TimestampTz now = clock_now();

	dependency_history_deleted |= slot_inserted_by_my_xact(history);
	if (queue == NULL || !dependency_may_be_referenced(queue->slot) ||
		(finished_at < now - OUTCOME_RETENTION_USECS &&
		 outcome_retain_until(installation_db_slot()) <= now))
		return;
	save_outcome_row(outcome_from_history(history));
}

/* Does the work of outcome_find() for a job that is not live. */
static bool
find_final_outcome(OutcomeLookup *lookup, Snapshot snapshot, int64 job_id)
{
	OutcomeRow row = {0};
	bool is_saved = store_outcome_find(snapshot, job_id, &row);
	/* It must last for half an hour until the commit, and for a commit that does not quite hang. */
	bool copy = !is_saved || lookup->force_copy ||
				row.check_at < clock_now() + OUTCOME_RETENTION_USECS * 3 / 4;

	if (store_finished_find(&lookup->finished_lookup, snapshot, job_id) != OUTCOME_NONE)
	{
		OutcomeRow last = lookup->finished_lookup.outcome == OUTCOME_DEAD
							  ? outcome_from_dead_letter(lookup->finished_lookup.row)
							  : outcome_from_history(lookup->finished_lookup.row);

		copy |= last.outcome != row.outcome;
		/* A transaction that is deleting the job may have erased the kept row. */
		if (is_saved &&
			!store_can_lock(lookup->finished_lookup.open_tables[lookup->finished_lookup.found_in],
							&lookup->finished_lookup.row->tts_tid, LEASE_KEY_SHARE))
		{
			copy = true;
			last.ended = Max(last.ended, row.ended); /* the latest end counts */
		}
		row = last;
	}
	else if (!is_saved)
		return false;
	if (copy && !lookup->read_only)
		insert_outcome_row(&lookup->outcome_table, row);
	lookup->outcome = row.outcome;
	lookup->queue_id = row.queue_id;
	lookup->row = row;
	return true;
}

/*
 * Finds out what a job is for a dependent, and sets the first fields of *search. If the job has
 * ended, keeps its outcome long enough for the caller to commit a row of jobq_internal.member.
 * Returns false if nothing is known of the job.
 */
bool
outcome_find(OutcomeLookup *lookup, Snapshot snapshot, int64 job_id)
{
	TupleTableSlot *job;

	store_ensure_read_slot(store_ensure_open(&lookup->job_table, TABLE_JOB));
	job = lookup->job_table->read_slot;
	lookup->is_own_job = false;
	lookup->row = (OutcomeRow){0};
	if (!store_job_fetch(lookup->job_table, snapshot, job_id, NULL, job))
		return find_final_outcome(lookup, snapshot, job_id);
	lookup->outcome = OUTCOME_NONE;
	lookup->queue_id = DatumGetInt32(slot_value(job, Anum_job_queue_id));
	lookup->is_own_job = slot_inserted_by_my_xact(job);
	return true;
}

/*
 * Returns the lock that marks a transaction as having named a job in this queue. It is only ever
 * taken in share mode, so nobody waits for it.
 */
static LOCKTAG
reference_lock_tag(int32 queue_id)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, installation_table_oid(TABLE_OUTCOME), (Oid) queue_id, 0);
	return tag;
}

/* Returns true if another open or prepared transaction has named a job in this queue. */
bool
outcome_has_uncommitted_dependents(int32 queue_id)
{
	LOCKTAG tag = reference_lock_tag(queue_id);
	int holders;

	pfree(GetLockConflicts(&tag, ExclusiveLock, &holders));
	return holders > 0;
}

/* Notes that this transaction has named a job, and needs its outcome to be known at the commit. */
void
outcome_record_reference(int64 job_id, int32 queue_id)
{
	LOCKTAG tag = reference_lock_tag(queue_id);
	ReferencedJob *job = deferred_list_append(&referenced_jobs);

	Assert(xact_uses_jobq);

	*job = (ReferencedJob){
		.subid = GetCurrentSubTransactionId(), .id = job_id, .referenced_at = clock_now()};
	(void) LockAcquire(&tag, ShareLock, false, false);
}

/*
 * Returns true if it is certain what has become of a job, and keeps its outcome anew if necessary.
 * A death that is only kept may be this transaction's own copy. After a long time, the job may
 * have been redriven since, and its end forgotten.
 */
static bool
outcome_is_still_known(OutcomeLookup *lookup, int64 job_id, bool is_stale)
{
	Snapshot snapshot = store_get_snapshot();
	bool known = outcome_find(lookup, snapshot, job_id);

	store_release_snapshot(snapshot);
	CommandCounterIncrement();
	if (is_stale && lookup->outcome == OUTCOME_DEAD &&
		lookup->finished_lookup.outcome != OUTCOME_DEAD)
		known = false;
	return known || !is_stale || dependency_find_finish_action(job_id) != NULL;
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
outcome_renew_referenced(bool prepare)
{
	OutcomeLookup lookup = {.force_copy = prepare};
	TimestampTz now = clock_now();

	for (int i = 0; i < referenced_jobs.nitems; i++)
	{
		ReferencedJob *job = (ReferencedJob *) referenced_jobs.items + i;
		bool is_stale = job->referenced_at < now - OUTCOME_RETENTION_USECS / 2;

		CHECK_FOR_INTERRUPTS();
		if ((is_stale || prepare) && !outcome_is_still_known(&lookup, job->id, is_stale))
			ereport(ERROR,
					(errcode(ERRCODE_UNDEFINED_OBJECT),
					 errmsg("could not determine whether job " INT64_FORMAT " completed", job->id),
					 errdetail("This transaction added a dependency on the job, which has "
							   "since been deleted or passed its retention period."),
					 errhint("Commit within 30 minutes, or increase keep_completed.")));
		if (prepare && lookup.outcome == OUTCOME_DEAD)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot PREPARE a transaction that has awaited a dead job"),
							errdetail("Job " INT64_FORMAT " can still be redriven.", job->id),
							errhint("Use a regular COMMIT instead of two-phase commit.")));
	}
	outcome_lookup_close(&lookup);
}

void
outcome_lookup_close(OutcomeLookup *lookup)
{
	store_finished_close(&lookup->finished_lookup);
	store_close(lookup->outcome_table);
	store_close(lookup->job_table);
}
