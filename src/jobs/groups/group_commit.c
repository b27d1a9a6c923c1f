/*-------------------------------------------------------------------------
 *
 * group_commit.c
 *		Applying deferred group actions at pre-commit.
 *
 * We first acquire the locks needed for each group (group_lock.c), which is the only step that
 * waits for other commits. Next, we allocate one range of sequence numbers for all joining jobs and
 * append the jobs to their backlogs. Finally, we reconcile each group we have locked, moving its
 * ticket to the table that matches the group's new state.
 *
 * See group_commits.md in this directory for the protocol and its rationale.
 *
 * Deferred triggers have already run at this point, so we must not queue any more. All rows are
 * therefore written through store/ rather than SPI.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/inval.h"
#include "utils/memutils.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/debug.h"
#include "base/lanes.h"
#include "jobs/groups/group_action.h"
#include "jobs/groups/group_commit.h"
#include "jobs/groups/group_hold.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/parallel_reconcile.h"
#include "shmem/group_joins.h"
#include "store/ids_and_tokens.h"
#include "store/store_group.h"
#include "store/store_ticket.h"
#include "transaction/async_commit.h"
#include "transaction/xact.h"

/* Return the key that orders the actions within one group. */
static int64
action_sort_key(int index)
{
	return GROUP_ACTION(index)->kind == GROUP_ACTION_JOIN ? GROUP_ACTION(index)->u.row.group_seq
														  : index + 1;
}

/* qsort comparator for action indexes: by queue and group key, then in recorded order */
static int
compare_actions_by_group(const void *a, const void *b)
{
	const int i = *(const int *) a;
	const int j = *(const int *) b;
	const GroupAction *x = GROUP_ACTION(i);
	const GroupAction *y = GROUP_ACTION(j);
	int result;

	if (x->queue_id != y->queue_id)
		return x->queue_id < y->queue_id ? -1 : 1;
	if (x->key != y->key)
	{
		int xlen = VARSIZE(x->key) - VARHDRSZ;
		int ylen = VARSIZE(y->key) - VARHDRSZ;

		result = memcmp(VARDATA(x->key), VARDATA(y->key), Min(xlen, ylen));
		if (result == 0)
			result = xlen - ylen;
		if (result != 0)
			return result;
	}
	return action_sort_key(i) < action_sort_key(j) ? -1 : action_sort_key(i) > action_sort_key(j);
}

/* Count the leading entries of "order" that refer to the same group. n must be at least 1. */
static int
count_group_actions(const int *order, int n)
{
	const GroupAction *first = GROUP_ACTION(order[0]);
	int i = 1;

	while (i < n && GROUP_ACTION(order[i])->queue_id == first->queue_id &&
		   keys_equal(GROUP_ACTION(order[i])->key, first->key))
		i++;
	return i;
}

static int
count_groups(const int *order, int n)
{
	int groups = 0;

	for (int i = 0; i < n; i += count_group_actions(&order[i], n - i))
		groups++;
	return groups;
}

/* Return the level of group lock that an action requires. */
static GroupLockLevel
required_lock_level(const GroupCommitState *state, const GroupCommitEntry *group,
					const GroupAction *action)
{
	if (state->is_test || action->kind == GROUP_ACTION_RECHECK)
		return GROUP_LOCK_REQUIRED;
	if (action->kind == GROUP_ACTION_JOIN)
		return GROUP_LOCK_NONE;
	/*
	 * If we removed a ready job but are also adding one, as when replacing a job, the group can't
	 * become empty, so no lock is needed. The scheduler can't rely on that, because it may have to
	 * postpone adding its jobs.
	 */
	if (action->kind == GROUP_ACTION_BACKLOG_CHANGED && action->u.check_empty_only &&
		group->njoins > 0 && !state->is_scheduler)
		return GROUP_LOCK_NONE;
	return action->may_defer || state->is_scheduler ? GROUP_LOCK_CONDITIONAL : GROUP_LOCK_REQUIRED;
}

