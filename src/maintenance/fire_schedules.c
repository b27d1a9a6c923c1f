/*-------------------------------------------------------------------------
 *
 * fire_schedules.c
 *		Enqueues the jobs of schedules that are due.
 *
 * Each schedule is processed in a subtransaction of its own, with its row locked. One commit
 * contains the job, the record of this time in schedule_run, and the next time of the schedule. So
 * each time enqueues its job only once. If a schedule fails, the task records the error and sets
 * its next time, and the other schedules continue. The task skips a row that another transaction
 * has locked, and tries it again later.
 *
 * The commit waits until its WAL is on the disk of this server. Otherwise, a job that a worker has
 * already seen could be enqueued again after a crash.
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

#define FIRE_SCHEDULES 100 /* schedules in one transaction */
#define FIRE_JOBS 1000     /* jobs in one transaction */
#define BUSY_FIRST (20 * 1000)
#define BUSY_LONGEST USECS_PER_SEC
#define REPLAN_INTERVAL USECS_PER_HOUR
#define MAX_ERROR 1000 /* an error message is cut to so many bytes */

/* The statements below and schedule_trim_runs() contain these numbers. */
StaticAssertDecl(SCHEDULE_RUNS_KEPT == 100 && FIRE_SCHEDULES == 100,
				 "SQL statements in fire_schedules.c must match these limits");

/* A schedule that the task processes. */
typedef struct Due
{
	text *name;
	int32 queue_id;
	char *cron;
	char *timezone;
	char *owner;
	char *last_error; /* NULL: the last run did not fail */
	bool skip_missed;
	bool all_missed;
	bool skip_overlap;
	bool has_next;
	TimestampTz next_run;
	TimestampTz last_run; /* the last time that was processed; DT_NOBEGIN: none */
	int64 last_job;       /* the last job that it has enqueued; 0: none */
	int64 version;        /* of its row */
	/* The rest is set while the schedule is processed. */
	bool planned;        /* its expression and its time zone are valid */
	TimestampTz instant; /* the time that is processed: the latest one that is due */
	bool has_following;
	TimestampTz following; /* the next time after this run */
	const char *outcome;   /* of the last time in schedule_run */
	bool has_missed;       /* this run has recorded a missed time */
	int njobs;             /* number of jobs enqueued */
	int nruns;             /* number of new rows in schedule_run */
} Due;

/* A position in the schedule_due index. */
typedef struct Position
{
	TimestampTz next_run;
	char name[JOBQ_MAX_NAME + 1];
} Position;

static bool has_run = false;   /* in this process */
static int64 locked_pause = 0; /* before locked schedules are tried again */
/*
 * No schedule comes before this position, unless a commit has announced one. The earlier index
 * entries are dead. The name matters when many schedules are due at the same time.
 */
static Position searched = {.next_run = DT_NOBEGIN};

/*
 * Returns DT_NOBEGIN until the task has run once in this process, because the clock or the time
 * zones may have changed while no scheduler ran. Then commits announce when a schedule is due.
 */
static TimestampTz
due(TaskRun *task)
{
	return has_run ? DT_NOEND : DT_NOBEGIN;
}

/*
 * Returns the n rows of the last statement, which selects COLUMNS, in memory of the given context.
 */
#define COLUMNS                                                                           \
	"name, cron, timezone, owner::text, last_error, missed, overlap, next_run, last_run," \
	" last_job, queue_id, version"
static Due *
read_rows(int n, MemoryContext context)
{
	MemoryContext old = MemoryContextSwitchTo(context);
	Due *rows = palloc0(Max(n, 1) * sizeof(Due));
	bool isnull;

	for (int i = 0; i < n; i++)
	{
		Due *d = &rows[i];

		d->name = DatumGetTextPCopy(spi_value(i, 1, &isnull));
		d->cron = spi_text(i, 2);
		d->timezone = spi_text(i, 3);
		d->owner = spi_text(i, 4);
		d->last_error = spi_text(i, 5);
		d->skip_missed = strcmp(spi_text(i, 6), "skip") == 0;
		d->all_missed = strcmp(spi_text(i, 6), "all") == 0;
		d->skip_overlap = strcmp(spi_text(i, 7), "skip") == 0;
		d->next_run = DatumGetTimestampTz(spi_value(i, 8, &isnull));
		d->has_next = !isnull;
		d->last_run = DatumGetTimestampTz(spi_value(i, 9, &isnull));
		d->last_run = isnull ? DT_NOBEGIN : d->last_run;
		d->last_job = DatumGetInt64(spi_value(i, 10, &isnull));
		d->last_job = isnull ? 0 : d->last_job;
		d->queue_id = DatumGetInt32(spi_value(i, 11, &isnull));
		d->version = DatumGetInt64(spi_value(i, 12, &isnull));
	}
	MemoryContextSwitchTo(old);
	return rows;
}

