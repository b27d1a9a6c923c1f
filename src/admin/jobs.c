/*-------------------------------------------------------------------------
 *
 * jobs.c
 *		cancel, alter_job, run_now and delete_jobs: managing jobs by ID.
 *
 * A transaction gains exclusive control of a waiting job by deleting its ticket. If another
 * transaction has the ticket locked, run_now skips the job, while the other functions wait and then
 * repeat the lookup. This guarantees that a job reported as cancelled never starts.
 *
 * To avoid deadlocks, delete_jobs processes jobs in the order given by sort_jobs_in_lock_order().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "admin/jobs.h"
#include "admin/redrive.h"
#include "admin/purge_queue.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/counters.h"
#include "base/limits.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/cancel.h"
#include "jobs/claims/late_completion.h"
#include "jobs/event_buffer.h"
#include "jobs/job_command.h"
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "jobs/unique_key.h"
#include "jobs/waiting_job.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_finished.h"
#include "store/store_job.h"
#include "store/store_lease.h"
#include "transaction/xact.h"

/* Per-call working state. Tables are opened on first use and closed by job_admin_end(). */
typedef struct JobAdminState
{
	JobTables tables;
	StoreTable *lease_table;
	FinishedJobLookup finished;
	TupleTableSlot *job_slot; /* the job's row */
	QueueInfo *queue;
	WaitingJobLocation location; /* job's location before we removed it from the queue */
	Lease lease_row;             /* the job's lease, if it is active */
	int lease_index;             /* the job's index within lease_row */
	bool allow_own_jobs;         /* may producers modify jobs that they enqueued? */
} JobAdminState;

/* Result of acquire_live_job(). */
typedef enum LiveJobStatus
{
	LIVE_JOB_WAITING,  /* we removed the job from its queue; see location */
	LIVE_JOB_ACTIVE,   /* see lease_row and lease_index */
	LIVE_JOB_NOT_FOUND /* no such live job, or not visible to this user */
} LiveJobStatus;

static void
job_admin_begin(JobAdminState *admin, bool allow_own_jobs)
{
	memset(admin, 0, sizeof(*admin));
	admin->allow_own_jobs = allow_own_jobs;
	transition_begin(&admin->tables);
	admin->job_slot = store_create_slot(admin->tables.job);
}

static void
job_admin_end(JobAdminState *admin)
{
	transition_end(&admin->tables); /* must come first, as it may read job_slot */
	ExecDropSingleTupleTableSlot(admin->job_slot);
	store_close(admin->lease_table);
	store_finished_close(&admin->finished);
}

/* Fetch a live job's row and look up its queue. Returns false if there is no such job. */
static bool
read_job(JobAdminState *admin, Snapshot snapshot, int64 id)
{
	if (!store_job_fetch(admin->tables.job, snapshot, id, NULL, admin->job_slot))
		return false;
	admin->queue = queue_by_id(DatumGetInt32(slot_value(admin->job_slot, Anum_job_queue_id)));
	return admin->queue != NULL;
}

/* Apply privileges_may_change_job() to the job fetched by read_job(). */
static bool
can_modify_job(const JobAdminState *admin)
{
	return privileges_may_change_job(
		admin->queue, DatumGetInt64(slot_value(admin->job_slot, Anum_job_id)),
		slot_text(admin->job_slot, Anum_job_enqueued_by), admin->allow_own_jobs);
}

/*
 * Look up a live job that the current user may modify. If the job is waiting, remove it from its
 * queue, first waiting for any transaction that has it locked.
 */
static LiveJobStatus
acquire_live_job(JobAdminState *admin, int64 id)
{
	JobRemoveResult result = JOB_REMOVE_BUSY;

	while (result == JOB_REMOVE_BUSY)
	{
		Snapshot snapshot = store_get_snapshot();

		CHECK_FOR_INTERRUPTS();
		if (!read_job(admin, snapshot, id) || !can_modify_job(admin))
		{
			store_release_snapshot(snapshot);
			return LIVE_JOB_NOT_FOUND;
		}
		result = waiting_job_remove(&admin->tables, admin->queue, admin->job_slot, snapshot, true,
									&admin->location);
		if (result == JOB_REMOVE_NOT_WAITING &&
			!store_lease_find_by_job(store_ensure_open(&admin->lease_table, TABLE_LEASE), snapshot,
									 admin->job_slot, &admin->lease_row, &admin->lease_index))
			store_report_corrupt_job(id, "has neither a ticket nor a lease");
		store_release_snapshot(snapshot);
	}
	return result == JOB_REMOVE_NOT_WAITING ? LIVE_JOB_ACTIVE : LIVE_JOB_WAITING;
}