/* Initialize *group from its n actions, whose indexes are given in "order". */
static void
summarize_actions(GroupCommitState *state, GroupCommitEntry *group, const int *order, int n)
{
	*group = (GroupCommitEntry) {.queue_id = GROUP_ACTION(order[0])->queue_id,
								 .key = GROUP_ACTION(order[0])->key,
								 .action_indexes = order,
								 .nactions = n};
	for (int i = 0; i < n; i++)
		group->njoins += GROUP_ACTION(order[i])->kind == GROUP_ACTION_JOIN;
	for (int i = 0; i < n; i++)
	{
		const GroupAction *action = GROUP_ACTION(order[i]);
		GroupLockLevel lock_level = required_lock_level(state, group, action);

		group->lock_level = Max(group->lock_level, lock_level);
		group->backlog_changed |= action->kind == GROUP_ACTION_BACKLOG_CHANGED;
		group->settings_changed |= action->kind == GROUP_ACTION_RECHECK;
	}
}

/* Return the time at which a job being added to the backlog became due. */
static TimestampTz
job_due_time(const BacklogRow *row)
{
	return row->since != 0 ? row->since : clock_now();
}

/*
 * Lock a group as needed. For a parallel group, first collect the priorities of the jobs we are
 * adding, because a new priority requires the lock.
 */
static void
lock_group(GroupCommitState *state, GroupCommitEntry *group)
{
	GroupHeads priorities;

	if (queue_is_parallel(group->queue))
		group->added_heads = group_heads_init(&priorities);
	for (int i = 0; i < group->nactions; i++)
	{
		const GroupAction *action = GROUP_ACTION(group->action_indexes[i]);

		if (action->kind != GROUP_ACTION_JOIN)
			continue;
		if (group->added_heads)
			group_heads_add(group->added_heads, group_seq_make(action->u.row.priority, 0));
		if (state->is_scheduler &&
			group_hold_check(group->queue_id, group->key, job_due_time(&action->u.row)) != 0)
			group->njoins = 0;
	}
	group_lock_acquire(state, group);
	group->added_heads = NULL;
}

/* Lock n groups as needed, and allocate sequence numbers for the jobs joining them. */
static void
lock_groups(GroupCommitState *state, GroupCommitEntry *groups, int n)
{
	int32 locked_queue = 0;
	int njoins = 0;

	for (int i = 0; i < n; i++)
	{
		if (!group_needs_row(&groups[i]) || groups[i].queue_id == locked_queue)
			continue;
		if (group_lock_queue(groups[i].queue_id, RowExclusiveLock,
							 !state->is_scheduler || groups[i].settings_changed))
			locked_queue = groups[i].queue_id;
		else
			group_hold_add(groups[i].queue_id, groups[i].key, InvalidTransactionId);
	}
	AcceptInvalidationMessages(); /* we may have waited for alter_queue() */
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		groups[i].queue = queue_by_id(groups[i].queue_id);
		if (groups[i].queue)
			lock_group(state, &groups[i]);
		njoins += groups[i].njoins;
	}
	if (njoins == 0)
		return;
	group_joins_publish_min_seq(id_allocate_range(installation_db_slot(), 0));
	state->next_group_seq = id_allocate_range(installation_db_slot(), njoins);
}

/*
 * Put a due job back in jobq_internal.delayed, because the scheduler can't add it to its group yet
 * (see group_hold.c).
 */
static void
postpone_join(GroupCommitEntry *group, const BacklogRow *row)
{
	Ticket ticket = {.job_id = row->job_id,
					 .joins_group = true,
					 .attempt = row->attempt,
					 .priority = row->priority,
					 .job_tid = row->job_tid};

	group_ticket_delay(group->queue, &ticket, job_due_time(row));
	xact_add_to_counter(group->queue, COUNT_DELAYED, 1);
}

/* Assign the job a group_seq and append it to the backlog. */
static void
append_to_backlog(GroupCommitState *state, GroupCommitEntry *group, BacklogRow row)
{
	Assert(group->existed || group->created);

	row.group_id = group->id;
	row.group_seq = state->next_group_seq++;
	if (queue_is_parallel(group->queue))
		row.group_seq = group_seq_make(row.priority, row.group_seq);
	group_ticket_add_job(state, group, &row);
}

