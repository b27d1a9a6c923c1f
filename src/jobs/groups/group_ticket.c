/*-------------------------------------------------------------------------
 *
 * group_ticket.c
 *		Writes a group's jobs and ticket to the appropriate tables.
 *
 * These are subroutines for group_precommit(). The caller must hold the group lock, and must either
 * own the group's ticket or have created the group, so that no other transaction can write a ticket
 * for it. Inserts are batched across groups.
 *
 * As an exception, adding jobs, delaying a ticket and scheduling a recheck don't require the lock.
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
#include "store/store_lease_lock.h"
#include "transaction/xact.h"

/* If a group's ticket or first job is locked, the scheduler tries again after this delay. */
#define LOCK_RETRY_DELAY_USECS (50 * 1000)

/* Bounds on the retry delay when a group is blocked by a concurrent commit */
#define MIN_COMMIT_BACKOFF_USECS 1000
#define MAX_COMMIT_BACKOFF_USECS USECS_PER_SEC

/*
 * Counting a backlog to check isolate_above is expensive, so when putting tickets back, we do it
 * for only one in this many, on average.
 */
#define BACKLOG_RECOUNT_INTERVAL 8

/* Insert the buffered backlog rows. */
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

/* Remember "row" as the group's first job, unless we already know of an earlier one. */
void
group_ticket_update_head(GroupCommitEntry *group, const BacklogRow *row)
{
	if (!group->have_head || row->group_seq < group->head.group_seq)
		group->head = *row;
	group->have_head = true;
}

/* Buffer a backlog row for insertion. Its group_id and group_seq must already be set. */
void
group_ticket_add_job(GroupCommitState *state, GroupCommitEntry *group, const BacklogRow *row)
{
	if (state->nrows == STORE_BATCH_SIZE)
		flush_backlog_rows(state);
	state->rows[state->nrows++] = *row;
	group_ticket_update_head(group, row);
	if (group->added_heads)
		group_heads_add(group->added_heads, row->group_seq);
	xact_add_to_counter(group->queue, COUNT_READY, 1);
}

/*
 * Find the first visible backlog job before group->seq_bound, and store it in group->head. If we
 * are adding an earlier job ourselves, group->head is left unchanged.
 */
void
group_ticket_find_head(GroupCommitState *state, GroupCommitEntry *group, int64 from_group_seq)
{
	BacklogRow row;

	if (store_backlog_head(state->backlog, state->snapshot, group->id, from_group_seq, &row) &&
		group_seq_is_before(row.group_seq, group->seq_bound))
		group_ticket_update_head(group, &row);
}

/* Is the group's backlog longer than the queue's isolate_above setting? */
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
	/* Usually keep the old lane, since counting the backlog can cost more than the claim did. */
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

/* Build a group ticket, filling in only the fields common to ready and delayed tickets. */
static Ticket
make_group_ticket(const GroupCommitEntry *group, int16 priority, int64 from_group_seq)
{
	return (Ticket) {.job_id = group->id,
					 .group_id = group->id,
					 .queue_id = group->queue->id,
					 .priority = priority,
					 .from_group_seq = from_group_seq,
					 .leases = group->leases_started};
}

/*
 * Mark the group's first job ready if it is due. Returns 0 if the job is now ready, else the time
 * at which the scheduler should check again.
 */
static TimestampTz
promote_head_if_due(GroupCommitState *state, GroupCommitEntry *group)
{
	BacklogRow *head = &group->head;

	if (head->not_before == 0 || head->not_before > clock_now())
		return head->not_before;
	if (!store_try_delete(state->backlog, &head->tid, state->snapshot))
		return clock_now() + LOCK_RETRY_DELAY_USECS;
	xact_add_to_counter(group->queue, backlog_counter(head), -1);
	head->since = head->not_before;
	head->not_before = 0;
	head->suspended = false;
	group_ticket_add_job(state, group, head);
	return 0;
}

/*
 * Ensure that a paused group's first job becomes ready when it is due. The group's ticket is in
 * jobq_internal.blocked_group, which the scheduler doesn't scan. We therefore insert an "alarm"
 * into jobq_internal.delayed, asking the scheduler to recheck the group at that time. The alarm
 * uses the job's group_seq as its ID.
 */
void
group_ticket_set_alarm(GroupCommitState *state, GroupCommitEntry *group)
{
	TimestampTz due = promote_head_if_due(state, group);

	if (due != 0)
		insert_delayed_ticket(store_ensure_open(&state->delayed, TABLE_DELAYED), group->queue,
							  (Ticket) {.job_id = group->head.group_seq, .group_id = group->id},
							  due);
}

/*
 * Delete the recheck request that group_ticket_set_alarm() inserted for the job at group_seq. No-op
 * if there is none, or if the scheduler is processing it.
 */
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
 * Insert a group's ticket into jobq_internal.blocked_group. "blocked" identifies the dead job that
 * is blocking the group, or is NULL if the group is paused.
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
	xact_add_to_counter(group->queue, COUNT_GROUPS_BLOCKED, 1);
}

