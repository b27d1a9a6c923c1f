/*-------------------------------------------------------------------------
 *
 * explain_schedules.c
 *		Schedule checks for problems(): runs that were missed, have failed, or are going to fail.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#include "base/minmax.h"
#include "base/subtransaction.h"
#include "cache/queue_cache.h"
#include "cache/schedule_owner.h"
#include "cache/spi.h"
#include "jobs/job_command.h"
#include "monitoring/explain_schedules.h"
#include "store/error_kind.h"

/* Once this many unusable schedules have been reported, report only one per remaining queue. */
#define MAX_UNUSABLE_REPORTED 100

/* The schedule problems to report, for the queues in $1. */
#define SCHEDULE_PROBLEMS_SQL                                                \
	"SELECT * FROM jobq_internal.schedule_problems($1) s" FAIR_ORDER_BY_SQL( \
		"s.queue_id", "s.kind, s.since") " LIMIT " PROBLEM_LIMIT_SQL

/* Columns of the query in explain_schedules(). */
enum
{
	COLUMN_QUEUE = 1,
	COLUMN_NAME,
	COLUMN_KIND,
	COLUMN_SINCE,
	COLUMN_DETAIL,
	COLUMN_JOB,
	COLUMN_DEAD_LETTER,  /* same as COLUMN_JOB if that job is dead and not outdated */
	COLUMN_LIVE_JOB,     /* the schedule's latest job, if it is unfinished */
	COLUMN_RUNS,         /* number of consecutive runs with this problem */
	COLUMN_FIRST_RUN,    /* when the first of them had it */
	COLUMN_CAPPED,       /* 1 if there may be earlier ones */
	COLUMN_COMMAND_START /* if the latest job is a running SQL command, when it started */
};

/* A role that owns at least one schedule on a queue. */
typedef struct ScheduleOwner
{
	char *role_name;
	int32 queue_id;
	bytea *role_ref; /* the role as stored in the schedule_queue index */
} ScheduleOwner;

static bool
check_schedule_owner(void *arg)
{
	const ScheduleOwner *owner = arg;

	schedule_check_owner(owner->role_name, owner->queue_id);
	return true;
}

/*
 * Report up to "limit" schedules whose owner failed check_schedule_owner(). Returns the number
 * found.
 */
static int
report_unusable_schedules(ReasonList *list, const ScheduleOwner *owner, const ErrorData *error,
						  int limit)
{
	static SpiStatement query = {
		.sql = "SELECT name FROM (SELECT name, next_run FROM jobq_internal.schedule"
			   " WHERE queue_id = $1 AND owner::bytea = $2 OFFSET 0) s"
			   " WHERE next_run IS NOT NULL ORDER BY name LIMIT $3",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 3,
		.argtypes = {INT4OID, BYTEAOID, INT4OID}};
	MemoryContext context = CurrentMemoryContext;
	Datum values[] = {Int32GetDatum(owner->queue_id), PointerGetDatum(owner->role_ref),
					  Int32GetDatum(limit)};
	int n = (int) spi_run(&query, values, NULL);
	QueueInfo *queue = queue_by_id(owner->queue_id);

	MemoryContextSwitchTo(context);
	for (int i = 0; queue && i < n; i++)
	{
		char *name = spi_text(i, 1);

		reason_add(list, "unusable_schedule", "Schedule \"%s\" cannot enqueue its jobs: %s. %s",
				   name, error->message, error->hint);
		list->reasons[list->count - 1].queue = queue->name;
		list->reasons[list->count - 1].key = name;
	}
	return n;
}

