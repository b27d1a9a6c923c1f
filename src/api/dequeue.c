/*-------------------------------------------------------------------------
 *
 * dequeue.c
 *		jobq.dequeue() and jobq.complete_and_dequeue().
 *
 * claim.c takes the tickets, and this file leases their jobs. A lease is one row with one token,
 * for up to JOBQ_MAX_LEASE_JOBS jobs that have the same run timeout. A suspect has a lease of its
 * own, which shows that the worker holds it (jobs/suspect.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "api/dequeue.h"
#include "api/finish.h"
#include "api/wait.h"
#include "base/args.h"
#include "base/clock.h"
#include "cache/privileges.h"
#include "jobs/attempts.h"
#include "jobs/claim.h"
#include "jobs/drained_worker.h"
#include "jobs/event_buffer.h"
#include "jobs/group_lease.h"
#include "jobs/late_completion.h"
#include "jobs/lease.h"
#include "jobs/limit.h"
#include "jobs/session_liveness.h"
#include "jobs/step.h"
#include "jobs/suspect.h"
#include "jobs/test_transaction.h"
#include "jobs/transition.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_dequeue);
PG_FUNCTION_INFO_V1(jobq_complete_and_dequeue);

/* The leases that one dequeue writes. */
typedef struct Leasing
{
	const ClaimRequest *request;
	StoreTable *lease;
	Lease row;        /* the current lease, which write_lease() inserts */
	int64 timeout;    /* time from started to deadline, in microseconds; 0: none */
	bool may_be_lost; /* a crash may undo the leases; see xact_call_end() */
	StoreTable *job;
	TimestampTz now;  /* for transition_job_expired(), which sets it when it first needs it */
	int expired;      /* number of jobs that had expired and were ended */
	JobTables tables; /* open if expired is not 0 */
} Leasing;

/* Inserts the current lease, if it has jobs. */
static void
write_lease(Leasing *l)
{
	if (l->row.njobs == 0)
		return;
	store_lease_insert(l->lease, &l->row);
	if (l->row.group_id > 0 && !queue_is_parallel(l->request->queue))
		xact_count(l->request->queue, COUNT_GROUPS_LEASED, 1);
	tell_scheduler(TASK_END_EXPIRED_LEASES, l->row.lease_until);
	l->row.njobs = 0;
}

/*
 * Inserts the current lease and begins a new one, for jobs with this timeout. first is the ticket
 * of its first job.
 */
static void
open_lease(Leasing *l, int64 timeout, const Ticket *first)
{
	TimestampTz now = clock_now();
	int64 lease = lease_length(l->request->queue, l->request->lease, first->group_id,
							   first->group_lease_length);

	write_lease(l);
	memset(&l->row, 0, offsetof(Lease, job_ids));
	if (!TIMESTAMP_IS_NOBEGIN(first->group_lease_start))
	{
		now = first->group_lease_start; /* the group's rate limit counts from this time */
		l->may_be_lost = false;
	}
	/* An executor enforces the timeouts itself. */
	l->timeout = l->request->executor ? 0 : timeout;
	timeout = l->timeout;
	l->row.token = token_allocate(l->request->db);
	l->row.started = now;
	l->row.lease_until = timestamp_add(now, lease);
	l->row.deadline = timeout > 0 ? timestamp_add(now, timeout) : DT_NOEND;
	l->row.lease_until = Min(l->row.lease_until, l->row.deadline);
	l->row.queue_id = l->request->queue->id;
	l->row.worker = l->request->worker;
	l->row.group_id = first->group_id;
	l->row.draining = l->row.drain_told = l->row.extended_late = false;
	l->row.crashes = first->crashes;
	l->row.holder = first->crashes > 0 ? suspect_holder(l->request->worker) : 0;
	l->row.lane = first->lane;
	l->row.return_seq = first->return_seq;
	l->row.length = first->group_id > 0    ? first->group_lease_length
					: l->request->executor ? 0
										   : l->request->lease;
	l->row.session = l->request->executor  ? l->request->executor
					 : first->group_id > 0 ? liveness_key(l->request->db)
										   : 0;
}

