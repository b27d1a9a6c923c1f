/*-------------------------------------------------------------------------
 *
 * waiting_job.c
 *		Removes a waiting job from the ready table, the delayed table or its group's backlog.
 *
 * The caller passes the job's row and the snapshot it was read with. In that snapshot, a waiting
 * job has exactly one ticket or backlog row, which any later state change must delete. If we
 * succeed in deleting that row ourselves, the job can't have changed since the snapshot, so there's
 * no need to refetch it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"

#include "base/counters.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/outgoing_job.h"
#include "jobs/waiting_job.h"
#include "transaction/xact.h"

/*
 * Delete a row. Returns JOB_REMOVE_BUSY if the row was concurrently modified, or if it is locked
 * and "wait" is false.
 */
static JobRemoveResult
remove_row(StoreTable *table, ItemPointer tid, Snapshot snapshot, bool wait)
{
	bool removed =
		wait ? store_delete(table, tid, true) == TM_Ok : store_try_delete(table, tid, snapshot);

	return removed ? JOB_REMOVE_OK : JOB_REMOVE_BUSY;
}

/* Like waiting_job_remove(), but looks only for a ticket in the given table. */
JobRemoveResult
waiting_job_remove_ticket(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
						  JobqTable table_id, Snapshot snapshot, bool wait,
						  WaitingJobLocation *location)
{
	StoreTable *table =
		store_ensure_open(table_id == TABLE_READY ? &tables->ready : &tables->delayed, table_id);
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	int16 priority = DatumGetInt16(slot_value(job, Anum_job_priority));
	JobRemoveResult result;
	Ticket ticket;

	if (!store_ticket_find(table_id, table, snapshot, job_id, queue->id, priority, &ticket))
		return JOB_REMOVE_NOT_WAITING;
	if (table_id == TABLE_READY)
		xact_preallocate_lists();
	result = remove_row(table, &ticket.tid, snapshot, wait);
	if (result != JOB_REMOVE_OK)
		return result;
	if (table_id == TABLE_READY)
		xact_record_removed_ticket(queue, ticket.lane, ticket.priority, ticket.seq);
	xact_add_to_counter(queue, ticket_counter(table_id, &ticket), -1);
	location->ticket = ticket;
	location->attempt = ticket.attempt;
	location->visible_at = ticket.visible_at;
	location->suspended = ticket.suspended;
	location->in_backlog = location->joins_at_commit = false;
	return JOB_REMOVE_OK;
}

/*
 * Remove a job from its group's backlog. Ready jobs are ignored unless include_ready is true. The
 * group's ticket is adjusted at commit.
 */
static JobRemoveResult
remove_from_backlog(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, bool include_ready,
					Snapshot snapshot, bool wait, WaitingJobLocation *location)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	text *key = slot_text(job, Anum_job_group_key);

	if (key == NULL)
		return JOB_REMOVE_NOT_WAITING;
	location->joins_at_commit =
		include_ready && backlog_cancel_join(job_id, &location->backlog_row);
	location->in_backlog = !location->joins_at_commit;
	if (location->in_backlog)
	{
		StoreTable *backlog = store_ensure_open(&tables->backlog, TABLE_GROUP_BACKLOG);

		if (!store_backlog_find_job(backlog, snapshot, job_id, &location->backlog_row) ||
			(location->backlog_row.not_before == 0 && !include_ready))
			return JOB_REMOVE_NOT_WAITING;
		if (remove_row(backlog, &location->backlog_row.tid, snapshot, wait) != JOB_REMOVE_OK)
			return JOB_REMOVE_BUSY;
		xact_add_to_counter(queue, backlog_counter(&location->backlog_row), -1);
		backlog_record_change(queue, key, location->backlog_row.not_before == 0);
	}
	location->ticket.seq = 0;
	location->attempt = location->backlog_row.attempt;
	location->visible_at =
		location->backlog_row.not_before != 0 ? location->backlog_row.not_before : DT_NOBEGIN;
	location->suspended = location->backlog_row.suspended;
	return JOB_REMOVE_OK;
}

