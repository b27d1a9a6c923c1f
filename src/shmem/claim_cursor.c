/*-------------------------------------------------------------------------
 *
 * claim_cursor.c
 *		Claim cursors, which track where to start scanning each lane and priority of a queue.
 *
 * Every claimed ticket leaves behind a dead index entry, which vacuum cannot remove while an old
 * snapshot exists. To avoid rereading those entries, a claim starts its scan past the tickets that
 * earlier claims have seen.
 *
 * However, a ticket can become visible behind the cursor, if an enqueue commits late or a claim
 * rolls back. At transaction end, the backend therefore publishes the tickets' sequence numbers.
 * Any that are behind the cursor form an "open interval", which the next claim scans first.
 *
 * Concurrent claims would all compete for the same tickets, so once we detect contention, each
 * claim reserves a range of sequence numbers before scanning. A reserved range is just an open
 * interval that other claims scan last. The reservation is only a hint and can never hide a ticket.
 *
 * See README.md in this directory for the protocol and the races that it prevents.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/int.h"
#include "miscadmin.h"

#include "base/clock.h"
#include "shmem/claim_cursor.h"

/*
 * Return the index of the cursor for the given lane and priority, or -1 if there is none. The
 * caller must hold cursor_lock.
 */
static int32
find_cursor(QueueSlot *slot, int lane, int priority)
{
	int32 index = slot->lane_head[lane];

	Assert(LWLockHeldByMe(&slot->cursor_lock));

	while (index >= 0 && jobq_cursors[index].priority < priority)
		index = jobq_cursors[index].next;
	return index >= 0 && jobq_cursors[index].priority == priority ? index : -1;
}

/*
 * Return the shared cursor that scan was copied from, or NULL if the queue has since been dropped.
 * The caller must hold cursor_lock.
 */
static ClaimCursor *
find_copied_cursor(QueueSlot *slot, const CursorScan *scan)
{
	int32 index;

	Assert(LWLockHeldByMe(&slot->cursor_lock));

	if (slot->queue_id != scan->queue_id || slot->db_oid != MyDatabaseId)
		return NULL;
	index = find_cursor(slot, scan->lane, scan->priority);
	return index >= 0 && scan->cursor == &jobq_cursors[index] ? scan->cursor : NULL;
}

/*
 * Create a cursor for the given lane and priority, and return its index. The caller must hold
 * cursor_lock exclusively, and the cursor must not exist yet.
 *
 * A new cursor starts at the very beginning, since the lane may contain tickets from before a
 * restart. Returns -1 if the queue has used up its share of cursors, in which case claims fall back
 * to searching the index for the lane's priorities.
 */
static int32
make_cursor(QueueSlot *slot, int lane, int priority)
{
	int32 index = shmem_cursor_alloc(slot);
	int32 *link = &slot->lane_head[lane];

	Assert(LWLockHeldByMeInMode(&slot->cursor_lock, LW_EXCLUSIVE));
	Assert(find_cursor(slot, lane, priority) < 0);

	if (index < 0)
	{
		slot->lane_covered[lane] = false;
		slot->lane_inval_count[lane]++;
		return -1;
	}
	while (*link >= 0 && jobq_cursors[*link].priority < priority)
		link = &jobq_cursors[*link].next;
	jobq_cursors[index].priority = priority;
	jobq_cursors[index].next = *link;
	*link = index;
	return index;
}

static void
remove_open_interval(ClaimCursor *cursor, CursorInterval *interval)
{
	Assert(interval >= cursor->open_intervals && interval < cursor->open_intervals + cursor->nopen);

	cursor->nopen--;
	memmove(interval, interval + 1,
			(cursor->open_intervals + cursor->nopen - interval) * sizeof(*interval));
}

/*
 * Free up an entry in open_intervals by merging the two closest intervals. Claims will then also
 * scan the gap between them, which is harmless.
 */
static void
merge_open_intervals(ClaimCursor *cursor)
{
	CursorInterval *best = cursor->open_intervals;

	Assert(cursor->nopen == CURSOR_MAX_OPEN_INTERVALS);

	for (CursorInterval *s = cursor->open_intervals; s + 1 < cursor->open_intervals + cursor->nopen;
		 s++)
		if (s[1].lo - s[0].hi < best[1].lo - best[0].hi)
			best = s;
	/* The array may be out of order, because a partial scan raises an interval's lower bound. */
	best[0] = (CursorInterval) {.lo = Min(best[0].lo, best[1].lo),
								.hi = Max(best[0].hi, best[1].hi),
								.id = cursor->next_interval_id++};
	remove_open_interval(cursor, &best[1]);
}

