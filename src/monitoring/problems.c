/*-------------------------------------------------------------------------
 *
 * problems.c
 *		jobq.problems(): what keeps jobs from running, and needs attention.
 *
 * Each problem is a row with the statement that fixes it. Those of whole queues come from shared
 * memory and from the first ticket of each queue. The others come from a few statements, each of
 * which reads a limited number of rows. So the cost does not depend on the number of jobs.
 *
 * A problem that is only a symptom of another gets no row, and its jobs are attributed to the root
 * cause. Failures that need human attention never age out. Only retrying_jobs and lost_leases use a
 * time window, because their jobs eventually succeed or die.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/limits.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/explain_dependencies.h"
#include "monitoring/explain_handlers.h"
#include "monitoring/explain_outboxes.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_schedules.h"
#include "monitoring/explain_settings.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/explain_storage.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "monitoring/problems.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"
#include "monitoring/recent_dead_jobs.h"
#include "shmem/queue_flow.h"
#include "shmem/worker_reports.h"

PG_FUNCTION_INFO_V1(jobq_problems);
PG_FUNCTION_INFO_V1(jobq_problem_details);

#define NUM_PROBLEM_COLUMNS 13

/* The columns that _problems() has in addition. */
enum
{
	DETAIL_DESCRIPTION = NUM_PROBLEM_COLUMNS,
	DETAIL_HARM,
	DETAIL_MORE_JOBS,
	DETAIL_MORE_WAITING,
	DETAIL_BEGAN_EARLIER,
	DETAIL_LAST_AT,
	DETAIL_PAUSED_BY,
	DETAIL_PAUSE_REASON,
	DETAIL_SUMMARY,
	NUM_DETAIL_COLUMNS
};

/* The LIMITs of the statements below. A count that reaches one is a lower bound. */
#define MAX_GROUP_JOBS 1000
#define MAX_PENDING_SCANNED 200
#define MAX_LOST_JOBS 10000

/* How long ago a job has used its third or a later attempt that still is a problem. */
#define RECENT_RETRY_WINDOW_USECS (15 * USECS_PER_MINUTE)

/* A deployment may take so long, during which old workers release jobs of new names. */
#define NO_HANDLER_GRACE_USECS (10 * USECS_PER_MINUTE)

/* A worker that has nothing to do takes a ready job in much less time. */
#define NO_DEQUEUE_THRESHOLD_USECS (10 * USECS_PER_SEC)

/* Fewer leases than this can expire in an hour because a worker was restarted. */
#define LOST_LEASES_THRESHOLD 10

/* The first jobs of the queue q that wait for other jobs. */
#define PENDING_JOBS_SQL                                                    \
	"(SELECT d.job_id FROM jobq_internal.delayed d WHERE d.queue_id = q.id" \
	" AND d.visible_at = 'infinity' ORDER BY d.job_id LIMIT 200)"

/*
 * The blocked or paused groups of the queues $1 at the time $2. Reads 10,000 groups of a queue more
 * than it has pauses, so that these hide no blocked one.
 */
#define BLOCKED_GROUPS_SQL                                                       \
	"SELECT a.* FROM unnest($1) i CROSS JOIN LATERAL (SELECT *"                  \
	" FROM jobq_internal.blocked_group a WHERE a.queue_id = i AND a.since <= $2" \
	" ORDER BY a.since, a.group_id LIMIT 10000 + (SELECT count(*)"               \
	" FROM jobq_internal.pause p WHERE p.queue_id = i)) a" FAIR_ORDER_BY_SQL(    \
		"i", "a.reason, a.since, a.group_id")

typedef enum ProblemSeverity
{
	SEVERITY_CRITICAL, /* jobs are lost, or do not run until a user acts */
	SEVERITY_WARNING,  /* jobs fail or are late */
	SEVERITY_NOTICE    /* a user or a setting has asked for it, or it does no harm yet */
} ProblemSeverity;

typedef struct ProblemKind
{
	const char *name;
	ProblemSeverity severity;
	bool blocks_jobs; /* the jobs that it is about wait because of it */

	/*
	 * The message for a user who may not read the queue. NULL: the problem names no job, group or
	 * schedule, and quotes nothing of them.
	 */
	const char *summary;
} ProblemKind;

