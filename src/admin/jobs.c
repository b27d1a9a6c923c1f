/*-------------------------------------------------------------------------
 *
 * jobs.c
 *		cancel, alter_job, run_now and delete_jobs: managing jobs by ID.
 *
 * The transaction that deletes the ticket of a waiting job owns the job. If another transaction has
 * locked the ticket, run_now skips the job. The others wait for that transaction, and then search
 * again. So a job that was reported as cancelled never starts.
 *
 * delete_jobs takes jobs in the order of unique_sort_for_locks(), so that calls do not deadlock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "admin/redrive.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/counters.h"
#include "base/limits.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/cancel.h"
#include "jobs/claims/late_completion.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/leaving.h"
#include "jobs/take_waiting.h"
#include "jobs/transition.h"
#include "jobs/unique_key.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "store/store.h"
#include "transaction/xact.h"

/* What a call works with. Tables are opened when they are first needed, until work_end(). */
typedef struct Work
{
	JobTables tables;
	StoreTable *lease;
	EndedSearch ended;
	TupleTableSlot *job; /* the job's row */
	QueueInfo *queue;
	Waited waited;   /* where the job waited, if this transaction has taken it */
	Lease lease_row; /* the lease of the job, if it is active */
	int position;    /* of the job in it */
	bool own;        /* the current user may change the jobs that it has enqueued */
} Work;

/* What find_job() has found. */
typedef enum LiveState
{
	LIVE_WAITING, /* this transaction owns the job now: see waited */
	LIVE_ACTIVE,  /* see lease_row and position */
	LIVE_NONE     /* no live job */
} LiveState;

static void
work_begin(Work *w, bool own)
{
	memset(w, 0, sizeof(*w));
	w->own = own;
	transition_begin(&w->tables);
	w->job = store_read_slot(w->tables.job);
}

static void
work_end(Work *w)
{
	transition_end(&w->tables); /* may still read the job's row */
	ExecDropSingleTupleTableSlot(w->job);
	store_close(w->lease);
	store_ended_close(&w->ended);
}

/* Reads the row of a live job. Returns false if there is no such job. */
static bool
read_job(Work *w, Snapshot snapshot, int64 id)
{
	if (!store_job_fetch(w->tables.job, snapshot, id, NULL, w->job))
		return false;
	w->queue = queue_by_id(DatumGetInt32(slot_value(w->job, Anum_job_queue_id)));
	return w->queue != NULL;
}

/* Does what privileges_may_change_job() does, for the job that was read. */
static bool
may_change(const Work *w)
{
	return privileges_may_change_job(w->queue, DatumGetInt64(slot_value(w->job, Anum_job_id)),
									 slot_text(w->job, Anum_job_enqueued_by), w->own);
}

/*
 * Looks for a live job that the current user may change, and takes it if it waits. Waits for other
 * transactions that have locked it.
 */
static LiveState
find_job(Work *w, int64 id)
{
	WaitingResult result = WAITING_BUSY;

	while (result == WAITING_BUSY)
	{
		Snapshot snapshot = store_snapshot();

		CHECK_FOR_INTERRUPTS();
		if (!read_job(w, snapshot, id) || !may_change(w))
		{
			store_snapshot_done(snapshot);
			return LIVE_NONE;
		}
		result = take_waiting(&w->tables, w->queue, w->job, snapshot, true, &w->waited);
		if (result == WAITING_NOT &&
			!store_lease_of_job(store_open_once(&w->lease, TABLE_LEASE), snapshot, w->job,
								&w->lease_row, &w->position))
			store_damaged_job(id, "has neither a ticket nor a lease");
		store_snapshot_done(snapshot);
	}
	return result == WAITING_NOT ? LIVE_ACTIVE : LIVE_WAITING;
}

typedef enum Finished
{
	FINISHED_FOUND,
	FINISHED_NOT_FOUND,
	FINISHED_LIVE /* the job is live, so search again */
} Finished;

/*
 * Deletes the row of a job that has ended. If it is a dead letter that blocks its group, the group
 * continues. Returns false if another transaction has deleted or redriven the job.
 */
