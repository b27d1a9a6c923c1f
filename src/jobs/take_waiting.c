/*-------------------------------------------------------------------------
 *
 * take_waiting.c
 *		Removes a waiting job from the ready table, the delayed table or its group's backlog.
 *
 * The caller passes the job's row and the snapshot that has shown it. The same snapshot shows a
 * live job in exactly one place. Each later step of the job deletes the row there. So if this
 * transaction can delete that row, the job has not changed since the snapshot, and the caller need
 * not read it again.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"

#include "base/counters.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/leaving.h"
#include "jobs/take_waiting.h"
#include "transaction/xact.h"

/*
 * Deletes a row. If another transaction has locked it, this waits for that transaction, or returns
 * WAITING_BUSY if wait is false.
 */
static WaitingResult
take_row(StoreTable *t, ItemPointer tid, Snapshot snapshot, bool wait)
{
	bool taken = wait ? store_delete(t, tid, true) == TM_Ok : store_take(t, tid, snapshot);

	return taken ? WAITING_TAKEN : WAITING_BUSY;
}

/* Takes a job as take_waiting() does, but only if it has a ticket in the given table. */
WaitingResult
take_waiting_ticket(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, JobqTable which,
					Snapshot snapshot, bool wait, Waited *w)
{
	StoreTable *t =
		store_open_once(which == TABLE_READY ? &tables->ready : &tables->delayed, which);
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	int16 priority = DatumGetInt16(slot_value(job, Anum_job_priority));
	WaitingResult result;
	Ticket ticket;

	if (!store_ticket_find(which, t, snapshot, job_id, queue->id, priority, &ticket))
		return WAITING_NOT;
	if (which == TABLE_READY)
		xact_reserve();
	result = take_row(t, &ticket.tid, snapshot, wait);
	if (result != WAITING_TAKEN)
		return result;
	if (which == TABLE_READY)
		xact_took_ready(queue, ticket.lane, ticket.priority, ticket.seq);
	xact_count(queue, ticket_counter(which, &ticket), -1);
	w->ticket = ticket;
	w->attempt = ticket.attempt;
	w->visible_at = ticket.visible_at;
	w->suspended = ticket.suspended;
	w->has_group_seq = w->joins = false;
	return WAITING_TAKEN;
}

/*
 * Takes a job from the backlog of its group, but a ready one only if also_ready is true. At commit,
 * the group's ticket follows.
 */
static WaitingResult
leave_backlog(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, bool also_ready,
			  Snapshot snapshot, bool wait, Waited *w)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	text *key = slot_text(job, Anum_job_group_key);

	if (key == NULL)
		return WAITING_NOT;
	w->joins = also_ready && backlog_forget(job_id, &w->row);
	w->has_group_seq = !w->joins;
	if (w->has_group_seq)
	{
		StoreTable *backlog = store_open_once(&tables->backlog, TABLE_GROUP_BACKLOG);

		if (!store_backlog_of_job(backlog, snapshot, job_id, &w->row) ||
			(w->row.not_before == 0 && !also_ready))
			return WAITING_NOT;
		if (take_row(backlog, &w->row.tid, snapshot, wait) != WAITING_TAKEN)
			return WAITING_BUSY;
		xact_count(queue, backlog_counter(&w->row), -1);
		backlog_changed(queue, key, w->row.not_before == 0);
	}
	w->ticket.seq = 0;
	w->attempt = w->row.attempt;
	w->visible_at = w->row.not_before != 0 ? w->row.not_before : DT_NOBEGIN;
	w->suspended = w->row.suspended;
	return WAITING_TAKEN;
}

/*
 * Takes a job from where it waits, and stores in *w where that was. If another transaction has
 * locked the job there, this waits for it, or returns WAITING_BUSY if wait is false. After
 * WAITING_BUSY, the caller reads the job with a new snapshot and tries again.
 */
WaitingResult
take_waiting(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Snapshot snapshot, bool wait,
			 Waited *w)
{
	WaitingResult result;

	CHECK_FOR_INTERRUPTS();
	if (wait && !leaving_lock_first(tables->job, snapshot, queue, job))
		return WAITING_BUSY;
	result = take_waiting_ticket(tables, queue, job, TABLE_READY, snapshot, wait, w);
	if (result == WAITING_NOT)
		result = take_waiting_ticket(tables, queue, job, TABLE_DELAYED, snapshot, wait, w);
	if (result == WAITING_NOT)
		result = leave_backlog(tables, queue, job, true, snapshot, wait, w);
	return result;
}

/* Does the same, but only for a job that is delayed, suspended or pending. */
WaitingResult
take_waiting_delayed(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Snapshot snapshot,
					 bool wait, Waited *w)
{
	WaitingResult result =
		take_waiting_ticket(tables, queue, job, TABLE_DELAYED, snapshot, wait, w);

	if (result == WAITING_NOT)
		result = leave_backlog(tables, queue, job, false, snapshot, wait, w);
	return result;
}

/* Returns a job to its place in its group, or to its turn among those that join it at commit. */
static void
return_to_group(QueueInfo *queue, TupleTableSlot *job, const Waited *w)
{
	BacklogRow row = store_backlog_row(job, w->attempt, w->row.since);
	text *key = slot_text(job, Anum_job_group_key);

	row.group_id = w->row.group_id;
	row.group_seq = w->row.group_seq;
	if (!TIMESTAMP_IS_NOBEGIN(w->visible_at))
	{
		row.not_before = w->visible_at;
		row.suspended = w->suspended;
	}
	if (w->joins)
		backlog_join(queue, key, &row);
	else
		backlog_put_back(queue, key, &row);
	transition_note_expiry(job);
}

/* Writes the ticket again that a job had in ready. So the job keeps its place there. */
static void
write_ticket_again(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Ticket *ticket)
{
	TupleTableSlot *slot = store_slot(store_open_once(&tables->ready, TABLE_READY), 0);

	ticket->priority = DatumGetInt16(slot_value(job, Anum_job_priority));
	ticket->job_tid = job->tts_tid;
	ticket->bytes = 0; /* the payload may have changed */
	store_ready_fill(slot, ticket);
	store_insert(tables->ready, &slot, 1);
	xact_count(queue, COUNT_READY, 1);
	xact_made_ready(queue, ticket->lane, ticket->priority, ticket->seq, ticket->seq, 1);
	transition_note_expiry(job);
}

/*
 * Returns a job to where it waited, and to the same place there. job is the job's row, which may be
 * a new one. If its priority has changed, the job gets the place among the jobs of the new priority
 * that it would have if it had always had it.
 */
void
take_waiting_return(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Waited *w)
{
	if (w->has_group_seq || w->joins)
		return_to_group(queue, job, w);
	else if (w->ticket.seq != 0)
		write_ticket_again(tables, queue, job, &w->ticket);
	else
		transition_wait(tables, queue, job, w->attempt, w->visible_at, w->suspended);
}

/* Does the same, but ends the wait of the job, so that it is ready. */
void
take_waiting_wake(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, Waited *w)
{
	if (!TIMESTAMP_IS_NOBEGIN(w->visible_at))
		w->row.since = tables->now;
	w->visible_at = DT_NOBEGIN;
	take_waiting_return(tables, queue, job, w);
}
