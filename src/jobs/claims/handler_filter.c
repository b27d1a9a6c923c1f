/*-------------------------------------------------------------------------
 *
 * handler_filter.c
 *		Lets an executor's claim pass over the jobs of saturated handlers.
 *
 * A handler is saturated when it is at its concurrency limit. In a queue with several handlers, an
 * executor acquires a handler before it claims that handler's jobs, and leaves all other tickets
 * untouched. A group's ticket belongs to the handler of the group's first job.
 *
 * Finding a ticket's handler means reading its job, so we avoid doing that twice. The cursor moves
 * past the skipped tickets, and keeps them in one open interval per handler. Executors ignore that
 * interval while its handler is saturated.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "utils/builtins.h"

#include "base/clock.h"
#include "base/minmax.h"
#include "cache/handler_cache.h"
#include "jobs/claims/handler_filter.h"
#include "shmem/executor_slots.h"

/* An executor wakes the others when it releases a handler. This covers one that exits instead. */
#define SATURATED_RETRY_USECS USECS_PER_SEC

/*
 * Return a palloc'd filter for one claim, or NULL if the queue has only one handler, whose limit is
 * enforced when executors are assigned to the queue.
 */
HandlerFilter *
handler_filter_create(QueueInfo *queue)
{
	int n = handler_count(queue);
	uint32 all_ids = 0;
	HandlerFilter *filter;

	if (n <= 1)
		return NULL;
	filter = palloc0(offsetof(HandlerFilter, handlers) + n * sizeof(FilteredHandler));
	filter->queue = queue;
	filter->nhandlers = n;
	for (int i = 0; i < n; i++)
		all_ids += handler_get_nth(queue, i)->id;
	for (int i = 0; i < n; i++)
	{
		const HandlerInfo *handler = handler_get_nth(queue, i);

		filter->handlers[i].id = handler->id;
		filter->handlers[i].concurrency = handler->concurrency;
		/* Adding or dropping a handler moves jobs between handlers, so it changes every tag. */
		filter->handlers[i].tag = hash_combine(handler->id, all_ids) | 1;
	}
	return filter;
}

static void
mark_saturated(HandlerFilter *filter, FilteredHandler *handler)
{
	handler->saturated = true;
	filter->queue->retry_at =
		min_int64(filter->queue->retry_at, clock_now() + SATURATED_RETRY_USECS);
}

/* Does the interval hold only a saturated handler's tickets? */
static bool
interval_is_saturated(HandlerFilter *filter, const CursorInterval *interval)
{
	for (int i = 0; i < filter->nhandlers; i++)
	{
		FilteredHandler *handler = &filter->handlers[i];

		if (handler->tag != interval->tag)
			continue;
		if (executor_slot_handler_is_saturated(handler->id, handler->concurrency))
			mark_saturated(filter, handler);
		return handler->saturated;
	}
	return false;
}

static int
compare_intervals(const void *a, const void *b)
{
	int64 lo_a = ((const CursorInterval *) a)->lo;
	int64 lo_b = ((const CursorInterval *) b)->lo;

	return (lo_a > lo_b) - (lo_a < lo_b);
}

/*
 * Remove the saturated handlers' intervals from our copy of a cursor, and sort the rest. The
 * intervals overlap, so in any other order we could meet a handler's later job first.
 */
void
handler_filter_begin_scan(HandlerFilter *filter, CursorScan *scan)
{
	int kept = 0;

	filter->nskipped = 0;
	for (int i = 0; i < filter->nhandlers; i++)
	{
		filter->handlers[i].skipped_lo = PG_INT64_MAX;
		filter->handlers[i].skipped_hi = PG_INT64_MIN;
	}
	for (int i = 0; i < scan->nopen; i++)
		if (!interval_is_saturated(filter, &scan->open_intervals[i]))
			scan->open_intervals[kept++] = scan->open_intervals[i];
	scan->nopen = kept;
	qsort(scan->open_intervals, kept, sizeof(CursorInterval), compare_intervals);
}

/* Return the handler for a ticket's job, or NULL if the job is missing or has no handler. */
static const HandlerInfo *
find_ticket_handler(QueueInfo *queue, GroupLeaseTables *tables, Snapshot snapshot,
					const Ticket *ticket)
{
	StoreTable *jobs = store_ensure_open(&tables->job, TABLE_JOB);
	BacklogRow head = {.job_id = ticket->job_id, .job_tid = ticket->job_tid};
	const HandlerInfo *handler;
	text *name;
	char *cname;

	if (ticket->group_id > 0 &&
		!store_backlog_head(store_ensure_open(&tables->backlog, TABLE_GROUP_BACKLOG), snapshot,
							ticket->group_id, ticket->from_group_seq, &head))
		return NULL;
	store_ensure_read_slot(jobs);
	if (!store_job_fetch(jobs, snapshot, head.job_id, &head.job_tid, jobs->read_slot))
		return NULL;
	name = slot_text(jobs->read_slot, Anum_job_name);
	cname = name ? text_to_cstring(name) : NULL;
	handler = handler_find(queue, cname);
	if (cname)
		pfree(cname);
	return handler;
}

/*
 * Check whether the executor may claim a ticket, and acquire its handler if so. has_jobs means that
 * we have claimed jobs already, and must keep their handler.
 */
bool
handler_filter_accepts(HandlerFilter *filter, GroupLeaseTables *tables, Snapshot snapshot,
					   const Ticket *ticket, bool has_jobs)
{
	const HandlerInfo *info = find_ticket_handler(filter->queue, tables, snapshot, ticket);
	FilteredHandler *handler = NULL;

	for (int i = 0; info && i < filter->nhandlers && handler == NULL; i++)
		if (filter->handlers[i].id == info->id)
			handler = &filter->handlers[i];
	if (handler == NULL)
		return true; /* the attempt will fail without running anything */
	if (!handler->saturated && !has_jobs)
	{
		if (executor_slot_acquire_handler(handler->id, handler->concurrency))
			filter->acquired = handler;
		else
			mark_saturated(filter, handler);
	}
	if (handler == filter->acquired)
		return true;
	handler->skipped_lo = Min(handler->skipped_lo, ticket->seq);
	handler->skipped_hi = Max(handler->skipped_hi, ticket->seq);
	filter->nskipped++;
	return false;
}

/* Record the skipped tickets in the shared cursor. Must precede claim_cursor_finish(). */
void
handler_filter_end_scan(HandlerFilter *filter, const CursorScan *scan)
{
	for (int i = 0; i < filter->nhandlers; i++)
	{
		const FilteredHandler *handler = &filter->handlers[i];

		if (handler->skipped_lo <= handler->skipped_hi)
			claim_cursor_set_aside(filter->queue->slot, scan, handler->tag, handler->skipped_lo,
								   handler->skipped_hi);
	}
}
