/*-------------------------------------------------------------------------
 *
 * claim.c
 *		Claiming a queue's ready tickets for dequeue.
 *
 * A claim scans the index of ready tickets, starting at the claim cursor. It deletes each ticket it
 * finds, skipping any that another transaction has locked. Deleting the ticket makes the
 * transaction the job's owner. We scan the index directly, so the cost doesn't depend on the
 * planner or on statistics.
 *
 * The lowest priority number is served first. Each priority is divided into lanes. The two suspect
 * lanes go first, subject to the worker's suspect quota, and the other four rotate so that none
 * starves. Within a lane, tickets are claimed in sequence number order. Claiming a group's ticket
 * yields the next jobs in that group's backlog.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/sysattr.h"
#include "access/transam.h"
#include "executor/instrument.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/procarray.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/debug.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "jobs/claims/claim.h"
#include "jobs/claims/due_ticket.h"
#include "jobs/claims/expired_lease.h"
#include "jobs/claims/handler_filter.h"
#include "jobs/groups/group_lease.h"
#include "jobs/groups/parallel_claim.h"
#include "shmem/claim_cursor.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_job.h"
#include "transaction/queue_drop.h"
#include "transaction/xact.h"

/*
 * The order in which to scan lanes of the same priority. Successive claims cycle through these 16
 * rows. The suspect lanes always come first, usually followed by requeued jobs (LANE_RETURNED).
 * Groups with a long backlog (LANE_BULK) come last, except in the final row.
 */
static const JobqLane lane_orders[][NUM_LANES] = {
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_FRESH, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_GROUP, LANE_FRESH, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_FRESH, LANE_RETURNED, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_GROUP, LANE_FRESH, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_FRESH, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_GROUP, LANE_RETURNED, LANE_FRESH, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_FRESH, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_GROUP, LANE_FRESH, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_FRESH, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_GROUP, LANE_FRESH, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_FRESH, LANE_RETURNED, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_GROUP, LANE_FRESH, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_FRESH, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_GROUP, LANE_RETURNED, LANE_FRESH, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_RETURNED, LANE_FRESH, LANE_GROUP, LANE_BULK},
	{LANE_SUSPECT, LANE_SUSPECT_GROUP, LANE_BULK, LANE_RETURNED, LANE_GROUP, LANE_FRESH},
};

/* Extra tickets covered by the initial scan, in case some have already been claimed */
#define INITIAL_SCAN_SLACK 16

/* Minimum batch size when a claim has to promote due tickets itself */
#define PROMOTE_BATCH_SIZE 64

/* Maximum number of expired leases that a claim reclaims when no scheduler is running */
#define RECLAIM_BATCH_SIZE 16

/* With aging, every Nth claim starts with the oldest ticket, regardless of priority. */
#define AGING_CLAIM_INTERVAL 8

/* How many tickets an executor passes over before it first saves its progress in the cursor */
#define SKIPS_PER_SCAN 1000

/* How many tickets an executor passes over just to fill up its batch */
#define SKIPS_PER_BATCH 64

#define BEFORE_FIRST_PRIORITY (PG_INT16_MIN - 1)

/*
 * Working state for a claim. Also used for a "probe", which checks whether a ticket is available
 * without claiming it.
 */
typedef struct ClaimState
{
	DbSlot *db;
	QueueInfo *queue;
	StoreTable *ready;
	bool probe_only;
	bool has_scheduler; /* a scheduler is running */
	/* Tickets inserted by our own transaction are claimable only if seq >= min_own_seq. */
	int64 min_own_seq;
	int max_jobs;
	int nclaimed;
	Ticket *tickets;
	ClaimBudget *budget;
	GroupFilter group_filter;
	const int16 *priority_bound;
	/* If true, the claimed jobs must either all belong to one group or all be ungrouped. */
	bool single_lease;
	GroupClaimState group;
	ParallelClaimState parallel;
	bool group_deferred;         /* we hold a group's ticket but got none of its jobs */
	SuspectQuota *suspect_quota; /* NULL to treat suspects like any other job */
	bool skipped_suspect;        /* we found a suspect that exceeds the quota */
	HandlerFilter *handlers;     /* NULL unless an executor claims for several handlers */
} ClaimState;

static bool
scheduler_running(DbSlot *db)
{
	return db->scheduler_latch != NULL;
}

