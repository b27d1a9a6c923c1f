/*-------------------------------------------------------------------------
 *
 * problem_unrunnable.c
 *		Checks for jobs that workers release because they lack a handler or a transaction.
 *
 * Such a job is flagged until it has run, so we find it whether it is delayed, ready or leased.
 * With a backlog, that can be long after the cause was fixed, so we also consider what workers have
 * done with the job's name since (see shmem/unrunnable_names.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "base/counters.h"
#include "base/minmax.h"
#include "cache/spi.h"
#include "monitoring/problem_unrunnable.h"
#include "monitoring/reason.h"
#include "shmem/unrunnable_names.h"
#include "shmem/worker_reports.h"
#include "store/error_kind.h"

/* Grace period for a rolling deploy, during which old workers release jobs they can't handle. */
#define UNRUNNABLE_GRACE_USECS (10 * USECS_PER_MINUTE)

/* A released job is due within 20 seconds, so an idle worker would have released it again. */
#define RELEASE_INTERVAL_USECS (30 * USECS_PER_SEC)

/* How long a run shows that there is a handler, if its worker isn't known to be running. */
#define RECENT_RUN_USECS USECS_PER_MINUTE

/* A worker that lacks the handler releases a job well within this time. */
#define MIN_RUN_USECS (2 * USECS_PER_SEC)

/* For each queue, we read at most this many waiting jobs to count those without a handler. */
#define MAX_JOBS_COUNTED 5000

/* This must match the LIMIT in problem_check_unrunnable_jobs(). */
#define MAX_NAMES_LISTED 20

/* The flagged jobs that have the same queue, name and flag. */
typedef struct UnrunnableJobs
{
	const QueueStats *stats;
	const char *name; /* NULL for unnamed jobs */
	bool no_handler;
	int64 njobs;
	TimestampTz since;
	int64 first_job_id;
	const char *error;
	int64 nbehind;         /* jobs that are waiting behind them in FIFO groups */
	const char *group_key; /* one of those groups, or NULL */
	int nnames;            /* number of such names in the queue, listed or not */
	bool had_handler;      /* a worker that is gone ran such a job lately; set by diagnose() */
} UnrunnableJobs;

/* What recent runs show about a name's handler, from the weakest evidence to the strongest. */
typedef enum HandlerEvidence
{
	HANDLER_UNSEEN,
	HANDLER_GONE, /* only on workers that have since exited or gone silent */
	HANDLER_PRESENT
} HandlerEvidence;

/* Return the report of the worker that was seen, or NULL unless it is known to be running. */
static const WorkerReport *
find_running_worker(const ProblemScan *scan, WorkerSighting sighting)
{
	for (const WorkerReport *w = scan->workers; w < scan->workers + scan->nworkers; w++)
		if (!worker_report_is_overdue(w, scan->now) && worker_sighting_matches(sighting, w))
			return w;
	return NULL;
}

/*
 * Does a run show that there is a handler for the released jobs? It doesn't if the same process
 * may have released them, because then something other than the name selects the handler.
 */
static bool
run_shows_handler(const ProblemScan *scan, WorkerSighting ran, WorkerSighting released)
{
	if (ran.worker_hash != released.worker_hash || released.at == 0)
		return true;
	return !find_running_worker(scan, released) &&
		   (find_running_worker(scan, ran) || ran.at > released.at + RELEASE_INTERVAL_USECS);
}

/* Has the worker that was seen shut down, or been replaced by a process with the same name? */
static bool
worker_has_exited(const ProblemScan *scan, WorkerSighting sighting)
{
	ListCell *lc;

	if (find_running_worker(scan, sighting))
		return false;
	for (const WorkerReport *w = scan->workers; w < scan->workers + scan->nworkers; w++)
		if (worker_sighting_has_name(sighting, w->name))
			return w->started_at > sighting.at;
	foreach (lc, worker_reports_read_stopped(scan->db, sighting.at - REPORT_RETENTION_USECS))
		if (worker_sighting_has_name(sighting, lfirst(lc)))
			return true;
	return false;
}

/* Has the worker that was seen gone silent since? We can't tell if it has never sent a report. */
static bool
worker_has_gone_silent(const ProblemScan *scan, WorkerSighting sighting)
{
	for (const WorkerReport *w = scan->workers; w < scan->workers + scan->nworkers; w++)
		if (worker_sighting_matches(sighting, w))
			return scan->now - Max(sighting.at, w->last_heartbeat_at) > w->heartbeat_timeout_usecs;
	return false;
}

