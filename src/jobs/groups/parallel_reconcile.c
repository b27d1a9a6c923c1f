/*-------------------------------------------------------------------------
 *
 * parallel_reconcile.c
 *		Decides before a commit what a parallel group does next.
 *
 * To settle a group is to count its leases that have ended, and to write its ticket to where it
 * belongs. The transaction has locked the group, so no other one changes its row in
 * jobq_internal.group_use. But other commits add jobs, and a claim may have the ticket.
 *
 * parallel_groups.md in this directory has the rules, with the reason for each one.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/parallel_reconcile.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* While a ticket may have the wrong priority, the scheduler looks at it in such intervals. */
#define RECHECK_INTERVAL_USECS (20 * 1000)

/* Moves the search of a priority to where the claims of a ticket have come. */
static void
skip_claimed_jobs(GroupHeads *heads, int64 from_group_seq)
{
	for (int i = 0; i < heads->nheads; i++)
		if (group_seq_same_priority(heads->seqs[i], from_group_seq))
			heads->seqs[i] = Max(heads->seqs[i], from_group_seq);
}

/*
 * Finds the first job of the backlog. Removes the priorities before it from heads, unless another
 * commit may rely on them. The snapshot does not show the jobs that this commit adds, so heads must
 * not have them yet.
 */
static void
find_head(GroupCommitState *state, GroupCommitEntry *group, GroupHeads *heads)
{
	BacklogRow row;
	bool found = group_heads_find(heads, state->backlog, state->snapshot, group->id, PG_INT32_MAX,
								  group->seq_bound, &row);
	int nempty = 0;

	while (nempty < heads->nheads &&
		   (!found || group_seq_priority(heads->seqs[nempty]) < group_seq_priority(row.group_seq)))
		nempty++;
	if (nempty > 0 && group_lock_block_joins(state, group))
	{
		heads->nheads -= nempty;
		memmove(&heads->seqs[0], &heads->seqs[nempty], heads->nheads * sizeof(int64));
		heads->partial &= found;
	}
	if (!found)
		return;
	group_heads_add(heads, row.group_seq);
	skip_claimed_jobs(heads, row.group_seq);
	group_ticket_update_head(group, &row);
}

/* Returns true if the commit adds a job that is more urgent than all that may be waiting. */
static bool
adds_higher_priority_job(const GroupCommitEntry *group, const GroupHeads *heads)
{
	return group->added_heads->nheads > 0 &&
		   (heads->nheads == 0 || group->added_heads->seqs[0] < heads->seqs[0]);
}

/* Has the scheduler look at the ticket. All receipts of an interval are due together. */
static void
schedule_recheck(GroupCommitEntry *group)
{
	group_ticket_schedule_recheck(group->queue, group->id, 0,
								  (clock_now() / RECHECK_INTERVAL_USECS + 1) *
									  RECHECK_INTERVAL_USECS);
}

/*
 * Finds the first job, and takes the ticket from its table unless it is right where it is. Returns
 * true if the transaction has the ticket now.
 */
static bool
remove_misplaced_ticket(GroupCommitState *state, GroupCommitEntry *group, GroupUseRow *usage,
						const GroupSettings *settings)
{
	JobqTable table_id;
	BlockedGroup blocked;
	Ticket ticket;

	if (!group_ticket_find(state, group, &table_id, &ticket))
	{
		find_head(state, group, &usage->heads);
		return store_blocked_group_find(
				   store_ensure_open(&state->blocked_group, TABLE_BLOCKED_GROUP), state->snapshot,
				   group->id, &blocked) &&
			   group_ticket_remove_paused(state, group, &blocked, settings->paused);
	}
	skip_claimed_jobs(&usage->heads, ticket.from_group_seq);
	find_head(state, group, &usage->heads);
	if (table_id == TABLE_READY && group->have_head && group->head.priority == ticket.priority &&
		!settings->paused && settings->cool_down_until == 0 &&
		ticket.leases - usage->ended < settings->concurrency)
		return false;
	if (group_ticket_remove(state, group, table_id, &ticket))
	{
		usage->started = Max(usage->started, ticket.leases);
		return true;
	}
	/* The claim that has the ticket may write it as ready again, with the old priority. */
	if (table_id == TABLE_READY && group->have_head && group->head.priority < ticket.priority)
		schedule_recheck(group);
	return false;
}

