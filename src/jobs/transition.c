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
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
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
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/step.h"
#include "jobs/workflows/unread_signals.h"
#include "store/ids_and_tokens.h"
#include "store/store_failure.h"
#include "store/store_group.h"
#include "store/store_history.h"
#include "store/store_ticket.h"
#include "store/store_unique.h"
#include "transaction/scheduler_request.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

static void flush_history(JobTables *tables);

/* Initialize *tables for a series of transitions. Call transition_end() when done. */
void
transition_begin(JobTables *tables)
{
	memset(tables, 0, sizeof(*tables));
	tables->job = store_open(TABLE_JOB);
	tables->now = clock_now();
}

/* Flush any buffered history rows and close all tables. */
void
transition_end(JobTables *tables)
{
	flush_history(tables);
	for (int i = 0; i < STORE_BATCH_SIZE; i++)
		if (tables->read_slots[i])
			ExecDropSingleTupleTableSlot(tables->read_slots[i]);
	store_close(tables->job);
	store_close(tables->ready);
	store_close(tables->delayed);
	store_close(tables->dead_letter);
	store_close(tables->backlog);
	store_close(tables->unique_window);
	for (int i = 0; i < lengthof(tables->history); i++)
		store_close(tables->history[i]);
}

/* Build a JobAttempt for the job at "position" in the lease. */
JobAttempt
attempt_from_lease(const Lease *lease, int position)
{
	JobAttempt attempt;

	memset(&attempt, 0, sizeof(attempt));
	attempt.token = lease->token;
	attempt.number = lease->attempts[position];
	attempt.leased_at = lease->started;
	attempt.worker = lease->worker;
	attempt.handler_attempts = lease->handler_attempts;
	return attempt;
}

/* Insert the history rows buffered by begin_history_row(). */
static void
flush_history(JobTables *tables)
{
	if (tables->nhistory_buffered > 0)
	{
		StoreTable *history = tables->history[tables->history_table - TABLE_HISTORY];

		store_insert(history, history->insert_slots, tables->nhistory_buffered);
		tables->nhistory_buffered = 0;
	}
}

/*
 * Fetch a job's row, or return NULL if it isn't visible to the snapshot. "hint" is its likely TID,
 * or NULL. The returned slot belongs to "tables", and is reused after STORE_BATCH_SIZE more
 * fetches.
 */
TupleTableSlot *
transition_read_job(JobTables *tables, Snapshot snapshot, int64 job_id, ItemPointer hint)
{
	TupleTableSlot **slot;

	if (tables->next_read_slot == STORE_BATCH_SIZE)
	{
		/* Flush first, because buffered history rows point into the slots we're about to reuse. */
		flush_history(tables);
		tables->next_read_slot = 0;
	}
	slot = &tables->read_slots[tables->next_read_slot];
	if (*slot == NULL)
		*slot = store_create_slot(tables->job);
	if (!store_job_fetch(tables->job, snapshot, job_id, hint, *slot))
		return NULL;
	tables->next_read_slot++;
	return *slot;
}

/*
 * Delete a job's row. If it was concurrently updated, the slot receives the latest version. "token"
 * is the job's lease token, or 0 if it isn't leased.
 *
 * Returns false if the row was already deleted, or if the job no longer belongs to that lease.
 */
static bool
delete_job_row(JobTables *tables, TupleTableSlot *job, int64 token)
{
	if (token != 0 ? !store_job_delete_leased(tables->job, job, token)
				   : !store_delete_latest(tables->job, job))
		return false;
	slot_getallattrs(job); /* deforming all columns at once is cheaper */
	if (unlikely(slot_bool(job, Anum_job_outdated)))
		outgoing_job_recheck_successor(tables->job, job);
	dependency_stop_waiting(job);
	return true;
}

/*
 * Return true if a finishing job may have rows in jobq_internal.failure. Only attempts since its
 * last redrive are considered.
 */
static bool
may_have_failure_rows(JobOutcome outcome, const JobAttempt *attempt)
{
	/*
	 * If the job completed, only its earlier attempts can have failed. The exception is a late
	 * completion, where the lease expiry was recorded as a failure. If the job was cancelled while
	 * waiting, its most recent attempt (attempt->number) may have failed too.
	 */
	return attempt->lease_expired || attempt->number > (outcome == OUTCOME_COMPLETED ? 1 : 0);
}

/*
 * Move a job's jobq_internal.failure rows into column attnum of "dest". If may_exist is false, the
 * job is known to have no such rows, and we do nothing.
 */
