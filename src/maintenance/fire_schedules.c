/*-------------------------------------------------------------------------
 *
 * fire_schedules.c
 *		Enqueues jobs for schedules that are due.
 *
 * Each schedule is processed in its own subtransaction, with its row locked. The job, its
 * schedule_run row and the schedule's new next_run all commit together, so each occurrence enqueues
 * only one job. If a schedule fails, we record the error, advance it to its next run time, and
 * carry on with the others. Schedules locked by another transaction are skipped and retried later.
 *
 * The commit waits for a local WAL flush. Otherwise, a job that a worker had already seen could be
 * enqueued again after a crash.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "admin/schedules.h"
#include "base/clock.h"
#include "base/debug.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/subtransaction.h"
#include "base/utf8.h"
#include "cache/installation.h"
#include "cache/schedule_owner.h"
#include "cache/spi.h"
#include "maintenance/task.h"

#define MAX_SCHEDULES_PER_XACT 100
#define MAX_JOBS_PER_XACT 1000
#define MIN_BACKOFF_USECS (20 * 1000)
#define MAX_BACKOFF_USECS USECS_PER_SEC
#define REPLAN_INTERVAL_USECS USECS_PER_HOUR
#define MAX_ERROR_BYTES 1000 /* longer error messages are truncated */

/* These limits are hard-coded in the SQL below and in schedule_trim_runs(). */
StaticAssertDecl(SCHEDULE_RUNS_RETAINED == 100 && MAX_SCHEDULES_PER_XACT == 100,
				 "SQL statements in fire_schedules.c must match these limits");

/* Working state for one schedule. */
typedef struct DueSchedule
{
	text *name;
	int32 queue_id;
	char *cron;
	char *timezone;
	char *owner;
	char *last_error; /* NULL unless the last run failed */
	bool skip_missed;
	bool fire_all_missed;
	bool skip_overlap;
	bool has_next_run;
	TimestampTz next_run;
	TimestampTz last_run; /* last occurrence processed, or DT_NOBEGIN */
	int64 last_job;       /* ID of the last job enqueued, or 0 */
	int64 version;        /* the row's version column */
	Interval expires_in;  /* the jobs' TTL, valid if has_ttl */
	bool has_ttl;
	/* The remaining fields are filled in during processing. */
	bool cron_is_valid;    /* expression and time zone parsed successfully */
	TimestampTz fire_time; /* latest occurrence that is due */
	bool has_new_next_run;
	TimestampTz new_next_run; /* new value for next_run */
	const char *outcome;      /* last outcome written to schedule_run */
	bool has_missed;          /* did we record a missed run? */
	int njobs;                /* number of jobs enqueued */
	int nruns;                /* number of rows added to schedule_run */
} DueSchedule;

/* A position in the schedule_due index. */
typedef struct ScheduleScanPosition
{
	TimestampTz next_run;
	char name[JOBQ_MAX_NAME + 1];
} ScheduleScanPosition;

static bool has_run = false;    /* has the task run in this process yet? */
static int64 backoff_usecs = 0; /* current delay before retrying locked schedules */
/*
 * Where to start the next scan. All earlier index entries are dead, unless a commit has since
 * requested an earlier time. Including the name helps when many schedules are due at the same time.
 */
static ScheduleScanPosition scan_position = {.next_run = DT_NOBEGIN};

/*
 * Force one run when the scheduler starts, because the clock or the time zone rules may have
 * changed while it was down. After that, commits tell us when a schedule is due.
 */
static TimestampTz
next_due_time(TaskContext *task)
{
	return has_run ? DT_NOEND : DT_NOBEGIN;
}

/*
 * The select list expected by read_schedules(), which copies the n rows of the last SPI result into
 * the given memory context.
 */
#define SCHEDULE_COLUMNS                                                                  \
	"name, cron, timezone, owner::text, last_error, missed, overlap, next_run, last_run," \
	" last_job, queue_id, version, (options ->> 'expires_in')::interval"