/* Put back a group ticket that we deleted earlier, or delete the group if it is now empty. */
static void
return_ticket(GroupCommitState *state, GroupCommitEntry *group)
{
	const GroupTicketReturn *ticket_return = group->ticket_return;

	if (ticket_return->clears_alarm)
		group_ticket_clear_alarm(state, ticket_return->from_group_seq);
	group_ticket_find_head(state, group, ticket_return->from_group_seq);
	if (ticket_return->dead_job_id != 0)
		group_ticket_block(state, group, ticket_return);
	else if (group->have_head)
		group_ticket_insert(state, group, ticket_return);
	else
		(void) group_ticket_close_group(state, group, ticket_return->from_group_seq);
}

/*
 * After a settings change, make sure that the group waits no longer than its new rate limit
 * requires. A concurrent claim may still apply the old limit.
 */
static void
shorten_rate_delay(GroupCommitState *state, GroupCommitEntry *group)
{
	GroupSettings settings = {0};

	if (group_settings_may_exist(group->queue))
		group_settings_read(&state->settings_tables, group->queue, group->key, &settings);
	group_rate_shorten_delay(&state->settings_tables, group->queue, group->key, &settings.rate);
}

/* Reinsert a group ticket that we have just deleted, or delete the group if it is empty. */
static void
place_ticket_or_close_group(GroupCommitState *state, GroupCommitEntry *group, int64 from_group_seq)
{
	if (group->have_head)
		group_ticket_insert(state, group, NULL);
	else
		(void) group_ticket_close_group(state, group, from_group_seq);
}

/* Subroutine for move_ticket(): handle a ticket that may be in jobq_internal.blocked_group. */
static void
move_blocked_ticket(GroupCommitState *state, GroupCommitEntry *group, bool paused)
{
	StoreTable *blocked_group = store_ensure_open(&state->blocked_group, TABLE_BLOCKED_GROUP);
	BlockedGroup row;

	if (!store_blocked_group_find(blocked_group, state->snapshot, group->id, &row) ||
		row.blocked_by_dead_job)
		return; /* the group is leased, or blocked until unblock_group() */
	group_ticket_clear_alarm(state, row.from_group_seq);
	group_ticket_find_head(state, group, row.from_group_seq);
	if (group_ticket_remove_paused(state, group, &row, paused))
		place_ticket_or_close_group(state, group, row.from_group_seq);
	else if (group->have_head)
		group_ticket_set_alarm(state, group);
}

/*
 * Relocate a group's ticket, if necessary, after a change to its backlog or settings. This is for
 * tickets that we don't already own. It's a no-op if the ticket is locked, or if the group is
 * leased or blocked by a dead job.
 */
static void
move_ticket(GroupCommitState *state, GroupCommitEntry *group)
{
	JobqTable table_id;
	GroupSettings settings = {0};
	Ticket ticket;
	bool move;

	if (group_settings_may_exist(group->queue))
		group_settings_read(&state->settings_tables, group->queue, group->key, &settings);
	if (!group_ticket_find(state, group, &table_id, &ticket))
	{
		move_blocked_ticket(state, group, settings.paused);
		return;
	}
	group_ticket_find_head(state, group, ticket.from_group_seq);
	move = !group->have_head || settings.paused ||
		   ((group->settings_changed || state->is_scheduler) && table_id == TABLE_READY &&
			ticket.lane == LANE_BULK) ||
		   (table_id == TABLE_READY
				? settings.cool_down_until != 0 || ticket.priority != group->head.priority
				: ticket.visible_at != group->head.not_before);
	if (move && group_ticket_remove(state, group, table_id, &ticket))
		place_ticket_or_close_group(state, group, ticket.from_group_seq);
}

/* Bring an existing ordered group's ticket up to date. The caller must hold the group lock. */
static void
reconcile_ordered_group(GroupCommitState *state, GroupCommitEntry *group)
{
	Assert(group->locked && group->existed);

	group_lock_begin_reconcile(state, group);
	if (group->ticket_return)
		return_ticket(state, group);
	else if (group->backlog_changed || group->settings_changed)
		move_ticket(state, group);
	group_lock_end_reconcile(group);
}

/*
 * Does an ordered group's ready ticket have a different priority than its first job? We must check
 * this after replacing a job without holding the group lock.
 */
