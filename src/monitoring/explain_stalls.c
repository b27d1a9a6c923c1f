/*-------------------------------------------------------------------------
 *
 * explain_stalls.c
 *		Detect stalls: unresponsive workers, hung jobs and abandoned transactions.
 *
 * A stall ties up a group or part of a concurrency limit, and raising the limit would only mask it.
 * problems(), explain_queue() and explain_job() therefore all consult stalls_find_root_cause()
 * before blaming a limit.
 *
 * A worker keeps extending the lease while its handler is hung, so only a timeout will stop the
 * job, and that may be hours away.
 *
 * end_leases() cannot reclaim a job that an open transaction has locked, so such jobs are
 * attributed to the transaction instead of the worker.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/subtrans.h"
#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/explain_locks.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "shmem/queue_flow.h"
#include "store/store_entry_scan.h"
#include "store/store_lease.h"

/* Minimum time before a job is considered hung, or a queue is considered stalled. */
#define HUNG_THRESHOLD_MINUTES 10

/* A transaction younger than this is probably just finishing its job, so it is not reported. */
#define MIN_LOCK_AGE_USECS USECS_PER_SEC

/* Report workers that hold jobs but haven't sent a heartbeat recently. */
static void
find_silent_workers(StallReport *stalls)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, l.worker, sum(l.jobs)::bigint, min(l.last_heartbeat)"
			   " FROM jobq_internal.lease_counts(true) l JOIN jobq_internal.queue q"
			   " ON q.id = l.queue_id WHERE l.queue_id = ANY ($1) AND l.jobs > 0"
			   " GROUP BY 1, 2 ORDER BY 1, 2",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	ReasonList *list = &stalls->list;
	Datum *ids = palloc(stalls->nqueues * sizeof(Datum));
	Datum array;
	SpiScope scope;
	uint64 n;

	for (int i = 0; i < stalls->nqueues; i++)
		ids[i] = Int32GetDatum(stalls->stats[i].queue->id);
	array = PointerGetDatum(
		construct_array(ids, stalls->nqueues, INT4OID, sizeof(int32), true, TYPALIGN_INT));
	spi_begin(&scope);
	n = spi_run(&query, &array, NULL);
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 i = 0; i < n; i++)
	{
		const char *queue = spi_text(i, 1);
		const char *worker = spi_text(i, 2);
		int64 jobs = spi_int64(i, 3);
		Reason *problem;

		reason_add(list, "silent_worker",
				   "%s holds " INT64_FORMAT " job%s in queue \"%s\" but has not sent a heartbeat"
				   " since %s.",
				   worker ? psprintf("Worker \"%s\"", worker) : "An unnamed worker", jobs,
				   jobs == 1 ? "" : "s", queue, reason_format_time(spi_int64(i, 4)));
		reason_set_fix(list, "end_leases",
					   reason_format_args("{\"worker\": %s, \"queue\": %s}",
										  reason_quote_json(worker ? worker : ""),
										  reason_quote_json(queue)));
		problem = &list->reasons[list->count - 1];
		problem->queue = queue;
		problem->key = worker;
		problem->njobs = jobs;
		stalls->job_counts = lappend_int(stalls->job_counts, (int) jobs);
		problem->since = spi_int64(i, 4);
	}
	spi_end(&scope);
}

/*
 * Return the index in stalls->list of the entry for this queue and worker, or -1 if there is none.
 * Pass "" for an unnamed worker.
 */
static int
find_worker_stall(const StallReport *stalls, const QueueInfo *queue, const char *worker)
{
	for (int i = 0; i < stalls->list.count; i++)
	{
		const Reason *found = &stalls->list.reasons[i];

		if (strcmp(found->queue, queue->name) == 0 &&
			strcmp(found->key ? found->key : "", worker) == 0)
			return i;
	}
	return -1;
}