static DueSchedule *
read_schedules(int n, MemoryContext context)
{
	MemoryContext old = MemoryContextSwitchTo(context);
	DueSchedule *rows = palloc0(Max(n, 1) * sizeof(DueSchedule));
	bool isnull;

	for (int i = 0; i < n; i++)
	{
		DueSchedule *sched = &rows[i];
		Datum expires_in = spi_value(i, 13, &isnull);

		sched->has_ttl = !isnull;
		if (sched->has_ttl)
			sched->expires_in = *DatumGetIntervalP(expires_in);
		sched->name = DatumGetTextPCopy(spi_value(i, 1, &isnull));
		sched->cron = spi_text(i, 2);
		sched->timezone = spi_text(i, 3);
		sched->owner = spi_text(i, 4);
		sched->last_error = spi_text(i, 5);
		sched->skip_missed = strcmp(spi_text(i, 6), "skip") == 0;
		sched->fire_all_missed = strcmp(spi_text(i, 6), "all") == 0;
		sched->skip_overlap = strcmp(spi_text(i, 7), "skip") == 0;
		sched->next_run = DatumGetTimestampTz(spi_value(i, 8, &isnull));
		sched->has_next_run = !isnull;
		sched->last_run = DatumGetTimestampTz(spi_value(i, 9, &isnull));
		sched->last_run = isnull ? DT_NOBEGIN : sched->last_run;
		sched->last_job = DatumGetInt64(spi_value(i, 10, &isnull));
		sched->last_job = isnull ? 0 : sched->last_job;
		sched->queue_id = DatumGetInt32(spi_value(i, 11, &isnull));
		sched->version = DatumGetInt64(spi_value(i, 12, &isnull));
	}
	MemoryContextSwitchTo(old);
	return rows;
}

/*
 * Record the outcome of one occurrence in schedule_run. job_id is 0 if no job was enqueued, and
 * detail may be NULL. The caller must have called spi_begin().
 */
static void
record_run(DueSchedule *sched, TimestampTz instant, const char *outcome, int64 job_id,
		   const char *detail)
{
	static SpiStatement insert_run = {
		.sql = "INSERT INTO jobq_internal.schedule_run (schedule, instant, outcome, at, job_id,"
			   " detail)"
			   " VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (schedule, instant) DO NOTHING",
		.expected = SPI_OK_INSERT,
		.nargs = 6,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TEXTOID, TIMESTAMPTZOID, INT8OID, TEXTOID}};
	Datum values[] = {
		PointerGetDatum(sched->name), TimestampTzGetDatum(instant),
		CStringGetTextDatum(outcome), TimestampTzGetDatum(clock_now()),
		Int64GetDatum(job_id),        detail ? CStringGetTextDatum(detail) : (Datum) 0};
	char nulls[] = {' ', ' ', ' ', ' ', job_id == 0 ? 'n' : ' ', detail ? ' ' : 'n'};

	sched->nruns += (int) spi_run(&insert_run, values, nulls);
	sched->outcome = outcome;
}

/*
 * Update the schedule's row with its next run time and the result of this run, and prune old
 * schedule_run rows. error is NULL on success. The caller must have called spi_begin().
 */
