/*-------------------------------------------------------------------------
 *
 * group_ticket.c
 *		Writes a group's jobs and ticket to the appropriate tables.
 *
 * group_precommit() calls these functions just before a commit. The transaction has locked
 * the group. It also owns the ticket of the group, or it has created the group. So no other
 * transaction writes a ticket for the same group. Rows of several groups are collected and inserted
 * together.
 *
 * Only adding jobs, delaying a ticket and writing a receipt need no lock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_ticket.h"
#include "jobs/groups/group_turn.h"
#include "shmem/group_joins.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* If a row of a group is locked, the scheduler checks the group again after this time. */
#define LOCK_RETRY_DELAY_USECS (50 * 1000)

/* The limits of this time if a commit is in the way. */
#define MIN_COMMIT_BACKOFF_USECS 1000
#define MAX_COMMIT_BACKOFF_USECS USECS_PER_SEC

/* The backlog of a group is counted for isolate_above when it gets every eighth ticket. */
#define BACKLOG_RECOUNT_INTERVAL 8

/* Inserts the collected rows of backlogs. */
static void
flush_backlog_rows(GroupCommitState *state)
{
	int64 versions[STORE_BATCH_SIZE];
	TupleTableSlot *slots[STORE_BATCH_SIZE];

	if (state->nrows == 0)
		return;
	id_allocate_many(installation_db_slot(), versions, state->nrows);
	for (int i = 0; i < state->nrows; i++)
	{
		slots[i] = store_insert_slot(state->backlog, i);
		store_backlog_fill(slots[i], &state->rows[i], versions[i]);
	}
	store_insert(state->backlog, slots, state->nrows);
	state->nrows = 0;
}

/* Makes a job the head of its group, unless an earlier one is known. */
void
group_ticket_update_head(GroupCommitEntry *group, const BacklogRow *row)
{
	if (!group->have_head || row->group_seq < group->head.group_seq)
		group->head = *row;
	group->have_head = true;
}

/* Adds a job to the backlog. row has the group_id and the group_seq. */
void
group_ticket_add_job(GroupCommitState *state, GroupCommitEntry *group, const BacklogRow *row)
{
	if (state->nrows == STORE_BATCH_SIZE)
		flush_backlog_rows(state);
	state->rows[state->nrows++] = *row;
	group_ticket_update_head(group, row);
	if (group->added_heads)
		group_heads_add(group->added_heads, row->group_seq);
	xact_add_count(group->queue, COUNT_READY, 1);
}

/*
 * Finds the first job in the backlog that the snapshot shows before the bound. It becomes the head,
 * unless a job that this commit adds is before it.
 */
void
group_ticket_find_head(GroupCommitState *state, GroupCommitEntry *group, int64 from_group_seq)
{
	BacklogRow row;

	if (store_backlog_head(state->backlog, state->snapshot, group->id, from_group_seq, &row) &&
		group_seq_is_before(row.group_seq, group->seq_bound))
		group_ticket_update_head(group, &row);
}

/* Returns true if the backlog is longer than the queue's isolate_above. */
static bool
has_long_backlog(GroupCommitState *state, GroupCommitEntry *group)
{
	StoreScan scan;
	int n = group->njoins;

	if (n > group->queue->isolate_above || group->created)
		return n > group->queue->isolate_above;
	store_backlog_scan(&scan, state->backlog, state->snapshot, group->id, group->head.group_seq);
	while (n <= group->queue->isolate_above && store_scan_next(&scan))
		n++;
	store_scan_end(&scan);
	return n > group->queue->isolate_above;
}

static int16
choose_lane(GroupCommitState *state, GroupCommitEntry *group, int64 seq,
			const GroupTicketReturn *ticket_return)
{
	if (group->head.crashes >= JOBQ_CRASHES_TO_SUSPECT)
		return LANE_SUSPECT_GROUP;
	if (group->queue->isolate_above == 0)
		return LANE_GROUP;
	/* Counting a backlog can cost more than the claim of the ticket. */
	if (ticket_return && (ticket_return->lane == LANE_GROUP || ticket_return->lane == LANE_BULK) &&
		seq % BACKLOG_RECOUNT_INTERVAL != 0)
		return ticket_return->lane;
	return has_long_backlog(state, group) ? LANE_BULK : LANE_GROUP;
}