/* Return true if no attempt in the queue has finished in the last HUNG_THRESHOLD_MINUTES. */
static bool
queue_lacks_progress(const QueueInfo *queue, TimestampTz now)
{
	FlowPeriod steps[FLOW_MINUTES];

	if (queue->slot == NULL)
		return false;
	queue_flow_read(queue->slot, now, false, steps);
	for (int i = FLOW_MINUTES - HUNG_THRESHOLD_MINUTES; i < FLOW_MINUTES; i++)
		if (steps[i].values[FLOW_COMPLETED] > 0 || steps[i].values[FLOW_FAILED] > 0)
			return false;
	return true;
}

/*
 * Columns of the query in find_hung_jobs(), which returns one row per lease and job name. A group
 * lease has just one row, because its jobs run sequentially.
 */
enum
{
	COLUMN_WORKER = 1,
	COLUMN_STARTED,
	COLUMN_FIRST_JOB_ID, /* first active job covered by this row */
	COLUMN_NUM_ACTIVE,   /* number of active jobs covered by this row */
	COLUMN_NUM_LEASED,   /* number of jobs originally in the lease */
	COLUMN_P95_USECS,    /* 95th percentile run time, or -1 if unknown */
	COLUMN_IS_EXECUTOR,  /* 1 if an executor holds the lease, else 0 */
	COLUMN_HAS_TIMEOUT   /* 1 if the lease has a deadline, else 0 */
};

/*
 * Report the hung jobs in one find_hung_jobs() row. Only a worker's first hung job gets a message;
 * the rest are added to its job count.
 */
static void
report_hung_job(StallReport *stalls, const QueueInfo *queue, uint64 row, bool stalled)
{
	const char *worker = spi_text(row, COLUMN_WORKER);
	int64 job_id = spi_int64(row, COLUMN_FIRST_JOB_ID);
	int64 p95_usecs = spi_int64(row, COLUMN_P95_USECS);
	bool is_executor = spi_int64(row, COLUMN_IS_EXECUTOR) != 0;
	int existing = find_worker_stall(stalls, queue, worker ? worker : "");
	ReasonList *list = &stalls->list;
	Reason *problem;

	Assert(existing < list->count);
	if (existing >= 0)
	{
		if (list->reasons[existing].job_id != 0)
			lfirst_int(list_nth_cell(stalls->job_counts, existing)) +=
				(int) spi_int64(row, COLUMN_NUM_ACTIVE);
		return;
	}
	reason_add(list, "hung_job",
			   "Job " INT64_FORMAT " in queue \"%s\" has been running since %s%s and may be"
			   " hung.%s%s Set a %stimeout to limit how long jobs can run.%s",
			   job_id, queue->name, reason_format_time(spi_int64(row, COLUMN_STARTED)),
			   worker ? psprintf(" on worker \"%s\"", worker) : "",
			   p95_usecs < 0
				   ? ""
				   : psprintf(" Most jobs with this name take less than " INT64_FORMAT " s.",
							  p95_usecs / USECS_PER_SEC + 1),
			   stalled ? psprintf(" No job in the queue has finished for about %d minutes.",
								  HUNG_THRESHOLD_MINUTES)
					   : "",
			   is_executor || spi_int64(row, COLUMN_HAS_TIMEOUT) != 0 ? "shorter " : "",
			   is_executor ? " To stop its handler now, cancel the job." : "");
	/* end_leases() skips executors' leases, and only cancel() interrupts a handler. */
	if (is_executor)
		reason_set_fix(list, "cancel",
					   reason_format_args("{\"job_id\": " INT64_FORMAT "}", job_id));
	else
		reason_set_fix(list, "end_leases",
					   reason_format_args("{\"worker\": %s, \"queue\": %s}",
										  reason_quote_json(worker ? worker : ""),
										  reason_quote_json(queue->name)));
	problem = &list->reasons[list->count - 1];
	problem->queue = queue->name;
	problem->key = worker;
	problem->job_id = job_id;
	problem->since = spi_int64(row, COLUMN_STARTED);
	if (!is_executor && spi_int64(row, COLUMN_NUM_ACTIVE) < spi_int64(row, COLUMN_NUM_LEASED))
		problem->fix_warning =
			"It was claimed together with other jobs, so it may have started later than that.";
	stalls->job_counts = lappend_int(stalls->job_counts, (int) spi_int64(row, COLUMN_NUM_ACTIVE));
}

