/*-------------------------------------------------------------------------
 *
 * due_scan.h
 *		Finds the rows that are due, in an index that is ordered by time.
 *
 * The scheduler reads a limited number of index entries per transaction. A "pass" is a series of
 * transactions that together read everything that is due.
 *
 * Shared memory holds three timestamps per index (per queue, for delayed tickets): the cursor,
 * before which nothing is due; the announced time, which is the earliest due time committed since
 * the last walk; and the time of the next walk.
 *
 * A commit can add a row before the cursor, or during a walk. The walk finds it by the announced
 * time. The task takes this time out of shared memory before it takes its snapshot. So if the
 * snapshot does not show a row, its commit announces the time afterwards, and the next walk begins
 * there.
 *
 * A task does this:
 *		take the announced time out of shared memory
 *		due_scan_begin()
 *		due_scan_run(), with a snapshot
 *		commit
 *		due_scan_end()
 *		store the cursor and the time of the next walk in shared memory
 *
 * If the transaction fails, the task must put back the announced time.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_DUE_SCAN_H
#define JOBQ_DUE_SCAN_H

#include "datatype/timestamp.h"

#include "store/store.h"

/* The state of a pass. The process keeps it between transactions. */
typedef struct DueScanPass
{
	bool in_progress;      /* the last transaction has not reached the end */
	TimestampTz resume_at; /* the last index entry that it has read */
	int64 resume_id;
	TimestampTz earliest_skipped; /* the earliest row that the pass has left; DT_NOEND: none */
	TimestampTz retry_at;         /* when to try these rows again */
	bool skipped_locked_rows;     /* it has left rows that other transactions have locked */
	int64 backoff_usecs;          /* before locked rows are tried again, in microseconds */
} DueScanPass;

#define DUE_SCAN_PASS_INIT                                 \
	{                                                      \
		.earliest_skipped = DT_NOEND, .retry_at = DT_NOEND \
	}

/* The walk of one transaction. */
typedef struct DueScanState
{
	TimestampTz start_time;    /* the walk begins at this time */
	bool resuming;             /* it resumes where the last one has stopped */
	bool has_more;             /* it has stopped before the end of what is due */
	TimestampTz scanned_up_to; /* it has read everything before this time */
	int64 last_scanned_id;
	TimestampTz next_due_at; /* when the next row is due, if more is false */
} DueScanState;

/* The index to read, and what to do with the rows. */
typedef struct DueScanSpec
{
	StoreTable *table;
	int index;
	int time_column; /* the column of the index that has the time */
	bool
		has_id_column; /* the next column is an id, so a walk can stop between rows of the same time */
	ScanKeyData prefix_key; /* if the time is the second column: the scan key of the first one */
	int max_entries;        /* index entries in one transaction, dead ones included */
	/*
	 * Called for each row that is due and that the snapshot shows. Returns false to end the walk.
	 */
	bool (*callback)(void *arg, TupleTableSlot *slot, TimestampTz at);
	void *callback_arg;
} DueScanSpec;

extern void due_scan_begin(DueScanState *state, const DueScanPass *pass, TimestampTz cursor,
						   TimestampTz earliest_new_due);
extern void due_scan_run(DueScanState *state, const DueScanPass *pass, const DueScanSpec *walk,
						 Snapshot snapshot, TimestampTz now);
extern void due_scan_skip(DueScanPass *pass, TimestampTz due_at, TimestampTz retry_at);
extern void due_scan_skip_locked(DueScanPass *pass, TimestampTz due_at);
extern TimestampTz due_scan_end(const DueScanState *state, DueScanPass *pass, TimestampTz *next);

#endif