static void
move_failures(TupleTableSlot *dest, int attnum, int64 job_id, bool may_exist)
{
	bool isnull = true;
	Datum failures = may_exist ? store_failures_extract(job_id, &isnull) : (Datum) 0;

	if (!isnull)
		slot_set(dest, attnum, failures);
}

/*
 * Return the job's current attempt number. If the job isn't running, or this run doesn't count as
 * an attempt, return the number that its next attempt would have.
 */
static int32
current_attempt_number(const JobAttempt *attempt)
{
	return attempt->token == 0 || attempt->uncounted ? attempt->number + 1 : attempt->number;
}

/*
 * Build a job's history row, except for the failures column. The caller must then call
 * finish_history_row(). The row points into the job's slot, which must not change until the row is
 * inserted.
 */
static TupleTableSlot *
begin_history_row(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, JobOutcome outcome,
				  const JobAttempt *attempt, const RetainedStepData *steps)
{
	TimestampTz expiry = timestamp_add(tables->now, queue->keep_completed);
	TimestampTz trim_at = DT_NOEND;
	StoreTable *history = store_history_open(tables->history, expiry, tables->now, &trim_at);
	TupleTableSlot *slot;

	if (!TIMESTAMP_IS_NOEND(trim_at))
		scheduler_request_task(TASK_TRIM_HISTORY, trim_at);
	if (tables->nhistory_buffered > 0 && history->table_id != tables->history_table)
		flush_history(tables);
	tables->history_table = history->table_id;
	slot = store_insert_slot(history, tables->nhistory_buffered++);

	slot_getsomeattrs(job, Natts_job);
	slot_copy_attr(slot, Anum_history_id, job, Anum_job_id);
	slot_copy_attr(slot, Anum_history_created, job, Anum_job_created);
	slot_copy_attr(slot, Anum_history_queue_id, job, Anum_job_queue_id);
	slot_set(slot, Anum_history_max_attempts,
			 Int32GetDatum(attempts_effective_max(queue, job, attempt->number)));
	slot_copy_attr(slot, Anum_history_given_attempts, job, Anum_job_max_attempts);
	slot_copy_attr(slot, Anum_history_given_cost, job, Anum_job_cost);
	slot_copy_attr(slot, Anum_history_timeout, job, Anum_job_timeout);
	slot_copy_attr(slot, Anum_history_group_lease, job, Anum_job_group_lease);
	slot_copy_attr(slot, Anum_history_dependent, job, Anum_job_dependent);
	slot_copy_attr(slot, Anum_history_priority, job, Anum_job_priority);
	slot_copy_attr(slot, Anum_history_name, job, Anum_job_name);
	slot_copy_attr(slot, Anum_history_group_key, job, Anum_job_group_key);
	slot_copy_attr(slot, Anum_history_unique_key, job, Anum_job_unique_key);
	if (queue->keep_payload)
		slot_copy_attr(slot, Anum_history_payload, job, Anum_job_payload);
	slot_copy_attr(slot, Anum_history_headers, job, Anum_job_headers);
	slot_copy_attr(slot, Anum_history_enqueued_by, job, Anum_job_enqueued_by);
	slot_copy_attr(slot, Anum_history_batch, job, Anum_job_batch);
	slot_copy_attr(slot, Anum_history_crashes, job, Anum_job_crashes);
	slot_copy_attr(slot, Anum_history_cost, job, Anum_job_cost);
	slot_copy_attr(slot, Anum_history_round, job, Anum_job_round);
	slot_set(slot, Anum_history_finished, TimestampTzGetDatum(tables->now));
	slot_set(slot, Anum_history_expiry, TimestampTzGetDatum(expiry));
	slot_set(slot, Anum_history_attempt, Int32GetDatum(attempt->number));
	slot_set(slot, Anum_history_state, store_outcome_encode(outcome));
	if (attempt->token != 0)
	{
		slot_set(slot, Anum_history_token, Int64GetDatum(attempt->token));
		slot_set(slot, Anum_history_started, TimestampTzGetDatum(attempt->leased_at));
	}
	if (attempt->worker)
		slot_set(slot, Anum_history_worker, PointerGetDatum(attempt->worker));
	if (attempt->result)
		slot_set(slot, Anum_history_result, JsonbPGetDatum(attempt->result));
	if (!steps->progress_isnull)
		slot_set(slot, Anum_history_progress, steps->progress);
	if (!steps->steps_isnull)
		slot_set(slot, Anum_history_steps, steps->steps);
	if (steps->has_cost)
		slot_set(slot, Anum_history_cost, Int32GetDatum(steps->cost));
	if (steps->log)
		slot_set(slot, Anum_history_log, JsonbPGetDatum(steps->log));
	return slot;
}

