/*-------------------------------------------------------------------------
 *
 * transition.c
 *		State transitions: a job finishes, becomes a dead letter, or goes back to waiting.
 *
 * See transition.h for the preconditions.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/datetime.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/json.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/jsonb_push.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/utf8.h"
#include "jobs/attempts.h"
#include "jobs/backoff.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/leaving.h"
#include "jobs/transition.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/step.h"
#include "store/ids_and_tokens.h"
#include "transaction/tell_scheduler.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/* The key in the headers of a job that has died before, or that reports a dead job. */
#define ORIGIN_KEY "jobq_origin"

static void flush_history(JobTables *r);

/* Prepares transitions. transition_end() must follow. */
void
transition_begin(JobTables *r)
{
	memset(r, 0, sizeof(*r));
	r->job = store_open(TABLE_JOB);
	r->now = clock_now();
}

/* Writes the remaining history rows and closes all tables. */
void
transition_end(JobTables *r)
{
	flush_history(r);
	for (int i = 0; i < STORE_BATCH; i++)
		if (r->read_slots[i])
			ExecDropSingleTupleTableSlot(r->read_slots[i]);
	store_close(r->job);
	store_close(r->ready);
	store_close(r->delayed);
	store_close(r->dead);
	store_close(r->backlog);
	store_close(r->window);
	for (int i = 0; i < lengthof(r->history); i++)
		store_close(r->history[i]);
}

/* Returns the attempt of the job at this position of a lease. */
Attempt
transition_attempt(const Lease *lease, int position)
{
	Attempt attempt;

	memset(&attempt, 0, sizeof(attempt));
	attempt.token = lease->token;
	attempt.attempt = lease->attempts[position];
	attempt.started = lease->started;
	attempt.worker = lease->worker;
	return attempt;
}

/* Writes the history rows that add_history() has prepared. */
static void
flush_history(JobTables *r)
{
	if (r->nhistory > 0)
	{
		StoreTable *history = r->history[r->history_table - TABLE_HISTORY];

		store_insert(history, history->slots, r->nhistory);
		r->nhistory = 0;
	}
}

/*
 * Reads a job's row into a slot of r. The slot is overwritten after STORE_BATCH further reads.
 * Returns NULL if the snapshot does not show the job. hint is its probable address, or NULL.
 */
TupleTableSlot *
transition_read_job(JobTables *r, Snapshot snapshot, int64 job_id, ItemPointer hint)
{
	TupleTableSlot **slot;

	if (r->next_read == STORE_BATCH)
	{
		/* Prepared history rows point into the slots that are used again now. */
		flush_history(r);
		r->next_read = 0;
	}
	slot = &r->read_slots[r->next_read];
	if (*slot == NULL)
		*slot = store_read_slot(r->job);
	if (!store_job_fetch(r->job, snapshot, job_id, hint, *slot))
		return NULL;
	r->next_read++;
	return *slot;
}

/*
 * Deletes a job's row. Returns false if the row was gone already. If another transaction has
 * updated the row, the slot contains the new version afterwards.
 *
 * token is that of the lease of the job, or 0. The result is also false if another transaction has
 * let the job leave that lease.
 */
static bool
delete_row(JobTables *r, TupleTableSlot *job, int64 token)
{
	if (token != 0 ? !store_job_delete_leased(r->job, job, token)
				   : !store_delete_newest(r->job, job))
		return false;
	slot_getallattrs(job); /* cheaper at once than column by column */
	if (unlikely(slot_flag(job, Anum_job_outdated)))
		leaving_ended(r->job, job);
	dependency_left(job);
	return true;
}

/*
 * Returns true if jobq_internal.failure can have failed attempts of a job that ends, since its last
 * redrive.
 */
static bool
may_have_failed(Outcome outcome, const Attempt *a)
{
	/*
	 * The attempt that completes a job has not failed, unless its lease had expired before, but
	 * those before it have. If the job was waiting when it was cancelled, this is the number of its
	 * last attempt, which has failed.
	 */
	return a->expired || a->attempt > (outcome == OUTCOME_COMPLETED ? 1 : 0);
}