/*
 * Look for hung jobs among a queue's 1,000 oldest leases. Jobs that started less than
 * HUNG_THRESHOLD_MINUTES ago are never reported.
 *
 * Normally, a job is considered hung after ten times the 95th percentile run time for its name over
 * the last day. Without statistics, we allow it an hour, or leave it alone if it has a timeout.
 *
 * If other jobs are waiting and the queue is making no progress, the threshold drops to twice the
 * 95th percentile, or to HUNG_THRESHOLD_MINUTES without statistics.
 */
static void
find_hung_jobs(StallReport *stalls, const QueueStats *stats)
{
	static SpiStatement query = {
		.sql = "WITH usual AS MATERIALIZED (SELECT s.key, max(s.run_p95) AS seconds"
			   " FROM jobq._job_stats($1, 'name', '1 day') s GROUP BY 1)"
			   " SELECT l.worker, l.started, j.id, j.jobs, cardinality(l.job_ids)::bigint,"
			   " coalesce(u.seconds * 1e6, -1)::bigint,"
			   " (l.session < 0 IS TRUE)::int::bigint, (isfinite(l.deadline) IS TRUE)::int::bigint"
			   " FROM (SELECT * FROM jobq_internal.live_lease WHERE queue_id = $2 AND started <= $3"
			   " ORDER BY started, token LIMIT 1000) l"
			   " CROSS JOIN LATERAL (SELECT DISTINCT ON (j.part) j.id, j.name,"
			   " count(*) OVER (PARTITION BY j.part) AS jobs"
			   " FROM unnest(l.job_ids) WITH ORDINALITY i (id, n)"
			   " CROSS JOIN LATERAL (SELECT j.id, j.name,"
			   " CASE WHEN j.group_key IS NULL THEN j.name END AS part"
			   " FROM jobq_internal.job j WHERE j.id = i.id"
			   " AND (j.left_token >= l.token) IS NOT TRUE OFFSET 0) j ORDER BY j.part, i.n) j"
			   " LEFT JOIN usual u ON u.key IS NOT DISTINCT FROM j.name"
			   " ORDER BY l.started, l.token, j.id",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {TEXTOID, INT4OID, TIMESTAMPTZOID}};
	const QueueInfo *queue = stats->queue;
	TimestampTz now = stalls->now;
	TimestampTz cutoff = now - HUNG_THRESHOLD_MINUTES * USECS_PER_MINUTE;
	Datum values[] = {CStringGetTextDatum(queue->name), Int32GetDatum(queue->id),
					  TimestampTzGetDatum(cutoff)};
	SpiScope scope;
	bool stalled;
	uint64 n;

	if (stats->oldest_lease == NULL || stats->oldest_lease->started > cutoff)
		return;
	stalled = !queue->paused && stats->oldest_ready_at <= now - USECS_PER_MINUTE &&
			  queue_lacks_progress(queue, now);
	spi_begin(&scope);
	n = spi_run(&query, values, NULL);
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 i = 0; i < n; i++)
	{
		int64 p95_usecs = spi_int64(i, COLUMN_P95_USECS);
		int64 threshold = p95_usecs * (stalled ? 2 : 10);

		if (p95_usecs < 0 && !stalled)
			threshold = spi_int64(i, COLUMN_HAS_TIMEOUT) != 0 ? PG_INT64_MAX : USECS_PER_HOUR;
		if (now - spi_int64(i, COLUMN_STARTED) >= threshold)
			report_hung_job(stalls, queue, i, stalled);
	}
	spi_end(&scope);
}

/*
 * Where we suggest end_leases(), add a warning if the call would also reclaim healthy jobs, because
 * the same worker has other leases that aren't stalled.
 *
 * An unnamed worker always gets a warning. The call affects all unnamed workers, including any that
 * claim a job between now and then.
 */