/* Add lo..hi as an open interval and return it, or return NULL if the range is empty. */
static CursorInterval *
add_open_interval(ClaimCursor *cursor, int64 lo, int64 hi)
{
	CursorInterval *s = cursor->open_intervals;
	int at = 0;

	if (lo > hi)
		return NULL;
	if (cursor->nopen == CURSOR_MAX_OPEN_INTERVALS)
		merge_open_intervals(cursor);
	while (at < cursor->nopen && s[at].lo <= lo)
		at++;
	memmove(&s[at + 1], &s[at], (cursor->nopen - at) * sizeof(*s));
	s[at] = (CursorInterval) {.lo = lo, .hi = hi, .id = cursor->next_interval_id++};
	cursor->nopen++;
	return &s[at];
}

/*
 * Let future claims know that tickets with sequence numbers lo..hi are available. The commit or
 * abort that made them available must already be visible to other backends. Cannot fail.
 */
void
claim_cursor_publish(QueueSlot *slot, int lane, int priority, int64 lo, int64 hi)
{
	int32 index;

	LWLockAcquire(&slot->cursor_lock, LW_EXCLUSIVE);
	index = find_cursor(slot, lane, priority);
	if (index < 0)
		index = make_cursor(slot, lane, priority);
	if (index >= 0)
	{
		ClaimCursor *cursor = &jobq_cursors[index];

		cursor->generation++;
		cursor->publish_log[cursor->generation % CURSOR_LOG_SIZE].lo = lo;
		cursor->publish_log[cursor->generation % CURSOR_LOG_SIZE].hi = hi;
		cursor->max_seq = Max(cursor->max_seq, hi);
		if (lo < cursor->start_seq)
			add_open_interval(cursor, lo, Min(hi, cursor->start_seq - 1));
	}
	LWLockRelease(&slot->cursor_lock);
}

/* Initialize a claim's private copy of a cursor. The caller must hold cursor_lock. */
static void
copy_cursor(QueueSlot *slot, int lane, ClaimCursor *cursor, CursorScan *scan)
{
	Assert(LWLockHeldByMe(&slot->cursor_lock));

	scan->cursor = cursor;
	scan->queue_id = slot->queue_id;
	scan->lane = lane;
	scan->priority = cursor->priority;
	scan->start_seq = cursor->start_seq;
	scan->seqs_per_job = cursor->seqs_per_job;
	scan->generation = cursor->generation;
	scan->nscans = cursor->nscans;
	scan->contended = cursor->contended;
	scan->max_seq_known = cursor->max_seq_known;
	scan->nopen = cursor->nopen;
	memcpy(scan->open_intervals, cursor->open_intervals, cursor->nopen * sizeof(CursorInterval));
	scan->nscanned = 0;
	scan->partial_last_seq = PG_INT64_MIN;
	scan->tail_exhausted = false;
	scan->tail_last_seq = PG_INT64_MIN;
	scan->tail_nclaimed = 0;
}

/* Has nothing been published since a claim found no more tickets? Requires cursor_lock. */
static inline bool
cursor_is_exhausted(const ClaimCursor *cursor)
{
	return cursor->exhausted && cursor->exhausted_gen == cursor->generation && cursor->nopen == 0;
}

/* Do the cursors show that the queue has no ready tickets that match the group filter? */
bool
claim_cursor_all_exhausted(QueueSlot *slot, int32 queue_id, GroupFilter group_filter)
{
	bool exhausted;

	LWLockAcquire(&slot->cursor_lock, LW_SHARED);
	exhausted = slot->queue_id == queue_id && slot->db_oid == MyDatabaseId;
	for (int lane = 0; lane < NUM_LANES && exhausted; lane++)
	{
		if (!lane_matches_filter(group_filter, lane))
			continue;
		exhausted = slot->lane_covered[lane];
		for (int32 i = slot->lane_head[lane]; i >= 0 && exhausted; i = jobq_cursors[i].next)
			exhausted = cursor_is_exhausted(&jobq_cursors[i]);
	}
	LWLockRelease(&slot->cursor_lock);
	return exhausted;
}

/*
 * Among the lane's cursors that may have tickets, find the one with the lowest priority number
 * greater than after_priority, and copy it into scan. Returns false if there is none. Pass
 * PG_INT16_MIN - 1 to start from the beginning.
 *
 * The caller must take its snapshot after this call, and call claim_cursor_finish() after scanning.
 */
