/*-------------------------------------------------------------------------
 *
 * group_backlog.c
 *		Keeps notes about groups, and writes their backlogs and tickets before a commit.
 *
 * A group has one ticket as long as it has jobs. But a call cannot know which jobs other open
 * transactions add to the same group, or take from it. So a call only changes rows that its
 * transaction owns: it deletes a ticket or a lease, and it deletes or writes the row of a job that
 * has a place in the backlog. It notes the rest.
 *
 * Just before the commit, backlog_write() locks the stripes of all groups in the notes. Now no
 * other commit can change these groups, and a new snapshot shows what earlier commits did to them.
 * By this snapshot, backlog_write() adds the new jobs to the backlogs and writes each ticket to
 * where it belongs. The stripes stay locked until the commit is visible to other transactions.
 *
 * groups.md in this directory has the rules of this protocol, with the reason for each one.
 *
 * The deferred triggers have already run. So this code must not fire new ones: it writes all rows
 * with the functions of store/, and not with SPI.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/debug.h"
#include "jobs/group_backlog.h"
#include "jobs/group_note.h"
#include "jobs/group_settings.h"
#include "jobs/parallel_settle.h"
#include "store/ids_and_tokens.h"
#include "transaction/stripe_lock.h"
#include "transaction/xact.h"

/*
 * Notes that a job joins its group at the end of the backlog. row has no place. But if its
 * group_seq comes from backlog_forget(), the job keeps its turn among those of this transaction.
 */
void
backlog_join(QueueInfo *queue, const text *key, const BacklogRow *row)
{
	Note *note = group_note_add(NOTE_JOIN, queue, key);

	note->u.row = *row;
	if (row->group_seq == 0)
		note->u.row.group_seq = group_notes.n;
}

/*
 * Writes a job to the place that it has had, given by group_id and group_seq, and ends the command.
 * In a parallel group, a job whose priority has changed joins the end of its new priority instead.
 *
 * This needs no stripe. The transaction has either deleted the old row, which no other one passes,
 * or it has the ticket of the group, and returns it with a from_group_seq that includes the job.
 */
void
backlog_put_back(QueueInfo *queue, const text *key, const BacklogRow *row)
{
	StoreTable *backlog;
	TupleTableSlot *slot;

	if (queue_is_parallel(queue) && group_seq_priority(row->group_seq) != row->priority)
	{
		BacklogRow moved = *row;

		moved.group_id = moved.group_seq = 0;
		backlog_join(queue, key, &moved);
		return;
	}
	backlog = store_open(TABLE_GROUP_BACKLOG);
	slot = store_slot(backlog, 0);
	store_backlog_fill(slot, row, id_allocate(installation_db()));
	store_insert(backlog, &slot, 1);
	store_close(backlog);
	xact_count(queue, backlog_counter(row), 1);
	CommandCounterIncrement();
}

/* Notes that the ticket of a group returns, which this transaction has deleted. */
void
backlog_return_ticket(QueueInfo *queue, const text *key, int64 group_id, const TicketReturn *how)
{
	Note *note = group_note_add(NOTE_RETURN_TICKET, queue, key);

	note->group_id = group_id;
	note->u.how = *how;
}

/*
 * Does the same for the ticket of a parallel group that a claim has used. The commit does not wait
 * for the stripe because of this.
 */
void
backlog_return_used_ticket(QueueInfo *queue, const text *key, const Ticket *ticket)
{
	TicketReturn how = {
		.from_group_seq = ticket->from_group_seq, .lane = LANE_GROUP, .leases = ticket->leases};

	backlog_return_ticket(queue, key, ticket->group_id, &how);
	NOTE(group_notes.n - 1)->may_defer = true;
}

/* Notes that leases of a parallel group have ended, as a receipt says that was deleted. */
void
backlog_take_receipt(QueueInfo *queue, const text *key, int64 group_id, int64 leases)
{
	Note *note = group_note_add(NOTE_ENDED, queue, key);

	note->group_id = group_id;
	note->u.leases = leases;
}

/* Notes that a lease of a parallel group ends. The commit does not wait for the stripe for this. */
void
backlog_end_lease(QueueInfo *queue, const text *key, int64 group_id)
{
	backlog_take_receipt(queue, key, group_id, 1);
	NOTE(group_notes.n - 1)->may_defer = true;
}

/*
 * Notes that this transaction has deleted a row of the backlog. The group may have no job left, or
 * may not have to wait for its first job any more.
 */
void
backlog_changed(QueueInfo *queue, const text *key)
{
	(void) group_note_add(NOTE_CHANGED, queue, key);
}

/* Notes that the settings of a group have changed, so that its ticket may belong elsewhere. */
void
backlog_recheck(QueueInfo *queue, const text *key)
{
	(void) group_note_add(NOTE_RECHECK, queue, key);
}

