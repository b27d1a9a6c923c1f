/*-------------------------------------------------------------------------
 *
 * outcome.c
 *		Records job outcomes for dependent jobs and schedules.
 *
 * History and dead letters expire regardless of whether a job still has dependents, so we also save
 * an outcome in jobq_internal.outcome when:
 *
 * - a batch member or a previously dead job finishes
 * - any other job finishes and, at commit, is referenced or may have uncommitted dependents
 * - a job that may have uncommitted dependents is deleted from the history
 * - an already finished job is referenced in "after" or await()
 * - a dead job is redriven or completed, and a dependent or cancellation might miss the failure
 * - a job finishes without leaving history and, at commit, wait_job() may be waiting for it
 * - the transaction that finished a job is prepared, or commits much later
 *
 * All of these only insert rows, so they never block each other. The scheduler deletes the rows
 * once jobq_internal.member no longer references the job (delete_expired_rows.c). It can't see
 * uncommitted references, so a long transaction rechecks its referenced jobs before committing.
 * While a commit is hung, and for an hour afterward, the scheduler deletes neither outcomes nor
 * history.
 *
 * Finishing a scheduled job also writes a row, which avoids locking the schedule. The row is kept
 * for as long as schedule_run references the job. Scheduled jobs are recognized by their
 * scheduled_at header. A producer can set that header too, but no run will reference its job. The
 * row omits the result and negates the job ID, so that dependents cannot use it to find the job
 * after the job's retention period has expired.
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
#include "shmem/retention_hold.h"
#include "store/ids_and_tokens.h"
#include "store/store_dependency.h"
#include "store/store_entry_scan.h"
#include "store/store_lease_lock.h"
#include "transaction/scheduler_request.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/* Another transaction's job that we have referenced in "after" or await() */
typedef struct ReferencedJob
{
	SubTransactionId subid;
	int64 id;
	TimestampTz referenced_at;
} ReferencedJob;

DeferredList referenced_jobs = {NULL, sizeof(ReferencedJob), 0, 0};

/*
 * Return the time at which the scheduler should check whether a new outcome or member row can be
 * deleted, and schedule the given cleanup task for that time.
 */
TimestampTz
outcome_schedule_cleanup(TaskId task)
{
	TimestampTz at = clock_now() + OUTCOME_RETENTION_USECS;

	Assert(xact_uses_jobq);

	scheduler_request_task(task, at);
	return at;
}

/*
 * If a commit has hung, return the time until which all outcomes must be retained. If none has, the
 * result is in the past.
 *
 * There are two reasons to retain them. First, jobs finished by the hung transaction still looked
 * live, so other transactions may have added dependencies on them. Second, the hung transaction may
 * have added dependencies of its own, which the scheduler couldn't see.
 */
TimestampTz
outcome_retain_until(DbSlot *db)
{
	return retention_hold_last_needed(db) + OUTCOME_RETENTION_USECS;
}

/* Insert an outcome row, and start its retention period. If *table is NULL, open the table. */
static void
insert_outcome_row(StoreTable **table, OutcomeRow row)
{
	row.check_at = outcome_schedule_cleanup(TASK_DELETE_UNUSED_OUTCOMES);
	store_outcome_insert(store_ensure_open(table, TABLE_OUTCOME), &row);
}

/* Like insert_outcome_row(), but opens and closes the table itself. */
static void
save_outcome_row(OutcomeRow row)
{
	StoreTable *table = NULL;

	insert_outcome_row(&table, row);
	store_close(table);
}

/* Build a minimal outcome row from a DEP_ACTION_JOB_FINISHED action. */
static OutcomeRow
outcome_from_action(const DependencyAction *action)
{
	return (OutcomeRow) {.job_id = action->job_id,
						 .ended = clock_now(),
						 .queue_id = action->queue_id,
						 .outcome = action->outcome};
}