static void
set_next_run(DueSchedule *sched, const char *error)
{
	static SpiStatement update = {
		.sql =
			"UPDATE jobq_internal.schedule SET next_run = $2, last_run = $3,"
			" last_job = coalesce($4, last_job), last_outcome = coalesce($5, last_outcome),"
			" last_error = CASE WHEN $5 = 'enqueued' THEN NULL ELSE coalesce($6, last_error) END,"
			" has_missed = $9 OR has_missed AND NOT EXISTS (SELECT FROM jobq_internal.outcome o"
			" WHERE last_outcome = 'enqueued' AND o.job_id = -last_job AND o.state = 'c' OFFSET 0),"
			" finished = $2 IS NULL AND $7, version = $8 + 1 WHERE name = $1 AND version = $8",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 9,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TIMESTAMPTZOID, INT8OID, TEXTOID, TEXTOID, BOOLOID,
					 INT8OID, BOOLOID}};
	Datum values[] = {PointerGetDatum(sched->name),
					  TimestampTzGetDatum(sched->new_next_run),
					  TimestampTzGetDatum(sched->fire_time),
					  Int64GetDatum(sched->last_job),
					  sched->outcome ? CStringGetTextDatum(sched->outcome) : (Datum) 0,
					  error ? CStringGetTextDatum(error) : (Datum) 0,
					  BoolGetDatum(sched->cron_is_valid),
					  Int64GetDatum(sched->version),
					  BoolGetDatum(sched->has_missed)};
	char nulls[] = {' ',
					sched->has_new_next_run ? ' ' : 'n',
					' ',
					sched->last_job == 0 ? 'n' : ' ',
					sched->outcome ? ' ' : 'n',
					error ? ' ' : 'n',
					' ',
					' ',
					' '};

	(void) spi_run(&update, values, nulls);
	schedule_trim_runs(values[0], sched->version + 1, sched->nruns);
}

/*
 * Enqueue the job for one occurrence. If the schedule disallows overlap and still has an unfinished
 * job, record the occurrence as skipped instead. The caller must have called spi_begin().
 */
static void
fire_occurrence(DueSchedule *sched, TimestampTz instant)
{
	static SpiStatement find_run = {
		.sql = "SELECT FROM jobq_internal.schedule_run WHERE schedule = $1 AND instant = $2",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 2,
		.argtypes = {TEXTOID, TIMESTAMPTZOID}};
	Datum values[] = {PointerGetDatum(sched->name), TimestampTzGetDatum(instant)};
	int64 live_job_id;

	if (spi_run(&find_run, values, NULL) > 0)
		return; /* already processed, so the clock must have gone backwards */
	if (sched->skip_overlap && schedule_overlaps(values[0], sched->version, &live_job_id))
	{
		record_run(sched, instant, "skipped", 0,
				   live_job_id != 0 ? psprintf("job " INT64_FORMAT " is not finished", live_job_id)
									: "an open transaction is finishing or enqueuing one of this"
									  " schedule's jobs");
		return;
	}
	sched->last_job = schedule_enqueue(values[0], sched->version, instant, true);
	sched->njobs++;
	record_run(sched, instant, "enqueued", sched->last_job, NULL);
}

/*
 * Record that every occurrence from next_run through "latest" was missed. The caller must have
 * called spi_begin().
 */
static void
record_missed_runs(DueSchedule *sched, TimestampTz latest)
{
	sched->has_missed = true;
	record_run(sched, latest, "missed", 0,
			   latest == sched->next_run ? NULL
										 : psprintf("earlier runs were also missed, starting at %s",
													timestamptz_to_str(sched->next_run)));
}

/* Would a job that was enqueued at this time have expired by now? */
static bool
has_expired(const DueSchedule *sched, TimestampTz instant)
{
	return sched->has_ttl &&
		   timestamp_add(instant, interval_to_usecs_from(instant, &sched->expires_in, "expires_in",
														 0, PG_INT64_MAX)) <= clock_now();
}

/*
 * Given n due occurrences, return the index of the first one that should get a job.
 *
 * An occurrence counts as missed if the database couldn't run jobs at that time. All of them count
 * as missed if the schedule is far overdue, as happens after a clock jump or when a suspended
 * machine resumes. Any other occurrence is merely late, and still fires.
 */