typedef enum FinishedLookupResult
{
	FINISHED_JOB_FOUND,
	FINISHED_JOB_NOT_FOUND,
	FINISHED_JOB_RECHECK /* job is live or was concurrently changed; retry */
} FinishedLookupResult;

/* Delete a finished job's row. Returns false if the job was concurrently deleted or redriven. */
static bool
delete_finished_job(JobAdminState *admin, int64 id)
{
	FinishedJobLookup *job = &admin->finished;
	bool dead = job->outcome == OUTCOME_DEAD;
	StoreTable *table = store_ensure_open(
		dead ? &admin->tables.dead_letter : &admin->tables.history[job->found_in - TABLE_HISTORY],
		job->found_in);
	QueueInfo *queue = queue_by_id(job->queue_id);
	ItemPointerData tid = job->row->tts_tid;

	if (store_delete(table, &tid, true) != TM_Ok)
		return false;
	erase_add_job(id);
	if (!dead)
		outcome_save_before_delete(job->row);
	else if (queue)
		purge_finish_dead_job(&admin->tables, queue, job->row);
	return true;
}

/*
 * Cancel a finished job if it is dead, by setting its "outdated" flag. Returns false if the job was
 * concurrently modified.
 */
static bool
cancel_if_dead(JobAdminState *admin, int64 id)
{
	if (admin->finished.outcome != OUTCOME_DEAD)
		return true;
	if (!cancel_dead_job(store_ensure_open(&admin->tables.dead_letter, TABLE_DEAD_LETTER),
						 queue_by_id(admin->finished.queue_id), admin->finished.row))
		return false;
	outcome_record_dismissal(admin->finished.row);
	return true;
}

/*
 * Look up a finished job and invoke the callback on it, if one is given. See
 * privileges_may_change_job() for jobs that the current user may not modify.
 */
static FinishedLookupResult
find_finished_job(JobAdminState *admin, int64 id, bool (*callback)(JobAdminState *w, int64 id))
{
	Snapshot snapshot = store_get_snapshot();
	FinishedLookupResult result = FINISHED_JOB_NOT_FOUND;

	/* Use one snapshot for all tables, since a concurrent redrive moves the job between them. */
	if (read_job(admin, snapshot, id))
	{
		if (can_modify_job(admin))
			result = FINISHED_JOB_RECHECK;
	}
	else if (store_finished_find(&admin->finished, snapshot, id) != OUTCOME_NONE &&
			 privileges_may_change_job(queue_by_id(admin->finished.queue_id), id,
									   admin->finished.enqueued_by, admin->allow_own_jobs))
		result = !callback || callback(admin, id) ? FINISHED_JOB_FOUND : FINISHED_JOB_RECHECK;
	store_release_snapshot(snapshot);
	return result;
}

/* Cancel the waiting job that acquire_live_job() has removed from its queue. */
static void
cancel_waiting_job(JobAdminState *admin)
{
	JobAttempt attempt = {.number = admin->location.attempt};

	(void) transition_finish(&admin->tables, admin->queue, admin->job_slot, OUTCOME_CANCELLED,
							 &attempt);
}

/*
 * Cancel a queue's waiting jobs, leaving alone any that start in the meantime. The current user
 * must manage the queue. Requires xact_call_begin().
 */
void
jobs_cancel_waiting(const QueueInfo *queue)
{
	static SpiStatement query = {.sql = "SELECT job_id FROM jobq.jobs WHERE queue = $1 AND state IN"
										" ('ready', 'delayed', 'pending', 'suspended') ORDER BY 1",
								 .expected = SPI_OK_SELECT,
								 .nargs = 1,
								 .argtypes = {TEXTOID}};
	Datum name = CStringGetTextDatum(queue->name);
	JobAdminState admin;
	SpiScope scope;
	int64 *ids;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&query, &name, NULL);
	ids = MemoryContextAlloc(scope.caller_context, n * sizeof(int64));
	for (uint64 i = 0; i < n; i++)
		ids[i] = spi_int64(i, 1);
	spi_end(&scope);
	job_admin_begin(&admin, false);
	for (uint64 i = 0; i < n; i++)
		if (acquire_live_job(&admin, ids[i]) == LIVE_JOB_WAITING)
			cancel_waiting_job(&admin);
	job_admin_end(&admin);
}

