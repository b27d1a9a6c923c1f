/*-------------------------------------------------------------------------
 *
 * due_scan.h
 *		Incremental scans for due rows in a time-ordered index.
 *
 * The scheduler reads a limited number of index entries per transaction. We call one transaction's
 * share a "scan", and a series of scans that covers all due rows a "pass".
 *
 * Shared memory holds three timestamps per index (per queue, for delayed tickets):
 * - the cursor, before which there are no due rows
 * - the requested time, which is the earliest due time committed since the last scan
 * - the time of the next scan
 *
 * The requested time is how we find rows that commit behind the cursor or concurrently with a scan.
 * A task must read and reset it before taking its snapshot. Any row that is invisible to that
 * snapshot will then set the requested time afterward, so the next scan picks it up.
 *
 * The calling sequence is:
 * 1. read and reset the requested time
 * 2. call due_scan_begin()
 * 3. take a snapshot and call due_scan_run()
 * 4. commit
 * 5. call due_scan_end()
 * 6. store the cursor and the next scan time in shared memory
 *
 * If the transaction fails, the task must restore the requested time.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_DUE_SCAN_H
#define JOBQ_DUE_SCAN_H

#include "datatype/timestamp.h"

#include "store/store.h"

/* Process-local state of a pass, which persists across transactions. */
typedef struct DueScanPass
{
	bool in_progress;      /* the previous scan stopped early */
	TimestampTz resume_at; /* last index entry read by the previous scan */
	int64 resume_id;
	TimestampTz earliest_skipped_due_at; /* due time of earliest skipped row, or DT_NOEND */
	TimestampTz retry_at;                /* when to retry the skipped rows */
	bool skipped_locked_rows;            /* did we skip any rows because they were locked? */
	int64 backoff_usecs;                 /* current delay before retrying locked rows */
} DueScanPass;

#define DUE_SCAN_PASS_INIT {.earliest_skipped_due_at = DT_NOEND, .retry_at = DT_NOEND}

/* State of one transaction's scan. */
typedef struct DueScanState
{
	TimestampTz start_time;    /* lower bound of the scan */
	bool resuming;             /* continuing where the previous scan stopped? */
	bool has_more;             /* stopped early, so more rows may be due */
	TimestampTz scanned_up_to; /* all earlier entries have been read */
	int64 last_scanned_id;
	TimestampTz next_due_at; /* next row's due time; valid only if !has_more */
} DueScanState;

/* Describes the index to scan and how to process its rows. */
typedef struct DueScanSpec
{
	StoreTable *table;
	int index;
	int time_column; /* index column that holds the due time */
	/*
	 * True if the next index column is an ID, which lets us resume between rows with the same time.
	 */
	bool has_id_column;
	ScanKeyData prefix_key; /* scan key for column 1, if time_column is 2 */
	int max_entries;        /* index entries per transaction, including dead ones */
	/* Called for each due row that is visible to the snapshot. Return false to stop the scan. */
	bool (*callback)(void *arg, TupleTableSlot *slot, TimestampTz at);
	void *callback_arg;
} DueScanSpec;

extern void due_scan_begin(DueScanState *state, const DueScanPass *pass, TimestampTz cursor,
						   TimestampTz earliest_new_due);
extern void due_scan_run(DueScanState *state, const DueScanPass *pass, const DueScanSpec *spec,
						 Snapshot snapshot, TimestampTz now);
extern void due_scan_skip(DueScanPass *pass, TimestampTz due_at, TimestampTz retry_at);
extern void due_scan_skip_locked(DueScanPass *pass, TimestampTz due_at);
extern TimestampTz due_scan_end(const DueScanState *state, DueScanPass *pass, TimestampTz *next);

#endif