static int
first_occurrence_to_fire(const DueSchedule *sched, const CronExpr *expr,
						 const TimestampTz *instants, int n)
{
	TimestampTz running_since =
		max_int64(jobq_shared->enabled_since, installation_db_slot()->adopted_at);
	bool far_overdue = sched->next_run < clock_now() - SCHEDULE_MAX_SKEW_USECS;
	int nmissed = 0;
	int first;

	while (nmissed < n && (far_overdue || instants[nmissed] < running_since))
		nmissed++;
	first = Max(n - SCHEDULE_MAX_MISSED, sched->fire_all_missed ? 0 : nmissed);
	/*
	 * Fire at least the latest occurrence, unless the schedule skips missed runs and the grace
	 * period is over. A one-time ("at") schedule is never skipped.
	 */
	if (!sched->skip_missed || expr->kind == CRON_AT ||
		instants[n - 1] >= clock_now() - SCHEDULE_GRACE_USECS)
		first = Min(first, n - 1);
	while (first < nmissed && has_expired(sched, instants[first]))
		first++;
	return first;
}

/* Process a due schedule: enqueue its jobs, record any missed runs, and advance next_run. */
static bool
fire_schedule(void *arg)
{
	DueSchedule *sched = arg;
	TimestampTz instants[SCHEDULE_MAX_MISSED + 1];
	TimestampTz now = clock_now();
	CronExpr expr;
	SpiScope scope;
	pg_tz *tz;
	int n;
	int first;

	cron_parse(sched->cron, &expr);
	tz = cron_lookup_timezone(sched->timezone);
	n = cron_latest_matches(&expr, tz, sched->next_run, now, instants, lengthof(instants));
	if (n == 0)
		instants[n++] = sched->next_run; /* the time zone rules must have changed */
	sched->fire_time = instants[n - 1];
	sched->has_new_next_run =
		schedule_compute_next_run(&expr, tz, now, sched->fire_time, &sched->new_next_run);
	sched->cron_is_valid = true;

	schedule_check_owner(sched->owner, sched->queue_id);
	first = first_occurrence_to_fire(sched, &expr, instants, n);
	spi_begin(&scope);
	if (first > 0)
		record_missed_runs(sched, instants[first - 1]);
	for (int i = first; i < n; i++)
		fire_occurrence(sched, instants[i]);
	set_next_run(sched, NULL);
	spi_end(&scope);
	return true;
}

/*
 * Record that a schedule failed to enqueue its job, and advance next_run. We also log the error,
 * unless the previous run failed the same way.
 */
static void
record_failure(DueSchedule *sched, ErrorData *error)
{
	char *text = error->detail ? psprintf("%s (%s)", error->message, error->detail)
							   : pstrdup(error->message);
	SpiScope scope;

	text[utf8_clip(text, strlen(text), MAX_ERROR_BYTES)] = '\0';
	sched->njobs = sched->nruns = 0;
	sched->last_job = 0;
	if (!sched->cron_is_valid)
	{
		sched->fire_time = sched->next_run;
		sched->has_new_next_run = false;
	}
	if (sched->last_error == NULL || strcmp(sched->last_error, text) != 0)
		ereport(WARNING,
				(errmsg("schedule \"%s\" could not enqueue its job: %s",
						text_to_cstring(sched->name), text),
				 sched->cron_is_valid
					 ? errdetail("The schedule will try again at its next run time.")
					 : errdetail("The schedule will not run again because its next run time could "
								 "not be determined."),
				 errhint("Check the jobq.schedule_runs view for recent runs. Call "
						 "jobq.schedule() to update the schedule.")));
	spi_begin(&scope);
	record_run(sched, sched->fire_time, "failed", 0, text);
	set_next_run(sched, text);
	spi_end(&scope);
}

/* Compute a schedule's next run time as of now. */
static bool
compute_next_run(void *arg)
{
	DueSchedule *sched = arg;
	CronExpr expr;
	pg_tz *tz;

	cron_parse(sched->cron, &expr);
	tz = cron_lookup_timezone(sched->timezone);
	sched->has_new_next_run =
		schedule_compute_next_run(&expr, tz, clock_now(), sched->last_run, &sched->new_next_run);
	sched->cron_is_valid = true;
	return true;
}

