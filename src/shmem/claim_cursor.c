/*-------------------------------------------------------------------------
 *
 * claim_cursor.c
 *		The claim cursor: where a claim starts to scan a lane and priority of a queue.
 *
 * A ticket that was taken leaves a dead index entry, which no vacuum can remove while an old
 * snapshot exists. A claim does not read these entries again: it starts after the tickets that
 * earlier claims have seen.
 *
 * A ticket can also become visible before the cursor, when an enqueue commits late or a claim is
 * rolled back. The process that ends such a transaction announces the sequence numbers of its
 * tickets. They become an open interval, which the next claim scans first.
 *
 * Claims that run at the same time would all read the same tickets, and all but one in vain. So
 * after claims have overlapped, each reserves a range of numbers before it scans. The range is an
 * open interval that the others scan last. As it is only a hint, it cannot hide a ticket.
 *
 * README.md in this directory describes the protocol, and what each of its rules prevents.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/int.h"
#include "miscadmin.h"

#include "base/clock.h"
#include "shmem/claim_cursor.h"

/*
 * Returns the index of a lane's cursor for a priority, or -1 if there is none. The caller holds
 * cursor_lock.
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
 * Returns the cursor that was copied into scan, or NULL if its queue was dropped meanwhile. The
 * caller holds cursor_lock.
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
 * Makes a lane's cursor for a priority and returns its index. The caller holds cursor_lock
 * exclusively and has checked that the cursor does not exist.
 *
 * The cursor starts before all tickets, since the lane may have tickets from before a restart. If
 * the queue can have no more cursors, the function returns -1, and claims search the index for the
 * priorities of this lane.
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
 * Frees an entry of the open intervals: merges the two neighbours with the smallest gap between
 * them. Claims then scan that gap too, which does no harm.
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
	/* An interval that a claim has shortened can begin after its neighbour. */
	best[0] = (CursorInterval){.lo = Min(best[0].lo, best[1].lo),
							   .hi = Max(best[0].hi, best[1].hi),
							   .id = cursor->next_interval_id++};
	remove_open_interval(cursor, &best[1]);
}

/* Adds an open interval and returns it. Returns NULL if it is empty. */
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
	s[at] = (CursorInterval){.lo = lo, .hi = hi, .id = cursor->next_interval_id++};
	cursor->nopen++;
	return &s[at];
}

/*
 * Announces to later claims that tickets with sequence numbers from lo to hi can be taken. Call it
 * after the commit or abort that makes them available is visible. It cannot fail.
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

/* Copies a cursor into scan, for one claim. The caller holds cursor_lock. */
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

/*
 * Finds the lane's cursor with the lowest priority number above the given one that may have
 * tickets, and copies it into scan. Returns false if there is none. To search from the beginning,
 * pass PG_INT16_MIN - 1.
 *
 * The caller must take its snapshot after this call, and call claim_cursor_finish() after the scan.
 */
bool
claim_cursor_next_priority(QueueSlot *slot, int32 queue_id, int lane, int after_priority,
						   CursorScan *scan)
{
	int32 index;

	Assert(lane >= 0 && lane < NUM_LANES);

	/*
	 * An unused lane costs no lock. If its first ticket is announced right now, this claim misses
	 * it, as if the claim had come a moment earlier.
	 */
	if (slot->lane_head[lane] < 0)
		return false;
	LWLockAcquire(&slot->cursor_lock, LW_SHARED);
	/* the queue may have been dropped, and another one may have its slot */
	for (index = slot->queue_id == queue_id ? slot->lane_head[lane] : -1; index >= 0;
		 index = jobq_cursors[index].next)
	{
		ClaimCursor *cursor = &jobq_cursors[index];

		if (cursor->priority <= after_priority)
			continue;
		if (cursor->exhausted && cursor->exhausted_gen == cursor->generation && cursor->nopen == 0)
			continue;
		copy_cursor(slot, lane, cursor, scan);
		break;
	}
	LWLockRelease(&slot->cursor_lock);
	return index >= 0;
}

/*
 * Copies the cursor of one priority into scan, and makes that cursor if it does not exist. If the
 * queue can have no more cursors, returns false, and scan then covers all tickets of that priority.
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
 * Removes the open intervals that a claim has scanned, and shortens the one that it has scanned in
 * part. It finds them by their ids: an interval with the same bounds may have been announced since.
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
 * Moves the start of the cursor up to x. Tickets below x that were announced since the claim copied
 * the cursor become open intervals, because the claim's snapshot may not show them. If the log no
 * longer has all of these announcements, the cursor stays where it is.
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
 * Ends the scan of a claim: updates the cursor with what the claim has seen. Does nothing if the
 * queue was dropped meanwhile.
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
	/* In a lane that is nearly empty, claims cannot avoid each other. */
	cursor->contended =
		!scan->tail_exhausted && (cursor->contended || cursor->nscans != scan->nscans);
	cursor->nscans++;
	LWLockRelease(&slot->cursor_lock);
}

/* Returns the last of the width numbers from lo on, or limit if that is smaller. */
static int64
range_end(int64 lo, int64 width, int64 limit)
{
	int64 hi;

	return pg_add_s64_overflow(lo, width - 1, &hi) ? limit : Min(hi, limit);
}

/*
 * Reserves up to width numbers: the first of the open intervals that are not reserved, or else
 * those from the start on. Returns them as an open interval, or NULL if there are none.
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
 * Reserves as many sequence numbers as probably have njobs jobs. The caller has set range->slot and
 * range->scan. It must take its snapshot after this call, and call claim_cursor_release() after its
 * scan, also after an error.
 *
 * Returns false if no number is left that another claim has not reserved. range->scan is then a new
 * copy of the cursor, for a scan of the whole lane.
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
 * Ends a reservation. The numbers that the claim has not passed stay an open interval, which the
 * next claim scans first. It cannot fail.
 */
void
claim_cursor_release(CursorRange *range)
{
	ClaimCursor *cursor;

	LWLockAcquire(&range->slot->cursor_lock, LW_EXCLUSIVE);
	cursor = find_copied_cursor(range->slot, range->scan);
	/* The interval is gone if it was merged, or if another claim has scanned it, too. */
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
 * Returns true if every priority of the lane that has tickets has a cursor. Otherwise the caller
 * can make the missing cursors and then call claim_cursor_mark_lane_covered() with the value of *lost.
 */
bool
claim_cursor_covers_lane(QueueSlot *slot, int lane, uint32 *inval_count)
{
	*inval_count = slot->lane_inval_count[lane];
	/* read lost first, so that claim_cursor_mark_lane_covered() notices every later change */
	pg_read_barrier();
	return slot->lane_covered[lane];
}

/*
 * Notes that every priority of the lane has a cursor, after the caller has made one for each
 * priority in the index. Does nothing if an announcement has found no free cursor since the call of
 * claim_cursor_covers_lane() that returned lost.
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
 * Tells the cursor that was copied into scan the highest sequence number that the index has for it.
 * No commit has announced the tickets from before a restart, and claims reserve no others.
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

/* Copies the cursor of a lane and priority into scan. Returns false if there is none. */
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

/* Returns true if one open interval of a copied cursor contains the numbers from lo to hi. */
bool
claim_cursor_in_open_interval(const CursorScan *scan, int64 lo, int64 hi)
{
	for (int i = 0; i < scan->nopen; i++)
		if (scan->open_intervals[i].lo <= lo && scan->open_intervals[i].hi >= hi)
			return true;
	return false;
}
