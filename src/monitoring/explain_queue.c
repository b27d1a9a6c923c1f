/*-------------------------------------------------------------------------
 *
 * explain_queue.c
 *		Explain queue-wide reasons for waiting, which apply regardless of a job's group or name.
 *
 * Each function covers one topic, and adds messages only if they apply. They are shared by
 * explain_job(), explain_queue() and problems().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/guc.h"
#include "base/minmax.h"
#include "cache/handler_cache.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "jobs/claims/limit.h"
#include "jobs/claims/rate.h"
#include "monitoring/explain_commands.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_settings.h"
#include "monitoring/oldest_job.h"
#include "shmem/executor_share.h"
#include "shmem/executor_slots.h"
#include "shmem/worker_reports.h"

/* Report conditions that prevent any job from running on this server or in this database. */
void
explain_server(ReasonList *list)
{
	if (!jobq_enabled)
		reason_add(list, "disabled", "Jobs cannot run on this server because jobq.enabled is off.");
	if (!installation_is_adopted())
	{
		reason_add(list, "not_adopted",
				   "Jobs cannot run in this database because it is a copy that has not been"
				   " adopted.");
		reason_set_fix(list, "adopt", "{}");
	}
	if (RecoveryInProgress())
		reason_add(list, "standby", "Jobs cannot run on this server because it is a standby.");
}

/*
 * Rewrite the most recently added message, "<subject> is paused", to say who paused it, when and
 * why. The details come from three consecutive columns of an SPI result row (since, paused_by,
 * reason), starting at "column". If they are null, the message is left unchanged.
 */
static void
describe_pause_details(ReasonList *list, const char *subject, uint64 row, int column)
{
	Reason *pause = &list->reasons[list->count - 1];
	bool isnull;
	Datum since = spi_value(row, column, &isnull);

	if (isnull)
		return;
	pause->since = DatumGetTimestampTz(since);
	pause->paused_by = spi_text(row, column + 1);
	pause->pause_reason = spi_text(row, column + 2);
	pause->message = psprintf("%s was paused by %s at %s%s.", subject, pause->paused_by,
							  reason_format_time(pause->since),
							  pause->pause_reason ? psprintf(": %s", pause->pause_reason) : "");
}

/*
 * Look up a jobq_internal.pause row and pass it to describe_pause_details(). An empty group_key
 * refers to the whole queue.
 */
static void
fetch_pause_details(ReasonList *list, int32 queue_id, const char *group_key, const char *subject)
{
	static SpiStatement query = {.sql = "SELECT since, paused_by, reason FROM jobq_internal.pause"
										" WHERE queue_id = $1 AND group_key = $2",
								 .expected = SPI_OK_SELECT,
								 .nargs = 2,
								 .argtypes = {INT4OID, TEXTOID}};
	Datum values[] = {Int32GetDatum(queue_id), CStringGetTextDatum(group_key)};
	SpiScope scope;

	spi_begin(&scope);
	if (spi_run(&query, values, NULL) > 0)
	{
		MemoryContextSwitchTo(scope.caller_context);
		describe_pause_details(list, subject, 0, 1);
	}
	spi_end(&scope);
}

void
explain_pause(ReasonList *list, const QueueInfo *queue)
{
	const char *subject = psprintf("Queue \"%s\"", queue->name);

	if (!queue->paused)
		return;
	reason_add(list, "queue_paused", "%s is paused.", subject);
	fetch_pause_details(list, queue->id, "", subject);
	reason_set_fix(list, "resume_queue",
				   reason_format_args("{\"queue\": %s}", reason_quote_json(queue->name)));
}

/* Report that a group is paused. Returns the message's subject, for describe_pause_details(). */
static const char *
describe_paused_group(ReasonList *list, const char *queue, const char *group_key)
{
	const char *subject = psprintf("Group \"%s\"", group_key);

	reason_add(list, "group_paused", "%s is paused.", subject);
	reason_set_fix(list, "resume_group",
				   reason_format_args("{\"queue\": %s, \"group_key\": %s}",
									  reason_quote_json(queue), reason_quote_json(group_key)));
	return subject;
}

/* Report that a group is paused, including who paused it, when and why. */
void
explain_group_pause(ReasonList *list, int32 queue_id, const char *queue, const char *group_key)
{
	fetch_pause_details(list, queue_id, group_key, describe_paused_group(list, queue, group_key));
}

/*
 * Like explain_group_pause(), but for callers whose current SPI result already contains since,
 * paused_by and reason from jobq_internal.pause, starting at the given column.
 */
