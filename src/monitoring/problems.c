/*-------------------------------------------------------------------------
 *
 * problems.c
 *		jobq.problems(), which reports conditions that block jobs or need attention.
 *
 * Each result row describes one problem, along with a statement that fixes it. Queue-wide problems
 * are detected from shared memory and each queue's first ticket. The rest come from a few queries
 * that each read a bounded number of rows, so the cost is independent of the number of jobs.
 *
 * A problem that is only a symptom of another gets no row, and its jobs are attributed to the root
 * cause. Failures that need human attention never age out. Only retrying_jobs and lost_leases use a
 * time window, because the affected jobs eventually either succeed or become dead jobs.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "replication/syncrep.h"
#include "storage/proc.h"
#include "storage/procarray.h"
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
#include "shmem/stalled_commits.h"
#include "shmem/worker_reports.h"
#include "store/error_kind.h"
#include "store/store_entry_scan.h"

PG_FUNCTION_INFO_V1(jobq_problems);
PG_FUNCTION_INFO_V1(jobq_problem_details);

#define NUM_PROBLEM_COLUMNS 13
#define DEFAULT_MIN_WAIT_USECS USECS_PER_MINUTE /* as in the declaration of problems() */

/* Additional columns returned by _problems(). */
enum
{
	DETAIL_DESCRIPTION = NUM_PROBLEM_COLUMNS,
	DETAIL_WARNING,
	DETAIL_MORE_JOBS,
	DETAIL_MORE_WAITING,
	DETAIL_BEGAN_EARLIER,
	DETAIL_LAST_AT,
	DETAIL_PAUSED_BY,
	DETAIL_PAUSE_REASON,
	DETAIL_SUMMARY,
	NUM_DETAIL_COLUMNS
};

/* These must match the LIMITs in the queries. A count that hits its limit is a lower bound. */
#define MAX_GROUP_JOBS 1000
#define MAX_PENDING_SCANNED 200
#define MAX_LOST_JOBS 10000

/* How long we keep reporting retrying_jobs after a job fails on attempt 3 or later. */
#define RECENT_RETRY_WINDOW_USECS (15 * USECS_PER_MINUTE)

/* Grace period for a rolling deploy, during which old workers release jobs they can't handle. */
#define UNRUNNABLE_GRACE_USECS (10 * USECS_PER_MINUTE)

/* A group that has waited this long for a failing job is critical. */
#define GROUP_RETRYING_GRACE_USECS (10 * USECS_PER_MINUTE)

/* An idle worker would claim a ready job well within this time. */
#define NO_DEQUEUE_THRESHOLD_USECS (10 * USECS_PER_SEC)

/*
 * Report lost_leases when this many leases expire in an hour. A few are to be expected from worker
 * restarts.
 */
#define LOST_LEASES_THRESHOLD 10

/* Subquery that returns the first 200 jobs in queue "q" that are waiting for other jobs. */
#define PENDING_JOBS_SQL                                                    \
	"(SELECT d.job_id FROM jobq_internal.delayed d WHERE d.queue_id = q.id" \
	" AND d.visible_at = 'infinity' ORDER BY d.job_id LIMIT 200)"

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

typedef enum ProblemSeverity
{
	SEVERITY_CRITICAL, /* jobs were lost, or won't run without intervention */
	SEVERITY_WARNING,  /* jobs are failing or running late */
	SEVERITY_NOTICE    /* the condition is intentional, or harmless so far */
} ProblemSeverity;

static const char *const severity_names[] = {"critical", "warning", "notice"};

typedef struct ProblemKind
{
	const char *name;
	ProblemSeverity severity;
	bool blocks_jobs; /* count the problem's njobs as waiting jobs? */

	/*
	 * Redacted message for users who can't read the queue. NULL if no redaction is needed, because
	 * the message reveals nothing about any job, group or schedule.
	 */
	const char *summary;
} ProblemKind;

