/* claim_cursor.h: cursors that let claims skip the dead index entries of claimed tickets */
#ifndef JOBQ_CLAIM_CURSOR_H
#define JOBQ_CLAIM_CURSOR_H

#include "shmem/shmem.h"

/* A claim's private copy of a ClaimCursor, plus the progress of its scan. */
typedef struct CursorScan
{
	ClaimCursor *cursor; /* NULL if there is no cursor and we scan from the beginning */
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

	/* The claim fills in the remaining fields. It first scans the open intervals, in order. */
	int nscanned;           /* number of intervals scanned completely */
	int64 partial_last_seq; /* last ticket seen in the next interval, or PG_INT64_MIN */
	/* The claim then scans the tail of the lane, from start_seq onward. */
	int64 tail_last_seq; /* last ticket seen, or PG_INT64_MIN if none */
	int tail_nclaimed;   /* number of tickets claimed */
	bool tail_exhausted; /* did the scan reach the end of the lane? */
} CursorScan;

/* A range of sequence numbers reserved by a claim, plus the result of scanning it. */
typedef struct CursorRange
{
	QueueSlot *slot;
	CursorScan *scan; /* identifies the cursor */
	CursorInterval interval;

	/* The claim sets these fields after a successful scan. */
	int64 last_scanned_seq; /* last sequence number scanned, or PG_INT64_MIN if none */
	int nclaimed;           /* number of jobs claimed */
} CursorRange;

extern void claim_cursor_publish(QueueSlot *slot, int lane, int priority, int64 lo, int64 hi);
extern bool claim_cursor_all_exhausted(QueueSlot *slot, int32 queue_id, GroupFilter group_filter);
extern bool claim_cursor_next_priority(QueueSlot *slot, int32 queue_id, int lane,
									   int after_priority, CursorScan *scan);
extern bool claim_cursor_open(QueueSlot *slot, int32 queue_id, int lane, int priority,
							  CursorScan *scan);
extern void claim_cursor_finish(QueueSlot *slot, CursorScan *scan);
extern void claim_cursor_set_aside(QueueSlot *slot, const CursorScan *scan, uint32 tag, int64 lo,
								   int64 hi);
extern bool claim_cursor_reserve(CursorRange *range, int64 njobs);
extern void claim_cursor_release(CursorRange *range);
extern bool claim_cursor_covers_lane(QueueSlot *slot, int lane, uint32 *inval_count);
extern void claim_cursor_mark_lane_covered(QueueSlot *slot, int32 queue_id, int lane,
										   uint32 inval_count);
extern void claim_cursor_set_max_seq(QueueSlot *slot, const CursorScan *scan, int64 max_seq);
extern bool claim_cursor_find(QueueSlot *slot, int lane, int priority, CursorScan *scan);
extern bool claim_cursor_in_open_interval(const CursorScan *scan, int64 lo, int64 hi);

#endif