/*
 * Deletes the failed attempts of a job from jobq_internal.failure, and sets a column to them.
 * Searches only if any is true.
 */
static void
move_failures(TupleTableSlot *to, int attnum, int64 job_id, bool any)
{
	bool isnull = true;
	Datum failures = any ? store_failures_take(job_id, &isnull) : (Datum) 0;

	if (!isnull)
		slot_set(to, attnum, failures);
}

/* Returns the number of the attempt that the job was running, or would have run next. */
static int32
current_attempt(const Attempt *a)
{
	return a->token == 0 || a->uncounted ? a->attempt + 1 : a->attempt;
}

/*
 * Prepares a row of the history, without the failed attempts. end_history() must follow. The slot
 * of the job must not change until the row is written.
 */
static TupleTableSlot *
begin_history(JobTables *r, QueueInfo *queue, TupleTableSlot *job, Outcome outcome,
			  const Attempt *a)
{
	TimestampTz expiry = timestamp_add(r->now, queue->keep_completed);
	TimestampTz trim_at = DT_NOEND;
	StoreTable *history = store_history_open(r->history, expiry, r->now, &trim_at);
	TupleTableSlot *slot;
	StepRemains steps;
	int64 job_id;

	if (!TIMESTAMP_IS_NOEND(trim_at))
		tell_scheduler(TASK_TRIM_HISTORY, trim_at);
	if (r->nhistory > 0 && history->which != r->history_table)
		flush_history(r);
	r->history_table = history->which;
	slot = store_slot(history, r->nhistory++);

	slot_getsomeattrs(job, Natts_job);
	job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	slot_copy(slot, Anum_history_id, job, Anum_job_id);
	slot_copy(slot, Anum_history_created, job, Anum_job_created);
	slot_copy(slot, Anum_history_queue_id, job, Anum_job_queue_id);
	slot_set(slot, Anum_history_max_attempts, Int32GetDatum(attempts_last(queue, job, a->attempt)));
	slot_copy(slot, Anum_history_given_attempts, job, Anum_job_max_attempts);
	slot_copy(slot, Anum_history_given_cost, job, Anum_job_cost);
	slot_copy(slot, Anum_history_timeout, job, Anum_job_timeout);
	slot_copy(slot, Anum_history_group_lease, job, Anum_job_group_lease);
	slot_copy(slot, Anum_history_dependent, job, Anum_job_dependent);
	slot_copy(slot, Anum_history_priority, job, Anum_job_priority);
	slot_copy(slot, Anum_history_name, job, Anum_job_name);
	slot_copy(slot, Anum_history_group_key, job, Anum_job_group_key);
	slot_copy(slot, Anum_history_unique_key, job, Anum_job_unique_key);
	if (queue->keep_payload)
		slot_copy(slot, Anum_history_payload, job, Anum_job_payload);
	slot_copy(slot, Anum_history_headers, job, Anum_job_headers);
	slot_copy(slot, Anum_history_enqueued_by, job, Anum_job_enqueued_by);
	slot_copy(slot, Anum_history_batch, job, Anum_job_batch);
	slot_copy(slot, Anum_history_crashes, job, Anum_job_crashes);
	slot_copy(slot, Anum_history_cost, job, Anum_job_cost);
	slot_set(slot, Anum_history_finished, TimestampTzGetDatum(r->now));
	slot_set(slot, Anum_history_expiry, TimestampTzGetDatum(expiry));
	slot_set(slot, Anum_history_attempt, Int32GetDatum(a->attempt));
	slot_set(slot, Anum_history_state, store_outcome_letter(outcome));
	if (a->token != 0)
	{
		slot_set(slot, Anum_history_token, Int64GetDatum(a->token));
		slot_set(slot, Anum_history_started, TimestampTzGetDatum(a->started));
	}
	if (a->worker)
		slot_set(slot, Anum_history_worker, PointerGetDatum(a->worker));
	if (a->result)
		slot_set(slot, Anum_history_result, JsonbPGetDatum(a->result));
	steps = steps_take(queue, job_id, a->token, current_attempt(a), STEPS_KEEP_TIMES);
	if (!steps.no_progress)
		slot_set(slot, Anum_history_progress, steps.progress);
	if (!steps.no_steps)
		slot_set(slot, Anum_history_steps, steps.steps);
	if (steps.has_cost)
		slot_set(slot, Anum_history_cost, Int32GetDatum(steps.cost));
	if (steps.log)
		slot_set(slot, Anum_history_log, JsonbPGetDatum(steps.log));
	return slot;
}

