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
#include "jobs/groups/group_action.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_lock.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/*
 * Notes that a job joins its group at the end of the backlog. row has no place. But if its
 * group_seq comes from backlog_cancel_join(), the job keeps its turn among those of this transaction.
 */
void
backlog_record_join(QueueInfo *queue, const text *key, const BacklogRow *row)
{
	GroupAction *action = group_action_add(GROUP_ACTION_JOIN, queue, key);

	action->u.row = *row;
	if (row->group_seq == 0)
		action->u.row.group_seq = group_actions.nitems;
}

/*
 * Writes a job to the place that it has had, given by group_id and group_seq, and ends the command.
 * In a parallel group, a job whose priority has changed joins the end of its new priority instead.
 *
 * This needs no lock. The transaction has either deleted the old row, which no other one passes,
 * or it has the ticket of the group, and returns it with a from_group_seq that includes the job.
 */
void
backlog_restore_job(QueueInfo *queue, const text *key, const BacklogRow *row)
{
	StoreTable *backlog;
	TupleTableSlot *slot;

	if (queue_is_parallel(queue) && group_seq_priority(row->group_seq) != row->priority)
	{
		BacklogRow moved = *row;

		moved.group_id = moved.group_seq = 0;
		backlog_record_join(queue, key, &moved);
		return;
	}
	backlog = store_open(TABLE_GROUP_BACKLOG);
	slot = store_insert_slot(backlog, 0);
	store_backlog_fill(slot, row, id_allocate(installation_db_slot()));
	store_insert(backlog, &slot, 1);
	store_close(backlog);
	xact_add_count(queue, backlog_counter(row), 1);
	CommandCounterIncrement();
}

/* Notes that the ticket of a group returns, which this transaction has deleted. */
void
backlog_return_ticket(QueueInfo *queue, const text *key, int64 group_id,
					  const GroupTicketReturn *ticket_return)
{
	GroupAction *action = group_action_add(GROUP_ACTION_RETURN_TICKET, queue, key);

	action->group_id = group_id;
	action->u.ticket_return = *ticket_return;
}

/*
 * Does the same for a ticket that was due, or that a claim has used in a parallel group. The commit
 * does not wait for the group because of this.
 */
void
backlog_return_ticket_nowait(QueueInfo *queue, const text *key, const Ticket *ticket)
{
	GroupTicketReturn ticket_return = {.from_group_seq = ticket->from_group_seq,
									   .lane = LANE_GROUP,
									   .leases_started = ticket->leases};

	backlog_return_ticket(queue, key, ticket->group_id, &ticket_return);
	GROUP_ACTION(group_actions.nitems - 1)->may_defer = true;
}

/*
 * Notes that leases of a parallel group end, or that this transaction has deleted a receipt for
 * them. The commit does not wait for the group because of this.
 */
void
backlog_release_leases(QueueInfo *queue, const text *key, int64 group_id, int64 nleases)
{
	GroupAction *action = group_action_add(GROUP_ACTION_RELEASE_LEASES, queue, key);

	action->group_id = group_id;
	action->u.nleases = nleases;
	action->may_defer = true;
}

/*
 * Notes that this transaction has deleted a row of the backlog. The group may have no job left, or
 * may not have to wait for its first job any more.
 */
void
backlog_record_change(QueueInfo *queue, const text *key, bool was_ready)
{
	GroupAction *action = group_action_add(GROUP_ACTION_BACKLOG_CHANGED, queue, key);

	action->may_defer = true;
	action->u.check_empty_only = was_ready && !queue_is_parallel(queue);
}

/* Notes that the settings of a group have changed, so that its ticket may belong elsewhere. */
void
backlog_request_recheck(QueueInfo *queue, const text *key)
{
	(void) group_action_add(GROUP_ACTION_RECHECK, queue, key);
}

/* Returns true if this transaction has noted that a job joins the backlog of its group. */
bool
backlog_job_is_joining(int64 job_id)
{
	return group_action_find_join(job_id) >= 0;
}

/*
 * Forgets the note that a job joins the backlog of its group, because the transaction does
 * something else with the job. Sets *row to what was noted. Returns false if there is no such note.
 */
bool
backlog_cancel_join(int64 job_id, BacklogRow *row)
{
	int i = group_action_find_join(job_id);

	if (i < 0)
		return false;
	*row = GROUP_ACTION(i)->u.row;
	group_action_add(GROUP_ACTION_CANCEL_JOIN, NULL, NULL)->u.row.job_id = job_id;
	return true;
}

/*
 * Returns true if a note has the ticket of a group that this transaction may continue: the worker
 * takes groups of this size, and the group has another job. Sets *ticket as if it were in
 * jobq_internal.ready.
 */