static bool
delete_ended(Work *w, int64 id)
{
	EndedSearch *job = &w->ended;
	bool dead = job->outcome == OUTCOME_DEAD;
	StoreTable *t = store_open_once(
		dead ? &w->tables.dead : &w->tables.history[job->table - TABLE_HISTORY], job->table);
	QueueInfo *queue = queue_by_id(job->queue_id);
	ItemPointerData tid = job->row->tts_tid;
	BlockedGroup blocked;
	bool isnull;
	Datum key;

	if (store_delete(t, &tid, true) != TM_Ok)
		return false;
	erase_note(id);
	if (!dead)
		outcome_keep_deleted(job->row);
	else if (queue)
	{
		xact_count(queue, COUNT_DEAD, -1);
		outcome_dismiss(job->row);
		key = slot_datum(job->row, Anum_dead_letter_group_key, &isnull);
		if (!isnull)
			(void) group_lease_unblock(queue, DatumGetTextPP(key), id, &blocked);
	}
	return true;
}

/* Outdates a job that has ended if it is dead. Returns false if it has changed meanwhile. */
static bool
cancel_ended(Work *w, int64 id)
{
	if (w->ended.outcome != OUTCOME_DEAD)
		return true;
	if (!cancel_dead(store_open_once(&w->tables.dead, TABLE_DEAD_LETTER),
					 queue_by_id(w->ended.queue_id), w->ended.row))
		return false;
	outcome_dismiss(w->ended.row);
	return true;
}

/*
 * Looks for a job that has ended, and calls change() for it, unless that is NULL. Jobs that the
 * current user may not read are not found. Raises 42501 for those that it may only read.
 */
static Finished
find_finished(Work *w, int64 id, bool (*change)(Work *w, int64 id))
{
	Snapshot snapshot = store_snapshot();
	Finished result = FINISHED_NOT_FOUND;

	/* a single snapshot for all tables, because a redrive moves the job from one to another */
	if (read_job(w, snapshot, id))
	{
		if (may_change(w))
			result = FINISHED_LIVE;
	}
	else if (store_ended_find(&w->ended, snapshot, id) != OUTCOME_NONE &&
			 privileges_may_change_job(queue_by_id(w->ended.queue_id), id, w->ended.enqueued_by,
									   w->own))
		result = !change || change(w, id) ? FINISHED_FOUND : FINISHED_LIVE;
	store_snapshot_done(snapshot);
	return result;
}

/*
 * cancel(job_id): cancels a waiting job, or asks the worker of an active job to stop. Waits for
 * other transactions that have locked the job. The commit then cancels its members or children,
 * even if the job itself has ended. A dead job becomes outdated.
 *
 * Returns 'cancelled' if the job was waiting, so that it never starts; 'active' if it is active;
 * 'finished' if it has ended or is dead; or 'not_found'. There is no job with the id null, which
 * find_job() returns if it has found none.
 */
PG_FUNCTION_INFO_V1(jobq_cancel);
Datum
jobq_cancel(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("cancel", CALL_WRITES);
	int64 id;
	const char *answer = NULL;
	Work w;

	if (PG_ARGISNULL(0))
		PG_RETURN_TEXT_P(cstring_to_text("not_found"));
	id = PG_GETARG_INT64(0);
	xact_call_begin(db);
	work_begin(&w, true);
	while (answer == NULL)
	{
		Attempt attempt;
		Finished finished;

		switch (find_job(&w, id))
		{
			case LIVE_WAITING:
				memset(&attempt, 0, sizeof(attempt));
				attempt.attempt = w.waited.attempt;
				(void) transition_finish(&w.tables, w.queue, w.job, OUTCOME_CANCELLED, &attempt);
				answer = "cancelled";
				break;
			case LIVE_ACTIVE:
				if (cancel_active(&w.tables, w.lease, &w.lease_row, w.position, w.job, true))
					answer = "active";
				break;
			case LIVE_NONE:
				finished = find_finished(&w, id, cancel_ended);
				if (finished == FINISHED_FOUND)
					dependency_cancel_members(id, false);
				if (finished != FINISHED_LIVE)
					answer = finished == FINISHED_FOUND ? "finished" : "not_found";
				break;
		}
	}
	work_end(&w);
	xact_call_end(false);
	PG_RETURN_TEXT_P(cstring_to_text(answer));
}

