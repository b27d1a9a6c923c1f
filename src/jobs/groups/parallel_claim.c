/*-------------------------------------------------------------------------
 *
 * parallel_claim.c
 *		Claims jobs from parallel groups in round-robin order.
 *
 * Unlike an ordered group's ticket, a parallel group's ticket never moves into a lease. If the
 * group still has jobs and spare capacity after its turn, the claim holds on to the ticket. Held
 * groups get more turns once there are no other tickets at their priority, and their tickets go to
 * the back of the lane when the claim ends. Tickets that we don't hold are dealt with at pre-commit
 * (parallel_reconcile.c).
 *
 * See parallel_groups.md in this directory for the protocol and its rationale.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/clock.h"
#include "base/lanes.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/group_turn.h"
#include "jobs/groups/parallel_claim.h"
#include "store/store_group.h"
#include "store/store_group_use.h"
#include "transaction/xact.h"

typedef struct HeldGroup
{
	GroupTurn turn;
	/*
	 * Next less urgent priority at which the group may have jobs, or PG_INT32_MAX if there is none
	 */
	int next_priority;
	/* Determines the ticket's position when it is put back; see group_turn_requeue_seq(). */
	int64 return_seq;
} HeldGroup;

static HeldGroup *
get_held_group(const ParallelClaimState *state, int i)
{
	return list_nth(state->held_groups, i);
}

/* Arrange for the group's ticket to be put back at commit. */
static void
return_ticket(QueueInfo *queue, GroupTurn *turn)
{
	text *key = turn->key ? turn->key : group_lookup_key(turn->ticket.group_id);

	if (key)
		backlog_return_ticket_nowait(queue, key, &turn->ticket);
}

static bool
group_has_capacity(const GroupTurn *turn)
{
	return turn->settings.rate.usecs_per_unit == 0 &&
		   turn->ticket.leases - turn->nreleased < turn->settings.concurrency;
}

/* Does the group have another job that we can claim right away with the same ticket? */
static bool
can_claim_next_group_job(const GroupTurn *turn)
{
	return turn->has_next_job && turn->key && group_has_capacity(turn);
}

/*
 * Claim jobs from one group, and return the number of jobs claimed. If the group can supply more
 * jobs, keep its ticket and append the group to held_groups. Otherwise, put the ticket back.
 */
static int
claim_group_turns(ParallelClaimState *state, GroupClaimState *claim, HeldGroup *group, int capacity,
				  Ticket *jobs)
{
	GroupTurn *turn = &group->turn;
	int n = group_lease_claim_turn(claim, turn, capacity, jobs);
	int leases = (n + claim->group_batch - 1) / claim->group_batch;

	turn->ticket.leases += leases;
	if (n > 0)
		turn->ticket.from_group_seq = jobs[n - 1].group_seq + 1;
	if (!can_claim_next_group_job(turn))
	{
		/*
		 * The group may have more jobs at next_priority, but no ticket will represent them until we
		 * commit. Prevent this claim from taking less urgent jobs ahead of them.
		 */
		if (n > 0 && group_has_capacity(turn))
			state->priority_limit = Min(state->priority_limit, group->next_priority);
		if (n == 0 && turn->not_before > clock_now())
			group_ticket_delay(claim->queue, &turn->ticket, turn->not_before);
		else
			return_ticket(claim->queue, turn);
		return n;
	}
	group->return_seq =
		group_turn_requeue_seq(turn->ticket.seq, (turn->nturns - leases) % turn->settings.weight);
	turn->ticket.seq = 0; /* the next turn begins a new round */
	state->held_groups = lappend(state->held_groups, group);
	return n;
}

/* Does the group have a claimable job whose priority is more urgent than the ticket's priority? */
static bool
has_higher_priority_job(GroupClaimState *claim, const Ticket *ticket, const GroupHeads *heads)
{
	Snapshot snapshot;
	BacklogRow row;
	int64 bound;
	bool found;

	if (heads->nheads == 0 || group_seq_priority(heads->seqs[0]) >= ticket->priority)
		return false;
	bound = group_get_seq_bound(claim->queue->id, ticket->group_id);
	snapshot = store_get_snapshot();
	found = group_heads_find(heads, store_ensure_open(&claim->tables.backlog, TABLE_GROUP_BACKLOG),
							 snapshot, ticket->group_id, ticket->priority, bound, &row);
	store_release_snapshot(snapshot);
	return found;
}

