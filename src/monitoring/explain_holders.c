/*-------------------------------------------------------------------------
 *
 * explain_holders.c
 *		Diagnoses unresponsive workers, hung jobs, and the jobs that they block.
 *
 * Both hold on to the slots of a limit, or to a group. A higher limit would only hide this. So
 * problems(), explain_queue() and explain_job() all ask holders_cause() before they blame a limit.
 *
 * A worker extends the lease of a handler that hangs. So only a timeout ends that job, and that
 * can be hours away.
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
#include "monitoring/explain_holders.h"
#include "monitoring/explain_locks.h"
#include "monitoring/oldest_job.h"
#include "monitoring/oldest_lease.h"
#include "shmem/queue_flow.h"

/* No job counts as hung before so many minutes, and no queue as stalled. */
#define HUNG_MINUTES 10

/* A transaction younger than this is probably just finishing its job, so it is not reported. */
#define BRIEF_LOCK USECS_PER_SEC

/* Finds workers that have jobs, and have sent no heartbeat for long. */
static void
find_silent(Holders *holders)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, l.worker, sum(l.jobs)::bigint, min(l.last_heartbeat)"
			   " FROM jobq_internal.lease_counts(true) l JOIN jobq_internal.queue q"
			   " ON q.id = l.queue_id WHERE l.queue_id = ANY ($1) AND l.jobs > 0"
			   " GROUP BY 1, 2 ORDER BY 1, 2",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	ReasonList *list = &holders->list;
	Datum *ids = palloc(holders->n * sizeof(Datum));
	Datum array;
	SpiScope scope;
	uint64 n;

	for (int i = 0; i < holders->n; i++)
		ids[i] = Int32GetDatum(holders->stats[i].queue->id);
	array = PointerGetDatum(
		construct_array(ids, holders->n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
	spi_begin(&scope);
	n = spi_run(&find, &array, NULL);
	MemoryContextSwitchTo(scope.caller);
	for (uint64 i = 0; i < n; i++)
	{
		const char *queue = spi_text(i, 1);
		const char *worker = spi_text(i, 2);
		int64 jobs = spi_number(i, 3);
		Reason *problem;

		reason_add(list, "silent_worker",
				   "%s holds " INT64_FORMAT " job%s in queue \"%s\" but has not sent a heartbeat"
				   " since %s.",
				   worker ? psprintf("Worker \"%s\"", worker) : "An unnamed worker", jobs,
				   jobs == 1 ? "" : "s", queue, reason_time(spi_number(i, 4)));
		reason_fix(list, "end_leases",
				   reason_arguments("{\"worker\": %s, \"queue\": %s}",
									reason_quote(worker ? worker : ""), reason_quote(queue)));
		problem = &list->reasons[list->n - 1];
		problem->queue = queue;
		problem->key = worker;
		problem->jobs = jobs;
		holders->jobs = lappend_int(holders->jobs, (int) jobs);
		problem->since = spi_number(i, 4);
	}
	spi_end(&scope);
}

/* Returns the position of a worker of a queue among the holders, or -1. "" stands for no name. */
static int
find_holder(const Holders *holders, const QueueInfo *queue, const char *worker)
{
	for (int i = 0; i < holders->list.n; i++)
	{
		const Reason *found = &holders->list.reasons[i];

		if (strcmp(found->queue, queue->name) == 0 &&
			strcmp(found->key ? found->key : "", worker) == 0)
			return i;
	}
	return -1;
}

/* Returns true if no attempt has ended in a queue for long. */
static bool
is_quiet(const QueueInfo *queue, TimestampTz now)
{
	FlowStep steps[FLOW_MINUTES];

	if (queue->slot == NULL)
		return false;
	queue_flow_read(queue->slot, now, false, steps);
	for (int i = FLOW_MINUTES - HUNG_MINUTES; i < FLOW_MINUTES; i++)
		if (steps[i].values[FLOW_COMPLETED] > 0 || steps[i].values[FLOW_FAILED] > 0)
			return false;
	return true;
}

/*
 * The columns of the statement in find_hung(). A lease has a row for each name of its active jobs.
 * That of a group has only one, because its jobs run one after the other.
 */
enum
{
	COLUMN_WORKER = 1,
	COLUMN_STARTED,
	COLUMN_JOB,        /* the first of these jobs */
	COLUMN_JOBS,       /* how many they are */
	COLUMN_LEASED,     /* how many jobs the lease has had */
	COLUMN_USUAL,      /* microseconds; -1: not known */
	COLUMN_BY_HANDLER, /* 1 or 0 */
	COLUMN_HAS_TIMEOUT /* 1 or 0 */
};

/* Reports the jobs in a row of find_hung(). Of the jobs of a worker, only the first is named. */
static void
add_hung(Holders *holders, const QueueInfo *queue, uint64 row, bool stalled)
{
	const char *worker = spi_text(row, COLUMN_WORKER);
	int64 job_id = spi_number(row, COLUMN_JOB);
	int64 usual = spi_number(row, COLUMN_USUAL);
	bool by_handler = spi_number(row, COLUMN_BY_HANDLER) != 0;
	int known = find_holder(holders, queue, worker ? worker : "");
	ReasonList *list = &holders->list;
	Reason *problem;

	Assert(known < list->n);
	if (known >= 0)
	{
		if (list->reasons[known].job_id != 0)
			lfirst_int(list_nth_cell(holders->jobs, known)) += (int) spi_number(row, COLUMN_JOBS);
		return;
	}
	reason_add(
		list, "hung_job",
		"Job " INT64_FORMAT " in queue \"%s\" has been running since %s%s and may be"
		" hung.%s%s Set a %stimeout to limit how long jobs can run.%s",
		job_id, queue->name, reason_time(spi_number(row, COLUMN_STARTED)),
		worker ? psprintf(" on worker \"%s\"", worker) : "",
		usual < 0 ? ""
				  : psprintf(" Most jobs with this name take less than " INT64_FORMAT " s.",
							 usual / USECS_PER_SEC + 1),
		stalled ? psprintf(" No job in the queue has finished for about %d minutes.", HUNG_MINUTES)
				: "",
		by_handler || spi_number(row, COLUMN_HAS_TIMEOUT) != 0 ? "shorter " : "",
		by_handler ? " To stop its handler now, cancel the job." : "");
	/* end_leases() leaves out the leases of executors, and only cancel() interrupts a handler. */
	if (by_handler)
		reason_fix(list, "cancel", reason_arguments("{\"job_id\": " INT64_FORMAT "}", job_id));
	else
		reason_fix(list, "end_leases",
				   reason_arguments("{\"worker\": %s, \"queue\": %s}",
									reason_quote(worker ? worker : ""), reason_quote(queue->name)));
	problem = &list->reasons[list->n - 1];
	problem->queue = queue->name;
	problem->key = worker;
	problem->job_id = job_id;
	problem->since = spi_number(row, COLUMN_STARTED);
	if (!by_handler && spi_number(row, COLUMN_JOBS) < spi_number(row, COLUMN_LEASED))
		problem->harm =
			"It was claimed together with other jobs, so it may have started later than that.";
	holders->jobs = lappend_int(holders->jobs, (int) spi_number(row, COLUMN_JOBS));
}

/*
 * Finds the jobs that seem to hang among the 1,000 oldest leases of a queue. Such a job has run ten
 * times as long as 95 per cent of the jobs with its name have needed in the last day. If that is
 * not known, it has until its timeout, or else an hour. If jobs wait and the queue is quiet, twice
 * as long as usual is enough, or HUNG_MINUTES.
 */
static void
find_hung(Holders *holders, const QueueStats *stats)
{
	static SpiStatement find = {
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
		.result = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {TEXTOID, INT4OID, TIMESTAMPTZOID}};
	const QueueInfo *queue = stats->queue;
	TimestampTz now = holders->now;
	TimestampTz before = now - HUNG_MINUTES * USECS_PER_MINUTE;
	Datum values[] = {CStringGetTextDatum(queue->name), Int32GetDatum(queue->id),
					  TimestampTzGetDatum(before)};
	SpiScope scope;
	bool stalled;
	uint64 n;

	if (stats->oldest_lease == NULL || stats->oldest_lease->started > before)
		return;
	stalled =
		!queue->paused && stats->oldest_ready <= now - USECS_PER_MINUTE && is_quiet(queue, now);
	spi_begin(&scope);
	n = spi_run(&find, values, NULL);
	MemoryContextSwitchTo(scope.caller);
	for (uint64 i = 0; i < n; i++)
	{
		int64 usual = spi_number(i, COLUMN_USUAL);
		int64 allowed = usual * (stalled ? 2 : 10);

		if (usual < 0 && !stalled)
			allowed = spi_number(i, COLUMN_HAS_TIMEOUT) != 0 ? PG_INT64_MAX : USECS_PER_HOUR;
		if (now - spi_number(i, COLUMN_STARTED) >= allowed)
			add_hung(holders, queue, i, stalled);
	}
	spi_end(&scope);
}

/*
 * Notes where end_leases() would also hit jobs that are not the cause: those of the same worker in
 * leases that are not silent or hung. Without a name, it hits every such worker, also one that
 * takes a job before the fix runs.
 */
static void
note_harm(Holders *holders)
{
	static SpiStatement find = {
		.sql = "SELECT q.name, l.worker, l.jobs::bigint"
			   " FROM jobq_internal.lease_counts(false) l JOIN jobq_internal.queue q"
			   " ON q.id = l.queue_id WHERE l.worker IS NOT NULL AND l.jobs > 0",
		.result = SPI_OK_SELECT};
	ReasonList *list = &holders->list;
	int64 *jobs = palloc0(list->n * sizeof(int64));
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&find, NULL, NULL);
	for (uint64 row = 0; row < n; row++)
	{
		const char *queue = spi_text(row, 1);
		const char *worker = spi_text(row, 2);

		CHECK_FOR_INTERRUPTS();
		for (Reason *r = list->reasons; r < list->reasons + list->n; r++)
			if (r->key && strcmp(r->key, worker) == 0 && strcmp(r->queue, queue) == 0)
				jobs[r - list->reasons] += spi_number(row, 3);
	}
	spi_end(&scope);
	for (int i = 0; i < list->n; i++)
	{
		Reason *holder = &list->reasons[i];
		int64 others = jobs[i] - list_nth_int(holders->jobs, i);

		if (holder->fix_function == NULL || strcmp(holder->fix_function, "end_leases") != 0)
			continue;
		if (holder->key == NULL)
			holder->harm =
				"Calling end_leases() will reclaim jobs from every unnamed worker on this queue.";
		else if (others > 0)
			holder->harm =
				psprintf("Calling end_leases() will also reclaim " INT64_FORMAT " other job%s"
						 " from this worker.",
						 others, others == 1 ? "" : "s");
	}
}

