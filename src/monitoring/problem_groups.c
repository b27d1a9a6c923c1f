/*-------------------------------------------------------------------------
 *
 * problem_groups.c
 *		Checks for groups that are blocked, paused, cooling down or waiting for a failing job.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/timestamp.h"

#include "cache/spi.h"
#include "monitoring/explain_queue.h"
#include "monitoring/problem_groups.h"
#include "monitoring/reason.h"
#include "store/error_kind.h"

/* This must match the LIMIT in the queries. A count that reaches it is a lower bound. */
#define MAX_GROUP_JOBS 1000

/* A group that has waited this long for a failing job is critical. */
#define GROUP_RETRYING_GRACE_USECS (10 * USECS_PER_MINUTE)

/*
 * Query for the groups in queues $1 that were blocked or paused as of time $2. The per-queue limit
 * is 10,000 plus the number of pauses, so that paused groups can't crowd out blocked ones.
 */
#define BLOCKED_GROUPS_SQL                                                       \
	"SELECT a.* FROM unnest($1) i CROSS JOIN LATERAL (SELECT *"                  \
	" FROM jobq_internal.blocked_group a WHERE a.queue_id = i AND a.since <= $2" \
	" ORDER BY a.since, a.group_id LIMIT 10000 + (SELECT count(*)"               \
	" FROM jobq_internal.pause p WHERE p.queue_id = i)) a" FAIR_ORDER_BY_SQL(    \
		"i", "a.reason, a.since, a.group_id")

/*
 * Report blocked and paused groups. Blocked groups take precedence, and within each kind, those
 * that have been waiting longest. We count at most MAX_GROUP_JOBS jobs per group.
 *
 * As in the groups view, OFFSET 0 forces the planner to do an index lookup for each group.
 */
void
problem_check_blocked_groups(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, g.group_key, n.jobs, b.since, b.reason, b.dead_job,"
			   " (SELECT left(coalesce(d.last_error, d.reason), 1000)"
			   " FROM jobq_internal.dead_letter d"
			   " WHERE d.id = b.dead_job), p.since, p.paused_by, p.reason"
			   " FROM (" BLOCKED_GROUPS_SQL " LIMIT " PROBLEM_LIMIT_SQL ") b"
			   " JOIN jobq_internal.queue q ON q.id = b.queue_id"
			   " CROSS JOIN LATERAL (SELECT g.group_key FROM jobq_internal.job_group g"
			   " WHERE g.id = b.group_id OFFSET 0) g"
			   " CROSS JOIN LATERAL (SELECT count(*) AS jobs"
			   " FROM (SELECT FROM jobq_internal.group_backlog l"
			   " WHERE l.group_id = b.group_id LIMIT 1000) l) n"
			   " LEFT JOIN LATERAL (SELECT * FROM jobq_internal.pause p WHERE b.reason = 'paused'"
			   " AND p.queue_id = b.queue_id AND p.group_key = g.group_key OFFSET 0) p ON true"
			   " WHERE b.reason = 'blocked' OR n.jobs > 0",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now);

	for (uint64 i = 0; i < n; i++)
	{
		const char *queue = spi_text(i, 1);
		const char *key = spi_text(i, 2);
		bool blocked = strcmp(spi_text(i, 5), "blocked") == 0;
		bool isnull;
		Datum full_error = spi_value(i, 7, &isnull);
		const char *error = isnull ? NULL : store_error_first_line(DatumGetTextPP(full_error));

		if (blocked)
		{
			reason_add(&scan->list, "group_blocked",
					   "Group \"%s\" is blocked by dead job " INT64_FORMAT "%s%s. Call"
					   " unblock_group() to retry the job, or pass head => 'skip' to skip it.",
					   key, spi_int64(i, 6), error ? ": " : "",
					   error ? reason_format_error(error) : "");
			reason_set_fix(&scan->list, "unblock_group",
						   reason_format_args("{\"queue\": %s, \"group_key\": %s}",
											  reason_quote_json(queue), reason_quote_json(key)));
			problem_attach_dead_job(scan, spi_int64(i, 6), error);
			last_problem(scan)->description = psprintf(
				"Group \"%s\" is blocked by dead job " INT64_FORMAT ".", key, spi_int64(i, 6));
		}
		else
			explain_group_pause_row(&scan->list, queue, key, i, 8);
		set_problem_details(scan, i);
		last_problem(scan)->more_jobs = spi_int64(i, 3) >= MAX_GROUP_JOBS;
	}
}

