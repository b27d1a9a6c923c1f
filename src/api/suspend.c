/*-------------------------------------------------------------------------
 *
 * suspend.c
 *		suspend() and signal(): a job waits for a message, and another session sends it.
 *
 * A suspended job holds no lease and costs nothing while it waits. It has a flagged ticket in
 * jobq_internal.delayed, which is due when the wait times out. If the job's group is waiting for
 * it, the job is in the backlog instead, and its backlog row holds the deadline.
 *
 * signal() locks the inbox of the job (jobs/workflows/signal.c), and then takes the ticket.
 * suspend() never waits for the inbox while it has the job, or the reverse: see jobs/locks.md.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "api/extend.h"
#include "api/finish.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "base/result.h"
#include "base/subtransaction.h"
#include "cache/privileges.h"
#include "jobs/event_buffer.h"
#include "jobs/take_waiting.h"
#include "jobs/transition.h"
#include "jobs/workflows/signal.h"
#include "jobs/workflows/step.h"
#include "transaction/xact.h"

/* After so many microseconds, a job asks again that could not wait for the sender of a signal. */
#define ASK_AGAIN (100 * 1000)

PG_FUNCTION_INFO_V1(jobq_suspend);
PG_FUNCTION_INFO_V1(jobq_signal);

/* Returns the name of a signal, which must not be null. */
static text *
name_arg(FunctionCallInfo fcinfo, int argno)
{
	arg_not_null(fcinfo, argno, "name");
	return arg_text(fcinfo, argno, "name", JOBQ_MAX_NAME);
}

/* Returns when a wait ends without a signal, from the arguments timeout and run_at. */
static TimestampTz
until_arg(FunctionCallInfo fcinfo, int timeout_argno, int run_at_argno)
{
	TimestampTz now = clock_now();

	if (PG_ARGISNULL(run_at_argno) && PG_ARGISNULL(timeout_argno))
		return JOBQ_NO_TIMEOUT;
	if (PG_ARGISNULL(run_at_argno))
	{
		/* A timeout that is computed from a deadline is negative in a run after that deadline. */
		int64 timeout = arg_interval(fcinfo, timeout_argno, "timeout", 0, -JOBQ_MAX_DELAY_USECS,
									 JOBQ_MAX_DELAY_USECS);

		return timestamp_add(now, Max(timeout, 0));
	}
	if (!PG_ARGISNULL(timeout_argno))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("cannot specify both timeout and run_at")));
	return arg_run_at(fcinfo, run_at_argno, now);
}

static int
by_name(const void *a, const void *b)
{
	return strcmp(*(char *const *) a, *(char *const *) b);
}

/*
 * Reads the argument any_of into names, sorted and without duplicates, and returns their number.
 * Raises 22023 if it has no name or too many, and 22004 if one is null.
 */
static int
any_of_arg(FunctionCallInfo fcinfo, int argno, Datum *names)
{
	int given;
	char **words = array_words(PG_GETARG_ARRAYTYPE_P(argno), "any_of", &given);
	int n = 0;

	if (given < 1 || given > JOBQ_MAX_ANY_OF)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("any_of must contain between 1 and %d signal names", JOBQ_MAX_ANY_OF),
				 errhint("To distinguish many events, use a single signal name and identify "
						 "the event in the payload.")));
	qsort(words, given, sizeof(char *), by_name);
	for (int i = 0; i < given; i++)
		if (i == 0 || strcmp(words[i - 1], words[i]) != 0)
			names[n++] =
				PointerGetDatum(check_text(cstring_to_text(words[i]), "any_of", JOBQ_MAX_NAME));
	return n;
}

/*
 * Returns the queue of a live job. Raises JQ001 if there is no such job, or if the current user may
 * not finish jobs of its queue. The user could otherwise lock the signals of other jobs for a
 * moment.
 */
