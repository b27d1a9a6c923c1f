/*-------------------------------------------------------------------------
 *
 * enqueue.c
 *		jobq.enqueue() and jobq.open_batch(), and what they have in common with jobq.enqueue_many().
 *
 * An enqueue writes the row of the job and its ticket. It waits for other transactions only if the
 * job has a unique key, and another transaction has enqueued a job with the same key or is ending
 * the job that has it. A job of a group gets no ticket. It joins the backlog of its group just
 * before the commit (group_backlog.c).
 *
 * If a payload is not allowed, for example because it is too large, enqueue() raises an error.
 * enqueue_many() leaves out this job, and reports it in its result.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "api/enqueue.h"
#include "api/enqueue_replace.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/debug.h"
#include "cache/queue_cache.h"
#include "cache/privileges.h"
#include "jobs/event_buffer.h"
#include "jobs/group_backlog.h"
#include "jobs/unique_key.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_enqueue);
PG_FUNCTION_INFO_V1(jobq_open_batch);

/*
 * Returns the start time that delay or run_at asks for, or else now. Raises 22023 if both are
 * given, or if the time is infinite or too far away.
 */
static TimestampTz
start_time(FunctionCallInfo fcinfo, TimestampTz now)
{
	if (!PG_ARGISNULL(ARG_DELAY) && !PG_ARGISNULL(ARG_RUN_AT))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("delay and run_at cannot both be given"),
						errhint("Use only one of them.")));
	if (!PG_ARGISNULL(ARG_DELAY))
		return timestamp_add(now,
							 arg_interval(fcinfo, ARG_DELAY, "delay", 0, 0, JOBQ_MAX_DELAY_USECS));
	return PG_ARGISNULL(ARG_RUN_AT) ? now : arg_run_at(fcinfo, ARG_RUN_AT, now);
}

/* Reads how long the jobs keep their unique keys: the arguments unique_for and unique_until. */
static void
read_scope(FunctionCallInfo fcinfo, JobTemplate *t)
{
	int64 window =
		arg_interval(fcinfo, ARG_UNIQUE_FOR, "unique_for", 0, 1000, JOBQ_MAX_DELAY_USECS);
	char *until;

	t->unique_until = window > 0 ? timestamp_add(t->now, window) : DT_NOBEGIN;
	t->until_started = false;
	if (PG_ARGISNULL(ARG_UNIQUE_UNTIL))
		return;
	until = text_to_cstring(PG_GETARG_TEXT_PP(ARG_UNIQUE_UNTIL));
	t->until_started = strcmp(until, "started") == 0;
	if (!t->until_started && strcmp(until, "finished") != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid unique_until \"%s\"", until),
						errhint("Use started or finished.")));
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
				 errhint("Cancel the job that has the key, and enqueue a new one.")));
	t->run_at = t->visible_at;
	if (t->after.waits)
		t->visible_at = DT_NOEND;
}

