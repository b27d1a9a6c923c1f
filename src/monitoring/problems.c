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
#include "monitoring/explain_code.h"
#include "monitoring/explain_dependencies.h"
#include "monitoring/explain_holders.h"
#include "monitoring/explain_outboxes.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_schedules.h"
#include "monitoring/explain_settings.h"
#include "monitoring/explain_storage.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "monitoring/problems.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"
#include "monitoring/recent_deaths.h"
#include "shmem/queue_flow.h"
#include "shmem/worker_reports.h"

PG_FUNCTION_INFO_V1(jobq_problems);
PG_FUNCTION_INFO_V1(jobq_problem_details);

#define PROBLEM_COLUMNS 13

/* The columns that _problems() has in addition. */
enum
{
	DETAIL_DESCRIPTION = PROBLEM_COLUMNS,
	DETAIL_HARM,
	DETAIL_MORE_JOBS,
	DETAIL_MORE_WAITING,
	DETAIL_BEGAN_EARLIER,
	DETAIL_LAST_AT,
	DETAIL_PAUSED_BY,
	DETAIL_PAUSE_REASON,
	DETAIL_SUMMARY,
	DETAIL_COLUMNS
};

/* The LIMITs of the statements below. A count that reaches one is a lower bound. */
#define MAX_GROUP_JOBS 1000
#define MAX_WAITERS 200
#define MAX_LOST_JOBS 10000

/* How long ago a job has used its third or a later attempt that still is a problem. */
#define RETRIES_OF (15 * USECS_PER_MINUTE)

/* A deployment may take so long, during which old workers release jobs of new names. */
#define NO_HANDLER_FOR (10 * USECS_PER_MINUTE)

/* A worker that has nothing to do takes a ready job in much less time. */
#define NO_DEQUEUE_FOR (10 * USECS_PER_SEC)

/* Fewer leases than this can expire in an hour because a worker was restarted. */
#define LOST_LEASES 10

/* The first jobs of the queue q that wait for other jobs. */
#define FIRST_WAITERS                                                       \
	"(SELECT d.job_id FROM jobq_internal.delayed d WHERE d.queue_id = q.id" \
	" AND d.visible_at = 'infinity' ORDER BY d.job_id LIMIT 200)"

/*
 * The blocked or paused groups of the queues $1 at the time $2. Reads 10,000 groups of a queue more
 * than it has pauses, so that these hide no blocked one.
 */
#define HELD_GROUPS                                                              \
	"SELECT a.* FROM unnest($1) i CROSS JOIN LATERAL (SELECT *"                  \
	" FROM jobq_internal.blocked_group a WHERE a.queue_id = i AND a.since <= $2" \
	" ORDER BY a.since, a.group_id LIMIT 10000 + (SELECT count(*)"               \
	" FROM jobq_internal.pause p WHERE p.queue_id = i)) a" EACH_QUEUE_FIRST(     \
		"i", "a.reason, a.since, a.group_id")

typedef enum Severity
{
	SEVERITY_CRITICAL, /* jobs are lost, or do not run until a user acts */
	SEVERITY_WARNING,  /* jobs fail or are late */
	SEVERITY_NOTICE    /* a user or a setting has asked for it, or it does no harm yet */
} Severity;

typedef struct Kind
{
	const char *name;
	Severity severity;
	bool jobs_wait; /* the jobs that it is about wait because of it */

	/*
	 * The message for a user who may not read the queue. NULL: the problem names no job, group or
	 * schedule, and quotes nothing of them.
	 */
	const char *summary;
} Kind;