static QueueInfo *
queue_of_job(int64 job_id)
{
	StoreTable *table = store_open(TABLE_JOB);
	TupleTableSlot *job = store_read_slot(table);
	Snapshot snapshot = store_snapshot();
	QueueInfo *queue = NULL;

	if (store_job_fetch(table, snapshot, job_id, NULL, job))
		queue = queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id)));
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(job);
	store_close(table);
	if (queue == NULL || !privileges_has(queue, PRIVILEGE_CONSUME))
		lease_lost(job_id);
	return queue;
}

/* A call of suspend() for a wait that has no answer yet. */
typedef struct Suspension
{
	SignalWait *wait;
	int32 queue_id;
	int64 token;
	SignalOutcome foreseen;
	bool may_wait; /* for the inbox: the transaction had locked no row before the call */
	bool cancelled;
} Suspension;

/*
 * Locks a job as step() does, or with to_end takes all locks that the end of its run needs. Raises
 * JQ001 if the lease is lost.
 */
static void
lock_run(int64 job_id, int64 token, bool to_end)
{
	StoreTable *table = store_open(TABLE_JOB);
	LeaseItem item = {.job_id = job_id, .token = token};
	LeaseList list;

	lease_acquire(&list, &item, 1, to_end ? LEASE_USE_OWN : LEASE_USE_FIND);
	if (to_end)
		lease_lock_jobs(&list, table, false);
	if (item.status != ITEM_LISTED || !step_lock_job(&item.token_items->lease, item.position,
													 to_end ? LEASE_EXCLUSIVE : LEASE_NO_KEY))
		lease_lost(job_id);
	lease_close(&list);
	store_close(table);
}

/* Answers the wait, or ends the run. Returns false if the call must first wait for the inbox. */
static bool
try_suspend(void *arg)
{
	Suspension *s = arg;
	int64 job_id = s->wait->job_id;
	bool has_inbox = false;

	lock_run(job_id, s->token, s->foreseen == SIGNAL_OPEN);
	if (s->foreseen == SIGNAL_OPEN)
	{
		has_inbox = signals_try_lock(job_id);
		if (!has_inbox && s->may_wait)
			return false;
	}
	signal_wait(s->queue_id, s->token, s->wait, has_inbox);
	if (s->wait->outcome == SIGNAL_OPEN)
		s->cancelled = has_inbox ? !finish_suspend_one(job_id, s->token, s->wait->until)
								 : !finish_delay_one(job_id, s->token, ASK_AGAIN);
	return true;
}

/* Waits until the inbox is free. Returns false, so that its subtransaction keeps no lock. */
static bool
wait_for_inbox(void *arg)
{
	Suspension *s = arg;

	if (!signals_try_lock(s->wait->job_id))
		signals_lock(queue_of_job(s->wait->job_id), s->wait->job_id);
	return false;
}

/* Does the work of suspend(). Returns false if the job was cancelled instead. */
static bool
answer_or_suspend(SignalWait *wait, int64 token)
{
	QueueInfo *queue = queue_of_job(wait->job_id);
	Suspension s = {.wait = wait,
					.queue_id = queue->id,
					.token = token,
					.may_wait = !TransactionIdIsValid(GetTopTransactionIdIfAny())};
	ErrorData *error = NULL;

	steps_expect(queue);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		s.foreseen = signal_foresee(wait);
		/* An answer never changes, so a run that repeats the wait only checks its lease. */
		if (wait->outcome != SIGNAL_OPEN)
		{
			extend_keep(wait->job_id, token);
			return true;
		}
		/* Only a sender that has the inbox already can have come by a deadline that has passed. */
		if (s.may_wait && s.foreseen == SIGNAL_TIMED_OUT)
			(void) subtransaction_run(wait_for_inbox, &s, &error);
		if (error == NULL &&
			(s.may_wait ? subtransaction_run(try_suspend, &s, &error) : try_suspend(&s)))
			return !s.cancelled;
		if (error == NULL)
			(void) subtransaction_run(wait_for_inbox, &s, &error);
		if (error)
			ReThrowError(error);
	}
}