/* Returns true if this transaction has noted that a job joins the backlog of its group. */
bool
backlog_joins(int64 job_id)
{
	return group_note_of_job(job_id) >= 0;
}

/*
 * Forgets the note that a job joins the backlog of its group, because the transaction does
 * something else with the job. Sets *row to what was noted. Returns false if there is no such note.
 */
bool
backlog_forget(int64 job_id, BacklogRow *row)
{
	int i = group_note_of_job(job_id);

	if (i < 0)
		return false;
	*row = NOTE(i)->u.row;
	group_note_add(NOTE_FORGET, NULL, NULL)->u.row.job_id = job_id;
	return true;
}

/*
 * Returns true if a note has the ticket of a group that this transaction may continue: the worker
 * takes groups of this size, and the group has another job. Sets *ticket as if it were in
 * jobq.ready.
 */
static bool
can_continue(const Note *note, QueueInfo *queue, GroupChoice groups, Ticket *ticket)
{
	StoreTable *backlog;
	Snapshot snapshot;
	BacklogRow head;
	bool found;

	if (note->kind != NOTE_RETURN_TICKET || note->queue_id != queue->id ||
		!note->u.how.may_continue || !lane_is_chosen(groups, note->u.how.lane))
		return false;
	backlog = store_open(TABLE_GROUP_BACKLOG);
	snapshot = store_snapshot();
	found =
		store_backlog_head(backlog, snapshot, note->group_id, note->u.how.from_group_seq, &head);
	store_snapshot_done(snapshot);
	store_close(backlog);
	if (!found)
		return false;
	memset(ticket, 0, sizeof(*ticket));
	ticket->seq = note->u.how.return_seq;
	ticket->job_id = ticket->group_id = note->group_id;
	ticket->queue_id = queue->id;
	ticket->lane = note->u.how.lane;
	ticket->priority = head.priority;
	ticket->from_group_seq = note->u.how.from_group_seq;
	return true;
}

/*
 * Takes the ticket of a group again that this transaction has returned, if possible the last one.
 * So a worker can end the lease on a group and take the next jobs in one transaction. Returns false
 * if there is no such group.
 */
bool
backlog_reclaim_ticket(QueueInfo *queue, GroupChoice groups, Ticket *ticket)
{
	/* A search resumes here, so that it does not begin with the same empty groups each time. */
	static int resume = 0;
	int i = group_notes.n - 1;
	bool found = i >= 0 && can_continue(NOTE(i), queue, groups, ticket);

	for (int left = group_notes.n - 1; left > 0 && !found; left--)
	{
		CHECK_FOR_INTERRUPTS();
		i = resume = (resume + 1) % (group_notes.n - 1);
		found = can_continue(NOTE(i), queue, groups, ticket);
	}
	if (found)
		group_note_retake(i);
	return found;
}

/*
 * Returns true if this transaction has just returned the ticket of a group that has turns left
 * because of its weight. Sets *priority to that of the group's next job.
 */
bool
backlog_has_turn(QueueInfo *queue, GroupChoice groups, int16 *priority)
{
	Ticket ticket;

	if (group_notes.n == 0 || NOTE(group_notes.n - 1)->kind != NOTE_RETURN_TICKET ||
		NOTE(group_notes.n - 1)->u.how.return_seq >= 0 ||
		!can_continue(NOTE(group_notes.n - 1), queue, groups, &ticket))
		return false;
	*priority = ticket.priority;
	return true;
}

static bool
is_forgotten(const Note *note, const bool *forgotten)
{
	return forgotten && forgotten[note - NOTE(0)];
}

/*
 * Unblocks a group that this transaction itself has blocked. Its ticket is in no table before the
 * commit. dead_job is the job that must block the group; 0 means any job. Sets *row as if the
 * ticket had been in jobq.blocked_group. Returns false if the transaction has not blocked the group
 * like this.
 */
bool
backlog_unblock(QueueInfo *queue, const text *key, int64 dead_job, BlockedGroup *row)
{
	int i = group_note_of_ticket(queue->id, key);
	TicketReturn how;

	if (i < 0)
		return false;
	how = NOTE(i)->u.how;
	if (how.dead_job == 0 || (dead_job != 0 && how.dead_job != dead_job))
		return false;
	*row = (BlockedGroup){.group_id = NOTE(i)->group_id,
						  .queue_id = queue->id,
						  .blocked = true,
						  .from_group_seq = how.from_group_seq,
						  .dead_job = how.dead_job,
						  .dead_group_seq = how.dead_group_seq};
	group_note_retake(i);
	how.dead_job = 0;
	backlog_return_ticket(queue, key, row->group_id, &how);
	return true;
}