/* All kinds of problems, the worst first. */
static const Kind kinds[] = {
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
typedef struct Involved
{
	int64 job_id;
	int problem; /* position in the list */
} Involved;

/* The search for problems. */
typedef struct Search
{
	DbSlot *db;
	TimestampTz now;
	int64 min_wait;    /* jobs and workers that wait for a shorter time are no problem */
	QueueStats *stats; /* of the queues that the current user may watch */
	int n;
	Datum queue_ids; /* the ids of these queues, as an array */
	bool cool_downs; /* groups of one of them may be cooling down */
	int64 pending;   /* how many of their jobs may be waiting for other jobs */
	WorkerReport *workers;
	int nworkers;
	Holders holders;
	SpiScope scope;
	ReasonList list;
	List *dead; /* the dead jobs that the problems are about, as Involved */
	List *held; /* the pending jobs that are counted as waiting for them */
} Search;

/* The last problem that was added. */
static Reason *
last_problem(Search *search)
{
	return &search->list.reasons[search->list.n - 1];
}

static List *
involve(List *jobs, int64 job_id, int problem)
{
	Involved *job = palloc(sizeof(Involved));

	*job = (Involved){job_id, problem};
	return lappend(jobs, job);
}

/* Returns the problem to which a job belongs, or -1. With problem >= 0, only that one counts. */
static int
find_involved(const List *jobs, int64 job_id, int problem)
{
	ListCell *lc;

	foreach (lc, jobs)
	{
		const Involved *job = lfirst(lc);

		if (job->job_id == job_id && (problem < 0 || job->problem == problem))
			return job->problem;
	}
	return -1;
}

/* Returns the problem of this kind that the search has found in a queue, or NULL. */
static Reason *
find_problem(Search *search, const QueueStats *stats, const char *kind)
{
	for (int i = 0; i < search->list.n; i++)
	{
		Reason *problem = &search->list.reasons[i];

		if (strcmp(problem->kind, kind) == 0 && problem->queue &&
			strcmp(problem->queue, stats->queue->name) == 0)
			return problem;
	}
	return NULL;
}

/* Says in the message of a problem how many jobs wait. */
static void
say_waiting(Reason *problem, int64 jobs)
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
no_worker_after(Search *search, const QueueStats *stats)
{
	for (WorkerReport *w = search->workers; w < search->workers + search->nworkers; w++)
		if (!worker_report_is_overdue(w, search->now) &&
			worker_report_has_queue(w, stats->queue->id))
			return search->min_wait;
	return stats->oldest_group ? search->min_wait : Min(search->min_wait, NO_DEQUEUE_FOR);
}

/* Explains why the ready jobs of a queue wait, if a worker could take one of them. */
static void
search_queue(Search *search, const QueueStats *stats)
{
	ReasonList *list = &search->list;
	QueueInfo *queue = stats->queue;
	int before = list->n;
	Reason *problem;
	Reason *cause;

	if (stats->counts[COUNT_READY] <= 0)
		return;
	explain_pause(list, queue);
	if (list->n == before && !TIMESTAMP_IS_NOEND(stats->oldest_ready) &&
		search->now - stats->oldest_ready >= search->min_wait)
	{
		explain_limits(list, queue);
		if (list->n == before)
			explain_executors(list, search->db, queue);
		if (list->n == before)
			explain_workers(list, search->db, queue, no_worker_after(search, stats));
		if (list->n == before)
			explain_backlog(list, stats);
	}
	if (list->n == before)
		return;
	problem = last_problem(search);
	cause = find_problem(search, stats, problem->kind);
	if (cause)
		say_waiting(cause, stats->counts[COUNT_READY]);
	else if (problem->key == NULL || !stats->oldest_by_rate)
		cause = holders_cause(&search->holders, queue, problem->kind, problem->key);
	if (cause)
	{
		cause->waiting += stats->counts[COUNT_READY];
		list->n--;
		return;
	}
	problem->queue = queue->name;
	problem->jobs = stats->counts[COUNT_READY];
	say_waiting(problem, problem->jobs);
	/* For a pause, explain_pause() has set it. */
	if (!TIMESTAMP_IS_NOEND(stats->oldest_ready) && !queue->paused)
		problem->since = stats->oldest_ready;
}

/* Adds the silent workers and hung jobs, when it is known how many jobs wait because of them. */
static void
add_holders(Search *search)
{
	for (int i = 0; i < search->holders.list.n; i++)
	{
		reason_append(&search->list, &search->holders.list.reasons[i]);
		if (last_problem(search)->waiting > 0)
			say_waiting(last_problem(search), last_problem(search)->waiting);
	}
}

/* Names the period that a queue's per-minute counters cover. */
static const char *
counted_period(const Search *search, const QueueInfo *queue)
{
	if (queue->predates_restart && search->now - search->db->totals_since < USECS_PER_HOUR)
		return "since the server started";
	return "in about the last hour"; /* 59 whole minutes and the current one */
}

/* Counts the leases of a queue that have expired in the last hour. */
static void
search_lost_leases(Search *search, QueueInfo *queue)
{
	FlowStep steps[FLOW_MINUTES];
	int64 lost = 0;
	int first = FLOW_MINUTES;

	if (queue->slot == NULL)
		return;
	queue_flow_read(queue->slot, search->now, false, steps);
	for (int i = FLOW_MINUTES - 1; i >= 0; i--)
	{
		lost += steps[i].values[FLOW_EXPIRED_LEASES];
		if (steps[i].values[FLOW_EXPIRED_LEASES] > 0)
			first = i;
	}
	if (lost < LOST_LEASES)
		return;
	reason_add(&search->list, "lost_leases",
			   INT64_FORMAT " leases in queue \"%s\" expired %s. Workers are crashing or"
							" failing to renew their leases. Check the worker logs.",
			   lost, queue->name, counted_period(search, queue));
	last_problem(search)->began_earlier = true;
	last_problem(search)->queue = queue->name;
	last_problem(search)->since =
		(search->now / USECS_PER_MINUTE - (FLOW_MINUTES - 1 - first)) * USECS_PER_MINUTE;
}

/* Returns the elements of a column that is an array of bigints without nulls. */
static const int64 *
ids_column(uint64 row, int column, int *n)
{
	bool isnull;
	ArrayType *array = DatumGetArrayTypeP(spi_value(row, column, &isnull));

	*n = ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array));
	return (const int64 *) ARR_DATA_PTR(array);
}

