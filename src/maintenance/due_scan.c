/*-------------------------------------------------------------------------
 *
 * due_scan.c
 *		Incremental scans for due rows in a time-ordered index.
 *
 * See due_scan.h for an overview.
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
#include "store/store_entry_scan.h"

#define MAX_PEEK_ENTRIES 2000         /* index entry limit for peek_next_due_time() */
#define MIN_BACKOFF_USECS (20 * 1000) /* initial delay before retrying locked rows */
#define MAX_BACKOFF_USECS USECS_PER_SEC

/*
 * Set up a scan. We start at the cursor or, in the middle of a pass, where the previous scan
 * stopped. If a newly committed row is due before that point, we back up to earliest_new_due.
 */
void
due_scan_begin(DueScanState *state, const DueScanPass *pass, TimestampTz cursor,
			   TimestampTz earliest_new_due)
{
	*state = (DueScanState) {.resuming = pass->in_progress && earliest_new_due > pass->resume_at,
							 .next_due_at = DT_NOEND};
	if (state->resuming)
		state->start_time = pass->resume_at;
	else
		state->start_time = pass->in_progress ? earliest_new_due : Min(cursor, earliest_new_due);
	state->scanned_up_to = state->start_time;
}

/* Process the index entries that match the scan keys. Returns false if we stopped early. */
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
		 * Without an ID column, the next scan will restart at this timestamp. We must get past the
		 * start time to guarantee progress.
		 */
		if (!spec->has_id_column && state->scanned_up_to <= state->start_time)
			complete = true;
	}
	store_entry_scan_end(&scan);
	return complete;
}

/*
 * Return the first due time after "now", or DT_NOEND if there is none. If we have to give up
 * because of too many dead index entries, the result is only a lower bound.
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
 * Pass each due row to spec->callback, up to the per-transaction limits. If we get through all of
 * them, also determine when the next row is due.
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

/* Record that the callback skipped a row due at due_at, which should be retried at retry_at. */
void
due_scan_skip(DueScanPass *pass, TimestampTz due_at, TimestampTz retry_at)
{
	pass->earliest_skipped_due_at = Min(pass->earliest_skipped_due_at, due_at);
	pass->retry_at = Min(pass->retry_at, retry_at);
}

/*
 * Record that the callback skipped a row locked by another transaction. The retry delay doubles
 * with each consecutive pass that encounters locked rows.
 */
void
due_scan_skip_locked(DueScanPass *pass, TimestampTz due_at)
{
	due_scan_skip(pass, due_at, DT_NOEND);
	pass->skipped_locked_rows = true;
}

/* Finish a pass. Returns the time at which to retry any skipped rows. */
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
	pass->earliest_skipped_due_at = pass->retry_at = DT_NOEND;
	return retry;
}

/*
 * Finish a scan after its transaction has committed. Returns the new cursor, and sets *next to the
 * time of the next scan.
 */
TimestampTz
due_scan_end(const DueScanState *state, DueScanPass *pass, TimestampTz *next)
{
	TimestampTz cursor = Min(state->scanned_up_to, pass->earliest_skipped_due_at);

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