/* The jobs in one queue that one transaction has kept locked for too long. */
typedef struct LockedJobs
{
	TransactionId xid; /* top-level transaction */
	QueueInfo *queue;
	const char *worker; /* the first job's worker, or NULL */
	int64 first_job;
	TimestampTz since; /* when the first job was claimed */
	int jobs;
	bool abandoned; /* no heartbeats are arriving for any of the jobs */
	List *holders;  /* for each job that a holder also counts, that holder's position */
} LockedJobs;

/* Adds a lease's job to the entry for its locker in *locks, and returns that entry. */
static LockedJobs *
count_locked(List **locks, TransactionId xid, QueueInfo *queue, const Lease *lease, int position)
{
	LockedJobs *locked;
	ListCell *lc;

	xid = SubTransGetTopmostTransaction(xid);
	foreach (lc, *locks)
	{
		locked = lfirst(lc);
		if (locked->xid == xid && locked->queue == queue)
		{
			locked->jobs++;
			return locked;
		}
	}
	locked = palloc(sizeof(LockedJobs));
	*locked = (LockedJobs){.xid = xid,
						   .queue = queue,
						   .worker = lease->worker ? text_to_cstring(lease->worker) : NULL,
						   .first_job = lease->job_ids[position],
						   .since = lease->started,
						   .jobs = 1,
						   .abandoned = true};
	*locks = lappend(*locks, locked);
	return locked;
}