/*
 * cancel(job_id): cancel a waiting job, or ask the worker running an active job to stop. A dead job
 * is marked outdated. We wait for any transaction that has the job locked. The job's batch members
 * or children are cancelled at commit, even if the job itself has already finished.
 *
 * Returns 'cancelled' if the job was waiting and will now never start, 'active' if it is running,
 * 'finished' if it has finished or is dead, and otherwise 'not_found'. A null ID also yields
 * 'not_found', since jobq.find_job() returns null when there is no match.
 */
PG_FUNCTION_INFO_V1(jobq_cancel);
Datum
jobq_cancel(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("cancel", CALL_WRITES);
	int64 id;
	const char *status = NULL;
	JobAdminState admin;

	if (PG_ARGISNULL(0))
		PG_RETURN_TEXT_P(cstring_to_text("not_found"));
	id = PG_GETARG_INT64(0);
	xact_call_begin(db);
	job_admin_begin(&admin, true);
	while (status == NULL)
	{
		FinishedLookupResult finished;

		switch (acquire_live_job(&admin, id))
		{
			case LIVE_JOB_WAITING:
				cancel_waiting_job(&admin);
				status = "cancelled";
				break;
			case LIVE_JOB_ACTIVE:
				if (cancel_active_job(&admin.tables, admin.lease_table, &admin.lease_row,
									  admin.lease_index, admin.job_slot, true))
					status = "active";
				break;
			case LIVE_JOB_NOT_FOUND:
				finished = find_finished_job(&admin, id, cancel_if_dead);
				if (finished == FINISHED_JOB_FOUND)
					dependency_cancel_members(id, false);
				if (finished != FINISHED_JOB_RECHECK)
					status = finished == FINISHED_JOB_FOUND ? "finished" : "not_found";
				break;
		}
	}
	job_admin_end(&admin);
	xact_call_end(false);
	PG_RETURN_TEXT_P(cstring_to_text(status));
}

/*
 * Report why a job that isn't waiting cannot be altered, by raising 55000, 42501 or 42704. Jobs
 * that are hidden from the current user get 42704, as if they didn't exist.
 *
 * If the job has become live again since the caller's lookup, return normally so that the caller
 * can retry.
 */
static void
report_cannot_alter_job(JobAdminState *admin, int64 id, LiveJobStatus state)
{
	FinishedLookupResult finished;

	if (state == LIVE_JOB_ACTIVE)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot modify job " INT64_FORMAT " in queue \"%s\" while it is "
							   "active",
							   id, admin->queue->name),
						errhint("Wait for the job to finish, or cancel it with jobq.cancel().")));
	finished = find_finished_job(admin, id, NULL);
	if (finished == FINISHED_JOB_RECHECK)
		return;
	if (finished == FINISHED_JOB_FOUND)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("job " INT64_FORMAT " has already finished", id),
						errhint("Use jobq.rerun() to enqueue a copy of it.")));
	ereport(ERROR,
			(errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("job " INT64_FORMAT " does not exist", id),
			 errhint("Check the job ID. Finished jobs are deleted after the queue's "
					 "keep_completed period.")));
}

/* Was the job pending when we removed it from its queue? */
static bool
is_pending(const JobAdminState *admin)
{
	return TIMESTAMP_IS_NOEND(admin->location.visible_at);
}

/* Changes requested by alter_job(). NULL fields are left unchanged. */
typedef struct JobChanges
{
	const int32 *priority;
	const int32 *max_attempts;
	const Jsonb *payload;
	const TimestampTz *run_at;
} JobChanges;

/*
 * Apply the changes to the row of a job that we have removed from its queue. Only pending jobs
 * store run_at in the job row, so there may be nothing to do. Returns a slot containing the current
 * row, valid until the next call.
 */
