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
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

/* The leases that one dequeue writes. */
typedef struct Leasing
{
	const ClaimRequest *request;
	Deliveries *out;
	StoreTable *lease;
	Lease row;        /* the current lease, which write_lease() inserts */
	int64 timeout;    /* time from started to deadline, in microseconds; 0: none */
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
		l->out->durable = true;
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
lease_job(Leasing *l, const Ticket *ticket, TupleTableSlot *job)
{
	Datum values[NUM_DELIVERY];
	bool nulls[NUM_DELIVERY];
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
		l->out->durable = true;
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
	deliveries_add(l->out, l->request->queue->name, values, nulls);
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
lease_one(Leasing *l, JobReader *reader, Ticket *ticket)
{
	int64 timeout;

	if (!read_to_start(l, reader, ticket))
		return 0;
	timeout = l->request->executor ? 0 : job_timeout(l, reader->slot);
	if (l->row.njobs == 0 || l->row.njobs == JOBQ_MAX_LEASE_JOBS || l->timeout != timeout ||
		l->row.group_id > 0 || l->row.crashes > 0 || ticket->crashes > 0)
		open_lease(l, timeout, ticket);
	lease_job(l, ticket, reader->slot);
	return 1;
}

/*
 * Leases the jobs that were taken from a group, in a lease of their own. They have the same
 * timeout. Returns the number of jobs leased. If it is 0, the lease ends at once.
 */
static int
lease_group(Leasing *l, JobReader *reader, Ticket *tickets, int n)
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
		lease_job(l, &tickets[i], reader->slot);
	}
	if (given == 0)
		group_lease_return_unused(l->request->queue, &tickets[n - 1]);
	return given;
}

/* Leases the jobs whose tickets were taken, and adds them to out. Returns their number. */
int
lease_tickets(const ClaimRequest *request, Ticket *tickets, int n, Deliveries *out)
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
	l.out = out;
	l.lease = store_open(TABLE_LEASE);
	for (int i = 0, run; i < n; i += run)
	{
		run = 1;
		if (tickets[i].group_id == 0)
		{
			given += lease_one(&l, &reader, &tickets[i]);
			continue;
		}
		while (i + run < n && tickets[i + run].group_id > 0 && !tickets[i + run].starts_lease)
			run++;
		given += lease_group(&l, &reader, &tickets[i], run);
	}
	write_lease(&l);
	xact_count(request->queue, COUNT_ACTIVE, given);
	if (l.expired > 0)
	{
		out->durable = true;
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