/*
 * Adds a lease's locked jobs to *locks if the lease has expired or its worker is silent. A hung job
 * that still gets heartbeats remains a hung_job, but with a fix that works despite the lock.
 */
static void
check_lease_locks(Holders *holders, List **locks, QueueInfo *queue, const Lease *lease,
				  Snapshot snapshot)
{
	int at = find_holder(holders, queue, lease->worker ? text_to_cstring(lease->worker) : "");
	Reason *holder = at >= 0 ? &holders->list.reasons[at] : NULL;
	/* If end_leases() would be harmful, some leases under this worker name are healthy. */
	bool counted = holder && (holder->harm == NULL || lease->started <= holder->since);
	bool silent = counted && holder->job_id == 0;
	bool overdue = lease_is_overdue(lease, holders->now);

	for (int i = 0; i < lease->njobs && (overdue || counted); i++)
	{
		TransactionId xid = locker_of_active_job(lease, i, snapshot);

		if (!TransactionIdIsValid(xid))
			continue;
		if (overdue || silent)
		{
			LockedJobs *locked = count_locked(locks, xid, queue, lease, i);

			locked->abandoned &= overdue || holder->harm == NULL;
			if (counted)
				locked->holders = lappend_int(locked->holders, at);
		}
		else if (holder->job_id == lease->job_ids[i])
			(void) explain_locker(holder, xid, holders->now - BRIEF_LOCK, false);
	}
}

