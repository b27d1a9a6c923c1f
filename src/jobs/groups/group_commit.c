/*-------------------------------------------------------------------------
 *
 * group_commit.c
 *		Writes the backlogs and tickets of groups before a commit.
 *
 * First, the commit goes through its groups, and waits for whatever it must (group_lock.c). Then it
 * allocates one range of places for all jobs that join. It adds these to the backlogs, and settles
 * each group that it has locked: it writes the ticket to where it belongs.
 *
 * group_commits.md in this directory has the rules of this protocol, with the reason for each one.
 *
 * The deferred triggers have already run. So this code must not fire new ones: it writes all rows
 * with the functions of store/, and not with SPI.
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
#include "jobs/groups/group_commit.h"
#include "jobs/groups/group_hold.h"
#include "jobs/groups/group_lock.h"
#include "jobs/groups/group_note.h"
#include "jobs/groups/parallel_settle.h"
#include "shmem/group_joins.h"
#include "store/ids_and_tokens.h"
#include "transaction/async_commit.h"
#include "transaction/xact.h"

/* Returns the number by which the notes about a group are sorted. */
static int64
turn_of(int index)
{
	return NOTE(index)->kind == NOTE_JOIN ? NOTE(index)->u.row.group_seq : index + 1;
}

/* Sorts notes by queue and key. The notes about a group keep their order. */
static int
by_group(const void *a, const void *b)
{
	const int i = *(const int *) a;
	const int j = *(const int *) b;
	const Note *x = NOTE(i);
	const Note *y = NOTE(j);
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
	return turn_of(i) < turn_of(j) ? -1 : turn_of(i) > turn_of(j);
}

/* Returns how many notes, from the first one on, are about the same group. n is at least 1. */
static int
notes_of_group(const int *order, int n)
{
	const Note *first = NOTE(order[0]);
	int i = 1;

	while (i < n && NOTE(order[i])->queue_id == first->queue_id &&
		   same_key(NOTE(order[i])->key, first->key))
		i++;
	return i;
}

static int
count_groups(const int *order, int n)
{
	int groups = 0;

	for (int i = 0; i < n; i += notes_of_group(&order[i], n - i))
		groups++;
	return groups;
}

/* Returns whether the commit must lock the group because of a note. */
static GroupNeed
need_of(const BacklogCommit *c, const GroupWork *g, const Note *note)
{
	if (c->is_test || note->kind == NOTE_RECHECK)
		return GROUP_NEEDS_LOCK;
	if (note->kind == NOTE_JOIN)
		return GROUP_NEEDS_NOTHING;
	/* This is what replace does. The jobs of the scheduler may not join after all. */
	if (note->kind == NOTE_CHANGED && note->u.may_only_empty && g->njoins > 0 && !c->is_scheduler)
		return GROUP_NEEDS_NOTHING;
	return note->may_defer || c->is_scheduler ? GROUP_TRIES_LOCK : GROUP_NEEDS_LOCK;
}

/* Sums up the n notes about a group whose indexes are in order. */
static void
read_notes(BacklogCommit *c, GroupWork *g, const int *order, int n)
{
	*g = (GroupWork){.queue_id = NOTE(order[0])->queue_id,
					 .key = NOTE(order[0])->key,
					 .notes = order,
					 .nnotes = n};
	for (int i = 0; i < n; i++)
		g->njoins += NOTE(order[i])->kind == NOTE_JOIN;
	for (int i = 0; i < n; i++)
	{
		const Note *note = NOTE(order[i]);
		GroupNeed need = need_of(c, g, note);

		g->need = Max(g->need, need);
		g->changed |= note->kind == NOTE_CHANGED;
		g->recheck |= note->kind == NOTE_RECHECK;
	}
}

/* Returns since when a job that joins is due. */
static TimestampTz
due_since(const BacklogRow *row)
{
	return row->since != 0 ? row->since : clock_now();
}

/* Calls group_lock(), for a parallel group with the priorities of the jobs that join it. */
static void
lock_group(BacklogCommit *c, GroupWork *g)
{
	GroupHeads priorities;

	if (queue_is_parallel(g->queue))
		g->added = group_heads_init(&priorities);
	for (int i = 0; i < g->nnotes; i++)
	{
		const Note *note = NOTE(g->notes[i]);

		if (note->kind != NOTE_JOIN)
			continue;
		if (g->added)
			group_heads_add(g->added, group_seq_make(note->u.row.priority, 0));
		if (c->is_scheduler && group_hold_check(g->queue_id, g->key, due_since(&note->u.row)) != 0)
			g->njoins = 0;
	}
	group_lock(c, g);
	g->added = NULL;
}