/*
 * suspend(job_id, token, name, timeout, run_at, any_of): ends the lease of a job until signal() is
 * called for it with this name, or until the time is over. Then the job runs again, with its steps.
 * The attempt is not counted. The first call for a name sets the time; both times null: no limit.
 * With any_of, the job waits for the first of these signals, and name is only that of the wait.
 *
 * Returns the status 'suspended' if the worker must stop; 'cancelled' if cancel() was called for
 * the job, which has ended now; 'signal' with the payload of the oldest unread signal; or
 * 'timeout' if the time is over. In the last two cases the worker keeps the lease, and each later
 * run gets the same answer.
 *
 * Errors: 22004; 22023; JQ001; JQ002; JQ003; 25006. Above READ COMMITTED also 40001.
 */
Datum
jobq_suspend(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("suspend", CALL_USES_TOKEN);
	int64 job_id = arg_int64(fcinfo, 0, "job_id");
	int64 token = token_arg(fcinfo, 1);
	text *name = name_arg(fcinfo, 2);
	Datum names[JOBQ_MAX_ANY_OF] = {PointerGetDatum(name)};
	SignalWait wait = {.job_id = job_id, .name = name, .names = names, .started = clock_now()};
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	const char *status;
	Datum values[2];
	bool nulls[2] = {false, false};

	wait.until = until_arg(fcinfo, 3, 4);
	wait.any_of = !PG_ARGISNULL(5);
	wait.nnames = wait.any_of ? any_of_arg(fcinfo, 5, names) : 1;
	result_begin(fcinfo);
	xact_call_begin(db);
	if (!answer_or_suspend(&wait, token))
		status = "cancelled";
	else if (wait.outcome == SIGNAL_OPEN)
		status = "suspended";
	else
		status = wait.outcome == SIGNAL_CAME ? "signal" : "timeout";
	values[0] = CStringGetTextDatum(status);
	values[1] = JsonbPGetDatum(wait.answer);
	nulls[1] = wait.answer == NULL;
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	xact_call_end(false);
	return (Datum) 0;
}

/* What signal() works with. Tables are opened when they are first needed. */
typedef struct Target
{
	int64 job_id;
	JobTables tables;
	EndedSearch ended;
	TupleTableSlot *job;
	QueueInfo *queue;
} Target;

/*
 * Returns true if the job that was read waits, and can only expire, because its time to live is
 * over.
 */
static bool
has_expired(Target *t, Snapshot snapshot)
{
	StoreTable *leases;
	TimestampTz now = 0;
	Lease lease;
	int position;
	bool active;

	if (!transition_job_expired(t->job, &now))
		return false;
	leases = store_open_read(TABLE_LEASE);
	active = store_lease_of_job(leases, snapshot, t->job, &lease, &position);
	store_close(leases);
	return !active;
}

/*
 * Looks for a live job or a dead letter to which the current user may send signals. Sets its queue.
 * Raises 42501 if the user may only read the job.
 */
static bool
find_target(Target *t)
{
	Snapshot snapshot = store_snapshot();
	text *enqueued_by = NULL;

	t->queue = NULL;
	if (store_job_fetch(t->tables.job, snapshot, t->job_id, NULL, t->job))
	{
		if (!has_expired(t, snapshot))
			t->queue = queue_by_id(DatumGetInt32(slot_value(t->job, Anum_job_queue_id)));
		enqueued_by = slot_text(t->job, Anum_job_enqueued_by);
	}
	else if (store_ended_find(&t->ended, snapshot, t->job_id) == OUTCOME_DEAD)
	{
		t->queue = queue_by_id(t->ended.queue_id);
		enqueued_by = t->ended.enqueued_by;
	}
	store_snapshot_done(snapshot);
	return t->queue && privileges_may_change_job(t->queue, t->job_id, enqueued_by, true);
}

/*
 * Makes the job ready if it waits for a signal. Returns WAITING_BUSY if another transaction has
 * moved it, so that the caller must look again.
 */