static void
add_fix_warnings(StallReport *stalls)
{
	static SpiStatement query = {
		.sql = "SELECT q.name, l.worker, l.jobs::bigint"
			   " FROM jobq_internal.lease_counts(false) l JOIN jobq_internal.queue q"
			   " ON q.id = l.queue_id WHERE l.worker IS NOT NULL AND l.jobs > 0",
		.expected = SPI_OK_SELECT};
	ReasonList *list = &stalls->list;
	int64 *jobs = palloc0(list->count * sizeof(int64));
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&query, NULL, NULL);
	for (uint64 row = 0; row < n; row++)
	{
		const char *queue = spi_text(row, 1);
		const char *worker = spi_text(row, 2);

		CHECK_FOR_INTERRUPTS();
		for (Reason *r = list->reasons; r < list->reasons + list->count; r++)
			if (r->key && strcmp(r->key, worker) == 0 && strcmp(r->queue, queue) == 0)
				jobs[r - list->reasons] += spi_int64(row, 3);
	}
	spi_end(&scope);
	for (int i = 0; i < list->count; i++)
	{
		Reason *stall = &list->reasons[i];
		int64 others = jobs[i] - list_nth_int(stalls->job_counts, i);

		if (stall->fix_function == NULL || strcmp(stall->fix_function, "end_leases") != 0)
			continue;
		if (stall->key == NULL)
			stall->fix_warning =
				"Calling end_leases() will reclaim jobs from every unnamed worker on this queue.";
		else if (others > 0)
			stall->fix_warning =
				psprintf("Calling end_leases() will also reclaim " INT64_FORMAT " other job%s"
						 " from this worker.",
						 others, others == 1 ? "" : "s");
	}
}

/* The jobs in one queue that one transaction has kept locked for too long. */
typedef struct JobsLockedByXact
{
	TransactionId xid; /* top-level transaction */
	QueueInfo *queue;
	const char *worker; /* the first job's worker, or NULL */
	int64 first_job_id;
	TimestampTz claimed_at; /* when the first job was claimed */
	int njobs;
	bool abandoned; /* no heartbeats are arriving for any of the jobs */

	/* For each job already counted under another stall, that stall's index in StallReport.list. */
	List *stall_indexes;
} JobsLockedByXact;

/* Count a locked job in the *locks entry for xid, creating it if needed. Returns the entry. */
static JobsLockedByXact *
count_locked_job(List **locks, TransactionId xid, QueueInfo *queue, const Lease *lease,
				 int position)
{
	JobsLockedByXact *locked;
	ListCell *lc;

	xid = SubTransGetTopmostTransaction(xid);
	foreach (lc, *locks)
	{
		locked = lfirst(lc);
		if (locked->xid == xid && locked->queue == queue)
		{
			locked->njobs++;
			return locked;
		}
	}
	locked = palloc(sizeof(JobsLockedByXact));
	*locked = (JobsLockedByXact) {.xid = xid,
								  .queue = queue,
								  .worker = lease->worker ? text_to_cstring(lease->worker) : NULL,
								  .first_job_id = lease->job_ids[position],
								  .claimed_at = lease->started,
								  .njobs = 1,
								  .abandoned = true};
	*locks = lappend(*locks, locked);
	return locked;
}

/*
 * Add a lease's locked jobs to *locks if the lease has expired or its worker has stopped sending
 * heartbeats. If a locked job is hung but heartbeats continue, we keep its hung_job report, and
 * change the suggested fix to one that works despite the lock.
 */
static void
check_lease_locks(StallReport *stalls, List **locks, QueueInfo *queue, const Lease *lease,
				  Snapshot snapshot)
{
	int pos = find_worker_stall(stalls, queue, lease->worker ? text_to_cstring(lease->worker) : "");
	Reason *stall = pos >= 0 ? &stalls->list.reasons[pos] : NULL;

	/*
	 * Determine whether the worker's stall already covers this lease. If fix_warning is set, the
	 * worker may also have healthy leases, so exclude any that started after the stall began.
	 */
	bool counted = stall && (stall->fix_warning == NULL || lease->started <= stall->since);
	bool silent = counted && stall->job_id == 0;
	bool overdue = lease_is_overdue(lease, stalls->now);

	for (int i = 0; i < lease->njobs && (overdue || counted); i++)
	{
		TransactionId xid = get_active_job_locker(lease, i, snapshot);

		if (!TransactionIdIsValid(xid))
			continue;
		if (overdue || silent)
		{
			JobsLockedByXact *locked = count_locked_job(locks, xid, queue, lease, i);

			locked->abandoned &= overdue || stall->fix_warning == NULL;
			if (counted)
				locked->stall_indexes = lappend_int(locked->stall_indexes, pos);
		}
		else if (stall->job_id == lease->job_ids[i])
			(void) explain_lock_holder(stall, xid, stalls->now - MIN_LOCK_AGE_USECS, false);
	}
}