/* Takes the locks for n groups, and allocates the places of the jobs that join them. */
static void
lock_groups(BacklogCommit *c, GroupWork *groups, int n)
{
	int32 locked_queue = 0;
	int njoins = 0;

	for (int i = 0; i < n; i++)
	{
		if (!group_may_be_new(&groups[i]) || groups[i].queue_id == locked_queue)
			continue;
		if (group_lock_queue(groups[i].queue_id, RowExclusiveLock,
							 !c->is_scheduler || groups[i].recheck))
			locked_queue = groups[i].queue_id;
		else
			group_hold(groups[i].queue_id, groups[i].key, InvalidTransactionId);
	}
	AcceptInvalidationMessages(); /* alter_queue() may have had that lock. */
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		groups[i].queue = queue_by_id(groups[i].queue_id);
		if (groups[i].queue)
			lock_group(c, &groups[i]);
		njoins += groups[i].njoins;
	}
	if (njoins == 0)
		return;
	group_joins_announce_place(id_allocate_range(installation_db(), 0));
	c->next_place = id_allocate_range(installation_db(), njoins);
}

/* Leaves a job in jobq_internal.delayed, because its group has a hold. */
static void
join_later(GroupWork *g, const BacklogRow *row)
{
	Ticket ticket = {.job_id = row->job_id,
					 .joins = true,
					 .attempt = row->attempt,
					 .priority = row->priority,
					 .job_tid = row->job_tid};

	group_ticket_delay(g->queue, &ticket, due_since(row));
	xact_count(g->queue, COUNT_DELAYED, 1);
}

/* Adds a job at the end of the backlog. */
static void
join(BacklogCommit *c, GroupWork *g, BacklogRow row)
{
	Assert(g->known || g->created);

	row.group_id = g->id;
	row.group_seq = c->next_place++;
	if (queue_is_parallel(g->queue))
		row.group_seq = group_seq_make(row.priority, row.group_seq);
	group_ticket_add_job(c, g, &row);
}

/* Writes the ticket that this transaction has deleted to where it belongs now. */
static void
return_ticket(BacklogCommit *c, GroupWork *g)
{
	const TicketReturn *how = g->returned;

	if (how->clears_alarm)
		group_ticket_clear_alarm(c, how->from_group_seq);
	group_ticket_find_head(c, g, how->from_group_seq);
	if (how->dead_job != 0)
		group_ticket_block(c, g, how);
	else if (g->have_head)
		group_ticket_put(c, g, how);
	else
		(void) group_ticket_idle(c, g, how->from_group_seq);
}

/*
 * After a change of the settings, the group waits no longer than the new rate limit demands. A
 * worker that starts a job at this moment may still count by the old limit.
 */
static void
shorten_rate(BacklogCommit *c, GroupWork *g)
{
	GroupSettings settings = {0};

	if (group_is_special(g->queue))
		group_settings(&c->tables, g->queue, g->key, &settings);
	group_rate_shorten(&c->tables, g->queue, g->key, &settings.rate);
}

/* Writes the ticket of a group that this transaction has just deleted to where it belongs now. */
static void
put_or_idle(BacklogCommit *c, GroupWork *g, int64 from_group_seq)
{
	if (g->have_head)
		group_ticket_put(c, g, NULL);
	else
		(void) group_ticket_idle(c, g, from_group_seq);
}

/* Does the work of move_ticket() for a group that has no ticket in ready or delayed. */
static void
move_blocked_ticket(BacklogCommit *c, GroupWork *g, bool paused)
{
	StoreTable *blocked_group = store_open_once(&c->blocked_group, TABLE_BLOCKED_GROUP);
	BlockedGroup row;

	if (!store_blocked_group_find(blocked_group, c->snapshot, g->id, &row) || row.blocked)
		return; /* leased, or blocked until unblock_group() */
	group_ticket_clear_alarm(c, row.from_group_seq);
	group_ticket_find_head(c, g, row.from_group_seq);
	if (group_ticket_take_paused(c, g, &row, paused))
		put_or_idle(c, g, row.from_group_seq);
	else if (g->have_head)
		group_ticket_set_alarm(c, g);
}

/*
 * Moves the ticket of a group after rows of its backlog, or its settings, have changed. This
 * transaction does not own the ticket. Does nothing if the ticket is locked, if the group is
 * leased, or if a dead job blocks it.
 */