static bool
can_reacquire_ticket(const GroupAction *action, QueueInfo *queue, GroupFilter group_filter,
					 Ticket *ticket)
{
	StoreTable *backlog;
	Snapshot snapshot;
	BacklogRow head;
	int64 bound;
	bool found;

	if (action->kind != GROUP_ACTION_RETURN_TICKET || action->queue_id != queue->id ||
		!action->u.ticket_return.can_reacquire ||
		!lane_matches_filter(group_filter, action->u.ticket_return.lane))
		return false;
	backlog = store_open(TABLE_GROUP_BACKLOG);
	bound = group_get_seq_bound(queue->id, action->group_id);
	snapshot = store_get_snapshot();
	found = store_backlog_head(backlog, snapshot, action->group_id,
							   action->u.ticket_return.from_group_seq, &head);
	store_release_snapshot(snapshot);
	store_close(backlog);
	if (!found || !group_seq_is_before(head.group_seq, bound))
		return false;
	memset(ticket, 0, sizeof(*ticket));
	ticket->seq = action->u.ticket_return.return_seq;
	ticket->job_id = ticket->group_id = action->group_id;
	ticket->queue_id = queue->id;
	ticket->lane = action->u.ticket_return.lane;
	ticket->priority = head.priority;
	ticket->from_group_seq = action->u.ticket_return.from_group_seq;
	return true;
}

/*
 * Takes the ticket of a group again that this transaction has returned, if possible the last one.
 * So a worker can end the lease on a group and take the next jobs in one transaction. Returns false
 * if there is no such group.
 */
bool
backlog_reacquire_ticket(QueueInfo *queue, GroupFilter group_filter, Ticket *ticket)
{
	/* A search resumes here, so that it does not begin with the same empty groups each time. */
	static int resume_index = 0;
	int i = group_actions.nitems - 1;
	bool found = i >= 0 && can_reacquire_ticket(GROUP_ACTION(i), queue, group_filter, ticket);

	for (int remaining = group_actions.nitems - 1; remaining > 0 && !found; remaining--)
	{
		CHECK_FOR_INTERRUPTS();
		i = resume_index = (resume_index + 1) % (group_actions.nitems - 1);
		found = can_reacquire_ticket(GROUP_ACTION(i), queue, group_filter, ticket);
	}
	if (found)
		group_action_reacquire_ticket(i);
	return found;
}

/*
 * Returns true if this transaction has just returned the ticket of a group that has turns left
 * because of its weight. Sets *priority to that of the group's next job.
 */
bool
backlog_has_turns_left(QueueInfo *queue, GroupFilter group_filter, int16 *priority)
{
	Ticket ticket;

	if (group_actions.nitems == 0 ||
		GROUP_ACTION(group_actions.nitems - 1)->kind != GROUP_ACTION_RETURN_TICKET ||
		GROUP_ACTION(group_actions.nitems - 1)->u.ticket_return.return_seq >= 0 ||
		!can_reacquire_ticket(GROUP_ACTION(group_actions.nitems - 1), queue, group_filter, &ticket))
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
	int i = group_action_find_ticket_return(queue->id, key);
	GroupTicketReturn ticket_return;

	if (i < 0)
		return false;
	ticket_return = GROUP_ACTION(i)->u.ticket_return;
	if (ticket_return.dead_job_id == 0 || (dead_job != 0 && ticket_return.dead_job_id != dead_job))
		return false;
	*row = (BlockedGroup){.group_id = GROUP_ACTION(i)->group_id,
						  .queue_id = queue->id,
						  .blocked_by_dead_job = true,
						  .from_group_seq = ticket_return.from_group_seq,
						  .dead_job = ticket_return.dead_job_id,
						  .dead_group_seq = ticket_return.dead_group_seq};
	group_action_reacquire_ticket(i);
	ticket_return.dead_job_id = 0;
	backlog_return_ticket(queue, key, row->group_id, &ticket_return);
	return true;
}

/*
 * Returns the number of jobs that will join their group's backlog when this transaction commits.
 * *job_ids is a new array of their ids.
 */
int
backlog_get_joining_jobs(int64 **job_ids)
{
	bool *cancelled = group_action_cancelled_flags();
	int n = 0;

	*job_ids =
		MemoryContextAllocHuge(CurrentMemoryContext, (group_actions.nitems + 1) * sizeof(int64));
	for (int i = 0; i < group_actions.nitems; i++)
		if (GROUP_ACTION(i)->kind == GROUP_ACTION_JOIN &&
			!group_action_is_cancelled(GROUP_ACTION(i), cancelled))
			(*job_ids)[n++] = GROUP_ACTION(i)->u.row.job_id;
	return n;
}