static TupleTableSlot *
update_job_row(JobAdminState *admin, const JobChanges *change)
{
	StoreTable *table = admin->tables.job;
	TupleTableSlot *slot;

	if (!change->priority && !change->max_attempts && !change->payload && !is_pending(admin))
		return admin->job_slot;
	if (!store_delete_latest(table, admin->job_slot))
		store_report_corrupt_job(DatumGetInt64(slot_value(admin->job_slot, Anum_job_id)),
								 "was deleted, but its ticket still exists");
	slot = store_copy_to_insert_slot(table, admin->job_slot, Natts_job);
	if (change->priority)
		slot_set(slot, Anum_job_priority, Int16GetDatum((int16) *change->priority));
	if (change->max_attempts)
		slot_set(slot, Anum_job_max_attempts, Int32GetDatum(*change->max_attempts));
	if (change->payload)
		store_job_set_payload(slot, JsonbPGetDatum(change->payload), 0);
	if (change->run_at && is_pending(admin))
		slot_set(slot, Anum_job_run_at, TimestampTzGetDatum(*change->run_at));
	store_insert(table, &slot, 1);
	return slot;
}

/* Raise 42501, 55000 or JQ004 unless the current user can give this payload to a job. */
static void
check_new_payload(QueueInfo *queue, TupleTableSlot *job, int headers_column, const Jsonb *payload)
{
	NullableDatum headers;

	headers.value = slot_datum(job, headers_column, &headers.isnull);
	privileges_require_command_role(queue, "change a payload");
	job_command_check_new_payload(queue, headers);
	queue_check_json(queue, payload, "payload");
}

/*
 * Apply the changes to a dead letter, waiting for its row lock if necessary. Returns false if there
 * is no such dead letter, or if the current user does not manage its queue. Raises 55000 if the
 * changes include run_at.
 */
static bool
alter_dead_job(JobAdminState *admin, int64 id, const JobChanges *change)
{
	StoreTable *table = store_ensure_open(&admin->tables.dead_letter, TABLE_DEAD_LETTER);
	TupleTableSlot *row = store_create_slot(table);
	bool found;
	bool changed = false;

	do
	{
		Snapshot snapshot = store_get_snapshot();

		CHECK_FOR_INTERRUPTS();
		found = store_finished_find(&admin->finished, snapshot, id) == OUTCOME_DEAD &&
				privileges_held_on_queue_id(admin->finished.queue_id, PRIVILEGE_MANAGE);
		if (found && store_lock(table, &admin->finished.row->tts_tid, snapshot, row,
								LockTupleNoKeyExclusive, true) == TM_Ok)
		{
			QueueInfo *queue = queue_by_id(admin->finished.queue_id);
			TupleTableSlot *slot = store_copy_to_insert_slot(table, row, Natts_dead_letter);

			if (change->run_at)
				ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
								errmsg("cannot set run_at for job " INT64_FORMAT " because it is "
									   "dead",
									   id),
								errhint("Omit run_at, or first call jobq.redrive() in the same "
										"transaction.")));
			/*
			 * Clear the token, so that a worker still running the old version cannot complete it.
			 */
			slot->tts_isnull[Anum_dead_letter_token - 1] = true;
			if (change->payload && queue)
				check_new_payload(queue, row, Anum_dead_letter_headers, change->payload);
			if (change->priority)
				slot_set(slot, Anum_dead_letter_priority, Int16GetDatum((int16) *change->priority));
			if (change->max_attempts)
				slot_set(slot, Anum_dead_letter_max_attempts, Int32GetDatum(*change->max_attempts));
			if (change->payload)
				slot_set(slot, Anum_dead_letter_payload, JsonbPGetDatum(change->payload));
			changed = store_update(table, &row->tts_tid, slot) == TM_Ok;
		}
		store_release_snapshot(snapshot);
	} while (found && !changed);
	ExecDropSingleTupleTableSlot(row);
	return found;
}

/*
 * Get the job_id argument. A null ID raises 42704 (no such job), because jobq.find_job() returns
 * null when there is no match.
 */
static int64
get_job_id_arg(FunctionCallInfo fcinfo)
{
	if (PG_ARGISNULL(0))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("job_id must not be null"),
				 errhint("If the ID came from jobq.find_job(), no job has that unique key.")));
	return PG_GETARG_INT64(0);
}

/* Raise 22023 if the job's TTL would expire before it starts at run_at. */
static void
check_starts_before_expiry(TupleTableSlot *job, TimestampTz run_at)
{
	bool isnull;
	Datum expires = slot_datum(job, Anum_job_expires, &isnull);

	if (!isnull && run_at >= DatumGetTimestampTz(expires))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job would expire before its start time"),
						errhint("Choose an earlier time, or enqueue a new job.")));
}