/* Summarize the groups beyond problem_check_blocked_groups()'s limit, by queue and kind. */
void
problem_summarize_unlisted_groups(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, NULL::text, 0::bigint, min(b.since), b.reason, count(*),"
			   " json_agg(b.dead_job)::text FROM (" BLOCKED_GROUPS_SQL " OFFSET " PROBLEM_LIMIT_SQL
			   ") b"
			   " JOIN jobq_internal.queue q ON q.id = b.queue_id GROUP BY q.name, b.reason",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now);

	for (uint64 i = 0; i < n; i++)
	{
		bool blocked = strcmp(spi_text(i, 5), "blocked") == 0;

		reason_add(&scan->list, blocked ? "group_blocked" : "group_paused",
				   "Queue \"%s\" has more %s groups than are listed here (at least"
				   " " INT64_FORMAT " more). See the jobq.groups view for the full list.%s",
				   spi_text(i, 1), spi_text(i, 5), spi_int64(i, 6),
				   blocked ? " Retry their dead jobs to unblock them." : "");
		if (blocked)
			reason_set_fix(&scan->list, "redrive",
						   reason_format_args("{\"queue\": %s, \"job_ids\": %s}",
											  reason_quote_json(spi_text(i, 1)), spi_text(i, 7)));
		set_problem_details(scan, i);
	}
}

/* Report groups in cool-down whose first job has been waiting for at least min_wait. */
void
problem_check_group_cool_downs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, c.group_key, (SELECT count(*)"
			   " FROM (SELECT FROM jobq_internal.group_backlog l"
			   " WHERE l.group_id = g.id LIMIT 1000) l), h.since, c.until"
			   " FROM (SELECT queue_id, group_key, max(until) AS until FROM jobq_internal.cool_down"
			   " WHERE queue_id = ANY ($1) AND group_key <> '' AND until > jobq.clock()"
			   " GROUP BY 1, 2) c JOIN jobq_internal.queue q ON q.id = c.queue_id"
			   " CROSS JOIN LATERAL (SELECT g.id FROM jobq_internal.job_group g"
			   " WHERE g.queue_id = c.queue_id AND g.group_key = c.group_key OFFSET 0) g"
			   " CROSS JOIN LATERAL (SELECT coalesce(l.since, j.created) AS since"
			   " FROM jobq_internal.group_backlog l JOIN jobq_internal.job j ON j.id = l.job_id"
			   " WHERE l.group_id = g.id ORDER BY l.group_seq LIMIT 1) h"
			   " WHERE h.since <= $2" FAIR_ORDER_BY_SQL("c.queue_id",
														"h.since") " LIMIT " PROBLEM_LIMIT_SQL,
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now - scan->min_wait);

	for (uint64 i = 0; i < n; i++)
	{
		explain_group_cool_down(&scan->list, spi_text(i, 1), spi_text(i, 2), spi_int64(i, 5));
		set_problem_details(scan, i);
		last_problem(scan)->more_jobs = spi_int64(i, 3) >= MAX_GROUP_JOBS;
	}
}

/*
 * Subquery that returns the jobs in FIFO groups that may have failed, in the queues $1. A waiting
 * job is found among the 2,000 failures of its queue's oldest jobs. For an active job, "leased"
 * holds the jobs that follow it in its lease. We read the leases through their index, because the
 * table can be mostly empty pages.
 */
#define GROUP_HEADS_SQL                                                                        \
	"(WITH q AS MATERIALIZED (SELECT q.id, i.n FROM unnest($1) WITH ORDINALITY i (id, n)"      \
	" JOIN jobq_internal.queue q USING (id)"                                                   \
	" WHERE q.group_concurrency IS NULL AND q.on_retry = 'hold')"                              \
	" SELECT q.*, f.job_id, b.*, NULL AS started, NULL AS token, NULL AS leased"               \
	" FROM q CROSS JOIN LATERAL (SELECT DISTINCT job_id FROM (SELECT job_id"                   \
	" FROM jobq_internal.failure WHERE queue_id = q.id ORDER BY job_id LIMIT 2000) f) f"       \
	" CROSS JOIN LATERAL (SELECT group_id, not_before, since FROM jobq_internal.group_backlog" \
	" WHERE job_id = f.job_id OFFSET 0) b UNION ALL"                                           \
	" SELECT q.*, l.job_ids[1], l.group_id, NULL, NULL, l.started, l.token, l.job_ids[2:]"     \
	" FROM (SELECT * FROM jobq_internal.lease WHERE group_id > 0 AND attempts[1] > 1"          \
	" ORDER BY token OFFSET 0) l JOIN q ON q.id = l.queue_id)"

/* Columns of the query in problem_check_retrying_groups(), after set_problem_details()'s four. */
enum
{
	COLUMN_JOB_ID = 5,
	COLUMN_ERROR,
	COLUMN_RETRY_AT, /* NULL unless the job is delayed */
	COLUMN_STARTED,  /* NULL unless the job is active */
	COLUMN_QUEUE_NUMBER,
	COLUMN_GROUP_ID,
	COLUMN_READY_SINCE /* NULL unless the job is ready */
};