/* Writes the prepared row. With r->batched, it is written later, together with others. */
static void
end_history(JobTables *r)
{
	if (!r->batched || r->nhistory == STORE_BATCH)
		flush_history(r);
}

/* Returns how long the attempt that ends now took, in microseconds. */
static int64
run_time(const JobTables *r, const Attempt *attempt)
{
	TimestampTz began = attempt->began != 0 ? attempt->began : attempt->started;

	return attempt->token == 0 ? EVENT_NO_DURATION : Max(r->now - began, 0);
}

/* The counter and the event of each outcome that transition_finish() accepts. */
static const JobqCounter totals[] = {
	[OUTCOME_COMPLETED] = TOTAL_COMPLETED,
	[OUTCOME_CANCELLED] = TOTAL_CANCELLED,
	[OUTCOME_EXPIRED] = TOTAL_EXPIRED,
};
static const EventKind events[] = {
	[OUTCOME_COMPLETED] = EVENT_COMPLETED,
	[OUTCOME_CANCELLED] = EVENT_CANCELLED,
	[OUTCOME_EXPIRED] = EVENT_EXPIRED,
};

/* Counts a job that has ended, and notes what follows from that for others. */
static void
note_end(JobTables *r, QueueInfo *queue, TupleTableSlot *job, Outcome outcome,
		 const Attempt *attempt)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));

	xact_count(queue, totals[outcome], 1);
	event_job_end(queue, events[outcome], job, attempt->attempt, run_time(r, attempt), NULL,
				  attempt->result);
	outcome_note(queue, job, r->now, outcome, attempt->result, NULL);
	wake_note_job(job_id);
	if (outcome == OUTCOME_COMPLETED)
		xact_time(queue, TIME_RUN, run_time(r, attempt));
}

/*
 * Ends a job that is completed, cancelled or expired: deletes its row, and adds a row to the
 * history if the queue keeps one. Returns false if the job's row was gone.
 */
bool
transition_finish(JobTables *r, QueueInfo *queue, TupleTableSlot *job, Outcome outcome,
				  const Attempt *attempt)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	bool failed;

	if (!delete_row(r, job, attempt->expired ? 0 : attempt->token))
		return false;
	/* A job with an origin may have died before, and was redriven. */
	failed =
		outcome_has_header(job, Anum_job_headers, ORIGIN_KEY) || may_have_failed(outcome, attempt);
	if (queue->keep_completed != 0)
	{
		TupleTableSlot *history = begin_history(r, queue, job, outcome, attempt);

		move_failures(history, Anum_history_failures, job_id, failed);
		end_history(r);
	}
	else
	{
		(void) steps_take(queue, job_id, 0, 0, STEPS_FORGET);
		if (failed)
			store_failures_delete(job_id);
	}
	if (outcome == OUTCOME_CANCELLED)
		dependency_cancel_members(job_id, !slot_attisnull(job, Anum_job_after_dead));
	note_end(r, queue, job, outcome, attempt);
	return true;
}

/*
 * Ends the attempt of a leaving job that has not completed, and cancels the job. Keeps the error,
 * unless that is NULL. Returns false if the job's row was gone.
 */
