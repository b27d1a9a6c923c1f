/*-------------------------------------------------------------------------
 *
 * purge_queue.c
 *		purge_queue.
 *
 * A purge runs while the queue is in use, so it skips jobs that another transaction has locked.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/array.h"

#include "admin/purge_queue.h"
#include "base/args.h"
#include "base/counters.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/groups/group_lease.h"
#include "jobs/transition.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "store/store_queue.h"
#include "transaction/xact.h"

/* The states whose jobs purge_queue deletes. */
typedef struct PurgeStates
{
	bool ready;
	bool delayed;
	bool suspended;
	bool pending;
	bool dead;
	bool completed;
	bool lost;
} PurgeStates;

/*
 * Reads the argument states. Raises 22023 for an unknown state or 'active', and 22004 for a null.
 */
static void
read_states(FunctionCallInfo fcinfo, PurgeStates *states)
{
	char **words;
	int n;

	memset(states, 0, sizeof(*states));
	if (PG_ARGISNULL(1))
		return;
	words = array_words(PG_GETARG_ARRAYTYPE_P(1), "states", &n);
	for (int i = 0; i < n; i++)
	{
		char *state = words[i];

		if (strcmp(state, "ready") == 0)
			states->ready = true;
		else if (strcmp(state, "delayed") == 0)
			states->delayed = true;
		else if (strcmp(state, "suspended") == 0)
			states->suspended = true;
		else if (strcmp(state, "pending") == 0)
			states->pending = true;
		else if (strcmp(state, "dead") == 0)
			states->dead = true;
		else if (strcmp(state, "completed") == 0)
			states->completed = true;
		else if (strcmp(state, "lost") == 0)
			states->lost = true;
		else if (strcmp(state, "active") == 0)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("cannot purge active jobs"),
					 errhint("Cancel them with jobq.cancel(). To permanently delete the "
							 "queue and all its jobs, call jobq.drop_queue() with force => "
							 "true.")));
		else
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("cannot purge jobs in state \"%s\"", state),
							errhint("Valid states are \"ready\", \"delayed\", \"suspended\", "
									"\"pending\", \"dead\", \"completed\", and \"lost\".")));
	}
}

/*
 * Deletes the jobs of n tickets, which this transaction has deleted. Returns how many jobs it has
 * deleted.
 */
static int64
delete_jobs_of(JobTables *tables, QueueInfo *queue, TupleTableSlot *slot, Ticket *tickets, int n)
{
	Snapshot snapshot = store_snapshot(); /* newer than the deletion of the tickets */
	int64 deleted = 0;

	for (int i = 0; i < n; i++)
		if (store_job_fetch(tables->job, snapshot, tickets[i].job_id, &tickets[i].job_tid, slot) &&
			transition_delete(tables, queue, slot))
			deleted++;
	ExecClearTuple(slot);
	store_snapshot_done(snapshot);
	return deleted;
}

/*
 * Deletes the jobs of a queue that have a ticket, and are in the state of this counter. Skips
 * tickets that another transaction has locked. Returns how many jobs it has deleted, which is max
 * at most.
 */
static int64
purge_waiting(QueueInfo *queue, JobqCounter state, int64 max)
{
	JobqTable which = state == COUNT_READY ? TABLE_READY : TABLE_DELAYED;
	StoreTable *table = store_open(which);
	Snapshot snapshot = store_snapshot();
	Ticket *tickets = palloc(STORE_BATCH * sizeof(Ticket));
	TupleTableSlot *slot;
	JobTables tables;
	QueueScan scan;
	int n = 0;
	int64 deleted = 0;

	transition_begin(&tables);
	slot = store_read_slot(tables.job);
	store_queue_scan(&scan, table, snapshot, queue->id);
	while (deleted + n < max && store_queue_next(&scan))
	{
		Ticket *ticket = &tickets[n];

		store_ticket_read(which, scan.slot, ticket);
		if (ticket_counter(which, ticket) != state)
			continue;
		if (ticket->group_id > 0 || !store_take(table, &ticket->tid, snapshot))
			continue; /* The commit deletes the ticket of a group that has no jobs left. */
		xact_count(queue, state, -1);
		if (which == TABLE_READY)
			xact_took_ready(queue, ticket->lane, ticket->priority, ticket->seq);
		if (++n == STORE_BATCH)
		{
			deleted += delete_jobs_of(&tables, queue, slot, tickets, n);
			n = 0;
		}
	}
	store_queue_end(&scan);
	deleted += delete_jobs_of(&tables, queue, slot, tickets, n);
	ExecDropSingleTupleTableSlot(slot);
	transition_end(&tables);
	store_snapshot_done(snapshot);
	store_close(table);
	return deleted;
}