static bool
ticket_priority_is_stale(GroupCommitState *state, GroupCommitEntry *group)
{
	JobqTable table_id;
	Ticket ticket;

	if (!group_ticket_find(state, group, &table_id, &ticket) || table_id != TABLE_READY)
		return false;
	group->seq_bound = PG_INT64_MAX;
	group_ticket_find_head(state, group, ticket.from_group_seq);
	return ticket.priority != group->head.priority;
}

/*
 * Ask the scheduler to update a group's ticket, since we don't hold the group lock. The request is
 * a row in jobq_internal.delayed.
 */
static void
defer_ticket_update(GroupCommitState *state, GroupCommitEntry *group)
{
	TimestampTz due =
		state->is_scheduler ? group_ticket_retry_time(group->blocked_since) : clock_now();
	const GroupTicketReturn *ticket_return = group->ticket_return;

	Assert(!group->locked);

	group->have_head = false; /* other jobs may precede the ones we added */
	if (ticket_return && ticket_return->clears_alarm)
		group_ticket_clear_alarm(state, ticket_return->from_group_seq);
	if (ticket_return && ticket_return->dead_job_id != 0)
		group_ticket_block(state, group, ticket_return);
	else if (ticket_return)
		group_ticket_delay(group->queue,
						   &(Ticket) {.job_id = group->id,
									  .group_id = group->id,
									  .from_group_seq = ticket_return->from_group_seq,
									  .leases = ticket_return->leases_started},
						   due);
	else if (group->backlog_changed)
		group_ticket_schedule_recheck(group->queue, group->id, 0, due);
	if (group->leases_released > 0)
		group_ticket_schedule_recheck(group->queue, group->id, group->leases_released, due);
}

/* Apply one group's actions. For a new group, the caller inserts the first ticket. */
static void
write_group_changes(GroupCommitState *state, GroupCommitEntry *group)
{
	GroupHeads added;

	if (queue_is_parallel(group->queue))
		group->added_heads = group_heads_init(&added);
	for (int i = 0; i < group->nactions; i++)
	{
		const GroupAction *action = GROUP_ACTION(group->action_indexes[i]);
		/* A recheck request can outlive its group, so check that the group ID still matches. */
		bool current = group->existed && action->group_id == group->id;

		if (action->kind == GROUP_ACTION_JOIN && group->njoins == 0)
			postpone_join(group, &action->u.row);
		else if (action->kind == GROUP_ACTION_JOIN)
			append_to_backlog(state, group, action->u.row);
		else if (action->kind == GROUP_ACTION_RETURN_TICKET && current)
			group->ticket_return = &action->u.ticket_return;
		else if (action->kind == GROUP_ACTION_RETURN_TICKET && !group->created)
			store_report_corruption(psprintf("group " INT64_FORMAT " of queue \"%s\" has no row in "
											 "jobq_internal.job_group",
											 action->group_id, group->queue->name));
		else if (action->kind == GROUP_ACTION_RELEASE_LEASES && current)
		{
			group->leases_released += action->u.nleases;
			group->backlog_changed |= action->u.nleases == 0;
		}
	}
	if (group->settings_changed)
		shorten_rate_delay(state, group);
	if (group->created && group->njoins == 0)
		(void) group_ticket_close_group(state, group, 0); /* we created the row only to lock it */
	else if (group->locked && queue_is_parallel(group->queue))
		parallel_reconcile_group(state, group);
	else if (group->locked && group->existed)
		reconcile_ordered_group(state, group);
	else if (group->existed && (group->lock_level != GROUP_LOCK_NONE ||
								(group->backlog_changed && ticket_priority_is_stale(state, group))))
		defer_ticket_update(state, group);
	group->added_heads = NULL;
}

static int
compare_by_first_action(const void *a, const void *b)
{
	return (*(const GroupCommitEntry *const *) a)->action_indexes[0] -
		   (*(const GroupCommitEntry *const *) b)->action_indexes[0];
}

/*
 * Apply the actions for n groups. Tickets for new groups are inserted in the order in which the
 * groups received their first jobs, so that workers claim them in that order.
 */
