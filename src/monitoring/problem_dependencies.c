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

/* These must match the LIMITs in problem_check_stuck_jobs(). */
#define MAX_FAILED_PER_JOB 1000
#define MAX_FAILED_PER_QUEUE 5000

#define MAX_STUCK_PROBLEMS 10 /* per queue */
#define MAX_IDS_IN_MESSAGE 5

/* Columns of the query in problem_check_stuck_jobs(), after set_problem_details()'s four. */
enum
{
	COLUMN_DEAD_QUEUE = 5, /* the dependencies' queue, or NULL unless they can be redriven */
	COLUMN_PENDING_IDS,
	COLUMN_FAILED_IDS,
	COLUMN_QUEUE_FAILED /* number of failed dependencies that we read for the queue */
};

/*
 * If all the dead dependencies in a problem_check_stuck_jobs() row have already been reported, add
 * the row's pending jobs to those problems' waiting counts and return true. Otherwise return false.
 */
static bool
attribute_to_root_causes(ProblemScan *scan, uint64 row)
{
	int nfailed;
	const int64 *failed = problem_query_ids(row, COLUMN_FAILED_IDS, &nfailed);
	List *causes = NIL;
	ListCell *lc;

	for (int i = 0; i < nfailed; i++)
	{
		int cause = find_problem_for_job(scan->dead_jobs, failed[i]);

		CHECK_FOR_INTERRUPTS();
		if (cause < 0)
			return false;
		causes = list_append_unique_int(causes, cause);
	}
	foreach (lc, causes)
	{
		Reason *cause = &scan->list.reasons[lfirst_int(lc)];

		/* Other pending jobs might be affected too, and then the count is a lower bound. */
		cause->nwaiting += spi_int64(row, 3);
		cause->more_waiting = cause->nwaiting < scan->npending;
	}
	return true;
}

static const char *
join_ids(const int64 *ids, int n)
{
	StringInfoData buffer;

	initStringInfo(&buffer);
	for (int i = 0; i < n; i++)
		appendStringInfo(&buffer, "%s" INT64_FORMAT, i > 0 ? ", " : "", ids[i]);
	return buffer.data;
}

static void
report_stuck_jobs(ProblemScan *scan, uint64 row)
{
	int npending;
	int nfailed;
	const int64 *pending = problem_query_ids(row, COLUMN_PENDING_IDS, &npending);
	const int64 *failed = problem_query_ids(row, COLUMN_FAILED_IDS, &nfailed);
	const char *dead_queue = spi_text(row, COLUMN_DEAD_QUEUE);
	bool is_cut = spi_int64(row, COLUMN_QUEUE_FAILED) >= MAX_FAILED_PER_QUEUE;
	bool more_failed = is_cut || nfailed >= MAX_FAILED_PER_JOB;
	bool more_pending = is_cut || scan->npending > MAX_PENDING_SCANNED;
	const char *subject = npending == 1
							  ? psprintf("Job " INT64_FORMAT, pending[0])
							  : psprintf("%s%d jobs", more_pending ? "At least " : "", npending);
	const char *object =
		more_failed || nfailed > MAX_IDS_IN_MESSAGE
			? psprintf("%s%d jobs", more_failed ? "at least " : "", nfailed)
			: psprintf("job%s %s", nfailed == 1 ? "" : "s", join_ids(failed, nfailed));
	const char *are_dead = nfailed == 1 && !more_failed ? "is dead" : "are dead";

	reason_add(&scan->list, "stuck_jobs", "%s in queue \"%s\" %s waiting for %s, which %s.%s",
			   subject, spi_text(row, 1), npending == 1 ? "is" : "are", object,
			   dead_queue ? are_dead : "will not complete",
			   dead_queue && more_failed ? " You may have to retry them in several rounds." : "");
	if (dead_queue)
		reason_set_fix(&scan->list, "redrive",
					   reason_format_args("{\"queue\": %s, \"job_ids\": [%s]}",
										  reason_quote_json(dead_queue),
										  join_ids(failed, nfailed)));
	else
		reason_set_fix(&scan->list, "run_now",
					   reason_format_args("{\"job_ids\": [%s]}", join_ids(pending, npending)));
	set_problem_details(scan, row);
	last_problem(scan)->job_id = pending[0];
	last_problem(scan)->more_jobs = npending < scan->npending;
}

/* Account for the jobs in a row that is beyond the queue's limit, in one row without a key. */
static void
summarize_stuck_jobs(ProblemScan *scan, uint64 row, bool is_first)
{
	if (is_first)
		reason_add(&scan->list, "stuck_jobs",
				   "More jobs in queue \"%s\" are waiting for jobs that will not complete. They"
				   " will be listed as the others are resolved.",
				   spi_text(row, 1));
	last_problem(scan)->queue = spi_text(row, 1);
	last_problem(scan)->njobs += spi_int64(row, 3);
	last_problem(scan)->more_jobs = true;
}

/*
 * Report pending jobs whose dependencies finished without completing. Jobs that are waiting for the
 * same dependencies share a row, so that a batch or a fan-out gets just one. We examine the first
 * 200 pending jobs per queue.
 *
 * A dependency that is back in jobq_internal.job has been redriven and may still complete, so we
 * skip it.
 */
void
problem_check_stuck_jobs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, s.failed[1]::text, cardinality(s.pending)::bigint,"
			   " NULL::timestamptz, (SELECT name FROM jobq_internal.queue WHERE id = s.dead_queue),"
			   " s.pending, s.failed, s.total FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT dead_queue, failed, max(total) AS total,"
			   " array_agg(job_id ORDER BY job_id) AS pending"
			   " FROM (SELECT job_id, dead_queue, array_agg(on_job ORDER BY on_job) AS failed,"
			   " (sum(count(*)) OVER ())::bigint AS total"
			   " FROM (SELECT t.job_id, x.on_job, (SELECT d.queue_id"
			   " FROM jobq_internal.dead_letter d WHERE d.id = x.on_job AND NOT d.outdated"
			   " AND d.queue_id = ANY ($1)) AS dead_queue FROM " PENDING_JOBS_SQL " t"
			   " CROSS JOIN LATERAL (SELECT on_job FROM (SELECT d.on_job, d.ended"
			   " FROM jobq_internal.dependency d WHERE d.job_id = t.job_id AND d.ended IS NOT NULL"
			   " ORDER BY d.on_job LIMIT 20000) x WHERE x.ended IN ('D', 'X', 'E', 'R')"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = x.on_job OFFSET 0)"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.outcome o"
			   " WHERE o.job_id = x.on_job AND o.state = 'c' OFFSET 0) LIMIT 1000) x LIMIT 5000) d"
			   " GROUP BY 1, 2) j GROUP BY 1, 2) s"
			   " WHERE q.id = ANY ($1) AND q.created <= $2 ORDER BY q.id, s.failed, s.pending",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now);
	int nproblems = 0; /* for the current queue */

	for (uint64 i = 0; i < n; i++)
	{
		if (i > 0 && strcmp(spi_text(i, 1), spi_text(i - 1, 1)) != 0)
			nproblems = 0;
		if (attribute_to_root_causes(scan, i))
			continue;
		if (nproblems < MAX_STUCK_PROBLEMS)
			report_stuck_jobs(scan, i);
		else
			summarize_stuck_jobs(scan, i, nproblems == MAX_STUCK_PROBLEMS);
		nproblems++;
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