/*
 * Fix schedules whose next_run is later than it should be, which happens when the clock goes
 * backwards or the time zone rules change. Also try again to compute next_run for schedules that
 * have none, since their time zone may be recognized now. If "all" is false, check only the
 * schedules without a next_run.
 */
static void
replan_schedules(bool all)
{
	static SpiStatement find_all = {.sql = "SELECT " SCHEDULE_COLUMNS " FROM jobq_internal.schedule"
										   " WHERE enabled AND NOT finished",
									.expected = SPI_OK_SELECT};
	static SpiStatement find_broken = {
		.sql = "SELECT " SCHEDULE_COLUMNS " FROM jobq_internal.schedule"
			   " WHERE enabled AND NOT paused AND NOT finished AND next_run IS NULL",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true};
	static SpiStatement update = {
		.sql = "UPDATE jobq_internal.schedule SET next_run = $3, version = version + 1,"
			   " has_old_jobs = has_old_jobs OR (last_run > $4) IS TRUE,"
			   " last_run = CASE WHEN last_run <= $4 THEN last_run END WHERE name = $1"
			   " AND version = (SELECT s.version FROM jobq_internal.schedule s WHERE s.name = $1"
			   " AND s.version = $2 FOR UPDATE SKIP LOCKED)",
		.expected = SPI_OK_UPDATE,
		.force_index_scan = true,
		.nargs = 4,
		.argtypes = {TEXTOID, INT8OID, TIMESTAMPTZOID, TIMESTAMPTZOID}};
	static SpiStatement delete_runs = {
		.sql = "DELETE FROM jobq_internal.schedule_run WHERE schedule = $1 AND instant > $2",
		.expected = SPI_OK_DELETE,
		.force_index_scan = true,
		.nargs = 2,
		.argtypes = {TEXTOID, TIMESTAMPTZOID}};
	MemoryContext context = CurrentMemoryContext;
	SpiScope scope;
	DueSchedule *rows;
	int n;

	spi_begin(&scope);
	n = (int) spi_run(all ? &find_all : &find_broken, NULL, NULL);
	rows = read_schedules(n, context);
	spi_end(&scope);
	for (int i = 0; i < n; i++)
	{
		DueSchedule *sched = &rows[i];
		TimestampTz limit = timestamp_add(clock_now(), SCHEDULE_MAX_SKEW_USECS);
		Datum values[] = {PointerGetDatum(sched->name), Int64GetDatum(sched->version), (Datum) 0,
						  TimestampTzGetDatum(limit)};

		CHECK_FOR_INTERRUPTS();
		if (subtransaction_try(compute_next_run, sched) != NULL || !sched->has_new_next_run ||
			(sched->has_next_run && sched->next_run <= sched->new_next_run))
			continue;
		values[2] = TimestampTzGetDatum(sched->new_next_run);
		spi_begin(&scope);
		/* Delete the runs recorded while the clock was ahead, so that they can fire again. */
		if (spi_run(&update, values, NULL) > 0 && sched->last_run > limit)
		{
			values[1] = TimestampTzGetDatum(limit);
			(void) spi_run(&delete_runs, values, NULL);
		}
		spi_end(&scope);
	}
}

/*
 * Process due schedules starting at *from, and set *fired if there were any. Advances *from to the
 * first remaining schedule, and returns the time at which the task should run again.
 */