/* Insert the row built by begin_history_row(), or leave it buffered if batch_history is set. */
static void
finish_history_row(JobTables *tables)
{
	if (!tables->batch_history || tables->nhistory_buffered == STORE_BATCH_SIZE)
		flush_history(tables);
}

/* Return the attempt's start time, or 0 if the job wasn't leased. */
static TimestampTz
attempt_start(const JobAttempt *attempt)
{
	if (attempt->token == 0)
		return 0;
	return attempt->handler_started_at != 0 ? attempt->handler_started_at : attempt->leased_at;
}

/* Return the attempt's run time in microseconds, or EVENT_NO_DURATION if the job wasn't leased. */
static int64
attempt_duration(const JobTables *tables, const JobAttempt *attempt)
{
	TimestampTz began = attempt_start(attempt);

	return attempt->token == 0 ? EVENT_NO_DURATION : Max(tables->now - began, 0);
}

/* Counter and event kind for each outcome that transition_finish() accepts */
static const JobqCounter outcome_counters[] = {
	[OUTCOME_COMPLETED] = TOTAL_COMPLETED,
	[OUTCOME_CANCELLED] = TOTAL_CANCELLED,
	[OUTCOME_EXPIRED] = TOTAL_EXPIRED,
};
static const EventKind outcome_events[] = {
	[OUTCOME_COMPLETED] = EVENT_COMPLETED,
	[OUTCOME_CANCELLED] = EVENT_CANCELLED,
	[OUTCOME_EXPIRED] = EVENT_EXPIRED,
};

/* Update statistics for a finished job, and notify event readers, dependents and waiters. */
static void
record_finished_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, JobOutcome outcome,
					const JobAttempt *attempt)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));

	xact_add_to_counter(queue, outcome_counters[outcome], 1);
	event_emit_attempt_end(queue, outcome_events[outcome], job, attempt->number,
						   attempt_duration(tables, attempt), NULL, attempt->result);
	outcome_record_finished_job(queue, job, attempt_start(attempt), tables->now, outcome,
								attempt->result, NULL);
	wake_record_finished_job(job_id);
	if (outcome == OUTCOME_COMPLETED)
		xact_record_duration(queue, LATENCY_RUN, attempt_duration(tables, attempt));
}

/* Record in a cancelled job's history row whether a dependency or a replacement was the cause. */
static void
record_cancel_cause(TupleTableSlot *history, TupleTableSlot *job, const JobAttempt *attempt)
{
	bool was_replaced_while_active =
		slot_bool(job, Anum_job_outdated) && !slot_bool(job, Anum_job_cancel_requested);

	if (attempt->failed_dependency != 0 || attempt->replaced || was_replaced_while_active)
		slot_set(history, Anum_history_cancelled_by, Int64GetDatum(attempt->failed_dependency));
}

/*
 * Finish a job as completed, cancelled or expired: delete its row, and add it to the history if the
 * queue keeps one. Returns false if the row was already deleted.
 */
bool
transition_finish(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, JobOutcome outcome,
				  const JobAttempt *attempt)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	RetainedStepData steps;
	bool failed;

	if (!delete_job_row(tables, job, attempt->lease_expired ? 0 : attempt->token))
		return false;
	attempts_apply_lease_limit(job, attempt->handler_attempts);
	/* A redriven job has an origin header, and may have failures from before the redrive. */
	failed = job_has_header(job, Anum_job_headers, ORIGIN_HEADER) ||
			 may_have_failure_rows(outcome, attempt);
	steps = steps_remove(queue, job_id, attempt->token, current_attempt_number(attempt),
						 queue->keep_completed != 0 ? STEPS_KEEP_TIMES : STEPS_DISCARD);
	if (steps.unread_signals != NIL && outcome == OUTCOME_COMPLETED)
		unread_signals_report(queue, job_id, attempt->number, &steps);
	if (queue->keep_completed != 0)
	{
		TupleTableSlot *history = begin_history_row(tables, queue, job, outcome, attempt, &steps);

		if (outcome == OUTCOME_CANCELLED)
			record_cancel_cause(history, job, attempt);
		move_failures(history, Anum_history_failures, job_id, failed);
		finish_history_row(tables);
	}
	else if (failed)
		store_failures_delete(job_id);
	if (outcome == OUTCOME_CANCELLED)
		dependency_cancel_members(job_id, !slot_attisnull(job, Anum_job_after_dead));
	record_finished_job(tables, queue, job, outcome, attempt);
	return true;
}

/*
 * Finish a job as cancelled. Called when an attempt ends without completing the job, and the job
 * has been superseded or has a pending cancel request. If "error" is not NULL, it is recorded as a
 * failure. Returns false if the job's row was already deleted.
 */