/*
 * Return true if too many claims of this job have rolled back. We must then skip the job until the
 * scheduler has recorded a crash for it. Always returns false if no scheduler is running.
 */
static bool
rollback_limit_reached(ClaimState *claim, const Ticket *ticket)
{
	if (!claim->has_scheduler)
		return false;
	if (ticket->group_id > 0)
		return group_rollback_limit_reached(&claim->group.tables, ticket);
	return shmem_rollback_count(MyDatabaseId, ticket->job_id) >= ROLLBACK_LIMIT;
}

/*
 * Check whether the worker's suspect quota allows claiming a ticket from a suspect lane. If the job
 * is a suspect, also set ticket->crashes. The lane alone doesn't prove that it is, because a
 * group's first job may have changed since the ticket was written.
 */
static bool
fits_suspect_quota(ClaimState *claim, Snapshot snapshot, Ticket *ticket)
{
	GroupLeaseTables *tables = &claim->group.tables;
	int crashes = ticket->group_id > 0
					  ? group_head_crash_count(tables, snapshot, ticket)
					  : store_job_crash_count(store_ensure_open(&tables->job, TABLE_JOB), snapshot,
											  ticket->job_id, &ticket->job_tid);

	if (crashes < JOBQ_CRASHES_TO_SUSPECT)
		return true;
	ticket->crashes = crashes;
	return suspect_quota_allows(claim->suspect_quota, crashes);
}

/* Account for n jobs claimed from groups. Returns true if the claim is now full. */
static bool
count_claimed_group_jobs(ClaimState *claim, int n)
{
	Assert(claim->nclaimed + n <= claim->max_jobs);

	claim->nclaimed += n;
	if ((claim->single_lease && claim->nclaimed > 0) || claim_budget_exhausted(claim->budget))
		claim->max_jobs = claim->nclaimed;
	return claim->nclaimed == claim->max_jobs;
}

/*
 * Claim the next jobs from a group's backlog. The caller has just deleted the group's ticket,
 * *ticket. The claimed jobs' tickets are stored starting at that address, overwriting it. Returns
 * true if the claim is now full.
 */
static bool
claim_group_jobs(ClaimState *claim, Ticket *ticket)
{
	int capacity = claim->max_jobs - claim->nclaimed;
	int n;

	if (!queue_is_parallel(claim->queue))
		n = group_lease_claim_ordered(&claim->group, ticket, capacity, ticket);
	else
		n = parallel_claim_first_turn(
			&claim->parallel, &claim->group, ticket,
			claim->single_lease ? Min(capacity, claim->group.group_batch) : capacity, ticket);
	claim->group_deferred |= n == 0;
	return count_claimed_group_jobs(claim, n);
}

/*
 * Claim the ticket in "slot", unless another transaction has locked or deleted it. For a group's
 * ticket, claim jobs from the group's backlog. Sets *last_seq to the highest sequence number that
 * the cursor may advance past.
 *
 * Returns true if the lane scan must stop because the claim is full, the job exceeds the worker's
 * suspect quota, or the queue's settings have changed.
 */
static bool
try_claim_ticket(ClaimState *claim, Snapshot snapshot, TupleTableSlot *slot, int64 *last_seq)
{
	Ticket *ticket = &claim->tickets[claim->nclaimed];

	Assert(claim->nclaimed < claim->max_jobs);

	CHECK_FOR_INTERRUPTS();
	store_ticket_read(TABLE_READY, slot, ticket);
	*last_seq = ticket->seq;
	if (ticket->inserted_by_my_xact && ticket->seq < claim->min_own_seq)
		return false;
	if (rollback_limit_reached(claim, ticket))
		return false;
	if (unlikely(lane_has_suspects(ticket->lane)) && claim->suspect_quota &&
		!fits_suspect_quota(claim, snapshot, ticket))
	{
		*last_seq = ticket->seq - 1;
		claim->skipped_suspect = true;
		return true;
	}
	if (claim->probe_only)
	{
		if (store_slot_is_locked(slot))
			return false;
	}
	else if (unlikely(claim->queue->stale))
	{
		*last_seq = ticket->seq - 1;
		claim->max_jobs = claim->nclaimed;
		return true;
	}
	else
	{
		xact_preallocate_lists();
		if (store_delete(claim->ready, &ticket->tid, false) != TM_Ok)
			return false;
		DEBUG_POINT("claim-took");
		xact_record_removed_ticket(claim->queue, ticket->lane, ticket->priority, ticket->seq);
		if (ticket->group_id > 0)
			return claim_group_jobs(claim, ticket);
		if (ticket->crashes > 0)
			suspect_quota_consume(claim->suspect_quota, ticket->crashes);
		xact_add_to_counter(claim->queue, COUNT_READY, -1);
		if (claim->budget)
			claim_budget_charge(claim->budget, claim->queue, snapshot, ticket);
		if (claim_budget_exhausted(claim->budget))
			claim->max_jobs = claim->nclaimed + 1;
	}
	claim->nclaimed++;
	return claim->nclaimed == claim->max_jobs;
}

