/*-------------------------------------------------------------------------
 *
 * problem_ready_jobs.c
 *		Checks for ready jobs that workers don't start, or release because they can't run them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/timestamp.h"

#include "base/counters.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/problem_ready_jobs.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"
#include "shmem/worker_reports.h"

/* Grace period for a rolling deploy, during which old workers release jobs they can't handle. */
#define UNRUNNABLE_GRACE_USECS (10 * USECS_PER_MINUTE)

/* An idle worker would claim a ready job well within this time. */
#define NO_DEQUEUE_THRESHOLD_USECS (10 * USECS_PER_SEC)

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
		explain_limits(list, queue);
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

/*
 * Subquery that returns the jobs that a worker has just released for lack of a handler or a
 * transaction, among queue q's next "limit" delayed tickets. Such jobs become due again within
 * seconds, so we ignore tickets that are hours away. For a group ticket, we examine the group's
 * first job.
 */
#define UNRUNNABLE_JOBS_SQL(limit)                                                                \
	"(SELECT j.*, d.group_id FROM (SELECT * FROM jobq_internal.delayed d WHERE d.queue_id = q.id" \
	" AND d.visible_at < $2 + interval '90 min' ORDER BY d.visible_at LIMIT " limit ") d"         \
	" LEFT JOIN LATERAL (SELECT b.job_id FROM jobq_internal.group_backlog b"                      \
	" WHERE b.group_id = d.group_id ORDER BY b.group_seq LIMIT 1) b ON true"                      \
	" CROSS JOIN LATERAL (SELECT * FROM jobq_internal.unrunnable_job j"                           \
	" WHERE j.id = coalesce(b.job_id, d.job_id) OFFSET 0) j)"
#define UNRUNNABLE_PROBE_SQL UNRUNNABLE_JOBS_SQL("200")
#define UNRUNNABLE_SCAN_SQL UNRUNNABLE_JOBS_SQL("5000")

/*
 * Report jobs that workers keep releasing because they lack a handler or a transaction for them.
 * This is a notice once a job is min_wait old, and critical after the grace period. The newer
 * jobs with its name are counted too.
 *
 * A healthy queue costs 200 tickets. If those include such a job, we examine 5,000, so that one
 * name with many jobs doesn't hide the others. We count up to 100 jobs in each of their groups.
 */
void
problem_check_unrunnable_jobs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, n.name, n.jobs, n.since, n.no_handler::int::bigint, n.job_id,"
			   " n.error, n.behind, n.group_key"
			   " FROM (SELECT * FROM jobq_internal.queue q WHERE q.id = ANY ($1)"
			   " AND EXISTS " UNRUNNABLE_PROBE_SQL " OFFSET 0) q"
			   " CROSS JOIN LATERAL (SELECT j.name, count(*) AS jobs, min(j.created) AS since,"
			   " j.no_handler, min(j.id) AS job_id,"
			   " (array_agg(left(j.returned, 1000) ORDER BY j.id))[1] AS error,"
			   " sum(g.behind)::bigint AS behind,"
			   " min(j.group_key) FILTER (WHERE g.behind > 0) AS group_key"
			   " FROM " UNRUNNABLE_SCAN_SQL " j"
			   " CROSS JOIN LATERAL (SELECT count(*) AS behind"
			   " FROM (SELECT FROM jobq_internal.group_backlog b"
			   " WHERE b.group_id = j.group_id AND b.job_id <> j.id LIMIT 100) b) g"
			   " GROUP BY j.name, j.no_handler HAVING min(j.created) <= $2"
			   " ORDER BY min(j.created) LIMIT 10) n",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n =
		run_problem_query(scan, &query, scan->now - Min(scan->min_wait, UNRUNNABLE_GRACE_USECS));

	for (uint64 i = 0; i < n; i++)
	{
		const char *name = spi_text(i, 2);
		const char *which = name ? psprintf("named \"%s\"", name) : "without a name";
		const char *group_key = spi_text(i, 9);
		const char *groups =
			group_key
				? psprintf(" Later jobs in their FIFO groups, such as \"%s\", are waiting too.",
						   group_key)
				: "";

		if (spi_int64(i, 5) != 0)
			reason_add(
				&scan->list, "no_handler",
				"Workers on queue \"%s\" have no handler for jobs %s. Start a worker that has"
				" one, or cancel these jobs.%s",
				spi_text(i, 1), which, groups);
		else
		{
			reason_add(&scan->list, "no_transaction",
					   "Workers on queue \"%s\" cannot begin the transaction for some jobs %s. Fix"
					   " the cause, or cancel these jobs.%s",
					   spi_text(i, 1), which, groups);
			last_problem(scan)->job_id = spi_int64(i, 6);
			problem_attach_error(last_problem(scan), i, 7);
		}
		set_problem_details(scan, i);
		last_problem(scan)->nwaiting = spi_int64(i, 8);
		last_problem(scan)->is_escalated = scan->now - spi_int64(i, 4) >= UNRUNNABLE_GRACE_USECS;
		/* The results are incomplete, because the query misses jobs that are currently ready. */
		last_problem(scan)->more_jobs = last_problem(scan)->began_earlier = true;
	}
}