/*
 * Returns the run timeout of a job in microseconds, or 0 if it has none. For an executor, this is
 * only the job's own timeout, because that of a handler comes before that of the queue.
 */
static int64
job_timeout(const Leasing *l, TupleTableSlot *job)
{
	bool isnull;
	Datum datum = slot_datum(job, Anum_job_timeout, &isnull);

	return isnull ? (l->request->executor ? 0 : l->request->queue->timeout)
				  : interval_usecs(DatumGetIntervalP(datum), "timeout", PG_INT64_MIN, PG_INT64_MAX);
}

/* Returns how long the job wants a lease on its group to last, in microseconds, or 0. */
static int64
job_group_lease(TupleTableSlot *job)
{
	bool isnull;
	Datum datum = slot_datum(job, Anum_job_group_lease, &isnull);

	return isnull ? 0
				  : interval_usecs(DatumGetIntervalP(datum), "group_lease", PG_INT64_MIN,
								   PG_INT64_MAX);
}

/* Copies a column of the job's row into the result. */
static inline void
copy_out(Datum *values, bool *nulls, int out, TupleTableSlot *job, int attnum)
{
	values[out] = job->tts_values[attnum - 1];
	nulls[out] = job->tts_isnull[attnum - 1];
}

/* Ends the job and returns true if its time to live is over. Otherwise returns false. */
static bool
end_expired(Leasing *l, const Ticket *ticket, TupleTableSlot *job)
{
	Attempt attempt = {.attempt = ticket->attempt};

	if (!transition_job_expired(job, &l->now))
		return false;
	if (l->expired++ == 0)
		transition_begin(&l->tables);
	(void) transition_finish(&l->tables, l->request->queue, job, OUTCOME_EXPIRED, &attempt);
	return true;
}

/* Adds a job to the current lease, and to the result. */
static void
lease_job(Leasing *l, const Ticket *ticket, TupleTableSlot *job, Deliveries *out)
{
	Datum values[NUM_DELIVERY_ANY];
	bool nulls[NUM_DELIVERY_ANY];
	TimestampTz deadline = l->row.deadline;
	int64 timeout;

	slot_getsomeattrs(job, Anum_job_batch);
	l->row.job_ids[l->row.njobs] = ticket->job_id;
	l->row.job_tids[l->row.njobs] = job->tts_tid;
	l->row.attempts[l->row.njobs] = ticket->attempt + 1;
	l->row.group_seqs[l->row.njobs] = ticket->group_seq;
	l->row.njobs++;
	if (ticket->attempt > 0)
	{
		l->may_be_lost = false;
		late_completion_forget(job);
	}
	else
		xact_time(l->request->queue, TIME_WAIT, l->row.started - store_ready_since(ticket, job));
	xact_claimed(l->request->queue, ticket->job_id);
	event_job(l->request->queue, EVENT_ACTIVE, job, ticket->attempt + 1, EVENT_NO_DELAY, NULL);

	memset(nulls, false, sizeof(nulls));
	values[DELIVERY_JOB_ID] = Int64GetDatum(ticket->job_id);
	values[DELIVERY_TOKEN] = Int64GetDatum(l->row.token);
	copy_out(values, nulls, DELIVERY_NAME, job, Anum_job_name);
	copy_out(values, nulls, DELIVERY_PAYLOAD, job, Anum_job_payload);
	copy_out(values, nulls, DELIVERY_HEADERS, job, Anum_job_headers);
	values[DELIVERY_PRIORITY] = Int32GetDatum(ticket->priority);
	values[DELIVERY_ATTEMPT] = Int32GetDatum(ticket->attempt + 1);
	/* A job has no free attempts before its first one, so that column need not be read. */
	values[DELIVERY_MAX_ATTEMPTS] = Int32GetDatum(
		ticket->attempt == 0 ? attempts_allowed(l->request->queue, job)
							 : attempts_last(l->request->queue, job, ticket->attempt + 1));
	copy_out(values, nulls, DELIVERY_GROUP_KEY, job, Anum_job_group_key);
	copy_out(values, nulls, DELIVERY_ENQUEUED_AT, job, Anum_job_created);
	values[DELIVERY_LEASE_UNTIL] = TimestampTzGetDatum(l->row.lease_until);
	if (l->request->executor && (timeout = job_timeout(l, job)) > 0)
		deadline = timestamp_add(l->row.started, timeout);
	values[DELIVERY_DEADLINE] = TimestampTzGetDatum(deadline);
	nulls[DELIVERY_DEADLINE] = TIMESTAMP_IS_NOEND(deadline);
	/* A new job cannot have any. */
	nulls[DELIVERY_STEPS] = true;
	if (ticket->lane != LANE_FRESH)
		values[DELIVERY_STEPS] =
			steps_read(l->request->queue, ticket->job_id, &nulls[DELIVERY_STEPS]);
	deliveries_add(out, l->request->queue->name, values, nulls);
}