/*
 * Records in schedule_run what happened at a time of the schedule. job_id is 0 if there is no job,
 * and detail may be NULL. The caller has called spi_begin().
 */
static void
note_run(Due *d, TimestampTz instant, const char *outcome, int64 job_id, const char *detail)
{
	static SpiStatement note = {
		.sql = "INSERT INTO jobq_internal.schedule_run (schedule, instant, outcome, at, job_id,"
			   " detail)"
			   " VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (schedule, instant) DO NOTHING",
		.result = SPI_OK_INSERT,
		.nargs = 6,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TEXTOID, TIMESTAMPTZOID, INT8OID, TEXTOID}};
	Datum values[] = {
		PointerGetDatum(d->name),     TimestampTzGetDatum(instant),
		CStringGetTextDatum(outcome), TimestampTzGetDatum(clock_now()),
		Int64GetDatum(job_id),        detail ? CStringGetTextDatum(detail) : (Datum) 0};
	char nulls[] = {' ', ' ', ' ', ' ', job_id == 0 ? 'n' : ' ', detail ? ' ' : 'n'};

	d->nruns += (int) spi_run(&note, values, nulls);
	d->outcome = outcome;
}

/*
 * Sets the next time of a schedule, and the result of this run. error is NULL if the run did not
 * fail. Deletes old rows of schedule_run. The caller has called spi_begin().
 */
static void
set_next_run(Due *d, const char *error)
{
	static SpiStatement move = {
		.sql =
			"UPDATE jobq_internal.schedule SET next_run = $2, last_run = $3,"
			" last_job = coalesce($4, last_job), last_outcome = coalesce($5, last_outcome),"
			" last_error = CASE WHEN $5 = 'enqueued' THEN NULL ELSE coalesce($6, last_error) END,"
			" has_missed = $9 OR has_missed AND NOT EXISTS (SELECT FROM jobq_internal.outcome o"
			" WHERE last_outcome = 'enqueued' AND o.job_id = -last_job AND o.state = 'c' OFFSET 0),"
			" finished = $2 IS NULL AND $7, version = $8 + 1 WHERE name = $1 AND version = $8",
		.result = SPI_OK_UPDATE,
		.indexed = true,
		.nargs = 9,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TIMESTAMPTZOID, INT8OID, TEXTOID, TEXTOID, BOOLOID,
					 INT8OID, BOOLOID}};
	Datum values[] = {PointerGetDatum(d->name),
					  TimestampTzGetDatum(d->following),
					  TimestampTzGetDatum(d->instant),
					  Int64GetDatum(d->last_job),
					  d->outcome ? CStringGetTextDatum(d->outcome) : (Datum) 0,
					  error ? CStringGetTextDatum(error) : (Datum) 0,
					  BoolGetDatum(d->planned),
					  Int64GetDatum(d->version),
					  BoolGetDatum(d->has_missed)};
	char nulls[] = {' ',
					d->has_following ? ' ' : 'n',
					' ',
					d->last_job == 0 ? 'n' : ' ',
					d->outcome ? ' ' : 'n',
					error ? ' ' : 'n',
					' ',
					' ',
					' '};

	(void) spi_run(&move, values, nulls);
	schedule_trim_runs(values[0], d->version + 1, d->nruns);
}

/*
 * Enqueues the job for one time of the schedule. If the schedule must not overlap and one of its
 * jobs has not ended, records the time as skipped instead. The caller has called spi_begin().
 */
