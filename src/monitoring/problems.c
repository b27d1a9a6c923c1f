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
 * cause. A problem stays for as long as its cause does. Only lost_leases uses a time window,
 * because it reports a rate.
 *
 * find_problems() runs the checks, most of which are in the problem_*.c and explain_*.c files.
 * Every kind that they report needs a row in problem_kinds.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "replication/syncrep.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/limits.h"
#include "base/result.h"
#include "cache/handler_cache.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/explain_commands.h"
#include "monitoring/explain_handlers.h"
#include "monitoring/explain_outboxes.h"
#include "monitoring/explain_queue.h"
#include "monitoring/explain_settings.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/explain_storage.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "monitoring/problem_dependencies.h"
#include "monitoring/problem_failures.h"
#include "monitoring/problem_groups.h"
#include "monitoring/problem_kinds.h"
#include "monitoring/problem_ready_jobs.h"
#include "monitoring/problem_scan.h"
#include "monitoring/problem_unrunnable.h"
#include "monitoring/problems.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"
#include "shmem/lease_grace.h"
#include "shmem/worker_reports.h"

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

/* Report the oldest stalled commit. While there is one, no lease expires. */
static void
check_stalled_commits(ProblemScan *scan)
{
	TimestampTz since;
	int pid = lease_grace_find_stalled_commit(scan->db, &since);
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

/* Remove unscheduled queues, and those that the user can't monitor. Compute totals for the rest. */
static void
filter_visible_queues(ProblemScan *scan)
{
	Datum *ids = palloc(Max(scan->nqueues, 1) * sizeof(Datum));
	int n = 0;

	for (int i = 0; i < scan->nqueues; i++)
	{
		if (!privileges_held(scan->stats[i].queue, PRIVILEGES_TO_MONITOR) ||
			handler_is_unscheduled(scan->stats[i].queue))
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
	problem_check_blocked_groups(&scan);
	problem_check_retrying_groups(&scan);
	if (scan.has_cool_downs)
		problem_check_group_cool_downs(&scan);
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
	values[2] = CStringGetTextDatum(problem_severity_names[kind->severity]);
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
	problem_check_blocked_groups(scan);
	problem_summarize_unlisted_groups(scan);
	problem_check_retrying_groups(scan);
	if (scan->has_cool_downs)
		problem_check_group_cool_downs(scan);
	problem_check_dead_jobs(scan, problem_check_schedules(scan));
	if (scan->npending > 0)
	{
		problem_check_stuck_jobs(scan);
		problem_check_dependency_cycles(scan);
		problem_check_open_batches(scan);
	}
	problem_check_full_inboxes(scan);
	problem_check_unrunnable_jobs(scan);
	problem_check_lost_jobs(scan);
	explain_command_warnings(&scan->list, scan->queue_ids, scan->scope.caller_context);
	spi_end(&scan->scope);
	problem_check_retrying_jobs(scan);
	explain_handler_problems(&scan->list, scan->queue_ids);
	oldest_job_find(scan->stats, scan->nqueues, scan->now - scan->min_wait);
	stalls_detect(&scan->stalls, scan->stats, scan->nqueues, scan->now);
	for (int i = 0; i < scan->nqueues; i++)
	{
		problem_check_ready_jobs(scan, &scan->stats[i]);
		problem_check_lost_leases(scan, scan->stats[i].queue);
	}
	problem_report_stalls(scan);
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
			*count =
				(ProblemCount) {queue, problem->kind,
								problem_severity_names[problem_kinds[problem->rank].severity], 0};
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
	{
		explain_command_error(&scan.list.reasons[i]);
		emit_problem_row(rsinfo, &scan.list.reasons[i]);
	}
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