static TimestampTz
fire_due_schedules(ScheduleScanPosition *from, bool *fired)
{
	static SpiStatement find = {.sql = "SELECT " SCHEDULE_COLUMNS " FROM jobq_internal.schedule"
									   " WHERE (next_run, name) >= ($1, $2) AND next_run <= $3"
									   " ORDER BY next_run, name LIMIT 100 FOR UPDATE SKIP LOCKED",
								.expected = SPI_OK_SELECT,
								.force_index_scan = true,
								.nargs = 3,
								.argtypes = {TIMESTAMPTZOID, TEXTOID, TIMESTAMPTZOID}};
	static SpiStatement next = {.sql =
									"SELECT next_run, name FROM jobq_internal.schedule"
									" WHERE (next_run, name) >= ($1, $2) AND next_run IS NOT NULL"
									" ORDER BY next_run, name LIMIT 1",
								.expected = SPI_OK_SELECT,
								.force_index_scan = true,
								.nargs = 2,
								.argtypes = {TIMESTAMPTZOID, TEXTOID}};
	MemoryContext context = CurrentMemoryContext;
	TimestampTz now = clock_now();
	Datum values[] = {TimestampTzGetDatum(from->next_run), CStringGetTextDatum(from->name),
					  TimestampTzGetDatum(now)};
	SpiScope scope;
	DueSchedule *rows;
	int njobs = 0;
	int n;

	spi_begin(&scope);
	n = (int) spi_run(&find, values, NULL);
	rows = read_schedules(n, context);
	spi_end(&scope);
	for (int i = 0; i < n && njobs < MAX_JOBS_PER_XACT; i++)
	{
		ErrorData *error;

		CHECK_FOR_INTERRUPTS();
		if (rows[i].next_run > clock_now())
			continue; /* the clock went backwards before we locked the row */
		error = subtransaction_try(fire_schedule, &rows[i]);
		if (error)
			record_failure(&rows[i], error);
		njobs += rows[i].njobs;
	}
	*fired = n > 0;
	spi_begin(&scope);
	*from = (ScheduleScanPosition) {.next_run = DT_NOEND};
	if (spi_run(&next, values, NULL) > 0)
	{
		from->next_run = spi_int64(0, 1);
		strlcpy(from->name, spi_text(0, 2), sizeof(from->name));
	}
	spi_end(&scope);
	/* Back off if all the due schedules are locked by other transactions. */
	if (n == 0 && from->next_run <= now)
	{
		backoff_usecs =
			backoff_usecs == 0 ? MIN_BACKOFF_USECS : Min(backoff_usecs * 2, MAX_BACKOFF_USECS);
		return now + backoff_usecs;
	}
	backoff_usecs = 0;
	return from->next_run;
}

/*
 * Return true if the next_run values were verified recently enough that a newly started scheduler
 * can trust them. In a mostly idle database the scheduler restarts often, and we don't want to read
 * every schedule each time.
 */
static bool
recently_replanned(DbSlot *db)
{
	TimestampTz now = clock_now();
	TimestampTz at;

	SpinLockAcquire(&db->mutex);
	at = db->replanned_at;
	SpinLockRelease(&db->mutex);
	return at > db->adopted_at && at > now - REPLAN_INTERVAL_USECS && at <= now;
}

/*
 * Fire the schedules that are due. At startup, or if this task was explicitly woken, first verify
 * the schedules' next run times.
 */
static void
fire_schedules_run(TaskContext *task)
{
	bool replan_all =
		TIMESTAMP_IS_NOBEGIN(task->requested_run_at) || (!has_run && !recently_replanned(task->db));
	ScheduleScanPosition from = scan_position;
	bool fired;

	if (!task_begin_xact(task))
		return;
	if (task->requested_run_at <= from.next_run)
		from = (ScheduleScanPosition) {.next_run = task->requested_run_at};
	if (replan_all || !has_run)
		replan_schedules(replan_all);
	task->next_run_at = fire_due_schedules(&from, &fired);
	if (fired)
		(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
	DEBUG_POINT("schedule-fired");
	task_commit_xact(task);
	has_run = true;
	scan_position = from;
	if (replan_all)
		shmem_set_replan_time(task->db, clock_now());
}

const SchedulerTask fire_schedules = {.name = "fire schedules",
									  .run = fire_schedules_run,
									  .due_time = next_due_time};