static void
fire_instant(Due *d, TimestampTz instant)
{
	static SpiStatement look = {
		.sql = "SELECT FROM jobq_internal.schedule_run WHERE schedule = $1 AND instant = $2",
		.result = SPI_OK_SELECT,
		.indexed = true,
		.nargs = 2,
		.argtypes = {TEXTOID, TIMESTAMPTZOID}};
	Datum values[] = {PointerGetDatum(d->name), TimestampTzGetDatum(instant)};
	int64 live;

	if (spi_run(&look, values, NULL) > 0)
		return; /* the job exists already: the clock was set back */
	if (d->skip_overlap && schedule_overlaps(values[0], d->version, &live))
	{
		note_run(d, instant, "skipped", 0,
				 live != 0 ? psprintf("job " INT64_FORMAT " is not finished", live)
						   : "an open transaction is finishing or enqueuing one of this"
							 " schedule's jobs");
		return;
	}
	d->last_job = schedule_enqueue(values[0], d->version, instant, true);
	d->njobs++;
	note_run(d, instant, "enqueued", d->last_job, NULL);
}

/*
 * Records that the schedule has missed all times from next_run to latest. The caller has called
 * spi_begin().
 */
static void
note_missed(Due *d, TimestampTz latest)
{
	d->has_missed = true;
	note_run(d, latest, "missed", 0,
			 latest == d->next_run ? NULL
								   : psprintf("earlier runs were also missed, starting at %s",
											  timestamptz_to_str(d->next_run)));
}

/*
 * Returns the position of the first of n due times that gets a job. A time is missed if the
 * database could not run jobs then. All of them are missed if the schedule is far overdue, as it is
 * after a clock jump or when a suspended machine resumes. Other times are only late.
 */
static int
first_to_fire(const Due *d, const CronExpr *expr, const TimestampTz *instants, int n)
{
	TimestampTz running_since =
		max_int64(jobq_shared->enabled_since, installation_db()->adopted_at);
	bool far_overdue = d->next_run < clock_now() - SCHEDULE_CLOCK_ERROR;
	int first = Max(n - SCHEDULE_MAX_MISSED, 0);

	while (first < n && (far_overdue || instants[first] < running_since) && !d->all_missed)
		first++;
	/* A schedule with a single time ("at") never misses it. */
	if (!d->skip_missed || expr->kind == CRON_AT || instants[n - 1] >= clock_now() - SCHEDULE_GRACE)
		first = Min(first, n - 1);
	return first;
}

/*
 * Processes a schedule that is due: enqueues its jobs, records the times that it has missed, and
 * sets its next time.
 */
static bool
fire(void *arg)
{
	Due *d = arg;
	TimestampTz instants[SCHEDULE_MAX_MISSED + 1];
	TimestampTz now = clock_now();
	CronExpr expr;
	SpiScope scope;
	pg_tz *tz;
	int n;
	int first;

	cron_parse(d->cron, &expr);
	tz = cron_timezone(d->timezone);
	n = cron_latest(&expr, tz, d->next_run, now, instants, lengthof(instants));
	if (n == 0)
		instants[n++] = d->next_run; /* the rules of the time zone have changed */
	d->instant = instants[n - 1];
	d->has_following = schedule_plan(&expr, tz, now, d->instant, &d->following);
	d->planned = true;

	schedule_check_owner(d->owner, d->queue_id);
	first = first_to_fire(d, &expr, instants, n);
	spi_begin(&scope);
	if (first > 0)
		note_missed(d, instants[first - 1]);
	for (int i = first; i < n; i++)
		fire_instant(d, instants[i]);
	set_next_run(d, NULL);
	spi_end(&scope);
	return true;
}

/*
 * Records that a schedule could not enqueue its job, and sets its next time. Also logs the error,
 * unless the last run failed with the same one.
 */
