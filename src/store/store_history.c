/*-------------------------------------------------------------------------
 *
 * store_history.c
 *		Decides which history table a finished job goes to.
 *
 * The tables form rings. Each table holds the jobs that expire in one period, and is then
 * truncated. A job goes to a ring whose period is no longer than its retention, or else to the
 * hourly ring. It is therefore kept for at most twice its retention, or one extra hour.
 *
 * Before a transaction writes to a table, it makes sure that jobq_internal.history_expiry has the
 * end of the period for it. So the scheduler knows when a table has expired without reading it,
 * also if the table was not emptied in time and has jobs of several periods.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "storage/lmgr.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#include "store/store.h"

/*
 * The rings, which have HISTORY_RING tables in all. A ring takes jobs that are kept for up to
 * tables - 2 periods. That leaves a whole period to empty each table before it is used again.
 */
static const struct
{
	int64 period;
	int tables;
} rings[] = {
	{USECS_PER_HOUR, 8},
	{6 * USECS_PER_HOUR, 8},
	{USECS_PER_DAY, 9},
	{7 * USECS_PER_DAY, 7},
};

/*
 * The committed rows of jobq_internal.history_expiry that this session has seen. The scheduler
 * deletes them only together with a TRUNCATE, which gives the history table a new file.
 */
static struct
{
	Oid file;
	TimestampTz expiry;
} seen[HISTORY_RING];

/*
 * Makes sure that jobq_internal.history_expiry has the end of a period for a table, which the
 * caller has opened for writing. Sets *trim_at to it if the row is new.
 *
 * Returns false if the table has jobs of a later period, as after the clock was set back. It may
 * not be emptied for long, and must get no further jobs.
 */
static bool
note_expiry(StoreTable *history, TimestampTz end, TimestampTz *trim_at)
{
	int part = history->which - TABLE_HISTORY;
	StoreTable *table = store_open(TABLE_HISTORY_EXPIRY);
	TupleTableSlot *row = store_read_slot(table);
	Snapshot snapshot = store_snapshot();
	StoreFullScan *scan = store_full_scan_begin(table, snapshot);
	TimestampTz latest = DT_NOBEGIN;

	Assert(CheckRelationLockedByMe(history->rel, RowExclusiveLock, true));

	while (store_full_scan_next(scan, row))
	{
		TimestampTz expiry = DatumGetTimestampTz(slot_value(row, Anum_history_expiry_expiry));

		if (DatumGetInt16(slot_value(row, Anum_history_expiry_part)) != part || expiry < latest)
			continue;
		latest = expiry;
		seen[part].file = slot_is_mine(row) ? InvalidOid : history->rel->rd_rel->relfilenode;
		seen[part].expiry = expiry;
	}
	store_full_scan_end(scan);
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(row);
	if (latest < end)
	{
		row = store_slot(table, 0);
		slot_set(row, Anum_history_expiry_part, Int16GetDatum(part));
		slot_set(row, Anum_history_expiry_expiry, TimestampTzGetDatum(end));
		store_insert(table, &row, 1);
		*trim_at = end;
	}
	store_close(table);
	return latest <= end;
}

/*
 * Returns the open table for a finished job that is kept from now until expiry. tables has an
 * element for each history table, in which the caller keeps those that are open. Sets *trim_at if
 * the scheduler must learn of a new time at which a table expires.
 */
StoreTable *
store_history_open(StoreTable **tables, TimestampTz expiry, TimestampTz now, TimestampTz *trim_at)
{
	int first = 0;

	for (int i = 0; i < lengthof(rings); first += rings[i++].tables)
	{
		int64 number;
		TimestampTz end;
		int part;
		StoreTable *t;

		if (expiry > now + (rings[i].tables - 2) * rings[i].period)
			continue;
		number = Max(expiry, 0) / rings[i].period;
		end = (number + 1) * rings[i].period;
		part = first + (int) (number % rings[i].tables);
		t = store_open_once(&tables[part], TABLE_HISTORY + part);
		if (t->expiry != end &&
			(seen[part].expiry != end || seen[part].file != t->rel->rd_rel->relfilenode) &&
			!note_expiry(t, end, trim_at))
			break;
		t->expiry = end;
		return t;
	}
	return store_open_once(&tables[HISTORY_RING], TABLE_HISTORY_FAR);
}
