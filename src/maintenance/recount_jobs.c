/*-------------------------------------------------------------------------
 *
 * recount_jobs.c
 *		Rebuilds the shared memory job counters from the tables.
 *
 * A recount is needed after server startup, when a queue first gets a slot, and after PREPARE
 * TRANSACTION, since prepared transactions don't update the counters.
 *
 * Other transactions keep committing while we count, so we use a single snapshot and publish it in
 * DbSlot under count_lock. During a recount, a committing transaction that is not visible to that
 * snapshot adds its changes to QueueSlot.recount_deltas as well as to the counters. Our row count
 * plus recount_deltas is therefore exact.
 *
 * The snapshot stays published afterward. A transaction that is visible to it may not have updated
 * the counters yet, and needs to know that its changes have already been counted.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/guc.h"
#include "base/lanes.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"
#include "jobs/workflows/dependency.h"
#include "maintenance/task.h"
#include "shmem/dead_alert.h"
#include "transaction/scheduler_request.h"

#define MIN_BACKOFF_USECS USECS_PER_SEC
#define MAX_BACKOFF_USECS (60 * USECS_PER_SEC)

/* Recount results for one queue. gauges[] is indexed by JobqCounter. */
typedef struct QueueRecount
{
	QueueSlot *slot;
	int32 queue_id;
	int32 alert_dead; /* dead job alert threshold, or 0 if none */
	int64 gauges[NUM_GAUGES];
} QueueRecount;

#define UNION_BACKLOG_WHERE                                       \
	" UNION ALL SELECT g.queue_id FROM jobq_internal.job_group g" \
	" JOIN jobq_internal.group_backlog b ON b.group_id = g.id WHERE "

/* For each gauge, a FROM clause that yields the rows to count. */
static const char *const gauge_queries[NUM_GAUGES] = {
	[COUNT_READY] =
		"jobq_internal.ready WHERE group_id IS NULL" UNION_BACKLOG_WHERE "not_before IS NULL",
	[COUNT_DELAYED] =
		"jobq_internal.delayed WHERE coalesce(group_id, 0) = 0 AND visible_at < 'infinity'"
		" AND suspended IS NOT TRUE" UNION_BACKLOG_WHERE
		"not_before IS NOT NULL AND suspended IS NULL",
	[COUNT_ACTIVE] = "jobq_internal.lease CROSS JOIN LATERAL unnest(job_ids) u(id)"
					 " WHERE EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = u.id"
					 " AND (j.left_token >= token) IS NOT TRUE)",
	[COUNT_DEAD] = "jobq_internal.dead_letter",
	[COUNT_GROUPS] = "jobq_internal.job_group",
	[COUNT_GROUPS_READY] = "jobq_internal.ready WHERE " SQL_LANE_HAS_GROUPS,
	[COUNT_GROUPS_LEASED] = "jobq_internal.group_use WHERE parked UNION ALL SELECT l.queue_id"
							" FROM jobq_internal.lease l JOIN jobq_internal.queue q"
							" ON q.id = l.queue_id"
							" WHERE l.group_id > 0 AND q.group_concurrency IS NULL",
	[COUNT_GROUPS_MIGRATING] = "jobq_internal.lease WHERE group_id > 0 AND draining",
	[COUNT_GROUPS_BLOCKED] = "jobq_internal.blocked_group",
	[COUNT_PENDING] = "jobq_internal.delayed WHERE visible_at = 'infinity'"
					  " AND suspended IS NOT TRUE",
	[COUNT_SUSPECTS] = "jobq_internal.ready WHERE " SQL_LANE_HAS_SUSPECTS,
	[COUNT_SUSPENDED] = "jobq_internal.delayed WHERE suspended" UNION_BACKLOG_WHERE "suspended",
};

static bool slots_synced = false;            /* this process has called sync_queue_slots() */
static TimestampTz waiting_since = DT_NOEND; /* start of the current series of retries */
static bool snapshot_published = false;      /* we have set DbSlot.recount_in_progress */