bool
transition_cancel_outgoing(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
						   const JobAttempt *attempt, const text *error)
{
	if (error)
	{
		store_failure_insert(&(FailureRow) {
			.job_id = DatumGetInt64(slot_value(job, Anum_job_id)),
			.queue_id = queue->id,
			.attempt = attempt->number,
			.at = tables->now,
			.error = transition_truncate_error(error),
			.lease = &(LostLease) {0, attempt->leased_at, attempt->worker},
		});
		CommandCounterIncrement();
	}
	return transition_finish(tables, queue, job, OUTCOME_CANCELLED, attempt);
}

/* Complete a dead job. "dead" is its dead letter row, which the caller must have deleted. */
void
transition_complete_dead(JobTables *tables, QueueInfo *queue, TupleTableSlot *dead,
						 const JobAttempt *attempt)
{
	TupleTableSlot *job = store_insert_slot(tables->job, 0);
	int64 job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id));
	RetainedStepData steps = {.progress_isnull = true, .steps_isnull = true};

	slot_getallattrs(dead);
	slot_copy_attr(job, Anum_job_id, dead, Anum_dead_letter_id);
	slot_copy_attr(job, Anum_job_created, dead, Anum_dead_letter_created);
	slot_copy_attr(job, Anum_job_queue_id, dead, Anum_dead_letter_queue_id);
	slot_copy_attr(job, Anum_job_max_attempts, dead, Anum_dead_letter_max_attempts);
	slot_copy_attr(job, Anum_job_handler_attempts, dead, Anum_dead_letter_handler_attempts);
	slot_copy_attr(job, Anum_job_free_attempts, dead, Anum_dead_letter_free_attempts);
	slot_copy_attr(job, Anum_job_timeout, dead, Anum_dead_letter_timeout);
	slot_copy_attr(job, Anum_job_group_lease, dead, Anum_dead_letter_group_lease);
	slot_copy_attr(job, Anum_job_dependent, dead, Anum_dead_letter_dependent);
	slot_copy_attr(job, Anum_job_priority, dead, Anum_dead_letter_priority);
	slot_copy_attr(job, Anum_job_name, dead, Anum_dead_letter_name);
	slot_copy_attr(job, Anum_job_group_key, dead, Anum_dead_letter_group_key);
	slot_copy_attr(job, Anum_job_unique_key, dead, Anum_dead_letter_unique_key);
	slot_copy_attr(job, Anum_job_payload, dead, Anum_dead_letter_payload);
	slot_copy_attr(job, Anum_job_headers, dead, Anum_dead_letter_headers);
	slot_copy_attr(job, Anum_job_enqueued_by, dead, Anum_dead_letter_enqueued_by);
	slot_copy_attr(job, Anum_job_batch, dead, Anum_dead_letter_batch);
	slot_copy_attr(job, Anum_job_crashes, dead, Anum_dead_letter_crashes);
	slot_copy_attr(job, Anum_job_cost, dead, Anum_dead_letter_cost);
	slot_copy_attr(job, Anum_job_round, dead, Anum_dead_letter_round);
	slot_set(job, Anum_job_was_dead, BoolGetDatum(true));
	ExecStoreVirtualTuple(job);
	xact_add_to_counter(queue, COUNT_DEAD, -1);
	outcome_record_revival(queue, dead);
	/* Delete the job's signals here, because steps_remove() doesn't do that for dead jobs. */
	CommandCounterIncrement();
	store_steps_extract(job_id, 0, 0, STEPS_KEEP_TIMES, &steps);
	if (!slot_attisnull(dead, Anum_dead_letter_log))
		steps.log = DatumGetJsonbP(slot_value(dead, Anum_dead_letter_log));
	if (steps.unread_signals != NIL)
		unread_signals_report(queue, job_id, attempt->number, &steps);
	if (queue->keep_completed != 0)
	{
		TupleTableSlot *history =
			begin_history_row(tables, queue, job, OUTCOME_COMPLETED, attempt, &steps);

		slot_copy_attr(history, Anum_history_failures, dead, Anum_dead_letter_failures);
		flush_history(tables); /* the source slots are about to be reused */
	}
	record_finished_job(tables, queue, job, OUTCOME_COMPLETED, attempt);
}

/*
 * Delete a job and its failures without adding it to the history, and free its unique key
 * immediately. Returns false if the row was already deleted. The caller must call
 * erase_flush_jobs() afterward.
 */