/* All kinds of problems, the worst first. */
static const ProblemKind problem_kinds[] = {
	{"lost_jobs", SEVERITY_CRITICAL, false, "Jobs were lost."},
	{"damage", SEVERITY_CRITICAL, false, NULL},
	{"disabled", SEVERITY_CRITICAL, false, NULL},
	{"not_adopted", SEVERITY_CRITICAL, false, NULL},
	{"handlers_stopped", SEVERITY_CRITICAL, true, NULL},
	{"no_executor", SEVERITY_CRITICAL, true, NULL},
	{"unconfirmed_handler", SEVERITY_CRITICAL, true, NULL},
	{"unusable_handler", SEVERITY_CRITICAL, false, NULL},
	{"outbox_stalled", SEVERITY_CRITICAL, true, NULL},
	{"outbox_refused", SEVERITY_CRITICAL, true, NULL},
	{"read_only", SEVERITY_CRITICAL, true, NULL},
	{"locked_jobs", SEVERITY_CRITICAL, false, NULL},
	{"silent_worker", SEVERITY_CRITICAL, false, NULL},
	{"no_worker", SEVERITY_CRITICAL, true, NULL},
	{"no_handler", SEVERITY_CRITICAL, true, "Workers have no handler for some jobs."},
	{"group_blocked", SEVERITY_CRITICAL, true, "A group is blocked by a dead job."},
	{"broken_schedule", SEVERITY_CRITICAL, false, "A schedule's next run time cannot be computed."},
	{"unusable_schedule", SEVERITY_CRITICAL, false, "A schedule cannot enqueue its jobs."},
	{"hung_job", SEVERITY_WARNING, false, "A job appears to be hung."},
	{"dead_schedule", SEVERITY_WARNING, false, "A scheduled job failed permanently or expired."},
	{"dead_jobs", SEVERITY_WARNING, false, "Jobs have failed permanently."},
	{"retrying_jobs", SEVERITY_WARNING, false, NULL},
	{"failed_schedule", SEVERITY_WARNING, false, "A schedule's last run failed."},
	{"late_schedule", SEVERITY_WARNING, false, "A schedule is overdue."},
	{"missed_schedule", SEVERITY_WARNING, false, "A schedule has missed a run."},
	{"stuck_jobs", SEVERITY_WARNING, true,
	 "Jobs are waiting for a dependency that will not complete."},
	{"dependency_cycle", SEVERITY_WARNING, true, "Jobs have a circular dependency."},
	{"open_batch", SEVERITY_WARNING, true, "A batch was left open."},
	{"backlog", SEVERITY_WARNING, true, "Jobs have been waiting for a long time."},
	{"lost_leases", SEVERITY_WARNING, false, NULL},
	{"dead_rows", SEVERITY_WARNING, false, NULL},
	{"max_queues", SEVERITY_WARNING, false, NULL},
	{"standby", SEVERITY_NOTICE, false, NULL},
	{"queue_paused", SEVERITY_NOTICE, true, NULL},
	{"group_paused", SEVERITY_NOTICE, true, "A group is paused."},
	{"paused_schedule", SEVERITY_NOTICE, false, "A schedule is paused."},
	{"cool_down", SEVERITY_NOTICE, true, NULL},
	{"group_cool_down", SEVERITY_NOTICE, true, "A group is cooling down."},
	{"rate_limit", SEVERITY_NOTICE, true, NULL},
	{"concurrency", SEVERITY_NOTICE, true, NULL},
	{"handler_concurrency", SEVERITY_NOTICE, true, NULL},
	{"skipped_schedule", SEVERITY_NOTICE, false, "A schedule skipped its last run."},
	{"overdue_history", SEVERITY_NOTICE, false, NULL},
	{"bloated_index", SEVERITY_NOTICE, false, NULL},
};

/* A job, and a problem that it belongs to. */
typedef struct ProblemJobLink
{
	int64 job_id;
	int problem_index; /* position in the list */
} ProblemJobLink;

/* The search for problems. */
typedef struct ProblemScan
{
	DbSlot *db;
	TimestampTz now;
	int64 min_wait;    /* jobs and workers that wait for a shorter time are no problem */
	QueueStats *stats; /* of the queues that the current user may watch */
	int nqueues;
	Datum queue_ids;     /* the ids of these queues, as an array */
	bool has_cool_downs; /* groups of one of them may be cooling down */
	int64 npending;      /* how many of their jobs may be waiting for other jobs */
	WorkerReport *workers;
	int nworkers;
	StallReport stalls;
	SpiScope scope;
	ReasonList list;
	List *dead_jobs;    /* the dead jobs that the problems are about, as Involved */
	List *blocked_jobs; /* the pending jobs that are counted as waiting for them */
} ProblemScan;

