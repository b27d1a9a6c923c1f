/*-------------------------------------------------------------------------
 *
 * group_ticket.c
 *		Writes a group's jobs and ticket to the appropriate tables.
 *
 * group_commit() calls these functions just before a commit. The transaction has locked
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
#define LOCKED_PAUSE (50 * 1000)

/* The limits of this time if a commit is in the way. */
#define COMMIT_PAUSE_MIN 1000
#define COMMIT_PAUSE_MAX USECS_PER_SEC

/* The backlog of a group is counted for isolate_above when it gets every eighth ticket. */
#define COUNT_INTERVAL 8

/* Inserts the collected rows of backlogs. */
static void
flush_rows(BacklogCommit *c)
{
	int64 vers[STORE_BATCH];
	TupleTableSlot *slots[STORE_BATCH];

	if (c->nrows == 0)
		return;
	id_allocate_many(installation_db(), vers, c->nrows);
	for (int i = 0; i < c->nrows; i++)
	{
		slots[i] = store_slot(c->backlog, i);
		store_backlog_fill(slots[i], &c->rows[i], vers[i]);
	}
	store_insert(c->backlog, slots, c->nrows);
	c->nrows = 0;
}

/* Makes a job the head of its group, unless an earlier one is known. */
void
group_ticket_offer_head(GroupWork *g, const BacklogRow *row)
{
	if (!g->have_head || row->group_seq < g->head.group_seq)
		g->head = *row;
	g->have_head = true;
}

/* Adds a job to the backlog. row has the group_id and the group_seq. */
void
group_ticket_add_job(BacklogCommit *c, GroupWork *g, const BacklogRow *row)
{
	if (c->nrows == STORE_BATCH)
		flush_rows(c);
	c->rows[c->nrows++] = *row;
	group_ticket_offer_head(g, row);
	if (g->added)
		group_heads_add(g->added, row->group_seq);
	xact_count(g->queue, COUNT_READY, 1);
}

/*
 * Finds the first job in the backlog that the snapshot shows before the bound. It becomes the head,
 * unless a job that this commit adds is before it.
 */
void
group_ticket_find_head(BacklogCommit *c, GroupWork *g, int64 from_group_seq)
{
	BacklogRow row;

	if (store_backlog_head(c->backlog, c->snapshot, g->id, from_group_seq, &row) &&
		group_seq_is_before(row.group_seq, g->bound))
		group_ticket_offer_head(g, &row);
}

/* Returns true if the backlog is longer than the queue's isolate_above. */
static bool
is_bulk(BacklogCommit *c, GroupWork *g)
{
	StoreScan scan;
	int n = g->njoins;

	if (n > g->queue->isolate_above || g->created)
		return n > g->queue->isolate_above;
	store_backlog_scan(&scan, c->backlog, c->snapshot, g->id, g->head.group_seq);
	while (n <= g->queue->isolate_above && store_scan_next(&scan))
		n++;
	store_scan_end(&scan);
	return n > g->queue->isolate_above;
}

static int16
choose_lane(BacklogCommit *c, GroupWork *g, int64 seq, const TicketReturn *how)
{
	if (g->head.crashes >= JOBQ_SUSPECT_CRASHES)
		return LANE_SUSPECT_GROUP;
	if (g->queue->isolate_above == 0)
		return LANE_GROUP;
	/* Counting a backlog can cost more than the claim of the ticket. */
	if (how && (how->lane == LANE_GROUP || how->lane == LANE_BULK) && seq % COUNT_INTERVAL != 0)
		return how->lane;
	return is_bulk(c, g) ? LANE_BULK : LANE_GROUP;
}

static void
insert_delayed(StoreTable *delayed, QueueInfo *queue, Ticket ticket, TimestampTz visible_at)
{
	TupleTableSlot *slot = store_slot(delayed, 0);

	ticket.queue_id = queue->id;
	ticket.visible_at = visible_at;
	store_delayed_fill(slot, &ticket);
	store_insert(delayed, &slot, 1);
	xact_made_delayed(queue, visible_at);
}

/* Returns a ticket of the group, without what only a ready or a delayed one has. */
static Ticket
ticket_of(const GroupWork *g, int16 priority, int64 from_group_seq)
{
	return (Ticket){.job_id = g->id,
					.group_id = g->id,
					.queue_id = g->queue->id,
					.priority = priority,
					.from_group_seq = from_group_seq,
					.leases = g->leases};
}

/*
 * Makes the first job of a group ready if it is due. Returns 0 if it is ready afterwards, and
 * otherwise when the scheduler must look again.
 */
static TimestampTz
wake_head(BacklogCommit *c, GroupWork *g)
{
	BacklogRow *head = &g->head;

	if (head->not_before == 0 || head->not_before > clock_now())
		return head->not_before;
	if (!store_take(c->backlog, &head->tid, c->snapshot))
		return clock_now() + LOCKED_PAUSE;
	xact_count(g->queue, backlog_counter(head), -1);
	head->since = head->not_before;
	head->not_before = 0;
	head->suspended = false;
	group_ticket_add_job(c, g, head);
	return 0;
}