#define GROUP_RETRYING_SUMMARY "A group is waiting for a failing job."

/* All problem kinds, most severe first. If a kind is listed twice, see Reason.is_escalated. */
static const ProblemKind problem_kinds[] = {
	{"lost_jobs", SEVERITY_CRITICAL, false, "Jobs were lost."},
	{"damage", SEVERITY_CRITICAL, false, NULL},
	{"disabled", SEVERITY_CRITICAL, false, NULL},
	{"not_adopted", SEVERITY_CRITICAL, false, NULL},
	{"stalled_commit", SEVERITY_CRITICAL, false, NULL},
	{"handlers_stopped", SEVERITY_CRITICAL, true, NULL},
	{"no_executor", SEVERITY_CRITICAL, true, NULL},
	{"unconfirmed_handler", SEVERITY_CRITICAL, true, NULL},
	{"unusable_handler", SEVERITY_CRITICAL, false, NULL},
	{"outbox_stalled", SEVERITY_CRITICAL, true, NULL},
	{"outbox_incomplete", SEVERITY_CRITICAL, false, NULL},
	{"outbox_refused", SEVERITY_CRITICAL, true, NULL},
	{"read_only", SEVERITY_CRITICAL, true, NULL},
	{"locked_jobs", SEVERITY_CRITICAL, false, NULL},
	{"silent_worker", SEVERITY_CRITICAL, false, NULL},
	{"no_worker", SEVERITY_CRITICAL, true, NULL},
	{"no_handler", SEVERITY_CRITICAL, true, "Workers have no handler for some jobs."},
	{"no_transaction", SEVERITY_CRITICAL, true, "Workers cannot begin some jobs' transactions."},
	{"group_blocked", SEVERITY_CRITICAL, true, "A group is blocked by a dead job."},
	{"group_retrying", SEVERITY_CRITICAL, true, GROUP_RETRYING_SUMMARY},
	{"broken_schedule", SEVERITY_CRITICAL, false, "A schedule's next run time cannot be computed."},
	{"unusable_schedule", SEVERITY_CRITICAL, false, "A schedule cannot enqueue its jobs."},
	{"outbox_incomplete", SEVERITY_WARNING, false, NULL},
	{"hung_job", SEVERITY_WARNING, false, "A job appears to be hung."},
	{"dead_schedule", SEVERITY_WARNING, false, "A scheduled job failed permanently or expired."},
	{"dead_jobs", SEVERITY_WARNING, false, "Jobs have failed permanently."},
	{"group_retrying", SEVERITY_WARNING, true, GROUP_RETRYING_SUMMARY},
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
	{"pending_update", SEVERITY_NOTICE, false, NULL},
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

/* Associates a job with a problem that involves it. */
typedef struct ProblemJobLink
{
	int64 job_id;
	int problem_index; /* index into ProblemScan.list */
} ProblemJobLink;

/* Working state for one problems() call. */
typedef struct ProblemScan
{
	DbSlot *db;
	TimestampTz now;
	int64 min_wait;    /* don't report waits shorter than this (microseconds) */
	QueueStats *stats; /* one entry per queue that the user can monitor */
	int nqueues;
	Datum queue_ids;     /* int4 array of those queues' IDs */
	bool has_cool_downs; /* true if any of those queues may have a group in cool-down */
	int64 npending;      /* total pending and suspended jobs in those queues */
	WorkerReport *workers;
	int nworkers;
	StallReport stalls;
	SpiScope scope;
	ReasonList list;
	List *dead_jobs;    /* ProblemJobLinks for dead jobs that we have reported */
	List *blocked_jobs; /* ProblemJobLinks for pending jobs blocked by those dead jobs */
} ProblemScan;

/* Return the most recently added problem. */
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

/*
 * Return the index of the problem that a job is linked to, or -1 if there is none. If problem >= 0,
 * consider only links to that problem.
 */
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
	/* For a paused queue, keep the time set by explain_pause(). */
	if (!TIMESTAMP_IS_NOEND(stats->oldest_ready_at) && !queue->paused)
		problem->since = stats->oldest_ready_at;
}