static void
insert_delayed_ticket(StoreTable *delayed, QueueInfo *queue, Ticket ticket, TimestampTz visible_at)
{
	TupleTableSlot *slot = store_insert_slot(delayed, 0);

	ticket.queue_id = queue->id;
	ticket.visible_at = visible_at;
	store_delayed_fill(slot, &ticket);
	store_insert(delayed, &slot, 1);
	xact_record_delayed_ticket(queue, visible_at);
}

/* Returns a ticket of the group, without what only a ready or a delayed one has. */
static Ticket
make_group_ticket(const GroupCommitEntry *group, int16 priority, int64 from_group_seq)
{
	return (Ticket){.job_id = group->id,
					.group_id = group->id,
					.queue_id = group->queue->id,
					.priority = priority,
					.from_group_seq = from_group_seq,
					.leases = group->leases_started};
}

/*
 * Makes the first job of a group ready if it is due. Returns 0 if it is ready afterwards, and
 * otherwise when the scheduler must look again.
 */
static TimestampTz
promote_head_if_due(GroupCommitState *state, GroupCommitEntry *group)
{
	BacklogRow *head = &group->head;

	if (head->not_before == 0 || head->not_before > clock_now())
		return head->not_before;
	if (!store_try_delete(state->backlog, &head->tid, state->snapshot))
		return clock_now() + LOCK_RETRY_DELAY_USECS;
	xact_add_count(group->queue, backlog_counter(head), -1);
	head->since = head->not_before;
	head->not_before = 0;
	head->suspended = false;
	group_ticket_add_job(state, group, head);
	return 0;
}

/*
 * Sees to it that the first job of a paused group becomes ready when it is due. The ticket is in
 * jobq_internal.blocked_group, so a receipt calls the scheduler instead. This alarm has the
 * group_seq of the job as its id.
 */
void
group_ticket_set_alarm(GroupCommitState *state, GroupCommitEntry *group)
{
	TimestampTz due = promote_head_if_due(state, group);

	if (due != 0)
		insert_delayed_ticket(store_ensure_open(&state->delayed, TABLE_DELAYED), group->queue,
							  (Ticket){.job_id = group->head.group_seq, .group_id = group->id},
							  due);
}

/* Deletes the alarm for the job at this place, if there is one that the scheduler has not taken. */
void
group_ticket_clear_alarm(GroupCommitState *state, int64 group_seq)
{
	StoreTable *delayed = store_ensure_open(&state->delayed, TABLE_DELAYED);
	Ticket alarm;

	if (store_ticket_find_by_group(TABLE_DELAYED, delayed, state->snapshot, group_seq, &alarm) &&
		ticket_is_recheck_request(&alarm) && alarm.leases == 0)
		(void) store_try_delete(delayed, &alarm.tid, state->snapshot);
}

/*
 * Writes the ticket of a group to jobq_internal.blocked_group. blocked names the dead job that
 * blocks the group; NULL: the group is paused.
 */
void
group_ticket_block(GroupCommitState *state, GroupCommitEntry *group,
				   const GroupTicketReturn *blocked)
{
	BlockedGroup row;

	memset(&row, 0, sizeof(row));
	row.group_id = group->id;
	row.queue_id = group->queue->id;
	row.priority = group->have_head ? group->head.priority : JOBQ_DEFAULT_PRIORITY;
	row.since = clock_now();
	row.from_group_seq = group->have_head ? group->head.group_seq : 0;
	if (blocked)
	{
		row.from_group_seq = group->have_head ? group->head.group_seq : blocked->from_group_seq;
		row.blocked_by_dead_job = true;
		row.dead_job = blocked->dead_job_id;
		row.dead_group_seq = blocked->dead_group_seq;
		event_emit_group(group->queue, EVENT_GROUP_BLOCKED, group->key, blocked->dead_job_id);
	}
	store_blocked_group_insert(store_ensure_open(&state->blocked_group, TABLE_BLOCKED_GROUP), &row);
	xact_add_count(group->queue, COUNT_GROUPS_BLOCKED, 1);
}