/* Returns the number by which the notes about a group are sorted. */
static int64
turn_of(int index)
{
	return NOTE(index)->kind == NOTE_JOIN ? NOTE(index)->u.row.group_seq : index + 1;
}

/* Sorts notes by queue, stripe and group. The notes about a group keep their order. */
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
	if (x->stripe != y->stripe)
		return x->stripe < y->stripe ? -1 : 1;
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

/*
 * Adds a job at the end of the backlog. The first job of an idle group creates the row of the
 * group.
 */
static void
join(BacklogCommit *c, GroupWork *g, const Note *note)
{
	BacklogRow row = note->u.row;

	if (!g->known && !g->created)
	{
		g->id = id_allocate(installation_db());
		g->created = true;
		store_group_insert(c->job_group, g->id, g->queue->id, g->key);
		xact_count(g->queue, COUNT_GROUPS, 1);
	}
	row.group_id = g->id;
	/* The stripe is locked, so these numbers are in the order of the commits. */
	row.group_seq = id_allocate(installation_db());
	if (queue_is_parallel(g->queue))
		row.group_seq = group_seq_make(row.priority, row.group_seq);
	group_ticket_add_job(c, g, &row);
	g->njoins++;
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
	move = !g->have_head || settings.paused ||
		   (g->recheck && which == TABLE_READY && ticket.lane == LANE_BULK) ||
		   (which == TABLE_READY ? settings.cool_down_until != 0
								 : ticket.visible_at != g->head.not_before);
	if (move && group_ticket_take(c, g, which, &ticket))
		put_or_idle(c, g, ticket.from_group_seq);
}

/* Does the work for one group. order has the indexes of its n notes. */
static void
write_group(BacklogCommit *c, const int *order, int n)
{
	Note *first = NOTE(order[0]);
	GroupWork g;
	GroupHeads added;
	int64 returned_id = 0;

	memset(&g, 0, sizeof(g));
	g.queue = queue_by_id(first->queue_id);
	if (g.queue == NULL)
		return; /* this transaction has dropped the queue */
	g.key = first->key;
	g.first_note = order[0];
	g.known = store_group_find(c->job_group, c->snapshot, g.queue->id, g.key, &g.id, &g.tid);
	if (queue_is_parallel(g.queue))
		g.added = group_heads_init(&added);
	for (int i = 0; i < n; i++)
	{
		Note *note = NOTE(order[i]);

		switch ((NoteKind) note->kind)
		{
			case NOTE_JOIN:
				join(c, &g, note);
				break;
			case NOTE_RETURN_TICKET:
				g.returned = &note->u.how;
				returned_id = note->group_id;
				break;
			case NOTE_ENDED:
				/* Only a receipt for no lease can outlive its group. */
				g.ended += note->group_id == g.id ? note->u.leases : 0;
				g.look_again |= note->u.leases == 0;
				break;
			case NOTE_CHANGED:
				g.changed = true;
				break;
			case NOTE_RECHECK:
				g.recheck = true;
				break;
			case NOTE_RETAKEN:
			case NOTE_FORGET:
			case NOTE_VOID:
				break;
		}
	}
	if (g.recheck)
		shorten_rate(c, &g);
	if (g.added && (g.known || g.created))
		parallel_settle(c, &g);
	else if (g.returned && returned_id == g.id)
		return_ticket(c, &g);
	else if (g.known && (g.changed || g.recheck || g.look_again))
		move_ticket(c, &g);
	else if (g.returned && !g.created)
		store_damaged(psprintf("group " INT64_FORMAT " of queue \"%s\" has no row", returned_id,
							   g.queue->name));
	if (g.created)
		c->created[c->ncreated++] = g;
}

static int
by_first_note(const void *a, const void *b)
{
	return ((const GroupWork *) a)->first_note - ((const GroupWork *) b)->first_note;
}

/*
 * Writes the first tickets of new groups, in the order in which the transaction has enqueued to
 * them. So workers take the groups in this order.
 *
 * The order of the stripes would be worse: workers that take neighbouring tickets would then need
 * the same stripe at their commits.
 */