/* Build an outcome row from a dead letter. */
static OutcomeRow
outcome_from_dead_letter(TupleTableSlot *dead)
{
	return (OutcomeRow) {.job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id)),
						 .ended = DatumGetTimestampTz(slot_value(dead, Anum_dead_letter_died)),
						 .queue_id = DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)),
						 .outcome = OUTCOME_DEAD,
						 .enqueued_by = slot_text(dead, Anum_dead_letter_enqueued_by),
						 .name = slot_text(dead, Anum_dead_letter_name),
						 .error = slot_text(dead, Anum_dead_letter_last_error)};
}

/* Save a job's outcome immediately, whether or not it has dependents. */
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

/* Copy a job's result and error into its action, in case we need to save them at commit. */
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

/* If the job's headers show that a schedule enqueued it, save its outcome for that schedule run. */
static void
save_schedule_run_outcome(TupleTableSlot *job, int headers_column, OutcomeRow row)
{
	if (!job_has_header(job, headers_column, "scheduled_at"))
		return;
	row.job_id = -row.job_id;
	row.ended = clock_now();
	save_outcome_row(row);
}

/*
 * Called when a user cancels or deletes a dead job. If a schedule enqueued the job, record the
 * removal in an outcome row for that schedule run.
 */
void
outcome_record_dismissal(TupleTableSlot *dead)
{
	bool never_started;
	Datum started = slot_datum(dead, Anum_dead_letter_started, &never_started);

	save_schedule_run_outcome(
		dead, Anum_dead_letter_headers,
		(OutcomeRow) {.job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id)),
					  .queue_id = DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)),
					  .outcome = OUTCOME_DEAD,
					  .error = slot_text(dead, Anum_dead_letter_last_error),
					  .revived = 1,
					  .started = never_started ? 0 : DatumGetTimestampTz(started),
					  .stopped = DatumGetTimestampTz(slot_value(dead, Anum_dead_letter_died))});
}

/*
 * Record a finished job's outcome for its dependents and its schedule. started is when its last
 * attempt began, or 0 if it wasn't running. result and error may be NULL.
 */
void
outcome_record_finished_job(QueueInfo *queue, TupleTableSlot *job, TimestampTz started,
							TimestampTz now, JobOutcome outcome, const Jsonb *result,
							const text *error)
{
	DependencyAction *action =
		dependency_record_finished(queue, DatumGetInt64(slot_value(job, Anum_job_id)), outcome);
	bool no_batch;

	(void) slot_datum(job, Anum_job_batch, &no_batch);
	action->no_history = queue->keep_completed == 0 && outcome <= OUTCOME_EXPIRED;
	/* A dead letter can be deleted at any time, without leaving a history row. */
	action->short_retention =
		queue->keep_completed < OUTCOME_RETENTION_USECS || outcome == OUTCOME_DEAD;
	action->finished_at = now;
	save_schedule_run_outcome(job, Anum_job_headers,
							  (OutcomeRow) {.job_id = action->job_id,
											.queue_id = queue->id,
											.outcome = outcome,
											.error = error,
											.started = started,
											.stopped = now});
	/*
	 * Always save a batch member's outcome. Also save the outcome if the job was previously dead,
	 * because an older outcome row may still show the job as dead.
	 */
	if (!no_batch || slot_bool(job, Anum_job_was_dead))
		save_outcome_now(action, job, result, error);
	else if (result || outcome == OUTCOME_DEAD || action->no_history)
		copy_result_to_action(action, job, result, error);
}

/* Like outcome_record_finished_job(), but for a deleted job whose row isn't available. */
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

/*
 * A worker has reported an error after its job was marked dead. Save the job's outcome again, with
 * that error.
 */
void
outcome_update_error(TupleTableSlot *dead, const text *error)
{
	OutcomeRow row = outcome_from_dead_letter(dead);

	row.error = error;
	row.ended = clock_now(); /* readers use the row with the latest time */
	save_outcome_row(row);
}

/*
 * Save the outcome from a DEP_ACTION_JOB_FINISHED action, unless it has already been saved. If
 * *table is NULL, open the table.
 */
void
outcome_save(StoreTable **table, const DependencyAction *action)
{
	if (!action->outcome_saved)
		insert_outcome_row(table, action->outcome_row ? *action->outcome_row
													  : outcome_from_action(action));
}

