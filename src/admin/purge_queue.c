/*-------------------------------------------------------------------------
 *
 * purge_queue.c
 *		jobq.purge_queue(): deletes a queue's jobs by state.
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
#include "store/store_failure.h"
#include "store/store_group.h"
#include "store/store_queue.h"
#include "store/store_ticket.h"
#include "store/store_unique.h"
#include "transaction/xact.h"

/* Which job states to purge. */
typedef struct JobStatesToPurge
{
	bool ready;
	bool delayed;
	bool suspended;
	bool pending;
	bool dead;
	bool completed;
	bool lost;
} JobStatesToPurge;

/*
 * Parse the states argument. Raises 22023 for 'active' or an unknown state, and 22004 for a null
 * element.
 */
static void
parse_states_arg(FunctionCallInfo fcinfo, JobStatesToPurge *states)
{
	char **names;
	int n;

	memset(states, 0, sizeof(*states));
	if (PG_ARGISNULL(1))
		return;
	names = text_array_to_cstrings(PG_GETARG_ARRAYTYPE_P(1), "states", &n);
	for (int i = 0; i < n; i++)
	{
		char *state = names[i];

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
 * Delete the job rows for n tickets that we have already deleted. Returns the number of jobs
 * deleted.
 */
static int64
delete_jobs_for_tickets(JobTables *tables, QueueInfo *queue, TupleTableSlot *slot, Ticket *tickets,
						int n)
{
	Snapshot snapshot = store_get_snapshot(); /* must be taken after deleting the tickets */
	int64 ndeleted = 0;

	for (int i = 0; i < n; i++)
		if (store_job_fetch(tables->job, snapshot, tickets[i].job_id, &tickets[i].job_tid, slot) &&
			transition_delete(tables, queue, slot))
			ndeleted++;
	ExecClearTuple(slot);
	store_release_snapshot(snapshot);
	return ndeleted;
}

/*
 * Delete up to max_jobs jobs in the given state, considering only jobs that have their own ticket.
 * Locked tickets are skipped. Returns the number of jobs deleted.
 */
static int64
purge_waiting_jobs(QueueInfo *queue, JobqCounter state, int64 max_jobs)
{
	JobqTable table_id = state == COUNT_READY ? TABLE_READY : TABLE_DELAYED;
	StoreTable *table = store_open(table_id);
	Snapshot snapshot = store_get_snapshot();
	Ticket *tickets = palloc(STORE_BATCH_SIZE * sizeof(Ticket));
	TupleTableSlot *slot;
	JobTables tables;
	QueueScan scan;
	int n = 0;
	int64 ndeleted = 0;

	transition_begin(&tables);
	slot = store_create_slot(tables.job);
	store_queue_scan_begin(&scan, table, snapshot, queue->id);
	while (ndeleted + n < max_jobs && store_queue_scan_next(&scan))
	{
		Ticket *ticket = &tickets[n];

		store_ticket_read(table_id, scan.slot, ticket);
		if (ticket_counter(table_id, ticket) != state)
			continue;
		if (ticket->group_id > 0 || !store_try_delete(table, &ticket->tid, snapshot))
			continue; /* group tickets are deleted at commit, if the group is empty */
		xact_add_to_counter(queue, state, -1);
		if (table_id == TABLE_READY)
			xact_record_removed_ticket(queue, ticket->lane, ticket->priority, ticket->seq);
		if (++n == STORE_BATCH_SIZE)
		{
			ndeleted += delete_jobs_for_tickets(&tables, queue, slot, tickets, n);
			n = 0;
		}
	}
	store_queue_scan_end(&scan);
	ndeleted += delete_jobs_for_tickets(&tables, queue, slot, tickets, n);
	ExecDropSingleTupleTableSlot(slot);
	transition_end(&tables);
	store_release_snapshot(snapshot);
	store_close(table);
	return ndeleted;
}

/*
 * Delete up to max_jobs jobs in the given state from a group's backlog, skipping locked rows.
 * Returns the number of jobs deleted.
 */
static int64
purge_backlog(QueueInfo *queue, StoreTable *backlog, JobTables *tables, Snapshot snapshot,
			  int64 group_id, const text *key, JobqCounter state, int64 max_jobs)
{
	TupleTableSlot *job = store_create_slot(tables->job);
	StoreScan scan;
	int64 ndeleted = 0;

	store_backlog_scan(&scan, backlog, snapshot, group_id, PG_INT64_MIN);
	while (ndeleted < max_jobs && store_scan_next(&scan))
	{
		BacklogRow row;
		Snapshot fresh_snapshot;

		CHECK_FOR_INTERRUPTS();
		store_backlog_read(scan.slot, &row);
		if (state != COUNT_READY && row.not_before == 0)
			break; /* this job and all later ones are ready */
		if (backlog_counter(&row) != state || !store_try_delete(backlog, &row.tid, snapshot))
			continue;
		xact_add_to_counter(queue, state, -1);
		backlog_record_change(queue, key, false);
		fresh_snapshot = store_get_snapshot();
		if (store_job_fetch(tables->job, fresh_snapshot, row.job_id, &row.job_tid, job) &&
			transition_delete(tables, queue, job))
			ndeleted++;
		store_release_snapshot(fresh_snapshot);
	}
	store_scan_end(&scan);
	ExecDropSingleTupleTableSlot(job);
	return ndeleted;
}

/* Call purge_backlog() for each of the queue's groups. */
static int64
purge_backlogs(QueueInfo *queue, JobqCounter state, int64 max_jobs)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	StoreTable *backlog = store_open(TABLE_GROUP_BACKLOG);
	Snapshot snapshot = store_get_snapshot();
	JobTables tables;
	QueueScan scan;
	int64 ndeleted = 0;

	transition_begin(&tables);
	store_queue_scan_begin(&scan, job_group, snapshot, queue->id);
	while (ndeleted < max_jobs && store_queue_scan_next(&scan))
		ndeleted += purge_backlog(queue, backlog, &tables, snapshot,
								  DatumGetInt64(slot_value(scan.slot, Anum_job_group_id)),
								  DatumGetTextPP(slot_value(scan.slot, Anum_job_group_group_key)),
								  state, max_jobs - ndeleted);
	store_queue_scan_end(&scan);
	transition_end(&tables);
	store_release_snapshot(snapshot);
	store_close(backlog);
	store_close(job_group);
	return ndeleted;
}

/*
 * Purge up to max_jobs grouped jobs that aren't in a backlog yet, because this transaction won't
 * add them until it commits. Returns the number of jobs deleted.
 */
static int64
purge_deferred_group_jobs(QueueInfo *queue, int64 max_jobs)
{
	Snapshot snapshot = store_get_snapshot();
	int64 *ids;
	int n = backlog_get_joining_jobs(&ids);
	JobTables tables;
	int64 ndeleted = 0;

	transition_begin(&tables);
	for (int i = 0; i < n && ndeleted < max_jobs; i++)
	{
		TupleTableSlot *job = transition_read_job(&tables, snapshot, ids[i], NULL);
		BacklogRow row;

		CHECK_FOR_INTERRUPTS();
		if (job && DatumGetInt32(slot_value(job, Anum_job_queue_id)) == queue->id &&
			backlog_cancel_join(ids[i], &row))
			ndeleted += transition_delete(&tables, queue, job);
	}
	transition_end(&tables);
	store_release_snapshot(snapshot);
	return ndeleted;
}

/*
 * Clean up after deleting a dead letter at a user's request: free its unique key, and unblock its
 * group if it was blocking it.
 */
void
purge_finish_dead_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *dead)
{
	int64 job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id));
	text *unique_key = slot_text(dead, Anum_dead_letter_unique_key);
	text *group_key = slot_text(dead, Anum_dead_letter_group_key);
	BlockedGroup blocked;

	xact_add_to_counter(queue, COUNT_DEAD, -1);
	outcome_record_dismissal(dead);
	if (unique_key)
		store_unique_windows_delete(store_ensure_open(&tables->unique_window, TABLE_UNIQUE_WINDOW),
									queue->id, unique_key, job_id, false);
	if (group_key)
		(void) group_lease_unblock(queue, group_key, job_id, &blocked);
}