bool
transition_delete(JobTables *tables, QueueInfo *queue, TupleTableSlot *job)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));

	if (!delete_job_row(tables, job, 0))
		return false;
	(void) steps_remove(queue, job_id, 0, 0, STEPS_DISCARD);
	store_failures_delete(job_id);
	if (!slot_attisnull(job, Anum_job_unique_key))
		store_unique_windows_delete(store_ensure_open(&tables->unique_window, TABLE_UNIQUE_WINDOW),
									queue->id, slot_text(job, Anum_job_unique_key), job_id, false);
	event_emit_job(queue, EVENT_DELETED, job, -1, EVENT_NO_DELAY, NULL);
	outcome_record_finished_job(queue, job, 0, tables->now, OUTCOME_DELETED, NULL, NULL);
	erase_add_job(job_id);
	wake_record_finished_job(job_id);
	return true;
}

/*
 * Handle a ticket whose job row turns out to be missing. Dependents and waiters will see the job as
 * deleted rather than completed.
 */
void
transition_record_lost_job(QueueInfo *queue, int64 job_id)
{
	store_record_lost_job(queue->id, job_id);
	outcome_record_deletion(queue, job_id, true); /* assume it may have been a dead job */
	wake_record_finished_job(job_id);
}

/*
 * Return a job to a waiting state. "attempt" is the number of attempts counted so far.
 *
 * If visible_at is in the future, the job is delayed or suspended until then; DT_NOEND makes it
 * pending. Otherwise it gets a new ready ticket or, if it has a group, is appended to the group's
 * backlog at commit.
 */
void
transition_to_waiting(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, int32 attempt,
					  TimestampTz visible_at, bool suspended)
{
	Ticket ticket;
	TupleTableSlot *slot;
	bool isnull;
	Datum key = slot_datum(job, Anum_job_group_key, &isnull);
	int crashes = slot_int32_or_zero(job, Anum_job_crashes);

	memset(&ticket, 0, sizeof(ticket));
	ticket.job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	ticket.joins_group = !isnull;
	ticket.queue_id = queue->id;
	ticket.attempt = attempt;
	ticket.lane = crashes >= JOBQ_CRASHES_TO_SUSPECT ? LANE_SUSPECT : LANE_RETURNED;
	ticket.priority = DatumGetInt16(slot_value(job, Anum_job_priority));
	ticket.job_tid = job->tts_tid;
	ticket.visible_at = visible_at;
	ticket.suspended = suspended;
	transition_schedule_expiry(job);
	if (visible_at > tables->now)
	{
		slot = store_insert_slot(store_ensure_open(&tables->delayed, TABLE_DELAYED), 0);
		store_delayed_fill(slot, &ticket);
		store_insert(tables->delayed, &slot, 1);
		xact_add_to_counter(queue, ticket_counter(TABLE_DELAYED, &ticket), 1);
		xact_record_delayed_ticket(queue, visible_at);
		/* A pending job's last dependency may have finished while we held its ticket. */
		if (TIMESTAMP_IS_NOEND(visible_at))
			dependency_record_action(DEP_ACTION_CHECK_READY, ticket.job_id, 0);
	}
	else if (ticket.joins_group)
	{
		BacklogRow row = store_backlog_make_row(job, attempt, tables->now);

		backlog_record_join(queue, DatumGetTextPP(key), &row);
	}
	else
	{
		ticket.seq = id_allocate(installation_db_slot());
		ticket.since = tables->now;
		slot = store_insert_slot(store_ensure_open(&tables->ready, TABLE_READY), 0);
		store_ready_fill(slot, &ticket);
		store_insert(tables->ready, &slot, 1);
		xact_add_to_counter(queue, COUNT_READY, 1);
		xact_record_ready_tickets(queue, ticket.lane, ticket.priority, ticket.seq, ticket.seq, 1);
	}
}

/*
 * Prepare an error text for storage: truncate it at a character boundary if it is too long, and
 * escape it if it can't be converted to UTF-8.
 */
const text *
transition_truncate_error(const text *error)
{
	const char *data;
	int len;
	StringInfoData escaped;

	if (error == NULL)
		return NULL;
	data = VARDATA_ANY(error);
	len = utf8_clip(data, VARSIZE_ANY_EXHDR(error), JOBQ_MAX_ERROR_BYTES);
	if (utf8_always_convertible() || utf8_is_convertible(data, len))
		return len == VARSIZE_ANY_EXHDR(error) ? error : cstring_to_text_with_len(data, len);
	initStringInfo(&escaped);
	utf8_append_escaped(&escaped, data, len);
	return cstring_to_text_with_len(escaped.data, Min(escaped.len, JOBQ_MAX_ERROR_BYTES));
}

/*
 * Record in the job's row which worker is releasing it, and why. "since" must match the timestamp
 * of the job's new ticket or backlog row, which lets explain_job() detect a stale reason. On
 * return, the slot holds the updated tuple.
 */