/*
 * Checks the arguments that all three functions have, and fills in *t. With opens, each job is the
 * callback of a new batch.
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
	t->enqueued_by = privileges_has(t->queue, PRIVILEGE_MANAGE)
						 ? NULL
						 : cstring_to_text(GetUserNameFromId(GetUserId(), false));
	t->now = clock_now();
	t->visible_at = start_time(fcinfo, t->now);
	t->name = arg_text(fcinfo, ARG_NAME, "name", JOBQ_MAX_NAME);
	t->priority = arg_int32_range(fcinfo, ARG_PRIORITY, "priority", JOBQ_DEFAULT_PRIORITY,
								  PG_INT16_MIN, PG_INT16_MAX);
	t->max_attempts = arg_int32_range(fcinfo, ARG_MAX_ATTEMPTS, "max_attempts",
									  t->queue->max_attempts, 1, JOBQ_MAX_ATTEMPTS);
	(void) arg_interval(fcinfo, ARG_TIMEOUT, "timeout", 0, 1000, JOBQ_MAX_DELAY_USECS);
	t->timeout = PG_ARGISNULL(ARG_TIMEOUT) ? NULL : PG_GETARG_INTERVAL_P(ARG_TIMEOUT);
	(void) arg_interval(fcinfo, ARG_GROUP_LEASE, "group_lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	t->group_lease = PG_ARGISNULL(ARG_GROUP_LEASE) ? NULL : PG_GETARG_INTERVAL_P(ARG_GROUP_LEASE);
	t->expires = DT_NOEND;
	expires_in = arg_interval(fcinfo, ARG_EXPIRES_IN, "expires_in", 0, 1000, JOBQ_MAX_DELAY_USECS);
	if (expires_in > 0)
		t->expires = timestamp_add(t->now, expires_in);
	t->on_conflict = arg_on_conflict(fcinfo, ARG_ON_CONFLICT, CONFLICT_KEEP);
	read_scope(fcinfo, t);
	read_after(fcinfo, opens, t);
	if (t->run_at >= t->expires)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("the job would expire before it can start"),
				 errhint("expires_in counts from now, so it must be longer than the delay.")));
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
		if (t->until_started)
			slot_set(slot, Anum_job_unique_started, BoolGetDatum(false));
		if (!TIMESTAMP_IS_NOBEGIN(t->unique_until))
			slot_set(slot, Anum_job_unique_until, TimestampTzGetDatum(t->unique_until));
	}
	if (t->after.waits)
	{
		slot_set(slot, Anum_job_after_dead, CharGetDatum(t->after.policy));
		if (t->run_at > t->now)
			slot_set(slot, Anum_job_run_at, TimestampTzGetDatum(t->run_at));
	}
	if (t->after.batch != 0)
		slot_set(slot, Anum_job_batch, Int64GetDatum(t->after.batch));
	if (t->enqueued_by)
		slot_set(slot, Anum_job_enqueued_by, PointerGetDatum(t->enqueued_by));
	slot_set(slot, Anum_job_payload, JsonbPGetDatum(input->payload));
	if (input->headers)
		slot_set(slot, Anum_job_headers, JsonbPGetDatum(input->headers));
}

/*
 * Writes the tickets of up to STORE_BATCH jobs, whose rows the caller has just inserted from the
 * slots jobs[]. The table is jobq.delayed if the jobs start later or are pending, else jobq.ready.
 * A job of a group gets no ticket in jobq.ready. Instead, this function notes that the job joins
 * the backlog of its group.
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

	if (event_wanted(t->queue, EVENT_WAITING) && !t->after.waits)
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

			backlog_join(t->queue, inputs[i].group_key, &row);
			continue;
		}
		memset(ticket, 0, sizeof(Ticket));
		ticket->seq = ticket->job_id = inputs[i].id;
		ticket->joins = inputs[i].group_key != NULL;
		ticket->visible_at = t->visible_at;
		ticket->queue_id = t->queue->id;
		ticket->lane = LANE_FRESH;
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

/* Raises 42710, because the job holder has the unique key. */
void
enqueue_key_taken(const JobTemplate *t, const text *key, int64 holder)
{
	ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
					errmsg("unique key \"%s\" of queue \"%s\" is taken by job " INT64_FORMAT,
						   text_to_cstring(key), t->queue->name, holder),
					errhint("Use on_conflict => 'keep' to get that job's id, "
							"or 'replace' to give it the new content.")));
}

/*
 * Gives the content of a new job to the job that has its unique key. Returns false if that job does
 * not wait any more, or if another transaction has locked it.
 */
bool
enqueue_replace(const JobTemplate *t, StoreTable *job, JobInput *input, int64 holder)
{
	TupleTableSlot *slot = store_slot(job, 0);

	input->id = holder;
	enqueue_fill(slot, t, input);
	return enqueue_replace_job(t->queue, holder, slot, t->visible_at);
}