/* Notes that the last problem is about a dead job. The first such job is its example. */
static void
note_dead(Search *search, int64 job_id, const char *error)
{
	Reason *problem = last_problem(search);

	if (problem->job_id == 0)
	{
		problem->job_id = job_id;
		problem->error = error;
	}
	search->dead = involve(search->dead, job_id, search->list.n - 1);
}

/*
 * Runs a statement of the search. $1 are the ids of the queues, and $2 is a time. Until the next
 * statement, the caller reads the rows, and allocates memory that lives as long as the answer.
 */
static uint64
search_tables(Search *search, SpiStatement *statement, TimestampTz time)
{
	Datum values[] = {search->queue_ids, TimestampTzGetDatum(time)};
	uint64 n = spi_run(statement, values, NULL);

	MemoryContextSwitchTo(search->scope.caller);
	return n;
}

/*
 * Sets the first columns of a row: queue, key, jobs and since. A time that is known already stays.
 */
static void
set_details(Search *search, uint64 row)
{
	Reason *problem = last_problem(search);

	problem->queue = spi_text(row, 1);
	problem->key = spi_text(row, 2);
	problem->jobs = spi_number(row, 3);
	if (problem->since == 0)
		problem->since = spi_number(row, 4);
}

/*
 * Finds the groups that are blocked, then those that are paused, and of both those that have waited
 * longest. Counts 1,000 jobs of each group that it returns.
 *
 * OFFSET 0 makes the planner look for each group in the indexes, as in the view groups.
 */
static void
search_groups(Search *search)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, g.group_key, n.jobs, b.since, b.reason, b.dead_job,"
			   " (SELECT left(coalesce(d.last_error, d.reason), 1000)"
			   " FROM jobq_internal.dead_letter d"
			   " WHERE d.id = b.dead_job), p.since, p.paused_by, p.reason"
			   " FROM (" HELD_GROUPS " LIMIT " LISTED ") b"
			   " JOIN jobq_internal.queue q ON q.id = b.queue_id"
			   " CROSS JOIN LATERAL (SELECT g.group_key FROM jobq_internal.job_group g"
			   " WHERE g.id = b.group_id OFFSET 0) g"
			   " CROSS JOIN LATERAL (SELECT count(*) AS jobs"
			   " FROM (SELECT FROM jobq_internal.group_backlog l"
			   " WHERE l.group_id = b.group_id LIMIT 1000) l) n"
			   " LEFT JOIN LATERAL (SELECT * FROM jobq_internal.pause p WHERE b.reason = 'paused'"
			   " AND p.queue_id = b.queue_id AND p.group_key = g.group_key OFFSET 0) p ON true"
			   " WHERE b.reason = 'blocked' OR n.jobs > 0",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now);

	for (uint64 i = 0; i < n; i++)
	{
		const char *queue = spi_text(i, 1);
		const char *key = spi_text(i, 2);
		bool blocked = strcmp(spi_text(i, 5), "blocked") == 0;
		bool isnull;
		Datum whole = spi_value(i, 7, &isnull);
		const char *error = isnull ? NULL : store_error_line(DatumGetTextPP(whole));

		if (blocked)
		{
			reason_add(&search->list, "group_blocked",
					   "Group \"%s\" is blocked by dead job " INT64_FORMAT "%s%s. Call"
					   " unblock_group() to retry the job, or pass head => 'skip' to skip it.",
					   key, spi_number(i, 6), error ? ": " : "", error ? reason_error(error) : "");
			reason_fix(&search->list, "unblock_group",
					   reason_arguments("{\"queue\": %s, \"group_key\": %s}", reason_quote(queue),
										reason_quote(key)));
			note_dead(search, spi_number(i, 6), error);
			last_problem(search)->description = psprintf(
				"Group \"%s\" is blocked by dead job " INT64_FORMAT ".", key, spi_number(i, 6));
		}
		else
			explain_group_pause_row(&search->list, queue, key, i, 8);
		set_details(search, i);
		last_problem(search)->more_jobs = spi_number(i, 3) >= MAX_GROUP_JOBS;
	}
}

