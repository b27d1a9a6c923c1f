/*-------------------------------------------------------------------------
 *
 * wait_job.c
 *		CALL jobq.wait_job(): waits for a job to finish.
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
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_finished.h"
#include "store/store_group.h"
#include "store/store_lease.h"
#include "store/store_outcome.h"
#include "store/store_ticket.h"

PG_FUNCTION_INFO_V1(jobq_wait_job);

/*
 * Working state for wait_job(). "state" is NULL if the job does not exist or the user cannot read
 * it. For a live job, it stays NULL until poll_job() is called with need_state.
 */
typedef struct WaitJobState
{
	int64 job_id;
	const char *state;
	bool was_live;         /* did an earlier poll find the job live? */
	bool finished;         /* also true if the job is missing or hidden */
	Jsonb *result;         /* job's result (allocated in context), or NULL */
	MemoryContext context; /* survives the commits in poll_job() */
} WaitJobState;

/* Mark the job finished, and copy its state and result if the user may read them. */
static void
set_job_outcome(WaitJobState *job, const OutcomeRow *row)
{
	MemoryContext oldcontext;

	job->finished = true;
	if (row->outcome == OUTCOME_NONE ||
		!privileges_held_on_job(queue_by_id(row->queue_id), PRIVILEGES_TO_READ, row->enqueued_by))
		return;
	job->state = store_outcome_name(row->outcome);
	oldcontext = MemoryContextSwitchTo(job->context);
	job->result = row->result ? DatumGetJsonbPCopy(JsonbPGetDatum(row->result)) : NULL;
	MemoryContextSwitchTo(oldcontext);
}

/* Look up the outcome of a job that is not live. */
static void
check_finished_job(WaitJobState *job, Snapshot snapshot)
{
	FinishedJobLookup lookup = {0};
	OutcomeRow row = {.outcome = store_finished_find(&lookup, snapshot, job->job_id)};

	row.queue_id = lookup.queue_id;
	row.enqueued_by = lookup.enqueued_by;
	if (row.outcome == OUTCOME_NONE && job->was_live)
	{
		/*
		 * Use a saved outcome only if it is final: completed, cancelled or expired. Any other
		 * outcome, such as dead, may be out of date.
		 */
		if (store_outcome_find(snapshot, job->job_id, &row) && row.outcome > OUTCOME_EXPIRED)
			row.outcome = OUTCOME_NONE;
	}
	else if (row.outcome == OUTCOME_NONE)
		(void) store_outcome_find_awaited(snapshot, job->job_id, &row);
	else if (row.outcome != OUTCOME_DEAD && !slot_attisnull(lookup.row, Anum_history_result))
		row.result = DatumGetJsonbP(slot_value(lookup.row, Anum_history_result));
	set_job_outcome(job, &row);
	store_finished_close(&lookup);
}

/* Return the name of a live job's current state. */
static const char *
get_live_job_state(TupleTableSlot *job, Snapshot snapshot)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	StoreTable *lease = store_open_read(TABLE_LEASE);
	StoreTable *delayed = store_open_read(TABLE_DELAYED);
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
	const char *state = "ready";
	Lease *row = palloc(sizeof(Lease));
	BacklogRow backlog_row;
	Ticket ticket;
	int position;

	if (store_lease_find_by_job(lease, snapshot, job, row, &position))
		state = "active";
	else if (store_ticket_find(TABLE_DELAYED, delayed, snapshot, job_id, 0, 0, &ticket))
		state = ticket_delayed_state(&ticket);
	else if (store_backlog_find_job(backlog, snapshot, job_id, &backlog_row) &&
			 backlog_row.not_before != 0)
		state = backlog_row.suspended ? "suspended" : "delayed";
	store_close(backlog);
	store_close(delayed);
	store_close(lease);
	pfree(row);
	return state;
}

/* Handle the case where poll_job() finds that the job is still live. */
static void
check_live_job(WaitJobState *job, Snapshot snapshot, TupleTableSlot *row, bool need_state)
{
	int32 queue_id = DatumGetInt32(slot_value(row, Anum_job_queue_id));
	text *enqueued_by = slot_text(row, Anum_job_enqueued_by);

	job->was_live = true;
	if (!privileges_held_on_job(queue_by_id(queue_id), PRIVILEGES_TO_READ, enqueued_by))
		job->finished = true; /* act as if the job didn't exist */
	else if (need_state)
		job->state = get_live_job_state(row, snapshot);
}

/*
 * Check whether the job has finished, then commit so that the caller can sleep without holding a
 * snapshot or locks. If need_state is true, also determine a live job's state. Must be called after
 * wait_procedure_begin().
 */
static void
poll_job(WaitJobState *job, bool need_state)
{
	StoreTable *table;
	Snapshot snapshot;
	TupleTableSlot *slot;

	(void) check_call_allowed("wait_job", CALL_WAITS);
	PushActiveSnapshot(GetTransactionSnapshot());
	table = store_open_read(TABLE_JOB);
	/* Use one snapshot for all tables, since a concurrent redrive moves the job between them. */
	snapshot = store_get_snapshot();
	slot = store_create_slot(table);
	if (!store_job_fetch(table, snapshot, job->job_id, NULL, slot))
		check_finished_job(job, snapshot);
	else
		check_live_job(job, snapshot, slot, need_state);
	ExecDropSingleTupleTableSlot(slot);
	store_release_snapshot(snapshot);
	store_close(table);
	PopActiveSnapshot();
	SPI_commit();
}

static bool
job_has_finished(void *arg)
{
	WaitJobState *job = arg;

	poll_job(job, false);
	return job->finished;
}

/*
 * CALL jobq.wait_job(job_id, timeout): wait for a job to finish.
 *
 * Returns the job's state, which is completed, cancelled, expired or dead. On timeout, it is
 * instead ready, delayed, suspended, pending or active. The state is null if job_id is null, the
 * job does not exist, or the user cannot read it.
 *
 * Errors: 25001 in a transaction block; 22023 for an invalid timeout; 0A000 for an unsupported
 * isolation level; 25006 on a standby; 55000 if jobq is disabled or the database has not been
 * adopted.
 */
Datum
jobq_wait_job(PG_FUNCTION_ARGS)
{
	WaitJobState job = {.context = PortalContext};
	int64 timeout;
	TupleDesc desc;
	Datum values[2] = {0};
	bool nulls[2];

	(void) check_call_allowed("wait_job", CALL_WAITS);
	wait_require_nonatomic(fcinfo, "wait_job",
						   "Commit first and call the procedure in autocommit mode, or use "
						   "jobq.job() to check the job's state without waiting.");
	/* Treat a null ID as 0, which matches no job. */
	job.job_id = PG_ARGISNULL(0) ? 0 : PG_GETARG_INT64(0);
	timeout = arg_interval(fcinfo, 1, "timeout", 30 * USECS_PER_SEC, 0, WAIT_MAX_USECS);
	desc = wait_procedure_begin(fcinfo);
	if (!wait_for_job(job.job_id, timeout, job_has_finished, &job))
		poll_job(&job, true);
	wait_procedure_end();

	nulls[0] = job.state == NULL;
	if (job.state)
		values[0] = CStringGetTextDatum(job.state);
	nulls[1] = job.result == NULL;
	if (job.result)
		values[1] = JsonbPGetDatum(job.result);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, values, nulls)));
}