static void
note_failure(Due *d, ErrorData *error)
{
	char *text = error->detail ? psprintf("%s (%s)", error->message, error->detail)
							   : pstrdup(error->message);
	SpiScope scope;

	text[utf8_clip(text, strlen(text), MAX_ERROR)] = '\0';
	d->njobs = d->nruns = 0;
	d->last_job = 0;
	if (!d->planned)
	{
		d->instant = d->next_run;
		d->has_following = false;
	}
	if (d->last_error == NULL || strcmp(d->last_error, text) != 0)
		ereport(WARNING,
				(errmsg("schedule \"%s\" could not enqueue its job: %s", text_to_cstring(d->name),
						text),
				 d->planned
					 ? errdetail("The schedule will try again at its next run time.")
					 : errdetail("The schedule will not run again because its next run time could "
								 "not be determined."),
				 errhint("Check the jobq.schedule_runs view for recent runs. Call "
						 "jobq.schedule() to update the schedule.")));
	spi_begin(&scope);
	note_run(d, d->instant, "failed", 0, text);
	set_next_run(d, text);
	spi_end(&scope);
}

/* Computes the next time of a schedule from the current time. */
static bool
replan(void *arg)
{
	Due *d = arg;
	CronExpr expr;
	pg_tz *tz;

	cron_parse(d->cron, &expr);
	tz = cron_timezone(d->timezone);
	d->has_following = schedule_plan(&expr, tz, clock_now(), d->last_run, &d->following);
	d->planned = true;
	return true;
}

/*
 * Sets the next time of each schedule that waits longer than it should, because the clock was set
 * back or the rules of its time zone have changed. Does the same for a schedule without a next
 * time, whose time zone may have been unknown before. Without `all`, checks only the latter.
 */
static void
replan_schedules(bool all)
{
	static SpiStatement find_all = {.sql = "SELECT " COLUMNS " FROM jobq_internal.schedule"
										   " WHERE enabled AND NOT finished",
									.result = SPI_OK_SELECT};
	static SpiStatement find_broken = {
		.sql = "SELECT " COLUMNS " FROM jobq_internal.schedule"
			   " WHERE enabled AND NOT paused AND NOT finished AND next_run IS NULL",
		.result = SPI_OK_SELECT,
		.indexed = true};
	static SpiStatement move = {
		.sql = "UPDATE jobq_internal.schedule SET next_run = $3, version = version + 1,"
			   " has_old_jobs = has_old_jobs OR (last_run > $4) IS TRUE,"
			   " last_run = CASE WHEN last_run <= $4 THEN last_run END WHERE name = $1"
			   " AND version = (SELECT s.version FROM jobq_internal.schedule s WHERE s.name = $1"
			   " AND s.version = $2 FOR UPDATE SKIP LOCKED)",
		.result = SPI_OK_UPDATE,
		.indexed = true,
		.nargs = 4,
		.argtypes = {TEXTOID, INT8OID, TIMESTAMPTZOID, TIMESTAMPTZOID}};
	static SpiStatement forget = {
		.sql = "DELETE FROM jobq_internal.schedule_run WHERE schedule = $1 AND instant > $2",
		.result = SPI_OK_DELETE,
		.indexed = true,
		.nargs = 2,
		.argtypes = {TEXTOID, TIMESTAMPTZOID}};
	MemoryContext context = CurrentMemoryContext;
	SpiScope scope;
	Due *rows;
	int n;

	spi_begin(&scope);
	n = (int) spi_run(all ? &find_all : &find_broken, NULL, NULL);
	rows = read_rows(n, context);
	spi_end(&scope);
	for (int i = 0; i < n; i++)
	{
		Due *d = &rows[i];
		TimestampTz limit = timestamp_add(clock_now(), SCHEDULE_CLOCK_ERROR);
		Datum values[] = {PointerGetDatum(d->name), Int64GetDatum(d->version), (Datum) 0,
						  TimestampTzGetDatum(limit)};

		CHECK_FOR_INTERRUPTS();
		if (subtransaction_try(replan, d) != NULL || !d->has_following ||
			(d->has_next && d->next_run <= d->following))
			continue;
		values[2] = TimestampTzGetDatum(d->following);
		spi_begin(&scope);
		/* Forget the times that were processed while the clock was wrong: they come again. */
		if (spi_run(&move, values, NULL) > 0 && d->last_run > limit)
		{
			values[1] = TimestampTzGetDatum(limit);
			(void) spi_run(&forget, values, NULL);
		}
		spi_end(&scope);
	}
}