/*
 * Raises the error for a job that cannot be changed, because it does not wait: 55000, 42501 or
 * 42704. The last one is also for a job of which the current user must not know. Returns if the job
 * has become live since the caller searched for it. The caller then searches again.
 */
static void
refuse(Work *w, int64 id, LiveState state)
{
	Finished finished;

	if (state == LIVE_ACTIVE)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot modify job " INT64_FORMAT " in queue \"%s\" while it is "
							   "active",
							   id, w->queue->name),
						errhint("Wait for the job to finish, or cancel it with jobq.cancel().")));
	finished = find_finished(w, id, NULL);
	if (finished == FINISHED_LIVE)
		return;
	if (finished == FINISHED_FOUND)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("job " INT64_FORMAT " has already finished", id),
						errhint("Use jobq.rerun() to enqueue a copy of it.")));
	ereport(ERROR,
			(errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("job " INT64_FORMAT " does not exist", id),
			 errhint("Check the job ID. Finished jobs are deleted after the queue's "
					 "keep_completed period.")));
}

/* Returns true if the job that was taken was pending. */
static bool
is_pending(const Work *w)
{
	return TIMESTAMP_IS_NOEND(w->waited.visible_at);
}

/* The new values of a job. NULL leaves a value as it is. */
typedef struct Change
{
	const int32 *priority;
	const int32 *max_attempts;
	const Jsonb *payload;
	const TimestampTz *run_at;
} Change;

/*
 * Replaces the row of the job that was taken by a changed one, if the change concerns it. Only a
 * pending job has its start time there. Returns a slot with the row, which is valid until the next
 * call.
 */
static TupleTableSlot *
change_row(Work *w, const Change *change)
{
	StoreTable *table = w->tables.job;
	TupleTableSlot *slot;

	if (!change->priority && !change->max_attempts && !change->payload && !is_pending(w))
		return w->job;
	if (!store_delete_newest(table, w->job))
		store_damaged_job(DatumGetInt64(slot_value(w->job, Anum_job_id)),
						  "was deleted, but its ticket still exists");
	slot = store_slot_copy(table, w->job, Natts_job);
	if (change->priority)
		slot_set(slot, Anum_job_priority, Int16GetDatum((int16) *change->priority));
	if (change->max_attempts)
		slot_set(slot, Anum_job_max_attempts, Int32GetDatum(*change->max_attempts));
	if (change->payload)
		slot_set(slot, Anum_job_payload, JsonbPGetDatum(change->payload));
	if (change->run_at && is_pending(w))
		slot_set(slot, Anum_job_run_at, TimestampTzGetDatum(*change->run_at));
	store_insert(table, &slot, 1);
	return slot;
}

/*
 * Changes the row of a dead letter. Waits for a transaction that has locked it. Returns false if
 * there is no such dead letter, or if the current user does not manage its queue. Raises 55000 if
 * the change has a start time.
 */
static bool
change_dead_letter(Work *w, int64 id, const Change *change)
{
	StoreTable *table = store_open_once(&w->tables.dead, TABLE_DEAD_LETTER);
	TupleTableSlot *row = store_read_slot(table);
	bool found;
	bool changed = false;

	do
	{
		Snapshot snapshot = store_snapshot();

		CHECK_FOR_INTERRUPTS();
		found = store_ended_find(&w->ended, snapshot, id) == OUTCOME_DEAD &&
				privileges_has_id(w->ended.queue_id, PRIVILEGE_MANAGE);
		if (found && store_lock(table, &w->ended.row->tts_tid, snapshot, row,
								LockTupleNoKeyExclusive, true) == TM_Ok)
		{
			QueueInfo *queue = queue_by_id(w->ended.queue_id);
			TupleTableSlot *slot = store_slot_copy(table, row, Natts_dead_letter);

			if (change->run_at)
				ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
								errmsg("cannot set run_at for job " INT64_FORMAT " because it is "
									   "dead",
									   id),
								errhint("Omit run_at, or first call jobq.redrive() in the same "
										"transaction.")));
			/* With its token, a late worker could complete the job as it was. */
			slot->tts_isnull[Anum_dead_letter_token - 1] = true;
			if (change->payload && queue)
				queue_check_json(queue, change->payload, "payload");
			if (change->priority)
				slot_set(slot, Anum_dead_letter_priority, Int16GetDatum((int16) *change->priority));
			if (change->max_attempts)
				slot_set(slot, Anum_dead_letter_max_attempts, Int32GetDatum(*change->max_attempts));
			if (change->payload)
				slot_set(slot, Anum_dead_letter_payload, JsonbPGetDatum(change->payload));
			changed = store_update(table, &row->tts_tid, slot) == TM_Ok;
		}
		store_snapshot_done(snapshot);
	} while (found && !changed);
	ExecDropSingleTupleTableSlot(row);
	return found;
}

