/*-------------------------------------------------------------------------
 *
 * lease_tickets.c
 *		Leases the jobs whose tickets a claim has taken.
 *
 * A lease is one row with one token, for up to JOBQ_MAX_LEASE_JOBS jobs that have the same run
 * timeout. A suspect has a lease of its own, which shows that the worker holds it
 * (jobs/claims/suspect.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "utils/timestamp.h"

#include "api/lease_tickets.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "jobs/attempts.h"
#include "jobs/claims/late_completion.h"
#include "jobs/claims/lease.h"
#include "jobs/claims/session_liveness.h"
#include "jobs/claims/suspect.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/transition.h"
#include "jobs/workflows/step.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* The leases that one dequeue writes. */
typedef struct LeaseBuilder
{
	const ClaimRequest *request;
	DeliveryWriter *out;
	StoreTable *lease_table;
	Lease current;       /* the current lease, which flush_lease() inserts */
	int64 timeout_usecs; /* time from started to deadline, in microseconds; 0: none */
	TimestampTz now;     /* for job_ttl_expired(), which sets it when it first needs it */
	int nexpired;        /* number of jobs that had expired and were ended */
	JobTables tables;    /* open if expired is not 0 */
} LeaseBuilder;

/* Inserts the current lease, if it has jobs. */
static void
flush_lease(LeaseBuilder *builder)
{
	if (builder->current.njobs == 0)
		return;
	store_lease_insert(builder->lease_table, &builder->current);
	if (builder->current.group_id > 0 && !queue_is_parallel(builder->request->queue))
		xact_add_count(builder->request->queue, COUNT_GROUPS_LEASED, 1);
	scheduler_request_task(TASK_RECLAIM_EXPIRED_LEASES, builder->current.lease_until);
	builder->current.njobs = 0;
}

/*
 * Inserts the current lease and begins a new one, for jobs with this timeout. first is the ticket
 * of its first job.
 */
static void
start_new_lease(LeaseBuilder *builder, int64 timeout, const Ticket *first)
{
	TimestampTz now = clock_now();
	int64 lease_usecs =
		lease_choose_duration(builder->request->queue, builder->request->lease_usecs,
							  first->group_id, first->group_lease_usecs);

	flush_lease(builder);
	memset(&builder->current, 0, offsetof(Lease, job_ids));
	if (!TIMESTAMP_IS_NOBEGIN(first->group_lease_start))
	{
		now = first->group_lease_start; /* the group's rate limit counts from this time */
		builder->out->needs_sync_commit = true;
	}
	/* An executor enforces the timeouts itself. */
	builder->timeout_usecs = builder->request->executor_key ? 0 : timeout;
	timeout = builder->timeout_usecs;
	builder->current.token = token_allocate(builder->request->db);
	builder->current.started = now;
	builder->current.lease_until = timestamp_add(now, lease_usecs);
	builder->current.deadline = timeout > 0 ? timestamp_add(now, timeout) : DT_NOEND;
	builder->current.lease_until = Min(builder->current.lease_until, builder->current.deadline);
	builder->current.queue_id = builder->request->queue->id;
	builder->current.worker = builder->request->worker;
	builder->current.group_id = first->group_id;
	builder->current.draining = builder->current.drain_told = builder->current.extended_late =
		false;
	builder->current.crashes = first->crashes;
	builder->current.holder =
		first->crashes > 0 ? suspect_worker_hash(builder->request->worker) : 0;
	builder->current.lane = first->lane;
	builder->current.return_seq = first->return_seq;
	builder->current.length = first->group_id > 0              ? first->group_lease_usecs
							  : builder->request->executor_key ? 0
															   : builder->request->lease_usecs;
	builder->current.session = builder->request->executor_key ? builder->request->executor_key
							   : first->group_id > 0
								   ? liveness_get_session_key(builder->request->db)
								   : 0;
}

/*
 * Returns the run timeout of a job in microseconds, or 0 if it has none. For an executor, this is
 * only the job's own timeout, because that of a handler comes before that of the queue.
 */
static int64
job_timeout_usecs(const LeaseBuilder *builder, TupleTableSlot *job)
{
	bool isnull;
	Datum datum = slot_datum(job, Anum_job_timeout, &isnull);

	return isnull
			   ? (builder->request->executor_key ? 0 : builder->request->queue->timeout)
			   : interval_to_usecs(DatumGetIntervalP(datum), "timeout", PG_INT64_MIN, PG_INT64_MAX);
}