bool
transition_leave(JobTables *r, QueueInfo *queue, TupleTableSlot *job, const Attempt *attempt,
				 const text *error)
{
	if (error)
	{
		store_failure_insert(&(FailureRow){
			.job_id = DatumGetInt64(slot_value(job, Anum_job_id)),
			.queue_id = queue->id,
			.attempt = attempt->attempt,
			.at = r->now,
			.error = transition_cut_error(error),
			.lease = &(LostLease){0, attempt->started, attempt->worker},
		});
		CommandCounterIncrement();
	}
	return transition_finish(r, queue, job, OUTCOME_CANCELLED, attempt);
}

/*
 * Completes the job of a dead letter, which the caller has deleted. dead is the row of the dead
 * letter.
 */
void
transition_complete_dead(JobTables *r, QueueInfo *queue, TupleTableSlot *dead,
						 const Attempt *attempt)
{
	TupleTableSlot *job = store_slot(r->job, 0);

	slot_getallattrs(dead);
	slot_copy(job, Anum_job_id, dead, Anum_dead_letter_id);
	slot_copy(job, Anum_job_created, dead, Anum_dead_letter_created);
	slot_copy(job, Anum_job_queue_id, dead, Anum_dead_letter_queue_id);
	slot_copy(job, Anum_job_max_attempts, dead, Anum_dead_letter_max_attempts);
	slot_copy(job, Anum_job_free_attempts, dead, Anum_dead_letter_free_attempts);
	slot_copy(job, Anum_job_timeout, dead, Anum_dead_letter_timeout);
	slot_copy(job, Anum_job_group_lease, dead, Anum_dead_letter_group_lease);
	slot_copy(job, Anum_job_dependent, dead, Anum_dead_letter_dependent);
	slot_copy(job, Anum_job_priority, dead, Anum_dead_letter_priority);
	slot_copy(job, Anum_job_name, dead, Anum_dead_letter_name);
	slot_copy(job, Anum_job_group_key, dead, Anum_dead_letter_group_key);
	slot_copy(job, Anum_job_unique_key, dead, Anum_dead_letter_unique_key);
	slot_copy(job, Anum_job_payload, dead, Anum_dead_letter_payload);
	slot_copy(job, Anum_job_headers, dead, Anum_dead_letter_headers);
	slot_copy(job, Anum_job_enqueued_by, dead, Anum_dead_letter_enqueued_by);
	slot_copy(job, Anum_job_batch, dead, Anum_dead_letter_batch);
	slot_copy(job, Anum_job_crashes, dead, Anum_dead_letter_crashes);
	slot_copy(job, Anum_job_cost, dead, Anum_dead_letter_cost);
	slot_set(job, Anum_job_was_dead, BoolGetDatum(true));
	ExecStoreVirtualTuple(job);
	xact_count(queue, COUNT_DEAD, -1);
	outcome_revive(queue, dead);
	if (queue->keep_completed != 0)
	{
		TupleTableSlot *history = begin_history(r, queue, job, OUTCOME_COMPLETED, attempt);

		slot_copy(history, Anum_history_failures, dead, Anum_dead_letter_failures);
		slot_copy(history, Anum_history_log, dead, Anum_dead_letter_log);
		flush_history(r); /* the slots are used again */
	}
	/* Delete the dead letter's signals. steps_take() only knows about those of live jobs. */
	CommandCounterIncrement();
	store_steps_take(DatumGetInt64(slot_value(job, Anum_job_id)), 0, 0, STEPS_FORGET,
					 &(StepRemains){0});
	note_end(r, queue, job, OUTCOME_COMPLETED, attempt);
}

/*
 * Deletes a job with its failed attempts, and keeps no history. Its unique key is free at once.
 * Returns false if the job's row was gone. erase_noted_jobs() must follow.
 */
