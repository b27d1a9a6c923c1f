/*-------------------------------------------------------------------------
 *
 * parallel_settle.c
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
#include "jobs/groups/parallel_settle.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* While a ticket may have the wrong priority, the scheduler looks at it in such intervals. */
#define LOOK_AGAIN (20 * 1000)

/* Moves the search of a priority to where the claims of a ticket have come. */
static void
skip_claimed(GroupHeads *heads, int64 from_group_seq)
{
	for (int i = 0; i < heads->n; i++)
		if (group_seq_same_priority(heads->seqs[i], from_group_seq))
			heads->seqs[i] = Max(heads->seqs[i], from_group_seq);
}

/*
 * Finds the first job of the backlog. Removes the priorities before it from heads, unless another
 * commit may rely on them. The snapshot does not show the jobs that this commit adds, so heads must
 * not have them yet.
 */
static void
find_head(BacklogCommit *c, GroupWork *g, GroupHeads *heads)
{
	BacklogRow row;
	bool found =
		group_heads_find(heads, c->backlog, c->snapshot, g->id, PG_INT32_MAX, g->bound, &row);
	int empty = 0;

	while (empty < heads->n &&
		   (!found || group_seq_priority(heads->seqs[empty]) < group_seq_priority(row.group_seq)))
		empty++;
	if (empty > 0 && group_lock_close(c, g))
	{
		heads->n -= empty;
		memmove(&heads->seqs[0], &heads->seqs[empty], heads->n * sizeof(int64));
		heads->partial &= found;
	}
	if (!found)
		return;
	group_heads_add(heads, row.group_seq);
	skip_claimed(heads, row.group_seq);
	group_ticket_offer_head(g, &row);
}

/* Returns true if the commit adds a job that is more urgent than all that may be waiting. */
static bool
adds_urgent_job(const GroupWork *g, const GroupHeads *heads)
{
	return g->added->n > 0 && (heads->n == 0 || g->added->seqs[0] < heads->seqs[0]);
}

/* Has the scheduler look at the ticket. All receipts of an interval are due together. */
static void
look_again(GroupWork *g)
{
	group_ticket_receipt(g->queue, g->id, 0, (clock_now() / LOOK_AGAIN + 1) * LOOK_AGAIN);
}

/*
 * Finds the first job, and takes the ticket from its table unless it is right where it is. Returns
 * true if the transaction has the ticket now.
 */
static bool
take_misplaced_ticket(BacklogCommit *c, GroupWork *g, GroupUse *use, const GroupSettings *settings)
{
	JobqTable which;
	BlockedGroup blocked;
	Ticket ticket;

	if (!group_ticket_find(c, g, &which, &ticket))
	{
		find_head(c, g, &use->heads);
		return store_blocked_group_find(store_open_once(&c->blocked_group, TABLE_BLOCKED_GROUP),
										c->snapshot, g->id, &blocked) &&
			   group_ticket_take_paused(c, g, &blocked, settings->paused);
	}
	skip_claimed(&use->heads, ticket.from_group_seq);
	find_head(c, g, &use->heads);
	if (which == TABLE_READY && g->have_head && g->head.priority == ticket.priority &&
		!settings->paused && settings->cool_down_until == 0 &&
		ticket.leases - use->ended < settings->concurrency)
		return false;
	if (group_ticket_take(c, g, which, &ticket))
	{
		use->started = Max(use->started, ticket.leases);
		return true;
	}
	/* The claim that has the ticket may write it as ready again, with the old priority. */
	if (which == TABLE_READY && g->have_head && g->head.priority < ticket.priority)
		look_again(g);
	return false;
}

/*
 * Writes the ticket that the transaction has to where it belongs, or parks it. Returns false if the
 * group is idle now.
 */
static bool
place_ticket(BacklogCommit *c, GroupWork *g, GroupUse *use, const GroupSettings *settings)
{
	int64 running = use->started - use->ended;

	g->leases = use->started;
	use->parked =
		use->heads.n > 0 ? running >= settings->concurrency && !settings->paused : running > 0;
	if (use->parked)
		return true;
	if (use->heads.n == 0)
		return !group_ticket_idle(c, g, 0);
	if (g->have_head)
		group_ticket_put(c, g, g->returned);
	else
		group_ticket_retry(c, g, 0);
	return true;
}

static bool
is_same(const GroupUse *a, const GroupUse *b)
{
	return a->started == b->started && a->ended == b->ended && a->parked == b->parked &&
		   a->heads.partial == b->heads.partial && a->heads.n == b->heads.n &&
		   memcmp(a->heads.seqs, b->heads.seqs, a->heads.n * sizeof(int64)) == 0;
}

/* Replaces the row of a group. use NULL: the group is idle, and gets no new one. */
static void
write_use(BacklogCommit *c, GroupWork *g, GroupUse *old, const GroupUse *use)
{
	if (use && is_same(old, use))
		return;
	/* If the old row was locked by hand, it stays, and the higher version counts. */
	if (ItemPointerIsValid(&old->tid))
		(void) store_delete(c->use, &old->tid, false);
	if (use)
		store_group_use_insert(c->use, g->id, g->queue->id, id_allocate(installation_db()), use);
	/* The metrics count a parked group as leased. */
	if ((use && use->parked) != old->parked)
		xact_count(g->queue, COUNT_GROUPS_LEASED, old->parked ? -1 : 1);
}

/*
 * Settles a parallel group, after the jobs of this commit were added to its backlog. Does not write
 * the first ticket of a new group.
 */
void
parallel_settle(BacklogCommit *c, GroupWork *g)
{
	GroupSettings settings = {0};
	GroupUse old = {0};
	GroupUse use;
	bool has_ticket;
	bool looks;

	Assert(g->locked);

	(void) store_open_once(&c->use, TABLE_GROUP_USE);
	if (g->known && !store_group_use_find(c->use, c->snapshot, g->id, &old))
		store_damaged(psprintf("group " INT64_FORMAT
							   " of queue \"%s\" has no row in jobq_internal.group_use",
							   g->id, g->queue->name));
	use = old;
	use.ended += g->ended;
	if (g->returned)
	{
		use.started = Max(use.started, g->returned->leases);
		skip_claimed(&use.heads, g->returned->from_group_seq);
	}
	has_ticket = g->returned || use.parked;
	looks = g->known && (g->changed || g->recheck || adds_urgent_job(g, &use.heads));
	if (has_ticket || looks)
	{
		group_settings(&c->tables, g->queue, g->key, &settings);
		group_lock_begin_settling(c, g);
	}
	if (has_ticket)
		find_head(c, g, &use.heads);
	else if (looks)
		has_ticket = take_misplaced_ticket(c, g, &use, &settings);
	group_heads_merge(&use.heads, g->added);
	write_use(c, g, &old, !has_ticket || place_ticket(c, g, &use, &settings) ? &use : NULL);
	group_lock_end_settling(g);
	/* A commit without the lock may be adding a job that is more urgent than the ticket. */
	if ((has_ticket || looks) && !use.parked && !settings.paused && use.heads.n > 0 &&
		(g->have_head ? group_seq_priority(use.heads.seqs[0]) < g->head.priority : !has_ticket))
		look_again(g);
}
