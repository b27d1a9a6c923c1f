/*-------------------------------------------------------------------------
 *
 * due_ticket.c
 *		Promotion of due tickets from delayed to ready.
 *
 * Normally the scheduler promotes tickets for all queues (promote_due_jobs.c). If it is late or not
 * running, dequeue promotes the tickets of its own queue.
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
#include "store/store_group.h"
#include "store/store_job.h"
#include "transaction/xact.h"

/*
 * Remember the new ready tickets, so that the claim cursors are told about them at commit. We
 * record one range of sequence numbers for each lane and priority.
 */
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
	xact_add_to_counter(queue, COUNT_READY, n);
}

/*
 * Remove the group-related entries from an array of due tickets, and defer them until commit.
 * Returns the number of tickets left in the array.
 *
 * The entries removed are group tickets, requests to recheck a group, and jobs that are due to join
 * a group's backlog. For every job, whether grouped or not, we also decrement the counter for its
 * previous state.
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
			xact_add_to_counter(queue, ticket_counter(TABLE_DELAYED, ticket), -1);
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
 * Assign a lane to each ungrouped job's ticket. Every crash of an ungrouped job increments its
 * attempt number, so we can rule out most jobs as suspects without fetching their rows.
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
 * Promote due tickets. The caller must already have deleted them from jobq_internal.delayed, and
 * the array must be sorted by due time.
 *
 * Tickets of ungrouped jobs are inserted into jobq_internal.ready and moved to the front of the
 * array. Returns the number of tickets inserted. Grouped jobs and group tickets are handled later,
 * at commit.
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
 * Return a copy of the group key if the ticket's job will join a group, else NULL. The job table is
 * opened on demand if *job is NULL.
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

/* Return the queue's earliest due time later than "after", or DT_NOEND if there is none. */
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
 * Promote up to "max" of a queue's due tickets, scanning from due time "from". dequeue calls this
 * when the scheduler is late or not running, so that due jobs still compete by priority.
 *
 * Unless include_groups is true, we skip group tickets and jobs that would join a group. Such jobs
 * are also skipped whenever a scheduler is running. *first_seq is lowered to the first new ticket's
 * sequence number, which allows our transaction to claim the new tickets.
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
	/* Groups to skip, because a concurrent dequeue may be promoting one of their earlier jobs */
	List *busy_keys = NIL;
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
		/*
		 * Leave grouped jobs to the scheduler. Otherwise, our commit could block on a group's lock,
		 * or add our jobs to the backlog ahead of earlier ones that the scheduler is promoting.
		 */
		if (defer_joins && tickets[n].joins_group)
		{
			nskipped++;
			continue;
		}
		/* Only a test transaction may claim jobs that it enqueued itself. */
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