bool
transition_delete(JobTables *r, QueueInfo *queue, TupleTableSlot *job)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));

	if (!delete_row(r, job, 0))
		return false;
	(void) steps_take(queue, job_id, 0, 0, STEPS_FORGET);
	store_failures_delete(job_id);
	if (!slot_attisnull(job, Anum_job_unique_key))
		store_windows_delete(store_open_once(&r->window, TABLE_UNIQUE_WINDOW), queue->id,
							 slot_text(job, Anum_job_unique_key), job_id, false);
	event_job(queue, EVENT_DELETED, job, -1, EVENT_NO_DELAY, NULL);
	outcome_note(queue, job, r->now, OUTCOME_DELETED, NULL, NULL);
	erase_note(job_id);
	wake_note_job(job_id);
	return true;
}

/*
 * Records a job whose ticket this transaction has taken, but which has no row. For the jobs that
 * wait for it, it was removed, and has not completed.
 */
void
transition_lost(QueueInfo *queue, int64 job_id)
{
	store_job_is_lost(queue->id, job_id);
	outcome_note_deleted(queue, job_id, true); /* it may have been dead */
	wake_note_job(job_id);
}

/*
 * Lets a job wait again, with the given number of counted attempts. Until visible_at the job is
 * delayed, or suspended, and with DT_NOEND it is pending. If visible_at has passed, the job gets a
 * new ticket in ready, or joins the end of its group's backlog at commit.
 */
void
transition_wait(JobTables *r, QueueInfo *queue, TupleTableSlot *job, int32 attempt,
				TimestampTz visible_at, bool suspended)
{
	Ticket ticket;
	TupleTableSlot *slot;
	bool isnull;
	Datum key = slot_datum(job, Anum_job_group_key, &isnull);
	int crashes = slot_count(job, Anum_job_crashes);

	memset(&ticket, 0, sizeof(ticket));
	ticket.job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	ticket.joins = !isnull;
	ticket.queue_id = queue->id;
	ticket.attempt = attempt;
	ticket.lane = crashes >= JOBQ_SUSPECT_CRASHES ? LANE_SUSPECT : LANE_RETURNED;
	ticket.priority = DatumGetInt16(slot_value(job, Anum_job_priority));
	ticket.job_tid = job->tts_tid;
	ticket.visible_at = visible_at;
	ticket.suspended = suspended;
	transition_note_expiry(job);
	if (visible_at > r->now)
	{
		slot = store_slot(store_open_once(&r->delayed, TABLE_DELAYED), 0);
		store_delayed_fill(slot, &ticket);
		store_insert(r->delayed, &slot, 1);
		xact_count(queue, ticket_counter(TABLE_DELAYED, &ticket), 1);
		xact_made_delayed(queue, visible_at);
		/* Its last dependency may have ended while this transaction had the ticket. */
		if (TIMESTAMP_IS_NOEND(visible_at))
			dependency_note(DEPENDENCY_CHECK, ticket.job_id, 0);
	}
	else if (ticket.joins)
	{
		BacklogRow row = store_backlog_row(job, attempt, r->now);

		backlog_join(queue, DatumGetTextPP(key), &row);
	}
	else
	{
		ticket.seq = id_allocate(installation_db());
		ticket.since = r->now;
		slot = store_slot(store_open_once(&r->ready, TABLE_READY), 0);
		store_ready_fill(slot, &ticket);
		store_insert(r->ready, &slot, 1);
		xact_count(queue, COUNT_READY, 1);
		xact_made_ready(queue, ticket.lane, ticket.priority, ticket.seq, ticket.seq, 1);
	}
}

/*
 * Returns the error text as jobq stores it: cut after a whole character if it is too long, and
 * escaped if it has no form in UTF-8.
 */
const text *
transition_cut_error(const text *error)
{
	const char *data;
	int kept;
	StringInfoData escaped;

	if (error == NULL)
		return NULL;
	data = VARDATA_ANY(error);
	kept = utf8_clip(data, VARSIZE_ANY_EXHDR(error), JOBQ_MAX_ERROR_BYTES);
	if (utf8_is_certain() || utf8_can_hold(data, kept))
		return kept == VARSIZE_ANY_EXHDR(error) ? error : cstring_to_text_with_len(data, kept);
	initStringInfo(&escaped);
	utf8_append_escaped(&escaped, data, kept);
	return cstring_to_text_with_len(escaped.data, Min(escaped.len, JOBQ_MAX_ERROR_BYTES));
}