/*
 * Choose the upper bound on sequence numbers for the initial scan from the cursor.
 *
 * A btree scan reads all matching entries on a leaf page before returning the first, and that
 * dominates the cost of a small claim. We therefore aim for a range that holds about as many
 * tickets as we need. To estimate its width, we use the average spacing between sequence numbers in
 * the previous claim.
 */
static int64
initial_scan_end(const ClaimState *claim, const CursorScan *scan)
{
	int64 width;

	if (scan->start_seq == PG_INT64_MIN || scan->seqs_per_job == 0)
		return PG_INT64_MAX;
	width = saturating_mul(scan->seqs_per_job,
						   2 * (claim->max_jobs - claim->nclaimed) + INITIAL_SCAN_SLACK);
	return width > PG_INT64_MAX - scan->start_seq ? PG_INT64_MAX : scan->start_seq + width;
}

/*
 * Claim tickets of the given lane and priority with sequence numbers in [lo, hi]. Returns true if
 * try_claim_ticket() stopped the scan. That function also sets *last_seq, which is left unchanged
 * if the range is empty.
 */
static bool
scan_range(ClaimState *claim, int lane, int priority, Snapshot snapshot, int64 lo, int64 hi,
		   int64 *last_seq)
{
	StoreScan s;
	bool stop = false;

	if (!claim->probe_only)
		(void) queue_is_stale(claim->queue, snapshot);
	store_ready_scan(&s, claim->ready, snapshot, claim->queue->id, lane, priority, lo, hi);
	while (!stop && store_scan_next(&s))
		stop = try_claim_ticket(claim, snapshot, s.slot, last_seq);
	store_scan_end(&s);
	return stop;
}

/* Like scan_range(), but for tickets beyond the cursor. Records our progress in *scan. */
static bool
scan_tail(ClaimState *claim, int lane, CursorScan *scan, Snapshot snapshot, int64 lo, int64 hi)
{
	int before = claim->nclaimed;
	bool stop = scan_range(claim, lane, scan->priority, snapshot, lo, hi, &scan->tail_last_seq);

	scan->tail_nclaimed += claim->nclaimed - before;
	return stop;
}

/*
 * Scan a lane for tickets, recording our progress in *scan. First rescan open_intervals, the ranges
 * that the cursor has passed but that may still contain tickets. Then scan forward from the cursor.
 */
static void
scan_lane(ClaimState *claim, int lane, CursorScan *scan)
{
	Snapshot snapshot = store_get_snapshot();
	bool stop = false;

	for (int i = 0; i < scan->nopen && !stop; i++)
	{
		CursorInterval *part = &scan->open_intervals[i];

		stop = scan_range(claim, lane, scan->priority, snapshot, part->lo, part->hi,
						  &scan->partial_last_seq);
		if (!stop)
		{
			scan->nscanned++;
			scan->partial_last_seq = PG_INT64_MIN;
		}
	}
	if (!stop)
	{
		int64 hi = initial_scan_end(claim, scan);

		stop = scan_tail(claim, lane, scan, snapshot, scan->start_seq, hi);
		if (!stop && hi != PG_INT64_MAX)
			stop = scan_tail(claim, lane, scan, snapshot, hi + 1, PG_INT64_MAX);
		scan->tail_exhausted = !stop;
	}
	store_release_snapshot(snapshot);
}

/*
 * Like scan_range(), but pass over the tickets that claim->handlers rejects. Also returns true once
 * the filter has rejected max_skips tickets.
 */