/*
 * Start claiming from a parallel group, using all the turns that it has left (see
 * group_lease_claim_turn()). Returns the number of jobs claimed. The caller must have deleted the
 * ticket from jobq_internal.ready. "ticket" may point into the "jobs" array.
 */
int
parallel_claim_first_turn(ParallelClaimState *state, GroupClaimState *claim, const Ticket *ticket,
						  int capacity, Ticket *jobs)
{
	HeldGroup *group = palloc0(sizeof(HeldGroup));
	Snapshot snapshot = store_get_snapshot();
	GroupUseRow usage;

	(void) store_group_use_find(store_ensure_open(&claim->tables.group_use, TABLE_GROUP_USE),
								snapshot, ticket->group_id, &usage);
	store_release_snapshot(snapshot);
	group->turn.ticket = *ticket;
	group->turn.nreleased = usage.ended;
	group->next_priority = PG_INT32_MAX;
	for (int i = usage.heads.nheads - 1;
		 i >= 0 && group_seq_priority(usage.heads.seqs[i]) > ticket->priority; i--)
		group->next_priority = group_seq_priority(usage.heads.seqs[i]);
	if (has_higher_priority_job(claim, ticket, &usage.heads))
	{
		return_ticket(claim->queue, &group->turn);
		return 0;
	}
	return claim_group_turns(state, claim, group, capacity, jobs);
}

/*
 * Sum the weights of the groups in held_groups. A group counts only if its priority number is less
 * than priority_bound.
 */
static int
total_weight(const ParallelClaimState *state, int priority_bound)
{
	int weight = 0;

	for (int i = 0; i < list_length(state->held_groups); i++)
		if (get_held_group(state, i)->turn.ticket.priority < priority_bound)
			weight += get_held_group(state, i)->turn.settings.weight;
	return weight;
}

/*
 * Claim up to "capacity" more jobs, round-robin, from the groups whose tickets we still hold. A
 * group is eligible only if its priority number is less than priority_bound. Returns the number of
 * jobs claimed.
 */
int
parallel_claim_more_turns(ParallelClaimState *state, GroupClaimState *claim, int priority_bound,
						  int capacity, Ticket *jobs)
{
	int weight;
	int n = 0;

	while (n < capacity && !claim_budget_exhausted(claim->budget) &&
		   (weight = total_weight(state, priority_bound)) > 0)
	{
		/*
		 * If there is capacity for several full rounds, claim each group's share of them in one
		 * call, so that each group needs only one index scan.
		 */
		int rounds = Max((capacity - n) / (weight * claim->group_batch), 1);

		for (int remaining = list_length(state->held_groups);
			 remaining > 0 && n < capacity && !claim_budget_exhausted(claim->budget); remaining--)
		{
			HeldGroup *group = linitial(state->held_groups);

			state->held_groups = list_delete_first(state->held_groups);
			group->turn.nturns = rounds * group->turn.settings.weight;
			if (group->turn.ticket.priority < priority_bound)
				n += claim_group_turns(state, claim, group, capacity - n, &jobs[n]);
			else
				state->held_groups = lappend(state->held_groups, group);
		}
	}
	return n;
}

/* Put the tickets that we still hold back into jobq_internal.ready, in round-robin order. */
void
parallel_claim_end(ParallelClaimState *state, QueueInfo *queue, StoreTable *ready)
{
	for (int i = 0; i < list_length(state->held_groups); i++)
	{
		Ticket *ticket = &get_held_group(state, i)->turn.ticket;
		TupleTableSlot *slot = store_insert_slot(ready, 0);

		ticket->seq = group_turn_assign_seq(get_held_group(state, i)->return_seq);
		ticket->lane = LANE_GROUP;
		store_ready_fill(slot, ticket);
		store_insert(ready, &slot, 1);
		xact_record_ready_tickets(queue, ticket->lane, ticket->priority, ticket->seq, ticket->seq,
								  1);
	}
}
