/*-------------------------------------------------------------------------
 *
 * enqueue_template.c
 *		Parses the arguments shared by all enqueue functions, and builds job rows and tickets from
 *		them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"

#include "api/enqueue_template.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "cache/privileges.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/take_waiting.h"
#include "jobs/unique_key.h"
#include "store/store.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

/*
 * Returns the start time that delay or run_at asks for, or else now. Raises 22023 if both are
 * given, or if the time is infinite or too far away.
 */
static TimestampTz
start_time(FunctionCallInfo fcinfo, TimestampTz now)
{
	if (!PG_ARGISNULL(ARG_DELAY) && !PG_ARGISNULL(ARG_RUN_AT))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("cannot specify both delay and run_at"),
						errhint("Use delay for a relative start time, or run_at for an absolute "
								"one.")));
	if (!PG_ARGISNULL(ARG_DELAY))
		return timestamp_add(now,
							 arg_interval(fcinfo, ARG_DELAY, "delay", 0, 0, JOBQ_MAX_DELAY_USECS));
	return PG_ARGISNULL(ARG_RUN_AT) ? now : arg_run_at(fcinfo, ARG_RUN_AT, now);
}

/*
 * Reads on_conflict and max_delay. A batch whose key is taken is an error by default, because the
 * caller would go on to add its members to the other batch.
 */
static void
read_conflict(FunctionCallInfo fcinfo, bool opens, JobTemplate *t)
{
	t->on_conflict =
		arg_on_conflict(fcinfo, ARG_ON_CONFLICT, opens ? CONFLICT_ERROR : CONFLICT_KEEP, true);
	t->max_delay = JOBQ_MAX_DELAY_USECS;
	if (PG_ARGISNULL(ARG_MAX_DELAY))
		return;
	if (t->on_conflict != CONFLICT_REPLACE)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("max_delay requires on_conflict => 'replace'")));
	t->max_delay = arg_interval(fcinfo, ARG_MAX_DELAY, "max_delay", 0, 0, JOBQ_MAX_DELAY_USECS);
	t->visible_at = Min(t->visible_at, timestamp_add(t->now, t->max_delay));
}

/* Raises 22023 if the call says how to treat a unique key, but has none. */
static void
check_has_key(FunctionCallInfo fcinfo, const JobTemplate *t)
{
	if (PG_ARGISNULL(ARG_UNIQUE_KEY) && (t->on_conflict == CONFLICT_REPLACE ||
										 t->on_conflict == CONFLICT_SKIP || t->unique_for > 0))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("on_conflict and unique_for require a unique_key"),
						errhint("Specify a unique_key. Jobs are deduplicated by key, not by "
								"payload.")));
}

/*
 * Reads what the jobs wait for. If they are pending, moves their start time from visible_at to
 * run_at.
 */
static void
read_after(FunctionCallInfo fcinfo, bool opens, JobTemplate *t)
{
	enqueue_after_read(fcinfo, ARG_AFTER, opens, &t->after);
	if (t->on_conflict == CONFLICT_REPLACE && t->after.given)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("on_conflict 'replace' cannot be combined with after, batch or open_batch"),
				 errhint("Cancel the job that holds the unique key, then enqueue a new job.")));
	t->run_at = t->visible_at;
	if (t->after.waits)
		t->visible_at = DT_NOEND;
}

/* Raises 22023 if the jobs would expire before they can start. */
static void
check_start(const JobTemplate *t)
{
	if (t->run_at >= t->expires)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("job would expire before its start time"),
						errhint("Make expires_in longer than the delay. It is measured from when "
								"the job is enqueued.")));
}

/*
 * Checks the arguments that all three functions have, and fills in *t. With opens, each job is the
 * callback of a new batch. Calls xact_call_begin(), so the caller must call xact_call_end().
 *
 * Errors: 42501, 42704 queue; 22004, 22023 bad argument; those of enqueue_after_read().
 */