static void
write_first_tickets(BacklogCommit *c)
{
	if (c->ncreated > 1)
		qsort(c->created, c->ncreated, sizeof(GroupWork), by_first_note);
	for (int i = 0; i < c->ncreated; i++)
		group_ticket_put(c, &c->created[i], NULL);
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

/* Does the work for all groups. order has the indexes of n notes, sorted by by_group(). */
static void
write_groups(const int *order, int n)
{
	BacklogCommit *c = palloc0(sizeof(BacklogCommit));

	c->snapshot = store_snapshot();
	c->job_group = store_open(TABLE_JOB_GROUP);
	c->backlog = store_open(TABLE_GROUP_BACKLOG);
	c->created =
		MemoryContextAllocHuge(CurrentMemoryContext, count_groups(order, n) * sizeof(GroupWork));
	for (int i = 0, run; i < n; i += run)
	{
		CHECK_FOR_INTERRUPTS();
		run = notes_of_group(&order[i], n - i);
		write_group(c, &order[i], run);
	}
	write_first_tickets(c);
	group_ticket_end(c);
}

/*
 * Locks the stripes for all notes that cannot be deferred, and returns how many it has locked.
 * order has the indexes of n notes, sorted by by_group().
 */
static int
lock_stripes(const int *order, int n)
{
	StripeSet stripes = {{0}};
	bool any = false;
	int locked = 0;

	for (int i = 0; i < n; i++)
	{
		Note *note = NOTE(order[i]);

		if (!note->may_defer)
			stripe_add(&stripes, note->stripe);
		any |= !note->may_defer;
		if (!any || (i + 1 < n && NOTE(order[i + 1])->queue_id == note->queue_id))
			continue;
		stripes_lock_groups(note->queue_id, &stripes, &locked);
		memset(&stripes, 0, sizeof(stripes));
		any = false;
	}
	return locked;
}

/* Leaves the n notes about a parallel group to the scheduler, as rows of jobq.delayed. */
static void
defer_group(const int *order, int n)
{
	const Note *first = NOTE(order[0]);
	QueueInfo *queue = queue_by_id(first->queue_id);
	TimestampTz now = clock_now();
	int64 ended = 0;

	for (int i = 0; i < n && queue; i++)
	{
		const Note *note = NOTE(order[i]);

		if (note->kind == NOTE_ENDED)
			ended += note->u.leases;
		else
			group_ticket_delay(queue,
							   &(Ticket){.job_id = note->group_id,
										 .group_id = note->group_id,
										 .from_group_seq = note->u.how.from_group_seq,
										 .leases = note->u.how.leases},
							   now);
	}
	if (ended > 0)
		group_ticket_receipt(queue, first->group_id, ended, now);
}

/*
 * Tries to lock the stripes that lock_stripes() has left out. Defers the groups whose stripes are
 * busy, and removes their notes from order. Returns how many notes are left.
 *
 * A stripe stays locked until the commit is on disk. If workers waited for it, all those of one
 * group would flush one after the other.
 */
static int
try_stripes(int *order, int n, int locked)
{
	int kept = 0;

	for (int i = 0, run; i < n; i += run)
	{
		const Note *first = NOTE(order[i]);
		bool may_defer = true;

		run = notes_of_group(&order[i], n - i);
		for (int j = i; j < i + run && may_defer; j++)
			may_defer = NOTE(order[j])->may_defer;
		if (may_defer && !stripe_try_group(first->queue_id, first->stripe, &locked))
			defer_group(&order[i], run);
		else
		{
			memmove(&order[kept], &order[i], run * sizeof(int));
			kept += run;
		}
	}
	return kept;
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
			return !is_forgotten(note, forgotten);
		default:
			return true;
	}
}

/*
 * Does the work that the transaction has noted. Called just before the commit. Locks the stripes of
 * the groups until the transaction is over.
 *
 * Errors: 55P03 if the wait for a stripe takes too long; 0A000 if there is work to do and the
 * transaction is to be prepared.
 */
void
backlog_write(bool prepare)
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
		ereport(
			ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot PREPARE a transaction that has touched a group"),
			 errhint(
				 "Jobs join their group at COMMIT. Enqueue them without group_key, or commit in "
				 "one phase.")));
	if (n > 0)
	{
		int locked;

		qsort(order, n, sizeof(int), by_group);
		locked = lock_stripes(order, n);
		xact_call_begin(installation_db());
		n = try_stripes(order, n, locked);
		DEBUG_POINT("backlog-locked");
		/* alter_queue() may have had the stripes, and changed group_concurrency. */
		AcceptInvalidationMessages();
		CommandCounterIncrement();
		if (n > 0)
			write_groups(order, n);
		xact_call_end(true);
	}
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
}

/*
 * Returns the number of jobs that will join their group's backlog when this transaction commits.
 * *job_ids is a new array of their ids.
 */
int
backlog_joining(int64 **job_ids)
{
	bool *forgotten = group_note_forgotten();
	int n = 0;

	*job_ids = MemoryContextAllocHuge(CurrentMemoryContext, (group_notes.n + 1) * sizeof(int64));
	for (int i = 0; i < group_notes.n; i++)
		if (NOTE(i)->kind == NOTE_JOIN && !is_forgotten(NOTE(i), forgotten))
			(*job_ids)[n++] = NOTE(i)->u.row.job_id;
	return n;
}