static bool
scan_range_for_handler(ClaimState *claim, const CursorScan *scan, Snapshot snapshot, int64 lo,
					   int64 hi, int64 max_skips, int64 *last_seq)
{
	StoreScan s;
	bool stop = false;

	store_ready_scan(&s, claim->ready, snapshot, claim->queue->id, scan->lane, scan->priority, lo,
					 hi);
	while (!stop && store_scan_next(&s))
	{
		Ticket ticket;

		CHECK_FOR_INTERRUPTS();
		store_ticket_read(TABLE_READY, s.slot, &ticket);
		*last_seq = ticket.seq;
		/* A second caller of try_claim_ticket() would keep it from being inlined. */
		if (handler_filter_accepts(claim->handlers, &claim->group.tables, snapshot, &ticket,
								   claim->nclaimed > 0))
			stop = scan_range(claim, scan->lane, scan->priority, snapshot, ticket.seq, ticket.seq,
							  last_seq);
		else
			stop = claim->handlers->nskipped >= (claim->nclaimed > 0 ? SKIPS_PER_BATCH : max_skips);
	}
	store_scan_end(&s);
	return stop;
}

/*
 * Like scan_lane(), but claim only for a handler that is below its concurrency limit, and advance
 * the cursor. If we get any jobs, the claim ends with this lane.
 *
 * The cursor cannot advance if many tickets were published during a scan, so we cross a long
 * backlog in several scans. Their length doubles, so that we finish even if no progress is saved.
 */
static pg_noinline void
scan_lane_for_handler(ClaimState *claim, int lane, CursorScan *scan)
{
	QueueSlot *slot = claim->queue->slot;
	int64 max_skips = scan->cursor ? SKIPS_PER_SCAN : PG_INT64_MAX;
	bool stop;

	scan->lane = lane; /* not set if there is no cursor */
	do
	{
		Snapshot snapshot = store_get_snapshot();

		stop = false;
		handler_filter_begin_scan(claim->handlers, scan);
		while (!stop && scan->nscanned < scan->nopen)
		{
			CursorInterval *part = &scan->open_intervals[scan->nscanned];

			stop = scan_range_for_handler(claim, scan, snapshot, part->lo, part->hi, max_skips,
										  &scan->partial_last_seq);
			if (!stop)
			{
				scan->nscanned++;
				scan->partial_last_seq = PG_INT64_MIN;
			}
		}
		stop = stop || scan_range_for_handler(claim, scan, snapshot, scan->start_seq, PG_INT64_MAX,
											  max_skips, &scan->tail_last_seq);
		scan->tail_exhausted = !stop;
		store_release_snapshot(snapshot);
		handler_filter_end_scan(claim->handlers, scan);
		claim_cursor_finish(slot, scan);
		if (claim->nclaimed > 0)
			claim->max_jobs = claim->nclaimed;
		max_skips = saturating_mul(max_skips, 2);
	} while (stop && claim->nclaimed < claim->max_jobs && scan->cursor &&
			 claim_cursor_find(slot, lane, scan->priority, scan));
}

static void
release_range(int code, Datum arg)
{
	claim_cursor_release((CursorRange *) DatumGetPointer(arg));
}

/* Scan a reserved range and release it. Returns true if try_claim_ticket() stopped the scan. */
static bool
scan_reserved_range(ClaimState *claim, int lane, CursorRange *range)
{
	bool stop;

	PG_ENSURE_ERROR_CLEANUP(release_range, PointerGetDatum(range));
	{
		Snapshot snapshot;
		int before = claim->nclaimed;
		int64 last_seq;

		DEBUG_POINT("claim-reserved");
		snapshot = store_get_snapshot();
		stop = scan_range(claim, lane, range->scan->priority, snapshot, range->interval.lo,
						  range->interval.hi, &last_seq);
		store_release_snapshot(snapshot);
		range->last_scanned_seq = stop ? last_seq : range->interval.hi;
		range->nclaimed = claim->nclaimed - before;
	}
	PG_END_ENSURE_ERROR_CLEANUP(release_range, PointerGetDatum(range));
	claim_cursor_release(range);
	return stop;
}

/*
 * Scan a lane one range of sequence numbers at a time. Each range is reserved first, so that
 * concurrent claims don't compete for the same tickets. Returns true if try_claim_ticket() stopped
 * the scan, or false if there are no more ranges to reserve.
 */
static bool
scan_reserved_ranges(ClaimState *claim, int lane, CursorScan *scan)
{
	CursorRange range = {.slot = claim->queue->slot, .scan = scan};
	int64 factor = 1;

	Assert(!claim->probe_only);

	while (claim_cursor_reserve(&range, saturating_mul(claim->max_jobs - claim->nclaimed, factor)))
	{
		if (scan_reserved_range(claim, lane, &range))
			return true;
		CHECK_FOR_INTERRUPTS();
		/* A lane's sequence numbers can have large gaps. Grow the range to cross them quickly. */
		factor = range.nclaimed > 0 ? 1 : saturating_mul(factor, 4);
	}
	return false;
}