/* The last problem that was added. */
static Reason *
last_problem(ProblemScan *scan)
{
	return &scan->list.reasons[scan->list.count - 1];
}

static List *
link_job_to_problem(List *jobs, int64 job_id, int problem)
{
	ProblemJobLink *job = palloc(sizeof(ProblemJobLink));

	*job = (ProblemJobLink){job_id, problem};
	return lappend(jobs, job);
}

/* Returns the problem to which a job belongs, or -1. With problem >= 0, only that one counts. */
static int
find_problem_for_job(const List *jobs, int64 job_id, int problem)
{
	ListCell *lc;

	foreach (lc, jobs)
	{
		const ProblemJobLink *job = lfirst(lc);

		if (job->job_id == job_id && (problem < 0 || job->problem_index == problem))
			return job->problem_index;
	}
	return -1;
}

/* Returns the problem of this kind that the search has found in a queue, or NULL. */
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

/* Says in the message of a problem how many jobs wait. */
static void
append_waiting_count(Reason *problem, int64 jobs)
{
	if (problem->description == NULL)
		problem->description = problem->message;
	problem->message = psprintf("%s " INT64_FORMAT " %s waiting.", problem->message, jobs,
								jobs == 1 ? "job is" : "jobs are");
}

/*
 * Returns how long a queue can be without a dequeue before it counts as having no worker. A worker
 * that is known to be up may be busy with other queues. And no worker asks for a job that waits for
 * its group.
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

/* Explains why the ready jobs of a queue wait, if a worker could take one of them. */
static void
check_ready_jobs(ProblemScan *scan, const QueueStats *stats)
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
	/* For a pause, explain_pause() has set it. */
	if (!TIMESTAMP_IS_NOEND(stats->oldest_ready_at) && !queue->paused)
		problem->since = stats->oldest_ready_at;
}

/* Adds the silent workers and hung jobs, when it is known how many jobs wait because of them. */
static void
report_stalls(ProblemScan *scan)
{
	for (int i = 0; i < scan->stalls.list.count; i++)
	{
		reason_add_copy(&scan->list, &scan->stalls.list.reasons[i]);
		if (last_problem(scan)->nwaiting > 0)
			append_waiting_count(last_problem(scan), last_problem(scan)->nwaiting);
	}
}

/* Names the period that a queue's per-minute counters cover. */
static const char *
describe_counter_period(const ProblemScan *scan, const QueueInfo *queue)
{
	if (queue->predates_restart && scan->now - scan->db->totals_since < USECS_PER_HOUR)
		return "since the server started";
	return "in about the last hour"; /* 59 whole minutes and the current one */
}

/* Counts the leases of a queue that have expired in the last hour. */
static void
check_lost_leases(ProblemScan *scan, QueueInfo *queue)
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

/* Returns the elements of a column that is an array of bigints without nulls. */
static const int64 *
get_id_array_column(uint64 row, int column, int *n)
{
	bool isnull;
	ArrayType *array = DatumGetArrayTypeP(spi_value(row, column, &isnull));

	*n = ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
	return (const int64 *) ARR_DATA_PTR(array);
}

/* Notes that the last problem is about a dead job. The first such job is its example. */
static void
attach_dead_job(ProblemScan *scan, int64 job_id, const char *error)
{
	Reason *problem = last_problem(scan);

	if (problem->job_id == 0)
	{
		problem->job_id = job_id;
		problem->error = error;
	}
	scan->dead_jobs = link_job_to_problem(scan->dead_jobs, job_id, scan->list.count - 1);
}

/*
 * Runs a statement of the search. $1 are the ids of the queues, and $2 is a time. Until the next
 * statement, the caller reads the rows, and allocates memory that lives as long as the answer.
 */
static uint64
run_problem_query(ProblemScan *scan, SpiStatement *statement, TimestampTz time)
{
	Datum values[] = {scan->queue_ids, TimestampTzGetDatum(time)};
	uint64 n = spi_run(statement, values, NULL);

	MemoryContextSwitchTo(scan->scope.caller_context);
	return n;
}

/*
 * Sets the first columns of a row: queue, key, jobs and since. A time that is known already stays.
 */
static void
set_problem_details(ProblemScan *scan, uint64 row)
{
	Reason *problem = last_problem(scan);

	problem->queue = spi_text(row, 1);
	problem->key = spi_text(row, 2);
	problem->njobs = spi_int64(row, 3);
	if (problem->since == 0)
		problem->since = spi_int64(row, 4);
}

