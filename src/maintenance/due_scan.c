/*-------------------------------------------------------------------------
 *
 * due_scan.c
 *		Finds the rows that are due, in an index that is ordered by time.
 *
 * due_scan.h explains how the functions work together.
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
#include "maintenance/due_scan.h"

#define MAX_PEEK_ENTRIES 2000         /* index entries that peek() reads at most */
#define MIN_BACKOFF_USECS (20 * 1000) /* first pause before locked rows are tried again */
#define MAX_BACKOFF_USECS USECS_PER_SEC

/*
 * Begins a walk. It starts at the cursor or, if a pass is running, where the last walk has stopped.
 * If the announced time is earlier, it starts there.
 */
void
due_scan_begin(DueScanState *state, const DueScanPass *pass, TimestampTz cursor,
			   TimestampTz earliest_new_due)
{
	*state = (DueScanState){.resuming = pass->in_progress && earliest_new_due > pass->resume_at,
							.next_due_at = DT_NOEND};
	if (state->resuming)
		state->start_time = pass->resume_at;
	else
		state->start_time = pass->in_progress ? earliest_new_due : Min(cursor, earliest_new_due);
	state->scanned_up_to = state->start_time;
}

/*
 * Reads the index entries that match the keys. Returns false if it has stopped before the last one.
 */
static bool
scan_key_range(DueScanState *state, const DueScanSpec *spec, Snapshot snapshot, ScanKey keys,
			   int nkeys)
{
	StoreEntryScan scan;
	bool full = false;
	bool complete = true;
	bool visible;

	store_entry_scan_begin(&scan, spec->table, spec->index, snapshot, keys, nkeys);
	while (complete && store_entry_scan_next(&scan, &visible))
	{
		CHECK_FOR_INTERRUPTS();
		state->scanned_up_to = DatumGetTimestampTz(store_entry_get_key(&scan, spec->time_column));
		if (spec->has_id_column)
			state->last_scanned_id =
				DatumGetInt64(store_entry_get_key(&scan, spec->time_column + 1));
		if (visible && !spec->callback(spec->callback_arg, scan.slot, state->scanned_up_to))
			full = true;
		complete = !full && scan.nentries < spec->max_entries;
		/*
		 * Without an id, the next walk begins at this time again, so continue until the time
		 * changes.
		 */
		if (!spec->has_id_column && state->scanned_up_to <= state->start_time)
			complete = true;
	}
	store_entry_scan_end(&scan);
	return complete;
}

/*
 * Returns when the next row after `now` is due, or DT_NOEND. If there are too many dead entries
 * before it, returns an earlier time.
 */
static TimestampTz
peek_next_due_time(const DueScanSpec *spec, Snapshot snapshot, TimestampTz now)
{
	ScanKeyData keys[2];
	int n = spec->time_column - 1;
	StoreEntryScan scan;
	TimestampTz next = DT_NOEND;
	bool visible = false;

	keys[0] = spec->prefix_key;
	ScanKeyInit(&keys[n++], spec->time_column, BTGreaterStrategyNumber, F_TIMESTAMPTZ_GT,
				TimestampTzGetDatum(now));
	store_entry_scan_begin(&scan, spec->table, spec->index, snapshot, keys, n);
	while (!visible && scan.nentries < MAX_PEEK_ENTRIES && store_entry_scan_next(&scan, &visible))
		next = DatumGetTimestampTz(store_entry_get_key(&scan, spec->time_column));
	if (!visible && scan.nentries < MAX_PEEK_ENTRIES)
		next = DT_NOEND;
	store_entry_scan_end(&scan);
	return next;
}

/*
 * Reads the rows that are due, as far as the limits of one transaction allow, and calls take() for
 * each. If it reaches the end, finds out when the next row is due.
 */
void
due_scan_run(DueScanState *state, const DueScanPass *pass, const DueScanSpec *spec,
			 Snapshot snapshot, TimestampTz now)
{
	ScanKeyData keys[3];
	int n = spec->time_column - 1;
	Datum start = TimestampTzGetDatum(state->start_time);

	keys[0] = spec->prefix_key;
	if (state->resuming && spec->has_id_column)
	{
		ScanKeyInit(&keys[n], spec->time_column, BTEqualStrategyNumber, F_TIMESTAMPTZ_EQ, start);
		ScanKeyInit(&keys[n + 1], spec->time_column + 1, BTGreaterStrategyNumber, F_INT8GT,
					Int64GetDatum(pass->resume_id));
		state->has_more = !scan_key_range(state, spec, snapshot, keys, n + 2);
		if (state->has_more)
			return;
		ScanKeyInit(&keys[n++], spec->time_column, BTGreaterStrategyNumber, F_TIMESTAMPTZ_GT,
					start);
	}
	else if (!TIMESTAMP_IS_NOBEGIN(state->start_time))
		ScanKeyInit(&keys[n++], spec->time_column, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
					start);
	ScanKeyInit(&keys[n++], spec->time_column, BTLessEqualStrategyNumber, F_TIMESTAMPTZ_LE,
				TimestampTzGetDatum(now));
	state->has_more = !scan_key_range(state, spec, snapshot, keys, n);
	if (state->has_more)
		return;
	state->scanned_up_to = now;
	state->next_due_at = peek_next_due_time(spec, snapshot, now);
}

/*
 * Notes that take() has left a row that is due at `at`, and that the task tries it again at
 * `until`.
 */
void
due_scan_skip(DueScanPass *pass, TimestampTz due_at, TimestampTz retry_at)
{
	pass->earliest_skipped = Min(pass->earliest_skipped, due_at);
	pass->retry_at = Min(pass->retry_at, retry_at);
}

/*
 * Notes that take() has left a row because another transaction has locked it. The task tries it
 * again after a pause, which grows with each pass that finds locked rows.
 */
void
due_scan_skip_locked(DueScanPass *pass, TimestampTz due_at)
{
	due_scan_skip(pass, due_at, DT_NOEND);
	pass->skipped_locked_rows = true;
}

/* Ends a pass. Returns when the task tries the rows again that it has left. */
static TimestampTz
end_pass(DueScanPass *pass)
{
	TimestampTz retry = pass->retry_at;

	if (!pass->skipped_locked_rows)
		pass->backoff_usecs = 0;
	else
	{
		pass->backoff_usecs = pass->backoff_usecs == 0
								  ? MIN_BACKOFF_USECS
								  : Min(pass->backoff_usecs * 2, MAX_BACKOFF_USECS);
		retry = min_int64(retry, clock_now() + pass->backoff_usecs);
	}
	pass->skipped_locked_rows = false;
	pass->earliest_skipped = pass->retry_at = DT_NOEND;
	return retry;
}

/*
 * Ends a walk after its commit. Returns the new cursor, and sets *next to the time of the next
 * walk.
 */
TimestampTz
due_scan_end(const DueScanState *state, DueScanPass *pass, TimestampTz *next)
{
	TimestampTz cursor = Min(state->scanned_up_to, pass->earliest_skipped);

	*next = state->scanned_up_to;
	pass->in_progress = state->has_more;
	pass->resume_at = state->scanned_up_to;
	pass->resume_id = state->last_scanned_id;
	if (!state->has_more)
	{
		*next = end_pass(pass);
		*next = Min(*next, state->next_due_at);
	}
	return cursor;
}