/*
 * Find overdue jobs that are locked by open transactions, and return a list of JobsLockedByXact.
 *
 * We scan with a dirty snapshot in order to see leases whose dequeue hasn't committed. A worker may
 * legitimately run a job in its dequeue transaction, without heartbeats, so those leases count only
 * after HUNG_THRESHOLD_MINUTES.
 */
static List *
collect_locked_jobs(StallReport *stalls)
{
	StoreTable *leases = store_open_read(TABLE_LEASE);
	Snapshot snapshot = store_get_snapshot();
	List *locks = NIL;
	SnapshotData dirty;
	StoreFullScan *scan;
	TupleTableSlot *slot = store_create_slot(leases);

	InitDirtySnapshot(dirty);
	scan = store_full_scan_begin(leases, &dirty);
	while (store_full_scan_next(scan, slot))
	{
		TransactionId writer = dirty.xmin;
		QueueInfo *queue = NULL;
		Lease lease;
		Lease committed;

		CHECK_FOR_INTERRUPTS();
		store_lease_read(slot, &lease);
		if (lease.lease_until > stalls->now && stalls->list.count == 0)
			continue;
		for (int i = 0; i < stalls->nqueues && queue == NULL; i++)
			if (stalls->stats[i].queue->id == lease.queue_id)
				queue = stalls->stats[i].queue;
		if (queue == NULL)
			continue;
		if (!TransactionIdIsValid(writer))
			check_lease_locks(stalls, &locks, queue, &lease, snapshot);
		else if (lease.lease_until <= stalls->now &&
				 lease.started <= stalls->now - HUNG_THRESHOLD_MINUTES * USECS_PER_MINUTE &&
				 !store_lease_find(leases, snapshot, lease.token, &committed))
			for (int i = 0; i < lease.njobs; i++)
				count_locked_job(&locks, writer, queue, &lease, i)->abandoned = false;
	}
	store_full_scan_end(scan);
	ExecDropSingleTupleTableSlot(slot);
	store_release_snapshot(snapshot);
	store_close(leases);
	return locks;
}

/* Report a transaction's locked jobs, and subtract them from any stalls that also counted them. */
static void
report_locked_jobs(StallReport *stalls, const JobsLockedByXact *locked)
{
	Reason problem = {
		.kind = "locked_jobs",
		.message = psprintf("An open transaction has locked %d overdue job%s in queue \"%s\".",
							locked->njobs, locked->njobs == 1 ? "" : "s", locked->queue->name),
		.queue = locked->queue->name,
		.key = locked->worker,
		.njobs = locked->njobs,
		.since = locked->claimed_at,
		.job_id = privileges_held(locked->queue, PRIVILEGES_TO_READ) ? locked->first_job_id : 0};
	ListCell *lc;

	if (!explain_lock_holder(&problem, locked->xid, stalls->now - MIN_LOCK_AGE_USECS,
							 locked->abandoned))
		return;
	reason_add_copy(&stalls->list, &problem);
	stalls->job_counts = lappend_int(stalls->job_counts, locked->njobs);
	foreach (lc, locked->stall_indexes)
		lfirst_int(list_nth_cell(stalls->job_counts, lfirst_int(lc)))--;
}