/* Sums up the groups that search_groups() has left out, in a problem for each queue and kind. */
static void
search_more_groups(Search *search)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, NULL::text, 0::bigint, min(b.since), b.reason, count(*),"
			   " json_agg(b.dead_job)::text FROM (" HELD_GROUPS " OFFSET " LISTED ") b"
			   " JOIN jobq_internal.queue q ON q.id = b.queue_id GROUP BY q.name, b.reason",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now);

	for (uint64 i = 0; i < n; i++)
	{
		bool blocked = strcmp(spi_text(i, 5), "blocked") == 0;

		reason_add(&search->list, blocked ? "group_blocked" : "group_paused",
				   "Queue \"%s\" has more %s groups than are listed here (at least"
				   " " INT64_FORMAT " more). See the jobq.groups view for the full list.%s",
				   spi_text(i, 1), spi_text(i, 5), spi_number(i, 6),
				   blocked ? " Retry their dead jobs to unblock them." : "");
		if (blocked)
			reason_fix(&search->list, "redrive",
					   reason_arguments("{\"queue\": %s, \"job_ids\": %s}",
										reason_quote(spi_text(i, 1)), spi_text(i, 7)));
		set_details(search, i);
	}
}

/* Finds groups that cool down, and whose first job has waited for long. */
static void
search_cool_downs(Search *search)
{
	static SpiStatement find = {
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
			   " WHERE h.since <= $2" EACH_QUEUE_FIRST("c.queue_id", "h.since") " LIMIT " LISTED,
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now - search->min_wait);

	for (uint64 i = 0; i < n; i++)
	{
		explain_group_cool_down(&search->list, spi_text(i, 1), spi_text(i, 2), spi_number(i, 5));
		set_details(search, i);
		last_problem(search)->more_jobs = spi_number(i, 3) >= MAX_GROUP_JOBS;
	}
}

/* Adds a job that has failed, and its error, to the last problem. The job may be gone by now. */
static void
note_failing(Search *search, int64 job_id)
{
	static SpiStatement find = {.sql = "SELECT left(last_error, 1000) FROM jobq.job($1)",
								.result = SPI_OK_SELECT,
								.nargs = 1,
								.argtypes = {INT8OID}};
	Datum id = Int64GetDatum(job_id);
	uint64 n = spi_run(&find, &id, NULL);
	Reason *problem = last_problem(search);
	bool isnull;
	Datum error;

	MemoryContextSwitchTo(search->scope.caller);
	if (n == 0)
		return;
	problem->job_id = job_id;
	error = spi_value(0, 1, &isnull);
	if (isnull)
		return;
	problem->error = store_error_line(DatumGetTextPP(error));
	reason_quote_error(problem, problem->error);
}

/* Reports that jobs of a queue fail again and again. Their attempts can last for hours. */
static void
search_retries(Search *search, const QueueStats *stats)
{
	TimestampTz last = stats->last_repeated_failure;
	FlowStep steps[FLOW_MINUTES];
	int64 failed = 0;

	if (stats->queue->slot == NULL || last <= search->now - RETRIES_OF || last > clock_now())
		return;
	queue_flow_read(stats->queue->slot, search->now, false, steps);
	for (int i = 0; i < FLOW_MINUTES; i++)
		failed += steps[i].values[FLOW_FAILED];
	reason_add(&search->list, "retrying_jobs",
			   "Jobs in queue \"%s\" are failing repeatedly: " INT64_FORMAT " attempt%s failed"
			   " %s. The most recent failure on a third or later attempt was at %s.",
			   stats->queue->name, failed, failed == 1 ? "" : "s",
			   counted_period(search, stats->queue), reason_time(last));
	last_problem(search)->queue = stats->queue->name;
	if (privileges_has(stats->queue, PRIVILEGES_READ))
	{
		spi_begin(&search->scope);
		note_failing(search, stats->retrying_job);
		spi_end(&search->scope);
	}
}

/*
 * Adds the problem that jobs of a queue have died. If there are too many to list, the fix
 * names their kind of error instead of their ids. For various errors, it could only name all jobs.
 */
static void
explain_deaths(Search *search, const QueueStats *stats, const DeathCause *cause)
{
	const char *queue = stats->queue->name;
	StringInfoData ids;
	Reason *problem;

	reason_add(&search->list, "dead_jobs", "%s%d job%s in queue \"%s\" failed permanently%s%s.",
			   cause->capped ? "At least " : "", cause->jobs, cause->jobs == 1 ? "" : "s", queue,
			   cause->various ? " with various errors" : "",
			   cause->nids == 0
				   ? " and expired. Delete expired jobs, or pass their IDs to redrive() to"
					 " retry them"
				   : "");
	reason_quote_error(last_problem(search), cause->error);
	initStringInfo(&ids);
	for (int i = 0; i < cause->nids; i++)
	{
		note_dead(search, cause->ids[i], cause->various ? NULL : cause->error);
		appendStringInfo(&ids, "%s" INT64_FORMAT, i > 0 ? "," : "", cause->ids[i]);
	}
	if (cause->nids > 0 && cause->more_ids && !cause->various)
		reason_fix(&search->list, "redrive",
				   reason_arguments(
					   "{\"queue\": %s, \"error_kind\": %s, \"max_jobs\": %d}", reason_quote(queue),
					   reason_quote(cause->kind),
					   (int) Min(Max(stats->counts[COUNT_DEAD], cause->jobs), JOBQ_MAX_MANY)));
	else if (cause->nids > 0)
		reason_fix(
			&search->list, "redrive",
			reason_arguments("{\"queue\": %s, \"job_ids\": [%s]}", reason_quote(queue), ids.data));
	pfree(ids.data);
	problem = last_problem(search);
	problem->queue = queue;
	problem->key = psprintf(INT64_FORMAT, cause->latest);
	problem->job_id = cause->latest;
	problem->error = cause->various ? NULL : cause->error;
	problem->jobs = cause->jobs;
	problem->since = cause->since;
	problem->last_at = cause->until;
	problem->more_jobs = cause->capped;
}