/* Inserts the collected tickets into jobq_internal.ready. */
static void
flush_tickets(GroupCommitState *state)
{
	TupleTableSlot *slots[STORE_BATCH_SIZE];

	if (state->ntickets == 0)
		return;
	(void) store_ensure_open(&state->ready, TABLE_READY);
	for (int i = 0; i < state->ntickets; i++)
	{
		slots[i] = store_insert_slot(state->ready, i);
		store_ready_fill(slots[i], &state->tickets[i]);
	}
	store_insert(state->ready, slots, state->ntickets);
	state->ntickets = 0;
}

/*
 * Writes the ticket of a group that has jobs: to jobq_internal.blocked_group if the group is
 * paused, to jobq_internal.delayed if it waits for its first job or for a limit, otherwise to
 * jobq_internal.ready. how can say from which lane the ticket comes. It can be NULL.
 */
void
group_ticket_insert(GroupCommitState *state, GroupCommitEntry *group,
					const GroupTicketReturn *ticket_return)
{
	TimestampTz not_before = DT_NOBEGIN;
	TimestampTz head_due;
	Ticket *ticket;

	Assert(group->have_head);

	if (group_settings_may_exist(group->queue))
	{
		GroupSettings settings;

		group_settings_read(&state->settings_tables, group->queue, group->key, &settings);
		if (settings.paused)
		{
			group_ticket_block(state, group, NULL);
			group_ticket_set_alarm(state, group);
			return;
		}
		not_before =
			group_next_start_time(&state->settings_tables, group->queue, group->key, &settings);
	}
	/* The job becomes ready in time, even if a limit holds the group back for longer. */
	head_due = promote_head_if_due(state, group);
	if (head_due != 0 || not_before > clock_now())
	{
		insert_delayed_ticket(store_ensure_open(&state->delayed, TABLE_DELAYED), group->queue,
							  make_group_ticket(group, group->head.priority, group->head.group_seq),
							  head_due != 0 ? head_due : not_before);
		return;
	}
	if (state->ntickets == STORE_BATCH_SIZE)
		flush_tickets(state);
	ticket = &state->tickets[state->ntickets++];
	*ticket = make_group_ticket(group, group->head.priority, group->head.group_seq);
	ticket->seq = group_turn_assign_seq(ticket_return ? ticket_return->return_seq : 0);
	ticket->lane = choose_lane(state, group, ticket->seq, ticket_return);
	xact_record_ready_tickets(group->queue, ticket->lane, ticket->priority, ticket->seq,
							  ticket->seq, 1);
}

/*
 * Returns when the scheduler should look again at a group that another commit holds up. That can
 * hang, for example on a synchronous standby. So the pause grows with its age. since is
 * as GroupCommitEntry.held_up_since.
 */
TimestampTz
group_ticket_retry_time(TimestampTz since)
{
	int64 age = since != 0 ? GetCurrentTimestamp() - since : 0;

	return clock_now() + Min(Max(age / 4, MIN_COMMIT_BACKOFF_USECS), MAX_COMMIT_BACKOFF_USECS);
}

/* Writes the ticket of a group to jobq_internal.delayed until that time. */
void
group_ticket_retry_later(GroupCommitState *state, GroupCommitEntry *group, int64 from_group_seq)
{
	insert_delayed_ticket(store_ensure_open(&state->delayed, TABLE_DELAYED), group->queue,
						  make_group_ticket(group, JOBQ_DEFAULT_PRIORITY, from_group_seq),
						  group_ticket_retry_time(group->blocked_since));
}

/*
 * Makes a group idle that has no job before the bound, by deleting its row. The caller has deleted
 * the ticket of the group. Returns false if a job may be joining, or if a session has locked the
 * row by hand. Then the group has a ticket again.
 */
bool
group_ticket_close_group(GroupCommitState *state, GroupCommitEntry *group, int64 from_group_seq)
{
	Assert(group->locked);

	if ((group->may_close || group->created) &&
		store_can_lock(state->job_group, &group->tid, LEASE_EXCLUSIVE))
	{
		/* Without waiting, this would take our own lock for that of another transaction. */
		(void) store_delete(state->job_group, &group->tid, true);
		xact_add_count(group->queue, COUNT_GROUPS, -1);
		return true;
	}
	if (group->may_close)
		group->blocked_since = group_joins_request_lock(
			group->id, store_get_blocking_xid(state->job_group, &group->tid, LEASE_EXCLUSIVE));
	group_ticket_retry_later(state, group, from_group_seq);
	return false;
}