static void
report_retrying_group(ProblemScan *scan, uint64 row)
{
	QueueStats *stats = &scan->stats[spi_int64(row, COLUMN_QUEUE_NUMBER) - 1];
	int64 job_id = spi_int64(row, COLUMN_JOB_ID);
	TimestampTz retry_at = spi_int64(row, COLUMN_RETRY_AT);
	TimestampTz ready_since = spi_int64(row, COLUMN_READY_SINCE);
	int64 *group_id = palloc(sizeof(int64));
	Reason *problem;

	if (retry_at != 0)
	{
		reason_add(&scan->list, "group_retrying",
				   "Group \"%s\" is waiting for job " INT64_FORMAT ", which has failed and will be"
				   " retried at %s. Fix the cause and retry it now, or cancel it.",
				   spi_text(row, 2), job_id, reason_format_time(retry_at));
		reason_set_fix(&scan->list, "run_now",
					   reason_format_args("{\"job_ids\": [" INT64_FORMAT "]}", job_id));
	}
	else
		reason_add(&scan->list, "group_retrying",
				   "Group \"%s\" is waiting for job " INT64_FORMAT ", which has failed and is %s."
				   " Fix the cause, or cancel the job.",
				   spi_text(row, 2), job_id,
				   spi_int64(row, COLUMN_STARTED) != 0 ? "being retried now"
													   : "waiting for a worker to retry it");
	set_problem_details(scan, row);
	problem = last_problem(scan);
	problem->job_id = job_id;
	problem->more_jobs = problem->njobs >= MAX_GROUP_JOBS;
	problem->is_escalated = scan->now - problem->since >= GROUP_RETRYING_GRACE_USECS;
	problem_attach_error(problem, row, COLUMN_ERROR);

	/* Don't also report these jobs as a backlog, unless the retry itself lacks a worker. */
	if (ready_since != 0 && scan->now - ready_since >= scan->min_wait)
		return;
	*group_id = spi_int64(row, COLUMN_GROUP_ID);
	stats->failing_groups = lappend(stats->failing_groups, group_id);
}

/*
 * Report FIFO groups in which jobs have been waiting for at least min_wait while the first job is
 * retried, whether that job is delayed, ready or active.
 *
 * The wait counts from that job's first failure since it last saved a step, so that one retry in a
 * long backlog is not reported. A job no longer counts as failing once it has saved a step or
 * yielded, or has been running for much longer than any attempt that failed.
 */
void
problem_check_retrying_groups(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT (SELECT name FROM jobq_internal.queue WHERE id = h.id), j.group_key,"
			   " n.jobs, w.since, j.id, left(l.error, 1000), h.not_before, h.started, h.n,"
			   " h.group_id, CASE WHEN h.not_before IS NULL THEN h.since END"
			   " FROM " GROUP_HEADS_SQL " h"
			   " CROSS JOIN LATERAL (SELECT id, group_key, coalesce(free_attempts, 0) AS free,"
			   " coalesce(crashes, 0) AS crashes"
			   " FROM jobq_internal.job WHERE id = h.job_id AND yielded IS NOT TRUE"
			   " AND (left_token >= h.token) IS NOT TRUE OFFSET 0) j"
			   " CROSS JOIN LATERAL (SELECT error, attempt > j.free OR is_free AS is_current,"
			   " least(at, min(at) FILTER (WHERE attempt > j.free - j.crashes) OVER ())"
			   " AS first_at,"
			   " max(at - started) OVER () AS longest FROM jobq_internal.failure"
			   " WHERE job_id = j.id AND attempt > 0 ORDER BY attempt DESC LIMIT 1) l"
			   " CROSS JOIN LATERAL (SELECT count(*) AS jobs, (array_agg(job_id))[1] AS next_id"
			   " FROM (SELECT unnest(h.leased) AS job_id UNION ALL (SELECT job_id"
			   " FROM jobq_internal.group_backlog WHERE group_id = h.group_id"
			   " AND job_id <> j.id ORDER BY group_seq) LIMIT 1000) n) n"
			   " CROSS JOIN LATERAL (SELECT greatest(created, l.first_at) AS since"
			   " FROM jobq_internal.job WHERE id = n.next_id OFFSET 0) w"
			   " WHERE l.is_current AND w.since <= $2"
			   " AND (jobq.clock() - h.started > 2 * l.longest + '1 min') IS NOT TRUE"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.pause p WHERE p.queue_id = h.id"
			   " AND p.group_key IN ('', j.group_key))" FAIR_ORDER_BY_SQL(
				   "h.id", "w.since") " LIMIT " PROBLEM_LIMIT_SQL,
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now - scan->min_wait);

	for (uint64 i = 0; i < n; i++)
		report_retrying_group(scan, i);
}