static void
move_ticket(BacklogCommit *c, GroupWork *g)
{
	JobqTable which;
	GroupSettings settings = {0};
	Ticket ticket;
	bool move;

	if (group_is_special(g->queue))
		group_settings(&c->tables, g->queue, g->key, &settings);
	if (!group_ticket_find(c, g, &which, &ticket))
	{
		move_blocked_ticket(c, g, settings.paused);
		return;
	}
	group_ticket_find_head(c, g, ticket.from_group_seq);
	move =
		!g->have_head || settings.paused ||
		((g->recheck || c->is_scheduler) && which == TABLE_READY && ticket.lane == LANE_BULK) ||
		(which == TABLE_READY ? settings.cool_down_until != 0 || ticket.priority != g->head.priority
							  : ticket.visible_at != g->head.not_before);
	if (move && group_ticket_take(c, g, which, &ticket))
		put_or_idle(c, g, ticket.from_group_seq);
}

/* Settles an ordered group that has a row from before, which this transaction has locked. */
static void
ordered_settle(BacklogCommit *c, GroupWork *g)
{
	Assert(g->locked && g->known);

	group_lock_begin_settling(c, g);
	if (g->returned)
		return_ticket(c, g);
	else if (g->changed || g->recheck)
		move_ticket(c, g);
	group_lock_end_settling(g);
}

/*
 * Returns true if the ticket of an ordered group has another priority than its first job. This
 * commit has replaced a job of the group without its lock.
 */
static bool
has_old_priority(BacklogCommit *c, GroupWork *g)
{
	JobqTable which;
	Ticket ticket;

	if (!group_ticket_find(c, g, &which, &ticket) || which != TABLE_READY)
		return false;
	g->bound = PG_INT64_MAX;
	group_ticket_find_head(c, g, ticket.from_group_seq);
	return ticket.priority != g->head.priority;
}

/* Leaves the settlement of a group to the scheduler, by rows of jobq_internal.delayed. */
static void
defer(BacklogCommit *c, GroupWork *g)
{
	TimestampTz due = c->is_scheduler ? group_ticket_retry_at(g->held_up_since) : clock_now();
	const TicketReturn *how = g->returned;

	Assert(!g->locked);

	g->have_head = false; /* Other jobs may be before those of this commit. */
	if (how && how->clears_alarm)
		group_ticket_clear_alarm(c, how->from_group_seq);
	if (how && how->dead_job != 0)
		group_ticket_block(c, g, how);
	else if (how)
		group_ticket_delay(g->queue,
						   &(Ticket){.job_id = g->id,
									 .group_id = g->id,
									 .from_group_seq = how->from_group_seq,
									 .leases = how->leases},
						   due);
	else if (g->changed)
		group_ticket_receipt(g->queue, g->id, 0, due);
	if (g->ended > 0)
		group_ticket_receipt(g->queue, g->id, g->ended, due);
}

/* Does the work for one group, but does not write the first ticket of a new one. */
static void
write_group(BacklogCommit *c, GroupWork *g)
{
	GroupHeads added;

	if (queue_is_parallel(g->queue))
		g->added = group_heads_init(&added);
	for (int i = 0; i < g->nnotes; i++)
	{
		const Note *note = NOTE(g->notes[i]);
		bool current = g->known && note->group_id == g->id;

		if (note->kind == NOTE_JOIN && g->njoins == 0)
			join_later(g, &note->u.row);
		else if (note->kind == NOTE_JOIN)
			join(c, g, note->u.row);
		else if (note->kind == NOTE_RETURN_TICKET && current)
			g->returned = &note->u.how;
		else if (note->kind == NOTE_RETURN_TICKET && !g->created)
			store_damaged(psprintf("group " INT64_FORMAT " of queue \"%s\" has no row in "
								   "jobq_internal.job_group",
								   note->group_id, g->queue->name));
		else if (note->kind == NOTE_ENDED && current) /* A receipt can outlive its group. */
		{
			g->ended += note->u.leases;
			g->changed |= note->u.leases == 0;
		}
	}
	if (g->recheck)
		shorten_rate(c, g);
	if (g->created && g->njoins == 0)
		(void) group_ticket_idle(c, g, 0); /* The row has only served as a lock. */
	else if (g->locked && queue_is_parallel(g->queue))
		parallel_settle(c, g);
	else if (g->locked && g->known)
		ordered_settle(c, g);
	else if (g->known && (g->need != GROUP_NEEDS_NOTHING || (g->changed && has_old_priority(c, g))))
		defer(c, g);
	g->added = NULL;
}

