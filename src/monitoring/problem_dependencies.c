/*-------------------------------------------------------------------------
 *
 * problem_dependencies.c
 *		Checks for pending jobs that wait for a failed dependency, a cycle or an open batch.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"

#include "cache/spi.h"
#include "monitoring/explain_dependencies.h"
#include "monitoring/problem_dependencies.h"
#include "monitoring/reason.h"

/* This must match the LIMIT in PENDING_JOBS_SQL. A count that reaches it is a lower bound. */
#define MAX_PENDING_SCANNED 200

/* Subquery that returns the first 200 jobs in queue "q" that are waiting for other jobs. */
#define PENDING_JOBS_SQL                                                    \
	"(SELECT d.job_id FROM jobq_internal.delayed d WHERE d.queue_id = q.id" \
	" AND d.visible_at = 'infinity' ORDER BY d.job_id LIMIT 200)"

/*
 * If the dead dependency in a problem_check_stuck_jobs() row has already been reported, add the
 * row's pending jobs to that problem's waiting count and return true. Otherwise return false.
 */
static bool
attribute_to_root_cause(ProblemScan *scan, uint64 row)
{
	int cause = find_problem_for_job(scan->dead_jobs, spi_int64(row, 7), -1);
	int n;
	const int64 *ids = problem_query_ids(row, 8, &n);

	for (int i = 0; i < n && cause >= 0; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (find_problem_for_job(scan->blocked_jobs, ids[i], cause) >= 0)
			continue;
		scan->blocked_jobs = link_job_to_problem(scan->blocked_jobs, ids[i], cause);

		/*
		 * If there are other pending jobs that might be affected, mark the count as a lower bound.
		 */
		scan->list.reasons[cause].more_waiting =
			++scan->list.reasons[cause].nwaiting < scan->npending;
	}
	return cause >= 0;
}

/*
 * Report pending jobs whose dependencies finished without completing. We examine the first 200
 * pending jobs per queue, and up to 50 dependencies per job.
 *
 * A dependency that is back in jobq_internal.job has been redriven and may still complete, so we
 * skip it.
 */
void
problem_check_stuck_jobs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, s.on_job::text, s.jobs, NULL::timestamptz,"
			   " (SELECT o.name FROM jobq_internal.queue o WHERE o.id = ANY ($1) AND o.id ="
			   " (SELECT d.queue_id FROM jobq_internal.dead_letter d WHERE d.id = s.on_job"
			   " AND NOT d.outdated)),"
			   " to_json(s.job_ids)::text, s.on_job, s.job_ids"
			   " FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT x.on_job, count(*) AS jobs,"
			   " array_agg(t.job_id) AS job_ids"
			   " FROM " PENDING_JOBS_SQL " t"
			   " CROSS JOIN LATERAL (SELECT d.on_job, d.ended FROM jobq_internal.dependency d"
			   " WHERE d.job_id = t.job_id LIMIT 50) x"
			   " WHERE x.ended IN ('D', 'X', 'E', 'R')"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = x.on_job)"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.outcome o"
			   " WHERE o.job_id = x.on_job AND o.state = 'c')"
			   " GROUP BY x.on_job ORDER BY x.on_job LIMIT 10) s"
			   " WHERE q.id = ANY ($1) AND q.created <= $2",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now);
	const char *reported = ""; /* the pending jobs and dead job queue of the last problem */
	const char *dependencies = NULL;

	for (uint64 i = 0; i < n; i++)
	{
		const char *dead_job_queue = spi_text(i, 5);
		const char *subject =
			psprintf("%s %s", spi_text(i, 6), dead_job_queue ? dead_job_queue : "");
		bool several = strcmp(subject, reported) == 0;
		const char *are_dead = several ? "are dead" : "is dead";
		int64 jobs = spi_int64(i, 3);
		bool capped = scan->npending > MAX_PENDING_SCANNED;

		/* Rows are grouped by queue, and queues share no jobs, so reset the list for each queue. */
		if (i > 0 && strcmp(spi_text(i, 1), spi_text(i - 1, 1)) != 0)
			scan->blocked_jobs = NIL;
		if (attribute_to_root_cause(scan, i))
			continue;

		/* If the last problem is about the same jobs, replace it, so that a batch gets one row. */
		if (several)
			scan->list.count--;
		reported = subject;
		dependencies = several ? psprintf("%s, %s", dependencies, spi_text(i, 2)) : spi_text(i, 2);
		reason_add(&scan->list, "stuck_jobs",
				   "%s" INT64_FORMAT " job%s in queue \"%s\" %s waiting for job%s %s, which %s.",
				   capped ? "At least " : "", jobs, jobs == 1 ? "" : "s", spi_text(i, 1),
				   jobs == 1 ? "is" : "are", several ? "s" : "", dependencies,
				   dead_job_queue ? are_dead : "will not complete");
		if (dead_job_queue)
			reason_set_fix(&scan->list, "redrive",
						   reason_format_args("{\"queue\": %s, \"job_ids\": [%s]}",
											  reason_quote_json(dead_job_queue), dependencies));
		else
			reason_set_fix(&scan->list, "run_now",
						   reason_format_args("{\"job_ids\": %s}", spi_text(i, 6)));
		set_problem_details(scan, i);
		last_problem(scan)->more_jobs = jobs < scan->npending;
	}
}