/* Apply the changes to a job removed by acquire_live_job(), and put it back in its queue. */
static void
alter_waiting_job(JobAdminState *admin, const JobChanges *change)
{
	WaitingJobLocation *location = &admin->location;
	TupleTableSlot *job;
	int64 delay;

	if (change->payload)
		check_new_payload(admin->queue, admin->job_slot, Anum_job_headers, change->payload);
	if (change->run_at)
		check_starts_before_expiry(admin->job_slot, *change->run_at);
	if (change->run_at && location->suspended)
	{
		/* Setting run_at wakes a suspended job, even one that is waiting in await(). */
		ereport(NOTICE,
				(errmsg("changing run_at does not cancel a suspended job's wait"),
				 errdetail("The job will run at the new time and then resume waiting."),
				 errhint("If the job is waiting for a signal, send it with jobq.signal().")));
		dependency_stop_waiting(admin->job_slot);
		location->suspended = false;
		location->visible_at = *change->run_at;
	}
	job = update_job_row(admin, change);
	late_completion_revoke_token(admin->job_slot);
	if (!change->run_at || is_pending(admin))
	{
		waiting_job_restore(&admin->tables, admin->queue, job, location);
		return;
	}
	delay = Max(*change->run_at, admin->tables.now) - admin->tables.now;
	if (delay == 0 && (location->in_backlog || location->joins_at_commit))
		waiting_job_make_ready(&admin->tables, admin->queue, job, location);
	else
		transition_to_waiting(&admin->tables, admin->queue, job, location->attempt, *change->run_at,
							  false);
	event_emit_job(admin->queue, EVENT_WAITING, job, location->attempt,
				   delay > 0 ? delay : EVENT_NO_DELAY, NULL);
}

/*
 * alter_job(job_id, payload, priority, run_at, max_attempts): modify a waiting or dead job. Null
 * arguments leave their values unchanged. We wait for any transaction that has the job locked.
 *
 * The job keeps its dependencies and attempt count and, unless run_at is given, its position in the
 * queue. A dead job stays dead, and continues to block its group.
 *
 * With run_at, the job gets a new position when it becomes due. A time in the past means now. A
 * pending job stays pending, and won't start before run_at. A grouped job keeps its position unless
 * run_at is in the future, in which case it rejoins the backlog at that time.
 *
 * Errors: 42704 for an unknown or null ID; 42501 for insufficient privileges; 55000 if the job is
 * active or finished, or if run_at is given for a dead job; 22023 for an invalid argument; JQ004 if
 * the payload is too large.
 */
PG_FUNCTION_INFO_V1(jobq_alter_job);
Datum
jobq_alter_job(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("alter_job", CALL_WRITES);
	int64 id = get_job_id_arg(fcinfo);
	int32 priority = arg_int32_range(fcinfo, 2, "priority", 0, PG_INT16_MIN, PG_INT16_MAX);
	int32 max_attempts = arg_int32_range(fcinfo, 4, "max_attempts", 0, 1, JOBQ_MAX_ATTEMPTS);
	TimestampTz run_at = PG_ARGISNULL(3) ? 0 : arg_run_at(fcinfo, 3, clock_now());
	JobChanges change = {.payload = PG_ARGISNULL(1) ? NULL : PG_GETARG_JSONB_P(1),
						 .priority = PG_ARGISNULL(2) ? NULL : &priority,
						 .max_attempts = PG_ARGISNULL(4) ? NULL : &max_attempts,
						 .run_at = PG_ARGISNULL(3) ? NULL : &run_at};
	LiveJobStatus state;
	JobAdminState admin;

	if (!change.payload && !change.priority && !change.max_attempts && !change.run_at)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("no changes specified for job " INT64_FORMAT, id),
						errhint("Specify at least one of payload, priority, max_attempts, or "
								"run_at.")));
	xact_call_begin(db);
	job_admin_begin(&admin, false);
	while ((state = acquire_live_job(&admin, id)) != LIVE_JOB_WAITING &&
		   (state == LIVE_JOB_ACTIVE || !alter_dead_job(&admin, id, &change)))
		report_cannot_alter_job(&admin, id, state);
	if (state == LIVE_JOB_WAITING)
		alter_waiting_job(&admin, &change);
	job_admin_end(&admin);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * Wake a delayed, suspended or pending job that the caller has removed from its queue using the
 * given snapshot. Returns the status for run_now() to report.
 */