/*
 * Find the lane's next priority after prev_priority, and copy its cursor into *scan. Returns false
 * if there is none. We fall back to the index if some priorities might lack a cursor.
 */
static bool
next_priority(ClaimState *claim, int lane, int prev_priority, CursorScan *scan)
{
	QueueSlot *slot = claim->queue->slot;
	Snapshot snapshot;
	int16 priority;
	bool found;

	uint32 lost;

	/* Cursors don't cover our own uncommitted tickets, so we need the index to find those. */
	if (slot && claim->min_own_seq == PG_INT64_MAX && claim_cursor_covers_lane(slot, lane, &lost))
		return claim_cursor_next_priority(slot, claim->queue->id, lane, prev_priority, scan);
	snapshot = store_get_snapshot();
	found = store_ready_next_priority(claim->ready, snapshot, claim->queue->id, lane, prev_priority,
									  &priority);
	store_release_snapshot(snapshot);
	if (!found)
		return false;
	if (slot)
	{
		(void) claim_cursor_open(slot, claim->queue->id, lane, priority, scan);
		scan->start_seq = Min(scan->start_seq, claim->min_own_seq);
		scan->contended &= claim->min_own_seq == PG_INT64_MAX;
	}
	else
	{
		memset(scan, 0, sizeof(*scan));
		scan->priority = priority;
		scan->start_seq = PG_INT64_MIN;
	}
	return true;
}

/*
 * Find the highest ticket sequence number, and store it in a new cursor. Concurrent claims need
 * this value to divide the lane into ranges.
 */
static void
init_cursor_max_seq(ClaimState *claim, const CursorScan *scan, Snapshot snapshot)
{
	StoreScan s;
	Ticket last = {.seq = PG_INT64_MIN};

	store_ready_scan(&s, claim->ready, snapshot, scan->queue_id, scan->lane, scan->priority,
					 PG_INT64_MIN, PG_INT64_MAX);
	if (store_scan_prev(&s))
		store_ticket_read(TABLE_READY, s.slot, &last);
	store_scan_end(&s);
	claim_cursor_set_max_seq(claim->queue->slot, scan, last.seq);
}

/*
 * Create a cursor for each priority that has tickets in this lane. This is needed after a restart,
 * because tickets survive it but cursors don't.
 */
static void
init_lane_cursors(ClaimState *claim, int lane)
{
	QueueSlot *slot = claim->queue->slot;
	Snapshot snapshot;
	CursorScan scan;
	int16 priority;
	int prev_priority = BEFORE_FIRST_PRIORITY;
	bool all_opened = true;

	uint32 lost;

	if (slot == NULL || claim_cursor_covers_lane(slot, lane, &lost))
		return;
	snapshot = store_get_snapshot();
	while (all_opened && store_ready_next_priority(claim->ready, snapshot, claim->queue->id, lane,
												   prev_priority, &priority))
	{
		CHECK_FOR_INTERRUPTS();
		all_opened = claim_cursor_open(slot, claim->queue->id, lane, priority, &scan);
		if (all_opened && !scan.max_seq_known)
			init_cursor_max_seq(claim, &scan, snapshot);
		prev_priority = priority;
	}
	store_release_snapshot(snapshot);
	if (all_opened)
		claim_cursor_mark_lane_covered(slot, claim->queue->id, lane, lost);
}

/* Has the scheduler, which must be running, had enough time to promote a ticket due at "due"? */
static inline bool
scheduler_is_late(TimestampTz due, TimestampTz now)
{
	return due <= now - SCHEDULER_GRACE_USECS;
}

/*
 * Check whether the claim must look for due tickets itself, because the scheduler is not running or
 * is late. A late scheduler is woken up. Sets *from to the due time at which to start scanning.
 *
 * Since we hold the mutex anyway, also update last_claim_at. If there is no scheduler to wake
 * waiting sessions, set queue->retry_at to the next due time.
 */