/*
 * Finds the schedules that need attention. Returns the ids of the dead jobs that they are about, as
 * an array.
 */
static Datum
search_schedules(Search *search)
{
	int first = search->list.n;
	Datum *ids;
	int n = 0;

	explain_schedules(&search->list, search->queue_ids, search->scope.caller);
	ids = palloc((search->list.n - first + 1) * sizeof(Datum));
	for (int i = first; i < search->list.n; i++)
	{
		int64 job_id = search->list.reasons[i].job_id;

		if (job_id == 0)
			continue;
		search->dead = involve(search->dead, job_id, i);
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
search_dead(Search *search, Datum named)
{
	static SpiStatement skipped = {
		.sql = "SELECT ARRAY(SELECT dead_job FROM (SELECT dead_job FROM jobq_internal.blocked_group"
			   " LIMIT 10000) b WHERE dead_job IS NOT NULL UNION ALL SELECT unnest($1) ORDER BY 1)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT8ARRAYOID}};
	DeathSearch deaths = {.dead = store_open_read(TABLE_DEAD_LETTER), .snapshot = store_snapshot()};
	int queues = 0;

	MemoryContextSwitchTo(search->scope.caller);
	for (int i = 0; i < search->n; i++)
		queues += recent_deaths_exist(&deaths, search->stats[i].queue->id);
	if (queues > 0)
	{
		(void) spi_run(&skipped, &named, NULL);
		MemoryContextSwitchTo(search->scope.caller);
		deaths.skipped = ids_column(0, 1, &deaths.nskipped);
		deaths.max = Max(10, Min(100, 1000 / queues));
		deaths.max_per_kind = Max(50, Min(5000, 20000 / queues));
	}
	for (int i = 0; i < search->n && queues > 0; i++)
	{
		const QueueInfo *queue = search->stats[i].queue;
		DeathCause causes[DEATH_CAUSES];

		recent_deaths_find(&deaths, queue->id, causes);
		for (int c = 0; c < DEATH_CAUSES && causes[c].jobs > 0; c++)
			explain_deaths(search, &search->stats[i], &causes[c]);
	}
	store_snapshot_done(deaths.snapshot);
	store_close(deaths.dead);
}

/*
 * Counts the pending jobs of a row of search_stuck() as waiting for another problem, if that is
 * about the dead job for which they wait. Returns false if there is no such problem.
 */
static bool
count_for_cause(Search *search, uint64 row)
{
	int cause = find_involved(search->dead, spi_number(row, 7), -1);
	int n;
	const int64 *ids = ids_column(row, 8, &n);

	for (int i = 0; i < n && cause >= 0; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (find_involved(search->held, ids[i], cause) >= 0)
			continue;
		search->held = involve(search->held, ids[i], cause);
		/* Any other pending job could be waiting for this one, directly or not. */
		search->list.reasons[cause].more_waiting =
			++search->list.reasons[cause].waiting < search->pending;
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
search_stuck(Search *search)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, s.on_job::text, s.jobs, NULL::timestamptz,"
			   " (SELECT o.name FROM jobq_internal.queue o WHERE o.id = ANY ($1) AND o.id ="
			   " (SELECT d.queue_id FROM jobq_internal.dead_letter d WHERE d.id = s.on_job"
			   " AND NOT d.outdated)),"
			   " to_json(s.job_ids)::text, s.on_job, s.job_ids"
			   " FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT x.on_job, count(*) AS jobs,"
			   " array_agg(t.job_id) AS job_ids"
			   " FROM " FIRST_WAITERS " t"
			   " CROSS JOIN LATERAL (SELECT d.on_job, d.ended FROM jobq_internal.dependency d"
			   " WHERE d.job_id = t.job_id LIMIT 50) x"
			   " WHERE x.ended IN ('D', 'X', 'E', 'R')"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = x.on_job)"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.outcome o"
			   " WHERE o.job_id = x.on_job AND o.state = 'c')"
			   " GROUP BY x.on_job ORDER BY x.on_job LIMIT 10) s"
			   " WHERE q.id = ANY ($1) AND q.created <= $2",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now);

	for (uint64 i = 0; i < n; i++)
	{
		const char *dead = spi_text(i, 5);
		int64 jobs = spi_number(i, 3);
		bool capped = search->pending > MAX_WAITERS;

		/* The rows of a queue follow each other, and no other queue has the same pending jobs. */
		if (i > 0 && strcmp(spi_text(i, 1), spi_text(i - 1, 1)) != 0)
			search->held = NIL;
		if (count_for_cause(search, i))
			continue;
		reason_add(&search->list, "stuck_jobs",
				   "%s" INT64_FORMAT " job%s in queue \"%s\" %s waiting for job %s, which %s.",
				   capped ? "At least " : "", jobs, jobs == 1 ? "" : "s", spi_text(i, 1),
				   jobs == 1 ? "is" : "are", spi_text(i, 2),
				   dead ? "is dead" : "will not complete");
		if (dead)
			reason_fix(&search->list, "redrive",
					   reason_arguments("{\"queue\": %s, \"job_ids\": [%s]}", reason_quote(dead),
										spi_text(i, 2)));
		else
			reason_fix(&search->list, "run_now",
					   reason_arguments("{\"job_ids\": %s}", spi_text(i, 6)));
		set_details(search, i);
		last_problem(search)->more_jobs = jobs < search->pending;
	}
}

/*
 * Finds cycles of dependencies, which two transactions can create together. In each cycle, a job
 * waits for a younger one that waits, too. Follows the first 10 such pairs of each queue.
 */
static void
search_cycles(Search *search)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, c.job_id::text, 1::bigint, NULL::timestamptz, c.job_id, c.on_job"
			   " FROM jobq_internal.queue q CROSS JOIN LATERAL (SELECT t.job_id, x.on_job"
			   " FROM " FIRST_WAITERS
			   " t CROSS JOIN LATERAL (SELECT d.on_job FROM jobq_internal.dependency d"
			   " WHERE d.job_id = t.job_id AND d.on_job > t.job_id"
			   " AND coalesce(d.ended, 'D') = 'D' LIMIT 5) x"
			   " WHERE EXISTS (SELECT FROM jobq_internal.delayed o WHERE o.job_id = x.on_job"
			   " AND o.visible_at = 'infinity' OFFSET 0) LIMIT 10) c WHERE q.id = ANY ($1)",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now);

	for (uint64 i = 0; i < n; i++)
	{
		if (!dependency_is_in_cycle(spi_number(i, 5), spi_number(i, 6)))
			continue;
		reason_add(&search->list, "dependency_cycle",
				   "Job %s in queue \"%s\" has a circular dependency. Start it with run_now(), or"
				   " cancel it.",
				   spi_text(i, 2), spi_text(i, 1));
		reason_fix(&search->list, "run_now",
				   reason_arguments("{\"job_ids\": [%s]}", spi_text(i, 2)));
		set_details(search, i);
		last_problem(search)->more_jobs = true;
	}
}