/*
 * Sees to it that the first job of a paused group becomes ready when it is due. The ticket is in
 * jobq_internal.blocked_group, so a receipt calls the scheduler instead. This alarm has the
 * group_seq of the job as its id.
 */
void
group_ticket_set_alarm(BacklogCommit *c, GroupWork *g)
{
	TimestampTz due = wake_head(c, g);

	if (due != 0)
		insert_delayed(store_open_once(&c->delayed, TABLE_DELAYED), g->queue,
					   (Ticket){.job_id = g->head.group_seq, .group_id = g->id}, due);
}

/* Deletes the alarm for the job at this place, if there is one that the scheduler has not taken. */
void
group_ticket_clear_alarm(BacklogCommit *c, int64 group_seq)
{
	StoreTable *delayed = store_open_once(&c->delayed, TABLE_DELAYED);
	Ticket alarm;

	if (store_ticket_of_group(TABLE_DELAYED, delayed, c->snapshot, group_seq, &alarm) &&
		ticket_is_receipt(&alarm) && alarm.leases == 0)
		(void) store_take(delayed, &alarm.tid, c->snapshot);
}

/*
 * Writes the ticket of a group to jobq_internal.blocked_group. blocked names the dead job that
 * blocks the group; NULL: the group is paused.
 */
void
group_ticket_block(BacklogCommit *c, GroupWork *g, const TicketReturn *blocked)
{
	BlockedGroup row;

	memset(&row, 0, sizeof(row));
	row.group_id = g->id;
	row.queue_id = g->queue->id;
	row.priority = g->have_head ? g->head.priority : JOBQ_DEFAULT_PRIORITY;
	row.since = clock_now();
	row.from_group_seq = g->have_head ? g->head.group_seq : 0;
	if (blocked)
	{
		row.from_group_seq = g->have_head ? g->head.group_seq : blocked->from_group_seq;
		row.blocked = true;
		row.dead_job = blocked->dead_job;
		row.dead_group_seq = blocked->dead_group_seq;
		event_group(g->queue, EVENT_GROUP_BLOCKED, g->key, blocked->dead_job);
	}
	store_blocked_group_insert(store_open_once(&c->blocked_group, TABLE_BLOCKED_GROUP), &row);
	xact_count(g->queue, COUNT_GROUPS_BLOCKED, 1);
}

/* Inserts the collected tickets into jobq_internal.ready. */
static void
flush_tickets(BacklogCommit *c)
{
	TupleTableSlot *slots[STORE_BATCH];

	if (c->ntickets == 0)
		return;
	(void) store_open_once(&c->ready, TABLE_READY);
	for (int i = 0; i < c->ntickets; i++)
	{
		slots[i] = store_slot(c->ready, i);
		store_ready_fill(slots[i], &c->tickets[i]);
	}
	store_insert(c->ready, slots, c->ntickets);
	c->ntickets = 0;
}

/*
 * Writes the ticket of a group that has jobs: to jobq_internal.blocked_group if the group is
 * paused, to jobq_internal.delayed if it waits for its first job or for a limit, otherwise to
 * jobq_internal.ready. how can say from which lane the ticket comes. It can be NULL.
 */
void
group_ticket_put(BacklogCommit *c, GroupWork *g, const TicketReturn *how)
{
	TimestampTz not_before = DT_NOBEGIN;
	TimestampTz head_due;
	Ticket *ticket;

	Assert(g->have_head);

	if (group_is_special(g->queue))
	{
		GroupSettings settings;

		group_settings(&c->tables, g->queue, g->key, &settings);
		if (settings.paused)
		{
			group_ticket_block(c, g, NULL);
			group_ticket_set_alarm(c, g);
			return;
		}
		not_before = group_free_at(&c->tables, g->queue, g->key, &settings);
	}
	/* The job becomes ready in time, even if a limit holds the group back for longer. */
	head_due = wake_head(c, g);
	if (head_due != 0 || not_before > clock_now())
	{
		insert_delayed(store_open_once(&c->delayed, TABLE_DELAYED), g->queue,
					   ticket_of(g, g->head.priority, g->head.group_seq),
					   head_due != 0 ? head_due : not_before);
		return;
	}
	if (c->ntickets == STORE_BATCH)
		flush_tickets(c);
	ticket = &c->tickets[c->ntickets++];
	*ticket = ticket_of(g, g->head.priority, g->head.group_seq);
	ticket->seq = group_turn_seq(how ? how->return_seq : 0);
	ticket->lane = choose_lane(c, g, ticket->seq, how);
	xact_made_ready(g->queue, ticket->lane, ticket->priority, ticket->seq, ticket->seq, 1);
}

/*
 * Returns when the scheduler should look again at a group that another commit holds up. That can
 * hang, for example on a synchronous standby. So the pause grows with its age. since is
 * as GroupWork.held_up_since.
 */