/* What is needed to read jobs. */
typedef struct JobReader
{
	StoreTable *table;
	Snapshot snapshot;
	TupleTableSlot *slot;
} JobReader;

/*
 * Reads the job of a ticket. Returns false if the job was deleted by hand, and only the ticket was
 * left.
 */
static bool
read_job(JobReader *reader, Ticket *ticket)
{
	return store_job_fetch(reader->table, reader->snapshot, ticket->job_id, &ticket->job_tid,
						   reader->slot);
}

/* Reads the job of a ticket, and returns true if it can start. Otherwise the job is dealt with. */
static bool
read_to_start(Leasing *l, JobReader *reader, Ticket *ticket)
{
	if (read_job(reader, ticket))
		return !end_expired(l, ticket, reader->slot);
	transition_lost(l->request->queue, ticket->job_id);
	return false;
}

/*
 * Leases a job without a group. Returns the number of jobs leased, which is 0 if the job had
 * expired.
 */
static int
lease_one(Leasing *l, JobReader *reader, Ticket *ticket, Deliveries *out)
{
	int64 timeout;

	if (!read_to_start(l, reader, ticket))
		return 0;
	timeout = l->request->executor ? 0 : job_timeout(l, reader->slot);
	if (l->row.njobs == 0 || l->row.njobs == JOBQ_MAX_LEASE_JOBS || l->timeout != timeout ||
		l->row.group_id > 0 || l->row.crashes > 0 || ticket->crashes > 0)
		open_lease(l, timeout, ticket);
	lease_job(l, ticket, reader->slot, out);
	return 1;
}

/*
 * Leases the jobs that were taken from a group, in a lease of their own. They have the same
 * timeout. Returns the number of jobs leased. If it is 0, the lease ends at once.
 */
static int
lease_group(Leasing *l, JobReader *reader, Ticket *tickets, int n, Deliveries *out)
{
	int given = 0;

	for (int i = 0; i < n; i++)
	{
		if (!read_to_start(l, reader, &tickets[i]))
			continue;
		if (given++ == 0)
		{
			if (tickets[i].group_lease_length == 0)
				tickets[i].group_lease_length = job_group_lease(reader->slot);
			open_lease(l, job_timeout(l, reader->slot), &tickets[i]);
		}
		lease_job(l, &tickets[i], reader->slot, out);
	}
	if (given == 0)
		group_lease_return_unused(l->request->queue, &tickets[n - 1]);
	return given;
}

/*
 * Leases the jobs whose tickets were taken, and adds them to the result. Returns their number. Sets
 * *may_be_lost to false if a crash must not undo this (see xact_call_end()).
 */
