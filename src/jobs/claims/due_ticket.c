/*-------------------------------------------------------------------------
 *
 * due_ticket.c
 *		Makes delayed tickets ready when they are due.
 *
 * The scheduler does this for all queues (make_due_jobs_ready.c). A dequeue does it for its own
 * queue if no scheduler runs, or if the scheduler is late.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "jobs/claims/due_ticket.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_recheck.h"
#include "jobs/transition.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* Notes the new tickets, so that claims look for them: one interval for each lane and priority. */
static void
note_ready(QueueInfo *queue, Ticket *tickets, int n)
{
	typedef struct Range
	{
		int16 lane;
		int16 priority;
		int n;
		int64 lo;
		int64 hi;
	} Range;
	Range *ranges = palloc(n * sizeof(Range));
	int nranges = 0;

	for (int i = 0; i < n; i++)
	{
		int r = 0;

		while (r < nranges &&
			   (ranges[r].lane != tickets[i].lane || ranges[r].priority != tickets[i].priority))
			r++;
		if (r == nranges)
		{
			nranges++;
			ranges[r].lane = tickets[i].lane;
			ranges[r].priority = tickets[i].priority;
			ranges[r].n = 0;
			ranges[r].lo = tickets[i].seq;
		}
		ranges[r].hi = tickets[i].seq;
		ranges[r].n++;
	}
	for (int r = 0; r < nranges; r++)
		xact_made_ready(queue, ranges[r].lane, ranges[r].priority, ranges[r].lo, ranges[r].hi,
						ranges[r].n);
	xact_count(queue, COUNT_READY, n);
}

/*
 * Removes the tickets and receipts of groups, and the tickets of jobs that join a group, from a
 * list of due tickets. The commit returns the tickets of groups and adds the jobs to the backlogs.
 * Notes the counter of the old state for all jobs. Returns how many tickets are left.
 */
static int
defer_groups(QueueInfo *queue, Ticket *tickets, int n)
{
	StoreTable *job = NULL;
	StoreTable *job_group = NULL;
	TupleTableSlot *slot = NULL;
	Snapshot snapshot = NULL;
	int kept = 0;

	for (int i = 0; i < n; i++)
	{
		Ticket *ticket = &tickets[i];
		bool isnull;

		if (ticket->group_id <= 0)
			xact_count(queue, ticket_counter(TABLE_DELAYED, ticket), -1);
		if (ticket->group_id == 0 && !ticket->joins)
		{
			tickets[kept++] = *ticket;
			continue;
		}
		if (ticket->group_id == ALL_GROUPS)
		{
			group_recheck_receipt(queue, ticket);
			continue;
		}
		if (snapshot == NULL)
			snapshot = store_snapshot();
		if (ticket->group_id > 0)
		{
			text *key = store_group_key(store_open_once(&job_group, TABLE_JOB_GROUP), snapshot,
										ticket->group_id);

			if (key && ticket_is_receipt(ticket))
				backlog_end_leases(queue, key, ticket->group_id, ticket->leases);
			else if (key)
				backlog_return_used_ticket(queue, key, ticket);
			continue;
		}
		if (job == NULL)
		{
			job = store_open(TABLE_JOB);
			slot = store_read_slot(job);
		}
		if (store_job_fetch(job, snapshot, ticket->job_id, &ticket->job_tid, slot))
		{
			BacklogRow row = store_backlog_row(slot, ticket->attempt, ticket->visible_at);
			Datum key = slot_datum(slot, Anum_job_group_key, &isnull);

			if (!isnull)
				backlog_join(queue, DatumGetTextPP(key), &row);
		}
		else
			transition_lost(queue, ticket->job_id);
	}
	if (snapshot)
		store_snapshot_done(snapshot);
	if (slot)
		ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	store_close(job_group);
	return kept;
}

/*
 * Sets the lanes of the tickets of jobs without a group. Each crash of such a job has the number of
 * an attempt, so most jobs cannot be suspects, and their rows are not read.
 */
static void
choose_lanes(Ticket *tickets, int n)
{
	StoreTable *job = NULL;
	Snapshot snapshot = store_snapshot();

	for (int i = 0; i < n; i++)
	{
		Ticket *t = &tickets[i];
		bool suspect = t->attempt >= JOBQ_SUSPECT_CRASHES &&
					   store_job_crashes(store_open_once(&job, TABLE_JOB), snapshot, t->job_id,
										 &t->job_tid) >= JOBQ_SUSPECT_CRASHES;

		t->lane = suspect ? LANE_SUSPECT : LANE_RETURNED;
	}
	store_snapshot_done(snapshot);
	store_close(job);
}

/*
 * Makes due tickets ready. The caller has deleted them from delayed and passes them in the order in
 * which they were due. The tickets of jobs are inserted into ready. What belongs to groups follows
 * at commit: a job joins the backlog, and the ticket of a group is returned. Returns how many
 * tickets are in ready now. These are the first ones of the list.
 */