/* Delete up to max_jobs dead letters, skipping locked rows. Returns the number deleted. */
static int64
purge_dead_jobs(QueueInfo *queue, int64 max_jobs)
{
	StoreTable *table = store_open(TABLE_DEAD_LETTER);
	Snapshot snapshot = store_get_snapshot();
	QueueScan scan;
	JobTables tables;
	int64 ndeleted = 0;

	transition_begin(&tables);
	store_queue_scan_begin(&scan, table, snapshot, queue->id);
	while (ndeleted < max_jobs && store_queue_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		if (!store_try_delete(table, &tid, snapshot))
			continue;
		ndeleted++;
		erase_add_job(DatumGetInt64(slot_value(scan.slot, Anum_dead_letter_id)));
		purge_finish_dead_job(&tables, queue, scan.slot);
	}
	store_queue_scan_end(&scan);
	transition_end(&tables);
	store_release_snapshot(snapshot);
	store_close(table);
	return ndeleted;
}

/*
 * Delete up to max_jobs of the queue's rows from a history table or jobq_internal.lost_job, and
 * return the number deleted. Locked rows are skipped unless wait is true. The caller must call
 * erase_flush_jobs() afterward.
 */
int64
purge_table(QueueInfo *queue, JobqTable table_id, bool wait, int64 max_jobs)
{
	Snapshot snapshot = store_get_snapshot();
	StoreTable *table = store_open(table_id);
	QueueScan scan;
	int64 ndeleted = 0;

	store_queue_scan_begin(&scan, table, snapshot, queue->id);
	while (ndeleted < max_jobs && store_queue_scan_next(&scan))
	{
		TupleTableSlot *slot = scan.slot;
		int64 job_id = DatumGetInt64(slot_value(slot, 1)); /* the first column in both tables */
		bool removed = store_try_delete(table, &slot->tts_tid, snapshot);

		if (!removed && wait)
			removed = store_delete(table, &slot->tts_tid, true) == TM_Ok;
		if (!removed)
			continue;
		ndeleted++;
		if (table_id == TABLE_LOST_JOB)
			store_failures_delete(job_id);
		else
			outcome_save_before_delete(slot);
		erase_add_job(job_id);
	}
	store_queue_scan_end(&scan);
	store_close(table);
	store_release_snapshot(snapshot);
	return ndeleted;
}