/*
 * Finds the groups that are blocked, then those that are paused, and of both those that have waited
 * longest. Counts 1,000 jobs of each group that it returns.
 *
 * OFFSET 0 makes the planner look for each group in the indexes, as in the view groups.
 */
static void
check_blocked_groups(ProblemScan *scan)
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
			attach_dead_job(scan, spi_int64(i, 6), error);
			last_problem(scan)->description = psprintf(
				"Group \"%s\" is blocked by dead job " INT64_FORMAT ".", key, spi_int64(i, 6));
		}
		else
			explain_group_pause_row(&scan->list, queue, key, i, 8);
		set_problem_details(scan, i);
		last_problem(scan)->more_jobs = spi_int64(i, 3) >= MAX_GROUP_JOBS;
	}
}

/* Sums up the groups that check_blocked_groups() has left out, in a problem for each queue and kind. */
static void
summarize_unlisted_groups(ProblemScan *scan)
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

/* Finds groups that cool down, and whose first job has waited for long. */
static void
check_group_cool_downs(ProblemScan *scan)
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

/* Adds a job that has failed, and its error, to the last problem. The job may be gone by now. */
static void
attach_failing_job(ProblemScan *scan, int64 job_id)
{
	static SpiStatement query = {.sql = "SELECT left(last_error, 1000) FROM jobq.job($1)",
								 .expected = SPI_OK_SELECT,
								 .nargs = 1,
								 .argtypes = {INT8OID}};
	Datum id = Int64GetDatum(job_id);
	uint64 n = spi_run(&query, &id, NULL);
	Reason *problem = last_problem(scan);
	bool isnull;
	Datum error;

	MemoryContextSwitchTo(scan->scope.caller_context);
	if (n == 0)
		return;
	problem->job_id = job_id;
	error = spi_value(0, 1, &isnull);
	if (isnull)
		return;
	problem->error = store_error_first_line(DatumGetTextPP(error));
	reason_append_error(problem, problem->error);
}

/* Reports that jobs of a queue fail again and again. Their attempts can last for hours. */
static void
check_retrying_jobs(ProblemScan *scan, const QueueStats *stats)
{
	TimestampTz last = stats->last_repeated_failure;
	FlowPeriod steps[FLOW_MINUTES];
	int64 failed = 0;

	if (stats->queue->slot == NULL || last <= scan->now - RECENT_RETRY_WINDOW_USECS ||
		last > clock_now())
		return;
	queue_flow_read(stats->queue->slot, scan->now, false, steps);
	for (int i = 0; i < FLOW_MINUTES; i++)
		failed += steps[i].values[FLOW_FAILED];
	reason_add(&scan->list, "retrying_jobs",
			   "Jobs in queue \"%s\" are failing repeatedly: " INT64_FORMAT " attempt%s failed"
			   " %s. The most recent failure on a third or later attempt was at %s.",
			   stats->queue->name, failed, failed == 1 ? "" : "s",
			   describe_counter_period(scan, stats->queue), reason_format_time(last));
	last_problem(scan)->queue = stats->queue->name;
	if (privileges_held(stats->queue, PRIVILEGES_TO_READ))
	{
		spi_begin(&scan->scope);
		attach_failing_job(scan, stats->retrying_job_id);
		spi_end(&scan->scope);
	}
}

/*
 * Adds the problem that jobs of a queue have died. If there are too many to list, the fix
 * names their kind of error instead of their ids. For various errors, it could only name all jobs.
 */