bool
claim_cursor_next_priority(QueueSlot *slot, int32 queue_id, int lane, int after_priority,
						   CursorScan *scan)
{
	int32 index;

	Assert(lane >= 0 && lane < NUM_LANES);

	/*
	 * Skip unused lanes without locking. We could miss a first ticket that is being published
	 * concurrently, but that is no different from having arrived a moment earlier.
	 */
	if (slot->lane_head[lane] < 0)
		return false;
	LWLockAcquire(&slot->cursor_lock, LW_SHARED);
	/* The queue may have been dropped and its slot reassigned. */
	for (index = slot->queue_id == queue_id ? slot->lane_head[lane] : -1; index >= 0;
		 index = jobq_cursors[index].next)
	{
		ClaimCursor *cursor = &jobq_cursors[index];

		if (cursor->priority <= after_priority || cursor_is_exhausted(cursor))
			continue;
		copy_cursor(slot, lane, cursor, scan);
		break;
	}
	LWLockRelease(&slot->cursor_lock);
	return index >= 0;
}

/*
 * Copy the cursor for the given priority into scan, creating the cursor if necessary. If no cursor
 * can be allocated, set up scan to cover all tickets of that priority and return false.
 */
bool
claim_cursor_open(QueueSlot *slot, int32 queue_id, int lane, int priority, CursorScan *scan)
{
	int32 index = -1;

	Assert(lane >= 0 && lane < NUM_LANES);

	LWLockAcquire(&slot->cursor_lock, LW_EXCLUSIVE);
	if (slot->queue_id == queue_id)
	{
		index = find_cursor(slot, lane, priority);
		if (index < 0)
			index = make_cursor(slot, lane, priority);
	}
	if (index >= 0)
		copy_cursor(slot, lane, &jobq_cursors[index], scan);
	LWLockRelease(&slot->cursor_lock);
	if (index < 0)
	{
		memset(scan, 0, sizeof(*scan));
		scan->priority = priority;
		scan->start_seq = PG_INT64_MIN;
	}
	return index >= 0;
}

/*
 * Remove the open intervals that a claim scanned completely, and trim the one it scanned partially.
 * We match intervals by ID, because another with the same bounds may have been published since.
 */
static void
remove_scanned_intervals(ClaimCursor *cursor, const CursorScan *scan)
{
	int kept = 0;

	Assert(scan->nscanned <= scan->nopen);

	for (int i = 0; i < cursor->nopen; i++)
	{
		CursorInterval entry = cursor->open_intervals[i];
		bool fully_scanned = false;

		for (int j = 0; j < scan->nopen && j <= scan->nscanned; j++)
		{
			if (scan->open_intervals[j].id != entry.id)
				continue;
			if (j < scan->nscanned)
				fully_scanned = true;
			else if (scan->partial_last_seq >= entry.lo)
			{
				entry.lo = scan->partial_last_seq + 1;
				fully_scanned = entry.lo > entry.hi;
			}
			break;
		}
		if (!fully_scanned)
			cursor->open_intervals[kept++] = entry;
	}
	cursor->nopen = kept;
}

/*
 * Advance the cursor to new_start.
 *
 * Tickets published since the claim copied the cursor may be invisible to its snapshot, so any that
 * we skip over become open intervals. If publish_log has wrapped around in the meantime, we can't
 * tell which those are and must leave the cursor alone.
 */
static void
advance_cursor(ClaimCursor *cursor, const CursorScan *scan, int64 new_start)
{
	int64 from = cursor->start_seq;

	if (new_start <= from || cursor->generation - scan->generation > CURSOR_LOG_SIZE)
		return;
	for (uint64 g = scan->generation + 1; g <= cursor->generation; g++)
	{
		int64 lo = cursor->publish_log[g % CURSOR_LOG_SIZE].lo;
		int64 hi = cursor->publish_log[g % CURSOR_LOG_SIZE].hi;

		add_open_interval(cursor, Max(lo, from), Min(hi, new_start - 1));
	}
	cursor->start_seq = new_start;
}

/*
 * Update the shared cursor with the results of a claim's scan. This is a no-op if the queue has
 * been dropped in the meantime.
 */
