/*-------------------------------------------------------------------------
 *
 * due_walk.h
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
 *		due_walk_begin()
 *		due_walk_run(), with a snapshot
 *		commit
 *		due_walk_end()
 *		store the cursor and the time of the next walk in shared memory
 *
 * If the transaction fails, the task must put back the announced time.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_DUE_WALK_H
#define JOBQ_DUE_WALK_H

#include "datatype/timestamp.h"

#include "store/store.h"

/* The state of a pass. The process keeps it between transactions. */
typedef struct DuePass
{
	bool running;          /* the last transaction has not reached the end */
	TimestampTz resume_at; /* the last index entry that it has read */
	int64 resume_id;
	TimestampTz kept;  /* the earliest row that the pass has left; DT_NOEND: none */
	TimestampTz retry; /* when to try these rows again */
	bool busy;         /* it has left rows that other transactions have locked */
	int64 pause;       /* before locked rows are tried again, in microseconds */
} DuePass;

#define DUE_PASS_INIT                       \
	{                                       \
		.kept = DT_NOEND, .retry = DT_NOEND \
	}

/* The walk of one transaction. */
typedef struct DueLook
{
	TimestampTz start;   /* the walk begins at this time */
	bool resume;         /* it resumes where the last one has stopped */
	bool more;           /* it has stopped before the end of what is due */
	TimestampTz reached; /* it has read everything before this time */
	int64 reached_id;
	TimestampTz next; /* when the next row is due, if more is false */
} DueLook;

/* The index to read, and what to do with the rows. */
typedef struct DueWalk
{
	StoreTable *table;
	int index;
	int column;  /* the column of the index that has the time */
	bool has_id; /* the next column is an id, so a walk can stop between rows of the same time */
	ScanKeyData prefix; /* if the time is the second column: the scan key of the first one */
	int limit;          /* index entries in one transaction, dead ones included */
	/*
	 * Called for each row that is due and that the snapshot shows. Returns false to end the walk.
	 */
	bool (*take)(void *arg, TupleTableSlot *slot, TimestampTz at);
	void *arg;
} DueWalk;

extern void due_walk_begin(DueLook *look, const DuePass *pass, TimestampTz cursor,
						   TimestampTz announced);
extern void due_walk_run(DueLook *look, const DuePass *pass, const DueWalk *walk, Snapshot snapshot,
						 TimestampTz now);
extern void due_walk_leave(DuePass *pass, TimestampTz at, TimestampTz until);
extern void due_walk_leave_busy(DuePass *pass, TimestampTz at);
extern TimestampTz due_walk_end(const DueLook *look, DuePass *pass, TimestampTz *next);

#endif