void
enqueue_read(FunctionCallInfo fcinfo, const char *function_name, bool opens, JobTemplate *t)
{
	int64 expires_in;

	t->db = call_check(function_name, CALL_WRITES);
	t->queue = privileges_queue_arg(fcinfo, ARG_QUEUE, PRIVILEGE_ENQUEUE);
	/* A role that manages the queue can see and cancel all of its jobs in any case. */
	t->enqueued_by = privileges_has(t->queue, PRIVILEGE_MANAGE) ? NULL : role_ref_make(GetUserId());
	t->now = clock_now();
	t->visible_at = start_time(fcinfo, t->now);
	t->name = arg_text(fcinfo, ARG_NAME, "name", JOBQ_MAX_NAME);
	t->priority = arg_int32_range(fcinfo, ARG_PRIORITY, "priority", JOBQ_DEFAULT_PRIORITY,
								  PG_INT16_MIN, PG_INT16_MAX);
	t->max_attempts =
		arg_int32_range(fcinfo, ARG_MAX_ATTEMPTS, "max_attempts", 0, 1, JOBQ_MAX_ATTEMPTS);
	(void) arg_interval(fcinfo, ARG_TIMEOUT, "timeout", 0, 1000, JOBQ_MAX_DELAY_USECS);
	t->timeout = PG_ARGISNULL(ARG_TIMEOUT) ? NULL : PG_GETARG_INTERVAL_P(ARG_TIMEOUT);
	(void) arg_interval(fcinfo, ARG_GROUP_LEASE, "group_lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	t->group_lease = PG_ARGISNULL(ARG_GROUP_LEASE) ? NULL : PG_GETARG_INTERVAL_P(ARG_GROUP_LEASE);
	t->expires = DT_NOEND;
	expires_in = arg_interval(fcinfo, ARG_EXPIRES_IN, "expires_in", 0, 1000, JOBQ_MAX_DELAY_USECS);
	if (expires_in > 0)
		t->expires = timestamp_add(t->now, expires_in);
	read_conflict(fcinfo, opens, t);
	t->unique_for =
		arg_interval(fcinfo, ARG_UNIQUE_FOR, "unique_for", 0, 1000, JOBQ_MAX_DELAY_USECS);
	check_has_key(fcinfo, t);

	/* Looking up dependencies records state that a rollback must clean up. */
	xact_call_begin(t->db);
	read_after(fcinfo, opens, t);
	check_start(t);
}

/*
 * Sets the columns of a job's row. The slot comes from store_slot(), so the other columns are null.
 */
void
enqueue_fill(TupleTableSlot *slot, const JobTemplate *t, const JobInput *input)
{
	slot_set(slot, Anum_job_id, Int64GetDatum(input->id));
	slot_set(slot, Anum_job_created, TimestampTzGetDatum(t->now));
	slot_set(slot, Anum_job_queue_id, Int32GetDatum(t->queue->id));
	if (t->max_attempts > 0)
		slot_set(slot, Anum_job_max_attempts, Int32GetDatum(t->max_attempts));
	slot_set(slot, Anum_job_priority, Int16GetDatum(t->priority));
	if (t->timeout)
		slot_set(slot, Anum_job_timeout, IntervalPGetDatum(t->timeout));
	if (t->name)
		slot_set(slot, Anum_job_name, PointerGetDatum(t->name));
	if (input->group_key)
	{
		slot_set(slot, Anum_job_group_key, PointerGetDatum(input->group_key));
		if (t->group_lease)
			slot_set(slot, Anum_job_group_lease, IntervalPGetDatum(t->group_lease));
	}
	if (!TIMESTAMP_IS_NOEND(t->expires))
		slot_set(slot, Anum_job_expires, TimestampTzGetDatum(t->expires));
	if (input->unique_key)
	{
		slot_set(slot, Anum_job_unique_key, PointerGetDatum(input->unique_key));
		if (t->on_conflict == CONFLICT_REPLACE)
			slot_set(slot, Anum_job_replaces, BoolGetDatum(true));
	}
	if (TIMESTAMP_IS_NOEND(t->visible_at))
	{
		if (t->after.waits)
			slot_set(slot, Anum_job_after_dead, CharGetDatum(t->after.policy));
		if (t->run_at > t->now)
			slot_set(slot, Anum_job_run_at, TimestampTzGetDatum(t->run_at));
	}
	if (t->after.dependent)
		slot_set(slot, Anum_job_dependent, BoolGetDatum(true));
	if (t->after.batch != 0)
		slot_set(slot, Anum_job_batch, Int64GetDatum(t->after.batch));
	if (t->enqueued_by)
		slot_set(slot, Anum_job_enqueued_by, PointerGetDatum(t->enqueued_by));
	if (!input->cost.isnull)
		slot_set(slot, Anum_job_cost, input->cost.value);
	slot_set(slot, Anum_job_payload, JsonbPGetDatum(input->payload));
	if (input->headers)
		slot_set(slot, Anum_job_headers, JsonbPGetDatum(input->headers));
}

/*
 * Writes the tickets of up to STORE_BATCH jobs, whose rows the caller has just inserted from the
 * slots jobs[]. The table is jobq_internal.delayed if the jobs start later or are pending, else
 * jobq_internal.ready. A job of a group gets no ticket in jobq_internal.ready. Instead, this
 * function notes that the job joins the backlog of its group.
 */
void
enqueue_write_tickets(const JobTemplate *t, StoreTable *table, const JobInput *inputs,
					  TupleTableSlot **jobs, int n)
{
	bool delayed = table->which == TABLE_DELAYED;
	Ticket tickets[STORE_BATCH];
	TupleTableSlot *slots[STORE_BATCH];
	int ntickets = 0;
	int64 lo = 0;
	int64 hi = 0;

	Assert(n <= STORE_BATCH);

	if (event_wanted(t->queue, EVENT_WAITING) && !TIMESTAMP_IS_NOEND(t->visible_at))
		for (int i = 0; i < n; i++)
			event_job(t->queue, EVENT_WAITING, jobs[i], 0,
					  delayed ? t->visible_at - t->now : EVENT_NO_DELAY, NULL);
	for (int i = 0; i < n; i++)
	{
		Ticket *ticket = &tickets[ntickets];

		if (inputs[i].group_key && !delayed)
		{
			BacklogRow row = {
				.job_id = inputs[i].id, .priority = t->priority, .job_tid = jobs[i]->tts_tid};

			if (t->timeout)
				row.timeout = interval_usecs(t->timeout, "timeout", PG_INT64_MIN, PG_INT64_MAX);
			backlog_join(t->queue, inputs[i].group_key, &row);
			continue;
		}
		memset(ticket, 0, sizeof(Ticket));
		ticket->seq = ticket->job_id = inputs[i].id;
		ticket->joins = inputs[i].group_key != NULL;
		ticket->visible_at = t->visible_at;
		ticket->queue_id = t->queue->id;
		ticket->lane = LANE_FRESH;
		ticket->bytes = inputs[i].bytes <= PG_INT16_MAX ? (int16) inputs[i].bytes : 0;
		ticket->priority = t->priority;
		ticket->job_tid = jobs[i]->tts_tid;
		slots[ntickets] = store_slot(table, ntickets);
		if (delayed)
			store_delayed_fill(slots[ntickets], ticket);
		else
			store_ready_fill(slots[ntickets], ticket);
		if (ntickets++ == 0)
			lo = inputs[i].id;
		hi = inputs[i].id;
	}
	xact_count(t->queue, TOTAL_ENQUEUED, n);
	if (!TIMESTAMP_IS_NOEND(t->expires))
		tell_scheduler(TASK_EXPIRE_JOBS, t->expires);
	if (ntickets == 0)
		return;
	store_insert(table, slots, ntickets);
	xact_count(t->queue, ticket_counter(table->which, &tickets[0]), ntickets);
	if (delayed)
		xact_made_delayed(t->queue, t->visible_at);
	else
		xact_made_ready(t->queue, LANE_FRESH, t->priority, lo, hi, ntickets);
}

/* Ends a job whose time to live is over. An active one keeps running, and gives WAITING_NOT. */
static WaitingResult
expire_job(QueueInfo *queue, int64 id, TimestampTz now, bool wait)
{
	Snapshot snapshot = store_snapshot();
	WaitingResult taken = WAITING_BUSY;
	TupleTableSlot *job;
	JobTables tables;
	Waited waited;

	transition_begin(&tables);
	job = store_read_slot(tables.job);
	if (store_job_fetch(tables.job, snapshot, id, NULL, job) && transition_job_expired(job, &now) &&
		DatumGetInt32(slot_value(job, Anum_job_queue_id)) == queue->id)
		taken = take_waiting(&tables, queue, job, snapshot, wait, &waited);
	store_snapshot_done(snapshot);
	if (taken == WAITING_TAKEN)
	{
		Attempt attempt = {.attempt = waited.attempt};

		(void) transition_finish(&tables, queue, job, OUTCOME_EXPIRED, &attempt);
	}
	ExecDropSingleTupleTableSlot(job);
	transition_end(&tables);
	return taken;
}

/*
 * Does what unique_is_free() does. If the job that has the key has expired, and the scheduler has
 * not ended it yet, ends it first: a job that will never run must not make others duplicates.
 */
bool
enqueue_key_is_free(const JobTemplate *t, UniqueWork *u, const text *key, int64 *holder)
{
	while (!unique_is_free(u, key, holder))
	{
		WaitingResult expired;

		if (*holder == 0 || u->found.job_id != *holder || u->found.expires > t->now)
			return false;
		CHECK_FOR_INTERRUPTS();
		store_unique_end(&u->lookup);
		expired = expire_job(t->queue, *holder, t->now, u->wait);
		if (expired == WAITING_BUSY && !u->wait)
			*holder = 0;
		if (expired == WAITING_NOT || *holder == 0)
			return false;
	}
	return true;
}

/* Returns true if the job that u has just found for a key is a member of the batch. */
static bool
is_member(const UniqueWork *u, int64 batch, int64 holder)
{
	Snapshot snapshot = store_snapshot();
	bool member = u->found.job_id == holder ? u->found.batch == batch
											: store_is_member(snapshot, batch, holder);

	store_snapshot_done(snapshot);
	return member;
}

/*
 * Raises 42710 if a job must not be left out because the job holder has its unique key: with
 * on_conflict 'error', or if its batch or its parent would not get the work. u has looked up the
 * key. It is NULL if the same call has asked for the key before.
 */
void
enqueue_check_duplicate(const JobTemplate *t, const UniqueWork *u, const text *key, int64 holder)
{
	bool escapes = t->on_conflict == CONFLICT_KEEP && t->after.batch != 0 && u &&
				   !is_member(u, t->after.batch, holder);
	const char *hint;

	if (t->on_conflict != CONFLICT_ERROR && !escapes)
		return;
	if (t->after.children)
		hint = "A child job can have only one parent. To share work between jobs, "
			   "call jobq.enqueue() and pass the ID to jobq.await().";
	else if (escapes)
		hint = "Use another key, or on_conflict => 'skip' to leave the job out of the batch.";
	else
		hint = "Use on_conflict => 'keep' to return the existing job's ID, 'skip' to "
			   "return NULL, or 'replace' to overwrite the job.";
	ereport(ERROR,
			(errcode(ERRCODE_DUPLICATE_OBJECT),
			 errmsg("unique key \"%s\" in queue \"%s\" is already in use by job " INT64_FORMAT,
					text_to_cstring(key), t->queue->name, holder),
			 escapes && !t->after.children
				 ? errdetail("The batch would not wait for the existing job.")
				 : 0,
			 errhint("%s", hint)));
}

/* Writes the ticket and the dependencies of one job, whose row the caller has just inserted. */
void
enqueue_complete_job(const JobTemplate *t, const JobInput *input, TupleTableSlot *row)
{
	StoreTable *tickets = store_open(t->visible_at > t->now ? TABLE_DELAYED : TABLE_READY);

	enqueue_write_tickets(t, tickets, input, &row, 1);
	store_close(tickets);
	enqueue_after_attach(&t->after, t->queue, &input->id, 1);
}