/*
 * Returns a list of LockedJobs. The scan uses a dirty snapshot, because it must also find leases
 * whose dequeue was never committed. A worker may legitimately run a job in its dequeue
 * transaction, without heartbeats, so those leases count only after HUNG_MINUTES.
 */
static List *
find_locks(Holders *holders)
{
	StoreTable *leases = store_open_read(TABLE_LEASE);
	Snapshot snapshot = store_snapshot();
	List *locks = NIL;
	SnapshotData dirty;
	StoreFullScan *scan;
	TupleTableSlot *slot = store_read_slot(leases);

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
		if (lease.lease_until > holders->now && holders->list.n == 0)
			continue;
		for (int i = 0; i < holders->n && queue == NULL; i++)
			if (holders->stats[i].queue->id == lease.queue_id)
				queue = holders->stats[i].queue;
		if (queue == NULL)
			continue;
		if (!TransactionIdIsValid(writer))
			check_lease_locks(holders, &locks, queue, &lease, snapshot);
		else if (lease.lease_until <= holders->now &&
				 lease.started <= holders->now - HUNG_MINUTES * USECS_PER_MINUTE &&
				 !store_lease_find(leases, snapshot, lease.token, &committed))
			for (int i = 0; i < lease.njobs; i++)
				count_locked(&locks, writer, queue, &lease, i)->abandoned = false;
	}
	store_full_scan_end(scan);
	ExecDropSingleTupleTableSlot(slot);
	store_snapshot_done(snapshot);
	store_close(leases);
	return locks;
}

/* Reports a transaction's locked jobs, and subtracts them from the holders that counted them. */
static void
add_locked(Holders *holders, const LockedJobs *locked)
{
	Reason problem = {
		.kind = "locked_jobs",
		.message = psprintf("An open transaction has locked %d overdue job%s in queue \"%s\".",
							locked->jobs, locked->jobs == 1 ? "" : "s", locked->queue->name),
		.queue = locked->queue->name,
		.key = locked->worker,
		.jobs = locked->jobs,
		.since = locked->since,
		.job_id = privileges_has(locked->queue, PRIVILEGES_READ) ? locked->first_job : 0};
	ListCell *lc;

	if (!explain_locker(&problem, locked->xid, holders->now - BRIEF_LOCK, locked->abandoned))
		return;
	reason_append(&holders->list, &problem);
	holders->jobs = lappend_int(holders->jobs, locked->jobs);
	foreach (lc, locked->holders)
		lfirst_int(list_nth_cell(holders->jobs, lfirst_int(lc)))--;
}