void
transition_set_release_reason(JobTables *tables, TupleTableSlot *job, const JobAttempt *attempt,
							  const text *reason, WorkerLacks lacked, TimestampTz since)
{
	char *reason_str = text_to_cstring(transition_truncate_error(reason));
	char *message = attempt->worker ? psprintf("worker \"%s\": %s",
											   text_to_cstring(attempt->worker), reason_str)
									: psprintf("an unnamed worker: %s", reason_str);

	store_job_set_returned(tables->job, job, cstring_to_text(message), lacked, since);
}

/*
 * Return a job's headers with "source" added under ORIGIN_HEADER, unless that header is already
 * present. Pass isnull = true if the job has no headers.
 */
Datum
transition_add_origin_header(Datum headers, bool isnull, const DeadJobOrigin *source)
{
	JsonbInState state = {0};
	Jsonb *origin_json;

	jsonb_push(&state, WJB_BEGIN_OBJECT);
	jsonb_push_key(&state, ORIGIN_HEADER);
	jsonb_push(&state, WJB_BEGIN_OBJECT);
	jsonb_push_string(&state, "queue", source->queue_name);
	jsonb_push_number(&state, "job_id", source->job_id);
	jsonb_push_number(&state, "attempts", source->attempts);
	jsonb_push_string(&state, "reason", source->reason);
	if (source->error)
		jsonb_push_string(&state, "error", text_to_cstring(source->error));
	jsonb_push_string(&state, "finished_at", json_format_time(source->died_at));
	jsonb_push(&state, WJB_END_OBJECT);
	origin_json = jsonb_push_finish(&state, WJB_END_OBJECT);

	if (isnull || !JB_ROOT_IS_OBJECT(DatumGetJsonbP(headers)))
		return JsonbPGetDatum(origin_json);
	/* jsonb_concat() prefers its second argument, so an existing origin is preserved. */
	return DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(origin_json), headers);
}

/* Enqueue a new job in the dead-letter queue "target", with a dead job's name and payload. */
static void
enqueue_to_dead_letter_queue(JobTables *tables, QueueInfo *target, TupleTableSlot *job,
							 const DeadJobOrigin *origin)
{
	TupleTableSlot *slot = store_insert_slot(tables->job, 0);

	slot_getallattrs(job);
	slot_set(slot, Anum_job_id, Int64GetDatum(id_allocate_for_jobs(installation_db_slot(), 1)));
	slot_set(slot, Anum_job_created, TimestampTzGetDatum(tables->now));
	slot_set(slot, Anum_job_queue_id, Int32GetDatum(target->id));
	slot_copy_attr(slot, Anum_job_priority, job, Anum_job_priority);
	slot_copy_attr(slot, Anum_job_name, job, Anum_job_name);
	slot_copy_attr(slot, Anum_job_payload, job, Anum_job_payload);
	slot_copy_attr(slot, Anum_job_payload_bytes, job, Anum_job_payload_bytes);
	slot_set(slot, Anum_job_headers, transition_add_origin_header((Datum) 0, true, origin));
	store_insert(tables->job, &slot, 1);
	id_clear_inflight();
	xact_add_to_counter(target, TOTAL_ENQUEUED, 1);
	event_emit_job(target, EVENT_WAITING, slot, 0, EVENT_NO_DELAY, NULL);
	transition_requeue(tables, target, slot, 0, tables->now);
}

