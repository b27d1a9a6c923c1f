/*-------------------------------------------------------------------------
 *
 * problem_ready_jobs.c
 *		Checks for ready jobs that workers don't start.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/problem_ready_jobs.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"
#include "shmem/worker_reports.h"

/* Return a problem of this kind that we already reported for the queue, or NULL if none. */
static Reason *
find_problem(ProblemScan *scan, const QueueStats *stats, const char *kind)
{
	for (int i = 0; i < scan->list.count; i++)
	{
		Reason *problem = &scan->list.reasons[i];

		if (strcmp(problem->kind, kind) == 0 && problem->queue &&
			strcmp(problem->queue, stats->queue->name) == 0)
			return problem;
	}
	return NULL;
}

/* Append the number of waiting jobs to a problem's message. */
static void
append_waiting_count(Reason *problem, int64 jobs)
{
	if (problem->description == NULL)
		problem->description = problem->message;
	problem->message = psprintf("%s " INT64_FORMAT " %s waiting.", problem->message, jobs,
								jobs == 1 ? "job is" : "jobs are");
}

/*
 * Return how long a queue can go without being polled before we report no_worker.
 *
 * We allow the full min_wait if a worker is known to be alive, since it may be busy with other
 * queues, or if the oldest job is waiting for its group, since workers then have no reason to poll.
 */
static int64
no_worker_threshold(ProblemScan *scan, const QueueStats *stats)
{
	for (WorkerReport *w = scan->workers; w < scan->workers + scan->nworkers; w++)
		if (!worker_report_is_overdue(w, scan->now) && worker_report_has_queue(w, stats->queue->id))
			return scan->min_wait;
	return stats->oldest_group_key ? scan->min_wait
								   : Min(scan->min_wait, NO_DEQUEUE_THRESHOLD_USECS);
}

/*
 * Report why a queue's ready jobs aren't starting. We do so only if the queue is paused or the jobs
 * have been waiting for at least min_wait.
 */
void
problem_check_ready_jobs(ProblemScan *scan, const QueueStats *stats)
{
	ReasonList *list = &scan->list;
	QueueInfo *queue = stats->queue;
	int initial_count = list->count;
	Reason *problem;
	Reason *cause;

	if (stats->counts[COUNT_READY] <= 0)
		return;
	explain_pause(list, queue);
	if (list->count == initial_count && !TIMESTAMP_IS_NOEND(stats->oldest_ready_at) &&
		scan->now - stats->oldest_ready_at >= scan->min_wait)
	{
		explain_limits(list, queue, NEXT_CLAIM_GRACE_USECS);
		if (list->count == initial_count)
			explain_executors(list, scan->db, queue);
		if (list->count == initial_count)
			explain_workers(list, scan->db, queue, no_worker_threshold(scan, stats));
		if (list->count == initial_count)
			explain_backlog(list, stats);
	}
	if (list->count == initial_count)
		return;
	problem = last_problem(scan);
	cause = find_problem(scan, stats, problem->kind);
	if (cause)
		append_waiting_count(cause, stats->counts[COUNT_READY]);
	else if (problem->key == NULL || !stats->oldest_rate_limited)
		cause = stalls_find_root_cause(&scan->stalls, queue, problem->kind, problem->key);
	if (cause)
	{
		cause->nwaiting += stats->counts[COUNT_READY];
		list->count--;
		return;
	}
	problem->queue = queue->name;
	problem->njobs = stats->counts[COUNT_READY];
	append_waiting_count(problem, problem->njobs);
	/* For a paused queue, keep the time set by explain_pause(). */
	if (!TIMESTAMP_IS_NOEND(stats->oldest_ready_at) && !queue->paused)
		problem->since = stats->oldest_ready_at;
}

/*
 * Add the stalls (unresponsive workers, hung jobs and abandoned transactions) to the result. Call
 * this after problem_check_ready_jobs() has counted the jobs waiting on each.
 */
void
problem_report_stalls(ProblemScan *scan)
{
	for (int i = 0; i < scan->stalls.list.count; i++)
	{
		reason_add_copy(&scan->list, &scan->stalls.list.reasons[i]);
		if (last_problem(scan)->nwaiting > 0)
			append_waiting_count(last_problem(scan), last_problem(scan)->nwaiting);
	}
}