/*
 * Add the stalls (unresponsive workers, hung jobs and abandoned transactions) to the result. Call
 * this after check_ready_jobs() has counted the jobs waiting on each.
 */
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

/* Report the oldest stalled commit. While there is one, no lease expires. */
static void
check_stalled_commits(ProblemScan *scan)
{
	TimestampTz since;
	int pid = stalled_commits_find(scan->db, &since);
	PGPROC *proc = BackendPidGetProc(pid);

	if (proc == NULL)
		return;
	reason_add(&scan->list, "stalled_commit",
			   "The session with PID %d has been committing since %s, and is waiting for %s. Until"
			   " it finishes, no lease expires, so the jobs of crashed workers are not recovered.",
			   pid, reason_format_time(since),
			   proc->syncRepState == SYNC_REP_WAITING ? "a synchronous standby"
													  : "the disk or a lock");
	last_problem(scan)->key = psprintf("%d", pid);
	last_problem(scan)->since = since;
}

/* Return a phrase that describes the period covered by a queue's per-minute counters. */
static const char *
describe_counter_period(const ProblemScan *scan, const QueueInfo *queue)
{
	if (queue->predates_restart && scan->now - scan->db->totals_since < USECS_PER_HOUR)
		return "since the server started";
	return "in about the last hour"; /* 59 full minutes plus the current one */
}

/* Report a queue in which too many leases have expired during the last hour. */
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

/* Return the elements of an SPI bigint[] value, and their count in *n. It must have no nulls. */
static const int64 *
get_id_array_column(uint64 row, int column, int *n)
{
	bool isnull;
	ArrayType *array = DatumGetArrayTypeP(spi_value(row, column, &isnull));

	*n = ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
	return (const int64 *) ARR_DATA_PTR(array);
}

/* Link a dead job to the most recent problem. The first one linked is shown as the example. */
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
 * Run a query with the queue ID array as $1 and the given time as $2, and return its row count.
 * Also switches to the scope's caller_context, so that anything the caller allocates while reading
 * the rows survives spi_end().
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
 * Set the most recent problem's queue, key, njobs and since fields from the first four columns of
 * an SPI result row. An existing value of "since" is preserved.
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
 * Report blocked and paused groups. Blocked groups take precedence, and within each kind, those
 * that have been waiting longest. We count at most MAX_GROUP_JOBS jobs per group.
 *
 * As in the groups view, OFFSET 0 forces the planner to do an index lookup for each group.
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

/* Summarize the groups beyond check_blocked_groups()'s limit, in one row per queue and kind. */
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

/* Report groups in cool-down whose first job has been waiting for at least min_wait. */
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

/* Add the first line of the error in an SPI result to a problem, unless it is null. */
static void
attach_error(Reason *problem, uint64 row, int column)
{
	bool isnull;
	Datum error = spi_value(row, column, &isnull);

	if (isnull)
		return;
	problem->error = store_error_first_line(DatumGetTextPP(error));
	reason_append_error(problem, problem->error);
}

/*
 * Report FIFO groups in which jobs have been waiting for at least min_wait while the first job is
 * retried. We examine each queue's 2,000 failures of the oldest unfinished jobs.
 *
 * The wait counts from that job's first failure since it last saved a step, so that one retry in a
 * long backlog is not reported. If retry_at doesn't match, the job was snoozed or rescheduled.
 */
static void
check_retrying_groups(ProblemScan *scan)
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
		attach_error(problem, i, 6);
	}
}

