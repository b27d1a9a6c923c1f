/*-------------------------------------------------------------------------
 *
 * claim.c
 *		Takes tickets of a queue for a dequeue.
 *
 * A claim scans the index of ready tickets from the claim cursor on. It deletes the tickets that it
 * finds, and skips those that another transaction has locked. The transaction that deletes a ticket
 * owns the job. As neither the planner nor statistics are involved, the cost of a claim does not
 * change with them.
 *
 * Tickets with the lowest priority number come first. Those of the same priority are in lanes.
 * The two lanes of suspects come first, as far as the worker has room for them. The other four take
 * turns, so that none of them waits forever. Within a lane, the order is that of the sequence
 * numbers. For the ticket of a group, the claim takes the next jobs from the backlog of that group.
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
#include "jobs/groups/group_lease.h"
#include "jobs/groups/parallel_claim.h"
#include "shmem/claim_cursor.h"
#include "store/store.h"
#include "transaction/queue_drop.h"
#include "transaction/xact.h"

/*
 * The order in which lanes of the same priority are scanned, for 16 consecutive claims. The suspect
 * lanes always come first. Of the others, requeued jobs lead in most claims, and groups with a long
 * backlog lead once and otherwise come last.
 */
static const JobqLane lane_turns[][NUM_LANES] = {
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

/* The first scan of a small claim covers this many more tickets, as some may be taken already. */
#define FIRST_LOOK_SPARE 16

/* If the scheduler does not make due tickets ready, a claim does it for at least this many. */
#define DUE_TICKETS 64

/* If no scheduler runs, a claim ends up to this many expired leases. */
#define EXPIRED_LEASES 16

/* In a queue with aging, one of this many claims begins with the oldest ticket of any priority. */
#define AGED_TURNS 8

#define BEFORE_ALL (PG_INT16_MIN - 1)

/* A running claim. A probe only checks whether there is a ticket, and takes nothing. */
typedef struct Claim
{
	DbSlot *db;
	QueueInfo *queue;
	StoreTable *ready;
	bool probe;
	bool scheduler; /* a scheduler is running */
	int64 own_from; /* of its own tickets, the transaction may take those from this number on */
	int max;
	int n;
	Ticket *tickets;
	ClaimBudget *budget;
	GroupChoice groups;
	const int16 *below;
	bool one_lease; /* take the jobs of one group, or only jobs without a group */
	GroupClaim group;
	ParallelClaim parallel;
	bool held_back;    /* a group got no job, and its ticket is locked */
	SuspectRoom *room; /* NULL: suspects are taken like other jobs */
	bool no_room;      /* the claim has met a suspect that it may not take */
} Claim;

static bool
scheduler_running(DbSlot *db)
{
	return db->scheduler_latch != NULL;
}

/*
 * Returns true if claims of this job were rolled back so often that the scheduler must first count
 * a crash. If no scheduler runs, the claim takes the job anyway.
 */
static bool
rolled_back_too_often(Claim *claim, const Ticket *ticket)
{
	if (!claim->scheduler)
		return false;
	if (ticket->group_id > 0)
		return group_lease_rolled_back_too_often(&claim->group.tables, ticket);
	return shmem_rollback_count(MyDatabaseId, ticket->job_id) >= ROLLBACK_LIMIT;
}

/*
 * Returns true if the worker has room for the job of a ticket in a lane of suspects. Sets
 * ticket->crashes if the job is a suspect. It can be none if it is the new first job of a group.
 */
static bool
has_room(Claim *claim, Snapshot snapshot, Ticket *ticket)
{
	GroupLeaseTables *t = &claim->group.tables;
	int crashes = ticket->group_id > 0
					  ? group_lease_next_crashes(t, snapshot, ticket)
					  : store_job_crashes(store_open_once(&t->job, TABLE_JOB), snapshot,
										  ticket->job_id, &ticket->job_tid);

	if (crashes < JOBQ_SUSPECT_CRASHES)
		return true;
	ticket->crashes = crashes;
	return suspect_fits(claim->room, crashes);
}

/* Counts n jobs that were taken from groups. Returns true if the claim has all that it needs. */
static bool
count_group_jobs(Claim *claim, int n)
{
	Assert(claim->n + n <= claim->max);

	claim->n += n;
	if ((claim->one_lease && claim->n > 0) || claim_budget_spent(claim->budget))
		claim->max = claim->n;
	return claim->n == claim->max;
}

/*
 * Takes the jobs of one turn of a group. They overwrite its ticket, which the claim has deleted.
 * Returns true if the claim has all that it needs.
 */
static bool
take_group(Claim *claim, Ticket *ticket)
{
	int capacity = claim->max - claim->n;
	int n;

	if (!queue_is_parallel(claim->queue))
		n = group_lease_take(&claim->group, ticket, capacity, ticket);
	else
		n = parallel_claim_first_turn(
			&claim->parallel, &claim->group, ticket,
			claim->one_lease ? Min(capacity, claim->group.group_batch) : capacity, ticket);
	claim->held_back |= n == 0;
	return count_group_jobs(claim, n);
}

/*
 * Takes the ticket in the slot, unless another transaction has locked or deleted it. For a group's
 * ticket, takes jobs from the backlog. Sets *passed to the last sequence number that the cursor may
 * pass. Returns true if the scan of the lane must end: the claim has all the tickets that it needs,
 * the ticket is that of a suspect for which the worker has no room, or settings have changed.
 */
static bool
take(Claim *claim, Snapshot snapshot, TupleTableSlot *slot, int64 *passed)
{
	Ticket *ticket = &claim->tickets[claim->n];

	Assert(claim->n < claim->max);

	CHECK_FOR_INTERRUPTS();
	store_ticket_read(TABLE_READY, slot, ticket);
	*passed = ticket->seq;
	if (ticket->mine && ticket->seq < claim->own_from)
		return false;
	if (rolled_back_too_often(claim, ticket))
		return false;
	if (unlikely(lane_has_suspects(ticket->lane)) && claim->room &&
		!has_room(claim, snapshot, ticket))
	{
		*passed = ticket->seq - 1;
		claim->no_room = true;
		return true;
	}
	if (claim->probe)
	{
		if (store_slot_is_locked(slot))
			return false;
	}
	else if (unlikely(claim->queue->stale))
	{
		*passed = ticket->seq - 1;
		claim->max = claim->n;
		return true;
	}
	else
	{
		xact_reserve();
		if (store_delete(claim->ready, &ticket->tid, false) != TM_Ok)
			return false;
		DEBUG_POINT("claim-took");
		xact_took_ready(claim->queue, ticket->lane, ticket->priority, ticket->seq);
		if (ticket->group_id > 0)
			return take_group(claim, ticket);
		if (ticket->crashes > 0)
			suspect_taken(claim->room, ticket->crashes);
		xact_count(claim->queue, COUNT_READY, -1);
		if (claim->budget)
			claim_budget_add(claim->budget, claim->queue, snapshot, ticket);
		if (claim_budget_spent(claim->budget))
			claim->max = claim->n + 1;
	}
	claim->n++;
	return claim->n == claim->max;
}

/*
 * Returns the sequence number where the first scan from the cursor on ends.
 *
 * A btree scan reads all matching entries of a leaf page before it returns the first one, which is
 * most of the cost of a small claim. So the range should contain about as many tickets as the claim
 * needs. The estimate uses how many sequence numbers the last claim passed for each job.
 */
static int64
first_look(const Claim *claim, const CursorScan *scan)
{
	int64 width;

	if (scan->start == PG_INT64_MIN || scan->span == 0)
		return PG_INT64_MAX;
	width = saturating_mul(scan->span, 2 * (claim->max - claim->n) + FIRST_LOOK_SPARE);
	return width > PG_INT64_MAX - scan->start ? PG_INT64_MAX : scan->start + width;
}

/*
 * Takes the tickets of a lane and priority with sequence numbers from lo to hi. Returns true if
 * take() has ended the scan. Sets *passed as take() does, unless there is no ticket.
 */
static bool
scan_range(Claim *claim, int lane, int priority, Snapshot snapshot, int64 lo, int64 hi,
		   int64 *passed)
{
	StoreScan s;
	bool stop = false;

	if (!claim->probe)
		(void) queue_is_stale(claim->queue, snapshot);
	store_ready_scan(&s, claim->ready, snapshot, claim->queue->id, lane, priority, lo, hi);
	while (!stop && store_scan_next(&s))
		stop = take(claim, snapshot, s.slot, passed);
	store_scan_end(&s);
	return stop;
}

/* Scans the tickets after the cursor, from lo to hi. Returns true if take() has ended it. */
static bool
scan_tail(Claim *claim, int lane, CursorScan *scan, Snapshot snapshot, int64 lo, int64 hi)
{
	int before = claim->n;
	bool stop = scan_range(claim, lane, scan->priority, snapshot, lo, hi, &scan->tail_last);

	scan->tail_taken += claim->n - before;
	return stop;
}

/* Scans the open intervals, then the tickets after the cursor. Records in scan how far it came. */
static void
scan_lane(Claim *claim, int lane, CursorScan *scan)
{
	Snapshot snapshot = store_snapshot();
	bool stop = false;

	for (int i = 0; i < scan->nopen && !stop; i++)
	{
		CursorInterval *part = &scan->open[i];

		stop =
			scan_range(claim, lane, scan->priority, snapshot, part->lo, part->hi, &scan->part_last);
		if (!stop)
		{
			scan->nscanned++;
			scan->part_last = PG_INT64_MIN;
		}
	}
	if (!stop)
	{
		int64 hi = first_look(claim, scan);

		stop = scan_tail(claim, lane, scan, snapshot, scan->start, hi);
		if (!stop && hi != PG_INT64_MAX)
			stop = scan_tail(claim, lane, scan, snapshot, hi + 1, PG_INT64_MAX);
		scan->tail_end = !stop;
	}
	store_snapshot_done(snapshot);
}

static void
release_range(int code, Datum arg)
{
	claim_cursor_release((CursorRange *) DatumGetPointer(arg));
}

/* Scans a reserved range, and releases it. Returns true if take() has ended the scan. */
static bool
scan_reserved_range(Claim *claim, int lane, CursorRange *range)
{
	bool stop;

	PG_ENSURE_ERROR_CLEANUP(release_range, PointerGetDatum(range));
	{
		Snapshot snapshot;
		int before = claim->n;
		int64 passed;

		DEBUG_POINT("claim-reserved");
		snapshot = store_snapshot();
		stop = scan_range(claim, lane, range->scan->priority, snapshot, range->interval.lo,
						  range->interval.hi, &passed);
		store_snapshot_done(snapshot);
		range->passed = stop ? passed : range->interval.hi;
		range->taken = claim->n - before;
	}
	PG_END_ENSURE_ERROR_CLEANUP(release_range, PointerGetDatum(range));
	claim_cursor_release(range);
	return stop;
}

/*
 * Takes tickets from ranges that no other claim scans. Returns true if take() has ended a scan, and
 * false if there is no such range left.
 */
static bool
scan_reserved_ranges(Claim *claim, int lane, CursorScan *scan)
{
	CursorRange range = {.slot = claim->queue->slot, .scan = scan};
	int64 factor = 1;

	Assert(!claim->probe);

	while (claim_cursor_reserve(&range, saturating_mul(claim->max - claim->n, factor)))
	{
		if (scan_reserved_range(claim, lane, &range))
			return true;
		CHECK_FOR_INTERRUPTS();
		/* The numbers of a lane can have long gaps, which growing ranges cross in a few steps. */
		factor = range.taken > 0 ? 1 : saturating_mul(factor, 4);
	}
	return false;
}

/*
 * Finds the lane's next priority above the given one, and copies its cursor into scan. Returns
 * false if there is none. Searches the index if the lane may have priorities without a cursor.
 */
static bool
next_priority(Claim *claim, int lane, int above, CursorScan *scan)
{
	QueueSlot *slot = claim->queue->slot;
	Snapshot snapshot;
	int16 priority;
	bool found;

	uint32 lost;

	/* Only the index has tickets that this transaction has just made and not announced yet. */
	if (slot && claim->own_from == PG_INT64_MAX && claim_cursor_lane_known(slot, lane, &lost))
		return claim_cursor_first(slot, claim->queue->id, lane, above, scan);
	snapshot = store_snapshot();
	found =
		store_ready_next_priority(claim->ready, snapshot, claim->queue->id, lane, above, &priority);
	store_snapshot_done(snapshot);
	if (!found)
		return false;
	if (slot)
	{
		(void) claim_cursor_open(slot, claim->queue->id, lane, priority, scan);
		scan->start = Min(scan->start, claim->own_from);
		scan->contended &= claim->own_from == PG_INT64_MAX;
	}
	else
	{
		memset(scan, 0, sizeof(*scan));
		scan->priority = priority;
		scan->start = PG_INT64_MIN;
	}
	return true;
}

/* Tells a new cursor how far its tickets reach, so that claims can reserve ranges of them. */
static void
learn_reach(Claim *claim, const CursorScan *scan, Snapshot snapshot)
{
	StoreScan s;
	Ticket last = {.seq = PG_INT64_MIN};

	store_ready_scan(&s, claim->ready, snapshot, scan->queue_id, scan->lane, scan->priority,
					 PG_INT64_MIN, PG_INT64_MAX);
	if (store_scan_back(&s))
		store_ticket_read(TABLE_READY, s.slot, &last);
	store_scan_end(&s);
	claim_cursor_set_reach(claim->queue->slot, scan, last.seq);
}

/*
 * Makes a cursor for each priority that the lane has in the index. After a restart, the cursors of
 * older tickets are missing.
 */
static void
learn_lane(Claim *claim, int lane)
{
	QueueSlot *slot = claim->queue->slot;
	Snapshot snapshot;
	CursorScan scan;
	int16 priority;
	int above = BEFORE_ALL;
	bool all = true;

	uint32 lost;

	if (slot == NULL || claim_cursor_lane_known(slot, lane, &lost))
		return;
	snapshot = store_snapshot();
	while (all && store_ready_next_priority(claim->ready, snapshot, claim->queue->id, lane, above,
											&priority))
	{
		CHECK_FOR_INTERRUPTS();
		all = claim_cursor_open(slot, claim->queue->id, lane, priority, &scan);
		if (all && !scan.reach_known)
			learn_reach(claim, &scan, snapshot);
		above = priority;
	}
	store_snapshot_done(snapshot);
	if (all)
		claim_cursor_lane_learnt(slot, claim->queue->id, lane, lost);
}

/*
 * Returns true if the claim must look for due tickets itself, because no scheduler runs or the
 * scheduler is late. Wakes a late scheduler. Sets *from to the time where the search begins. Also
 * notes the time of the claim, as it holds the mutex anyway. Without a scheduler to wake them,
 * waiting sessions need the next due time, so this also sets queue->retry_at.
 */
static bool
due_left(Claim *claim, TimestampTz *from)
{
	QueueSlot *slot = claim->queue->slot;
	TimestampTz now = clock_now();
	TimestampTz due;

	*from = DT_NOBEGIN;
	if (slot == NULL)
		return true;
	SpinLockAcquire(&slot->mutex);
	due = slot->next_due;
	*from = Min(slot->delayed_cursor, slot->delayed_low);
	if (!claim->probe)
		slot->last_claim = now;
	SpinLockRelease(&slot->mutex);
	if (!claim->scheduler && queue_waits_count(&slot->waits) > 0)
		claim->queue->retry_at = due > now ? due : due_ticket_next(claim->queue, now);
	if (due > now ||
		(claim->scheduler && !TIMESTAMP_IS_NOBEGIN(due) && due > now - SCHEDULER_GRACE))
		return false;
	if (claim->scheduler)
		shmem_wake_scheduler(claim->db);
	return true;
}

/* For a probe: returns true if the queue has a due ticket that no other transaction has locked. */
static bool
probe_due(Claim *claim, TimestampTz from)
{
	StoreTable *delayed = store_open(TABLE_DELAYED);
	Snapshot snapshot = store_snapshot();
	StoreScan s;
	bool found = false;
	int left = 0; /* to the scheduler, as by due_ticket_make_some_ready() */

	store_delayed_scan(&s, delayed, snapshot, claim->queue->id, from, clock_now());
	while (!found && left < DUE_TICKETS && store_scan_next(&s))
	{
		Ticket ticket;

		CHECK_FOR_INTERRUPTS();
		store_ticket_read(TABLE_DELAYED, s.slot, &ticket);
		if (ticket.joins && claim->scheduler)
			left++;
		else
			found = !store_slot_is_locked(s.slot);
	}
	store_scan_end(&s);
	store_snapshot_done(snapshot);
	store_close(delayed);
	return found;
}

/* Returns true if what the claim has met so far keeps it from taking tickets of a lane. */
static bool
lane_is_closed(const Claim *claim, int lane)
{
	/* An executor takes jobs of one group, or only jobs without a group. */
	return (claim->one_lease && claim->n > 0 && lane_has_groups(lane)) ||
		   (claim->no_room && lane_has_suspects(lane));
}

/* Finds the first priority of each lane. */
static void
open_lanes(Claim *claim, CursorScan *scans, bool *have)
{
	bool open = !queue_drop_waits(claim->queue);

	for (int lane = 0; lane < NUM_LANES; lane++)
		have[lane] = open && lane_is_chosen(claim->groups, lane) &&
					 next_priority(claim, lane, BEFORE_ALL, &scans[lane]);
}

/* Scans one priority of a lane. Moves its cursor, unless the claim is a probe or part of a test. */
static void
scan_and_note(Claim *claim, int lane, CursorScan *scan)
{
	bool moves = !claim->probe && claim->queue->slot && !xact_is_test;

	if (unlikely(scan->contended) && moves && scan_reserved_ranges(claim, lane, scan))
		return;
	scan_lane(claim, lane, scan);
	if (moves)
		claim_cursor_finish(claim->queue->slot, scan);
}

/*
 * For a queue with aging: returns the lane with the oldest ticket of any priority, as far as the
 * cursors show it, and sets its scan to that priority. Returns -1 if there is no ticket.
 */
static int
oldest(Claim *claim, const JobqLane *order, CursorScan *scans, bool *have)
{
	int best = -1;
	CursorScan found;

	for (int i = 0; i < NUM_LANES; i++)
	{
		int lane = order[i];
		CursorScan scan;
		bool more = have[lane];

		scan = scans[lane];
		while (more)
		{
			int64 start = scan.nopen > 0 ? scan.open[0].lo : scan.start;

			CHECK_FOR_INTERRUPTS();
			/*
			 * Two cursors that no claim has used yet are equal. Then the one that usually comes
			 * later wins.
			 */
			if (best < 0 || start <= (found.nopen > 0 ? found.open[0].lo : found.start))
			{
				best = lane;
				found = scan;
			}
			more = next_priority(claim, lane, scan.priority, &scan);
		}
	}
	if (best >= 0)
		scans[best] = found;
	return best;
}

/* Scans the lanes in the order of their priorities, until the claim is full. */
static void
take_ready(Claim *claim)
{
	QueueSlot *slot = claim->queue->slot;
	CursorScan scans[NUM_LANES];
	bool have[NUM_LANES];
	uint32 turn = slot ? pg_atomic_fetch_add_u32(&slot->lane_turn, 1) : 0;
	const JobqLane *order = lane_turns[turn % lengthof(lane_turns)];
	bool aged =
		claim->queue->aging && turn % AGED_TURNS == 0 && !claim->probe && claim->below == NULL;

	claim->parallel.last_priority = PG_INT32_MAX;
	for (int lane = 0; lane < NUM_LANES; lane++)
		learn_lane(claim, lane);
	open_lanes(claim, scans, have);
	if (aged)
	{
		int lane = oldest(claim, order, scans, have);

		if (lane >= 0)
			scan_and_note(claim, lane, &scans[lane]);
		open_lanes(claim, scans, have);
	}
	while (claim->n < claim->max)
	{
		int best = -1;
		int16 priority;

		for (int i = 0; i < NUM_LANES; i++)
		{
			int lane = order[i];

			if (have[lane] && !lane_is_closed(claim, lane) &&
				(best < 0 || scans[lane].priority < scans[best].priority))
				best = lane;
		}
		/* No ticket of their priority is left, so the parallel groups can have more turns. */
		if (claim->parallel.groups != NIL &&
			count_group_jobs(
				claim, parallel_claim_more_turns(&claim->parallel, &claim->group,
												 best < 0 ? PG_INT32_MAX : scans[best].priority,
												 claim->max - claim->n, &claim->tickets[claim->n])))
			break;
		if (best < 0 || scans[best].priority > claim->parallel.last_priority ||
			(claim->below && scans[best].priority >= *claim->below))
			break;
		priority = scans[best].priority;
		scan_and_note(claim, best, &scans[best]);
		if (claim->n < claim->max && !lane_is_closed(claim, best))
			have[best] = next_priority(claim, best, priority, &scans[best]);
	}
	claim->queue->suspects_left = claim->no_room;
}

/* Returns how many pages this process has read so far, from the cache or from disk. */
static inline int64
pages_seen(void)
{
	return pgBufferUsage.shared_blks_hit + pgBufferUsage.shared_blks_read;
}

/*
 * Takes up to request->max_jobs tickets and returns their number. The array tickets must be able to
 * hold that many. Never waits for a locked ticket. Does not check the limits of the queue, nor
 * whether it is paused.
 */
int
claim_tickets(const ClaimRequest *request, Ticket *tickets)
{
	Claim claim;
	TimestampTz from;
	SuspectRoom room = {.db = request->db, .worker = request->worker};
	int64 before = pages_seen();

	memset(&claim, 0, sizeof(claim));
	claim.db = request->db;
	claim.queue = request->queue;
	claim.scheduler = scheduler_running(request->db);
	claim.own_from = xact_is_test ? PG_INT64_MIN : PG_INT64_MAX;
	claim.max = request->max_jobs;
	claim.groups = request->groups;
	claim.below = request->below;
	claim.one_lease = request->executor != 0;
	claim.room = request->executor ? NULL : &room;
	claim.tickets = tickets;
	claim.budget = request->budget;
	claim.group.queue = claim.queue;
	claim.group.group_batch = request->group_batch;
	claim.group.room = claim.room;
	claim.group.budget = claim.budget;
	if (due_left(&claim, &from))
		due_ticket_make_some_ready(claim.db, claim.queue, Max(claim.max, DUE_TICKETS), from,
								   request->with_groups, &claim.own_from);
	if (!claim.scheduler)
		(void) expired_lease_end_some(claim.db, claim.queue, EXPIRED_LEASES, request->with_groups,
									  &claim.own_from);
	claim.ready = store_open(TABLE_READY);
	take_ready(&claim);
	if (claim.parallel.groups != NIL)
		parallel_claim_end(&claim.parallel, claim.queue, claim.ready);
	if (claim.held_back && request->held_back)
		*request->held_back = true;
	suspect_room_end(&room);
	claim_budget_end(claim.budget);
	group_lease_close(&claim.group.tables);
	store_close(claim.ready);
	if (claim.queue->slot)
	{
		pg_atomic_fetch_add_u64(&claim.queue->slot->claims, 1);
		pg_atomic_fetch_add_u64(&claim.queue->slot->claim_buffers, pages_seen() - before);
	}
	return claim.n;
}

/*
 * Notes that a worker has asked for jobs, although a pause or a limit allows it none. Otherwise
 * problems() would report a queue without workers when the pause or the limit ends.
 */
void
claim_refused(QueueInfo *queue)
{
	TimestampTz now = clock_now();

	queue->suspects_left = false; /* the session now waits for the same thing as all others */
	if (queue->slot == NULL)
		return;
	SpinLockAcquire(&queue->slot->mutex);
	queue->slot->last_claim = now;
	SpinLockRelease(&queue->slot->mutex);
}

/*
 * Returns true if a dequeue with this choice would probably find a job now. Takes nothing, and does
 * not wait for locks. Does not check the limits of the queue, nor whether it is paused. suspects
 * says whether the worker is assumed to have room for suspects.
 */
bool
claim_possible(DbSlot *db, QueueInfo *queue, GroupChoice groups, bool suspects)
{
	SuspectRoom no_room = {.counted = true};
	Claim claim;
	Ticket ticket;
	TimestampTz from;

	memset(&claim, 0, sizeof(claim));
	claim.db = db;
	claim.queue = queue;
	claim.scheduler = scheduler_running(db);
	claim.groups = groups;
	claim.probe = true;
	claim.room = suspects ? NULL : &no_room;
	claim.own_from = PG_INT64_MAX;
	claim.max = 1;
	claim.tickets = &ticket;
	if (due_left(&claim, &from) && probe_due(&claim, from))
		return true;
	claim.ready = store_open(TABLE_READY);
	take_ready(&claim);
	group_lease_close(&claim.group.tables);
	store_close(claim.ready);
	return claim.n > 0;
}