static void
write_all_group_changes(GroupCommitState *state, GroupCommitEntry *groups, int n)
{
	GroupCommitEntry **created =
		MemoryContextAllocHuge(CurrentMemoryContext, n * sizeof(GroupCommitEntry *));
	int ncreated = 0;

	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		groups[i].queue = queue_by_id(groups[i].queue_id);
		if (groups[i].queue == NULL)
		{
			/*
			 * The queue was dropped. If we created a row for the group, the dropping transaction
			 * couldn't see it, so we must delete it ourselves.
			 */
			if (groups[i].created)
				(void) store_delete(state->job_group, &groups[i].tid, true);
			continue;
		}
		write_group_changes(state, &groups[i]);
		if (groups[i].created && groups[i].njoins > 0)
			created[ncreated++] = &groups[i];
	}
	qsort(created, ncreated, sizeof(GroupCommitEntry *), compare_by_first_action);
	for (int i = 0; i < ncreated; i++)
		group_ticket_insert(state, created[i], NULL);
}

/* Apply n actions. "order" holds their indexes, sorted with compare_actions_by_group(). */
static void
apply_group_actions(const int *order, int n, bool is_test)
{
	GroupCommitState *state = palloc0(sizeof(GroupCommitState));
	int ngroups = count_groups(order, n);
	GroupCommitEntry *groups =
		MemoryContextAllocHuge(CurrentMemoryContext, ngroups * sizeof(GroupCommitEntry));

	state->is_test = is_test;
	state->is_scheduler = installation_db_slot()->scheduler_pid == MyProcPid;
	state->is_sync_commit = async_commit_would_wait();
	for (int i = 0, action = 0; i < ngroups; action += groups[i++].nactions)
		summarize_actions(state, &groups[i], &order[action],
						  count_group_actions(&order[action], n - action));
	xact_call_begin(installation_db_slot());
	CommandCounterIncrement();
	state->job_group = store_open(TABLE_JOB_GROUP);
	state->backlog = store_open(TABLE_GROUP_BACKLOG);
	/* Hold a snapshot so that the tuples we find while locking aren't pruned. */
	state->snapshot = store_get_snapshot();
	lock_groups(state, groups, ngroups);
	DEBUG_POINT("backlog-locked");
	AcceptInvalidationMessages(); /* a previous lock holder may have changed group settings */
	CommandCounterIncrement();
	store_release_snapshot(state->snapshot);
	state->snapshot = store_get_snapshot();
	write_all_group_changes(state, groups, ngroups);
	group_ticket_finish_writes(state);
	xact_call_end(true);
	DEBUG_POINT("backlog-written");
}

/*
 * Does this action need to be applied? Some cancel out, as when a transaction enqueues a job and
 * then cancels it.
 */
static bool
action_has_effect(const GroupAction *action, const bool *cancelled)
{
	switch ((GroupActionKind) action->kind)
	{
		case GROUP_ACTION_CANCEL_JOIN:
		case GROUP_ACTION_VOIDED:
		case GROUP_ACTION_REACQUIRE_TICKET:
			return false;
		case GROUP_ACTION_JOIN:
			return !group_action_is_cancelled(action, cancelled);
		default:
			return true;
	}
}

/*
 * Apply the transaction's deferred group actions at pre-commit. If is_test is true, the transaction
 * will never commit, so we lock every group and defer nothing to the scheduler.
 *
 * Raises 55P03 if we time out waiting for a group, or 0A000 if "prepare" is true and there are
 * actions to apply.
 */
void
group_precommit(bool prepare, bool is_test)
{
	MemoryContext context;
	MemoryContext old;
	bool *cancelled;
	int *order;
	int n = 0;

	if (group_actions.nitems == 0)
		return;
	DEBUG_POINT("backlog-precommit");
	context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq pre-commit", ALLOCSET_DEFAULT_SIZES);
	old = MemoryContextSwitchTo(context);
	order = MemoryContextAllocHuge(context, group_actions.nitems * sizeof(int));
	cancelled = group_action_cancelled_flags();
	for (int i = 0; i < group_actions.nitems; i++)
		if (action_has_effect(GROUP_ACTION(i), cancelled))
			order[n++] = i;
	if (n > 0 && prepare)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has modified a job group"),
						errhint("Use a regular COMMIT, or enqueue the jobs without a group_key.")));
	if (n > 0)
	{
		qsort(order, n, sizeof(int), compare_actions_by_group);
		apply_group_actions(order, n, is_test);
	}
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
}