static bool
must_promote_due_tickets(ClaimState *claim, TimestampTz *from)
{
	QueueSlot *slot = claim->queue->slot;
	TimestampTz now = clock_now();
	TimestampTz due;

	*from = DT_NOBEGIN;
	if (slot == NULL)
		return true;
	SpinLockAcquire(&slot->mutex);
	due = slot->next_due_at;
	*from = Min(slot->delayed_cursor, slot->earliest_new_due_at);
	if (!claim->probe_only)
		slot->last_claim_at = now;
	SpinLockRelease(&slot->mutex);
	if (!claim->has_scheduler && queue_waiters_count(&slot->waiters) > 0)
		claim->queue->retry_at = due > now ? due : due_ticket_next_time(claim->queue, now);
	if (claim->has_scheduler ? !scheduler_is_late(due, now) : due > now)
		return false;
	if (claim->has_scheduler)
		shmem_wake_scheduler(claim->db);
	return true;
}

/* Check whether the queue has a delayed ticket that is due and not locked. Claims nothing. */
static bool
has_due_ticket(ClaimState *claim, TimestampTz from)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	bool found = false;
	/* Number of grouped jobs left to the scheduler; see due_ticket_promote_for_claim(). */
	int nskipped = 0;

	store_delayed_scan(&scan, delayed, snapshot, claim->queue->id, from, clock_now());
	while (!found && nskipped < PROMOTE_BATCH_SIZE && store_scan_next(&scan))
	{
		Ticket ticket;

		CHECK_FOR_INTERRUPTS();
		store_ticket_read(TABLE_DELAYED, scan.slot, &ticket);
		if (ticket.joins_group && claim->has_scheduler)
			nskipped++;
		else
			found = !store_slot_is_locked(scan.slot);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(delayed);
	return found;
}

/* Return true if this claim can no longer accept tickets from the lane. */
static bool
should_skip_lane(const ClaimState *claim, int lane)
{
	/* An executor claims either one group's jobs or ungrouped jobs, never a mix. */
	return (claim->single_lease && claim->nclaimed > 0 && lane_has_groups(lane)) ||
		   (claim->skipped_suspect && lane_has_suspects(lane));
}

/* Position each lane's scan at its most urgent priority. */
static void
begin_lane_scans(ClaimState *claim, CursorScan *scans, bool *has_tickets)
{
	bool claimable = !queue_drop_is_waiting(claim->queue);

	for (int lane = 0; lane < NUM_LANES; lane++)
		has_tickets[lane] = claimable && lane_matches_filter(claim->group_filter, lane) &&
							next_priority(claim, lane, BEFORE_FIRST_PRIORITY, &scans[lane]);
}

/*
 * Scan a lane's tickets at one priority, and advance the cursor past them. The cursor is left alone
 * if probe_only is set or we are in a test transaction.
 */
static void
scan_and_advance_cursor(ClaimState *claim, int lane, CursorScan *scan)
{
	bool advance_cursor = !claim->probe_only && claim->queue->slot && !xact_is_test;

	if (unlikely(claim->handlers))
	{
		scan_lane_for_handler(claim, lane, scan);
		return;
	}
	if (unlikely(scan->contended) && advance_cursor && scan_reserved_ranges(claim, lane, scan))
		return;
	scan_lane(claim, lane, scan);
	if (advance_cursor)
		claim_cursor_finish(claim->queue->slot, scan);
}

/*
 * Find the lane with the oldest ticket, regardless of priority, and set up its scan for that
 * ticket's priority. This implements priority aging. Ticket age is estimated from the cursor
 * positions. Returns the lane, or -1 if there are no tickets.
 */
static int
find_oldest_lane(ClaimState *claim, const JobqLane *order, CursorScan *scans, bool *has_tickets)
{
	int best = -1;
	CursorScan best_scan;

	for (int i = 0; i < NUM_LANES; i++)
	{
		int lane = order[i];
		CursorScan scan;
		bool more = has_tickets[lane];

		scan = scans[lane];
		while (more)
		{
			int64 start = scan.nopen > 0 ? scan.open_intervals[0].lo : scan.start_seq;

			CHECK_FOR_INTERRUPTS();
			/*
			 * Cursors that have never been used compare equal. Break ties in favor of the cursor
			 * that would normally be scanned later.
			 */
			if (best < 0 || start <= (best_scan.nopen > 0 ? best_scan.open_intervals[0].lo
														  : best_scan.start_seq))
			{
				best = lane;
				best_scan = scan;
			}
			more = next_priority(claim, lane, scan.priority, &scan);
		}
	}
	if (best >= 0)
		scans[best] = best_scan;
	return best;
}