static int
by_first_note(const void *a, const void *b)
{
	return (*(const GroupWork *const *) a)->notes[0] - (*(const GroupWork *const *) b)->notes[0];
}

/*
 * Does the work for n groups. The new ones get their tickets in the order in which the transaction
 * has enqueued to them, so that workers take them in this order.
 */
static void
write_groups(BacklogCommit *c, GroupWork *groups, int n)
{
	GroupWork **created = MemoryContextAllocHuge(CurrentMemoryContext, n * sizeof(GroupWork *));
	int ncreated = 0;

	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		groups[i].queue = queue_by_id(groups[i].queue_id);
		if (groups[i].queue == NULL)
		{
			/* It was dropped, and the drop could not see a new row. */
			if (groups[i].created)
				(void) store_delete(c->job_group, &groups[i].tid, true);
			continue;
		}
		write_group(c, &groups[i]);
		if (groups[i].created && groups[i].njoins > 0)
			created[ncreated++] = &groups[i];
	}
	qsort(created, ncreated, sizeof(GroupWork *), by_first_note);
	for (int i = 0; i < ncreated; i++)
		group_ticket_put(c, created[i], NULL);
}

/* Carries out n notes. order has their indexes, sorted by by_group(). */
static void
carry_out(const int *order, int n, bool is_test)
{
	BacklogCommit *c = palloc0(sizeof(BacklogCommit));
	int ngroups = count_groups(order, n);
	GroupWork *groups = MemoryContextAllocHuge(CurrentMemoryContext, ngroups * sizeof(GroupWork));

	c->is_test = is_test;
	c->is_scheduler = installation_db()->scheduler_pid == MyProcPid;
	c->is_slow = async_commit_would_wait();
	for (int i = 0, note = 0; i < ngroups; note += groups[i++].nnotes)
		read_notes(c, &groups[i], &order[note], notes_of_group(&order[note], n - note));
	xact_call_begin(installation_db());
	CommandCounterIncrement();
	c->job_group = store_open(TABLE_JOB_GROUP);
	c->backlog = store_open(TABLE_GROUP_BACKLOG);
	c->snapshot = store_snapshot(); /* It keeps the rows that are found from being pruned. */
	lock_groups(c, groups, ngroups);
	DEBUG_POINT("backlog-locked");
	AcceptInvalidationMessages(); /* Whoever had a group before may have changed its settings. */
	CommandCounterIncrement();
	store_snapshot_done(c->snapshot);
	c->snapshot = store_snapshot();
	write_groups(c, groups, ngroups);
	group_ticket_end(c);
	xact_call_end(true);
	DEBUG_POINT("backlog-written");
}

/*
 * Returns false for a note that changes nothing. For example, the transaction has cancelled a job
 * that it had itself enqueued.
 */
static bool
needs_work(const Note *note, const bool *forgotten)
{
	switch ((NoteKind) note->kind)
	{
		case NOTE_FORGET:
		case NOTE_VOID:
		case NOTE_RETAKEN:
			return false;
		case NOTE_JOIN:
			return !group_note_is_forgotten(note, forgotten);
		default:
			return true;
	}
}

/*
 * Does the work that the transaction has noted. Called just before the commit. With is_test, no
 * commit follows, so this locks all its groups, and leaves nothing to the scheduler.
 *
 * Errors: 55P03 if the wait for a group takes too long; 0A000 if there is work to do and the
 * transaction is to be prepared.
 */
void
group_commit(bool prepare, bool is_test)
{
	MemoryContext context;
	MemoryContext old;
	bool *forgotten;
	int *order;
	int n = 0;

	if (group_notes.n == 0)
		return;
	DEBUG_POINT("backlog-precommit");
	context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq pre-commit", ALLOCSET_DEFAULT_SIZES);
	old = MemoryContextSwitchTo(context);
	order = MemoryContextAllocHuge(context, group_notes.n * sizeof(int));
	forgotten = group_note_forgotten();
	for (int i = 0; i < group_notes.n; i++)
		if (needs_work(NOTE(i), forgotten))
			order[n++] = i;
	if (n > 0 && prepare)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot PREPARE a transaction that has modified a job group"),
						errhint("Use a regular COMMIT, or enqueue the jobs without a group_key.")));
	if (n > 0)
	{
		qsort(order, n, sizeof(int), by_group);
		carry_out(order, n, is_test);
	}
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
}