/* Return what the name's finished runs show. */
static HandlerEvidence
check_finished_runs(const ProblemScan *scan, const UnrunnableName *seen)
{
	HandlerEvidence evidence = HANDLER_UNSEEN;

	for (int i = 0; i < MAX_RUNNERS_PER_NAME; i++)
	{
		WorkerSighting ran = seen->ran[i];

		if (ran.at == 0 || !run_shows_handler(scan, ran, seen->released))
			continue;
		if (find_running_worker(scan, ran))
			return HANDLER_PRESENT;
		if (scan->now - ran.at > RECENT_RUN_USECS)
			continue;
		if (!worker_has_gone_silent(scan, ran) && !worker_has_exited(scan, ran))
			return HANDLER_PRESENT;
		evidence = HANDLER_GONE;
	}
	return evidence;
}

/*
 * Return what the active jobs with this name show. A worker may not have looked at the later jobs
 * in a group lease yet.
 */
static HandlerEvidence
check_active_jobs(const ProblemScan *scan, const UnrunnableJobs *jobs, WorkerSighting released)
{
	static SpiStatement query = {
		.sql = "SELECT l.worker, max(l.started), (coalesce(l.worker, '') IN"
			   " (SELECT coalesce(worker, '') FROM jobq_internal.lease_counts(true)"
			   " WHERE queue_id = $1))::int::bigint FROM (SELECT token, worker, started,"
			   " unnest(CASE WHEN group_id > 0 THEN job_ids[:1] ELSE job_ids END) AS id"
			   " FROM jobq_internal.lease"
			   " WHERE queue_id = $1 AND started <= $3 ORDER BY token LIMIT 1000) l"
			   " WHERE EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = l.id"
			   " AND coalesce(j.name, '') = $2 AND (j.left_token >= l.token) IS NOT TRUE OFFSET 0)"
			   " GROUP BY 1",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {INT4OID, TEXTOID, TIMESTAMPTZOID}};
	Datum values[] = {Int32GetDatum(jobs->stats->queue->id),
					  CStringGetTextDatum(jobs->name ? jobs->name : ""),
					  TimestampTzGetDatum(scan->now - MIN_RUN_USECS)};
	uint64 n = spi_run(&query, values, NULL);
	HandlerEvidence evidence = HANDLER_UNSEEN;

	MemoryContextSwitchTo(scan->scope.caller_context);
	for (uint64 i = 0; i < n && evidence != HANDLER_PRESENT; i++)
	{
		WorkerSighting ran = worker_sighting(spi_text(i, 1), spi_int64(i, 2));
		bool is_silent = spi_int64(i, 3) != 0;

		if (run_shows_handler(scan, ran, released))
			evidence = is_silent || worker_has_exited(scan, ran) ? HANDLER_GONE : HANDLER_PRESENT;
	}
	return evidence;
}

/* Return the kind of problem to report, or NULL if the jobs are now just waiting for their turn. */
static const char *
diagnose(const ProblemScan *scan, UnrunnableJobs *jobs)
{
	UnrunnableName seen = unrunnable_names_find(jobs->stats->queue->slot, jobs->name);
	HandlerEvidence evidence;

	/* The same worker can fail for some jobs and succeed for others, so only time will tell. */
	if (!jobs->no_handler)
		return seen.ran[0].at > seen.released.at + RECENT_RUN_USECS ? NULL : "no_transaction";
	evidence = check_finished_runs(scan, &seen);
	if (evidence != HANDLER_PRESENT)
		evidence = max_int64(evidence, check_active_jobs(scan, jobs, seen.released));
	if (evidence == HANDLER_UNSEEN)
		return "no_handler";
	jobs->had_handler = evidence == HANDLER_GONE;
	if (scan->now - seen.released.at <= RELEASE_INTERVAL_USECS ||
		find_running_worker(scan, seen.released))
		return jobs->had_handler ? "no_handler" : "partial_handler";

	/* If the handler ran after the last release, expect its worker's successor to have it too. */
	return jobs->had_handler && seen.released.at > seen.ran[0].at ? "no_handler" : NULL;
}

/*
 * Count all waiting jobs with the name, including those that no worker has reached. If there are
 * too many jobs to search, the count of flagged jobs remains as a lower bound.
 */
