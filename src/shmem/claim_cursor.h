/* claim_cursor.h: where claims start to scan, to skip the index entries of taken tickets */
#ifndef JOBQ_CLAIM_CURSOR_H
#define JOBQ_CLAIM_CURSOR_H

#include "shmem/shmem.h"

/* A copy of one cursor for one claim, and what the claim has scanned. */
typedef struct CursorScan
{
	ClaimCursor *cursor; /* NULL: there is no cursor, and start is before all tickets */
	int32 queue_id;
	int lane;
	int16 priority;
	int64 start;
	int64 span;
	uint64 gen;
	uint64 scans;
	bool contended;
	bool reach_known;
	int nopen;
	CursorInterval open[CURSOR_OPEN_INTERVALS];

	/* The claim fills in the rest. First the open intervals, which it scans in their order: */
	int nscanned;    /* number of intervals that it has scanned completely */
	int64 part_last; /* last ticket seen in the next interval; PG_INT64_MIN: none */
	/* then the tickets from start on: */
	int64 tail_last; /* the last ticket that it has seen; PG_INT64_MIN: none */
	int tail_taken;  /* number of tickets that it has taken */
	bool tail_end;   /* it has seen all of them */
} CursorScan;

/* Sequence numbers that a claim has reserved, and what it has done with them. */
typedef struct CursorRange
{
	QueueSlot *slot;
	CursorScan *scan; /* says which cursor it is */
	CursorInterval interval;

	/* The claim fills in the rest, after a scan without an error: */
	int64 passed; /* the last number that needs no other scan; PG_INT64_MIN: none */
	int taken;    /* number of jobs that it has taken */
} CursorRange;

extern void claim_cursor_announce(QueueSlot *slot, int lane, int priority, int64 lo, int64 hi);
extern bool claim_cursor_first(QueueSlot *slot, int32 queue_id, int lane, int above,
							   CursorScan *scan);
extern bool claim_cursor_open(QueueSlot *slot, int32 queue_id, int lane, int priority,
							  CursorScan *scan);
extern void claim_cursor_finish(QueueSlot *slot, CursorScan *scan);
extern bool claim_cursor_reserve(CursorRange *range, int64 njobs);
extern void claim_cursor_release(CursorRange *range);
extern bool claim_cursor_lane_known(QueueSlot *slot, int lane, uint32 *lost);
extern void claim_cursor_lane_learnt(QueueSlot *slot, int32 queue_id, int lane, uint32 lost);
extern void claim_cursor_set_reach(QueueSlot *slot, const CursorScan *scan, int64 highest);
extern bool claim_cursor_find(QueueSlot *slot, int lane, int priority, CursorScan *scan);
extern bool claim_cursor_is_open(const CursorScan *scan, int64 lo, int64 hi);

#endif