/*
 * Writes the ticket that the transaction has to where it belongs, or parks it. Returns false if the
 * group is idle now.
 */
static bool
place_ticket(GroupCommitState *state, GroupCommitEntry *group, GroupUseRow *usage,
			 const GroupSettings *settings)
{
	int64 running = usage->started - usage->ended;

	group->leases_started = usage->started;
	usage->parked = usage->heads.nheads > 0 ? running >= settings->concurrency && !settings->paused
											: running > 0;
	if (usage->parked)
		return true;
	if (usage->heads.nheads == 0)
		return !group_ticket_close_group(state, group, 0);
	if (group->have_head)
		group_ticket_insert(state, group, group->ticket_return);
	else
		group_ticket_retry_later(state, group, 0);
	return true;
}

static bool
group_usage_equal(const GroupUseRow *a, const GroupUseRow *b)
{
	return a->started == b->started && a->ended == b->ended && a->parked == b->parked &&
		   a->heads.partial == b->heads.partial && a->heads.nheads == b->heads.nheads &&
		   memcmp(a->heads.seqs, b->heads.seqs, a->heads.nheads * sizeof(int64)) == 0;
}

/* Replaces the row of a group. use NULL: the group is idle, and gets no new one. */
static void
write_group_usage(GroupCommitState *state, GroupCommitEntry *group, GroupUseRow *old,
				  const GroupUseRow *usage)
{
	if (usage && group_usage_equal(old, usage))
		return;
	/* If the old row was locked by hand, it stays, and the higher version counts. */
	if (ItemPointerIsValid(&old->tid))
		(void) store_delete(state->group_use, &old->tid, false);
	if (usage)
		store_group_use_insert(state->group_use, group->id, group->queue->id,
							   id_allocate(installation_db_slot()), usage);
	/* The metrics count a parked group as leased. */
	if ((usage && usage->parked) != old->parked)
		xact_add_count(group->queue, COUNT_GROUPS_LEASED, old->parked ? -1 : 1);
}

/*
 * Settles a parallel group, after the jobs of this commit were added to its backlog. Does not write
 * the first ticket of a new group.
 */
void
parallel_reconcile_group(GroupCommitState *state, GroupCommitEntry *group)
{
	GroupSettings settings = {0};
	GroupUseRow old = {0};
	GroupUseRow usage;
	bool has_ticket;
	bool check_ticket;

	Assert(group->locked);

	(void) store_ensure_open(&state->group_use, TABLE_GROUP_USE);
	if (group->existed && !store_group_use_find(state->group_use, state->snapshot, group->id, &old))
		store_report_corruption(psprintf("group " INT64_FORMAT
										 " of queue \"%s\" has no row in jobq_internal.group_use",
										 group->id, group->queue->name));
	usage = old;
	usage.ended += group->leases_released;
	if (group->ticket_return)
	{
		usage.started = Max(usage.started, group->ticket_return->leases_started);
		skip_claimed_jobs(&usage.heads, group->ticket_return->from_group_seq);
	}
	has_ticket = group->ticket_return || usage.parked;
	check_ticket = group->existed && (group->backlog_changed || group->settings_changed ||
									  adds_higher_priority_job(group, &usage.heads));
	if (has_ticket || check_ticket)
	{
		group_settings_read(&state->settings_tables, group->queue, group->key, &settings);
		group_lock_begin_reconcile(state, group);
	}
	if (has_ticket)
		find_head(state, group, &usage.heads);
	else if (check_ticket)
		has_ticket = remove_misplaced_ticket(state, group, &usage, &settings);
	group_heads_merge(&usage.heads, group->added_heads);
	write_group_usage(state, group, &old,
					  !has_ticket || place_ticket(state, group, &usage, &settings) ? &usage : NULL);
	group_lock_end_reconcile(group);
	/* A commit without the lock may be adding a job that is more urgent than the ticket. */
	if ((has_ticket || check_ticket) && !usage.parked && !settings.paused &&
		usage.heads.nheads > 0 &&
		(group->have_head ? group_seq_priority(usage.heads.seqs[0]) < group->head.priority
						  : !has_ticket))
		schedule_recheck(group);
}
