/*-------------------------------------------------------------------------
 *
 * parallel_claim.c
 *		Claims jobs from parallel groups in round-robin order.
 *
 * The ticket of a parallel group does not go into a lease. If the group has another job and room
 * for it, the claim holds the ticket. When the claim finds no other ticket of that priority, the
 * groups that it holds get more turns. In the end, it writes their tickets to the end of the lane.
 * For all other groups, the commit decides where the ticket belongs (parallel_settle.c).
 *
 * parallel_groups.md in this directory has the rules, with the reason for each one.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/clock.h"
#include "base/lanes.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/group_turn.h"
#include "jobs/groups/parallel_claim.h"
#include "store/store_group_use.h"
#include "transaction/xact.h"

typedef struct HeldGroup
{
	GroupTurn turn;
	int next_priority; /* of the group's other jobs; PG_INT32_MAX: it has none */
	int64 return_seq;  /* see group_turn_next() */
} HeldGroup;

static HeldGroup *
held(const ParallelClaim *p, int i)
{
	return list_nth(p->groups, i);
}

/* Leaves the ticket of a group to the commit. */
static void
return_ticket(QueueInfo *queue, GroupTurn *turn)
{
	text *key = turn->key ? turn->key : group_lease_key(turn->ticket.group_id);

	if (key)
		backlog_return_used_ticket(queue, key, &turn->ticket);
}

static bool
has_room(const GroupTurn *turn)
{
	return turn->settings.rate.gap == 0 &&
		   turn->ticket.leases - turn->ended < turn->settings.concurrency;
}

/* Returns true if the next claim can take a job of the group with the same ticket. */
static bool
can_continue(const GroupTurn *turn)
{
	return turn->has_next && turn->key && has_room(turn);
}

/*
 * Gives a group its turns, and returns the number of jobs. Then the group is the last one of those
 * that the claim holds, or its ticket is left to the commit.
 */
static int
take_turns(ParallelClaim *p, GroupClaim *claim, HeldGroup *group, int capacity, Ticket *jobs)
{
	GroupTurn *turn = &group->turn;
	int n = group_lease_take_turn(claim, turn, capacity, jobs);
	int leases = (n + claim->group_batch - 1) / claim->group_batch;

	turn->ticket.leases += leases;
	if (n > 0)
		turn->ticket.from_group_seq = jobs[n - 1].group_seq + 1;
	if (!can_continue(turn))
	{
		/* Its next priority gets a ticket only at the commit. Less urgent jobs must not pass it. */
		if (n > 0 && has_room(turn))
			p->last_priority = Min(p->last_priority, group->next_priority);
		if (n == 0 && turn->not_before > clock_now())
			group_ticket_delay(claim->queue, &turn->ticket, turn->not_before);
		else
			return_ticket(claim->queue, turn);
		return n;
	}
	group->return_seq =
		group_turn_next(turn->ticket.seq, (turn->turns - leases) % turn->settings.weight);
	turn->ticket.seq = 0; /* the next turn begins a new round */
	p->groups = lappend(p->groups, group);
	return n;
}

/* Returns true if a job has joined a group that is more urgent than its ticket, and can start. */
static bool
has_urgent_job(GroupClaim *claim, const Ticket *ticket, const GroupHeads *heads)
{
	Snapshot snapshot;
	BacklogRow row;
	int64 bound;
	bool found;

	if (heads->n == 0 || group_seq_priority(heads->seqs[0]) >= ticket->priority)
		return false;
	bound = group_lock_bound(claim->queue->id, ticket->group_id);
	snapshot = store_snapshot();
	found = group_heads_find(heads, store_open_once(&claim->tables.backlog, TABLE_GROUP_BACKLOG),
							 snapshot, ticket->group_id, ticket->priority, bound, &row);
	store_snapshot_done(snapshot);
	return found;
}

/*
 * Takes the next jobs of a group, like group_lease_take_turn(), for the turns that are left of its
 * round. The transaction has deleted the ticket from jobq_internal.ready. jobs may overwrite it.
 */
int
parallel_claim_first_turn(ParallelClaim *p, GroupClaim *claim, const Ticket *ticket, int capacity,
						  Ticket *jobs)
{
	HeldGroup *group = palloc0(sizeof(HeldGroup));
	Snapshot snapshot = store_snapshot();
	GroupUse use;

	(void) store_group_use_find(store_open_once(&claim->tables.use, TABLE_GROUP_USE), snapshot,
								ticket->group_id, &use);
	store_snapshot_done(snapshot);
	group->turn.ticket = *ticket;
	group->turn.ended = use.ended;
	group->next_priority = PG_INT32_MAX;
	for (int i = use.heads.n - 1;
		 i >= 0 && group_seq_priority(use.heads.seqs[i]) > ticket->priority; i--)
		group->next_priority = group_seq_priority(use.heads.seqs[i]);
	if (has_urgent_job(claim, ticket, &use.heads))
	{
		return_ticket(claim->queue, &group->turn);
		return 0;
	}
	return take_turns(p, claim, group, capacity, jobs);
}

/* Returns the sum of the weights of the held groups with a priority number below the given one. */
static int
total_weight(const ParallelClaim *p, int below)
{
	int weight = 0;

	for (int i = 0; i < list_length(p->groups); i++)
		if (held(p, i)->turn.ticket.priority < below)
			weight += held(p, i)->turn.settings.weight;
	return weight;
}

/*
 * Lets the held groups with a priority number below the given one take turns, until they have
 * capacity jobs or can have no more. Returns the number of jobs.
 */
int
parallel_claim_more_turns(ParallelClaim *p, GroupClaim *claim, int below, int capacity,
						  Ticket *jobs)
{
	int weight;
	int n = 0;

	while (n < capacity && !claim_budget_spent(claim->budget) &&
		   (weight = total_weight(p, below)) > 0)
	{
		/* A group takes the turns of all whole rounds at once, with one search in the index. */
		int rounds = Max((capacity - n) / (weight * claim->group_batch), 1);

		for (int left = list_length(p->groups);
			 left > 0 && n < capacity && !claim_budget_spent(claim->budget); left--)
		{
			HeldGroup *group = linitial(p->groups);

			p->groups = list_delete_first(p->groups);
			group->turn.turns = rounds * group->turn.settings.weight;
			if (group->turn.ticket.priority < below)
				n += take_turns(p, claim, group, capacity - n, &jobs[n]);
			else
				p->groups = lappend(p->groups, group);
		}
	}
	return n;
}

/* Writes the tickets of the held groups to the table ready, in the order of their next turns. */
void
parallel_claim_end(ParallelClaim *p, QueueInfo *queue, StoreTable *ready)
{
	for (int i = 0; i < list_length(p->groups); i++)
	{
		Ticket *ticket = &held(p, i)->turn.ticket;
		TupleTableSlot *slot = store_slot(ready, 0);

		ticket->seq = group_turn_seq(held(p, i)->return_seq);
		ticket->lane = LANE_GROUP;
		store_ready_fill(slot, ticket);
		store_insert(ready, &slot, 1);
		xact_made_ready(queue, ticket->lane, ticket->priority, ticket->seq, ticket->seq, 1);
	}
}