/* Report schedules that will fail because their owner was dropped or can no longer enqueue. */
static void
explain_invalid_owners(ReasonList *list, Datum queue_ids, MemoryContext context)
{
	/* Emulate a skip scan, reading one index entry per distinct queue and owner. */
	static SpiStatement query = {
		.sql = "WITH RECURSIVE o (queue_id, stored, role) AS ("
			   "SELECT unnest($1), bytea '', NULL::text UNION ALL SELECT s.* FROM o, LATERAL ("
			   "SELECT queue_id, owner::bytea, owner::text FROM jobq_internal.schedule"
			   " WHERE queue_id = o.queue_id AND owner::bytea > o.stored ORDER BY 2 LIMIT 1) s)"
			   " SELECT role, queue_id::bigint, stored FROM o WHERE role IS NOT NULL ORDER BY 2, 1",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	uint64 n = spi_run(&query, &queue_ids, NULL);
	int limit = list->count + MAX_UNUSABLE_REPORTED;
	int32 last_queue_id = 0;
	ScheduleOwner *owners;
	bool isnull;

	/*
	 * Copy all rows first, because check_schedule_owner() may run queries that replace the SPI
	 * result.
	 */
	MemoryContextSwitchTo(context);
	owners = palloc((n + 1) * sizeof(ScheduleOwner));
	for (uint64 i = 0; i < n; i++)
		owners[i] = (ScheduleOwner) {spi_text(i, 1), (int32) spi_int64(i, 2),
									 DatumGetByteaPCopy(spi_value(i, 3, &isnull))};
	for (uint64 i = 0; i < n; i++)
	{
		ErrorData *error;

		CHECK_FOR_INTERRUPTS();
		if (list->count >= limit && owners[i].queue_id == last_queue_id)
			continue;
		error = subtransaction_try(check_schedule_owner, &owners[i]);
		if (error &&
			report_unusable_schedules(list, &owners[i], error, Max(limit - list->count, 1)) > 0)
			last_queue_id = owners[i].queue_id;
	}
}

/* Return true if any message at or after index "first" is about the named schedule. */
static bool
schedule_already_reported(const ReasonList *list, int first, const char *name)
{
	for (int i = first; i < list->count; i++)
		if (strcmp(list->reasons[i].key, name) == 0)
			return true;
	return false;
}

/* Report a scheduled job that failed permanently or expired. error may be NULL. */
static void
explain_failed_schedule_run(ReasonList *list, uint64 row, const char *schedule, const char *error)
{
	int64 job_id = spi_int64(row, COLUMN_JOB);
	bool is_dead = strcmp(spi_text(row, COLUMN_KIND), "dead") == 0;
	QueueInfo *queue = queue_find(cstring_to_text(spi_text(row, COLUMN_QUEUE)));
	Reason *problem;

	reason_add(list, "dead_schedule", "Job " INT64_FORMAT " from schedule \"%s\" %s at %s.", job_id,
			   schedule, is_dead ? "failed permanently" : "expired",
			   reason_format_time(spi_int64(row, COLUMN_SINCE)));
	if (spi_int64(row, COLUMN_DEAD_LETTER) != 0 &&
		!(queue && job_command_is_obsolete(queue, job_id)))
		reason_set_fix(list, "redrive",
					   reason_format_args("{\"queue\": %s, \"job_ids\": [" INT64_FORMAT "]}",
										  reason_quote_json(spi_text(row, COLUMN_QUEUE)), job_id));
	else if (spi_int64(row, COLUMN_LIVE_JOB) == 0)
	{
		reason_set_fix(list, "run_schedule",
					   reason_format_args("{\"name\": %s}", reason_quote_json(schedule)));
		if (is_dead && queue && queue->dead_letter_queue != 0)
			list->reasons[list->count - 1].fix_warning = DUPLICATE_WORK_WARNING;
	}
	problem = &list->reasons[list->count - 1];
	problem->njobs = max_int64(spi_int64(row, COLUMN_RUNS), 1);
	problem->more_jobs = spi_int64(row, COLUMN_CAPPED) != 0;
	problem->job_id = job_id;
	problem->error = error;
	if (error)
		reason_append_error(problem, error);
}

/* Report a SQL command that is still running when later runs are due. */
static void
explain_long_command(ReasonList *list, uint64 row, const char *schedule, const char *runs)
{
	int64 job_id = spi_int64(row, COLUMN_LIVE_JOB);

	reason_add(list, "long_command",
			   "Schedule \"%s\" skipped its last %s, because job " INT64_FORMAT
			   " has been running since %s. Check whether it is waiting for a lock.",
			   schedule, runs, job_id, reason_format_time(spi_int64(row, COLUMN_COMMAND_START)));
	list->reasons[list->count - 1].njobs = 1;
	list->reasons[list->count - 1].job_id = job_id;
}

/* Add the message for one schedule_problems() row. */
static void
explain_schedule_problem(ReasonList *list, uint64 row, const char *name)
{
	const char *kind = spi_text(row, COLUMN_KIND);
	const char *since = reason_format_time(spi_int64(row, COLUMN_SINCE));
	const char *full_detail = spi_text(row, COLUMN_DETAIL);
	const char *line = full_detail ? store_error_first_line(cstring_to_text(full_detail)) : NULL;
	const char *detail = line ? psprintf(": %s", reason_format_error(line)) : "";
	int64 nruns = spi_int64(row, COLUMN_RUNS);
	const char *runs = nruns > 1 ? psprintf(INT64_FORMAT "%s runs", nruns,
											spi_int64(row, COLUMN_CAPPED) ? " or more" : "")
								 : "run";
	const char *fix = NULL;

	if (spi_int64(row, COLUMN_JOB) != 0)
		explain_failed_schedule_run(list, row, name, line);
	else if (strcmp(kind, "paused") == 0)
	{
		reason_add(list, "paused_schedule",
				   "Schedule \"%s\" is paused and will not enqueue jobs until it is resumed.",
				   name);
		fix = "resume_schedule";
	}
	else if (strcmp(kind, "broken") == 0)
	{
		reason_add(list, "broken_schedule",
				   "Schedule \"%s\" has stopped because its next run time cannot be computed%s."
				   " If the problem persists, call schedule() with a different time zone.",
				   name, detail);
		fix = "resume_schedule";
	}
	else if (strcmp(kind, "failed") == 0)
	{
		reason_add(list, "failed_schedule", "The last %s of schedule \"%s\" failed%s.", runs, name,
				   detail);
		fix = "run_schedule";
	}
	else if (strcmp(kind, "missed") == 0)
	{
		reason_add(list, "missed_schedule", "Schedule \"%s\" missed its run at %s%s.", name, since,
				   detail);
		fix = "run_schedule";
	}
	else if (strcmp(kind, "late") == 0)
		reason_add(list, "late_schedule",
				   "Schedule \"%s\" has been overdue since %s. Either an open transaction has"
				   " locked it, or the scheduler is busy or not running.",
				   name, since);
	else if (spi_int64(row, COLUMN_COMMAND_START) != 0)
		explain_long_command(list, row, name, runs);
	else
		reason_add(list, "skipped_schedule", "Schedule \"%s\" skipped its last %s%s.", name, runs,
				   detail);
	if (fix)
		reason_set_fix(list, fix, reason_format_args("{\"name\": %s}", reason_quote_json(name)));
}

/*
 * Report at most one problem per schedule for the queues in the queue_ids array. The query sorts by
 * kind, which happens to put the most serious problems first.
 *
 * The caller must have called spi_begin(). Messages are allocated in "context", which is left as
 * the current memory context.
 */
void
explain_schedules(ReasonList *list, Datum queue_ids, MemoryContext context)
{
	static SpiStatement query = {
		.sql =
			"SELECT s.queue, s.name, s.kind, s.since, left(s.detail, 1000), s.job_id,"
			" (SELECT d.id FROM jobq_internal.dead_letter d WHERE d.id = s.job_id"
			" AND NOT d.outdated),"
			" (SELECT j.id FROM jobq_internal.job j WHERE j.id = s.last_job),"
			" k.runs, least(k.since, s.since), k.capped::int::bigint,"
			" (SELECT min(l.started) FROM jobq_internal.lease l WHERE s.last_job = ANY (l.job_ids)"
			" AND EXISTS (SELECT FROM jobq_internal.job_command WHERE job_id = s.last_job))"
			" FROM (" SCHEDULE_PROBLEMS_SQL ") s LEFT JOIN LATERAL (SELECT * FROM"
			" jobq_internal.schedule_streak(s.name, CASE WHEN s.job_id IS NULL"
			" THEN ARRAY[s.kind] ELSE '{dead,expired}' END)"
			" WHERE s.kind NOT IN ('paused', 'broken', 'late') OFFSET 0) k ON true",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	int first = list->count;
	uint64 n;

	explain_invalid_owners(list, queue_ids, context);
	n = spi_run(&query, &queue_ids, NULL);
	MemoryContextSwitchTo(context);
	for (uint64 row = 0; row < n; row++)
	{
		const char *name = spi_text(row, COLUMN_NAME);
		Reason *problem;

		if (schedule_already_reported(list, first, name))
			continue;
		explain_schedule_problem(list, row, name);
		problem = &list->reasons[list->count - 1];
		problem->queue = spi_text(row, COLUMN_QUEUE);
		problem->key = name;
		problem->since = spi_int64(row, COLUMN_FIRST_RUN);
		problem->last_at = spi_int64(row, COLUMN_SINCE);
		problem->began_earlier = spi_int64(row, COLUMN_CAPPED) != 0;
	}
}