static int
lease_tickets(const ClaimRequest *request, Ticket *tickets, int n, Deliveries *out,
			  bool *may_be_lost)
{
	int given = 0;
	JobReader reader;
	Leasing l;

	if (n == 0)
		return 0;
	reader.table = store_open(TABLE_JOB);
	reader.slot = store_read_slot(reader.table);
	reader.snapshot = store_snapshot();
	memset(&l, 0, sizeof(l));
	l.request = request;
	l.job = reader.table;
	l.lease = store_open(TABLE_LEASE);
	l.may_be_lost = true;
	for (int i = 0, run; i < n; i += run)
	{
		run = 1;
		if (tickets[i].group_id == 0)
		{
			given += lease_one(&l, &reader, &tickets[i], out);
			continue;
		}
		while (i + run < n && tickets[i + run].group_id > 0 && !tickets[i + run].starts_lease)
			run++;
		given += lease_group(&l, &reader, &tickets[i], run, out);
	}
	write_lease(&l);
	xact_count(request->queue, COUNT_ACTIVE, given);
	*may_be_lost = *may_be_lost && l.may_be_lost;
	if (l.expired > 0)
	{
		*may_be_lost = false;
		transition_end(&l.tables);
	}
	if (request->expired)
		*request->expired += l.expired;
	store_snapshot_done(reader.snapshot);
	ExecDropSingleTupleTableSlot(reader.slot);
	store_close(l.lease);
	store_close(reader.table);
	return given;
}

/*
 * Takes the next jobs of a group whose lease this transaction has ended. Called when a claim
 * has found no other job, so that no other group has to wait.
 */
static int
dequeue_same_group(const ClaimRequest *request, Deliveries *out, bool *may_be_lost)
{
	Ticket jobs[JOBQ_MAX_LEASE_JOBS];
	SuspectRoom room = {.db = request->db, .worker = request->worker};
	GroupClaim claim = {.queue = request->queue,
						.group_batch = request->group_batch,
						.room = request->executor ? NULL : &room,
						.budget = request->budget};
	Ticket ticket;
	int given = 0;

	while (given == 0 && !claim_budget_spent(request->budget) &&
		   backlog_reclaim_ticket(request->queue, request->groups, &ticket))
	{
		int n = group_lease_take(&claim, &ticket, Min(request->max_jobs, lengthof(jobs)), jobs);

		claim_budget_end(request->budget);
		given = lease_tickets(request, jobs, n, out, may_be_lost);
		CommandCounterIncrement();
	}
	suspect_room_end(&room);
	group_lease_close(&claim.tables);
	return given;
}

/* Returns true if the call can take more jobs. An executor takes one lease at a time. */
static bool
wants_more(const ClaimRequest *request, int given)
{
	return !claim_budget_spent(request->budget) &&
		   (given == 0 || (given < request->max_jobs && request->executor == 0));
}

/*
 * Takes jobs without regard to limits, and returns their number. If some of them had expired, tries
 * again to get as many as the caller wants.
 */
static int
claim_and_lease(const ClaimRequest *request, Deliveries *out, bool *may_be_lost)
{
	Ticket few[8];
	Ticket *tickets =
		request->max_jobs <= lengthof(few) ? few : palloc(request->max_jobs * sizeof(Ticket));
	ClaimRequest rest = *request;
	int expired = 0;
	int before;
	int given = 0;

	rest.expired = &expired;
	do
	{
		int last = before = expired;

		given += lease_tickets(&rest, tickets, claim_tickets(&rest, tickets), out, may_be_lost);
		/* If all jobs that were taken from a group had expired, take its next ones at once. */
		while (expired > last && wants_more(request, given))
		{
			last = expired;
			CommandCounterIncrement();
			rest.max_jobs = request->max_jobs - given;
			given += dequeue_same_group(&rest, out, may_be_lost);
		}
		rest.max_jobs = request->max_jobs - given;
	} while (expired > before && wants_more(request, given));
	if (request->expired)
		*request->expired += expired;
	if (tickets != few)
		pfree(tickets);
	return given;
}