/*
 * Stores in the job's row which worker returns the job, and why. since is the time that the job's
 * ticket, or its row in the backlog, will have. So explain_job() can see whether the reason is out
 * of date. The slot contains the new version of the row afterwards.
 */
void
transition_write_reason(JobTables *r, TupleTableSlot *job, const Attempt *attempt,
						const text *reason, bool no_handler, TimestampTz since)
{
	char *why = text_to_cstring(transition_cut_error(reason));
	char *returned = attempt->worker
						 ? psprintf("worker \"%s\": %s", text_to_cstring(attempt->worker), why)
						 : psprintf("an unnamed worker: %s", why);

	store_job_set_returned(r->job, job, cstring_to_text(returned), no_handler, since);
}

/*
 * Returns the headers of a job with from added as ORIGIN_KEY, unless they have an origin already.
 * With isnull, the job has no headers.
 */
Datum
transition_origin_headers(Datum headers, bool isnull, const Origin *from)
{
	JsonbInState state = {0};
	Jsonb *origin;
	char died[MAXDATELEN + 1];

	jsonb_push(&state, WJB_BEGIN_OBJECT);
	jsonb_push_key(&state, ORIGIN_KEY);
	jsonb_push(&state, WJB_BEGIN_OBJECT);
	jsonb_push_string(&state, "queue", from->queue);
	jsonb_push_number(&state, "job_id", from->job_id);
	jsonb_push_number(&state, "attempts", from->attempts);
	jsonb_push_string(&state, "reason", from->reason);
	if (from->error)
		jsonb_push_string(&state, "error", text_to_cstring(from->error));
	JsonEncodeDateTime(died, TimestampTzGetDatum(from->died), TIMESTAMPTZOID, NULL);
	jsonb_push_string(&state, "finished_at", died);
	jsonb_push(&state, WJB_END_OBJECT);
	origin = jsonb_push_last(&state, WJB_END_OBJECT);

	if (isnull || !JB_ROOT_IS_OBJECT(DatumGetJsonbP(headers)))
		return JsonbPGetDatum(origin);
	/* The second argument wins. */
	return DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(origin), headers);
}

/* Enqueues the job that reports a dead one to the workers of a dead letter queue. */
static void
report_death(JobTables *r, QueueInfo *to, TupleTableSlot *job, const Origin *origin)
{
	TupleTableSlot *slot = store_slot(r->job, 0);

	slot_getallattrs(job);
	slot_set(slot, Anum_job_id, Int64GetDatum(id_allocate_jobs(installation_db(), 1)));
	slot_set(slot, Anum_job_created, TimestampTzGetDatum(r->now));
	slot_set(slot, Anum_job_queue_id, Int32GetDatum(to->id));
	slot_copy(slot, Anum_job_priority, job, Anum_job_priority);
	slot_copy(slot, Anum_job_name, job, Anum_job_name);
	slot_copy(slot, Anum_job_payload, job, Anum_job_payload);
	slot_set(slot, Anum_job_headers, transition_origin_headers((Datum) 0, true, origin));
	store_insert(r->job, &slot, 1);
	id_jobs_done();
	xact_count(to, TOTAL_ENQUEUED, 1);
	event_job(to, EVENT_WAITING, slot, 0, EVENT_NO_DELAY, NULL);
	transition_requeue(r, to, slot, 0, r->now);
}

