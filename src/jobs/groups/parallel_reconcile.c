/*-------------------------------------------------------------------------
 *
 * parallel_reconcile.c
 *		Reconciling parallel groups at pre-commit.
 *
 * To reconcile a group, we account for its released leases and move its ticket to match its new
 * state. We hold the group lock, so no one else can modify its jobq_internal.group_use row.
 * However, concurrent commits can still add jobs, and a concurrent claim may be holding the ticket.
 *
 * See parallel_groups.md in this directory for the protocol and its rationale.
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
#include "store/store_group.h"
#include "store/store_ticket.h"
#include "transaction/xact.h"

/* How often the scheduler rechecks a ticket whose priority might be stale */
#define RECHECK_INTERVAL_USECS (20 * 1000)

/*
 * Make future backlog scans skip the jobs that have already been claimed. "heads" holds a scan
 * start position for each priority. Find the entry with the same priority as from_group_seq, and
 * advance it to that position.
 */
static void
skip_claimed_jobs(GroupHeads *heads, int64 from_group_seq)
{
	for (int i = 0; i < heads->nheads; i++)
		if (group_seq_same_priority(heads->seqs[i], from_group_seq))
			heads->seqs[i] = Max(heads->seqs[i], from_group_seq);
}

/*
 * Find the backlog's first job, using the per-priority start positions in "heads".
 *
 * If "heads" has entries for more urgent priorities, they have no jobs left. We remove those
 * entries, unless a concurrent producer might be relying on them. The caller must not have merged
 * our new jobs into "heads" yet, because the snapshot can't see them.
 */
static void
find_backlog_head(GroupCommitState *state, GroupCommitEntry *group, GroupHeads *heads)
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

/* Are we adding a job that is more urgent than any that might already be waiting? */
static bool
adds_higher_priority_job(const GroupCommitEntry *group, const GroupHeads *heads)
{
	return group->added_heads->nheads > 0 &&
		   (heads->nheads == 0 || group->added_heads->seqs[0] < heads->seqs[0]);
}

/* Ask the scheduler to recheck the ticket. The time is rounded up so that requests are batched. */
static void
schedule_recheck(GroupCommitEntry *group)
{
	group_ticket_schedule_recheck(group->queue, group->id, 0,
								  (clock_now() / RECHECK_INTERVAL_USECS + 1) *
									  RECHECK_INTERVAL_USECS);
}

/*
 * Find the group's first job, and delete the ticket if it needs to be moved or rewritten. Returns
 * true if we now own the ticket.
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
		find_backlog_head(state, group, &usage->heads);
		return store_blocked_group_find(
				   store_ensure_open(&state->blocked_group, TABLE_BLOCKED_GROUP), state->snapshot,
				   group->id, &blocked) &&
			   group_ticket_remove_paused(state, group, &blocked, settings->paused);
	}
	skip_claimed_jobs(&usage->heads, ticket.from_group_seq);
	find_backlog_head(state, group, &usage->heads);
	if (table_id == TABLE_READY && group->have_head && group->head.priority == ticket.priority &&
		!settings->paused && settings->cool_down_until == 0 &&
		ticket.leases - usage->ended < settings->concurrency)
		return false;
	if (group_ticket_remove(state, group, table_id, &ticket))
	{
		usage->started = Max(usage->started, ticket.leases);
		return true;
	}
	/* A concurrent claim holds the ticket, and might put it back with the old priority. */
	if (table_id == TABLE_READY && group->have_head && group->head.priority < ticket.priority)
		schedule_recheck(group);
	return false;
}

/*
 * Reinsert a group ticket that we own. If the group must wait for one of its leases to be released,
 * write no ticket, and set usage->parked instead. If the group has neither jobs nor leases, delete
 * its row. Returns false if the group was deleted.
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

/* Replace the group's group_use row. If "usage" is NULL, the group is idle, so just delete it. */
static void
write_group_usage(GroupCommitState *state, GroupCommitEntry *group, GroupUseRow *old,
				  const GroupUseRow *usage)
{
	if (usage && group_usage_equal(old, usage))
		return;
	/* If a user has locked the old row, leave it. Readers use the row with the highest version. */
	if (ItemPointerIsValid(&old->tid))
		(void) store_delete(state->group_use, &old->tid, false);
	if (usage)
		store_group_use_insert(state->group_use, group->id, group->queue->id,
							   id_allocate(installation_db_slot()), usage);
	/* If the group is parked (waiting for a lease to be released), metrics count it as leased. */
	if ((usage && usage->parked) != old->parked)
		xact_add_to_counter(group->queue, COUNT_GROUPS_LEASED, old->parked ? -1 : 1);
}

/*
 * Update a parallel group's lease counts and ticket, after adding our jobs to its backlog. For a
 * new group, the caller inserts the first ticket.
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
		find_backlog_head(state, group, &usage.heads);
	else if (check_ticket)
		has_ticket = remove_misplaced_ticket(state, group, &usage, &settings);
	group_heads_merge(&usage.heads, group->added_heads);
	write_group_usage(state, group, &old,
					  !has_ticket || place_ticket(state, group, &usage, &settings) ? &usage : NULL);
	group_lock_end_reconcile(group);
	/*
	 * Producers can add jobs without the group lock. If one might be adding a job at a more urgent
	 * priority than the ticket's, have the scheduler check again.
	 */
	if ((has_ticket || check_ticket) && !usage.parked && !settings.paused &&
		usage.heads.nheads > 0 &&
		(group->have_head ? group_seq_priority(usage.heads.seqs[0]) < group->head.priority
						  : !has_ticket))
		schedule_recheck(group);
}