/* Insert a job's dead letter row. "lease" is the lease from the last attempt, or NULL. */
static void
add_dead_letter(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, int attempts,
				const char *reason, const text *error, const RetainedStepData *steps,
				const LostLease *lease, bool outdated)
{
	StoreTable *dead = store_ensure_open(&tables->dead_letter, TABLE_DEAD_LETTER);
	TupleTableSlot *slot = store_insert_slot(dead, 0);

	slot_getallattrs(job);
	slot_copy_attr(slot, Anum_dead_letter_id, job, Anum_job_id);
	slot_copy_attr(slot, Anum_dead_letter_created, job, Anum_job_created);
	slot_set(slot, Anum_dead_letter_died, TimestampTzGetDatum(tables->now));
	slot_copy_attr(slot, Anum_dead_letter_queue_id, job, Anum_job_queue_id);
	slot_set(slot, Anum_dead_letter_attempt, Int32GetDatum(attempts));
	slot_copy_attr(slot, Anum_dead_letter_max_attempts, job, Anum_job_max_attempts);
	slot_copy_attr(slot, Anum_dead_letter_handler_attempts, job, Anum_job_handler_attempts);
	slot_copy_attr(slot, Anum_dead_letter_priority, job, Anum_job_priority);
	slot_copy_attr(slot, Anum_dead_letter_timeout, job, Anum_job_timeout);
	slot_copy_attr(slot, Anum_dead_letter_expires, job, Anum_job_expires);
	slot_set(slot, Anum_dead_letter_reason, CStringGetTextDatum(reason));
	if (error)
		slot_set(slot, Anum_dead_letter_last_error, PointerGetDatum(error));
	slot_copy_attr(slot, Anum_dead_letter_name, job, Anum_job_name);
	slot_copy_attr(slot, Anum_dead_letter_group_key, job, Anum_job_group_key);
	slot_copy_attr(slot, Anum_dead_letter_group_lease, job, Anum_job_group_lease);
	slot_copy_attr(slot, Anum_dead_letter_unique_key, job, Anum_job_unique_key);
	slot_set(slot, Anum_dead_letter_outdated, BoolGetDatum(outdated));
	slot_copy_attr(slot, Anum_dead_letter_awaited, job, Anum_job_awaited);
	slot_copy_attr(slot, Anum_dead_letter_payload, job, Anum_job_payload);
	slot_copy_attr(slot, Anum_dead_letter_headers, job, Anum_job_headers);
	slot_copy_attr(slot, Anum_dead_letter_enqueued_by, job, Anum_job_enqueued_by);
	slot_copy_attr(slot, Anum_dead_letter_batch, job, Anum_job_batch);
	slot_copy_attr(slot, Anum_dead_letter_crashes, job, Anum_job_crashes);
	slot_copy_attr(slot, Anum_dead_letter_free_attempts, job, Anum_job_free_attempts);
	slot_copy_attr(slot, Anum_dead_letter_dependent, job, Anum_job_dependent);
	slot_copy_attr(slot, Anum_dead_letter_left_token, job, Anum_job_left_token);
	slot_copy_attr(slot, Anum_dead_letter_cost, job, Anum_job_cost);
	slot_copy_attr(slot, Anum_dead_letter_round, job, Anum_job_round);
	move_failures(slot, Anum_dead_letter_failures, DatumGetInt64(slot_value(job, Anum_job_id)),
				  true);
	if (!steps->steps_isnull)
		slot_set(slot, Anum_dead_letter_steps, steps->steps);
	if (steps->log)
		slot_set(slot, Anum_dead_letter_log, JsonbPGetDatum(steps->log));
	if (lease)
		store_lost_lease_fill(slot, Anum_dead_letter_token, lease);
	store_insert(dead, &slot, 1);
	xact_add_to_counter(queue, COUNT_DEAD, 1);
}

/*
 * Move a job to the dead letters with its steps and failures, and notify everything that waits for
 * it. "lease" is the lease from the last attempt, or NULL.
 */
static void
mark_dead(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, const JobAttempt *attempt,
		  const char *reason, const text *error, const LostLease *lease, bool outdated)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	QueueInfo *target = NULL;
	RetainedStepData steps;

	/* Delete the row first, since that refreshes the slot if a user has updated it manually. */
	(void) delete_job_row(tables, job, 0);
	outcome_record_finished_job(queue, job, attempt_start(attempt), tables->now, OUTCOME_DEAD, NULL,
								error);
	/* Make any new failure row visible, so that it is moved into the dead letter. */
	CommandCounterIncrement();
	steps = steps_remove(queue, job_id, 0, 0, STEPS_KEEP_ALL);
	add_dead_letter(tables, queue, job, attempt->number, reason, error, &steps, lease, outdated);
	xact_record_dead_job(queue, job_id);
	event_emit_attempt_end(queue, EVENT_DEAD, job, attempt->number,
						   attempt_duration(tables, attempt), error, NULL);
	wake_record_finished_job(job_id);
	if (queue->dead_letter_queue != 0)
		target = queue_by_id(queue->dead_letter_queue);
	if (target)
		enqueue_to_dead_letter_queue(
			tables, target, job,
			&(DeadJobOrigin) {queue->name, job_id, attempt->number, reason, error, tables->now});
}

/*
 * End a waiting job whose TTL has passed. "attempts" is the number of attempts so far.
 *
 * A job that has saved a step or continued as new has done part of its work, and someone has to
 * finish or undo it. So it is marked dead, which keeps its steps, and outdated, so that a bulk
 * redrive doesn't run it.
 */
void
transition_expire(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, int32 attempts)
{
	JobAttempt attempt = {.number = attempts};

	if (steps_or_rounds_done(queue, job))
		mark_dead(tables, queue, job, &attempt, "expired",
				  cstring_to_text("the workflow's TTL passed after it had done some work"), NULL,
				  true);
	else
		(void) transition_finish(tables, queue, job, OUTCOME_EXPIRED, &attempt);
}