/* Insert the buffered tickets into jobq_internal.ready. */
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
 * Insert the ticket for a nonempty group. If the group is paused, the ticket goes to
 * jobq_internal.blocked_group. If the first job isn't due, or a rate limit or cool-down applies, it
 * goes to jobq_internal.delayed. Otherwise it goes to jobq_internal.ready.
 *
 * If ticket_return is not NULL, it supplies the ticket's previous lane and its new position.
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
	/* Mark the first job ready on time, even if a rate limit or cool-down delays its start. */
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
 * Return the time at which the scheduler should retry a group that is blocked by a concurrent
 * commit. That commit could hang, e.g. waiting for a synchronous standby, so the delay grows with
 * the time we have been blocked. "since" is when the blocking began, according to
 * GetCurrentTimestamp(), or 0 if it just began.
 */
TimestampTz
group_ticket_retry_time(TimestampTz since)
{
	int64 age = since != 0 ? GetCurrentTimestamp() - since : 0;

	return clock_now() + Min(Max(age / 4, MIN_COMMIT_BACKOFF_USECS), MAX_COMMIT_BACKOFF_USECS);
}

/* Insert the group's ticket into jobq_internal.delayed, so that the scheduler tries again later. */
void
group_ticket_retry_later(GroupCommitState *state, GroupCommitEntry *group, int64 from_group_seq)
{
	insert_delayed_ticket(store_ensure_open(&state->delayed, TABLE_DELAYED), group->queue,
						  make_group_ticket(group, JOBQ_DEFAULT_PRIORITY, from_group_seq),
						  group_ticket_retry_time(group->blocked_since));
}

/*
 * Make a group idle by deleting its row. The caller must have deleted the ticket and found no job
 * before the sequence bound. If a concurrent commit might be adding a job, or a user has locked the
 * row manually, we insert a delayed ticket instead and return false.
 */
bool
group_ticket_close_group(GroupCommitState *state, GroupCommitEntry *group, int64 from_group_seq)
{
	Assert(group->locked);

	if ((group->may_close_group || group->created) &&
		store_can_lock(state->job_group, &group->tid, LEASE_EXCLUSIVE))
	{
		/* Pass wait = true, or store_delete() would mistake our own lock for a conflict. */
		(void) store_delete(state->job_group, &group->tid, true);
		xact_add_to_counter(group->queue, COUNT_GROUPS, -1);
		return true;
	}
	if (group->may_close_group)
		group->blocked_since = group_joins_request_lock(
			group->id, store_get_blocking_xid(state->job_group, &group->tid, LEASE_EXCLUSIVE));
	group_ticket_retry_later(state, group, from_group_seq);
	return false;
}

/*
 * Look for a group's ticket in jobq_internal.ready and jobq_internal.delayed, and set *table_id to
 * the table it is in. Returns false if it is in neither.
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
 * Delete a ticket found by group_ticket_find(). Returns false if another transaction has locked it.
 * That's normally fine, because whoever next claims or writes the ticket rereads the backlog and
 * settings. The lock holder might abort, though, so we schedule a recheck unless the ticket is due
 * soon anyway.
 */
bool
group_ticket_remove(GroupCommitState *state, GroupCommitEntry *group, JobqTable table_id,
					Ticket *ticket)
{
	StoreTable *table = table_id == TABLE_READY ? state->ready : state->delayed;

	xact_preallocate_lists();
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
 * Like group_ticket_remove(), but for a paused group's ticket. If the group is still paused and has
 * jobs, leave the ticket alone and return false.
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
	xact_add_to_counter(group->queue, COUNT_GROUPS_BLOCKED, -1);
	return true;
}

/*
 * Insert a ticket into jobq_internal.delayed, for the scheduler to process at time "until". The
 * caller must have deleted the ticket's previous row, if any.
 */
void
group_ticket_delay(QueueInfo *queue, const Ticket *ticket, TimestampTz until)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);

	insert_delayed_ticket(delayed, queue, *ticket, until);
	store_close(delayed);
}

/*
 * Ask the scheduler to recheck a group at time "due", by inserting a request into
 * jobq_internal.delayed. The request gets its own ID so that lookups don't mistake it for the
 * group's ticket.
 *
 * For a parallel group, the scheduler subtracts nreleased from the number of running leases. If
 * nreleased is 0, it only checks whether the ticket needs to move, and the group may be of either
 * kind.
 */
void
group_ticket_schedule_recheck(QueueInfo *queue, int64 group_id, int64 nreleased, TimestampTz due)
{
	Ticket request = {
		.job_id = id_allocate(installation_db_slot()), .group_id = group_id, .leases = nreleased};

	group_ticket_delay(queue, &request, due);
}

/* Flush all buffered rows and close the tables. */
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
