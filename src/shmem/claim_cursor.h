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
	int64 start_seq;
	int64 seqs_per_job;
	uint64 generation;
	uint64 nscans;
	bool contended;
	bool max_seq_known;
	int nopen;
	CursorInterval open_intervals[CURSOR_MAX_OPEN_INTERVALS];

	/* The claim fills in the rest. First the open intervals, which it scans in their order: */
	int nscanned;           /* number of intervals that it has scanned completely */
	int64 partial_last_seq; /* last ticket seen in the next interval; PG_INT64_MIN: none */
	/* then the tickets from start on: */
	int64 tail_last_seq; /* the last ticket that it has seen; PG_INT64_MIN: none */
	int tail_nclaimed;   /* number of tickets that it has taken */
	bool tail_exhausted; /* it has seen all of them */
} CursorScan;

/* Sequence numbers that a claim has reserved, and what it has done with them. */
typedef struct CursorRange
{
	QueueSlot *slot;
	CursorScan *scan; /* says which cursor it is */
	CursorInterval interval;

	/* The claim fills in the rest, after a scan without an error: */
	int64 last_scanned_seq; /* the last number that needs no other scan; PG_INT64_MIN: none */
	int nclaimed;           /* number of jobs that it has taken */
} CursorRange;

extern void claim_cursor_publish(QueueSlot *slot, int lane, int priority, int64 lo, int64 hi);
extern bool claim_cursor_next_priority(QueueSlot *slot, int32 queue_id, int lane,
									   int after_priority, CursorScan *scan);
extern bool claim_cursor_open(QueueSlot *slot, int32 queue_id, int lane, int priority,
							  CursorScan *scan);
extern void claim_cursor_finish(QueueSlot *slot, CursorScan *scan);
extern bool claim_cursor_reserve(CursorRange *range, int64 njobs);
extern void claim_cursor_release(CursorRange *range);
extern bool claim_cursor_covers_lane(QueueSlot *slot, int lane, uint32 *inval_count);
extern void claim_cursor_mark_lane_covered(QueueSlot *slot, int32 queue_id, int lane,
										   uint32 inval_count);
extern void claim_cursor_set_max_seq(QueueSlot *slot, const CursorScan *scan, int64 max_seq);
extern bool claim_cursor_find(QueueSlot *slot, int lane, int priority, CursorScan *scan);
extern bool claim_cursor_in_open_interval(const CursorScan *scan, int64 lo, int64 hi);

#endif