/* The task is due immediately if any queue's counters are inexact, and at scheduler startup. */
static TimestampTz
next_due_time(TaskContext *task)
{
	bool needed = !slots_synced;

	for (int i = 0; i < jobq_max_queues && !needed; i++)
		needed = task_owns_queue_slot(task, &jobq_queues[i]) && !jobq_queues[i].counts_exact;
	return needed ? DT_NOBEGIN : DT_NOEND;
}

/*
 * Schedule a retry, with a delay proportional to the time since the latest PREPARE TRANSACTION. The
 * next one cuts that delay short, but we never spend more than a tenth of our time counting.
 */
static void
schedule_recount_retry(TaskContext *task, int64 elapsed_usecs)
{
	TimestampTz now = clock_now();

	if (TIMESTAMP_IS_NOBEGIN(task->requested_run_at) || waiting_since > now)
		waiting_since = now;
	task->min_delay_usecs = Min(Max(MIN_BACKOFF_USECS, 10 * elapsed_usecs), MAX_BACKOFF_USECS);
	if (!TIMESTAMP_IS_NOEND(task->requested_run_at))
		shmem_request_task(task->db, TASK_RECOUNT_JOBS,
						   now + Min((now - waiting_since) / 10, MAX_BACKOFF_USECS));
}

/*
 * Check for an outstanding prepared transaction that has written to our tables. We recognize it by
 * its table locks, which have no PID in pg_locks. Unrelated prepared transactions must be ignored,
 * as they could stay open indefinitely.
 */
static bool
has_open_prepared_xact(void)
{
	static SpiStatement statement = {
		.sql = "SELECT 1 FROM pg_locks l JOIN pg_class c ON c.oid = l.relation"
			   " WHERE EXISTS (SELECT FROM pg_prepared_xacts)"
			   " AND l.pid IS NULL AND l.mode = 'RowExclusiveLock' AND l.database ="
			   " (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())"
			   " AND c.relnamespace = 'jobq_internal'::regnamespace LIMIT 1",
		.expected = SPI_OK_SELECT};
	SpiScope scope;
	bool open;

	spi_begin(&scope);
	open = spi_run(&statement, NULL, NULL) > 0;
	spi_end(&scope);
	return open;
}

/*
 * Take a snapshot and publish it in DbSlot. Returns the registered snapshot, or NULL if it has too
 * many in-progress XIDs to fit in shared memory.
 */
static Snapshot
publish_snapshot(DbSlot *db)
{
	Snapshot snapshot;
	bool fits;

	LWLockAcquire(&db->count_lock, LW_EXCLUSIVE);
	/*
	 * This can't fail while we hold the lock, because it allocates no memory. GetLatestSnapshot()
	 * fills in a static snapshot whose arrays have already been allocated.
	 */
	snapshot = GetLatestSnapshot();
	fits = snapshot->xcnt <= RECOUNT_MAX_XIDS;
	if (fits)
	{
		db->recount_id++;
		db->recount_next_xid = U64FromFullTransactionId(ReadNextFullTransactionId());
		db->recount_xmin = snapshot->xmin;
		db->recount_xmax = snapshot->xmax;
		db->recount_nxids = snapshot->xcnt;
		memcpy(db->recount_xids, snapshot->xip, snapshot->xcnt * sizeof(TransactionId));
		for (int i = 0; i < jobq_max_queues; i++)
		{
			QueueSlot *slot = &jobq_queues[i];

			SpinLockAcquire(&slot->mutex);
			if (slot->db_oid == MyDatabaseId)
				memset(slot->recount_deltas, 0, sizeof(slot->recount_deltas));
			SpinLockRelease(&slot->mutex);
		}
		db->recount_in_progress = snapshot_published = true;
	}
	LWLockRelease(&db->count_lock);
	return fits ? RegisterSnapshot(snapshot) : NULL;
}

/*
 * Build an array of the queues to recount in task->run_context, and return its length. Queues whose
 * counters are already exact are included only if "all" is true.
 */
