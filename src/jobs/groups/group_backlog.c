/*-------------------------------------------------------------------------
 *
 * group_backlog.c
 *		Recording changes to group backlogs and tickets, to be applied at commit.
 *
 * A group must have exactly one ticket as long as it has jobs, but we can't see which jobs
 * concurrent transactions are adding or removing. SQL functions therefore modify only rows that
 * their transaction owns: they delete a ticket or lease, or delete or rewrite the row of a job that
 * already has a backlog position. Everything else is recorded as a deferred action for
 * group_commit.c.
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
 * Arrange for a job to be appended to its group's backlog at commit. row->group_seq is normally 0.
 * If the row came from backlog_cancel_join(), the job keeps its original order among the jobs added
 * by this transaction.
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
 * Put a job back at its former backlog position, given by row->group_id and row->group_seq, and
 * increment the command counter. In a parallel group, a job whose priority has changed goes behind
 * the other jobs of its new priority instead.
 *
 * The group lock is not needed, because the job can't be skipped. If we deleted its old row, other
 * transactions won't scan past that row. Otherwise we own the group's ticket, and will put it back
 * with a from_group_seq at or before the job.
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
	xact_add_to_counter(queue, backlog_counter(row), 1);
	CommandCounterIncrement();
}

/* Arrange for a group ticket that we have deleted to be put back at commit. */
void
backlog_return_ticket(QueueInfo *queue, const text *key, int64 group_id,
					  const GroupTicketReturn *ticket_return)
{
	GroupAction *action = group_action_add(GROUP_ACTION_RETURN_TICKET, queue, key);

	action->group_id = group_id;
	action->u.ticket_return = *ticket_return;
}

/*
 * Like backlog_return_ticket(), but the commit won't wait for the group lock. This is used when a
 * delayed ticket becomes due, and after claiming jobs from a parallel group.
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
 * Arrange for the commit to subtract nleases from a parallel group's running leases, without
 * waiting for the group lock. The caller must have deleted either the leases themselves or a
 * recheck request in which another transaction reported releasing them (see
 * group_ticket_schedule_recheck()).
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
 * Record that we deleted a backlog row. The commit must check whether the group is now empty, or no
 * longer has to wait for its first job.
 */
void
backlog_record_change(QueueInfo *queue, const text *key, bool was_ready)
{
	GroupAction *action = group_action_add(GROUP_ACTION_BACKLOG_CHANGED, queue, key);

	action->may_defer = true;
	action->u.check_empty_only = was_ready && !queue_is_parallel(queue);
}

/* Record that a group's settings have changed, so the commit may have to move its ticket. */
void
backlog_request_recheck(QueueInfo *queue, const text *key)
{
	(void) group_action_add(GROUP_ACTION_RECHECK, queue, key);
}

/* Will this transaction add the job to its group's backlog at commit? */
bool
backlog_job_is_joining(int64 job_id)
{
	return group_action_find_join(job_id) >= 0;
}

/*
 * Undo backlog_record_join() for a job, and return the recorded backlog row in *row. Returns false
 * if this transaction isn't adding the job to a backlog.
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
 * Check whether we can claim a group's ticket again after recording "action" to put it back. The
 * group must match the worker's filter and have another job. If so, fill in *ticket as if it had
 * been read from jobq_internal.ready, and return true. Returns false for other kinds of action.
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
 * Take back a group ticket that this transaction has returned, preferring the most recent. This
 * lets a worker finish a group lease and claim the group's next jobs in a single transaction.
 * Returns false if there is no eligible ticket.
 */
bool
backlog_reacquire_ticket(QueueInfo *queue, GroupFilter group_filter, Ticket *ticket)
{
	/* Resume where the last search stopped, to avoid rechecking the same empty groups. */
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
 * If our most recent action put back a group's ticket, check whether the group's weight entitles it
 * to another turn. If so, set *priority to the priority of the group's next job and return true.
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
 * Unblock a group if this transaction blocked it. In that case its ticket hasn't been written yet,
 * and exists only as a deferred action. If dead_job is nonzero, it must match the blocking job.
 *
 * Fills in *row as if it had been read from jobq_internal.blocked_group. Returns false if there is
 * no matching action.
 */
bool
backlog_unblock_group(QueueInfo *queue, const text *key, int64 dead_job, BlockedGroup *row)
{
	int i = group_action_find_ticket_return(queue->id, key);
	GroupTicketReturn ticket_return;

	if (i < 0)
		return false;
	ticket_return = GROUP_ACTION(i)->u.ticket_return;
	if (ticket_return.dead_job_id == 0 || (dead_job != 0 && ticket_return.dead_job_id != dead_job))
		return false;
	*row = (BlockedGroup) {.group_id = GROUP_ACTION(i)->group_id,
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
 * Set *job_ids to a palloc'd array of the jobs that will join a backlog when this transaction
 * commits, and return its length.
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