/*
 * Decide whether the worker may still complete the job after this attempt is recorded as failed. We
 * allow that only if the failure was a lease expiry. In an ordered group, the job must also keep
 * its position; otherwise it could complete after the next job had started.
 */
static bool
may_complete_late(QueueInfo *queue, TupleTableSlot *job, const JobAttempt *attempt,
				  bool keeps_position)
{
	bool no_group;

	if (!attempt->lease_expired || attempt->token == 0)
		return false;
	(void) slot_datum(job, Anum_job_group_key, &no_group);
	return no_group || queue_is_parallel(queue) || keeps_position;
}

/*
 * Return the attempt count to use for computing the backoff. Normally this is the number of
 * attempts used. If the failure was a crash and doesn't count as an attempt, use the number of
 * consecutive crashes instead.
 */
static int
backoff_attempt_count(TupleTableSlot *job, const JobAttempt *attempt, const JobFailure *failure)
{
	if (failure->crashed && failure->is_free_attempt)
		return slot_int32_or_zero(job, Anum_job_crashes);
	return attempts_for_backoff(job, attempt->number);
}

/* Return the delay before a failed job is retried, in microseconds. */
static int64
retry_delay(QueueInfo *queue, TupleTableSlot *job, const JobAttempt *attempt,
			const JobFailure *failure)
{
	if (failure->retry_in_usecs != RETRY_IN_DEFAULT)
		return failure->retry_in_usecs;
	return backoff_delay(queue, backoff_attempt_count(job, attempt, failure));
}

/*
 * Record a failed attempt, and either schedule a retry or mark the job dead.
 *
 * If failure->retryable is set and attempts remain, we requeue the job and return FAIL_RETRY. If
 * retry_at is not NULL, however, we only set *retry_at to the time of the next attempt, and the
 * caller must return the job to its group.
 *
 * If the job can't be retried, it becomes a dead letter, and we return FAIL_DEAD. If its TTL would
 * expire before the retry, we also make it a dead letter so that the error gets noticed, but return
 * FAIL_EXPIRED.
 */
JobFailResult
transition_fail(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, const JobAttempt *attempt,
				const JobFailure *failure, TimestampTz *retry_at)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	bool is_last = attempts_used(job, attempt->number) >= attempts_allowed(queue, job);
	bool no_retry = !failure->retryable || (is_last && !failure->is_free_attempt);
	const text *error = transition_truncate_error(failure->error);
	int64 retry_in = no_retry ? 0 : retry_delay(queue, job, attempt, failure);
	TimestampTz next_attempt_at =
		retry_in == 0 ? tables->now : timestamp_add(clock_now(), retry_in);
	bool ttl_expired =
		!no_retry && !failure->is_free_attempt && job_ttl_expired(job, &next_attempt_at);
	bool is_dead = no_retry || ttl_expired;
	const char *reason = ttl_expired ? "expired" : failure->reason;
	bool allow_late_completion = may_complete_late(
		queue, job, attempt, is_dead ? !ttl_expired && !queue->skip_on_dead : retry_at != NULL);
	LostLease lost = {allow_late_completion ? attempt->token : 0, attempt->leased_at,
					  attempt->worker};
	const LostLease *lease = attempt->token != 0 ? &lost : NULL;

	if (!failure->crashed)
		store_job_set_crashes(tables->job, job, 0, failure->is_free_attempt ? 1 : 0);
	xact_add_to_counter(queue, TOTAL_FAILED, 1);
	if (!failure->is_free_attempt && attempts_used(job, attempt->number) >= 3)
		xact_record_repeated_failure(queue, job_id);
	store_failure_insert(&(FailureRow) {
		.job_id = job_id,
		.queue_id = queue->id,
		.attempt = attempt->number,
		.at = tables->now,
		.error = error,
		.lease = lease,
		.is_free = failure->is_free_attempt,
		.retry_at = is_dead ? 0 : next_attempt_at,
	});
	event_emit_attempt_end(queue, EVENT_FAILED, job, attempt->number,
						   attempt_duration(tables, attempt), error, NULL);
	if (!is_dead)
	{
		if (retry_at)
			*retry_at = next_attempt_at;
		else
			transition_requeue(tables, queue, job, attempt->number, next_attempt_at);
		xact_add_to_counter(queue, TOTAL_RETRIED, 1);
		event_emit_job(queue, EVENT_RETRYING, job, attempt->number, retry_in, error);
		return FAIL_RETRY;
	}

	mark_dead(tables, queue, job, attempt, reason, error, lease, ttl_expired);
	return ttl_expired ? FAIL_EXPIRED : FAIL_DEAD;
}