static int
collect_queues_to_count(TaskContext *task, bool all, QueueRecount **counts)
{
	int n = 0;

	*counts = MemoryContextAllocHuge(task->run_context, jobq_max_queues * sizeof(QueueRecount));
	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueSlot *slot = &jobq_queues[i];
		QueueInfo *queue;

		if (!task_owns_queue_slot(task, slot) || (slot->counts_exact && !all))
			continue;
		memset(&(*counts)[n], 0, sizeof(QueueRecount));
		(*counts)[n].slot = slot;
		(*counts)[n].queue_id = slot->queue_id;
		queue = queue_by_id(slot->queue_id);
		if (queue && queue->alert_dead_interval == 0)
			(*counts)[n].alert_dead = queue->alert_dead;
		n++;
	}
	return n;
}

static int
compare_by_queue_id(const void *a, const void *b)
{
	int32 x = ((const QueueRecount *) a)->queue_id;
	int32 y = ((const QueueRecount *) b)->queue_id;

	return x < y ? -1 : x > y;
}

/* Copy one result row, of the form (gauge, queue_id, count), into counts[]. */
static void
read_gauge_row(QueueRecount *counts, int n, uint64 row)
{
	QueueRecount key = {0};
	QueueRecount *count;
	bool isnull;

	key.queue_id = DatumGetInt32(spi_value(row, 2, &isnull));
	count = bsearch(&key, counts, n, sizeof(QueueRecount), compare_by_queue_id);
	if (count)
		count->gauges[DatumGetInt32(spi_value(row, 1, &isnull))] =
			DatumGetInt64(spi_value(row, 3, &isnull));
}

/* Count the given queues' jobs as of the snapshot. As a side effect, sorts counts[] by queue ID. */
static void
count_queue_jobs(Snapshot snapshot, QueueRecount *counts, int n)
{
	static SPIPlanPtr plan = NULL;
	Oid types[1] = {INT4ARRAYOID};
	Datum *ids = palloc(n * sizeof(Datum));
	Datum value;
	SpiScope scope;

	qsort(counts, n, sizeof(QueueRecount), compare_by_queue_id);
	for (int i = 0; i < n; i++)
		ids[i] = Int32GetDatum(counts[i].queue_id);
	value = PointerGetDatum(construct_array(ids, n, INT4OID, sizeof(int32), true, TYPALIGN_INT));

	spi_begin(&scope);
	if (plan == NULL)
	{
		StringInfoData sql;

		initStringInfo(&sql);
		for (int g = 0; g < NUM_GAUGES; g++)
			appendStringInfo(&sql,
							 "%s SELECT %d, queue_id, count(*) FROM (SELECT queue_id FROM %s) r"
							 " WHERE queue_id = ANY ($1) GROUP BY queue_id",
							 g > 0 ? " UNION ALL" : "", g, gauge_queries[g]);
		plan = SPI_prepare(sql.data, 1, types);
		if (plan == NULL || SPI_keepplan(plan) != 0)
			elog(ERROR, "could not prepare job count query: %s",
				 SPI_result_code_string(SPI_result));
	}
	if (SPI_execute_snapshot(plan, &value, NULL, snapshot, InvalidSnapshot, true, false, 0) !=
		SPI_OK_SELECT)
		elog(ERROR, "could not count jobs: %s", SPI_result_code_string(SPI_result));
	for (uint64 row = 0; row < SPI_processed; row++)
		read_gauge_row(counts, n, row);
	spi_end(&scope);
}

/*
 * Finish the recount by storing the counts in shared memory, adding the deltas from commits that
 * our snapshot couldn't see. Also request an alert for any queue with too many dead jobs.
 */
static void
install_counts(TaskContext *task, QueueRecount *counts, int n)
{
	LWLockAcquire(&task->db->count_lock, LW_EXCLUSIVE);
	for (int i = 0; i < n; i++)
	{
		QueueSlot *slot = counts[i].slot;

		SpinLockAcquire(&slot->mutex);
		if (task_owns_queue_slot(task, slot) && slot->queue_id == counts[i].queue_id)
		{
			for (int g = 0; g < NUM_GAUGES; g++)
				slot->counts[g] = counts[i].gauges[g] + slot->recount_deltas[g];
			slot->last_recount_id = task->db->recount_id;
			slot->last_recount_next_xid = task->db->recount_next_xid;
			slot->counts_exact = true;
			if (counts[i].alert_dead > 0 && dead_alert_check(slot, counts[i].alert_dead, 0, 0, 0))
				scheduler_request_task(TASK_RAISE_DEAD_ALERTS, DT_NOBEGIN);
		}
		SpinLockRelease(&slot->mutex);
	}
	task->db->recount_in_progress = snapshot_published = false;
	LWLockRelease(&task->db->count_lock);
}