void
explain_group_pause_row(ReasonList *list, const char *queue, const char *group_key, uint64 row,
						int column)
{
	describe_pause_details(list, describe_paused_group(list, queue, group_key), row, column);
}

/* Report that a group's jobs can't start because of a cool_down() call. */
void
explain_group_cool_down(ReasonList *list, const char *queue, const char *group_key,
						TimestampTz until)
{
	reason_add(list, "group_cool_down", "Group \"%s\" is cooling down until %s.", group_key,
			   reason_format_time(until));
	reason_set_fix(list, "resume_group",
				   reason_format_args("{\"queue\": %s, \"group_key\": %s}",
									  reason_quote_json(queue), reason_quote_json(group_key)));
}

/*
 * Report which queue limit, if any, is preventing more jobs from starting. If grace_usecs is not 0,
 * also report a limit that did so that long ago, and ignore a rate limit that no worker waits for.
 */
void
explain_limits(ReasonList *list, QueueInfo *queue, int64 grace_usecs)
{
	TimestampTz now = clock_now();
	TimestampTz next_start;
	bool is_full;
	bool has_capacity;
	bool was_throttled;

	/*
	 * Check the concurrency limit in two ways. Only the counts in shared memory include in-flight
	 * claims, but they are unavailable for a while after a restart. Throttling can end or begin
	 * while we look, so check for it both before and after.
	 */
	rate_load_state(queue);
	next_start = limit_next_start_time(queue);
	is_full = limit_concurrency_reached(queue);
	has_capacity = limit_has_capacity(queue) && !is_full;
	was_throttled =
		rate_was_recently_throttled(queue, Max(grace_usecs, RATE_RECENT_THROTTLE_USECS));
	next_start = max_int64(next_start, limit_next_start_time(queue));
	if (grace_usecs > 0 && rate_outpaces_workers(queue) && !limit_in_cool_down(queue))
	{
		has_capacity = !is_full;
		next_start = DT_NOBEGIN;
		was_throttled = false;
	}
	if (has_capacity && !was_throttled && next_start <= now &&
		(grace_usecs == 0 || !limit_was_full_since(queue, now - grace_usecs)))
		return;
	if (limit_in_cool_down(queue))
	{
		reason_add(list, "cool_down", "Queue \"%s\" is cooling down until %s.", queue->name,
				   reason_format_time(queue->cool_down_until));
		reason_set_fix(list, "resume_queue",
					   reason_format_args("{\"queue\": %s}", reason_quote_json(queue->name)));
	}
	else if (next_start > now || (was_throttled && !is_full) || queue->concurrency == 0)
	{
		reason_add(list, "rate_limit",
				   "Queue \"%s\" has reached its rate limit and is throttled until %s.",
				   queue->name, reason_format_time(Max(next_start, now)));
		if (queue->rate_limit > 0)
			reason_set_fix(list, "alter_queue",
						   reason_format_args("{\"queue\": %s, \"rate_limit\": %d}",
											  reason_quote_json(queue->name), queue->rate_limit));
	}
	else
	{
		reason_add(list, "concurrency", "Queue \"%s\" has reached its concurrency limit.",
				   queue->name);
		reason_set_fix(list, "alter_queue",
					   reason_format_args("{\"queue\": %s, \"concurrency\": %d}",
										  reason_quote_json(queue->name), queue->concurrency));
	}
}

/* If the queue has in-database handlers, report anything that keeps executors from running them. */
void
explain_executors(ReasonList *list, DbSlot *db, QueueInfo *queue)
{
	ExecutorSlotCount count;
	int allowed;

	if (RecoveryInProgress() || handler_count(queue) == 0)
		return;
	if (handlers_stopped())
	{
		reason_add(list, "handlers_stopped",
				   "In-database handlers were stopped with stop_handlers().");
		reason_set_fix(list, "start_handlers", "{}");
		return;
	}
	if (handler_any_matches(queue, handler_is_unconfirmed))
	{
		reason_add(
			list, "unconfirmed_handler",
			queue->commands
				? "The commands in queue \"%s\" are not confirmed for their role. Review"
				  " them, then pass them to schedule_sql() or enqueue_sql() again."
				: "Queue \"%s\" has an unconfirmed in-database handler. Review the function,"
				  " then confirm it by calling set_handler() as the role that should run it.",
			queue->name);
		return;
	}
	if (queue->commands)
	{
		explain_command_capacity(list, queue);
		return;
	}
	count = executor_slot_count(MyDatabaseId);
	allowed = queue->slot ? (int) pg_atomic_read_u32(&queue->slot->max_executors) : 0;
	if (jobq_max_executors == 0)
		reason_add(list, "no_executor",
				   "In-database handlers cannot run because jobq.max_executors is 0.");
	else if (allowed > 0 && executor_slot_count_for_queue(MyDatabaseId, queue->id) >= allowed)
		reason_add(list, "handler_concurrency",
				   "Queue \"%s\" has reached its in-database handler concurrency limit of %d.",
				   queue->name, allowed);
	else if (jobq_shared->worker_slots_full)
		reason_add(list, "no_executor",
				   "Cannot start an executor because all background worker slots are in use."
				   " Raise max_worker_processes and restart the server.");
	else if (count.nfree == 0 && count.num_unassigned == 0)
		reason_add(list, "no_executor",
				   "All executors are busy. Consider raising jobq.max_executors (currently %d),"
				   " which requires a server restart.",
				   jobq_max_executors);
	else if (allowed > 0 && executor_share_capacity(queue->slot) == 0)
		reason_add(list, "no_executor",
				   "Queue \"%s\" cannot use the last free executor, which is reserved for queues"
				   " that have none.",
				   queue->name);
}

