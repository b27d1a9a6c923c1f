/*-------------------------------------------------------------------------
 *
 * problem_failures.c
 *		Checks for expired leases, and for jobs that are failing, dead or lost.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/datum.h"
#include "utils/timestamp.h"

#include "base/counters.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"
#include "monitoring/explain_schedules.h"
#include "monitoring/problem_failures.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"
#include "monitoring/recent_dead_jobs.h"
#include "shmem/queue_flow.h"
#include "store/store.h"
#include "store/store_entry_scan.h"

/* This must match the LIMIT in the query. A count that reaches it is a lower bound. */
#define MAX_LOST_JOBS 10000

/*
 * Report lost_leases when this many leases expire in an hour. A few are to be expected from worker
 * restarts.
 */
#define LOST_LEASES_THRESHOLD 10

/* Return a phrase that describes the period covered by a queue's per-minute counters. */
static const char *
describe_counter_period(const ProblemScan *scan, const QueueInfo *queue)
{
	if (queue->predates_restart && scan->now - scan->db->totals_since < USECS_PER_HOUR)
		return "since the server started";
	return "in about the last hour"; /* 59 full minutes plus the current one */
}

/* Report a queue in which too many leases have expired during the last hour. */
void
problem_check_lost_leases(ProblemScan *scan, QueueInfo *queue)
{
	FlowPeriod steps[FLOW_MINUTES];
	int64 lost = 0;
	int first = FLOW_MINUTES;

	if (queue->slot == NULL)
		return;
	queue_flow_read(queue->slot, scan->now, false, steps);
	for (int i = FLOW_MINUTES - 1; i >= 0; i--)
	{
		lost += steps[i].values[FLOW_EXPIRED_LEASES];
		if (steps[i].values[FLOW_EXPIRED_LEASES] > 0)
			first = i;
	}
	if (lost < LOST_LEASES_THRESHOLD)
		return;
	reason_add(&scan->list, "lost_leases",
			   INT64_FORMAT " leases in queue \"%s\" expired %s. Workers are crashing or"
							" failing to renew their leases. Check the worker logs.",
			   lost, queue->name, describe_counter_period(scan, queue));
	last_problem(scan)->began_earlier = true;
	last_problem(scan)->queue = queue->name;
	last_problem(scan)->since =
		(scan->now / USECS_PER_MINUTE - (FLOW_MINUTES - 1 - first)) * USECS_PER_MINUTE;
}

/* Describe how many attempts have failed recently, as a clause, or return "" if none have. */
static const char *
describe_recent_failures(const ProblemScan *scan, const QueueInfo *queue)
{
	FlowPeriod steps[FLOW_MINUTES];
	int64 failed = 0;

	if (queue->slot == NULL)
		return "";
	queue_flow_read(queue->slot, scan->now, false, steps);
	for (int i = 0; i < FLOW_MINUTES; i++)
		failed += steps[i].values[FLOW_FAILED];
	return failed == 0 ? ""
					   : psprintf(": " INT64_FORMAT " attempt%s failed %s", failed,
								  failed == 1 ? "" : "s", describe_counter_period(scan, queue));
}

/*
 * Report queues with a job whose latest run failed on its third attempt or later, since jobs can
 * take hours to exhaust their retries. We try the job that did so last, and then the oldest jobs'
 * failures, because those jobs have had the most attempts. Must not be called inside an SPI scope.
 */