void
claim_cursor_finish(QueueSlot *slot, CursorScan *scan)
{
	ClaimCursor *cursor;

	if (scan->cursor == NULL)
		return;
	if (scan->nscanned == 0 && scan->partial_last_seq == PG_INT64_MIN &&
		scan->tail_last_seq == PG_INT64_MIN && !scan->tail_exhausted)
		return;
	LWLockAcquire(&slot->cursor_lock, LW_EXCLUSIVE);
	cursor = find_copied_cursor(slot, scan);
	if (cursor == NULL)
	{
		LWLockRelease(&slot->cursor_lock);
		return;
	}
	if (scan->nopen > 0)
		remove_scanned_intervals(cursor, scan);
	if (scan->tail_last_seq != PG_INT64_MIN)
		advance_cursor(cursor, scan, scan->tail_last_seq + 1);
	if (scan->tail_nclaimed > 0 && scan->start_seq != PG_INT64_MIN)
		cursor->seqs_per_job = (scan->tail_last_seq - scan->start_seq) / scan->tail_nclaimed + 1;
	if (scan->tail_exhausted && cursor->generation == scan->generation)
	{
		cursor->exhausted = true;
		cursor->exhausted_gen = scan->generation;
	}
	/*
	 * If another scan overlapped ours, mark the cursor as contended so that claims start reserving
	 * ranges. Clear the flag if we ran out of tickets, since reserving wouldn't help then.
	 */
	cursor->contended =
		!scan->tail_exhausted && (cursor->contended || cursor->nscans != scan->nscans);
	cursor->nscans++;
	LWLockRelease(&slot->cursor_lock);
}

/*
 * Keep lo..hi open, because an executor's scan has passed over one handler's tickets in that range.
 * The tag identifies the handler. Call this before claim_cursor_finish().
 *
 * Each tag has a single interval, which we widen as needed. Other tickets within its bounds are
 * covered by other intervals, so an executor that cannot run the handler need not scan it.
 */
void
claim_cursor_set_aside(QueueSlot *slot, const CursorScan *scan, uint32 tag, int64 lo, int64 hi)
{
	ClaimCursor *cursor;

	Assert(tag != 0 && lo <= hi);

	if (scan->cursor == NULL)
		return;
	LWLockAcquire(&slot->cursor_lock, LW_EXCLUSIVE);
	cursor = find_copied_cursor(slot, scan);
	for (int i = 0; cursor != NULL && i < cursor->nopen; i++)
	{
		CursorInterval *s = &cursor->open_intervals[i];

		if (s->tag != tag)
			continue;
		lo = Min(lo, s->lo);
		hi = Max(hi, s->hi);
		/* It needs a new ID, or a claim that scanned the old bounds would remove it. */
		remove_open_interval(cursor, s);
		break;
	}
	if (cursor != NULL)
		add_open_interval(cursor, lo, hi)->tag = tag;
	LWLockRelease(&slot->cursor_lock);
}

/* Return Min(lo + width - 1, limit), guarding against overflow. */
static int64
range_end(int64 lo, int64 width, int64 limit)
{
	int64 hi;

	return pg_add_s64_overflow(lo, width - 1, &hi) ? limit : Min(hi, limit);
}

/*
 * Reserve up to width sequence numbers from the lowest unreserved open interval or, failing that,
 * from start_seq onward. Returns the range as a new open interval, or NULL if nothing is left.
 */
static CursorInterval *
reserve_range(ClaimCursor *cursor, int64 width)
{
	CursorInterval *first = NULL;
	int64 lo, hi;

	Assert(width > 0);

	for (CursorInterval *s = cursor->open_intervals; s < cursor->open_intervals + cursor->nopen;
		 s++)
		if (!s->reserved && (first == NULL || s->lo < first->lo))
			first = s;
	if (first != NULL)
	{
		lo = first->lo;
		hi = range_end(lo, width, first->hi);
		if (hi == first->hi)
			remove_open_interval(cursor, first);
		else
			first->lo = hi + 1;
	}
	else
	{
		if (cursor->start_seq == PG_INT64_MIN || cursor->start_seq > cursor->max_seq)
			return NULL;
		lo = cursor->start_seq;
		hi = range_end(lo, width, cursor->max_seq);
		cursor->start_seq = hi + 1;
	}
	first = add_open_interval(cursor, lo, hi);
	first->reserved = true;
	return first;
}

/*
 * Reserve a range of sequence numbers that is likely to contain njobs jobs. The caller must set
 * range->slot and range->scan beforehand, take its snapshot after this call, and call
 * claim_cursor_release() after scanning, even on error.
 *
 * Returns false if there is nothing left to reserve. In that case, range->scan is refreshed from
 * the cursor so that the caller can scan the whole lane.
 */
