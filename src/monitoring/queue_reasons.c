/*-------------------------------------------------------------------------
 *
 * queue_reasons.c
 *		jobq.explain_queue(), which explains why a queue's ready jobs aren't starting.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "monitoring/explain_handlers.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/oldest_job.h"
#include "monitoring/problems.h"

PG_FUNCTION_INFO_V1(jobq_explain_queue);

/*
 * Explain why the queue's oldest ready job is waiting.
 *
 * If all ready jobs are in blocked, paused or cooling-down groups, report one of those groups. If
 * we have found no other reason and the oldest job is waiting for its group, report that. Finally,
 * report any silent worker or hung job that is the underlying cause.
 */
static void
explain_oldest_job(ReasonList *list, DbSlot *db, QueueInfo *queue)
{
	const char *group_key = NULL;
	QueueStats stats;

	queue_stats_get(db, queue, &stats);
	oldest_job_find(&stats, 1, clock_now());
	if (stats.counts[COUNT_READY] > 0 && TIMESTAMP_IS_NOEND(stats.oldest_ready_at))
		problems_explain_group(list, &stats);
	if (list->count == 0 && stats.oldest_group_key)
	{
		if (privileges_held(queue, PRIVILEGES_TO_READ))
			explain_backlog(list, &stats);
		if (stats.oldest_rate_limited)
			return;
		group_key = stats.oldest_group_key;
	}
	if (list->count > 0 || stats.counts[COUNT_READY] > 0)
		explain_stall(list, 0, db, queue, group_key);
}

/* Report when a worker last polled the queue. */
static void
explain_last_dequeue(ReasonList *list, const QueueInfo *queue)
{
	TimestampTz last = 0;

	if (queue->slot)
	{
		SpinLockAcquire(&queue->slot->mutex);
		last = queue->slot->last_claim_at;
		SpinLockRelease(&queue->slot->mutex);
	}
	if (last == 0)
		return;
	reason_add(list, "last_dequeue", "A worker last polled the queue at %s.",
			   reason_format_time(last));
}

/*
 * explain_queue(queue): report what is keeping a queue's ready jobs from starting, followed by its
 * last poll time and job counts.
 *
 * Raises 22004 if the queue name is null, and 42501 or 42704 for an inaccessible queue.
 */
Datum
jobq_explain_queue(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("explain_queue", CALL_READS);
	QueueInfo *queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGES_TO_MONITOR);
	ReasonList list = {0};

	explain_pause(&list, queue);
	explain_server(&list);
	explain_limits(&list, queue, 0);
	explain_executors(&list, db, queue);
	explain_workers_promptly(&list, 0, db, queue);
	explain_oldest_job(&list, db, queue);
	explain_handlers(&list, queue);
	explain_last_dequeue(&list, queue);
	explain_counts(&list, db, queue);
	reason_emit_rows(fcinfo, &list);
	return (Datum) 0;
}