/*
 * Takes jobs like claim_and_lease(). But if this transaction has just ended the lease of a group
 * that has turns left because of its weight, this group comes before the others of its priority.
 * Its ticket returns only at the commit, so a claim does not see it. Other groups whose leases it
 * has ended come last.
 */
static int
claim_by_turns(const ClaimRequest *request, Deliveries *out, bool *may_be_lost)
{
	ClaimRequest part = *request;
	int16 priority;
	int given;

	if (!backlog_has_turn(request->queue, request->groups, &priority))
	{
		given = claim_and_lease(request, out, may_be_lost);
		return given > 0 ? given : dequeue_same_group(request, out, may_be_lost);
	}
	part.below = &priority;
	given = claim_and_lease(&part, out, may_be_lost);
	part.below = NULL;
	if (wants_more(request, given))
	{
		part.max_jobs = request->max_jobs - given;
		given += dequeue_same_group(&part, out, may_be_lost);
	}
	if (wants_more(request, given))
	{
		part.max_jobs = request->max_jobs - given;
		given += claim_and_lease(&part, out, may_be_lost);
	}
	return given;
}

/* A function that takes jobs and adds them to the result. Returns their number. */
typedef int (*Take)(const ClaimRequest *request, Deliveries *out, bool *may_be_lost);

/*
 * Calls a function that takes jobs, for as many as the concurrency of the queue allows. Returns
 * their number.
 */
static int
take_reserved(const ClaimRequest *request, Deliveries *out, bool *may_be_lost, Take take)
{
	ClaimRequest allowed = *request;
	Reservation reservation = limit_reserve(request->queue, request->max_jobs);
	int given;

	allowed.max_jobs = reservation.jobs;
	if (allowed.max_jobs == 0)
	{
		claim_refused(request->queue);
		return 0;
	}
	given = take(&allowed, out, may_be_lost);
	limit_keep(request->queue, &reservation, given);
	return given;
}

/* Does the same, but only until the jobs cost as much as the rates of the queue allow. */
static int
take_within_rates(const ClaimRequest *request, Deliveries *out, bool *may_be_lost, Take take)
{
	ClaimBudget any_size = {.bytes = CLAIM_ANY_SIZE};
	ClaimRequest allowed = *request;
	int given;

	if (allowed.budget == NULL)
		allowed.budget = &any_size;
	allowed.budget->cost = 0;
	allowed.budget->max_cost = rate_begin_claim(request->queue);
	if (allowed.budget->max_cost == 0)
	{
		claim_refused(request->queue);
		return 0;
	}
	given = take_reserved(&allowed, out, may_be_lost, take);
	allowed.budget->max_cost = 0; /* dequeue_any() continues with other queues */
	if (rate_end_claim(request->queue, allowed.budget->cost))
		*may_be_lost = false;
	return given;
}

/* Does the same within all limits of the queue. */
static int
take_within_limits(const ClaimRequest *request, Deliveries *out, bool *may_be_lost, Take take)
{
	QueueInfo *queue = request->queue;

	if (queue->paused || limit_cools_down(queue))
	{
		claim_refused(queue);
		return 0;
	}
	if (rate_applies(queue))
		return take_within_rates(request, out, may_be_lost, take);
	return take_reserved(request, out, may_be_lost, take);
}

/*
 * Tries once to take jobs, without waiting for one. Adds them to the result, and returns their
 * number. Sets *may_be_lost to false if a crash must not undo this. Call this between
 * xact_call_begin() and xact_call_end().
 */
int
dequeue_once(const ClaimRequest *request, Deliveries *out, bool *may_be_lost)
{
	if (unlikely(xact_is_test))
		test_transaction_catch_up(request->db, request->queue);
	while (queue_begin_claim(request->queue))
	{
		int given = take_within_limits(request, out, may_be_lost, claim_by_turns);

		if (given > 0 || !request->queue->stale)
			return given;
		CHECK_FOR_INTERRUPTS();
	}
	return 0;
}