/*
 * Returns the argument job_id. Raises 42704 if it is null, as find_job() returns it if there is no
 * such job.
 */
static int64
job_id_arg(FunctionCallInfo fcinfo)
{
	if (PG_ARGISNULL(0))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("job_id must not be null"),
				 errhint("If the ID came from jobq.find_job(), no job has that unique key.")));
	return PG_GETARG_INT64(0);
}

/* Raises 22023 if a job expires before the time run_at. */
static void
check_not_expired(TupleTableSlot *job, TimestampTz run_at)
{
	bool never;
	Datum expires = slot_datum(job, Anum_job_expires, &never);

	if (!never && run_at >= DatumGetTimestampTz(expires))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job would expire before its start time"),
						errhint("Choose an earlier time, or enqueue a new job.")));
}

/* Changes the job that was taken, and lets it wait again. */
static void
change_waiting(Work *w, const Change *change)
{
	Waited *waited = &w->waited;
	TupleTableSlot *job;
	int64 delay;

	if (change->payload)
		queue_check_json(w->queue, change->payload, "payload");
	if (change->run_at)
		check_not_expired(w->job, *change->run_at);
	if (change->run_at && waited->suspended)
	{
		/* A new time wakes the job, also from await(). */
		ereport(NOTICE,
				(errmsg("changing run_at does not cancel a suspended job's wait"),
				 errdetail("The job will run at the new time and then resume waiting."),
				 errhint("If the job is waiting for a signal, send it with jobq.signal().")));
		dependency_left(w->job);
		waited->suspended = false;
		waited->visible_at = *change->run_at;
	}
	job = change_row(w, change);
	late_completion_forget(w->job);
	if (!change->run_at || is_pending(w))
	{
		take_waiting_return(&w->tables, w->queue, job, waited);
		return;
	}
	delay = Max(*change->run_at, w->tables.now) - w->tables.now;
	if (delay == 0 && (waited->has_group_seq || waited->joins))
		take_waiting_wake(&w->tables, w->queue, job, waited);
	else
		transition_wait(&w->tables, w->queue, job, waited->attempt, *change->run_at, false);
	event_job(w->queue, EVENT_WAITING, job, waited->attempt, delay > 0 ? delay : EVENT_NO_DELAY,
			  NULL);
}

/*
 * alter_job(job_id, payload, priority, run_at, max_attempts): changes a job that waits, or a dead
 * letter. null leaves a value as it is. The job keeps its dependencies and its count of attempts,
 * and without run_at its place. A dead letter stays one, and continues to block its group. Waits
 * for other transactions that have locked the job.
 *
 * With run_at, the job gets a new place when it is due. A time in the past means now. A pending
 * job stays pending, and does not start before run_at. A job of a group keeps its place, unless it
 * is to start later. Then it joins the backlog again when it is due.
 *
 * Errors: 42704 unknown or null; 42501; 55000 active or finished, or dead with run_at; 22023 bad
 * argument; JQ004 payload too large.
 */
