/*-------------------------------------------------------------------------
 *
 * wait_job.c
 *		CALL jobq.wait_job(): waits until a job has ended.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "executor/spi.h"
#include "funcapi.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "api/wait.h"
#include "base/args.h"
#include "base/clock.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "store/store.h"

PG_FUNCTION_INFO_V1(jobq_wait_job);

/*
 * What is known about a job. state is NULL if there is no such job or the user may not read it, and
 * for a live job until look() has found out its state.
 */
typedef struct JobState
{
	int64 job_id;
	const char *state;
	bool was_live;         /* at an earlier look */
	bool ended;            /* true also if the user can see no such job */
	Jsonb *result;         /* of an ended job, allocated in context; or NULL */
	MemoryContext context; /* outlives the transactions of look() */
} JobState;

/* Sets the end of a job, if the user may read it. Otherwise its state stays NULL. */
static void
set_ended(JobState *job, const OutcomeRow *row)
{
	MemoryContext old;

	job->ended = true;
	if (row->outcome == OUTCOME_NONE ||
		!privileges_has_job(queue_by_id(row->queue_id), PRIVILEGES_READ, row->enqueued_by))
		return;
	job->state = store_outcome_name(row->outcome);
	old = MemoryContextSwitchTo(job->context);
	job->result = row->result ? DatumGetJsonbPCopy(JsonbPGetDatum(row->result)) : NULL;
	MemoryContextSwitchTo(old);
}

/* Looks for the job among those that have ended. */
static void
find_ended(JobState *job, Snapshot snapshot)
{
	EndedSearch search = {0};
	OutcomeRow row = {.outcome = store_ended_find(&search, snapshot, job->job_id)};

	row.queue_id = search.queue_id;
	row.enqueued_by = search.enqueued_by;
	if (row.outcome == OUTCOME_NONE && job->was_live)
	{
		/* Only a final state is certainly the last one. */
		if (store_outcome_find(snapshot, job->job_id, &row) && row.outcome > OUTCOME_EXPIRED)
			row.outcome = OUTCOME_NONE;
	}
	else if (row.outcome == OUTCOME_NONE)
		(void) store_awaited_find(snapshot, job->job_id, &row);
	else if (row.outcome != OUTCOME_DEAD && !slot_attisnull(search.row, Anum_history_result))
		row.result = DatumGetJsonbP(slot_value(search.row, Anum_history_result));
	set_ended(job, &row);
	store_ended_close(&search);
}

/* Returns the state of a live job. */
static const char *
live_state(TupleTableSlot *job, Snapshot snapshot)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	StoreTable *lease = store_open_read(TABLE_LEASE);
	StoreTable *delayed = store_open_read(TABLE_DELAYED);
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
	const char *state = "ready";
	Lease *row = palloc(sizeof(Lease));
	BacklogRow place;
	Ticket ticket;
	int position;

	if (store_lease_of_job(lease, snapshot, job, row, &position))
		state = "active";
	else if (store_ticket_find(TABLE_DELAYED, delayed, snapshot, job_id, 0, 0, &ticket))
		state = ticket_delayed_state(&ticket);
	else if (store_backlog_of_job(backlog, snapshot, job_id, &place) && place.not_before != 0)
		state = place.suspended ? "suspended" : "delayed";
	store_close(backlog);
	store_close(delayed);
	store_close(lease);
	pfree(row);
	return state;
}

/* Does the work of look() for a live job. */
static void
look_at_live(JobState *job, Snapshot snapshot, TupleTableSlot *row, bool live)
{
	int32 queue_id = DatumGetInt32(slot_value(row, Anum_job_queue_id));
	text *enqueued_by = slot_text(row, Anum_job_enqueued_by);

	job->was_live = true;
	if (!privileges_has_job(queue_by_id(queue_id), PRIVILEGES_READ, enqueued_by))
		job->ended = true; /* as if there were no such job */
	else if (live)
		job->state = live_state(row, snapshot);
}

/*
 * Looks at the job and ends the transaction, so that the session then sleeps without a snapshot or
 * a lock. With live = true, also finds out the state of a live job. Call it after
 * wait_begin_call().
 */
static void
look(JobState *job, bool live)
{
	StoreTable *table;
	Snapshot snapshot;
	TupleTableSlot *slot;

	(void) call_check("wait_job", CALL_WAITS);
	PushActiveSnapshot(GetTransactionSnapshot());
	table = store_open_read(TABLE_JOB);
	snapshot = store_snapshot(); /* a single one, because a redrive moves the job */
	slot = store_read_slot(table);
	if (!store_job_fetch(table, snapshot, job->job_id, NULL, slot))
		find_ended(job, snapshot);
	else
		look_at_live(job, snapshot, slot, live);
	ExecDropSingleTupleTableSlot(slot);
	store_snapshot_done(snapshot);
	store_close(table);
	PopActiveSnapshot();
	SPI_commit();
}

static bool
has_ended(void *arg)
{
	JobState *job = arg;

	look(job, false);
	return job->ended;
}

/*
 * CALL jobq.wait_job(job_id, timeout): waits until a job has ended.
 *
 * Returns its state: completed, cancelled, expired or dead. If the time has passed before that, it
 * is ready, delayed, suspended, pending or active. If there is no such job, if the user may not
 * read it, or if job_id is null, it is null.
 *
 * Errors: 25001 in a transaction block; 22023; 0A000 isolation level; 25006 on a standby;
 * 55000 disabled or not adopted.
 */
Datum
jobq_wait_job(PG_FUNCTION_ARGS)
{
	JobState job = {.context = PortalContext};
	int64 timeout;
	TupleDesc desc;
	Datum values[2] = {0};
	bool nulls[2];

	(void) call_check("wait_job", CALL_WAITS);
	wait_check_call(fcinfo, "wait_job",
					"Call the procedure in autocommit mode, or use jobq.job() to check the "
					"job's state without waiting.");
	/* No job has the id 0. */
	job.job_id = PG_ARGISNULL(0) ? 0 : PG_GETARG_INT64(0);
	timeout = arg_interval(fcinfo, 1, "timeout", 30 * USECS_PER_SEC, 0, WAIT_MAX_USECS);
	desc = wait_begin_call(fcinfo);
	if (!wait_for_job(job.job_id, timeout, has_ended, &job))
		look(&job, true);
	wait_end_call();

	nulls[0] = job.state == NULL;
	if (job.state)
		values[0] = CStringGetTextDatum(job.state);
	nulls[1] = job.result == NULL;
	if (job.result)
		values[1] = JsonbPGetDatum(job.result);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, values, nulls)));
}