static int
compare_ids(const void *a, const void *b)
{
	int32 x = *(const int32 *) a;
	int32 y = *(const int32 *) b;

	return x < y ? -1 : x > y;
}

/*
 * Free the slots of queues that were dropped or whose creation was rolled back, then assign slots
 * to any queues that lack one, as far as space permits.
 */
static void
sync_queue_slots(TaskContext *task)
{
	int32 *used = MemoryContextAlloc(task->run_context, jobq_max_queues * sizeof(int32));
	int nused = shmem_queue_ids(MyDatabaseId, used);
	int32 *ids;
	int n;

	/*
	 * We read the slots before the table, so a committed queue with live counters can't be mistaken
	 * for a dropped one. A queue whose creation hasn't committed must keep its slot too, because
	 * that is where the commit will add its job counts and due times.
	 */
	dependency_lock_slots(ExclusiveLock);
	n = queue_list_ids(task->run_context, &ids);
	for (int i = 0; i < nused; i++)
		if (bsearch(&used[i], ids, n, sizeof(int32), compare_ids) == NULL &&
			!queue_exists_dirty(used[i]))
			shmem_queue_free(MyDatabaseId, used[i]);
	dependency_unlock_slots(ExclusiveLock);
	for (int i = 0; i < n; i++)
		(void) queue_by_id(ids[i]);
	slots_synced = true;
}

/* Clean up shared memory after a failed recount. */
static void
recount_jobs_undo(TaskContext *task)
{
	if (!snapshot_published)
		return;
	LWLockAcquire(&task->db->count_lock, LW_EXCLUSIVE);
	task->db->recount_in_progress = snapshot_published = false;
	LWLockRelease(&task->db->count_lock);
}

/*
 * Recount the queues with inexact counters, or every queue if "all" is true. Returns false if too
 * many transactions are in progress, in which case the caller must retry.
 */
static bool
recount_queues(TaskContext *task, bool all)
{
	QueueRecount *counts;
	int n = collect_queues_to_count(task, all, &counts);
	Snapshot snapshot;

	if (n == 0)
		return true;
	snapshot = publish_snapshot(task->db);
	if (snapshot == NULL)
		return false;
	count_queue_jobs(snapshot, counts, n);
	UnregisterSnapshot(snapshot);
	install_counts(task, counts, n);
	return true;
}

/*
 * Recount queues as needed. After a PREPARE TRANSACTION, we recount every queue and trigger the
 * other tasks, over and over until no prepared transaction involving jobq remains. We can't wait
 * for that moment, because one of them may commit while another stays open, and limits and
 * executors rely on the counters.
 */
static void
recount_jobs_run(TaskContext *task)
{
	/* An explicit request means that rows may have changed behind our back, e.g., through 2PC. */
	bool prepared = !TIMESTAMP_IS_NOEND(task->requested_run_at);
	TimestampTz started_at = GetCurrentTimestamp();
	bool done;

	if (!task_begin_xact(task))
		return;
	sync_queue_slots(task);
	done = !(prepared && has_open_prepared_xact()); /* must precede the recount's snapshot */
	done &= recount_queues(task, prepared);
	task_commit_xact(task);
	if (done)
		waiting_since = DT_NOEND;
	else
		schedule_recount_retry(task, GetCurrentTimestamp() - started_at);
	/* COMMIT PREPARED doesn't notify us of new tickets, finished jobs or handler changes. */
	if (prepared)
	{
		/* See dependency_at_commit() for how this counter is used. */
		pg_atomic_fetch_add_u32(&task->db->num_prepared_checks, 1);
		task_request_all(task);
	}
}

const SchedulerTask recount_jobs = {.name = "recount jobs",
									.run = recount_jobs_run,
									.due_time = next_due_time,
									.undo = recount_jobs_undo};