/* Makes a job a dead letter. lease is that of its last attempt, or NULL. */
static void
add_dead_letter(JobTables *r, QueueInfo *queue, TupleTableSlot *job, int attempts,
				const char *reason, const text *error, const StepRemains *steps,
				const LostLease *lease, bool outdated)
{
	StoreTable *dead = store_open_once(&r->dead, TABLE_DEAD_LETTER);
	TupleTableSlot *slot = store_slot(dead, 0);

	slot_getallattrs(job);
	slot_copy(slot, Anum_dead_letter_id, job, Anum_job_id);
	slot_copy(slot, Anum_dead_letter_created, job, Anum_job_created);
	slot_set(slot, Anum_dead_letter_died, TimestampTzGetDatum(r->now));
	slot_copy(slot, Anum_dead_letter_queue_id, job, Anum_job_queue_id);
	slot_set(slot, Anum_dead_letter_attempt, Int32GetDatum(attempts));
	slot_copy(slot, Anum_dead_letter_max_attempts, job, Anum_job_max_attempts);
	slot_copy(slot, Anum_dead_letter_priority, job, Anum_job_priority);
	slot_copy(slot, Anum_dead_letter_timeout, job, Anum_job_timeout);
	slot_copy(slot, Anum_dead_letter_expires, job, Anum_job_expires);
	slot_set(slot, Anum_dead_letter_reason, CStringGetTextDatum(reason));
	if (error)
		slot_set(slot, Anum_dead_letter_last_error, PointerGetDatum(error));
	slot_copy(slot, Anum_dead_letter_name, job, Anum_job_name);
	slot_copy(slot, Anum_dead_letter_group_key, job, Anum_job_group_key);
	slot_copy(slot, Anum_dead_letter_group_lease, job, Anum_job_group_lease);
	slot_copy(slot, Anum_dead_letter_unique_key, job, Anum_job_unique_key);
	slot_set(slot, Anum_dead_letter_outdated, BoolGetDatum(outdated));
	slot_copy(slot, Anum_dead_letter_awaited, job, Anum_job_awaited);
	slot_copy(slot, Anum_dead_letter_payload, job, Anum_job_payload);
	slot_copy(slot, Anum_dead_letter_headers, job, Anum_job_headers);
	slot_copy(slot, Anum_dead_letter_enqueued_by, job, Anum_job_enqueued_by);
	slot_copy(slot, Anum_dead_letter_batch, job, Anum_job_batch);
	slot_copy(slot, Anum_dead_letter_crashes, job, Anum_job_crashes);
	slot_copy(slot, Anum_dead_letter_free_attempts, job, Anum_job_free_attempts);
	slot_copy(slot, Anum_dead_letter_dependent, job, Anum_job_dependent);
	slot_copy(slot, Anum_dead_letter_left_token, job, Anum_job_left_token);
	slot_copy(slot, Anum_dead_letter_cost, job, Anum_job_cost);
	move_failures(slot, Anum_dead_letter_failures, DatumGetInt64(slot_value(job, Anum_job_id)),
				  true);
	if (!steps->no_steps)
		slot_set(slot, Anum_dead_letter_steps, steps->steps);
	if (steps->log)
		slot_set(slot, Anum_dead_letter_log, JsonbPGetDatum(steps->log));
	if (lease)
		store_lost_lease_fill(slot, Anum_dead_letter_token, lease);
	store_insert(dead, &slot, 1);
	xact_count(queue, COUNT_DEAD, 1);
}

/*
 * Returns true if the token of a failed attempt can still complete the job: the lease has expired,
 * and if the job belongs to an ordered group, the group waits for it. Otherwise a late completion
 * could come after the start of the next job.
 */
static bool
may_complete_late(QueueInfo *queue, TupleTableSlot *job, const Attempt *attempt, bool keeps_place)
{
	bool no_group;

	if (!attempt->expired || attempt->token == 0)
		return false;
	(void) slot_datum(job, Anum_job_group_key, &no_group);
	return no_group || queue_is_parallel(queue) || keeps_place;
}

/* Returns the number by which the backoff grows. Crashes and other failures count separately. */
static int
failures_so_far(TupleTableSlot *job, const Attempt *attempt, const Failure *failure)
{
	if (failure->is_free)
		return slot_count(job, Anum_job_crashes);
	return max_int64(attempts_used(job, attempt->attempt), 1);
}