/*
 * purge_queue(queue, states, max_jobs): delete up to max_jobs jobs in the given states, and return
 * the number deleted. Valid states are ready, delayed, suspended, pending, dead, lost and
 * completed, which covers the whole history. Jobs locked by another transaction are skipped.
 *
 * Errors: 42501 or 42704 for the queue; 22023 for an invalid state (including 'active') or
 * max_jobs; 22004 for a null argument.
 */
PG_FUNCTION_INFO_V1(jobq_purge_queue);
Datum
jobq_purge_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("purge_queue", CALL_WRITES);
	QueueInfo *queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	JobStatesToPurge states;
	int64 max_jobs = arg_int32_range(fcinfo, 2, "max_jobs", 0, 1, PG_INT32_MAX);
	int64 remaining = max_jobs;

	parse_states_arg(fcinfo, &states);
	arg_require_filter(fcinfo, 2, "max_jobs",
					   "Omit the argument to delete all jobs in the specified states.");
	xact_call_begin(db);
	if (states.ready)
	{
		remaining -= purge_waiting_jobs(queue, COUNT_READY, remaining);
		remaining -= purge_backlogs(queue, COUNT_READY, remaining);
		remaining -= purge_deferred_group_jobs(queue, remaining);
	}
	if (states.delayed)
	{
		remaining -= purge_waiting_jobs(queue, COUNT_DELAYED, remaining);
		remaining -= purge_backlogs(queue, COUNT_DELAYED, remaining);
	}
	if (states.suspended)
	{
		remaining -= purge_waiting_jobs(queue, COUNT_SUSPENDED, remaining);
		remaining -= purge_backlogs(queue, COUNT_SUSPENDED, remaining);
	}
	if (states.pending)
		remaining -= purge_waiting_jobs(queue, COUNT_PENDING, remaining);
	if (states.dead)
		remaining -= purge_dead_jobs(queue, remaining);
	for (JobqTable table_id = TABLE_HISTORY; states.completed && table_id < NUM_TABLES; table_id++)
		remaining -= purge_table(queue, table_id, false, remaining);
	if (states.lost)
		remaining -= purge_table(queue, TABLE_LOST_JOB, false, remaining);
	erase_flush_jobs();
	xact_call_end(false);
	PG_RETURN_INT64(max_jobs - remaining);
}