/*
 * Report dependency cycles, which can be created by two concurrent transactions. Every cycle must
 * contain a job that depends on a newer pending job, so we search from the first 10 such edges in
 * each queue.
 */
void
problem_check_dependency_cycles(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, c.job_id::text, 1::bigint, NULL::timestamptz, c.job_id, c.on_job"
			   " FROM jobq_internal.queue q CROSS JOIN LATERAL (SELECT t.job_id, x.on_job"
			   " FROM " PENDING_JOBS_SQL
			   " t CROSS JOIN LATERAL (SELECT d.on_job FROM jobq_internal.dependency d"
			   " WHERE d.job_id = t.job_id AND d.on_job > t.job_id"
			   " AND coalesce(d.ended, 'D') = 'D' LIMIT 5) x"
			   " WHERE EXISTS (SELECT FROM jobq_internal.delayed o WHERE o.job_id = x.on_job"
			   " AND o.visible_at = 'infinity' OFFSET 0) LIMIT 10) c WHERE q.id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now);

	for (uint64 i = 0; i < n; i++)
	{
		if (!dependency_is_in_cycle(spi_int64(i, 5), spi_int64(i, 6)))
			continue;
		reason_add(&scan->list, "dependency_cycle",
				   "Job %s in queue \"%s\" has a circular dependency. Start it with run_now(), or"
				   " cancel it.",
				   spi_text(i, 2), spi_text(i, 1));
		reason_set_fix(&scan->list, "run_now",
					   reason_format_args("{\"job_ids\": [%s]}", spi_text(i, 2)));
		set_problem_details(scan, i);
		last_problem(scan)->more_jobs = true;
	}
}

/*
 * Report up to 10 batches per queue that appear to have been left open: all members have finished,
 * and the newest member finished at least min_wait ago.
 */
void
problem_check_open_batches(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, b.job_id::text, 1::bigint, b.since FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT * FROM (SELECT t.job_id, greatest("
			   "(SELECT j.created FROM jobq_internal.job j WHERE j.id = t.job_id),"
			   " (SELECT max(o.ended) FROM jobq_internal.outcome o WHERE o.job_id ="
			   " (SELECT max(m.job_id) FROM jobq_internal.member m"
			   " WHERE m.batch = t.job_id))) AS since"
			   " FROM " PENDING_JOBS_SQL " t WHERE t.job_id = (SELECT max(d.on_job)"
			   " FROM jobq_internal.dependency d WHERE d.job_id = t.job_id"
			   " AND d.ended IS NULL) OFFSET 0) a"
			   " WHERE a.since <= $2 LIMIT 10) b WHERE q.id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now - scan->min_wait);

	for (uint64 i = 0; i < n; i++)
	{
		reason_add(&scan->list, "open_batch",
				   "Batch %s in queue \"%s\" is still open, but no jobs have been added since %s."
				   " Close the batch if there are no more to add.",
				   spi_text(i, 2), spi_text(i, 1), reason_format_time(spi_int64(i, 4)));
		reason_set_fix(&scan->list, "close_batch",
					   reason_format_args("{\"batch\": %s}", spi_text(i, 2)));
		set_problem_details(scan, i);
	}
}

#define MAX_SIGNALS_SQL CppAsString2(JOBQ_MAX_SIGNALS)

/* Report up to 10 jobs per queue that have no room for another signal. */
void
problem_check_full_inboxes(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, f.job_id::text, 1::bigint, f.since, f.job_id, f.unread"
			   " FROM jobq_internal.queue q CROSS JOIN LATERAL (SELECT i.job_id, m.*"
			   " FROM (SELECT job_id FROM jobq_internal.step WHERE queue_id = q.id AND kind = 'i'"
			   " LIMIT 100) i CROSS JOIN LATERAL (SELECT max(at) AS since,"
			   " count(*) FILTER (WHERE wait IS NULL) AS unread FROM jobq_internal.step"
			   " WHERE job_id = i.job_id AND kind = 'm' HAVING count(*) >= " MAX_SIGNALS_SQL ") m"
			   " LIMIT 10) f WHERE q.id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now);

	for (uint64 i = 0; i < n; i++)
	{
		reason_add(
			&scan->list, "full_inbox",
			"Job %s in queue \"%s\" has reached the limit of %d signals, with " INT64_FORMAT
			" unread, so signal() fails. The job has to read them and call continue_as_new().",
			spi_text(i, 2), spi_text(i, 1), JOBQ_MAX_SIGNALS, spi_int64(i, 6));
		set_problem_details(scan, i);
		last_problem(scan)->job_id = spi_int64(i, 5);
	}
}