/*
 * Deletes the jobs in the backlog of a group that are in this state. Skips those that another
 * transaction has locked. Returns how many jobs it has deleted, which is max at most.
 */
static int64
purge_backlog(QueueInfo *queue, StoreTable *backlog, JobTables *tables, Snapshot snapshot,
			  int64 group_id, const text *key, JobqCounter state, int64 max)
{
	TupleTableSlot *job = store_read_slot(tables->job);
	StoreScan scan;
	int64 deleted = 0;

	store_backlog_scan(&scan, backlog, snapshot, group_id, PG_INT64_MIN);
	while (deleted < max && store_scan_next(&scan))
	{
		BacklogRow row;
		Snapshot later;

		CHECK_FOR_INTERRUPTS();
		store_backlog_read(scan.slot, &row);
		if (state != COUNT_READY && row.not_before == 0)
			break; /* All jobs behind a ready one are ready. */
		if (backlog_counter(&row) != state || !store_take(backlog, &row.tid, snapshot))
			continue;
		xact_count(queue, state, -1);
		backlog_changed(queue, key, false);
		later = store_snapshot();
		if (store_job_fetch(tables->job, later, row.job_id, &row.job_tid, job) &&
			transition_delete(tables, queue, job))
			deleted++;
		store_snapshot_done(later);
	}
	store_scan_end(&scan);
	ExecDropSingleTupleTableSlot(job);
	return deleted;
}

/* Does the same for all groups of a queue. */
static int64
purge_backlogs(QueueInfo *queue, JobqCounter state, int64 max)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	StoreTable *backlog = store_open(TABLE_GROUP_BACKLOG);
	Snapshot snapshot = store_snapshot();
	JobTables tables;
	QueueScan scan;
	int64 deleted = 0;

	transition_begin(&tables);
	store_queue_scan(&scan, job_group, snapshot, queue->id);
	while (deleted < max && store_queue_next(&scan))
		deleted += purge_backlog(queue, backlog, &tables, snapshot,
								 DatumGetInt64(slot_value(scan.slot, Anum_job_group_id)),
								 DatumGetTextPP(slot_value(scan.slot, Anum_job_group_group_key)),
								 state, max - deleted);
	store_queue_end(&scan);
	transition_end(&tables);
	store_snapshot_done(snapshot);
	store_close(backlog);
	store_close(job_group);
	return deleted;
}

/* Does the same for the jobs that would join their groups when this transaction commits. */
static int64
purge_joining(QueueInfo *queue, int64 max)
{
	Snapshot snapshot = store_snapshot();
	int64 *ids;
	int n = backlog_joining(&ids);
	JobTables tables;
	int64 deleted = 0;

	transition_begin(&tables);
	for (int i = 0; i < n && deleted < max; i++)
	{
		TupleTableSlot *job = transition_read_job(&tables, snapshot, ids[i], NULL);
		BacklogRow row;

		CHECK_FOR_INTERRUPTS();
		if (job && DatumGetInt32(slot_value(job, Anum_job_queue_id)) == queue->id &&
			backlog_forget(ids[i], &row))
			deleted += transition_delete(&tables, queue, job);
	}
	transition_end(&tables);
	store_snapshot_done(snapshot);
	return deleted;
}

/*
 * Deletes the dead letters of a queue. Skips those that another transaction has locked. Returns how
 * many it has deleted, which is max at most.
 */
