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
 * Report FIFO groups in which jobs have been waiting for at least min_wait while the first job is
 * retried. We examine each queue's 2,000 failures of the oldest unfinished jobs.
 *
 * The wait counts from that job's first failure since it last saved a step, so that one retry in a
 * long backlog is not reported. If retry_at doesn't match, the job was snoozed or rescheduled.
 */
void
problem_check_retrying_groups(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, j.group_key, n.jobs, w.since, j.id, left(l.error, 1000), l.retry_at"
			   " FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT DISTINCT job_id FROM (SELECT job_id"
			   " FROM jobq_internal.failure WHERE queue_id = q.id ORDER BY job_id LIMIT 2000) f) f"
			   " CROSS JOIN LATERAL (SELECT group_id, not_before FROM jobq_internal.group_backlog"
			   " WHERE job_id = f.job_id AND not_before IS NOT NULL OFFSET 0) b"
			   " CROSS JOIN LATERAL (SELECT id, group_key, free_attempts FROM jobq_internal.job"
			   " WHERE id = f.job_id OFFSET 0) j"
			   " CROSS JOIN LATERAL (SELECT error, retry_at, least(at, min(at) FILTER"
			   " (WHERE attempt > coalesce(j.free_attempts, 0)) OVER ()) AS first_at"
			   " FROM jobq_internal.failure WHERE job_id = j.id ORDER BY attempt DESC LIMIT 1) l"
			   " CROSS JOIN LATERAL (SELECT count(*) AS jobs, (array_agg(job_id))[1] AS next_id"
			   " FROM (SELECT job_id FROM jobq_internal.group_backlog WHERE group_id = b.group_id"
			   " AND job_id <> j.id ORDER BY group_seq LIMIT 1000) n) n"
			   " CROSS JOIN LATERAL (SELECT greatest(created, l.first_at) AS since"
			   " FROM jobq_internal.job WHERE id = n.next_id OFFSET 0) w"
			   " WHERE q.id = ANY ($1) AND l.retry_at = b.not_before AND w.since <= $2"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.pause p WHERE p.queue_id = q.id"
			   " AND p.group_key IN ('', j.group_key))" FAIR_ORDER_BY_SQL(
				   "q.id", "w.since") " LIMIT " PROBLEM_LIMIT_SQL,
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now - scan->min_wait);

	for (uint64 i = 0; i < n; i++)
	{
		int64 job_id = spi_int64(i, 5);
		Reason *problem;

		reason_add(&scan->list, "group_retrying",
				   "Group \"%s\" is waiting for job " INT64_FORMAT ", which has failed and will be"
				   " retried at %s. Fix the cause and retry it now, or cancel it.",
				   spi_text(i, 2), job_id, reason_format_time(spi_int64(i, 7)));
		reason_set_fix(&scan->list, "run_now",
					   reason_format_args("{\"job_ids\": [" INT64_FORMAT "]}", job_id));
		set_problem_details(scan, i);
		problem = last_problem(scan);
		problem->job_id = job_id;
		problem->more_jobs = problem->njobs >= MAX_GROUP_JOBS;
		problem->is_escalated = scan->now - problem->since >= GROUP_RETRYING_GRACE_USECS;
		problem_attach_error(problem, i, 6);
	}
}
