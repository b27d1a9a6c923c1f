/*-------------------------------------------------------------------------
 *
 * store_history.c
 *		Decides which history table a finished job goes to.
 *
 * The tables form rings. Each table holds the jobs that expire in one period, and is then
 * truncated. A job goes to a ring whose period is no longer than its retention, or else to the
 * hourly ring. It is therefore kept for at most twice its retention, or one extra hour.
 *
 * Before writing to a table, a transaction makes sure that the period's end time is recorded in
 * jobq_internal.history_expiry. This tells the scheduler when a table can be truncated without
 * reading it, even if a missed truncation has left it with jobs from several periods.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "storage/lmgr.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#include "store/store.h"
#include "store/store_history.h"

/*
 * Ring definitions. The table counts must add up to NUM_HISTORY_RING_TABLES. A ring accepts
 * retention times of up to (tables - 2) periods, which leaves a full period in which to truncate
 * each table before it is reused.
 */
static const struct
{
	int64 period;
	int tables;
} history_rings[] = {
	{USECS_PER_HOUR, 8},
	{6 * USECS_PER_HOUR, 8},
	{USECS_PER_DAY, 9},
	{7 * USECS_PER_DAY, 7},
};

/*
 * Session-local cache of committed jobq_internal.history_expiry rows. The scheduler deletes those
 * rows only when it truncates the history table, so an entry is valid as long as the table's
 * relfilenode is unchanged.
 */
static struct
{
	Oid file;
	TimestampTz expiry;
} expiry_cache[NUM_HISTORY_RING_TABLES];

/*
 * Ensure that jobq_internal.history_expiry lists period_end for a history table, which must be open
 * for writing. If we insert a row, *trim_at is set to period_end.
 *
 * Returns false if the table already holds jobs from a later period, which can happen if the clock
 * was set back. It might not be truncated for a long time, so the caller must not add jobs to it.
 */
static bool
record_period_expiry(StoreTable *history, TimestampTz period_end, TimestampTz *trim_at)
{
	int part = history->table_id - TABLE_HISTORY;
	StoreTable *table = store_open(TABLE_HISTORY_EXPIRY);
	TupleTableSlot *row = store_create_slot(table);
	Snapshot snapshot = store_get_snapshot();
	StoreFullScan *scan = store_full_scan_begin(table, snapshot);
	TimestampTz latest = DT_NOBEGIN;

	Assert(CheckRelationLockedByMe(history->rel, RowExclusiveLock, true));

	while (store_full_scan_next(scan, row))
	{
		TimestampTz expiry = DatumGetTimestampTz(slot_value(row, Anum_history_expiry_expiry));

		if (DatumGetInt16(slot_value(row, Anum_history_expiry_part)) != part || expiry < latest)
			continue;
		latest = expiry;
		expiry_cache[part].file =
			slot_inserted_by_my_xact(row) ? InvalidOid : history->rel->rd_rel->relfilenode;
		expiry_cache[part].expiry = expiry;
	}
	store_full_scan_end(scan);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(row);
	if (latest < period_end)
	{
		row = store_insert_slot(table, 0);
		slot_set(row, Anum_history_expiry_part, Int16GetDatum(part));
		slot_set(row, Anum_history_expiry_expiry, TimestampTzGetDatum(period_end));
		store_insert(table, &row, 1);
		*trim_at = period_end;
	}
	store_close(table);
	return latest <= period_end;
}

/*
 * Open and return the history table for a job that must be retained until expiry. tables[] is the
 * caller's cache of open history tables, with one element per table. Sets *trim_at if the scheduler
 * needs to be told about a new truncation time.
 */
StoreTable *
store_history_open(StoreTable **tables, TimestampTz expiry, TimestampTz now, TimestampTz *trim_at)
{
	int first = 0;

	for (int i = 0; i < lengthof(history_rings); first += history_rings[i++].tables)
	{
		int64 period_number;
		TimestampTz period_end;
		int part;
		StoreTable *t;

		if (expiry > now + (history_rings[i].tables - 2) * history_rings[i].period)
			continue;
		period_number = Max(expiry, 0) / history_rings[i].period;
		period_end = (period_number + 1) * history_rings[i].period;
		part = first + (int) (period_number % history_rings[i].tables);
		t = store_ensure_open(&tables[part], TABLE_HISTORY + part);
		if (t->recorded_expiry != period_end &&
			(expiry_cache[part].expiry != period_end ||
			 expiry_cache[part].file != t->rel->rd_rel->relfilenode) &&
			!record_period_expiry(t, period_end, trim_at))
			break;
		t->recorded_expiry = period_end;
		return t;
	}
	return store_ensure_open(&tables[NUM_HISTORY_RING_TABLES], TABLE_HISTORY_FAR);
}