/* Reports abandoned transactions, and removes the holders whose jobs are all locked by them. */
static void
find_locked(Holders *holders)
{
	ReasonList *list = &holders->list;
	List *locks = find_locks(holders);
	ListCell *lc;

	foreach (lc, locks)
		add_locked(holders, lfirst(lc));
	for (int i = list->n - 1; i >= 0; i--)
	{
		if (list_nth_int(holders->jobs, i) > 0)
			continue;
		holders->jobs = list_delete_nth_cell(holders->jobs, i);
		list->n--;
		memmove(&list->reasons[i], &list->reasons[i + 1], (list->n - i) * sizeof(Reason));
	}
}

/*
 * Finds the silent workers, hung jobs and abandoned transactions of n queues. Call
 * oldest_job_find() and oldest_lease_find() first. Do not call this inside spi_begin().
 */
void
holders_find(Holders *holders, const QueueStats *stats, int n, TimestampTz now)
{
	*holders = (Holders){.stats = stats, .n = n, .now = now};
	find_silent(holders);
	for (int i = 0; i < n; i++)
		find_hung(holders, &stats[i]);
	if (holders->list.n > 0)
		note_harm(holders);
	if (!RecoveryInProgress())
		find_locked(holders);
}

static bool
is_hung_job(const Reason *holder)
{
	return strcmp(holder->kind, "hung_job") == 0;
}

/*
 * Returns true if a holder occupies a group. A holder that stands for several jobs, such as a
 * silent worker, is matched against all of its worker's jobs.
 */
static bool
holds_group(const Reason *holder, const QueueInfo *queue, const char *group_key)
{
	static SpiStatement find = {
		.sql = "SELECT FROM jobq_internal.live_lease l CROSS JOIN unnest(l.job_ids) i"
			   " WHERE l.queue_id = $1 AND coalesce(l.worker, '') = $3 AND $4 IN (0, i)"
			   " AND EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = i AND j.group_key = $2"
			   " AND (j.left_token >= l.token) IS NOT TRUE OFFSET 0) LIMIT 1",
		.result = SPI_OK_SELECT,
		.nargs = 4,
		.argtypes = {INT4OID, TEXTOID, TEXTOID, INT8OID}};
	Datum values[] = {Int32GetDatum(queue->id), CStringGetTextDatum(group_key),
					  CStringGetTextDatum(holder->key ? holder->key : ""),
					  Int64GetDatum(is_hung_job(holder) || holder->jobs == 1 ? holder->job_id : 0)};

	return strcmp(holder->queue, queue->name) == 0 && spi_run_alone(&find, values, NULL) > 0;
}

/* Returns how many active jobs a holder stands for. In a quiet queue, all of them seem to hang. */
static int64
jobs_held(const Holders *holders, int i, const QueueStats *stats)
{
	if (is_hung_job(&holders->list.reasons[i]) && is_quiet(stats->queue, holders->now))
		return stats->counts[COUNT_ACTIVE];
	return list_nth_int(holders->jobs, i);
}

/*
 * Returns the holder with most jobs, if holders have at least half of the active jobs of a queue.
 * With shared, all queues that share its limit count.
 */
static Reason *
cause_in_queue(Holders *holders, const QueueInfo *queue, bool shared)
{
	Reason *cause = NULL;
	int64 most = 0;
	int64 held = 0;
	int64 active = 0;

	for (const QueueStats *stats = holders->stats; stats < holders->stats + holders->n; stats++)
	{
		if (stats->queue->id != queue->id &&
			(!shared || stats->queue->limit_group != queue->limit_group))
			continue;
		active += stats->counts[COUNT_ACTIVE];
		for (int i = 0; i < holders->list.n; i++)
		{
			Reason *holder = &holders->list.reasons[i];
			int64 jobs =
				strcmp(holder->queue, stats->queue->name) == 0 ? jobs_held(holders, i, stats) : 0;

			held += jobs;
			if (jobs > most)
			{
				most = jobs;
				cause = holder;
			}
		}
	}
	return 2 * held >= active ? cause : NULL;
}