static int64
purge_dead(QueueInfo *queue, int64 max)
{
	StoreTable *table = store_open(TABLE_DEAD_LETTER);
	Snapshot snapshot = store_snapshot();
	QueueScan scan;
	BlockedGroup blocked;
	Datum key_datum;
	bool isnull;
	int64 deleted = 0;

	store_queue_scan(&scan, table, snapshot, queue->id);
	while (deleted < max && store_queue_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		if (!store_take(table, &tid, snapshot))
			continue;
		deleted++;
		outcome_dismiss(scan.slot);
		erase_note(DatumGetInt64(slot_value(scan.slot, Anum_dead_letter_id)));
		key_datum = slot_datum(scan.slot, Anum_dead_letter_group_key, &isnull);
		/* If the dead letter blocks its group, the group continues. */
		if (!isnull)
			(void) group_lease_unblock(queue, DatumGetTextPP(key_datum),
									   DatumGetInt64(slot_value(scan.slot, Anum_dead_letter_id)),
									   &blocked);
	}
	store_queue_end(&scan);
	store_snapshot_done(snapshot);
	store_close(table);
	xact_count(queue, COUNT_DEAD, -deleted);
	return deleted;
}

/*
 * Deletes up to max of a queue's jobs from a history table or from jobq_internal.lost_job, and
 * returns their number. Skips locked rows unless wait is true. erase_noted_jobs() must follow.
 */
int64
purge_table(QueueInfo *queue, JobqTable which, bool wait, int64 max)
{
	Snapshot snapshot = store_snapshot();
	StoreTable *table = store_open(which);
	QueueScan scan;
	int64 deleted = 0;

	store_queue_scan(&scan, table, snapshot, queue->id);
	while (deleted < max && store_queue_next(&scan))
	{
		TupleTableSlot *slot = scan.slot;
		int64 job_id = DatumGetInt64(slot_value(slot, 1)); /* the first column in both tables */
		bool taken = store_take(table, &slot->tts_tid, snapshot);

		if (!taken && wait)
			taken = store_delete(table, &slot->tts_tid, true) == TM_Ok;
		if (!taken)
			continue;
		deleted++;
		if (which == TABLE_LOST_JOB)
			store_failures_delete(job_id);
		else
			outcome_keep_deleted(slot);
		erase_note(job_id);
	}
	store_queue_end(&scan);
	store_close(table);
	store_snapshot_done(snapshot);
	return deleted;
}

/*
 * purge_queue(queue, states, max_jobs): deletes the jobs of a queue that are in one of the states,
 * at most max_jobs, and returns their number. The states are ready, delayed, suspended, pending,
 * dead, lost, and completed, which means the whole history. Skips jobs that another transaction has
 * locked.
 *
 * Errors: 42501, 42704 queue; 22023 unknown state, 'active', or max_jobs; 22004.
 */
PG_FUNCTION_INFO_V1(jobq_purge_queue);
Datum
jobq_purge_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("purge_queue", CALL_WRITES);
	QueueInfo *queue = privileges_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	PurgeStates states;
	int64 max = arg_int32_range(fcinfo, 2, "max_jobs", 0, 1, PG_INT32_MAX);
	int64 left = max; /* how many more jobs the call may delete */

	read_states(fcinfo, &states);
	arg_check_scope(fcinfo, 2, "max_jobs",
					"Omit the argument to delete all jobs in the specified states.");
	xact_call_begin(db);
	if (states.ready)
	{
		left -= purge_waiting(queue, COUNT_READY, left);
		left -= purge_backlogs(queue, COUNT_READY, left);
		left -= purge_joining(queue, left);
	}
	if (states.delayed)
	{
		left -= purge_waiting(queue, COUNT_DELAYED, left);
		left -= purge_backlogs(queue, COUNT_DELAYED, left);
	}
	if (states.suspended)
	{
		left -= purge_waiting(queue, COUNT_SUSPENDED, left);
		left -= purge_backlogs(queue, COUNT_SUSPENDED, left);
	}
	if (states.pending)
		left -= purge_waiting(queue, COUNT_PENDING, left);
	if (states.dead)
		left -= purge_dead(queue, left);
	for (JobqTable which = TABLE_HISTORY; states.completed && which < NUM_TABLES; which++)
		left -= purge_table(queue, which, false, left);
	if (states.lost)
		left -= purge_table(queue, TABLE_LOST_JOB, false, left);
	erase_noted_jobs();
	xact_call_end(false);
	PG_RETURN_INT64(max - left);
}