static const char *
wake_job(JobAdminState *admin, Snapshot snapshot, int64 id)
{
	const char *status = admin->location.suspended ? "replayed" : "ok";
	bool blocked_by_key =
		is_pending(admin) &&
		outgoing_job_find_blocker(admin->tables.job, snapshot, admin->queue, admin->job_slot) != 0;

	if (blocked_by_key)
	{
		/*
		 * Dependency rows are normally deleted at commit, but not for a job that stays pending, so
		 * delete them now.
		 */
		dependency_delete_rows(id);
		store_job_set_run_at(admin->tables.job, admin->job_slot, admin->tables.now);
		transition_requeue(&admin->tables, admin->queue, admin->job_slot, admin->location.attempt,
						   DT_NOEND);
		return "pending";
	}
	if (is_pending(admin))
		dependency_stop_waiting(admin->job_slot);
	late_completion_revoke_token(admin->job_slot);
	waiting_job_make_ready(&admin->tables, admin->queue, admin->job_slot, &admin->location);
	event_emit_job(admin->queue, EVENT_WAITING, admin->job_slot, admin->location.attempt,
				   EVENT_NO_DELAY, NULL);
	return status;
}

/*
 * Wake a live job, and return the status for run_now() to report. Returns NULL if the job is not
 * live or is hidden from the current user.
 */
static const char *
run_live_job_now(JobAdminState *admin, int64 id)
{
	Snapshot snapshot = store_get_snapshot();
	const char *status = NULL;

	if (read_job(admin, snapshot, id) && can_modify_job(admin))
	{
		switch (waiting_job_remove_delayed(&admin->tables, admin->queue, admin->job_slot, snapshot,
										   false, &admin->location))
		{
			case JOB_REMOVE_OK:
				status = wake_job(admin, snapshot, id);
				break;
			case JOB_REMOVE_BUSY:
				status = "locked";
				break;
			case JOB_REMOVE_NOT_WAITING:
				status = store_lease_find_by_job(
							 store_ensure_open(&admin->lease_table, TABLE_LEASE), snapshot,
							 admin->job_slot, &admin->lease_row, &admin->lease_index)
							 ? "active"
							 : "ready";
				break;
		}
	}
	store_release_snapshot(snapshot);
	return status;
}

/*
 * Like run_live_job_now(), but for a job in any state. Returns NULL for a dead job, leaving the
 * caller to redrive it.
 */
static const char *
run_job_now(JobAdminState *admin, int64 id)
{
	const char *status;

	while ((status = run_live_job_now(admin, id)) == NULL)
	{
		FinishedLookupResult finished = find_finished_job(admin, id, NULL);

		if (finished == FINISHED_JOB_NOT_FOUND)
			return "not_found";
		if (finished == FINISHED_JOB_FOUND)
			return admin->finished.outcome == OUTCOME_DEAD ? NULL : "finished";
	}
	return status;
}

/* Delete a waiting, finished or dead job. Returns the status for delete_jobs() to report. */
static const char *
delete_job(JobAdminState *admin, int64 id)
{
	for (;;)
	{
		FinishedLookupResult finished;

		switch (acquire_live_job(admin, id))
		{
			case LIVE_JOB_WAITING:
				return transition_delete(&admin->tables, admin->queue, admin->job_slot)
						   ? "ok"
						   : "not_found";
			case LIVE_JOB_ACTIVE:
				return "active";
			case LIVE_JOB_NOT_FOUND:
				finished = find_finished_job(admin, id, delete_finished_job);
				if (finished != FINISHED_JOB_RECHECK)
					return finished == FINISHED_JOB_FOUND ? "ok" : "not_found";
				break;
		}
	}
}