/* Returns true if this kind of reason only says that all slots or workers are in use. */
static bool
is_about_room(const char *kind)
{
	return strcmp(kind, "concurrency") == 0 || strcmp(kind, "handler_concurrency") == 0 ||
		   strcmp(kind, "backlog") == 0;
}

/*
 * Returns the holder that is to blame for an obstacle in a queue, or NULL. obstacle is a kind of
 * reason. group_key is the group that the job waits for, or NULL if it waits for a worker or slot.
 */
Reason *
holders_cause(Holders *holders, const QueueInfo *queue, const char *obstacle, const char *group_key)
{
	if (holders->list.n == 0 || !is_about_room(obstacle))
		return NULL;
	if (group_key == NULL)
		return cause_in_queue(holders, queue,
							  queue->limit_group != 0 && strcmp(obstacle, "concurrency") == 0);
	for (int i = 0; i < holders->list.n; i++)
		if (holds_group(&holders->list.reasons[i], queue, group_key))
			return &holders->list.reasons[i];
	return NULL;
}

/* Finds the holders in a queue and in those that share its limit, as far as the user may watch. */
static void
find_in_limit(Holders *holders, DbSlot *db, QueueInfo *queue)
{
	int members = queue->limit_group != 0 ? queue->nmembers : 1;
	QueueStats *stats = palloc0(members * sizeof(QueueStats));
	TimestampTz now = clock_now();
	int n = 0;

	for (int i = 0; i < members; i++)
	{
		QueueInfo *member =
			queue->limit_group != 0 ? queue_by_id(queue->members[i].queue_id) : queue;

		if (member && privileges_has(member, PRIVILEGES_WATCH))
			queue_stats_counts(db, member, &stats[n++]);
	}
	*holders = (Holders){0};
	if (n == 0)
		return;
	oldest_job_find(stats, n, now);
	oldest_lease_find(stats, n);
	holders_find(holders, stats, n, now);
}

/*
 * For explain_job() and explain_queue(): names the holder because of which a ready job waits, if
 * there is one. The sentences from `first` on are the obstacles in its queue. The holder comes
 * before them, and a limit that it fills loses its fix. group_key is as for holders_cause().
 */
void
explain_holder(ReasonList *list, int first, DbSlot *db, QueueInfo *queue, const char *group_key)
{
	const char *obstacle;
	Holders holders;
	Reason *found;
	Reason cause;
	int at = first;

	while (at < list->n && !is_about_room(list->reasons[at].kind))
		at++;
	if (at == list->n && at > first && group_key == NULL)
		return;
	find_in_limit(&holders, db, queue);
	obstacle = at < list->n ? list->reasons[at].kind : "backlog";
	found = holders_cause(&holders, queue, obstacle, group_key);
	if (found == NULL && group_key && strcmp(obstacle, "backlog") != 0)
		found = holders_cause(&holders, queue, obstacle, NULL);
	if (found == NULL)
		return;
	cause = *found;
	if (cause.job_id != 0 &&
		!privileges_has(queue_find(cstring_to_text(cause.queue)), PRIVILEGES_READ))
		cause =
			(Reason){.kind = cause.kind,
					 .message = psprintf("A job in queue \"%s\" appears to be hung.", cause.queue)};
	if (at < list->n)
		list->reasons[at] =
			(Reason){.kind = list->reasons[at].kind, .message = list->reasons[at].message};
	reason_append(list, &cause);
	memmove(&list->reasons[at + 1], &list->reasons[at], (list->n - 1 - at) * sizeof(Reason));
	list->reasons[at] = cause;
}