/* Report abandoned transactions, and remove stalls whose jobs are all attributed to them. */
static void
find_abandoned_xacts(StallReport *stalls)
{
	ReasonList *list = &stalls->list;
	List *locks = collect_locked_jobs(stalls);
	ListCell *lc;

	foreach (lc, locks)
		report_locked_jobs(stalls, lfirst(lc));
	for (int i = list->count - 1; i >= 0; i--)
	{
		if (list_nth_int(stalls->job_counts, i) > 0)
			continue;
		stalls->job_counts = list_delete_nth_cell(stalls->job_counts, i);
		list->count--;
		memmove(&list->reasons[i], &list->reasons[i + 1], (list->count - i) * sizeof(Reason));
	}
}

/*
 * Detect silent workers, hung jobs and abandoned transactions in n queues. The caller must have run
 * oldest_job_find() and oldest_lease_find() on stats, and must not be inside an SPI scope.
 */
void
stalls_detect(StallReport *stalls, const QueueStats *stats, int n, TimestampTz now)
{
	*stalls = (StallReport) {.stats = stats, .nqueues = n, .now = now};
	find_silent_workers(stalls);
	for (int i = 0; i < n; i++)
		find_hung_jobs(stalls, &stats[i]);
	if (stalls->list.count > 0)
		add_fix_warnings(stalls);
	if (!RecoveryInProgress())
		find_abandoned_xacts(stalls);
}

static bool
is_hung_job(const Reason *stall)
{
	return strcmp(stall->kind, "hung_job") == 0;
}

/*
 * Return true if a stall involves a job in the given group. For a stall that covers several jobs,
 * such as a silent worker, we check all of the worker's jobs.
 */
static bool
stall_blocks_group(const Reason *stall, const QueueInfo *queue, const char *group_key)
{
	static SpiStatement query = {
		.sql = "SELECT FROM jobq_internal.live_lease l CROSS JOIN unnest(l.job_ids) i"
			   " WHERE l.queue_id = $1 AND coalesce(l.worker, '') = $3 AND $4 IN (0, i)"
			   " AND EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = i AND j.group_key = $2"
			   " AND (j.left_token >= l.token) IS NOT TRUE OFFSET 0) LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 4,
		.argtypes = {INT4OID, TEXTOID, TEXTOID, INT8OID}};
	Datum values[] = {Int32GetDatum(queue->id), CStringGetTextDatum(group_key),
					  CStringGetTextDatum(stall->key ? stall->key : ""),
					  Int64GetDatum(is_hung_job(stall) || stall->njobs == 1 ? stall->job_id : 0)};

	return strcmp(stall->queue, queue->name) == 0 && spi_run_standalone(&query, values, NULL) > 0;
}

/*
 * Return the number of active jobs attributed to stall i. If a queue has a hung job and is making
 * no progress, assume that all of its active jobs are hung.
 */
static int64
count_stalled_jobs(const StallReport *stalls, int i, const QueueStats *stats)
{
	if (is_hung_job(&stalls->list.reasons[i]) && queue_lacks_progress(stats->queue, stalls->now))
		return stats->counts[COUNT_ACTIVE];
	return list_nth_int(stalls->job_counts, i);
}

/*
 * If stalls account for at least half of a queue's active jobs, return the stall with the most
 * jobs; otherwise return NULL. If "shared" is true, include all queues that share this queue's
 * limit.
 */
static Reason *
find_dominant_stall(StallReport *stalls, const QueueInfo *queue, bool shared)
{
	Reason *cause = NULL;
	int64 max_jobs = 0;
	int64 nstalled = 0;
	int64 active = 0;

	for (const QueueStats *stats = stalls->stats; stats < stalls->stats + stalls->nqueues; stats++)
	{
		if (stats->queue->id != queue->id &&
			(!shared || stats->queue->limit_name_hash != queue->limit_name_hash))
			continue;
		active += stats->counts[COUNT_ACTIVE];
		for (int i = 0; i < stalls->list.count; i++)
		{
			Reason *stall = &stalls->list.reasons[i];
			int64 jobs = strcmp(stall->queue, stats->queue->name) == 0
							 ? count_stalled_jobs(stalls, i, stats)
							 : 0;

			nstalled += jobs;
			if (jobs > max_jobs)
			{
				max_jobs = jobs;
				cause = stall;
			}
		}
	}
	return 2 * nstalled >= active ? cause : NULL;
}