int
due_ticket_make_ready(DbSlot *db, QueueInfo *queue, StoreTable *ready, Ticket *tickets, int n)
{
	int64 *seqs;
	TupleTableSlot *slots[STORE_BATCH];
	int filled = 0;

	n = defer_groups(queue, tickets, n);
	if (n == 0)
		return 0;
	choose_lanes(tickets, n);
	seqs = palloc(n * sizeof(int64));
	id_allocate_many(db, seqs, n);
	for (int i = 0; i < n; i++)
	{
		tickets[i].seq = seqs[i];
		tickets[i].since = tickets[i].visible_at;
		slots[filled] = store_slot(ready, filled);
		store_ready_fill(slots[filled], &tickets[i]);
		if (++filled == STORE_BATCH || i == n - 1)
		{
			store_insert(ready, slots, filled);
			filled = 0;
		}
	}
	note_ready(queue, tickets, n);
	pfree(seqs);
	return n;
}

/*
 * Returns a copy of the key of the group that the job of a ticket will join, or NULL. *job is the
 * table, or NULL if it is not open yet.
 */
text *
due_ticket_group_key(StoreTable **job, Snapshot snapshot, Ticket *ticket)
{
	text *key = NULL;

	if (!ticket->joins)
		return NULL;
	store_make_read_slot(store_open_once(job, TABLE_JOB));
	if (store_job_fetch(*job, snapshot, ticket->job_id, &ticket->job_tid, (*job)->read_slot))
		key = slot_text((*job)->read_slot, Anum_job_group_key);
	return key ? DatumGetTextPCopy(PointerGetDatum(key)) : NULL;
}

/* Returns the queue's first due time that is later than the given time, or DT_NOEND. */
TimestampTz
due_ticket_next(const QueueInfo *queue, TimestampTz after)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	Snapshot snapshot = store_snapshot();
	Ticket ticket = {.visible_at = DT_NOEND};
	StoreScan scan;

	store_delayed_scan(&scan, delayed, snapshot, queue->id, after + 1, DT_NOEND);
	if (store_scan_next(&scan))
		store_ticket_read(TABLE_DELAYED, scan.slot, &ticket);
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	store_close(delayed);
	return ticket.visible_at;
}

static bool
has_key(const List *keys, const text *key)
{
	ListCell *cell;

	foreach (cell, keys)
		if (same_key(lfirst(cell), key))
			return true;
	return false;
}

/*
 * Makes up to max due tickets of a queue ready, in the transaction of a dequeue. A dequeue calls
 * this when no scheduler runs or the scheduler is late, so that due jobs take their turn by
 * priority. The scan starts at the time from. If groups is false, it leaves out the tickets of
 * groups, and of jobs that join a group. It also leaves the latter to a scheduler that runs.
 * *first_seq is lowered to the first sequence number of the new tickets, which this transaction may
 * take.
 */
void
due_ticket_make_some_ready(DbSlot *db, QueueInfo *queue, int max, TimestampTz from, bool groups,
						   int64 *first_seq)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	Snapshot snapshot = store_snapshot();
	Ticket *tickets = palloc(max * sizeof(Ticket));
	StoreScan scan;
	bool leaves_joins = db->scheduler_latch != NULL && !xact_is_test;
	StoreTable *job = NULL;
	List *busy = NIL; /* the keys of groups of which another dequeue may have an earlier job */
	int left = 0;
	int n = 0;

	store_delayed_scan(&scan, delayed, snapshot, queue->id, from, clock_now());
	while (n < max && left < max && store_scan_next(&scan))
	{
		text *key;

		CHECK_FOR_INTERRUPTS();
		store_ticket_read(TABLE_DELAYED, scan.slot, &tickets[n]);
		if (!groups && (tickets[n].group_id > 0 || tickets[n].joins))
			continue;
		/* Its commit could wait for their groups, or pass the jobs that the scheduler has taken. */
		if (leaves_joins && tickets[n].joins)
		{
			left++;
			continue;
		}
		/* The transaction does not take jobs that it has itself enqueued, unless it is a test. */
		if (tickets[n].mine && !xact_is_test)
			continue;
		key = due_ticket_group_key(&job, snapshot, &tickets[n]);
		if (key && has_key(busy, key))
			continue;
		if (store_delete(delayed, &tickets[n].tid, false) == TM_Ok)
			n++;
		else if (key)
			busy = lappend(busy, key);
	}
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	store_close(job);
	store_close(delayed);
	if (n > 0)
	{
		StoreTable *ready = store_open(TABLE_READY);

		if (due_ticket_make_ready(db, queue, ready, tickets, n) > 0)
			*first_seq = Min(*first_seq, tickets[0].seq);
		store_close(ready);
		CommandCounterIncrement();
	}
	pfree(tickets);
}
