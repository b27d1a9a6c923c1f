/* handler_filter.h: lets an executor's claim pass over the jobs of saturated handlers */
#ifndef JOBQ_HANDLER_FILTER_H
#define JOBQ_HANDLER_FILTER_H

#include "jobs/groups/group_lease.h"
#include "shmem/claim_cursor.h"

/* What a claim knows about one of the queue's handlers. */
typedef struct FilteredHandler
{
	uint32 id;
	int concurrency;
	uint32 tag;     /* identifies the handler's interval in a claim cursor */
	bool saturated; /* stays set for the whole claim, or we could take its jobs out of order */
	/* The range of its tickets that the current scan has passed over. Empty if lo > hi. */
	int64 skipped_lo;
	int64 skipped_hi;
} FilteredHandler;

typedef struct HandlerFilter
{
	QueueInfo *queue;
	FilteredHandler *acquired; /* the handler that we are claiming for, or NULL */
	int64 nskipped;            /* number of tickets that the current scan has passed over */
	int nhandlers;
	FilteredHandler handlers[FLEXIBLE_ARRAY_MEMBER];
} HandlerFilter;

extern HandlerFilter *handler_filter_create(QueueInfo *queue);
extern void handler_filter_begin_scan(HandlerFilter *filter, CursorScan *scan);
extern bool handler_filter_accepts(HandlerFilter *filter, GroupLeaseTables *tables,
								   Snapshot snapshot, const Ticket *ticket, bool has_jobs);
extern void handler_filter_end_scan(HandlerFilter *filter, const CursorScan *scan);

#endif
