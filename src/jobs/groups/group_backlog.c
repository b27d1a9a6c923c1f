/*-------------------------------------------------------------------------
 *
 * group_backlog.c
 *		Notes what must happen to the backlogs and tickets of groups at the commit.
 *
 * A group has one ticket as long as it has jobs. But a call cannot know which jobs other open
 * transactions add to the same group, or take from it. So a call only changes rows that its
 * transaction owns: it deletes a ticket or a lease, and it deletes or writes the row of a job that
 * has a place in the backlog. It notes the rest, for group_commit.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#include "base/lanes.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/group_note.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/*
 * Notes that a job joins its group at the end of the backlog. row has no place. But if its
 * group_seq comes from backlog_forget(), the job keeps its turn among those of this transaction.
 */
void
backlog_join(QueueInfo *queue, const text *key, const BacklogRow *row)
{
	Note *note = group_note_add(NOTE_JOIN, queue, key);

	note->u.row = *row;
	if (row->group_seq == 0)
		note->u.row.group_seq = group_notes.n;
}

/*
 * Writes a job to the place that it has had, given by group_id and group_seq, and ends the command.
 * In a parallel group, a job whose priority has changed joins the end of its new priority instead.
 *
 * This needs no lock. The transaction has either deleted the old row, which no other one passes,
 * or it has the ticket of the group, and returns it with a from_group_seq that includes the job.
 */
void
backlog_put_back(QueueInfo *queue, const text *key, const BacklogRow *row)
{
	StoreTable *backlog;
	TupleTableSlot *slot;

	if (queue_is_parallel(queue) && group_seq_priority(row->group_seq) != row->priority)
	{
		BacklogRow moved = *row;

		moved.group_id = moved.group_seq = 0;
		backlog_join(queue, key, &moved);
		return;
	}
	backlog = store_open(TABLE_GROUP_BACKLOG);
	slot = store_slot(backlog, 0);
	store_backlog_fill(slot, row, id_allocate(installation_db()));
	store_insert(backlog, &slot, 1);
	store_close(backlog);
	xact_count(queue, backlog_counter(row), 1);
	CommandCounterIncrement();
}

/* Notes that the ticket of a group returns, which this transaction has deleted. */
void
backlog_return_ticket(QueueInfo *queue, const text *key, int64 group_id, const TicketReturn *how)
{
	Note *note = group_note_add(NOTE_RETURN_TICKET, queue, key);

	note->group_id = group_id;
	note->u.how = *how;
}

/*
 * Does the same for a ticket that was due, or that a claim has used in a parallel group. The commit
 * does not wait for the group because of this.
 */
void
backlog_return_used_ticket(QueueInfo *queue, const text *key, const Ticket *ticket)
{
	TicketReturn how = {
		.from_group_seq = ticket->from_group_seq, .lane = LANE_GROUP, .leases = ticket->leases};

	backlog_return_ticket(queue, key, ticket->group_id, &how);
	NOTE(group_notes.n - 1)->may_defer = true;
}

/*
 * Notes that leases of a parallel group end, or that this transaction has deleted a receipt for
 * them. The commit does not wait for the group because of this.
 */
void
backlog_end_leases(QueueInfo *queue, const text *key, int64 group_id, int64 leases)
{
	Note *note = group_note_add(NOTE_ENDED, queue, key);

	note->group_id = group_id;
	note->u.leases = leases;
	note->may_defer = true;
}

/*
 * Notes that this transaction has deleted a row of the backlog. The group may have no job left, or
 * may not have to wait for its first job any more.
 */
void
backlog_changed(QueueInfo *queue, const text *key, bool was_ready)
{
	Note *note = group_note_add(NOTE_CHANGED, queue, key);

	note->may_defer = true;
	note->u.may_only_empty = was_ready && !queue_is_parallel(queue);
}

/* Notes that the settings of a group have changed, so that its ticket may belong elsewhere. */
void
backlog_recheck(QueueInfo *queue, const text *key)
{
	(void) group_note_add(NOTE_RECHECK, queue, key);
}

/* Returns true if this transaction has noted that a job joins the backlog of its group. */
bool
backlog_joins(int64 job_id)
{
	return group_note_of_job(job_id) >= 0;
}

/*
 * Forgets the note that a job joins the backlog of its group, because the transaction does
 * something else with the job. Sets *row to what was noted. Returns false if there is no such note.
 */
bool
backlog_forget(int64 job_id, BacklogRow *row)
{
	int i = group_note_of_job(job_id);

	if (i < 0)
		return false;
	*row = NOTE(i)->u.row;
	group_note_add(NOTE_FORGET, NULL, NULL)->u.row.job_id = job_id;
	return true;
}