/*
 * Takes the jobs of one lease for an executor, in the order in which they must run, and adds them
 * to result as rows of jobq.delivery. Returns their number, which is at most JOBQ_MAX_LEASE_JOBS.
 * Call this between xact_call_begin() and xact_call_end().
 */
int
dequeue_for_executor(const ClaimRequest *request, Tuplestorestate *result, TupleDesc desc)
{
	Deliveries out = {.rows = result, .desc = desc};
	bool may_be_lost = true;

	return dequeue_once(request, &out, &may_be_lost);
}

/* Called by wait_unwoken() for a drained worker. */
static bool
is_undrained(void *arg)
{
	ClaimRequest *request = arg;

	request->db = call_check("dequeue", CALL_TAKES);
	return !worker_is_drained(request->db, request->worker);
}

/*
 * Returns true if the worker is drained, so that it gets no jobs. It waits all the same, for *wait
 * microseconds, because it would call again and again otherwise. If it is undrained meanwhile, this
 * returns false, and the caller must not wait any more. queue_name is the name of request->queue,
 * which may have changed, or NULL if the caller looks it up itself.
 */
bool
dequeue_is_drained(ClaimRequest *request, text *queue_name, int64 *wait)
{
	if (!worker_is_drained(request->db, request->worker))
		return false;
	if (*wait == 0 || !wait_unwoken(*wait, is_undrained, request))
		return true;
	if (queue_name)
		request->queue = privileges_queue(queue_name, PRIVILEGE_CONSUME);
	request->with_groups = true;
	*wait = 0;
	return false;
}

/* Reports to a drained worker why it gets no jobs. Called at the end of a call. */
void
dequeue_tell_drained(const ClaimRequest *request)
{
	wait_after_drain = worker_is_drained(request->db, request->worker);
	if (wait_after_drain)
		ereport(
			NOTICE,
			(errmsg("worker \"%s\" is drained and gets no jobs", text_to_cstring(request->worker)),
			 errhint("Stop the worker. To let it continue, call jobq.undrain_worker().")));
}

/* A call of dequeue() that may wait for a job. */
typedef struct DequeueWait
{
	ClaimRequest request;
	text *queue_name;
	int64 wait; /* longest wait in microseconds */
	Deliveries out;
	bool may_be_lost;
	int expired;
	bool held_back;
} DequeueWait;

/* Returns true if the call has changed something that the caller should commit soon. */
static bool
must_commit(const DequeueWait *w)
{
	return w->expired > 0 || w->held_back;
}

/* Called by wait_for_queue() after each wake-up. Returns true if the wait is over. */
static bool
dequeue_check(void *arg)
{
	DequeueWait *w = arg;

	w->request.db = call_check("dequeue", CALL_TAKES);
	w->request.queue = privileges_queue(w->queue_name, PRIVILEGE_CONSUME);
	/* The commit that drains the worker wakes all sessions, so this one uses up no wake-up. */
	if (worker_is_drained(w->request.db, w->request.worker))
		return true;
	return dequeue_once(&w->request, &w->out, &w->may_be_lost) > 0 || must_commit(w);
}

/*
 * Waits for a job and takes it. If the time has passed, tries a last time, now with_groups, because
 * the session does not wait after that.
 */
static void
wait_and_dequeue(DequeueWait *w)
{
	if (wait_for_queues(&w->request.queue, 1, false, w->request.groups, w->wait, dequeue_check, w))
		return;
	w->request.with_groups = true;
	(void) dequeue_check(w);
}

/*
 * Reads the arguments that all functions have which take jobs: max_jobs, with the number first_arg,
 * lease, worker, wait, group_batch and groups. Returns the longest wait in microseconds.
 */