/*
 * Count the queue's responding workers. If all of them are drained, set *drained_at to the time of
 * the latest drain request, and otherwise to 0.
 */
static int
count_live_workers(DbSlot *db, const QueueInfo *queue, TimestampTz *drained_at)
{
	static SpiStatement find_drain = {.sql = "SELECT requested FROM jobq_internal.draining_worker"
											 " WHERE worker = $1 AND requested >= $2",
									  .expected = SPI_OK_SELECT,
									  .nargs = 2,
									  .argtypes = {TEXTOID, TIMESTAMPTZOID}};
	int nreports;
	WorkerReport *reports = worker_reports_read(db, &nreports);
	int nlive = 0;

	*drained_at = 0;
	for (WorkerReport *w = reports; w < reports + nreports; w++)
	{
		Datum values[2];
		SpiScope scope;

		if (worker_report_is_overdue(w, clock_now()) || !worker_report_has_queue(w, queue->id))
			continue;
		if (nlive++ > 0 && *drained_at == 0)
			continue;
		values[0] = CStringGetTextDatum(w->name);
		values[1] = TimestampTzGetDatum(w->started_at);
		spi_begin(&scope);
		*drained_at =
			spi_run(&find_drain, values, NULL) > 0 ? max_int64(*drained_at, spi_int64(0, 1)) : 0;
		spi_end(&scope);
	}
	pfree(reports);
	return nlive;
}