/*
 * Finds the ticket of a group, and sets *which to its table. Returns false if it is neither in
 * jobq_internal.ready nor in jobq_internal.delayed.
 */
bool
group_ticket_find(GroupCommitState *state, GroupCommitEntry *group, JobqTable *table_id,
				  Ticket *ticket)
{
	*table_id = TABLE_READY;
	if (store_ticket_find_by_group(*table_id, store_ensure_open(&state->ready, *table_id),
								   state->snapshot, group->id, ticket))
		return true;
	*table_id = TABLE_DELAYED;
	return store_ticket_find_by_group(*table_id, store_ensure_open(&state->delayed, *table_id),
									  state->snapshot, group->id, ticket);
}

/*
 * Deletes a ticket that group_ticket_find() has found. Returns false if another transaction has
 * locked it. The transaction that takes or writes the ticket later reads the backlog and the
 * settings again. But it may be rolled back, so the scheduler looks again at a ticket that is not
 * due soon.
 */
bool
group_ticket_remove(GroupCommitState *state, GroupCommitEntry *group, JobqTable table_id,
					Ticket *ticket)
{
	StoreTable *table = table_id == TABLE_READY ? state->ready : state->delayed;

	xact_preallocate();
	if (store_delete(table, &ticket->tid, false) != TM_Ok)
	{
		TimestampTz retry_at = clock_now() + LOCK_RETRY_DELAY_USECS;

		if (ticket->visible_at > retry_at)
			group_ticket_schedule_recheck(group->queue, group->id, 0, retry_at);
		return false;
	}
	if (table_id == TABLE_READY)
		xact_record_removed_ticket(group->queue, ticket->lane, ticket->priority, ticket->seq);
	return true;
}

/*
 * Does the same for the ticket of a group that was paused, unless the group is still paused and has
 * a job.
 */
bool
group_ticket_remove_paused(GroupCommitState *state, GroupCommitEntry *group, BlockedGroup *row,
						   bool paused)
{
	if (group->have_head && paused)
		return false;
	if (store_delete(state->blocked_group, &row->tid, false) != TM_Ok)
	{
		group_ticket_schedule_recheck(group->queue, group->id, 0,
									  clock_now() + LOCK_RETRY_DELAY_USECS);
		return false;
	}
	xact_add_count(group->queue, COUNT_GROUPS_BLOCKED, -1);
	return true;
}

/*
 * Moves the ticket of a group, which the caller has deleted from jobq_internal.ready, to
 * jobq_internal.delayed. At the given time the scheduler decides where it belongs.
 */
void
group_ticket_delay(QueueInfo *queue, const Ticket *ticket, TimestampTz until)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);

	insert_delayed_ticket(delayed, queue, *ticket, until);
	store_close(delayed);
}

/*
 * Writes a receipt for leases of a parallel group that have ended. When it is due, the scheduler
 * counts them and settles the group. A receipt has an id of its own, so that no search for the
 * ticket finds it. With no leases, the scheduler only checks the ticket, also of an ordered group.
 */
void
group_ticket_schedule_recheck(QueueInfo *queue, int64 group_id, int64 nreleased, TimestampTz due)
{
	Ticket request = {
		.job_id = id_allocate(installation_db_slot()), .group_id = group_id, .leases = nreleased};

	group_ticket_delay(queue, &request, due);
}

/* Inserts all collected rows, and closes the tables. */
void
group_ticket_finish_writes(GroupCommitState *state)
{
	flush_backlog_rows(state);
	flush_tickets(state);
	store_release_snapshot(state->snapshot);
	group_settings_close_tables(&state->settings_tables);
	store_close(state->group_use);
	store_close(state->blocked_group);
	store_close(state->delayed);
	store_close(state->ready);
	store_close(state->backlog);
	store_close(state->job_group);
}