/* Returns how long the job wants a lease on its group to last, in microseconds, or 0. */
static int64
job_group_lease_usecs(TupleTableSlot *job)
{
	bool isnull;
	Datum datum = slot_datum(job, Anum_job_group_lease, &isnull);

	return isnull ? 0
				  : interval_to_usecs(DatumGetIntervalP(datum), "group_lease", PG_INT64_MIN,
									  PG_INT64_MAX);
}

/* Copies a column of the job's row into the result. */
static inline void
copy_job_column(Datum *values, bool *nulls, int column, TupleTableSlot *job, int attnum)
{
	values[column] = job->tts_values[attnum - 1];
	nulls[column] = job->tts_isnull[attnum - 1];
}

/* Ends the job and returns true if its time to live is over. Otherwise returns false. */
static bool
finish_if_expired(LeaseBuilder *builder, const Ticket *ticket, TupleTableSlot *job)
{
	JobAttempt attempt = {.number = ticket->attempt};

	if (!job_ttl_expired(job, &builder->now))
		return false;
	if (builder->nexpired++ == 0)
		transition_begin(&builder->tables);
	(void) transition_finish(&builder->tables, builder->request->queue, job, OUTCOME_EXPIRED,
							 &attempt);
	return true;
}

/* Adds a job to the current lease, and to the result. */
static void
add_job_to_lease(LeaseBuilder *builder, const Ticket *ticket, TupleTableSlot *job)
{
	Datum values[NUM_DELIVERY_COLUMNS];
	bool nulls[NUM_DELIVERY_COLUMNS];
	TimestampTz deadline = builder->current.deadline;
	int64 timeout;

	slot_getsomeattrs(job, Anum_job_batch);
	builder->current.job_ids[builder->current.njobs] = ticket->job_id;
	builder->current.job_tids[builder->current.njobs] = job->tts_tid;
	builder->current.attempts[builder->current.njobs] = ticket->attempt + 1;
	builder->current.group_seqs[builder->current.njobs] = ticket->group_seq;
	builder->current.njobs++;
	if (ticket->attempt > 0)
	{
		builder->out->needs_sync_commit = true;
		late_completion_revoke_token(job);
	}
	else
		xact_record_duration(builder->request->queue, LATENCY_WAIT,
							 builder->current.started - store_ready_since(ticket, job));
	xact_record_claim(builder->request->queue, ticket->job_id);
	event_emit_job(builder->request->queue, EVENT_ACTIVE, job, ticket->attempt + 1, EVENT_NO_DELAY,
				   NULL);

	memset(nulls, false, sizeof(nulls));
	values[DELIVERY_JOB_ID] = Int64GetDatum(ticket->job_id);
	values[DELIVERY_TOKEN] = Int64GetDatum(builder->current.token);
	copy_job_column(values, nulls, DELIVERY_NAME, job, Anum_job_name);
	copy_job_column(values, nulls, DELIVERY_PAYLOAD, job, Anum_job_payload);
	copy_job_column(values, nulls, DELIVERY_HEADERS, job, Anum_job_headers);
	values[DELIVERY_PRIORITY] = Int32GetDatum(ticket->priority);
	values[DELIVERY_ATTEMPT] = Int32GetDatum(ticket->attempt + 1);
	/* A job has no free attempts before its first one, so that column need not be read. */
	values[DELIVERY_MAX_ATTEMPTS] =
		Int32GetDatum(ticket->attempt == 0 ? attempts_allowed(builder->request->queue, job)
										   : attempts_effective_max(builder->request->queue, job,
																	ticket->attempt + 1));
	copy_job_column(values, nulls, DELIVERY_GROUP_KEY, job, Anum_job_group_key);
	copy_job_column(values, nulls, DELIVERY_ENQUEUED_AT, job, Anum_job_created);
	values[DELIVERY_LEASE_UNTIL] = TimestampTzGetDatum(builder->current.lease_until);
	if (builder->request->executor_key && (timeout = job_timeout_usecs(builder, job)) > 0)
		deadline = timestamp_add(builder->current.started, timeout);
	values[DELIVERY_DEADLINE] = TimestampTzGetDatum(deadline);
	nulls[DELIVERY_DEADLINE] = TIMESTAMP_IS_NOEND(deadline);
	/* A new job cannot have any. */
	nulls[DELIVERY_STEPS] = true;
	if (ticket->lane != LANE_FRESH)
		values[DELIVERY_STEPS] =
			steps_read(builder->request->queue, ticket->job_id, &nulls[DELIVERY_STEPS]);
	delivery_add_job(builder->out, builder->request->queue->name, values, nulls);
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
read_runnable_job(LeaseBuilder *builder, JobReader *reader, Ticket *ticket)
{
	if (read_job(reader, ticket))
		return !finish_if_expired(builder, ticket, reader->slot);
	transition_record_lost_job(builder->request->queue, ticket->job_id);
	return false;
}

/*
 * Leases a job without a group. Returns the number of jobs leased, which is 0 if the job had
 * expired.
 */
static int
lease_ungrouped_job(LeaseBuilder *builder, JobReader *reader, Ticket *ticket)
{
	int64 timeout;

	if (!read_runnable_job(builder, reader, ticket))
		return 0;
	timeout = builder->request->executor_key ? 0 : job_timeout_usecs(builder, reader->slot);
	if (builder->current.njobs == 0 || builder->current.njobs == JOBQ_MAX_LEASE_JOBS ||
		builder->timeout_usecs != timeout || builder->current.group_id > 0 ||
		builder->current.crashes > 0 || ticket->crashes > 0)
		start_new_lease(builder, timeout, ticket);
	add_job_to_lease(builder, ticket, reader->slot);
	return 1;
}

/*
 * Leases the jobs that were taken from a group, in a lease of their own. They have the same
 * timeout. Returns the number of jobs leased. If it is 0, the lease ends at once.
 */
static int
lease_group_jobs(LeaseBuilder *builder, JobReader *reader, Ticket *tickets, int n)
{
	int nleased = 0;

	for (int i = 0; i < n; i++)
	{
		if (!read_runnable_job(builder, reader, &tickets[i]))
			continue;
		if (nleased++ == 0)
		{
			if (tickets[i].group_lease_usecs == 0)
				tickets[i].group_lease_usecs = job_group_lease_usecs(reader->slot);
			start_new_lease(builder, job_timeout_usecs(builder, reader->slot), &tickets[i]);
		}
		add_job_to_lease(builder, &tickets[i], reader->slot);
	}
	if (nleased == 0)
		group_lease_release_unused(builder->request->queue, &tickets[n - 1]);
	return nleased;
}

/* Leases the jobs whose tickets were taken, and adds them to out. Returns their number. */
int
lease_tickets(const ClaimRequest *request, Ticket *tickets, int n, DeliveryWriter *out)
{
	int nleased = 0;
	JobReader reader;
	LeaseBuilder builder;

	if (n == 0)
		return 0;
	reader.table = store_open(TABLE_JOB);
	reader.slot = store_create_slot(reader.table);
	reader.snapshot = store_get_snapshot();
	memset(&builder, 0, sizeof(builder));
	builder.request = request;
	builder.out = out;
	builder.lease_table = store_open(TABLE_LEASE);
	for (int i = 0, run_length; i < n; i += run_length)
	{
		run_length = 1;
		if (tickets[i].group_id == 0)
		{
			nleased += lease_ungrouped_job(&builder, &reader, &tickets[i]);
			continue;
		}
		while (i + run_length < n && tickets[i + run_length].group_id > 0 &&
			   !tickets[i + run_length].starts_lease)
			run_length++;
		nleased += lease_group_jobs(&builder, &reader, &tickets[i], run_length);
	}
	flush_lease(&builder);
	xact_add_count(request->queue, COUNT_ACTIVE, nleased);
	if (builder.nexpired > 0)
	{
		out->needs_sync_commit = true;
		transition_end(&builder.tables);
	}
	if (request->nexpired)
		*request->nexpired += builder.nexpired;
	store_release_snapshot(reader.snapshot);
	ExecDropSingleTupleTableSlot(reader.slot);
	store_close(builder.lease_table);
	store_close(reader.table);
	return nleased;
}