static bool
any_worker_drained_since(TimestampTz since)
{
	static SpiStatement query = {
		.sql = "SELECT FROM jobq_internal.draining_worker WHERE requested >= $1 LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	Datum value = TimestampTzGetDatum(since);

	return spi_run_standalone(&query, &value, NULL) > 0;
}

/* Does a worker that isn't drained hold a lease? This finds workers that send no reports. */
static bool
has_undrained_lease(const QueueInfo *queue)
{
	static SpiStatement query = {
		.sql = "SELECT FROM jobq_internal.live_lease l WHERE l.queue_id = $1 AND NOT EXISTS"
			   " (SELECT FROM jobq_internal.draining_worker d WHERE d.worker = l.worker) LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum id = Int32GetDatum(queue->id);

	return spi_run_standalone(&query, &id, NULL) > 0;
}

/* Return true if a job that any worker could claim has been ready since the cutoff or earlier. */
static bool
has_unclaimed_job(DbSlot *db, QueueInfo *queue, TimestampTz cutoff)
{
	QueueStats stats;

	queue_stats_get(db, queue, &stats);
	oldest_job_find(&stats, 1, cutoff);
	return stats.oldest_ready_at <= cutoff && stats.oldest_group_key == NULL;
}

/*
 * Report that a queue has no worker if it hasn't been polled for threshold_usecs. We skip queues
 * with active jobs, since a worker that is busy with a long job will poll again later. If the
 * database is read-only, report that as the cause instead. If all workers are drained, we say so at
 * once. If another worker has polled since, we wait for the threshold, even while the drained ones
 * are finishing their jobs.
 *
 * An idle worker polls only when it is woken, so a responding worker is at fault only if it has
 * left a job unclaimed.
 */
void
explain_workers(ReasonList *list, DbSlot *db, QueueInfo *queue, int64 threshold_usecs)
{
	QueueSlot *slot = queue->slot;
	TimestampTz now = clock_now();
	TimestampTz last_claim_at;
	TimestampTz drained_at;
	TimestampTz drain_cutoff;
	bool is_busy;
	bool is_unpolled;
	bool is_abandoned;
	int nlive;

	if (slot == NULL || queue->paused || RecoveryInProgress())
		return;
	SpinLockAcquire(&slot->mutex);
	last_claim_at = slot->last_claim_at;
	is_busy = (slot->counts_exact && slot->counts[COUNT_ACTIVE] > 0) ||
			  now - slot->last_finish_at < Min(threshold_usecs, NEXT_CLAIM_GRACE_USECS);
	SpinLockRelease(&slot->mutex);
	is_unpolled = now - Max(last_claim_at, db->totals_since) > threshold_usecs;
	is_abandoned = is_unpolled && !is_busy;
	if ((is_abandoned && explain_read_only(list, queue)) || queue->commands)
		return;

	/* Drain requests use the server's clock, even if the test clock is ahead. */
	drain_cutoff = GetCurrentTimestamp() - (now - last_claim_at) - NEXT_CLAIM_GRACE_USECS;
	if (is_unpolled)
		drain_cutoff = DT_NOBEGIN;
	/* Reading the reports is costly, and problems() calls us for every queue with a backlog. */
	if (!is_abandoned && !any_worker_drained_since(drain_cutoff))
		return;
	nlive = count_live_workers(db, queue, &drained_at);
	if (drained_at != 0 &&
		(is_abandoned ||
		 (drained_at >= drain_cutoff && handler_count(queue) == 0 && !has_undrained_lease(queue))))
		reason_add(list, "no_worker",
				   "Every responding worker on queue \"%s\" has been drained. Start another worker,"
				   " or resume one with undrain_worker().",
				   queue->name);
	else if (is_abandoned && (nlive == 0 || has_unclaimed_job(db, queue, now - threshold_usecs)))
		reason_add(list, "no_worker", "No worker has polled queue \"%s\" since %s. %s", queue->name,
				   last_claim_at > 0 ? reason_format_time(last_claim_at) : "the server started",
				   nlive == 0 ? "Check that a worker is running."
							  : "Its workers may be busy with other queues, or have just crashed.");
}

/* Has a worker, responding or not, reported that it serves the queue? */
static bool
has_worker_report(DbSlot *db, const QueueInfo *queue)
{
	int nreports;
	WorkerReport *reports = worker_reports_read(db, &nreports);
	bool found = false;

	for (int i = 0; i < nreports && !found; i++)
		found = worker_report_has_queue(&reports[i], queue->id);
	pfree(reports);
	return found;
}

/*
 * Like explain_workers(), for explain_job() and explain_queue(), which raise no alerts. A killed
 * worker takes most of a minute to go silent, but a job that it leaves unclaimed gives it away
 * sooner. That proves nothing if the list has another reason from index "first" onward, or if the
 * workers send no reports, since those may poll rarely.
 */
void
explain_workers_promptly(ReasonList *list, int first, DbSlot *db, QueueInfo *queue)
{
	bool is_overdue = list->count == first && has_worker_report(db, queue) &&
					  has_unclaimed_job(db, queue, clock_now() - NO_DEQUEUE_THRESHOLD_USECS);

	explain_workers(list, db, queue,
					is_overdue ? NO_DEQUEUE_THRESHOLD_USECS : NO_WORKER_THRESHOLD_USECS);
}

/* Report whether the job found by oldest_job_find() is waiting for its group or for a worker. */
void
explain_backlog(ReasonList *list, const QueueStats *stats)
{
	const char *limit = "whose jobs run one at a time";

	if (stats->oldest_rate_limited)
		limit = "which has reached its rate limit";
	else if (queue_is_parallel(stats->queue))
		limit = "which has reached its concurrency limit";
	if (stats->oldest_group_key)
		reason_add(list, "backlog",
				   "The oldest job in queue \"%s\" has been waiting since %s in group \"%s\","
				   " %s.",
				   stats->queue->name, reason_format_time(stats->oldest_ready_at),
				   stats->oldest_group_key, limit);
	else
		reason_add(list, "backlog",
				   "Queue \"%s\" is falling behind. Its oldest job has been waiting since %s.",
				   stats->queue->name, reason_format_time(stats->oldest_ready_at));
	list->reasons[list->count - 1].key = stats->oldest_group_key;
}

void
explain_counts(ReasonList *list, DbSlot *db, QueueInfo *queue)
{
	QueueStats stats;

	queue_stats_get(db, queue, &stats);
	reason_add(list, "counts",
			   "Jobs in queue \"%s\": " INT64_FORMAT " ready, " INT64_FORMAT " active.",
			   queue->name, stats.counts[COUNT_READY], stats.counts[COUNT_ACTIVE]);
}