/*
 * Returns true if a note has the ticket of a group that this transaction may continue: the worker
 * takes groups of this size, and the group has another job. Sets *ticket as if it were in
 * jobq_internal.ready.
 */
static bool
can_continue(const Note *note, QueueInfo *queue, GroupChoice groups, Ticket *ticket)
{
	StoreTable *backlog;
	Snapshot snapshot;
	BacklogRow head;
	int64 bound;
	bool found;

	if (note->kind != NOTE_RETURN_TICKET || note->queue_id != queue->id ||
		!note->u.how.may_continue || !lane_is_chosen(groups, note->u.how.lane))
		return false;
	backlog = store_open(TABLE_GROUP_BACKLOG);
	bound = group_lock_bound(queue->id, note->group_id);
	snapshot = store_snapshot();
	found =
		store_backlog_head(backlog, snapshot, note->group_id, note->u.how.from_group_seq, &head);
	store_snapshot_done(snapshot);
	store_close(backlog);
	if (!found || !group_seq_is_before(head.group_seq, bound))
		return false;
	memset(ticket, 0, sizeof(*ticket));
	ticket->seq = note->u.how.return_seq;
	ticket->job_id = ticket->group_id = note->group_id;
	ticket->queue_id = queue->id;
	ticket->lane = note->u.how.lane;
	ticket->priority = head.priority;
	ticket->from_group_seq = note->u.how.from_group_seq;
	return true;
}

/*
 * Takes the ticket of a group again that this transaction has returned, if possible the last one.
 * So a worker can end the lease on a group and take the next jobs in one transaction. Returns false
 * if there is no such group.
 */
bool
backlog_reclaim_ticket(QueueInfo *queue, GroupChoice groups, Ticket *ticket)
{
	/* A search resumes here, so that it does not begin with the same empty groups each time. */
	static int resume = 0;
	int i = group_notes.n - 1;
	bool found = i >= 0 && can_continue(NOTE(i), queue, groups, ticket);

	for (int left = group_notes.n - 1; left > 0 && !found; left--)
	{
		CHECK_FOR_INTERRUPTS();
		i = resume = (resume + 1) % (group_notes.n - 1);
		found = can_continue(NOTE(i), queue, groups, ticket);
	}
	if (found)
		group_note_retake(i);
	return found;
}

/*
 * Returns true if this transaction has just returned the ticket of a group that has turns left
 * because of its weight. Sets *priority to that of the group's next job.
 */
bool
backlog_has_turn(QueueInfo *queue, GroupChoice groups, int16 *priority)
{
	Ticket ticket;

	if (group_notes.n == 0 || NOTE(group_notes.n - 1)->kind != NOTE_RETURN_TICKET ||
		NOTE(group_notes.n - 1)->u.how.return_seq >= 0 ||
		!can_continue(NOTE(group_notes.n - 1), queue, groups, &ticket))
		return false;
	*priority = ticket.priority;
	return true;
}

/*
 * Unblocks a group that this transaction itself has blocked. Its ticket is in no table before the
 * commit. dead_job is the job that must block the group; 0 means any job. Sets *row as if the
 * ticket had been in jobq_internal.blocked_group. Returns false if the transaction has not blocked
 * the group like this.
 */
bool
backlog_unblock(QueueInfo *queue, const text *key, int64 dead_job, BlockedGroup *row)
{
	int i = group_note_of_ticket(queue->id, key);
	TicketReturn how;

	if (i < 0)
		return false;
	how = NOTE(i)->u.how;
	if (how.dead_job == 0 || (dead_job != 0 && how.dead_job != dead_job))
		return false;
	*row = (BlockedGroup){.group_id = NOTE(i)->group_id,
						  .queue_id = queue->id,
						  .blocked = true,
						  .from_group_seq = how.from_group_seq,
						  .dead_job = how.dead_job,
						  .dead_group_seq = how.dead_group_seq};
	group_note_retake(i);
	how.dead_job = 0;
	backlog_return_ticket(queue, key, row->group_id, &how);
	return true;
}

/*
 * Returns the number of jobs that will join their group's backlog when this transaction commits.
 * *job_ids is a new array of their ids.
 */
int
backlog_joining(int64 **job_ids)
{
	bool *forgotten = group_note_forgotten();
	int n = 0;

	*job_ids = MemoryContextAllocHuge(CurrentMemoryContext, (group_notes.n + 1) * sizeof(int64));
	for (int i = 0; i < group_notes.n; i++)
		if (NOTE(i)->kind == NOTE_JOIN && !group_note_is_forgotten(NOTE(i), forgotten))
			(*job_ids)[n++] = NOTE(i)->u.row.job_id;
	return n;
}