/*
 * Finds up to 10 batches of each queue that are open, although all members have ended, and the
 * youngest one did so min_wait ago.
 */
static void
search_open_batches(Search *search)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, b.job_id::text, 1::bigint, b.since FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT * FROM (SELECT t.job_id, greatest("
			   "(SELECT j.created FROM jobq_internal.job j WHERE j.id = t.job_id),"
			   " (SELECT max(o.ended) FROM jobq_internal.outcome o WHERE o.job_id ="
			   " (SELECT max(m.job_id) FROM jobq_internal.member m"
			   " WHERE m.batch = t.job_id))) AS since"
			   " FROM " FIRST_WAITERS " t WHERE t.job_id = (SELECT max(d.on_job)"
			   " FROM jobq_internal.dependency d WHERE d.job_id = t.job_id"
			   " AND d.ended IS NULL) OFFSET 0) a"
			   " WHERE a.since <= $2 LIMIT 10) b WHERE q.id = ANY ($1)",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now - search->min_wait);

	for (uint64 i = 0; i < n; i++)
	{
		reason_add(&search->list, "open_batch",
				   "Batch %s in queue \"%s\" is still open, but no jobs have been added since %s."
				   " Close the batch if there are no more to add.",
				   spi_text(i, 2), spi_text(i, 1), reason_time(spi_number(i, 4)));
		reason_fix(&search->list, "close_batch",
				   reason_arguments("{\"batch\": %s}", spi_text(i, 2)));
		set_details(search, i);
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
search_no_handler(Search *search)
{
	static SpiStatement find = {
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
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now - NO_HANDLER_FOR);

	for (uint64 i = 0; i < n; i++)
	{
		const char *name = spi_text(i, 2);

		reason_add(&search->list, "no_handler",
				   "Workers on queue \"%s\" have no handler for jobs %s. Start a worker that has"
				   " one, or cancel these jobs.",
				   spi_text(i, 1), name ? psprintf("named \"%s\"", name) : "without a name");
		set_details(search, i);
		/* Such jobs also spend time in the ready state, where this search misses them. */
		last_problem(search)->more_jobs = last_problem(search)->began_earlier = true;
	}
}

/* Finds the jobs of which jobq has found only the tickets. Counts 10,000 of each queue at most. */
static void
search_lost(Search *search)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, l.first::text, l.jobs, l.since FROM jobq_internal.queue q"
			   " CROSS JOIN LATERAL (SELECT min(job_id) AS first, count(*) AS jobs,"
			   " min(found) AS since FROM (SELECT * FROM jobq_internal.lost_job"
			   " WHERE queue_id = q.id LIMIT 10000) l) l"
			   " WHERE q.id = ANY ($1) AND l.jobs > 0",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n = search_tables(search, &find, search->now);

	for (uint64 i = 0; i < n; i++)
	{
		int64 jobs = spi_number(i, 3);

		reason_add(&search->list, "lost_jobs",
				   "Queue \"%s\" has lost %s" INT64_FORMAT " job%s because rows were deleted"
				   " directly from jobq_internal.job. Look up the IDs in jobq_internal.lost_job,"
				   " enqueue the lost jobs again, and then purge those records.",
				   spi_text(i, 1), jobs >= MAX_LOST_JOBS ? "at least " : "", jobs,
				   jobs == 1 ? "" : "s");
		reason_fix(&search->list, "purge_queue",
				   reason_arguments("{\"queue\": %s, \"states\": [\"lost\"]}",
									reason_quote(spi_text(i, 1))));
		set_details(search, i);
		last_problem(search)->more_jobs = jobs >= MAX_LOST_JOBS;
		last_problem(search)->began_earlier = jobs >= MAX_LOST_JOBS;
	}
}

/* Leaves out the queues that the current user may not watch, and sums up the rest. */
static void
keep_watched(Search *search)
{
	Datum *ids = palloc(Max(search->n, 1) * sizeof(Datum));
	int n = 0;

	for (int i = 0; i < search->n; i++)
	{
		if (!privileges_has(search->stats[i].queue, PRIVILEGES_WATCH))
			continue;
		search->cool_downs |= search->stats[i].queue->group_cool_downs;
		search->pending += Max(search->stats[i].counts[COUNT_PENDING], 0) +
						   Max(search->stats[i].counts[COUNT_SUSPENDED], 0);
		ids[n] = Int32GetDatum(search->stats[i].queue->id);
		search->stats[n++] = search->stats[i];
	}
	search->n = n;
	search->queue_ids =
		PointerGetDatum(construct_array(ids, n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
}

/* Returns the position of the kind of a problem in kinds. */
static int
rank_of(const Reason *problem)
{
	for (int i = 0; i < lengthof(kinds); i++)
		if (strcmp(kinds[i].name, problem->kind) == 0)
			return i;
	elog(ERROR, "problem \"%s\" has no severity", problem->kind);
}

/* Leaves only the counts and the time of a problem, if the current user may not read the rest. */
static void
hide_content(Reason *problem)
{
	const char *summary = kinds[problem->rank].summary;

	if (summary == NULL ||
		privileges_has(queue_find(cstring_to_text(problem->queue)), PRIVILEGES_READ))
		return;
	*problem = (Reason){
		.kind = problem->kind,
		.rank = problem->rank,
		.queue = problem->queue,
		.jobs = problem->jobs,
		.waiting = problem->waiting,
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
	for (int i = 0; i < list->n; i++)
	{
		list->reasons[i].rank = rank_of(&list->reasons[i]);
		hide_content(&list->reasons[i]);
	}
	if (list->n > 1)
		qsort(list->reasons, list->n, sizeof(Reason), compare_problems);
}

/*
 * For explain_queue(): names the worst of the groups of a queue that are blocked or paused, or that
 * cool down, if there is one.
 */
void
problems_explain_group(ReasonList *list, QueueStats *stats)
{
	Search search = {.now = clock_now(), .stats = stats, .n = 1};

	keep_watched(&search);
	spi_begin(&search.scope);
	spi_use_indexes();
	search_groups(&search);
	if (search.cool_downs)
		search_cool_downs(&search);
	spi_end(&search.scope);
	sort_problems(&search.list);
	if (search.list.n > 0)
		reason_append(list, &search.list.reasons[0]);
}

static void
put_text(Datum *values, bool *nulls, int column, const char *value)
{
	nulls[column] = value == NULL;
	values[column] = value ? CStringGetTextDatum(value) : (Datum) 0;
}

/* Adds a result row. The tuple descriptor of problems() leaves out the details. */
static void
put_problem(ReturnSetInfo *rsinfo, const Reason *problem)
{
	static const char *const severities[] = {"critical", "warning", "notice"};
	const Kind *kind = &kinds[problem->rank];
	int64 waiting = problem->waiting + (kind->jobs_wait ? problem->jobs : 0);
	Datum values[DETAIL_COLUMNS];
	bool nulls[DETAIL_COLUMNS] = {false};
	const char *harm = reason_put(problem, PROBLEM_COLUMNS, values, nulls, 3);

	values[0] = CStringGetTextDatum(problem->kind);
	put_text(values, nulls, 1, problem->queue);
	values[2] = CStringGetTextDatum(severities[kind->severity]);
	put_text(values, nulls, 5, problem->key);
	nulls[6] = problem->jobs == 0;
	values[6] = Int64GetDatum(problem->jobs);
	nulls[7] = waiting == 0;
	values[7] = Int64GetDatum(waiting);
	nulls[8] = problem->since == 0;
	values[8] = TimestampTzGetDatum(problem->since);
	nulls[9] = problem->job_id == 0;
	values[9] = Int64GetDatum(problem->job_id);
	put_text(values, nulls, 10, problem->error);
	put_text(values, nulls, DETAIL_DESCRIPTION,
			 problem->description ? problem->description : problem->message);
	put_text(values, nulls, DETAIL_HARM, harm);
	values[DETAIL_MORE_JOBS] = BoolGetDatum(problem->more_jobs);
	values[DETAIL_MORE_WAITING] =
		BoolGetDatum(problem->more_waiting || (kind->jobs_wait && problem->more_jobs));
	values[DETAIL_BEGAN_EARLIER] = BoolGetDatum(problem->began_earlier);
	nulls[DETAIL_LAST_AT] = problem->last_at == 0;
	values[DETAIL_LAST_AT] = TimestampTzGetDatum(problem->last_at);
	put_text(values, nulls, DETAIL_PAUSED_BY, problem->paused_by);
	put_text(values, nulls, DETAIL_PAUSE_REASON, problem->pause_reason);
	put_text(values, nulls, DETAIL_SUMMARY, problem->summary);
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
return_problems(FunctionCallInfo fcinfo, const char *function, int columns)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Search search = {.db = call_check(function, CALL_READS)};
	bool all_queues = PG_ARGISNULL(1);

	arg_not_null(fcinfo, 0, "min_wait");
	search.min_wait = arg_interval(fcinfo, 0, "min_wait", 0, 0, JOBQ_MAX_DELAY_USECS);
	search.now = clock_now();
	result_begin(fcinfo);
	if (rsinfo->setDesc->natts != columns)
		elog(ERROR, "%s() must return %d columns", function, columns);
	if (all_queues)
		search.stats = queue_stats_collect(search.db, &search.n);
	else
	{
		search.n = 1;
		search.stats = palloc(sizeof(QueueStats));
		queue_stats_counts(search.db, privileges_queue_arg(fcinfo, 1, PRIVILEGES_WATCH),
						   search.stats);
	}
	keep_watched(&search);
	if (search.n == 0)
		return (Datum) 0;
	oldest_job_find(search.stats, search.n, search.now - search.min_wait);
	oldest_lease_find(search.stats, search.n);
	search.workers = worker_reports_read(search.db, &search.nworkers);
	explain_server(&search.list);
	if (all_queues)
	{
		explain_max_queues(&search.list);
		explain_outboxes(&search.list, search.stats, search.n, search.min_wait);
	}
	spi_begin(&search.scope);
	spi_use_indexes();
	search_groups(&search);
	search_more_groups(&search);
	if (search.cool_downs)
		search_cool_downs(&search);
	search_dead(&search, search_schedules(&search));
	if (search.pending > 0)
	{
		search_stuck(&search);
		search_cycles(&search);
		search_open_batches(&search);
	}
	search_no_handler(&search);
	search_lost(&search);
	spi_end(&search.scope);
	explain_code(&search.list, search.queue_ids);
	holders_find(&search.holders, search.stats, search.n, search.now);
	for (int i = 0; i < search.n; i++)
	{
		search_queue(&search, &search.stats[i]);
		search_retries(&search, &search.stats[i]);
		search_lost_leases(&search, search.stats[i].queue);
	}
	add_holders(&search);
	if (all_queues)
		explain_storage(&search.list, search.db, search.min_wait);
	sort_problems(&search.list);
	for (int i = 0; i < search.list.n; i++)
		put_problem(rsinfo, &search.list.reasons[i]);
	return (Datum) 0;
}

Datum
jobq_problems(PG_FUNCTION_ARGS)
{
	return return_problems(fcinfo, "problems", PROBLEM_COLUMNS);
}

/* _problems(min_wait, queue): like problems(), but with more columns, for the dashboard. */
Datum
jobq_problem_details(PG_FUNCTION_ARGS)
{
	return return_problems(fcinfo, "_problems", DETAIL_COLUMNS);
}
