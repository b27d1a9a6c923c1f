/*-------------------------------------------------------------------------
 *
 * due_ticket.c
 *		Makes delayed tickets ready when they are due.
 *
 * The scheduler does this for all queues (promote_due_jobs.c). A dequeue does it for its own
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
record_ready_tickets(QueueInfo *queue, Ticket *tickets, int n)
{
	typedef struct PromotedRange
	{
		int16 lane;
		int16 priority;
		int ntickets;
		int64 min_seq;
		int64 max_seq;
	} PromotedRange;
	PromotedRange *ranges = palloc(n * sizeof(PromotedRange));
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
			ranges[r].ntickets = 0;
			ranges[r].min_seq = tickets[i].seq;
		}
		ranges[r].max_seq = tickets[i].seq;
		ranges[r].ntickets++;
	}
	for (int r = 0; r < nranges; r++)
		xact_record_ready_tickets(queue, ranges[r].lane, ranges[r].priority, ranges[r].min_seq,
								  ranges[r].max_seq, ranges[r].ntickets);
	xact_add_count(queue, COUNT_READY, n);
}

/*
 * Removes the tickets and receipts of groups, and the tickets of jobs that join a group, from a
 * list of due tickets. The commit returns the tickets of groups and adds the jobs to the backlogs.
 * Notes the counter of the old state for all jobs. Returns how many tickets are left.
 */
static int
defer_group_tickets(QueueInfo *queue, Ticket *tickets, int n)
{
	StoreTable *job = NULL;
	StoreTable *job_group = NULL;
	TupleTableSlot *slot = NULL;
	Snapshot snapshot = NULL;
	int nremaining = 0;

	for (int i = 0; i < n; i++)
	{
		Ticket *ticket = &tickets[i];
		bool isnull;

		if (ticket->group_id <= 0)
			xact_add_count(queue, ticket_counter(TABLE_DELAYED, ticket), -1);
		if (ticket->group_id == 0 && !ticket->joins_group)
		{
			tickets[nremaining++] = *ticket;
			continue;
		}
		if (ticket->group_id == ALL_GROUPS)
		{
			group_recheck_process_request(queue, ticket);
			continue;
		}
		if (snapshot == NULL)
			snapshot = store_get_snapshot();
		if (ticket->group_id > 0)
		{
			text *key = store_group_get_key(store_ensure_open(&job_group, TABLE_JOB_GROUP),
											snapshot, ticket->group_id);

			if (key && ticket_is_recheck_request(ticket))
				backlog_release_leases(queue, key, ticket->group_id, ticket->leases);
			else if (key)
				backlog_return_ticket_nowait(queue, key, ticket);
			continue;
		}
		if (job == NULL)
		{
			job = store_open(TABLE_JOB);
			slot = store_create_slot(job);
		}
		if (store_job_fetch(job, snapshot, ticket->job_id, &ticket->job_tid, slot))
		{
			BacklogRow row = store_backlog_make_row(slot, ticket->attempt, ticket->visible_at);
			Datum key = slot_datum(slot, Anum_job_group_key, &isnull);

			if (!isnull)
				backlog_record_join(queue, DatumGetTextPP(key), &row);
		}
		else
			transition_record_lost_job(queue, ticket->job_id);
	}
	if (snapshot)
		store_release_snapshot(snapshot);
	if (slot)
		ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	store_close(job_group);
	return nremaining;
}

/*
 * Sets the lanes of the tickets of jobs without a group. Each crash of such a job has the number of
 * an attempt, so most jobs cannot be suspects, and their rows are not read.
 */
static void
assign_lanes(Ticket *tickets, int n)
{
	StoreTable *job = NULL;
	Snapshot snapshot = store_get_snapshot();

	for (int i = 0; i < n; i++)
	{
		Ticket *t = &tickets[i];
		bool suspect = t->attempt >= JOBQ_CRASHES_TO_SUSPECT &&
					   store_job_crash_count(store_ensure_open(&job, TABLE_JOB), snapshot,
											 t->job_id, &t->job_tid) >= JOBQ_CRASHES_TO_SUSPECT;

		t->lane = suspect ? LANE_SUSPECT : LANE_RETURNED;
	}
	store_release_snapshot(snapshot);
	store_close(job);
}