/* Attach a failing job and its last error to the most recent problem, if the job still exists. */
static void
attach_failing_job(ProblemScan *scan, int64 job_id)
{
	static SpiStatement query = {.sql = "SELECT left(last_error, 1000) FROM jobq.job($1)",
								 .expected = SPI_OK_SELECT,
								 .nargs = 1,
								 .argtypes = {INT8OID}};
	Datum id = Int64GetDatum(job_id);
	uint64 n = spi_run(&query, &id, NULL);

	MemoryContextSwitchTo(scan->scope.caller_context);
	if (n == 0)
		return;
	last_problem(scan)->job_id = job_id;
	attach_error(last_problem(scan), 0, 1);
}

/* Report repeated failures early, since jobs can take hours to exhaust their retries. */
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
			   " %s. At least one job failed on its third attempt or later, most recently at %s.",
			   stats->queue->name, failed, failed == 1 ? "" : "s",
			   describe_counter_period(scan, stats->queue), reason_format_time(last));
	last_problem(scan)->queue = stats->queue->name;
	if (privileges_held(stats->queue, PRIVILEGES_TO_READ))
	{
		spi_begin(&scan->scope);
		attach_failing_job(scan, stats->repeated_failure_job_id);
		spi_end(&scan->scope);
	}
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
	Reason *problem;

	reason_add(&scan->list, "dead_jobs", "%s%d job%s in queue \"%s\" failed permanently%s%s.",
			   cause->capped ? "At least " : "", cause->njobs, cause->njobs == 1 ? "" : "s", queue,
			   cause->mixed_kinds ? " with various errors" : "",
			   cause->nids == 0
				   ? " and expired. To finish the work, pass the job IDs to redrive(). Otherwise,"
					 " delete the jobs"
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
 * Report schedules that need attention. Returns a bigint array of the dead jobs mentioned in those
 * reports, so that they aren't reported twice.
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
 * Report dead jobs, except for those already covered because they block a group or are listed in
 * reported_ids. We count up to 5,000 per queue and error kind, or fewer if more than four queues
 * have dead jobs, and read at most 10,000 blocked groups.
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
		dead_scan.max_recent_jobs = Max(10, Min(100, 1000 / nqueues));
		dead_scan.max_jobs_per_error_kind = Max(50, Min(5000, 20000 / nqueues));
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
 * If the dead dependency in a check_stuck_jobs() row has already been reported, add the row's
 * pending jobs to that problem's waiting count and return true. Otherwise return false.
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

		/* Rows are grouped by queue, and queues share no jobs, so reset the list for each queue. */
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
 * Report dependency cycles, which can be created by two concurrent transactions. Every cycle must
 * contain a job that depends on a newer pending job, so we search from the first 10 such edges in
 * each queue.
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
 * Report up to 10 batches per queue that appear to have been left open: all members have finished,
 * and the newest member finished at least min_wait ago.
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
 * Report old jobs that a worker has just released because it lacks a handler or a transaction for
 * them. Such jobs become due again within seconds, so we examine only the next 200 delayed tickets
 * per queue, and ignore any that are hours away. For a group ticket, we examine the group's first
 * job.
 *
 * The two flags are stale unless the job's run_at matches the ticket's timestamp. See
 * describe_release_reason() in explain_job.c.
 */
static void
check_unrunnable_jobs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, n.name, n.jobs, n.since, n.no_handler::int::bigint, n.job_id,"
			   " n.error"
			   " FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT j.name, count(*) AS jobs, min(j.created) AS since,"
			   " j.no_handler, min(j.id) AS job_id,"
			   " (array_agg(left(j.returned, 1000) ORDER BY j.id))[1] AS error"
			   " FROM (SELECT * FROM jobq_internal.delayed d WHERE d.queue_id = q.id"
			   " AND d.visible_at < $2 + interval '90 min' ORDER BY d.visible_at LIMIT 200) d"
			   " LEFT JOIN LATERAL (SELECT b.job_id, greatest(b.since, b.not_before) AS since"
			   " FROM jobq_internal.group_backlog b"
			   " WHERE b.group_id = d.group_id ORDER BY b.group_seq LIMIT 1) b ON true"
			   " CROSS JOIN LATERAL (SELECT j.id, j.name, j.created, j.run_at, j.returned,"
			   " j.no_handler, j.no_transaction"
			   " FROM jobq_internal.job j WHERE j.id = coalesce(b.job_id, d.job_id) OFFSET 0) j"
			   " WHERE j.created <= $2 AND j.run_at = coalesce(b.since, d.visible_at)"
			   " AND (j.no_handler OR j.no_transaction)"
			   " GROUP BY j.name, j.no_handler ORDER BY j.name LIMIT 10) n"
			   " WHERE q.id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = run_problem_query(scan, &query, scan->now - UNRUNNABLE_GRACE_USECS);

	for (uint64 i = 0; i < n; i++)
	{
		const char *name = spi_text(i, 2);
		const char *which = name ? psprintf("named \"%s\"", name) : "without a name";

		if (spi_int64(i, 5) != 0)
			reason_add(
				&scan->list, "no_handler",
				"Workers on queue \"%s\" have no handler for jobs %s. Start a worker that has"
				" one, or cancel these jobs.",
				spi_text(i, 1), which);
		else
		{
			reason_add(&scan->list, "no_transaction",
					   "Workers on queue \"%s\" cannot begin the transaction for some jobs %s. Fix"
					   " the cause, or cancel these jobs.",
					   spi_text(i, 1), which);
			last_problem(scan)->job_id = spi_int64(i, 6);
			attach_error(last_problem(scan), i, 7);
		}
		set_problem_details(scan, i);
		/* The results are incomplete, because the query misses jobs that are currently ready. */
		last_problem(scan)->more_jobs = last_problem(scan)->began_earlier = true;
	}
}