PG_FUNCTION_INFO_V1(jobq_alter_job);
Datum
jobq_alter_job(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("alter_job", CALL_WRITES);
	int64 id = job_id_arg(fcinfo);
	int32 priority = arg_int32_range(fcinfo, 2, "priority", 0, PG_INT16_MIN, PG_INT16_MAX);
	int32 max_attempts = arg_int32_range(fcinfo, 4, "max_attempts", 0, 1, JOBQ_MAX_ATTEMPTS);
	TimestampTz run_at = PG_ARGISNULL(3) ? 0 : arg_run_at(fcinfo, 3, clock_now());
	Change change = {.payload = PG_ARGISNULL(1) ? NULL : PG_GETARG_JSONB_P(1),
					 .priority = PG_ARGISNULL(2) ? NULL : &priority,
					 .max_attempts = PG_ARGISNULL(4) ? NULL : &max_attempts,
					 .run_at = PG_ARGISNULL(3) ? NULL : &run_at};
	LiveState state;
	Work w;

	if (!change.payload && !change.priority && !change.max_attempts && !change.run_at)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("no changes specified for job " INT64_FORMAT, id),
						errhint("Specify at least one of payload, priority, max_attempts, or "
								"run_at.")));
	xact_call_begin(db);
	work_begin(&w, false);
	while ((state = find_job(&w, id)) != LIVE_WAITING &&
		   (state == LIVE_ACTIVE || !change_dead_letter(&w, id, &change)))
		refuse(&w, id, state);
	if (state == LIVE_WAITING)
		change_waiting(&w, &change);
	work_end(&w);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * Wakes the delayed, suspended or pending job that was taken with this snapshot. Returns its status
 * for run_now().
 */
static const char *
wake(Work *w, Snapshot snapshot, int64 id)
{
	const char *status = w->waited.suspended ? "replayed" : "ok";
	bool behind = is_pending(w) && leaving_ahead_of(w->tables.job, snapshot, w->queue, w->job) != 0;

	if (behind)
	{
		/* The commit would keep the dependencies of a job that is still pending. */
		dependency_delete_rows(id);
		store_job_set_run_at(w->tables.job, w->job, w->tables.now);
		transition_requeue(&w->tables, w->queue, w->job, w->waited.attempt, DT_NOEND);
		return "pending";
	}
	if (is_pending(w))
		dependency_left(w->job);
	late_completion_forget(w->job);
	take_waiting_wake(&w->tables, w->queue, w->job, &w->waited);
	event_job(w->queue, EVENT_WAITING, w->job, w->waited.attempt, EVENT_NO_DELAY, NULL);
	return status;
}

/*
 * Wakes a live job, and returns its status for run_now(). Returns NULL if there is no live job that
 * the current user may change.
 */
static const char *
run_live(Work *w, int64 id)
{
	Snapshot snapshot = store_snapshot();
	const char *status = NULL;

	if (read_job(w, snapshot, id) && may_change(w))
	{
		switch (take_waiting_delayed(&w->tables, w->queue, w->job, snapshot, false, &w->waited))
		{
			case WAITING_TAKEN:
				status = wake(w, snapshot, id);
				break;
			case WAITING_BUSY:
				status = "locked";
				break;
			case WAITING_NOT:
				status = store_lease_of_job(store_open_once(&w->lease, TABLE_LEASE), snapshot,
											w->job, &w->lease_row, &w->position)
							 ? "active"
							 : "ready";
				break;
		}
	}
	store_snapshot_done(snapshot);
	return status;
}

/* Does the same for a job in any state. Returns NULL for a dead letter, which it leaves alone. */
static const char *
run_job(Work *w, int64 id)
{
	const char *status;

	while ((status = run_live(w, id)) == NULL)
	{
		Finished finished = find_finished(w, id, NULL);

		if (finished == FINISHED_NOT_FOUND)
			return "not_found";
		if (finished == FINISHED_FOUND)
			return w->ended.outcome == OUTCOME_DEAD ? NULL : "finished";
	}
	return status;
}

/* Deletes a waiting or finished job, or a dead letter. Returns its status for delete_jobs(). */
static const char *
delete_job(Work *w, int64 id)
{
	for (;;)
	{
		Finished finished;

		switch (find_job(w, id))
		{
			case LIVE_WAITING:
				return transition_delete(&w->tables, w->queue, w->job) ? "ok" : "not_found";
			case LIVE_ACTIVE:
				return "active";
			case LIVE_NONE:
				finished = find_finished(w, id, delete_ended);
				if (finished != FINISHED_LIVE)
					return finished == FINISHED_FOUND ? "ok" : "not_found";
				break;
		}
	}
}