static void
report_dead_jobs(ProblemScan *scan, const QueueStats *stats, const ErrorSummary *cause)
{
	const char *queue = stats->queue->name;
	StringInfoData ids;
	Reason *problem;

	reason_add(&scan->list, "dead_jobs", "%s%d job%s in queue \"%s\" failed permanently%s%s.",
			   cause->capped ? "At least " : "", cause->njobs, cause->njobs == 1 ? "" : "s", queue,
			   cause->mixed_kinds ? " with various errors" : "",
			   cause->nids == 0
				   ? " and expired. Delete expired jobs, or pass their IDs to redrive() to"
					 " retry them"
				   : "");
	reason_append_error(last_problem(scan), cause->error);
	initStringInfo(&ids);
	for (int i = 0; i < cause->nids; i++)
	{
		attach_dead_job(scan, cause->ids[i], cause->mixed_kinds ? NULL : cause->error);
		appendStringInfo(&ids, "%s" INT64_FORMAT, i > 0 ? "," : "", cause->ids[i]);
	}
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
	problem = last_problem(scan);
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
 * Finds the schedules that need attention. Returns the ids of the dead jobs that they are about, as
 * an array.
 */
static Datum
check_schedules(ProblemScan *scan)
{
	int first = scan->list.count;
	Datum *ids;
	int n = 0;

	explain_schedules(&scan->list, scan->queue_ids, scan->scope.caller_context);
	ids = palloc((scan->list.count - first + 1) * sizeof(Datum));
	for (int i = first; i < scan->list.count; i++)
	{
		int64 job_id = scan->list.reasons[i].job_id;

		if (job_id == 0)
			continue;
		scan->dead_jobs = link_job_to_problem(scan->dead_jobs, job_id, i);
		ids[n++] = Int64GetDatum(job_id);
	}
	return PointerGetDatum(
		construct_array(ids, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

/*
 * Finds the dead letters, except for those that block a group or are in the array `named`. Counts
 * up to 5,000 per queue and error kind, or fewer if more than four queues have dead letters. Reads
 * 10,000 blocked groups at most.
 */
static void
check_dead_jobs(ProblemScan *scan, Datum reported_ids)
{
	static SpiStatement excluded_query = {
		.sql = "SELECT ARRAY(SELECT dead_job FROM (SELECT dead_job FROM jobq_internal.blocked_group"
			   " LIMIT 10000) b WHERE dead_job IS NOT NULL UNION ALL SELECT unnest($1) ORDER BY 1)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT8ARRAYOID}};
	DeadJobScan dead_scan = {.dead_table = store_open_read(TABLE_DEAD_LETTER),
							 .snapshot = store_get_snapshot()};
	int nqueues = 0;

	MemoryContextSwitchTo(scan->scope.caller_context);
	for (int i = 0; i < scan->nqueues; i++)
		nqueues += recent_dead_jobs_exist(&dead_scan, scan->stats[i].queue->id);
	if (nqueues > 0)
	{
		(void) spi_run(&excluded_query, &reported_ids, NULL);
		MemoryContextSwitchTo(scan->scope.caller_context);
		dead_scan.excluded_ids = get_id_array_column(0, 1, &dead_scan.nexcluded);
		dead_scan.max_recent = Max(10, Min(100, 1000 / nqueues));
		dead_scan.max_per_kind = Max(50, Min(5000, 20000 / nqueues));
	}
	for (int i = 0; i < scan->nqueues && nqueues > 0; i++)
	{
		const QueueInfo *queue = scan->stats[i].queue;
		ErrorSummary causes[MAX_ERROR_SUMMARIES];

		recent_dead_jobs_summarize(&dead_scan, queue->id, causes);
		for (int c = 0; c < MAX_ERROR_SUMMARIES && causes[c].njobs > 0; c++)
			report_dead_jobs(scan, &scan->stats[i], &causes[c]);
	}
	store_release_snapshot(dead_scan.snapshot);
	store_close(dead_scan.dead_table);
}

/*
 * Counts the pending jobs of a row of check_stuck_jobs() as waiting for another problem, if that is
 * about the dead job for which they wait. Returns false if there is no such problem.
 */
static bool
attribute_to_root_cause(ProblemScan *scan, uint64 row)
{
	int cause = find_problem_for_job(scan->dead_jobs, spi_int64(row, 7), -1);
	int n;
	const int64 *ids = get_id_array_column(row, 8, &n);

	for (int i = 0; i < n && cause >= 0; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (find_problem_for_job(scan->blocked_jobs, ids[i], cause) >= 0)
			continue;
		scan->blocked_jobs = link_job_to_problem(scan->blocked_jobs, ids[i], cause);
		/* Any other pending job could be waiting for this one, directly or not. */
		scan->list.reasons[cause].more_waiting =
			++scan->list.reasons[cause].nwaiting < scan->npending;
	}
	return cause >= 0;
}

/*
 * Finds pending jobs whose dependencies have ended without completing. Looks at the first 200
 * pending jobs of each queue, and at 50 dependencies of each of them.
 *
 * While on_job has a row in jobq_internal.job, it was redriven, and can still complete.
 */
static void
check_stuck_jobs(ProblemScan *scan)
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

	for (uint64 i = 0; i < n; i++)
	{
		const char *dead_job_queue = spi_text(i, 5);
		int64 jobs = spi_int64(i, 3);
		bool capped = scan->npending > MAX_PENDING_SCANNED;

		/* The rows of a queue follow each other, and no other queue has the same pending jobs. */
		if (i > 0 && strcmp(spi_text(i, 1), spi_text(i - 1, 1)) != 0)
			scan->blocked_jobs = NIL;
		if (attribute_to_root_cause(scan, i))
			continue;
		reason_add(&scan->list, "stuck_jobs",
				   "%s" INT64_FORMAT " job%s in queue \"%s\" %s waiting for job %s, which %s.",
				   capped ? "At least " : "", jobs, jobs == 1 ? "" : "s", spi_text(i, 1),
				   jobs == 1 ? "is" : "are", spi_text(i, 2),
				   dead_job_queue ? "is dead" : "will not complete");
		if (dead_job_queue)
			reason_set_fix(&scan->list, "redrive",
						   reason_format_args("{\"queue\": %s, \"job_ids\": [%s]}",
											  reason_quote_json(dead_job_queue), spi_text(i, 2)));
		else
			reason_set_fix(&scan->list, "run_now",
						   reason_format_args("{\"job_ids\": %s}", spi_text(i, 6)));
		set_problem_details(scan, i);
		last_problem(scan)->more_jobs = jobs < scan->npending;
	}
}

/*
 * Finds cycles of dependencies, which two transactions can create together. In each cycle, a job
 * waits for a younger one that waits, too. Follows the first 10 such pairs of each queue.
 */
static void
check_dependency_cycles(ProblemScan *scan)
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
 * Finds up to 10 batches of each queue that are open, although all members have ended, and the
 * youngest one did so min_wait ago.
 */
static void
check_open_batches(ProblemScan *scan)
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

/*
 * Finds old jobs that a worker has just released because it has no handler for their name. Such
 * jobs are due within seconds, so this looks at the next 200 delayed tickets of each queue, but not
 * at those that are due in hours. For the ticket of a group, it looks at its first job.
 *
 * no_handler is out of date if the ticket has another time than run_at, as in explain_job().
 */
static void
check_missing_handlers(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, n.name, n.jobs, n.since FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT j.name, count(*) AS jobs, min(j.created) AS since"
			   " FROM (SELECT * FROM jobq_internal.delayed d WHERE d.queue_id = q.id"
			   " AND d.visible_at < $2 + interval '90 min' ORDER BY d.visible_at LIMIT 200) d"
			   " LEFT JOIN LATERAL (SELECT b.job_id, greatest(b.since, b.not_before) AS since"
			   " FROM jobq_internal.group_backlog b"
			   " WHERE b.group_id = d.group_id ORDER BY b.group_seq LIMIT 1) b ON true"
			   " CROSS JOIN LATERAL (SELECT j.name, j.created, j.run_at, j.no_handler"
			   " FROM jobq_internal.job j WHERE j.id = coalesce(b.job_id, d.job_id) OFFSET 0) j"
			   " WHERE j.created <= $2 AND j.run_at = coalesce(b.since, d.visible_at)"
			   " AND j.no_handler"
			   " GROUP BY j.name ORDER BY j.name LIMIT 10) n"
			   " WHERE q.id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now - NO_HANDLER_GRACE_USECS);

	for (uint64 i = 0; i < n; i++)
	{
		const char *name = spi_text(i, 2);

		reason_add(&scan->list, "no_handler",
				   "Workers on queue \"%s\" have no handler for jobs %s. Start a worker that has"
				   " one, or cancel these jobs.",
				   spi_text(i, 1), name ? psprintf("named \"%s\"", name) : "without a name");
		set_problem_details(scan, i);
		/* Such jobs also spend time in the ready state, where this search misses them. */
		last_problem(scan)->more_jobs = last_problem(scan)->began_earlier = true;
	}
}

/* Finds the jobs of which jobq has found only the tickets. Counts 10,000 of each queue at most. */
static void
check_lost_jobs(ProblemScan *scan)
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

/* Leaves out the queues that the current user may not watch, and sums up the rest. */
static void
filter_visible_queues(ProblemScan *scan)
{
	Datum *ids = palloc(Max(scan->nqueues, 1) * sizeof(Datum));
	int n = 0;

	for (int i = 0; i < scan->nqueues; i++)
	{
		if (!privileges_held(scan->stats[i].queue, PRIVILEGES_TO_MONITOR))
			continue;
		scan->has_cool_downs |= scan->stats[i].queue->has_group_cool_downs;
		scan->npending += Max(scan->stats[i].counts[COUNT_PENDING], 0) +
						  Max(scan->stats[i].counts[COUNT_SUSPENDED], 0);
		ids[n] = Int32GetDatum(scan->stats[i].queue->id);
		scan->stats[n++] = scan->stats[i];
	}
	scan->nqueues = n;
	scan->queue_ids =
		PointerGetDatum(construct_array(ids, n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
}

/* Returns the position of the kind of a problem in kinds. */
static int
get_problem_rank(const Reason *problem)
{
	for (int i = 0; i < lengthof(problem_kinds); i++)
		if (strcmp(problem_kinds[i].name, problem->kind) == 0)
			return i;
	elog(ERROR, "problem \"%s\" has no severity", problem->kind);
}

/* Leaves only the counts and the time of a problem, if the current user may not read the rest. */
static void
redact_problem(Reason *problem)
{
	const char *summary = problem_kinds[problem->rank].summary;

	if (summary == NULL ||
		privileges_held(queue_find(cstring_to_text(problem->queue)), PRIVILEGES_TO_READ))
		return;
	*problem = (Reason){
		.kind = problem->kind,
		.rank = problem->rank,
		.queue = problem->queue,
		.njobs = problem->njobs,
		.nwaiting = problem->nwaiting,
		.since = problem->since,
		.more_jobs = problem->more_jobs,
		.more_waiting = problem->more_waiting,
		.began_earlier = problem->began_earlier,
		.summary = summary,
		.message = psprintf("%s To see the details, you need the read privilege on queue \"%s\".",
							summary, problem->queue)};
}

/* The worst problems come first, then those that last longest. */
static int
compare_problems(const void *a, const void *b)
{
	const Reason *x = a;
	const Reason *y = b;
	int result = x->rank - y->rank;

	if (result == 0)
		result = (x->since > y->since) - (x->since < y->since);
	if (result == 0 && x->queue && y->queue)
		result = strcmp(x->queue, y->queue);
	return result != 0 || x->key == NULL || y->key == NULL ? result : strcmp(x->key, y->key);
}

/* Sorts the problems, and hides what the current user may not read. */
static void
sort_problems(ReasonList *list)
{
	for (int i = 0; i < list->count; i++)
	{
		list->reasons[i].rank = get_problem_rank(&list->reasons[i]);
		redact_problem(&list->reasons[i]);
	}
	if (list->count > 1)
		qsort(list->reasons, list->count, sizeof(Reason), compare_problems);
}

/*
 * For explain_queue(): names the worst of the groups of a queue that are blocked or paused, or that
 * cool down, if there is one.
 */
void
problems_explain_group(ReasonList *list, QueueStats *stats)
{
	ProblemScan scan = {.now = clock_now(), .stats = stats, .nqueues = 1};

	filter_visible_queues(&scan);
	spi_begin(&scan.scope);
	spi_force_index_scans();
	check_blocked_groups(&scan);
	if (scan.has_cool_downs)
		check_group_cool_downs(&scan);
	spi_end(&scan.scope);
	sort_problems(&scan.list);
	if (scan.list.count > 0)
		reason_add_copy(list, &scan.list.reasons[0]);
}

static void
set_text_column(Datum *values, bool *nulls, int column, const char *value)
{
	nulls[column] = value == NULL;
	values[column] = value ? CStringGetTextDatum(value) : (Datum) 0;
}

/* Adds a result row. The tuple descriptor of problems() leaves out the details. */
static void
emit_problem_row(ReturnSetInfo *rsinfo, const Reason *problem)
{
	static const char *const severities[] = {"critical", "warning", "notice"};
	const ProblemKind *kind = &problem_kinds[problem->rank];
	int64 waiting = problem->nwaiting + (kind->blocks_jobs ? problem->njobs : 0);
	Datum values[NUM_DETAIL_COLUMNS];
	bool nulls[NUM_DETAIL_COLUMNS] = {false};
	const char *warning = reason_fill_columns(problem, NUM_PROBLEM_COLUMNS, values, nulls, 3);

	values[0] = CStringGetTextDatum(problem->kind);
	set_text_column(values, nulls, 1, problem->queue);
	values[2] = CStringGetTextDatum(severities[kind->severity]);
	set_text_column(values, nulls, 5, problem->key);
	nulls[6] = problem->njobs == 0;
	values[6] = Int64GetDatum(problem->njobs);
	nulls[7] = waiting == 0;
	values[7] = Int64GetDatum(waiting);
	nulls[8] = problem->since == 0;
	values[8] = TimestampTzGetDatum(problem->since);
	nulls[9] = problem->job_id == 0;
	values[9] = Int64GetDatum(problem->job_id);
	set_text_column(values, nulls, 10, problem->error);
	set_text_column(values, nulls, DETAIL_DESCRIPTION,
					problem->description ? problem->description : problem->message);
	set_text_column(values, nulls, DETAIL_HARM, warning);
	values[DETAIL_MORE_JOBS] = BoolGetDatum(problem->more_jobs);
	values[DETAIL_MORE_WAITING] =
		BoolGetDatum(problem->more_waiting || (kind->blocks_jobs && problem->more_jobs));
	values[DETAIL_BEGAN_EARLIER] = BoolGetDatum(problem->began_earlier);
	nulls[DETAIL_LAST_AT] = problem->last_at == 0;
	values[DETAIL_LAST_AT] = TimestampTzGetDatum(problem->last_at);
	set_text_column(values, nulls, DETAIL_PAUSED_BY, problem->paused_by);
	set_text_column(values, nulls, DETAIL_PAUSE_REASON, problem->pause_reason);
	set_text_column(values, nulls, DETAIL_SUMMARY, problem->summary);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * problems(min_wait, queue): returns what keeps jobs from running in one queue, or in all that the
 * current user may watch. If a queue has reached a limit or has no worker, this is a problem when
 * its oldest job has waited for min_wait.
 *
 * Errors: 22004; 22023 min_wait is negative or too long; 42501, 42704 queue.
 */
static Datum
problems_common(FunctionCallInfo fcinfo, const char *function, int columns)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	ProblemScan scan = {.db = check_call_allowed(function, CALL_READS)};
	bool all_queues = PG_ARGISNULL(1);

	arg_not_null(fcinfo, 0, "min_wait");
	scan.min_wait = arg_interval(fcinfo, 0, "min_wait", 0, 0, JOBQ_MAX_DELAY_USECS);
	scan.now = clock_now();
	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != columns)
		elog(ERROR, "%s() must return %d columns", function, columns);
	if (all_queues)
		scan.stats = queue_stats_collect(scan.db, &scan.nqueues);
	else
	{
		scan.nqueues = 1;
		scan.stats = palloc(sizeof(QueueStats));
		queue_stats_get(scan.db, privileges_require_queue_arg(fcinfo, 1, PRIVILEGES_TO_MONITOR),
						scan.stats);
	}
	filter_visible_queues(&scan);
	if (scan.nqueues == 0)
		return (Datum) 0;
	oldest_job_find(scan.stats, scan.nqueues, scan.now - scan.min_wait);
	oldest_lease_find(scan.stats, scan.nqueues);
	scan.workers = worker_reports_read(scan.db, &scan.nworkers);
	explain_server(&scan.list);
	if (all_queues)
	{
		explain_max_queues(&scan.list);
		explain_outboxes(&scan.list, scan.stats, scan.nqueues, scan.min_wait);
	}
	spi_begin(&scan.scope);
	spi_force_index_scans();
	check_blocked_groups(&scan);
	summarize_unlisted_groups(&scan);
	if (scan.has_cool_downs)
		check_group_cool_downs(&scan);
	check_dead_jobs(&scan, check_schedules(&scan));
	if (scan.npending > 0)
	{
		check_stuck_jobs(&scan);
		check_dependency_cycles(&scan);
		check_open_batches(&scan);
	}
	check_missing_handlers(&scan);
	check_lost_jobs(&scan);
	spi_end(&scan.scope);
	explain_handler_problems(&scan.list, scan.queue_ids);
	stalls_detect(&scan.stalls, scan.stats, scan.nqueues, scan.now);
	for (int i = 0; i < scan.nqueues; i++)
	{
		check_ready_jobs(&scan, &scan.stats[i]);
		check_retrying_jobs(&scan, &scan.stats[i]);
		check_lost_leases(&scan, scan.stats[i].queue);
	}
	report_stalls(&scan);
	if (all_queues)
		explain_storage(&scan.list, scan.db, scan.min_wait);
	sort_problems(&scan.list);
	for (int i = 0; i < scan.list.count; i++)
		emit_problem_row(rsinfo, &scan.list.reasons[i]);
	return (Datum) 0;
}

Datum
jobq_problems(PG_FUNCTION_ARGS)
{
	return problems_common(fcinfo, "problems", NUM_PROBLEM_COLUMNS);
}

/* _problems(min_wait, queue): like problems(), but with more columns, for the dashboard. */
Datum
jobq_problem_details(PG_FUNCTION_ARGS)
{
	return problems_common(fcinfo, "_problems", NUM_DETAIL_COLUMNS);
}