/*
 * Processes the due schedules from *from on, and sets *fired if there were any. Advances *from to
 * the first schedule that is left, and returns when the task must run again.
 */
static TimestampTz
fire_due(Position *from, bool *fired)
{
	static SpiStatement find = {.sql = "SELECT " COLUMNS " FROM jobq_internal.schedule"
									   " WHERE (next_run, name) >= ($1, $2) AND next_run <= $3"
									   " ORDER BY next_run, name LIMIT 100 FOR UPDATE SKIP LOCKED",
								.result = SPI_OK_SELECT,
								.indexed = true,
								.nargs = 3,
								.argtypes = {TIMESTAMPTZOID, TEXTOID, TIMESTAMPTZOID}};
	static SpiStatement next = {.sql =
									"SELECT next_run, name FROM jobq_internal.schedule"
									" WHERE (next_run, name) >= ($1, $2) AND next_run IS NOT NULL"
									" ORDER BY next_run, name LIMIT 1",
								.result = SPI_OK_SELECT,
								.indexed = true,
								.nargs = 2,
								.argtypes = {TIMESTAMPTZOID, TEXTOID}};
	MemoryContext context = CurrentMemoryContext;
	TimestampTz now = clock_now();
	Datum values[] = {TimestampTzGetDatum(from->next_run), CStringGetTextDatum(from->name),
					  TimestampTzGetDatum(now)};
	SpiScope scope;
	Due *rows;
	int njobs = 0;
	int n;

	spi_begin(&scope);
	n = (int) spi_run(&find, values, NULL);
	rows = read_rows(n, context);
	spi_end(&scope);
	for (int i = 0; i < n && njobs < FIRE_JOBS; i++)
	{
		ErrorData *error;

		CHECK_FOR_INTERRUPTS();
		if (rows[i].next_run > clock_now())
			continue; /* the clock was set back before we locked the row */
		error = subtransaction_try(fire, &rows[i]);
		if (error)
			note_failure(&rows[i], error);
		njobs += rows[i].njobs;
	}
	*fired = n > 0;
	spi_begin(&scope);
	*from = (Position){.next_run = DT_NOEND};
	if (spi_run(&next, values, NULL) > 0)
	{
		from->next_run = spi_number(0, 1);
		strlcpy(from->name, spi_text(0, 2), sizeof(from->name));
	}
	spi_end(&scope);
	/* Other transactions have locked all schedules that are due. */
	if (n == 0 && from->next_run <= now)
	{
		locked_pause = locked_pause == 0 ? BUSY_FIRST : Min(locked_pause * 2, BUSY_LONGEST);
		return now + locked_pause;
	}
	locked_pause = 0;
	return from->next_run;
}

/*
 * Returns true if a new scheduler process can trust the next times of the schedules. An idle
 * scheduler exits and restarts often, and must not read all schedules each time.
 */
static bool
recently_replanned(DbSlot *db)
{
	TimestampTz now = clock_now();
	TimestampTz at;

	SpinLockAcquire(&db->mutex);
	at = db->replanned_at;
	SpinLockRelease(&db->mutex);
	return at > db->adopted_at && at > now - REPLAN_INTERVAL && at <= now;
}

/*
 * Processes the schedules that are due. After a start, and when a commit requests an immediate run,
 * also checks their next times.
 */
static void
run(TaskRun *task)
{
	bool replan_all =
		TIMESTAMP_IS_NOBEGIN(task->announced) || (!has_run && !recently_replanned(task->db));
	Position from = searched;
	bool fired;

	if (!task_begin(task))
		return;
	if (task->announced <= from.next_run)
		from = (Position){.next_run = task->announced};
	if (replan_all || !has_run)
		replan_schedules(replan_all);
	task->next = fire_due(&from, &fired);
	if (fired)
		(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
	DEBUG_POINT("schedule-fired");
	task_end(task);
	has_run = true;
	searched = from;
	if (replan_all)
		shmem_set_replanned(task->db, clock_now());
}

const SchedulerTask fire_schedules = {.name = "fire schedules", .run = run, .due = due};