int64
dequeue_read_args(FunctionCallInfo fcinfo, int first_arg, ClaimRequest *request)
{
	int64 wait;

	request->max_jobs = arg_int32_range(fcinfo, first_arg, "max_jobs", 1, 1, JOBQ_MAX_BATCH);
	request->lease = arg_interval(fcinfo, first_arg + 1, "lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	request->worker = arg_text(fcinfo, first_arg + 2, "worker", JOBQ_MAX_NAME);
	wait = arg_interval(fcinfo, first_arg + 3, "wait", 0, 0, WAIT_MAX_USECS);
	/*
	 * With with_groups, a claim can lock tickets of groups until the commit. They must not stay
	 * locked while the session waits.
	 */
	request->with_groups = wait == 0;
	request->group_batch =
		arg_int32_range(fcinfo, first_arg + 4, "group_batch", 1, 1, JOBQ_MAX_LEASE_JOBS);
	request->groups = arg_groups(fcinfo, first_arg + 5);
	return wait;
}

/*
 * Starts a dequeue() or complete_and_dequeue(). queue_arg is the number of the argument for the
 * queue, and first_arg that of max_jobs, which the other common arguments follow.
 */
static void
begin(FunctionCallInfo fcinfo, DequeueWait *w, const char *function_name, int queue_arg,
	  int first_arg)
{
	ClaimRequest *request = &w->request;

	memset(w, 0, sizeof(*w));
	request->db = call_check(function_name, CALL_TAKES);
	arg_not_null(fcinfo, queue_arg, "queue");
	w->queue_name = PG_GETARG_TEXT_PP(queue_arg);
	request->queue = privileges_queue(w->queue_name, PRIVILEGE_CONSUME);
	request->expired = &w->expired;
	request->held_back = &w->held_back;
	w->wait = dequeue_read_args(fcinfo, first_arg, request);
	deliveries_begin_rows(&w->out, fcinfo);
	w->may_be_lost = true;
	liveness_watch_client();
	xact_call_begin(request->db);
}

/*
 * jobq.dequeue(): takes up to max_jobs jobs with a lease, and returns them. If there is none, waits
 * for one, but not longer than the argument wait says.
 *
 * Errors: 42501, 42704 queue; 22004, 22023 bad argument; 0A000 isolation level; 25006 read-only;
 * 55000 disabled or not adopted.
 */
Datum
jobq_dequeue(PG_FUNCTION_ARGS)
{
	DequeueWait w;

	begin(fcinfo, &w, "dequeue", 0, 1);
	if (!dequeue_is_drained(&w.request, w.queue_name, &w.wait) &&
		dequeue_once(&w.request, &w.out, &w.may_be_lost) == 0 && w.wait > 0 && !must_commit(&w))
		wait_and_dequeue(&w);
	xact_call_end(w.may_be_lost);
	dequeue_tell_drained(&w.request);
	return (Datum) 0;
}

/*
 * jobq.complete_and_dequeue(): completes a job and takes the next ones in the same transaction. If
 * job_id and token are null, it only takes jobs. After a completion it does not wait for a job,
 * because the completion would not be committed meanwhile.
 *
 * Errors: those of complete() and dequeue().
 */
Datum
jobq_complete_and_dequeue(PG_FUNCTION_ARGS)
{
	DequeueWait w;
	bool completed = false;

	begin(fcinfo, &w, "complete_and_dequeue", 2, 4);
	if (!PG_ARGISNULL(0) || !PG_ARGISNULL(1))
	{
		completed = finish_complete_one(arg_int64(fcinfo, 0, "job_id"), token_arg(fcinfo, 1),
										PG_ARGISNULL(3) ? NULL : PG_GETARG_JSONB_P(3));
		if (completed)
		{
			w.request.with_groups = true; /* because the session does not wait now */
			w.wait = 0;
			CommandCounterIncrement();
		}
	}
	if (!dequeue_is_drained(&w.request, w.queue_name, &w.wait) &&
		dequeue_once(&w.request, &w.out, &w.may_be_lost) == 0 && w.wait > 0 && !must_commit(&w))
		wait_and_dequeue(&w);
	xact_call_end(w.may_be_lost && !completed);
	dequeue_tell_drained(&w.request);
	return (Datum) 0;
}