TimestampTz
group_ticket_retry_at(TimestampTz since)
{
	int64 age = since != 0 ? GetCurrentTimestamp() - since : 0;

	return clock_now() + Min(Max(age / 4, COMMIT_PAUSE_MIN), COMMIT_PAUSE_MAX);
}

/* Writes the ticket of a group to jobq_internal.delayed until that time. */
void
group_ticket_retry(BacklogCommit *c, GroupWork *g, int64 from_group_seq)
{
	insert_delayed(store_open_once(&c->delayed, TABLE_DELAYED), g->queue,
				   ticket_of(g, JOBQ_DEFAULT_PRIORITY, from_group_seq),
				   group_ticket_retry_at(g->held_up_since));
}

/*
 * Makes a group idle that has no job before the bound, by deleting its row. The caller has deleted
 * the ticket of the group. Returns false if a job may be joining, or if a session has locked the
 * row by hand. Then the group has a ticket again.
 */
bool
group_ticket_idle(BacklogCommit *c, GroupWork *g, int64 from_group_seq)
{
	Assert(g->locked);

	if ((g->may_close || g->created) && store_can_lock(c->job_group, &g->tid, LEASE_EXCLUSIVE))
	{
		/* Without waiting, this would take our own lock for that of another transaction. */
		(void) store_delete(c->job_group, &g->tid, true);
		xact_count(g->queue, COUNT_GROUPS, -1);
		return true;
	}
	if (g->may_close)
		g->held_up_since =
			group_joins_want_lock(g->id, store_blocker(c->job_group, &g->tid, LEASE_EXCLUSIVE));
	group_ticket_retry(c, g, from_group_seq);
	return false;
}

/*
 * Finds the ticket of a group, and sets *which to its table. Returns false if it is neither in
 * jobq_internal.ready nor in jobq_internal.delayed.
 */
bool
group_ticket_find(BacklogCommit *c, GroupWork *g, JobqTable *which, Ticket *ticket)
{
	*which = TABLE_READY;
	if (store_ticket_of_group(*which, store_open_once(&c->ready, *which), c->snapshot, g->id,
							  ticket))
		return true;
	*which = TABLE_DELAYED;
	return store_ticket_of_group(*which, store_open_once(&c->delayed, *which), c->snapshot, g->id,
								 ticket);
}

/*
 * Deletes a ticket that group_ticket_find() has found. Returns false if another transaction has
 * locked it. The transaction that takes or writes the ticket later reads the backlog and the
 * settings again. But it may be rolled back, so the scheduler looks again at a ticket that is not
 * due soon.
 */
bool
group_ticket_take(BacklogCommit *c, GroupWork *g, JobqTable which, Ticket *ticket)
{
	StoreTable *t = which == TABLE_READY ? c->ready : c->delayed;

	xact_reserve();
	if (store_delete(t, &ticket->tid, false) != TM_Ok)
	{
		TimestampTz soon = clock_now() + LOCKED_PAUSE;

		if (ticket->visible_at > soon)
			group_ticket_receipt(g->queue, g->id, 0, soon);
		return false;
	}
	if (which == TABLE_READY)
		xact_took_ready(g->queue, ticket->lane, ticket->priority, ticket->seq);
	return true;
}

/*
 * Does the same for the ticket of a group that was paused, unless the group is still paused and has
 * a job.
 */
bool
group_ticket_take_paused(BacklogCommit *c, GroupWork *g, BlockedGroup *row, bool paused)
{
	if (g->have_head && paused)
		return false;
	if (store_delete(c->blocked_group, &row->tid, false) != TM_Ok)
	{
		group_ticket_receipt(g->queue, g->id, 0, clock_now() + LOCKED_PAUSE);
		return false;
	}
	xact_count(g->queue, COUNT_GROUPS_BLOCKED, -1);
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

	insert_delayed(delayed, queue, *ticket, until);
	store_close(delayed);
}

/*
 * Writes a receipt for leases of a parallel group that have ended. When it is due, the scheduler
 * counts them and settles the group. A receipt has an id of its own, so that no search for the
 * ticket finds it. With no leases, the scheduler only checks the ticket, also of an ordered group.
 */
void
group_ticket_receipt(QueueInfo *queue, int64 group_id, int64 leases, TimestampTz due)
{
	Ticket receipt = {
		.job_id = id_allocate(installation_db()), .group_id = group_id, .leases = leases};

	group_ticket_delay(queue, &receipt, due);
}

/* Inserts all collected rows, and closes the tables. */
void
group_ticket_end(BacklogCommit *c)
{
	flush_rows(c);
	flush_tickets(c);
	store_snapshot_done(c->snapshot);
	group_close(&c->tables);
	store_close(c->use);
	store_close(c->blocked_group);
	store_close(c->delayed);
	store_close(c->ready);
	store_close(c->backlog);
	store_close(c->job_group);
}