static WaitingResult
end_wait(Target *t, Snapshot snapshot)
{
	WaitingResult result;
	BacklogRow row;
	Ticket ticket;
	Waited waited;
	bool waits;

	if (store_ticket_find(TABLE_DELAYED, store_open_once(&t->tables.delayed, TABLE_DELAYED),
						  snapshot, t->job_id, 0, 0, &ticket))
		waits = ticket.suspended && !TIMESTAMP_IS_NOEND(ticket.visible_at);
	else
		waits = store_backlog_of_job(store_open_once(&t->tables.backlog, TABLE_GROUP_BACKLOG),
									 snapshot, t->job_id, &row) &&
				row.suspended;
	if (!waits)
		return WAITING_NOT;
	result = take_waiting_delayed(&t->tables, t->queue, t->job, snapshot, true, &waited);
	if (result == WAITING_TAKEN)
	{
		take_waiting_wake(&t->tables, t->queue, t->job, &waited);
		event_job(t->queue, EVENT_WAITING, t->job, waited.attempt, EVENT_NO_DELAY, NULL);
	}
	return result;
}

/*
 * Does the same, and waits for other transactions that have locked the ticket. Returns true if it
 * has woken the job.
 */
static bool
wake_target(Target *t)
{
	WaitingResult result = WAITING_BUSY;

	while (result == WAITING_BUSY)
	{
		Snapshot snapshot = store_snapshot();

		CHECK_FOR_INTERRUPTS();
		result = store_job_fetch(t->tables.job, snapshot, t->job_id, NULL, t->job)
					 ? end_wait(t, snapshot)
					 : WAITING_NOT;
		store_snapshot_done(snapshot);
	}
	return result == WAITING_TAKEN;
}

/* Does the work of signal(), and returns its answer. */
static const char *
send_signal(Target *t, text *name, const Jsonb *payload, text *unique_key)
{
	Snapshot snapshot;
	SignalWait wait;
	TimestampTz now;
	bool awaited;

	if (!find_target(t))
		return "not_found";
	queue_check_json(t->queue, payload, "payload");
	signals_lock(t->queue, t->job_id);
	/* The job may have ended before this transaction had the lock. */
	if (!find_target(t))
		return "not_found";
	now = clock_now();
	snapshot = store_snapshot();
	awaited = signal_current_wait(snapshot, t->job_id, &wait) && signal_answers(&wait, name, now);
	store_snapshot_done(snapshot);
	if (!signal_append(t->queue->id, t->job_id, name, payload, unique_key, now))
		return "duplicate";
	return awaited && wake_target(t) ? "woken" : "kept";
}

/*
 * signal(job_id, name, payload, unique_key): appends a message to the signals of a job.
 *
 * Returns 'woken' if the job was suspended until a signal of this name, and else 'kept'. Returns
 * 'duplicate' if the job has a signal with this name and key, and 'not_found' if there is no live
 * or dead job with this id that the current user may change. There is no job with the id null,
 * which find_job() returns if it has found none.
 *
 * Errors: 22004; 22023; JQ003; JQ004; 25006. Above READ COMMITTED also 40001.
 */
Datum
jobq_signal(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("signal", CALL_WRITES);
	text *name = name_arg(fcinfo, 1);
	text *unique_key = arg_text(fcinfo, 3, "unique_key", JOBQ_MAX_NAME);
	Target t = {0};
	const char *answer;

	if (PG_ARGISNULL(0))
		PG_RETURN_TEXT_P(cstring_to_text("not_found"));
	t.job_id = PG_GETARG_INT64(0);
	xact_call_begin(db);
	transition_begin(&t.tables);
	t.job = store_read_slot(t.tables.job);
	answer = send_signal(&t, name, PG_ARGISNULL(2) ? NULL : PG_GETARG_JSONB_P(2), unique_key);
	transition_end(&t.tables);
	ExecDropSingleTupleTableSlot(t.job);
	store_ended_close(&t.ended);
	xact_call_end(false);
	PG_RETURN_TEXT_P(cstring_to_text(answer));
}