/* Report jobs whose ticket was found without a job row. Counts up to MAX_LOST_JOBS per queue. */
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

/* Remove queues that the user can't monitor from the scan, and compute totals for the rest. */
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

/* Return the index of a problem's kind in problem_kinds[]. */
static int
get_problem_rank(const Reason *problem)
{
	int rank = -1;

	for (int i = 0; i < lengthof(problem_kinds); i++)
		if (strcmp(problem_kinds[i].name, problem->kind) == 0 &&
			(rank < 0 || !problem->is_escalated))
			rank = i;
	if (rank < 0)
		elog(ERROR, "problem \"%s\" has no severity", problem->kind);
	return rank;
}

/* If the user can't read a problem's queue, hide its details, keeping only counts and times. */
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

/* qsort comparator: most severe problems first, then oldest first. */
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

/* Sort the problems, and redact details that the current user isn't allowed to see. */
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
 * Report a queue's most severe group problem (blocked, retrying, paused or cooling down), if it has
 * any. Used by explain_queue().
 */
void
problems_explain_group(ReasonList *list, QueueStats *stats)
{
	ProblemScan scan = {.now = clock_now(), .stats = stats, .nqueues = 1};

	filter_visible_queues(&scan);
	spi_begin(&scan.scope);
	spi_force_index_scans();
	check_blocked_groups(&scan);
	check_retrying_groups(&scan);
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

/* Emit a result row. problems() has a shorter tuple descriptor, which omits the detail columns. */
static void
emit_problem_row(ReturnSetInfo *rsinfo, const Reason *problem)
{
	const ProblemKind *kind = &problem_kinds[problem->rank];
	int64 waiting = problem->nwaiting + (kind->blocks_jobs ? problem->njobs : 0);
	Datum values[NUM_DETAIL_COLUMNS];
	bool nulls[NUM_DETAIL_COLUMNS] = {false};
	const char *warning = reason_fill_columns(problem, NUM_PROBLEM_COLUMNS, values, nulls, 3);

	values[0] = CStringGetTextDatum(problem->kind);
	set_text_column(values, nulls, 1, problem->queue);
	values[2] = CStringGetTextDatum(severity_names[kind->severity]);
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
	set_text_column(values, nulls, DETAIL_WARNING, warning);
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
 * Fill scan->list with the problems of the queues in scan->stats, sorted and redacted. If those are
 * all queues, include the problems that concern none in particular.
 */
static void
find_problems(ProblemScan *scan, bool all_queues)
{
	filter_visible_queues(scan);
	if (scan->nqueues == 0)
		return;
	oldest_job_find(scan->stats, scan->nqueues, scan->now - scan->min_wait);
	oldest_lease_find(scan->stats, scan->nqueues);
	scan->workers = worker_reports_read(scan->db, &scan->nworkers);
	explain_server(&scan->list);
	check_stalled_commits(scan);
	if (all_queues)
	{
		explain_max_queues(&scan->list);
		explain_pending_update(&scan->list);
		explain_outboxes(&scan->list, scan->stats, scan->nqueues, scan->min_wait);
	}
	spi_begin(&scan->scope);
	spi_force_index_scans();
	check_blocked_groups(scan);
	summarize_unlisted_groups(scan);
	check_retrying_groups(scan);
	if (scan->has_cool_downs)
		check_group_cool_downs(scan);
	check_dead_jobs(scan, check_schedules(scan));
	if (scan->npending > 0)
	{
		check_stuck_jobs(scan);
		check_dependency_cycles(scan);
		check_open_batches(scan);
	}
	check_unrunnable_jobs(scan);
	check_lost_jobs(scan);
	spi_end(&scan->scope);
	explain_handler_problems(&scan->list, scan->queue_ids);
	stalls_detect(&scan->stalls, scan->stats, scan->nqueues, scan->now);
	for (int i = 0; i < scan->nqueues; i++)
	{
		check_ready_jobs(scan, &scan->stats[i]);
		check_retrying_jobs(scan, &scan->stats[i]);
		check_lost_leases(scan, scan->stats[i].queue);
	}
	report_stalls(scan);
	if (all_queues)
		explain_storage(&scan->list, scan->db, scan->min_wait);
	sort_problems(&scan->list);
}

/* Return the number of problems() rows for each queue, kind and severity, as ProblemCounts. */
List *
problems_count(DbSlot *db)
{
	ProblemScan scan = {.db = db, .now = clock_now(), .min_wait = DEFAULT_MIN_WAIT_USECS};
	List *counts = NIL;
	int first_of_rank = 0;

	scan.stats = queue_stats_collect(db, &scan.nqueues);
	find_problems(&scan, true);
	for (int i = 0; i < scan.list.count; i++)
	{
		const Reason *problem = &scan.list.reasons[i];
		const char *queue = problem->queue ? problem->queue : "";
		ProblemCount *count = NULL;

		if (i > 0 && problem->rank != scan.list.reasons[i - 1].rank)
			first_of_rank = list_length(counts);
		for (int c = first_of_rank; c < list_length(counts) && count == NULL; c++)
			if (strcmp(((ProblemCount *) list_nth(counts, c))->queue, queue) == 0)
				count = list_nth(counts, c);
		if (count == NULL)
		{
			count = palloc(sizeof(ProblemCount));
			*count = (ProblemCount){queue, problem->kind,
									severity_names[problem_kinds[problem->rank].severity], 0};
			counts = lappend(counts, count);
		}
		count->nproblems++;
	}
	return counts;
}

/*
 * Common code for problems(min_wait, queue) and _problems(). Checks the given queue or, if it is
 * null, all queues that the current user can monitor. A queue that has hit a limit or has no worker
 * is reported only after its oldest job has been waiting for min_wait.
 *
 * Raises 22004 if min_wait is null, 22023 if it is negative or too large, and 42501 or 42704 for an
 * inaccessible queue.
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
	find_problems(&scan, all_queues);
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