/*
 * Makes due tickets ready. The caller has deleted them from delayed and passes them in the order in
 * which they were due. The tickets of jobs are inserted into ready. What belongs to groups follows
 * at commit: a job joins the backlog, and the ticket of a group is returned. Returns how many
 * tickets are in ready now. These are the first ones of the list.
 */
int
due_ticket_promote(DbSlot *db, QueueInfo *queue, StoreTable *ready, Ticket *tickets, int n)
{
	int64 *seqs;
	TupleTableSlot *slots[STORE_BATCH_SIZE];
	int filled = 0;

	n = defer_group_tickets(queue, tickets, n);
	if (n == 0)
		return 0;
	assign_lanes(tickets, n);
	seqs = palloc(n * sizeof(int64));
	id_allocate_many(db, seqs, n);
	for (int i = 0; i < n; i++)
	{
		tickets[i].seq = seqs[i];
		tickets[i].since = tickets[i].visible_at;
		slots[filled] = store_insert_slot(ready, filled);
		store_ready_fill(slots[filled], &tickets[i]);
		if (++filled == STORE_BATCH_SIZE || i == n - 1)
		{
			store_insert(ready, slots, filled);
			filled = 0;
		}
	}
	record_ready_tickets(queue, tickets, n);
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

	if (!ticket->joins_group)
		return NULL;
	store_ensure_read_slot(store_ensure_open(job, TABLE_JOB));
	if (store_job_fetch(*job, snapshot, ticket->job_id, &ticket->job_tid, (*job)->read_slot))
		key = slot_text((*job)->read_slot, Anum_job_group_key);
	return key ? DatumGetTextPCopy(PointerGetDatum(key)) : NULL;
}

/* Returns the queue's first due time that is later than the given time, or DT_NOEND. */
TimestampTz
due_ticket_next_time(const QueueInfo *queue, TimestampTz after)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	Snapshot snapshot = store_get_snapshot();
	Ticket ticket = {.visible_at = DT_NOEND};
	StoreScan scan;

	store_delayed_scan(&scan, delayed, snapshot, queue->id, after + 1, DT_NOEND);
	if (store_scan_next(&scan))
		store_ticket_read(TABLE_DELAYED, scan.slot, &ticket);
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(delayed);
	return ticket.visible_at;
}

static bool
list_contains_key(const List *keys, const text *key)
{
	ListCell *cell;

	foreach (cell, keys)
		if (keys_equal(lfirst(cell), key))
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
due_ticket_promote_for_claim(DbSlot *db, QueueInfo *queue, int max, TimestampTz from,
							 bool include_groups, int64 *first_seq)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	Snapshot snapshot = store_get_snapshot();
	Ticket *tickets = palloc(max * sizeof(Ticket));
	StoreScan scan;
	bool defer_joins = db->scheduler_latch != NULL && !xact_is_test;
	StoreTable *job = NULL;
	List *busy_keys = NIL; /* the keys of groups of which another dequeue may have an earlier job */
	int nskipped = 0;
	int n = 0;

	store_delayed_scan(&scan, delayed, snapshot, queue->id, from, clock_now());
	while (n < max && nskipped < max && store_scan_next(&scan))
	{
		text *key;

		CHECK_FOR_INTERRUPTS();
		store_ticket_read(TABLE_DELAYED, scan.slot, &tickets[n]);
		if (!include_groups && (tickets[n].group_id > 0 || tickets[n].joins_group))
			continue;
		/* Its commit could wait for their groups, or pass the jobs that the scheduler has taken. */
		if (defer_joins && tickets[n].joins_group)
		{
			nskipped++;
			continue;
		}
		/* The transaction does not take jobs that it has itself enqueued, unless it is a test. */
		if (tickets[n].inserted_by_my_xact && !xact_is_test)
			continue;
		key = due_ticket_group_key(&job, snapshot, &tickets[n]);
		if (key && list_contains_key(busy_keys, key))
			continue;
		if (store_delete(delayed, &tickets[n].tid, false) == TM_Ok)
			n++;
		else if (key)
			busy_keys = lappend(busy_keys, key);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(job);
	store_close(delayed);
	if (n > 0)
	{
		StoreTable *ready = store_open(TABLE_READY);

		if (due_ticket_promote(db, queue, ready, tickets, n) > 0)
			*first_seq = Min(*first_seq, tickets[0].seq);
		store_close(ready);
		CommandCounterIncrement();
	}
	pfree(tickets);
}