/* Scan the lanes in priority order until the claim is full. */
static void
claim_ready_tickets(ClaimState *claim)
{
	QueueSlot *slot = claim->queue->slot;
	CursorScan scans[NUM_LANES];
	bool has_tickets[NUM_LANES];
	uint32 turn = slot ? pg_atomic_fetch_add_u32(&slot->lane_rotation_counter, 1) : 0;
	const JobqLane *order = lane_orders[turn % lengthof(lane_orders)];
	bool oldest_first = claim->queue->aging && turn % AGING_CLAIM_INTERVAL == 0 &&
						!claim->probe_only && claim->priority_bound == NULL;

	claim->parallel.priority_limit = PG_INT32_MAX;
	for (int lane = 0; lane < NUM_LANES; lane++)
		init_lane_cursors(claim, lane);
	begin_lane_scans(claim, scans, has_tickets);
	if (oldest_first)
	{
		int lane = find_oldest_lane(claim, order, scans, has_tickets);

		if (lane >= 0)
			scan_and_advance_cursor(claim, lane, &scans[lane]);
		begin_lane_scans(claim, scans, has_tickets);
	}
	while (claim->nclaimed < claim->max_jobs)
	{
		int best = -1;
		int16 priority;

		for (int i = 0; i < NUM_LANES; i++)
		{
			int lane = order[i];

			if (has_tickets[lane] && !should_skip_lane(claim, lane) &&
				(best < 0 || scans[lane].priority < scans[best].priority))
				best = lane;
		}
		/*
		 * If a parallel group had more jobs available, we may still be holding its ticket. Claim
		 * more jobs from such groups once no other tickets remain at their priority.
		 */
		if (claim->parallel.held_groups != NIL &&
			count_claimed_group_jobs(
				claim, parallel_claim_more_turns(&claim->parallel, &claim->group,
												 best < 0 ? PG_INT32_MAX : scans[best].priority,
												 claim->max_jobs - claim->nclaimed,
												 &claim->tickets[claim->nclaimed])))
			break;
		if (best < 0 || scans[best].priority > claim->parallel.priority_limit ||
			(claim->priority_bound && scans[best].priority >= *claim->priority_bound))
			break;
		priority = scans[best].priority;
		scan_and_advance_cursor(claim, best, &scans[best]);
		if (claim->nclaimed < claim->max_jobs && !should_skip_lane(claim, best))
			has_tickets[best] = next_priority(claim, best, priority, &scans[best]);
	}
	claim->queue->skipped_suspects = claim->skipped_suspect;
}

/* Return this backend's total number of shared buffer hits and reads. */
static inline int64
buffer_access_count(void)
{
	return pgBufferUsage.shared_blks_hit + pgBufferUsage.shared_blks_read;
}

/*
 * Claim up to request->max_jobs tickets into "tickets", which must be large enough, and return the
 * number claimed. Never waits for a locked ticket. The caller is responsible for checking the
 * queue's limits and whether it is paused.
 */
int
claim_tickets(const ClaimRequest *request, Ticket *tickets)
{
	ClaimState claim;
	TimestampTz from;
	SuspectQuota quota = {.db = request->db, .worker = request->worker};
	int64 buffers_before = buffer_access_count();

	memset(&claim, 0, sizeof(claim));
	claim.db = request->db;
	claim.queue = request->queue;
	claim.has_scheduler = scheduler_running(request->db);
	claim.min_own_seq = xact_is_test ? PG_INT64_MIN : PG_INT64_MAX;
	claim.max_jobs = request->max_jobs;
	claim.group_filter = request->group_filter;
	claim.priority_bound = request->priority_bound;
	if (likely(request->executor_key == 0))
		claim.suspect_quota = &quota;
	else
	{
		claim.single_lease = true;
		claim.handlers = handler_filter_create(claim.queue);
	}
	claim.tickets = tickets;
	claim.budget = request->budget;
	claim.group.queue = claim.queue;
	claim.group.group_batch = request->group_batch;
	claim.group.suspect_quota = claim.suspect_quota;
	claim.group.budget = claim.budget;
	claim.group.handlers = request->handlers;
	if (must_promote_due_tickets(&claim, &from))
		due_ticket_promote_for_claim(claim.db, claim.queue, Max(claim.max_jobs, PROMOTE_BATCH_SIZE),
									 from, request->maintain_groups, &claim.min_own_seq);
	if (!claim.has_scheduler)
		(void) expired_lease_reclaim_for_queue(claim.db, claim.queue, RECLAIM_BATCH_SIZE,
											   request->maintain_groups, &claim.min_own_seq);
	claim.ready = store_open(TABLE_READY);
	claim_ready_tickets(&claim);
	if (claim.parallel.held_groups != NIL)
		parallel_claim_end(&claim.parallel, claim.queue, claim.ready);
	if (claim.group_deferred && request->group_deferred)
		*request->group_deferred = true;
	suspect_quota_end(&quota);
	claim_budget_end(claim.budget);
	group_lease_close_tables(&claim.group.tables);
	store_close(claim.ready);
	if (claim.queue->slot)
	{
		pg_atomic_fetch_add_u64(&claim.queue->slot->nclaims, 1);
		pg_atomic_fetch_add_u64(&claim.queue->slot->claim_buffer_reads,
								buffer_access_count() - buffers_before);
	}
	return claim.nclaimed;
}

