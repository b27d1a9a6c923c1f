/*-------------------------------------------------------------------------
 *
 * due_walk.c
 *		Finds the rows that are due, in an index that is ordered by time.
 *
 * due_walk.h explains how the functions work together.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/minmax.h"
#include "maintenance/due_walk.h"

#define PEEK_WALK 2000         /* index entries that peek() reads at most */
#define BUSY_FIRST (20 * 1000) /* first pause before locked rows are tried again */
#define BUSY_LONGEST USECS_PER_SEC

/*
 * Begins a walk. It starts at the cursor or, if a pass is running, where the last walk has stopped.
 * If the announced time is earlier, it starts there.
 */
void
due_walk_begin(DueLook *look, const DuePass *pass, TimestampTz cursor, TimestampTz announced)
{
	*look = (DueLook){.resume = pass->running && announced > pass->resume_at, .next = DT_NOEND};
	if (look->resume)
		look->start = pass->resume_at;
	else
		look->start = pass->running ? announced : Min(cursor, announced);
	look->reached = look->start;
}

/*
 * Reads the index entries that match the keys. Returns false if it has stopped before the last one.
 */
static bool
walk_keys(DueLook *look, const DueWalk *w, Snapshot snapshot, ScanKey keys, int nkeys)
{
	StoreWalk walk;
	bool full = false;
	bool all = true;
	bool visible;

	store_walk_begin(&walk, w->table, w->index, snapshot, keys, nkeys);
	while (all && store_walk_next(&walk, &visible))
	{
		CHECK_FOR_INTERRUPTS();
		look->reached = DatumGetTimestampTz(store_walk_key(&walk, w->column));
		if (w->has_id)
			look->reached_id = DatumGetInt64(store_walk_key(&walk, w->column + 1));
		if (visible && !w->take(w->arg, walk.slot, look->reached))
			full = true;
		all = !full && walk.walked < w->limit;
		/*
		 * Without an id, the next walk begins at this time again, so continue until the time
		 * changes.
		 */
		if (!w->has_id && look->reached <= look->start)
			all = true;
	}
	store_walk_end(&walk);
	return all;
}

/*
 * Returns when the next row after `now` is due, or DT_NOEND. If there are too many dead entries
 * before it, returns an earlier time.
 */
static TimestampTz
peek(const DueWalk *w, Snapshot snapshot, TimestampTz now)
{
	ScanKeyData keys[2];
	int n = w->column - 1;
	StoreWalk walk;
	TimestampTz next = DT_NOEND;
	bool visible = false;

	keys[0] = w->prefix;
	ScanKeyInit(&keys[n++], w->column, BTGreaterStrategyNumber, F_TIMESTAMPTZ_GT,
				TimestampTzGetDatum(now));
	store_walk_begin(&walk, w->table, w->index, snapshot, keys, n);
	while (!visible && walk.walked < PEEK_WALK && store_walk_next(&walk, &visible))
		next = DatumGetTimestampTz(store_walk_key(&walk, w->column));
	if (!visible && walk.walked < PEEK_WALK)
		next = DT_NOEND;
	store_walk_end(&walk);
	return next;
}

/*
 * Reads the rows that are due, as far as the limits of one transaction allow, and calls take() for
 * each. If it reaches the end, finds out when the next row is due.
 */
void
due_walk_run(DueLook *look, const DuePass *pass, const DueWalk *w, Snapshot snapshot,
			 TimestampTz now)
{
	ScanKeyData keys[3];
	int n = w->column - 1;
	Datum start = TimestampTzGetDatum(look->start);

	keys[0] = w->prefix;
	if (look->resume && w->has_id)
	{
		ScanKeyInit(&keys[n], w->column, BTEqualStrategyNumber, F_TIMESTAMPTZ_EQ, start);
		ScanKeyInit(&keys[n + 1], w->column + 1, BTGreaterStrategyNumber, F_INT8GT,
					Int64GetDatum(pass->resume_id));
		look->more = !walk_keys(look, w, snapshot, keys, n + 2);
		if (look->more)
			return;
		ScanKeyInit(&keys[n++], w->column, BTGreaterStrategyNumber, F_TIMESTAMPTZ_GT, start);
	}
	else if (!TIMESTAMP_IS_NOBEGIN(look->start))
		ScanKeyInit(&keys[n++], w->column, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE, start);
	ScanKeyInit(&keys[n++], w->column, BTLessEqualStrategyNumber, F_TIMESTAMPTZ_LE,
				TimestampTzGetDatum(now));
	look->more = !walk_keys(look, w, snapshot, keys, n);
	if (look->more)
		return;
	look->reached = now;
	look->next = peek(w, snapshot, now);
}

/*
 * Notes that take() has left a row that is due at `at`, and that the task tries it again at
 * `until`.
 */
void
due_walk_leave(DuePass *pass, TimestampTz at, TimestampTz until)
{
	pass->kept = Min(pass->kept, at);
	pass->retry = Min(pass->retry, until);
}

/*
 * Notes that take() has left a row because another transaction has locked it. The task tries it
 * again after a pause, which grows with each pass that finds locked rows.
 */
void
due_walk_leave_busy(DuePass *pass, TimestampTz at)
{
	due_walk_leave(pass, at, DT_NOEND);
	pass->busy = true;
}

/* Ends a pass. Returns when the task tries the rows again that it has left. */
static TimestampTz
end_pass(DuePass *pass)
{
	TimestampTz retry = pass->retry;

	if (!pass->busy)
		pass->pause = 0;
	else
	{
		pass->pause = pass->pause == 0 ? BUSY_FIRST : Min(pass->pause * 2, BUSY_LONGEST);
		retry = min_int64(retry, clock_now() + pass->pause);
	}
	pass->busy = false;
	pass->kept = pass->retry = DT_NOEND;
	return retry;
}

/*
 * Ends a walk after its commit. Returns the new cursor, and sets *next to the time of the next
 * walk.
 */
TimestampTz
due_walk_end(const DueLook *look, DuePass *pass, TimestampTz *next)
{
	TimestampTz cursor = Min(look->reached, pass->kept);

	*next = look->reached;
	pass->running = look->more;
	pass->resume_at = look->reached;
	pass->resume_id = look->reached_id;
	if (!look->more)
	{
		*next = end_pass(pass);
		*next = Min(*next, look->next);
	}
	return cursor;
}