void
problem_check_retrying_jobs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.n, f.job_id, l.error, l.at"
			   " FROM ROWS FROM (unnest($1), unnest($2)) WITH ORDINALITY q (id, latest, n)"
			   " CROSS JOIN LATERAL (SELECT f.job_id FROM ("
			   "SELECT job_id, attempt FROM jobq_internal.failure"
			   " WHERE q.latest > 0 AND job_id = q.latest AND queue_id = q.id"
			   " UNION ALL (SELECT job_id, attempt FROM jobq_internal.failure"
			   " WHERE queue_id = q.id ORDER BY job_id LIMIT 2000)) f"
			   " WHERE f.attempt >= 3 AND EXISTS (SELECT FROM jobq_internal.job j"
			   " WHERE j.id = f.job_id AND j.yielded IS NOT TRUE"
			   " AND f.attempt - coalesce(j.free_attempts, 0) >= 3 OFFSET 0) LIMIT 1) f"
			   " CROSS JOIN LATERAL (SELECT left(error, 1000) AS error, at"
			   " FROM jobq_internal.failure WHERE job_id = f.job_id"
			   " ORDER BY attempt DESC LIMIT 1) l",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, INT8ARRAYOID}};
	bool *can_read = palloc(scan->nqueues * sizeof(bool));
	Datum *ids = palloc(scan->nqueues * sizeof(Datum));
	Datum values[2] = {scan->queue_ids};
	uint64 n;

	for (int i = 0; i < scan->nqueues; i++)
	{
		ids[i] = Int64GetDatum(scan->stats[i].repeated_failure_job_id);
		can_read[i] = privileges_held(scan->stats[i].queue, PRIVILEGES_TO_READ);
	}
	values[1] = PointerGetDatum(construct_array(ids, scan->nqueues, INT8OID, sizeof(int64),
												FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	spi_begin(&scan->scope);
	n = spi_run(&query, values, NULL);
	MemoryContextSwitchTo(scan->scope.caller_context);
	for (uint64 i = 0; i < n; i++)
	{
		int64 position = spi_int64(i, 1) - 1;
		QueueInfo *queue = scan->stats[position].queue;

		reason_add(&scan->list, "retrying_jobs",
				   "Jobs in queue \"%s\" are failing repeatedly%s. At least one job failed on its"
				   " third attempt or later, most recently at %s.",
				   queue->name, describe_recent_failures(scan, queue),
				   reason_format_time(spi_int64(i, 4)));
		last_problem(scan)->queue = queue->name;
		if (can_read[position])
		{
			last_problem(scan)->job_id = spi_int64(i, 2);
			problem_attach_error(last_problem(scan), i, 3);
		}
	}
	spi_end(&scan->scope);
}

/* Add a dead_jobs problem without a fix. "details" continues the message's first sentence. */
static void
add_dead_jobs_problem(ProblemScan *scan, const char *queue, const ErrorSummary *cause,
					  const char *details)
{
	Reason *problem;

	reason_add(&scan->list, "dead_jobs", "%s%d job%s in queue \"%s\" failed permanently%s.",
			   cause->capped ? "At least " : "", cause->njobs, cause->njobs == 1 ? "" : "s", queue,
			   details);
	problem = last_problem(scan);
	reason_append_error(problem, cause->error);
	problem->queue = queue;
	problem->key = psprintf(INT64_FORMAT, cause->latest_job_id);
	problem->job_id = cause->latest_job_id;
	problem->error = cause->mixed_kinds ? NULL : cause->error;
	problem->njobs = cause->njobs;
	problem->since = cause->first_failed_at;
	problem->last_at = cause->last_failed_at;
	problem->more_jobs = cause->capped;
}

/*
 * Add a dead_jobs problem for one ErrorSummary. The suggested redrive() call normally lists the job
 * IDs, but if there are too many, it selects jobs by error kind instead. A summary that covers
 * several error kinds always uses IDs, because the only alternative would be to redrive every dead
 * job.
 */
static void
report_dead_jobs(ProblemScan *scan, const QueueStats *stats, const ErrorSummary *cause)
{
	const char *queue = stats->queue->name;
	StringInfoData ids;

	add_dead_jobs_problem(
		scan, queue, cause,
		psprintf("%s%s", cause->mixed_kinds ? " with various errors" : "",
				 cause->nids == 0
					 ? " and expired. To finish the work, pass the job IDs to redrive()."
					   " Otherwise, delete the jobs"
					 : ""));
	initStringInfo(&ids);
	for (int i = 0; i < cause->nids; i++)
	{
		problem_attach_dead_job(scan, cause->ids[i], cause->mixed_kinds ? NULL : cause->error);
		appendStringInfo(&ids, "%s" INT64_FORMAT, i > 0 ? "," : "", cause->ids[i]);
	}
	if (cause->mixed_kinds && stats->queue->commands)
		return; /* they may be unrelated SQL */
	if (cause->nids > 0 && cause->ids_truncated && !cause->mixed_kinds)
		reason_set_fix(&scan->list, "redrive",
					   reason_format_args("{\"queue\": %s, \"error_kind\": %s, \"max_jobs\": %d}",
										  reason_quote_json(queue),
										  reason_quote_json(cause->error_kind),
										  (int) Min(Max(stats->counts[COUNT_DEAD], cause->njobs),
													JOBQ_MAX_ARRAY_LENGTH)));
	else if (cause->nids > 0)
		reason_set_fix(&scan->list, "redrive",
					   reason_format_args("{\"queue\": %s, \"job_ids\": [%s]}",
										  reason_quote_json(queue), ids.data));
	pfree(ids.data);
}

/* Add a dead_jobs problem for the jobs that a bulk redrive skips because of their age. */
static void
report_old_dead_jobs(ProblemScan *scan, const char *queue, const ErrorSummary *old)
{
	add_dead_jobs_problem(scan, queue, old,
						  psprintf(" over %d days ago, so bulk retries skip %s. Retry by ID what"
								   " still needs to run, and delete the rest",
								   JOBQ_BULK_RETRY_DAYS, old->njobs == 1 ? "it" : "them"));
	last_problem(scan)->error = NULL;
}

/*
 * Report schedules that need attention. Returns a bigint array of the dead jobs mentioned in those
 * reports, so that they aren't reported twice.
 */
Datum
problem_check_schedules(ProblemScan *scan)
{
	int first = scan->list.count;
	Datum *ids;
	int n = 0;

	explain_schedules(&scan->list, scan->queue_ids, scan->scope.caller_context);
	ids = palloc((scan->list.count - first + 1) * sizeof(Datum));
	for (int i = first; i < scan->list.count; i++)
	{
		int64 job_id = scan->list.reasons[i].job_id;

		if (strcmp(scan->list.reasons[i].kind, "dead_schedule") != 0)
			continue;
		scan->dead_jobs = link_job_to_problem(scan->dead_jobs, job_id, i);
		ids[n++] = Int64GetDatum(job_id);
	}
	return PointerGetDatum(
		construct_array(ids, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

/*
 * Query the dead jobs that have a problem of their own, because they block a group or are listed in
 * schedule_job_ids. The result is a sorted bigint array. We read at most 10,000 blocked groups.
 */
static void
query_reported_dead_jobs(ProblemScan *scan, Datum schedule_job_ids)
{
	static SpiStatement query = {
		.sql = "SELECT ARRAY(SELECT dead_job FROM (SELECT dead_job FROM jobq_internal.blocked_group"
			   " LIMIT 10000) b WHERE dead_job IS NOT NULL UNION ALL SELECT unnest($1) ORDER BY 1)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT8ARRAYOID}};

	(void) spi_run(&query, &schedule_job_ids, NULL);
	MemoryContextSwitchTo(scan->scope.caller_context);
}

/* Return a bigint array of the jobs that a queue's dead_jobs problems leave to other problems. */
Datum
problem_list_reported_dead_jobs(int32 queue_id)
{
	Datum id = Int32GetDatum(queue_id);
	ProblemScan scan = {.queue_ids = PointerGetDatum(
							construct_array(&id, 1, INT4OID, sizeof(int32), true, TYPALIGN_INT))};
	bool isnull;
	Datum job_ids;

	spi_begin(&scan.scope);
	spi_force_index_scans();
	query_reported_dead_jobs(&scan, problem_check_schedules(&scan));
	job_ids = datumCopy(spi_value(0, 1, &isnull), false, -1);
	spi_end(&scan.scope);
	return job_ids;
}

/*
 * Report dead jobs, except for those already covered because they block a group or are listed in
 * reported_ids. We count up to 5,000 per queue and error kind, or fewer if more than four queues
 * have dead jobs.
 */
void
problem_check_dead_jobs(ProblemScan *scan, Datum reported_ids)
{
	DeadJobScan dead_scan = {.dead_table = store_open_read(TABLE_DEAD_LETTER),
							 .snapshot = store_get_snapshot(),
							 .cutoff = scan->now - JOBQ_BULK_RETRY_USECS};
	int nqueues = 0;

	MemoryContextSwitchTo(scan->scope.caller_context);
	for (int i = 0; i < scan->nqueues; i++)
		nqueues += recent_dead_jobs_exist(&dead_scan, scan->stats[i].queue->id);
	if (nqueues > 0)
	{
		query_reported_dead_jobs(scan, reported_ids);
		dead_scan.excluded_ids = problem_query_ids(0, 1, &dead_scan.nexcluded);
		dead_scan.max_recent_jobs = Max(10, Min(100, 1000 / nqueues));
		dead_scan.max_jobs_per_error_kind = Max(50, Min(5000, 20000 / nqueues));
	}
	for (int i = 0; i < scan->nqueues && nqueues > 0; i++)
	{
		const QueueInfo *queue = scan->stats[i].queue;
		ErrorSummary causes[MAX_ERROR_SUMMARIES];
		ErrorSummary old = old_dead_jobs_summarize(&dead_scan, queue->id);

		recent_dead_jobs_summarize(&dead_scan, queue->id, causes);
		for (int c = 0; c < MAX_ERROR_SUMMARIES && causes[c].njobs > 0; c++)
			report_dead_jobs(scan, &scan->stats[i], &causes[c]);
		if (old.njobs > 0)
			report_old_dead_jobs(scan, queue->name, &old);
	}
	store_release_snapshot(dead_scan.snapshot);
	store_close(dead_scan.dead_table);
}

/* Report jobs whose ticket was found without a job row. Counts up to MAX_LOST_JOBS per queue. */
void
problem_check_lost_jobs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, l.first::text, l.jobs, l.since FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT min(job_id) AS first, count(*) AS jobs,"
			   " min(found) AS since FROM (SELECT * FROM jobq_internal.lost_job"
			   " WHERE queue_id = q.id LIMIT 10000) l) l"
			   " WHERE q.id = ANY ($1) AND l.jobs > 0",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now);

	for (uint64 i = 0; i < n; i++)
	{
		int64 jobs = spi_int64(i, 3);

		reason_add(&scan->list, "lost_jobs",
				   "Queue \"%s\" has lost %s" INT64_FORMAT " job%s because rows were deleted"
				   " directly from jobq_internal.job. Look up the IDs in jobq_internal.lost_job,"
				   " enqueue the lost jobs again, and then purge those records.",
				   spi_text(i, 1), jobs >= MAX_LOST_JOBS ? "at least " : "", jobs,
				   jobs == 1 ? "" : "s");
		reason_set_fix(&scan->list, "purge_queue",
					   reason_format_args("{\"queue\": %s, \"states\": [\"lost\"]}",
										  reason_quote_json(spi_text(i, 1))));
		set_problem_details(scan, i);
		last_problem(scan)->more_jobs = jobs >= MAX_LOST_JOBS;
		last_problem(scan)->began_earlier = jobs >= MAX_LOST_JOBS;
	}
}