bool
claim_cursor_reserve(CursorRange *range, int64 njobs)
{
	QueueSlot *slot = range->slot;
	CursorInterval *reserved = NULL;
	ClaimCursor *cursor;

	LWLockAcquire(&slot->cursor_lock, LW_EXCLUSIVE);
	cursor = find_copied_cursor(slot, range->scan);
	if (cursor != NULL)
	{
		reserved = reserve_range(cursor, saturating_mul(Max(cursor->seqs_per_job, 1), njobs));
		if (reserved != NULL)
			range->interval = *reserved;
		else
			copy_cursor(slot, range->scan->lane, cursor, range->scan);
	}
	LWLockRelease(&slot->cursor_lock);
	range->last_scanned_seq = PG_INT64_MIN;
	range->nclaimed = 0;
	return reserved != NULL;
}

/*
 * Release a reserved range. Any part that wasn't scanned remains an open interval, which the next
 * claim will scan first. Cannot fail.
 */
void
claim_cursor_release(CursorRange *range)
{
	ClaimCursor *cursor;

	LWLockAcquire(&range->slot->cursor_lock, LW_EXCLUSIVE);
	cursor = find_copied_cursor(range->slot, range->scan);
	/* We won't find the interval if it was merged, or if another claim scanned and removed it. */
	for (int i = 0; cursor != NULL && i < cursor->nopen; i++)
	{
		CursorInterval *s = &cursor->open_intervals[i];

		if (s->id != range->interval.id)
			continue;
		s->reserved = false;
		if (range->last_scanned_seq >= s->hi)
			remove_open_interval(cursor, s);
		else
			s->lo = Max(s->lo, range->last_scanned_seq + 1);
		break;
	}
	if (cursor != NULL && range->nclaimed > 0)
		cursor->seqs_per_job = (range->last_scanned_seq - range->interval.lo) / range->nclaimed + 1;
	LWLockRelease(&range->slot->cursor_lock);
}

/*
 * Does the lane have a cursor for every priority that has tickets? If not, the caller can create
 * the missing cursors and then pass *inval_count to claim_cursor_mark_lane_covered().
 */
bool
claim_cursor_covers_lane(QueueSlot *slot, int lane, uint32 *inval_count)
{
	*inval_count = slot->lane_inval_count[lane];
	/* Read the counter first, so that claim_cursor_mark_lane_covered() detects any later change. */
	pg_read_barrier();
	return slot->lane_covered[lane];
}

/*
 * Mark a lane as covered, once the caller has created a cursor for each priority in the index. This
 * is a no-op if a cursor allocation has failed since claim_cursor_covers_lane() set inval_count.
 */
void
claim_cursor_mark_lane_covered(QueueSlot *slot, int32 queue_id, int lane, uint32 inval_count)
{
	LWLockAcquire(&slot->cursor_lock, LW_EXCLUSIVE);
	if (slot->queue_id == queue_id && slot->lane_inval_count[lane] == inval_count)
		slot->lane_covered[lane] = true;
	LWLockRelease(&slot->cursor_lock);
}

/*
 * Record the highest sequence number found in the index for scan's cursor. Claims never reserve a
 * range past max_seq, and without this call, max_seq wouldn't account for tickets committed before
 * the last restart.
 */
void
claim_cursor_set_max_seq(QueueSlot *slot, const CursorScan *scan, int64 max_seq)
{
	ClaimCursor *cursor;

	LWLockAcquire(&slot->cursor_lock, LW_EXCLUSIVE);
	cursor = find_copied_cursor(slot, scan);
	if (cursor != NULL)
	{
		cursor->max_seq = Max(cursor->max_seq, max_seq);
		cursor->max_seq_known = true;
	}
	LWLockRelease(&slot->cursor_lock);
}

/* Copy the cursor for the given lane and priority into scan. Returns false if there is none. */
bool
claim_cursor_find(QueueSlot *slot, int lane, int priority, CursorScan *scan)
{
	int32 index;

	LWLockAcquire(&slot->cursor_lock, LW_SHARED);
	index = find_cursor(slot, lane, priority);
	if (index >= 0)
		copy_cursor(slot, lane, &jobq_cursors[index], scan);
	LWLockRelease(&slot->cursor_lock);
	return index >= 0;
}

/* Does lo..hi lie entirely within one of scan's open intervals? */
bool
claim_cursor_in_open_interval(const CursorScan *scan, int64 lo, int64 hi)
{
	for (int i = 0; i < scan->nopen; i++)
		if (scan->open_intervals[i].lo <= lo && scan->open_intervals[i].hi >= hi)
			return true;
	return false;
}