/*
 * Return true if shared memory shows that a claim with this group filter would find nothing to do.
 * In that case, leave the queue as that claim (or probe) would have, so the caller can skip it.
 *
 * A claim opens tables and reserves capacity even if it finds nothing, which adds up for a worker
 * with hundreds of empty queues. This check is much cheaper, and cannot fail.
 */
bool
claim_skip_if_empty(DbSlot *db, QueueInfo *queue, GroupFilter group_filter, bool probe_only)
{
	QueueSlot *slot = queue->slot;
	bool has_scheduler = scheduler_running(db);
	bool has_work;
	TimestampTz now;
	TimestampTz due;

	if (slot == NULL || xact_is_test || !claim_cursor_all_exhausted(slot, queue->id, group_filter))
		return false;
	now = clock_now();
	SpinLockAcquire(&slot->mutex);
	due = slot->next_due_at;
	/* Without a scheduler, a claim must promote due tickets and reclaim expired leases itself. */
	has_work = has_scheduler ? scheduler_is_late(due, now)
							 : due <= now || !slot->counts_exact || slot->counts[COUNT_ACTIVE] > 0;
	if (!probe_only)
		slot->last_claim_at = now;
	SpinLockRelease(&slot->mutex);
	if (has_work)
		return false;
	if (!probe_only)
		pg_atomic_fetch_add_u64(&slot->nclaims, 1);
	queue->retry_at = has_scheduler ? DT_NOEND : due;
	queue->skipped_suspects = false;
	queue->limit_has_reservations = false;
	return true;
}

/*
 * Record that a worker asked for jobs while the queue was paused or throttled. Without this, when
 * the queue resumed, problems() would wrongly report that it has no workers.
 */
void
claim_record_throttled(QueueInfo *queue)
{
	TimestampTz now = clock_now();

	/* The worker is now held up by the queue's pause or limit, not by its suspect quota. */
	queue->skipped_suspects = false;
	if (queue->slot == NULL)
		return;
	SpinLockAcquire(&queue->slot->mutex);
	queue->slot->last_claim_at = now;
	SpinLockRelease(&queue->slot->mutex);
}

/*
 * Would a dequeue with this group filter be likely to find a job now? This claims nothing, never
 * waits for locks, and ignores the queue's limits and paused state. If include_suspects is true,
 * assume that the worker can accept suspects.
 */
bool
claim_would_find_job(DbSlot *db, QueueInfo *queue, GroupFilter group_filter, bool include_suspects)
{
	SuspectQuota empty_quota = {.initialized = true};
	ClaimState claim;
	Ticket ticket;
	TimestampTz from;

	memset(&claim, 0, sizeof(claim));
	claim.db = db;
	claim.queue = queue;
	claim.has_scheduler = scheduler_running(db);
	claim.group_filter = group_filter;
	claim.probe_only = true;
	claim.suspect_quota = include_suspects ? NULL : &empty_quota;
	claim.min_own_seq = PG_INT64_MAX;
	claim.max_jobs = 1;
	claim.tickets = &ticket;
	if (must_promote_due_tickets(&claim, &from) && has_due_ticket(&claim, from))
		return true;
	claim.ready = store_open(TABLE_READY);
	claim_ready_tickets(&claim);
	group_lease_close_tables(&claim.group.tables);
	store_close(claim.ready);
	return claim.nclaimed > 0;
}