/* Sort job IDs into lock order, to avoid deadlocks. The jobs may be in any state. */
static void
sort_in_lock_order(JobAdminState *admin, int64 *ids, int n)
{
	JobToLock *jobs = MemoryContextAllocHuge(CurrentMemoryContext, n * sizeof(JobToLock));
	Snapshot snapshot = store_get_snapshot();

	for (int i = 0; i < n; i++)
	{
		text *key = NULL;

		CHECK_FOR_INTERRUPTS();
		jobs[i] = (JobToLock) {.id = ids[i]};
		if (read_job(admin, snapshot, ids[i]))
		{
			jobs[i].queue_id = DatumGetInt32(slot_value(admin->job_slot, Anum_job_queue_id));
			key = slot_text(admin->job_slot, Anum_job_unique_key);
		}
		else if (store_finished_find(&admin->finished, snapshot, ids[i]) != OUTCOME_NONE)
		{
			jobs[i].queue_id = admin->finished.queue_id;
			key = slot_text(admin->finished.row, admin->finished.outcome == OUTCOME_DEAD
													 ? Anum_dead_letter_unique_key
													 : Anum_history_unique_key);
		}
		if (key)
			jobs[i].key = DatumGetTextPCopy(PointerGetDatum(key));
	}
	store_release_snapshot(snapshot);
	sort_jobs_in_lock_order(jobs, n);
	for (int i = 0; i < n; i++)
		ids[i] = jobs[i].id;
	pfree(jobs);
}

/* The status to report for one job. */
typedef struct JobStatusEntry
{
	int64 id;
	const char *status;
} JobStatusEntry;

static int
compare_status_entries(const void *a, const void *b)
{
	int64 x = ((const JobStatusEntry *) a)->id;
	int64 y = ((const JobStatusEntry *) b)->id;

	return (x > y) - (x < y);
}

/*
 * Emit a (job_id, status) result row for each element of the job_ids argument. ids and statuses are
 * parallel arrays of length n, in any order. Null elements are reported as not_found.
 */
static Datum
emit_status_rows(FunctionCallInfo fcinfo, const int64 *ids, const char **statuses, int n)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	JobStatusEntry *entries = palloc(n * sizeof(JobStatusEntry));
	int ninputs;
	int64 *input_ids = arg_int64_array(fcinfo, 0, "job_ids", PG_INT64_MIN, &ninputs);

	for (int i = 0; i < n; i++)
		entries[i] = (JobStatusEntry) {ids[i], statuses[i]};
	qsort(entries, n, sizeof(JobStatusEntry), compare_status_entries);
	result_set_init(fcinfo);
	for (int i = 0; i < ninputs; i++)
	{
		JobStatusEntry key = {.id = input_ids[i]};
		const JobStatusEntry *entry =
			bsearch(&key, entries, n, sizeof(JobStatusEntry), compare_status_entries);
		text *status = cstring_to_text(entry ? entry->status : "not_found");
		Datum values[2] = {Int64GetDatum(input_ids[i]), PointerGetDatum(status)};
		bool nulls[2] = {entry == NULL, false};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
		pfree(status);
	}
	return (Datum) 0;
}

/*
 * run_now(job_ids): make delayed, suspended and pending jobs ready, and redrive dead ones.
 *
 * Returns one row per ID. The status is 'ok' on success. It is 'replayed' or 'pending' if the job
 * still has something to wait for. Any other status gives the reason the job was skipped: 'ready',
 * 'active', 'finished', 'locked', 'key_taken' or 'not_found'.
 */
PG_FUNCTION_INFO_V1(jobq_run_now);
Datum
jobq_run_now(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("run_now", CALL_WRITES);
	int n;
	int64 *ids = arg_sorted_unique_ids(fcinfo, 0, "job_ids", &n);
	const char **statuses = palloc(n * sizeof(char *));
	JobAdminState admin;

	xact_call_begin(db);
	job_admin_begin(&admin, false);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		statuses[i] = run_job_now(&admin, ids[i]);
	}
	job_admin_end(&admin);
	redrive_jobs(ids, statuses, n);
	xact_call_end(false);
	return emit_status_rows(fcinfo, ids, statuses, n);
}

/*
 * delete_jobs(job_ids): delete waiting, finished and dead jobs. Blocks if another transaction has
 * one of them locked. Returns one row per ID, with status 'ok', 'active' or 'not_found'.
 */
PG_FUNCTION_INFO_V1(jobq_delete_jobs);
Datum
jobq_delete_jobs(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("delete_jobs", CALL_WRITES);
	int n;
	int64 *ids = arg_sorted_unique_ids(fcinfo, 0, "job_ids", &n);
	const char **statuses = palloc(n * sizeof(char *));
	JobAdminState admin;

	xact_call_begin(db);
	job_admin_begin(&admin, false);
	if (n > 1)
		sort_in_lock_order(&admin, ids, n);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		statuses[i] = delete_job(&admin, ids[i]);
	}
	job_admin_end(&admin);
	erase_flush_jobs();
	xact_call_end(false);
	return emit_status_rows(fcinfo, ids, statuses, n);
}