/*
 * Return true if our transaction might commit long after this job finished. That matters because
 * history and outcome retention are measured from the finish time. A deleted job counts only if it
 * was a batch member or may have been dead, since it needs no outcome row otherwise.
 */
static bool
becomes_visible_late(const DependencyAction *action, bool prepare, TimestampTz now)
{
	return action->kind == DEP_ACTION_JOB_FINISHED &&
		   (action->outcome != OUTCOME_DELETED || action->outcome_saved) &&
		   (prepare || action->finished_at < now - OUTCOME_RETENTION_USECS / 4);
}

/*
 * Save a job's outcome when our transaction might commit long after the job finished. We ask the
 * scheduler to check the row as soon as it is visible. The row's retention period then starts with
 * that check, however late we commit (see delete_expired_rows.c).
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
 * Before commit or PREPARE, save outcomes that could otherwise be lost. There are two cases.
 *
 * If we might commit long after a job finished, we save its outcome because other transactions can
 * add dependencies on the job until we commit.
 *
 * If a job leaves no history, we save its outcome if wait_job() may be waiting for it. A wait_job()
 * call that starts after this point is treated as starting after the job finished.
 *
 * We also register the commit, so that outcome_retain_until() will notice if it hangs.
 */
void
outcome_precommit(bool prepare)
{
	StoreTable *table = NULL;
	TimestampTz now;

	if (dependency_actions.nitems == 0 && referenced_jobs.nitems == 0)
		return;
	now = clock_now();
	retention_hold_register_commit(xact_get_db_slot(), now);
	for (int i = 0; i < dependency_actions.nitems; i++)
	{
		DependencyAction *action = DEPENDENCY_ACTION(i);
		bool late = becomes_visible_late(action, prepare, now);

		if (late || (action->no_history && wake_job_has_waiters(action->job_id)))
		{
			Snapshot snapshot = store_get_snapshot(); /* needed for TOAST access */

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

/* Return true if any dependency row that refers to this job has no outcome recorded yet. */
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

/*
 * Return true if the scheduler might still be cancelling some job's members. Any row in
 * jobq_internal.unresolved could lead to a cancellation, so we just check whether the table has
 * rows.
 */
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
 * Record that a dead job is being revived, that is, redriven or completed late.
 *
 * The scheduler may not have processed all dependents and cancellations yet. They must still see
 * the job as dead, so we save that outcome. Dependents in other open transactions need it too,
 * since they might commit before we do. We store a newly allocated ID with the outcome. IDs only
 * increase, so comparing against that ID shows whether a dependent or cancellation came before the
 * revival.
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
 * At pre-commit, check whether job_id was dead and another transaction has since redriven or
 * completed it. If so, make the dependents that we added ignore that failure. Our dependents have
 * IDs >= from_job.
 *
 * Other transactions can't see these dependents until we commit, so an earlier failure must not
 * affect them (rule 2 of the specification). We advance the "since" column of their dependency
 * rows, so that they count as having been added after the job stopped being dead.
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

/* Build an outcome row from a history row. */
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
 * Save a job's outcome, if necessary, before its history row is deleted. An open transaction may
 * have added a dependency on the job while it was live, and the history row may be the only record
 * of how the job finished.
 *
 * If we finished the job ourselves, other transactions can still add dependencies on it until we
 * commit. In that case, set a flag so that we check again at pre-commit.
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

/* Subroutine for outcome_find() that handles jobs that are no longer live. */
static bool
find_final_outcome(OutcomeLookup *lookup, Snapshot snapshot, int64 job_id)
{
	OutcomeRow row = {0};
	bool is_saved = store_outcome_find(snapshot, job_id, &row);
	/*
	 * Reuse an existing outcome row only if it will be retained long enough. Our transaction may
	 * stay open for another 30 minutes without rechecking the row. We also allow extra time for a
	 * commit that is slow, but not slow enough to be detected as hung.
	 */
	bool copy = !is_saved || lookup->force_outcome_copy ||
				row.check_at < clock_now() + OUTCOME_RETENTION_USECS * 3 / 4;

	if (store_finished_find(&lookup->finished_lookup, snapshot, job_id) != OUTCOME_NONE)
	{
		OutcomeRow last = lookup->finished_lookup.outcome == OUTCOME_DEAD
							  ? outcome_from_dead_letter(lookup->finished_lookup.row)
							  : outcome_from_history(lookup->finished_lookup.row);

		copy |= last.outcome != row.outcome;
		/* A concurrent transaction that is deleting the job may have erased the saved result. */
		if (is_saved &&
			!store_can_lock(lookup->finished_lookup.open_tables[lookup->finished_lookup.found_in],
							&lookup->finished_lookup.row->tts_tid, LEASE_KEY_SHARE))
		{
			copy = true;
			last.ended = Max(last.ended, row.ended); /* readers use the row with the latest time */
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
 * Look up a dependency's state, and fill in the result fields of *lookup. If the job has finished,
 * ensure that its outcome is retained long enough for the caller to commit a jobq_internal.member
 * row. Returns false if there is no trace of the job.
 */
bool
outcome_find(OutcomeLookup *lookup, Snapshot snapshot, int64 job_id)
{
	TupleTableSlot *job;

	store_ensure_read_slot(store_ensure_open(&lookup->job_table, TABLE_JOB));
	job = lookup->job_table->read_slot;
	lookup->is_own_job = false;
	lookup->row = (OutcomeRow) {0};
	if (!store_job_fetch(lookup->job_table, snapshot, job_id, NULL, job))
		return find_final_outcome(lookup, snapshot, job_id);
	lookup->outcome = OUTCOME_NONE;
	lookup->queue_id = DatumGetInt32(slot_value(job, Anum_job_queue_id));
	lookup->is_own_job = slot_inserted_by_my_xact(job);
	return true;
}

/*
 * Return the tag for a queue's reference lock. A transaction holds this lock to advertise that it
 * has added a dependency on one of the queue's jobs. The lock is always acquired in share mode, so
 * it never blocks.
 */
static LOCKTAG
reference_lock_tag(int32 queue_id)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, installation_table_oid(TABLE_OUTCOME), (Oid) queue_id, 0);
	return tag;
}

/* Has another open or prepared transaction added a dependency on a job in this queue? */
bool
outcome_has_uncommitted_dependents(int32 queue_id)
{
	LOCKTAG tag = reference_lock_tag(queue_id);
	int holders;

	pfree(GetLockConflicts(&tag, ExclusiveLock, &holders));
	return holders > 0;
}

/*
 * Record that we have added a dependency on a job. The job's outcome must still be available when
 * we commit.
 */
void
outcome_record_reference(int64 job_id, int32 queue_id)
{
	LOCKTAG tag = reference_lock_tag(queue_id);
	ReferencedJob *job = deferred_list_append(&referenced_jobs);

	Assert(xact_uses_jobq);

	*job = (ReferencedJob) {
		.subid = GetCurrentSubTransactionId(), .id = job_id, .referenced_at = clock_now()};
	(void) LockAcquire(&tag, ShareLock, false, false);
}

/*
 * Check that we can still determine the state of a job that we depend on, and save its outcome
 * again if necessary.
 *
 * is_stale means that we added the dependency long ago. In that case, we treat the job as dead only
 * if it still has a dead letter. An outcome row isn't enough: we may have written that row
 * ourselves, and the job may since have been redriven, finished and expired from the history.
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
 * At pre-commit, make sure that the outcomes of our dependencies are still retained. If we added a
 * dependency long ago, the scheduler might be about to delete its outcome, so we save it again. A
 * prepared transaction can stay open indefinitely, so at PREPARE we do this for every dependency.
 *
 * Raises 42704 if an outcome is already gone: the job may have completed, and its dependents would
 * wait forever or miss its result. Raises 0A000 on PREPARE if a referenced job is dead, because it
 * could be redriven, finish and drop out of the history before COMMIT PREPARED.
 */
void
outcome_renew_referenced(bool prepare)
{
	OutcomeLookup lookup = {.force_outcome_copy = prepare};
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
					 errdetail("This transaction added a dependency on the job, but the job has "
							   "since been deleted, or its retention period has expired."),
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