/*
 * Take ownership of a waiting job by deleting its ticket or backlog row, and save its former
 * location in *location.
 *
 * Returns JOB_REMOVE_BUSY if the job was concurrently modified, or is locked and "wait" is false.
 * To retry, the caller must refetch the job with a new snapshot.
 */
JobRemoveResult
waiting_job_remove(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Snapshot snapshot,
				   bool wait, WaitingJobLocation *location)
{
	JobRemoveResult result;

	CHECK_FOR_INTERRUPTS();
	if (wait && !outgoing_job_lock_predecessor(tables->job, snapshot, queue, job))
		return JOB_REMOVE_BUSY;
	result = waiting_job_remove_ticket(tables, queue, job, TABLE_READY, snapshot, wait, location);
	if (result == JOB_REMOVE_NOT_WAITING)
		result =
			waiting_job_remove_ticket(tables, queue, job, TABLE_DELAYED, snapshot, wait, location);
	if (result == JOB_REMOVE_NOT_WAITING)
		result = remove_from_backlog(tables, queue, job, true, snapshot, wait, location);
	return result;
}

/* Like waiting_job_remove(), but only for a delayed, suspended or pending job. */
JobRemoveResult
waiting_job_remove_delayed(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
						   Snapshot snapshot, bool wait, WaitingJobLocation *location)
{
	JobRemoveResult result =
		waiting_job_remove_ticket(tables, queue, job, TABLE_DELAYED, snapshot, wait, location);

	if (result == JOB_REMOVE_NOT_WAITING)
		result = remove_from_backlog(tables, queue, job, false, snapshot, wait, location);
	return result;
}

/*
 * Put a job back at its old position in its group's backlog. If it hadn't been added to the backlog
 * yet, arrange to add it at commit instead.
 */
static void
restore_to_group(QueueInfo *queue, TupleTableSlot *job, const WaitingJobLocation *location)
{
	BacklogRow row = store_backlog_make_row(job, location->attempt, location->backlog_row.since);
	text *key = slot_text(job, Anum_job_group_key);

	row.group_id = location->backlog_row.group_id;
	row.group_seq = location->backlog_row.group_seq;
	if (!TIMESTAMP_IS_NOBEGIN(location->visible_at))
	{
		row.not_before = location->visible_at;
		row.suspended = location->suspended;
	}
	if (location->joins_at_commit)
		backlog_record_join(queue, key, &row);
	else
		backlog_restore_job(queue, key, &row);
	transition_schedule_expiry(job);
}

/* Reinsert a job's ready ticket with its original seq, preserving its position in the queue. */
static void
restore_ready_ticket(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Ticket *ticket)
{
	TupleTableSlot *slot = store_insert_slot(store_ensure_open(&tables->ready, TABLE_READY), 0);

	ticket->priority = DatumGetInt16(slot_value(job, Anum_job_priority));
	ticket->job_tid = job->tts_tid;
	ticket->bytes = 0; /* the payload may have changed */
	store_ready_fill(slot, ticket);
	store_insert(tables->ready, &slot, 1);
	xact_add_to_counter(queue, COUNT_READY, 1);
	xact_record_ready_tickets(queue, ticket->lane, ticket->priority, ticket->seq, ticket->seq, 1);
	transition_schedule_expiry(job);
}

/*
 * Undo waiting_job_remove(), putting the job back in its former position. "job" may be an updated
 * version of the row. If its priority has changed, the job is positioned as if it had always had
 * the new priority, except in a parallel group (see backlog_restore_job()).
 */
void
waiting_job_restore(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
					WaitingJobLocation *location)
{
	if (location->in_backlog || location->joins_at_commit)
		restore_to_group(queue, job, location);
	else if (location->ticket.seq != 0)
		restore_ready_ticket(tables, queue, job, &location->ticket);
	else
		transition_to_waiting(tables, queue, job, location->attempt, location->visible_at,
							  location->suspended);
}

/* Like waiting_job_restore(), but makes the job ready immediately. */
void
waiting_job_make_ready(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
					   WaitingJobLocation *location)
{
	if (!TIMESTAMP_IS_NOBEGIN(location->visible_at))
		location->backlog_row.since = tables->now;
	location->visible_at = DT_NOBEGIN;
	waiting_job_restore(tables, queue, job, location);
}