/* Returns after how many microseconds a failed job is to run again. */
static int64
retry_delay(QueueInfo *queue, TupleTableSlot *job, const Attempt *attempt, const Failure *failure)
{
	if (failure->retry_in != RETRY_IN_DEFAULT)
		return failure->retry_in;
	return backoff_delay(queue, failures_so_far(job, attempt, failure));
}

/*
 * Ends a failed attempt, and keeps its error. Returns FAIL_RETRY if the job will run again, and
 * FAIL_DEAD or FAIL_OUTDATED if it is dead. A job that would expire before its next attempt dies at
 * once, so that its error is seen.
 *
 * The job runs again if failure->retry is true and attempts are left. If retry_at is not NULL, it
 * then gets no ticket, and *retry_at is set to the time of its next attempt; the caller returns the
 * job to its group. Otherwise the job becomes a dead letter.
 */
FailResult
transition_fail(JobTables *r, QueueInfo *queue, TupleTableSlot *job, const Attempt *attempt,
				const Failure *failure, TimestampTz *retry_at)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	bool is_last = attempts_used(job, attempt->attempt) >= attempts_allowed(queue, job);
	bool gives_up = !failure->retry || (is_last && !failure->is_free);
	const text *error = transition_cut_error(failure->error);
	int64 retry_in = gives_up ? 0 : retry_delay(queue, job, attempt, failure);
	TimestampTz again = retry_in == 0 ? r->now : timestamp_add(clock_now(), retry_in);
	bool outdated = !gives_up && !failure->is_free && transition_job_expired(job, &again);
	bool dies = gives_up || outdated;
	const char *reason = outdated ? "expired" : failure->reason;
	bool late = may_complete_late(queue, job, attempt,
								  dies ? !outdated && !queue->skip_on_dead : retry_at != NULL);
	LostLease lost = {late ? attempt->token : 0, attempt->started, attempt->worker};
	const LostLease *lease = attempt->token != 0 ? &lost : NULL;
	QueueInfo *target = NULL;
	StepRemains steps;

	if (!failure->crashed)
		store_job_set_crashes(r->job, job, 0, 0);
	xact_count(queue, TOTAL_FAILED, 1);
	if (!failure->is_free && attempts_used(job, attempt->attempt) >= 3)
		xact_repeated_failure(queue, job_id);
	store_failure_insert(&(FailureRow){
		.job_id = job_id,
		.queue_id = queue->id,
		.attempt = attempt->attempt,
		.at = r->now,
		.error = error,
		.lease = lease,
		.is_free = failure->is_free,
		.retry_at = dies ? 0 : again,
	});
	event_job_end(queue, EVENT_FAILED, job, attempt->attempt, run_time(r, attempt), error, NULL);
	if (!dies)
	{
		if (retry_at)
			*retry_at = again;
		else
			transition_requeue(r, queue, job, attempt->attempt, again);
		xact_count(queue, TOTAL_RETRIED, 1);
		event_job(queue, EVENT_RETRYING, job, attempt->attempt, retry_in, error);
		return FAIL_RETRY;
	}

	/* First of all, because this reads what a user may have changed in the row by hand. */
	(void) delete_row(r, job, 0);
	outcome_note(queue, job, r->now, OUTCOME_DEAD, NULL, error);
	/* Makes the failure visible that was written above, so that it moves with the others. */
	CommandCounterIncrement();
	steps = steps_take(queue, job_id, 0, 0, STEPS_KEEP_ALL);
	add_dead_letter(r, queue, job, attempt->attempt, reason, error, &steps, lease, outdated);
	xact_died(queue, job_id);
	event_job_end(queue, EVENT_DEAD, job, attempt->attempt, run_time(r, attempt), error, NULL);
	wake_note_job(job_id);
	if (queue->dead_letter_queue != 0)
		target = queue_by_id(queue->dead_letter_queue);
	if (target)
		report_death(r, target, job,
					 &(Origin){queue->name, job_id, attempt->attempt, reason, error, r->now});
	return outdated ? FAIL_OUTDATED : FAIL_DEAD;
}