/*
 * Inserts the row of a job with a unique key. Returns false if another job has the key, and sets
 * input->id to the id of that job. With on_conflict => 'replace', that job gets the new content if
 * it still waits. With 'error', raises 42710.
 */
static bool
insert_unique(const JobTemplate *t, StoreTable *job, JobInput *input)
{
	int64 holder = 0;
	bool inserted = false;
	UniqueWork u;

	unique_begin(&u, t->queue, job, true);
	while (!inserted && unique_is_free(&u, input->unique_key, 0, &holder))
	{
		TupleTableSlot *row;

		DEBUG_POINT("key-looked-at");
		/* Allocate the id only now, so that duplicates do not use up ids. */
		if (input->id == 0)
			input->id = id_allocate(t->db);
		row = store_slot(job, 0);
		enqueue_fill(row, t, input);
		inserted = unique_insert(&u, job, row);
	}
	unique_end(&u);
	if (inserted)
		return true;
	if (t->on_conflict == CONFLICT_ERROR)
		enqueue_key_taken(t, input->unique_key, holder);
	if (t->on_conflict == CONFLICT_REPLACE)
		(void) enqueue_replace(t, job, input, holder);
	input->id = holder;
	return false;
}

/*
 * Inserts the row of a job and sets input->id. Returns false if another job has the unique key;
 * input->id is then the id of that job.
 */
static bool
insert_row(const JobTemplate *t, StoreTable *job, JobInput *input)
{
	TupleTableSlot *row;

	if (input->unique_key)
		return insert_unique(t, job, input);
	input->id = id_allocate(t->db);
	row = store_slot(job, 0);
	enqueue_fill(row, t, input);
	store_insert(job, &row, 1);
	return true;
}

/* Does the work of enqueue() and, with opens, of open_batch(). */
Datum
enqueue_one(FunctionCallInfo fcinfo, const char *function_name, bool opens)
{
	JobTemplate t;
	StoreTable *job;
	StoreTable *tickets;
	JobInput input = {0};

	enqueue_read(fcinfo, function_name, opens, &t);
	input.group_key = arg_text(fcinfo, ARG_GROUP_KEY, "group_key", JOBQ_MAX_NAME);
	input.unique_key = arg_text(fcinfo, ARG_UNIQUE_KEY, "unique_key", JOBQ_MAX_NAME);
	arg_not_null(fcinfo, ARG_PAYLOAD, "payload");
	input.payload = PG_GETARG_JSONB_P(ARG_PAYLOAD);
	queue_check_json(t.queue, input.payload, "payload");
	if (!PG_ARGISNULL(ARG_HEADERS))
	{
		input.headers = PG_GETARG_JSONB_P(ARG_HEADERS);
		if (!JB_ROOT_IS_OBJECT(input.headers))
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("headers must be a JSON object")));
		queue_check_json(t.queue, input.headers, "headers");
	}

	xact_call_begin(t.db);
	job = store_open(TABLE_JOB);
	if (insert_row(&t, job, &input))
	{
		tickets = store_open(t.visible_at > t.now ? TABLE_DELAYED : TABLE_READY);
		enqueue_write_tickets(&t, tickets, &input, job->slots, 1);
		store_close(tickets);
		enqueue_after_attach(&t.after, t.queue, &input.id, 1);
	}
	store_close(job);
	xact_call_end(false);
	PG_RETURN_INT64(input.id);
}

/*
 * jobq.enqueue(): enqueues a job and returns its id. If another job has the unique key, returns the
 * id of that job.
 *
 * Errors: 22004, 22023 bad argument; 42501, 42704 queue; JQ004 payload or headers too large; 42710
 * if the key is taken and on_conflict is 'error'; those of enqueue_after_read().
 */
Datum
jobq_enqueue(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "enqueue", false);
}

/*
 * jobq.open_batch(): opens a batch. Enqueues its callback, which is pending until the batch is
 * closed and its members have completed. The id of this job is also the id of the batch. Otherwise
 * the same as enqueue().
 */
Datum
jobq_open_batch(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "open_batch", true);
}