static void
count_waiting_jobs(ProblemScan *scan, const UnrunnableJobs *jobs)
{
	static SpiStatement query = {
		.sql = "SELECT count(job_id) FROM jobq_internal.job_page($1, 'all', NULL, nullif($2, ''),"
			   " NULL, NULL, NULL, NULL, NULL, NULL, 'no_handler', NULL, $2 = '', NULL, NULL)",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	const int64 *counts = jobs->stats->counts;
	int64 waiting = counts[COUNT_READY] + counts[COUNT_DELAYED] + counts[COUNT_SUSPENDED] +
					counts[COUNT_PENDING];
	Datum values[] = {Int32GetDatum(jobs->stats->queue->id),
					  CStringGetTextDatum(jobs->name ? jobs->name : "")};

	if (waiting * jobs->nnames > MAX_JOBS_COUNTED)
		return;
	(void) spi_run(&query, values, NULL);
	MemoryContextSwitchTo(scan->scope.caller_context);
	last_problem(scan)->njobs = max_int64(spi_int64(0, 1), jobs->njobs);
	last_problem(scan)->more_jobs = false;
}

static void
report_unrunnable_jobs(ProblemScan *scan, const UnrunnableJobs *jobs, const char *kind)
{
	const char *queue = jobs->stats->queue->name;
	const char *which = jobs->name ? psprintf("named \"%s\"", jobs->name) : "without a name";
	const char *groups =
		jobs->group_key
			? psprintf(" Later jobs in their FIFO groups, such as \"%s\", are waiting too.",
					   jobs->group_key)
			: "";
	Reason *problem;

	if (!jobs->no_handler)
		reason_add(&scan->list, kind,
				   "Workers on queue \"%s\" cannot begin the transaction for some jobs %s. Fix"
				   " the cause, or cancel these jobs.%s",
				   queue, which, groups);
	else if (strcmp(kind, "no_handler") == 0)
		reason_add(&scan->list, kind,
				   "Workers on queue \"%s\" have no handler for jobs %s. Start a worker that has"
				   " one, or cancel these jobs. If they do have one, see jobq.explain_job().%s",
				   queue, which, groups);
	else
		reason_add(&scan->list, kind,
				   "Only some workers on queue \"%s\" have a handler for jobs %s. The others"
				   " release these jobs, which delays them. Update or stop those workers.%s",
				   queue, which, groups);
	problem = last_problem(scan);
	if (jobs->nnames > MAX_NAMES_LISTED)
		problem->message =
			psprintf("%s At least %d job names are affected, and not all are listed.",
					 problem->message, jobs->nnames);
	problem->queue = queue;
	problem->key = jobs->name;
	problem->njobs = jobs->njobs;
	problem->since = jobs->since;
	problem->nwaiting = jobs->nbehind;
	/* However old the jobs are, a deploy gets RECENT_RUN_USECS to replace the handler's worker. */
	problem->is_escalated = scan->now - jobs->since >= UNRUNNABLE_GRACE_USECS && !jobs->had_handler;
	problem->more_jobs = true;
	problem->more_waiting = jobs->group_key != NULL;
	if (jobs->no_handler)
		count_waiting_jobs(scan, jobs);
	else
	{
		problem->job_id = jobs->first_job_id;
		problem->error = jobs->error;
		reason_append_error(problem, jobs->error);
	}
}

/* Has this name lacked a handler for min_wait, on a worker that is still running? */
static bool
is_still_lacking(const ProblemScan *scan, const UnrunnableName *seen)
{
	return seen->no_handler_since != 0 && scan->now - seen->no_handler_since >= scan->min_wait &&
		   find_running_worker(scan, seen->released);
}

/*
 * If only some workers lack a handler, the others keep finishing the flagged jobs, so at times
 * there are none. Look for such names among the queue's first 1,000 jobs. "flagged" holds the
 * names that the caller has diagnosed.
 */
static void
check_unflagged_jobs(ProblemScan *scan, const QueueStats *stats, const UnrunnableJobs *flagged,
					 uint64 nflagged)
{
	static SpiStatement query = {
		.sql = "SELECT j.name, count(*) FILTER (WHERE p.token IS NULL), min(j.created)"
			   " FROM jobq_internal.job_page($1, 'all',"
			   " NULL, NULL, NULL, NULL, NULL, NULL, 1000, NULL, NULL, NULL, NULL, NULL, NULL) p"
			   " CROSS JOIN LATERAL (SELECT name, created FROM jobq_internal.job"
			   " WHERE id = p.job_id OFFSET 0) j GROUP BY 1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	QueueSlot *slot = stats->queue->slot;
	Datum id = Int32GetDatum(stats->queue->id);
	UnrunnableName names[MAX_UNRUNNABLE_NAMES];
	int nnames = unrunnable_names_read(slot, names);
	UnrunnableJobs found[MAX_UNRUNNABLE_NAMES];
	int nfound = 0;
	List *wanted = NIL; /* name hashes */
	uint64 n;

	for (int i = 0; i < nnames; i++)
		if (is_still_lacking(scan, &names[i]))
			wanted = lappend_int(wanted, (int) names[i].name_hash);
	for (uint64 i = 0; i < nflagged; i++)
		if (flagged[i].stats == stats && flagged[i].no_handler)
			wanted = list_delete_int(wanted,
									 (int) unrunnable_names_find(slot, flagged[i].name).name_hash);
	if (wanted == NIL)
		return;
	n = spi_run(&query, &id, NULL);
	MemoryContextSwitchTo(scan->scope.caller_context);
	for (uint64 i = 0; i < n && nfound < MAX_UNRUNNABLE_NAMES; i++)
	{
		const char *name = spi_text(i, 1);
		UnrunnableName seen = unrunnable_names_find(slot, name);

		if (seen.no_handler_since != 0 && list_member_int(wanted, (int) seen.name_hash))
			found[nfound++] = (UnrunnableJobs) {.stats = stats,
												.name = name,
												.no_handler = true,
												.njobs = spi_int64(i, 2),
												.since = spi_int64(i, 3),
												.nnames = list_length(wanted)};
	}
	for (int i = 0; i < nfound; i++)
	{
		const char *kind = diagnose(scan, &found[i]);

		if (kind && strcmp(kind, "partial_handler") == 0)
			report_unrunnable_jobs(scan, &found[i], kind);
	}
}

/*
 * Report the names of each queue's 5,000 oldest flagged jobs. This is a notice once a job is
 * min_wait old, and critical after the grace period. For each name, we count up to 100 other jobs
 * in each of 20 FIFO groups.
 */
void
problem_check_unrunnable_jobs(ProblemScan *scan)
{
	static SpiStatement query = {
		.sql = "SELECT q.n, n.name, n.no_handler::int::bigint, n.jobs, n.since, n.job_id,"
			   " (SELECT left(returned, 1000) FROM jobq_internal.job WHERE id = n.job_id),"
			   " b.jobs, b.group_key, n.names"
			   " FROM unnest($1) WITH ORDINALITY q (id, n)"
			   " CROSS JOIN LATERAL (SELECT name, no_handler IS TRUE AS no_handler,"
			   " count(*) AS jobs, min(created) AS since, min(id) AS job_id,"
			   " (array_agg(DISTINCT group_key))[:20] AS group_keys, count(*) OVER () AS names"
			   " FROM (SELECT * FROM jobq_internal.job WHERE queue_id = q.id"
			   " AND (no_handler OR no_transaction) ORDER BY queue_id, id LIMIT 5000) j"
			   " GROUP BY 1, 2 HAVING min(created) <= $2 ORDER BY min(created) LIMIT 20) n"
			   " CROSS JOIN LATERAL (SELECT count(*) FILTER (WHERE NOT b.is_counted) AS jobs,"
			   " min(k) FILTER (WHERE NOT b.is_flagged) AS group_key FROM unnest(n.group_keys) k"
			   " CROSS JOIN LATERAL (SELECT g.id FROM jobq_internal.job_group g"
			   " WHERE g.queue_id = q.id AND g.group_key = k OFFSET 0) g"
			   " CROSS JOIN LATERAL (SELECT job_id FROM jobq_internal.group_backlog"
			   " WHERE group_id = g.id ORDER BY group_seq LIMIT 101) l"
			   " CROSS JOIN LATERAL (SELECT (no_handler OR no_transaction) IS TRUE AS is_flagged,"
			   " CASE WHEN n.no_handler THEN name IS NOT DISTINCT FROM n.name"
			   " ELSE no_transaction IS TRUE END AS is_counted"
			   " FROM jobq_internal.job WHERE id = l.job_id OFFSET 0) b"
			   " WHERE (SELECT group_concurrency IS NULL FROM jobq_internal.queue"
			   " WHERE id = q.id)) b",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	uint64 n =
		run_problem_query(scan, &query, scan->now - Min(scan->min_wait, UNRUNNABLE_GRACE_USECS));
	UnrunnableJobs *found = palloc((n + 1) * sizeof(UnrunnableJobs));

	/* Copy all rows first, because the queries that follow replace the SPI result. */
	for (uint64 i = 0; i < n; i++)
		found[i] = (UnrunnableJobs) {
			.stats = &scan->stats[spi_int64(i, 1) - 1],
			.name = spi_text(i, 2),
			.no_handler = spi_int64(i, 3) != 0,
			.njobs = spi_int64(i, 4),
			.since = spi_int64(i, 5),
			.first_job_id = spi_int64(i, 6),
			.error = store_error_first_line(cstring_to_text(spi_text(i, 7) ? spi_text(i, 7) : "")),
			.nbehind = spi_int64(i, 8),
			.group_key = spi_text(i, 9),
			.nnames = (int) spi_int64(i, 10)};
	for (uint64 i = 0; i < n; i++)
	{
		const char *kind = diagnose(scan, &found[i]);

		if (kind)
			report_unrunnable_jobs(scan, &found[i], kind);
	}
	for (int i = 0; i < scan->nqueues; i++)
		check_unflagged_jobs(scan, &scan->stats[i], found, n);
}