/*
 * Return true if this kind of reason just says that a concurrency limit has been reached or that
 * all workers are busy.
 */
static bool
is_capacity_reason(const char *kind)
{
	return strcmp(kind, "concurrency") == 0 || strcmp(kind, "handler_concurrency") == 0 ||
		   strcmp(kind, "backlog") == 0;
}

/*
 * A job is waiting for the reason given by reason_kind. If a stall is the underlying cause, return
 * that stall, else NULL. group_key is the group that the job is waiting for, or NULL if it is
 * waiting for a worker or a concurrency slot.
 */
Reason *
stalls_find_root_cause(StallReport *stalls, const QueueInfo *queue, const char *reason_kind,
					   const char *group_key)
{
	if (stalls->list.count == 0 || !is_capacity_reason(reason_kind))
		return NULL;
	if (group_key == NULL)
		return find_dominant_stall(
			stalls, queue, queue->limit_name_hash != 0 && strcmp(reason_kind, "concurrency") == 0);
	for (int i = 0; i < stalls->list.count; i++)
		if (stall_blocks_group(&stalls->list.reasons[i], queue, group_key))
			return &stalls->list.reasons[i];
	return NULL;
}

/* Detect stalls in a queue and all queues sharing its limit, if the user can monitor them. */
static void
detect_shared_limit_stalls(StallReport *stalls, DbSlot *db, QueueInfo *queue)
{
	int nmembers = queue->limit_name_hash != 0 ? queue->num_limit_members : 1;
	QueueStats *stats = palloc0(nmembers * sizeof(QueueStats));
	TimestampTz now = clock_now();
	int n = 0;

	for (int i = 0; i < nmembers; i++)
	{
		QueueInfo *member =
			queue->limit_name_hash != 0 ? queue_by_id(queue->limit_members[i].queue_id) : queue;

		if (member && privileges_held(member, PRIVILEGES_TO_MONITOR))
			queue_stats_get(db, member, &stats[n++]);
	}
	*stalls = (StallReport) {0};
	if (n == 0)
		return;
	oldest_job_find(stats, n, now);
	oldest_lease_find(stats, n);
	stalls_detect(stalls, stats, n, now);
}

/*
 * If a stall is keeping a ready job waiting, report it. Used by explain_job() and explain_queue().
 *
 * The list entries from index "first" onward are the queue-level reasons found so far. If one of
 * them is a capacity limit, we insert the stall ahead of it and remove its suggested fix, since
 * raising the limit would only mask the stall. See stalls_find_root_cause() for group_key.
 */
void
explain_stall(ReasonList *list, int first, DbSlot *db, QueueInfo *queue, const char *group_key)
{
	const char *reason_kind;
	StallReport stalls;
	Reason *found;
	Reason cause;
	int pos = first;

	while (pos < list->count && !is_capacity_reason(list->reasons[pos].kind))
		pos++;
	if (pos == list->count && pos > first && group_key == NULL)
		return;
	detect_shared_limit_stalls(&stalls, db, queue);
	reason_kind = pos < list->count ? list->reasons[pos].kind : "backlog";
	found = stalls_find_root_cause(&stalls, queue, reason_kind, group_key);
	if (found == NULL && group_key && strcmp(reason_kind, "backlog") != 0)
		found = stalls_find_root_cause(&stalls, queue, reason_kind, NULL);
	if (found == NULL)
		return;
	cause = *found;
	if (cause.job_id != 0 &&
		!privileges_held(queue_find(cstring_to_text(cause.queue)), PRIVILEGES_TO_READ))
		cause = (Reason) {.kind = cause.kind,
						  .message =
							  psprintf("A job in queue \"%s\" appears to be hung.", cause.queue)};
	if (pos < list->count)
		list->reasons[pos] =
			(Reason) {.kind = list->reasons[pos].kind, .message = list->reasons[pos].message};
	reason_add_copy(list, &cause);
	memmove(&list->reasons[pos + 1], &list->reasons[pos], (list->count - 1 - pos) * sizeof(Reason));
	list->reasons[pos] = cause;
}