/* Sorts the ids of jobs in any state for a call that waits for their locks. */
static void
sort_for_locks(Work *w, int64 *ids, int n)
{
	JobToLock *jobs = MemoryContextAllocHuge(CurrentMemoryContext, n * sizeof(JobToLock));
	Snapshot snapshot = store_snapshot();

	for (int i = 0; i < n; i++)
	{
		text *key = NULL;

		CHECK_FOR_INTERRUPTS();
		jobs[i] = (JobToLock){.id = ids[i]};
		if (read_job(w, snapshot, ids[i]))
		{
			jobs[i].queue_id = DatumGetInt32(slot_value(w->job, Anum_job_queue_id));
			key = slot_text(w->job, Anum_job_unique_key);
		}
		else if (store_ended_find(&w->ended, snapshot, ids[i]) != OUTCOME_NONE)
		{
			jobs[i].queue_id = w->ended.queue_id;
			key = slot_text(w->ended.row, w->ended.outcome == OUTCOME_DEAD
											  ? Anum_dead_letter_unique_key
											  : Anum_history_unique_key);
		}
		if (key)
			jobs[i].key = DatumGetTextPCopy(PointerGetDatum(key));
	}
	store_snapshot_done(snapshot);
	unique_sort_for_locks(jobs, n);
	for (int i = 0; i < n; i++)
		ids[i] = jobs[i].id;
	pfree(jobs);
}

/* What a call has done with a job. */
typedef struct Answer
{
	int64 id;
	const char *status;
} Answer;

static int
compare_answers(const void *a, const void *b)
{
	int64 x = ((const Answer *) a)->id;
	int64 y = ((const Answer *) b)->id;

	return (x > y) - (x < y);
}

/*
 * Returns a row (job_id, status) for each element of the argument job_ids from an SQL function. The
 * n jobs in ids, which can have any order, have these statuses. There is no job with the id null.
 */
static Datum
status_rows(FunctionCallInfo fcinfo, const int64 *ids, const char **statuses, int n)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Answer *answers = palloc(n * sizeof(Answer));
	int ngiven;
	int64 *given = arg_bigints(fcinfo, 0, "job_ids", PG_INT64_MIN, &ngiven);

	for (int i = 0; i < n; i++)
		answers[i] = (Answer){ids[i], statuses[i]};
	qsort(answers, n, sizeof(Answer), compare_answers);
	result_begin(fcinfo);
	for (int i = 0; i < ngiven; i++)
	{
		Answer key = {.id = given[i]};
		const Answer *answer = bsearch(&key, answers, n, sizeof(Answer), compare_answers);
		text *status = cstring_to_text(answer ? answer->status : "not_found");
		Datum values[2] = {Int64GetDatum(given[i]), PointerGetDatum(status)};
		bool nulls[2] = {answer == NULL, false};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
		pfree(status);
	}
	return (Datum) 0;
}

/*
 * run_now(job_ids): makes delayed, suspended and pending jobs ready, and redrives dead letters.
 * Returns a row for each id. Its status is ok; replayed or pending if the job has more to wait for;
 * or it says why the job was skipped: ready, active, finished, locked, key_taken or not_found.
 */
PG_FUNCTION_INFO_V1(jobq_run_now);
Datum
jobq_run_now(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("run_now", CALL_WRITES);
	int n;
	int64 *ids = arg_id_set(fcinfo, 0, "job_ids", &n);
	const char **statuses = palloc(n * sizeof(char *));
	Work w;

	xact_call_begin(db);
	work_begin(&w, false);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		statuses[i] = run_job(&w, ids[i]);
	}
	work_end(&w);
	redrive_jobs(ids, statuses, n);
	xact_call_end(false);
	return status_rows(fcinfo, ids, statuses, n);
}

/*
 * delete_jobs(job_ids): deletes waiting and finished jobs and dead letters. Waits for other
 * transactions that have locked one of them. Returns a row for each id, whose status is ok, active
 * or not_found.
 */
PG_FUNCTION_INFO_V1(jobq_delete_jobs);
Datum
jobq_delete_jobs(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("delete_jobs", CALL_WRITES);
	int n;
	int64 *ids = arg_id_set(fcinfo, 0, "job_ids", &n);
	const char **statuses = palloc(n * sizeof(char *));
	Work w;

	xact_call_begin(db);
	work_begin(&w, false);
	if (n > 1)
		sort_for_locks(&w, ids, n);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		statuses[i] = delete_job(&w, ids[i]);
	}
	work_end(&w);
	erase_noted_jobs();
	xact_call_end(false);
	return status_rows(fcinfo, ids, statuses, n);
}
