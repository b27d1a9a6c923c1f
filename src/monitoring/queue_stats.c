/*-------------------------------------------------------------------------
 *
 * queue_stats.c
 *		Per-queue statistics for the jobq.queues view and the metrics.
 *
 * We use the counters in shared memory when they are exact, and otherwise fall back to counting
 * rows.
 *
 * These functions write no rows and acquire only AccessShareLock, so they also work on a standby.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xlog.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/guc.h"
#include "base/lanes.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/queue_stats.h"
#include "store/store.h"

/*
 * Copy a queue's statistics from shared memory into *stats. The counters may be inexact, and are
 * all zero if the queue has no slot.
 */
void
queue_stats_from_shmem(DbSlot *db, QueueInfo *queue, QueueStats *stats)
{
	QueueSlot *slot = queue->slot;

	memset(stats, 0, sizeof(*stats));
	stats->queue = queue;
	stats->next_due = DT_NOBEGIN;
	stats->oldest_ready_at = DT_NOEND;
	/* On a subscriber, the counters are useless because replicated changes don't update them. */
	if (slot == NULL || installation_is_subscriber())
		return;
	SpinLockAcquire(&slot->mutex);
	if (slot->db_oid == MyDatabaseId && slot->queue_id == queue->id)
	{
		stats->exact =
			slot->counts_exact && TIMESTAMP_IS_NOEND(db->tasks[TASK_RECOUNT_JOBS].next_run_at);
		memcpy(stats->counts, slot->counts, sizeof(stats->counts));
		memcpy(stats->histograms, slot->histograms, sizeof(stats->histograms));
		stats->next_due = slot->next_due_at;
		stats->dead_alert_raised = slot->alert_active;
		stats->repeated_failure_job_id = slot->repeated_failure_job_id;
	}
	SpinLockRelease(&slot->mutex);
	stats->nclaims = pg_atomic_read_u64(&slot->nclaims);
	stats->claim_buffers = pg_atomic_read_u64(&slot->claim_buffer_reads);
}

/* Query the tables for any statistics that shared memory couldn't provide. */
static void
fill_stats_from_tables(QueueStats *stats)
{
	static SpiStatement count_query = {
		.sql =
			"SELECT (SELECT count(*) FROM jobq_internal.ready"
			" WHERE queue_id = $1 AND group_id IS NULL) + b.jobs - b.waiting,"
			" (SELECT count(*) FROM jobq_internal.delayed WHERE queue_id = $1"
			" AND coalesce(group_id, 0) = 0 AND visible_at < 'infinity' AND suspended IS NOT TRUE)"
			" + b.waiting - b.suspended,"
			" (SELECT count(*) FROM jobq_internal.live_lease l"
			" CROSS JOIN LATERAL unnest(l.job_ids) u(id)"
			" JOIN jobq_internal.job j ON j.id = u.id AND (j.left_token >= l.token) IS NOT TRUE"
			" WHERE l.queue_id = $1),"
			" (SELECT count(*) FROM jobq_internal.dead_letter WHERE queue_id = $1),"
			" (SELECT count(*) FROM jobq_internal.job_group WHERE queue_id = $1),"
			" (SELECT count(*) FROM jobq_internal.ready"
			" WHERE queue_id = $1 AND " SQL_LANE_HAS_GROUPS "),"
			" (SELECT CASE WHEN q.group_concurrency IS NULL"
			" THEN (SELECT count(*) FROM jobq_internal.live_lease"
			" WHERE queue_id = $1 AND group_id > 0)"
			" ELSE (SELECT count(*) FROM jobq_internal.job_group g"
			" JOIN jobq_internal.group_use u ON u.group_id = g.id"
			" WHERE g.queue_id = $1 AND u.parked) END FROM jobq_internal.queue q WHERE q.id = $1),"
			" (SELECT count(*) FROM jobq_internal.live_lease WHERE queue_id = $1 AND group_id > 0"
			" AND draining), (SELECT count(*) FROM jobq_internal.blocked_group"
			" WHERE queue_id = $1), (SELECT count(*) FROM jobq_internal.delayed"
			" WHERE queue_id = $1 AND visible_at = 'infinity' AND suspended IS NOT TRUE),"
			" (SELECT count(*) FROM jobq_internal.ready"
			" WHERE queue_id = $1 AND " SQL_LANE_HAS_SUSPECTS "),"
			" (SELECT count(*) FROM jobq_internal.delayed"
			" WHERE queue_id = $1 AND suspended) + b.suspended"
			" FROM (SELECT count(*), count(l.not_before), count(l.suspended)"
			" FROM jobq_internal.job_group g"
			" JOIN jobq_internal.group_backlog l ON l.group_id = g.id WHERE g.queue_id = $1)"
			" b (jobs, waiting, suspended)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	static SpiStatement next_due_query = {
		.sql = "SELECT visible_at FROM jobq_internal.delayed WHERE queue_id = $1"
			   " ORDER BY visible_at LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum id = Int32GetDatum(stats->queue->id);
	SpiScope scope;
	bool isnull;

	if (stats->exact && !TIMESTAMP_IS_NOBEGIN(stats->next_due))
		return;
	spi_begin(&scope);
	if (!stats->exact)
	{
		(void) spi_run(&count_query, &id, NULL);
		for (int i = 0; i < NUM_GAUGES; i++)
			stats->counts[i] = DatumGetInt64(spi_value(0, i + 1, &isnull));
	}
	if (TIMESTAMP_IS_NOBEGIN(stats->next_due))
	{
		stats->next_due = DT_NOEND;
		if (spi_run(&next_due_query, &id, NULL) > 0)
			stats->next_due = DatumGetTimestampTz(spi_value(0, 1, &isnull));
	}
	spi_end(&scope);
}

/*
 * Fill *stats for a queue, except for the fields set by oldest_job_find() and oldest_lease_find().
 */
void
queue_stats_get(DbSlot *db, QueueInfo *queue, QueueStats *stats)
{
	queue_stats_from_shmem(db, queue, stats);
	fill_stats_from_tables(stats);
	/* Wake the scheduler so that it rebuilds the shared counters. */
	if (!stats->exact && queue->slot && jobq_enabled && !RecoveryInProgress() &&
		installation_is_adopted())
		shmem_wake_scheduler(db);
}

/*
 * Call queue_stats_get() for every queue visible to the current user. Returns a palloc'd array
 * ordered by queue ID, and sets *n to its length.
 */
QueueStats *
queue_stats_collect(DbSlot *db, int *n)
{
	int32 *ids;
	int nqueues = queue_list_ids(CurrentMemoryContext, &ids);
	QueueStats *stats =
		MemoryContextAllocHuge(CurrentMemoryContext, Max(nqueues, 1) * sizeof(QueueStats));

	*n = 0;
	for (int i = 0; i < nqueues; i++)
	{
		QueueInfo *queue = queue_by_id(ids[i]);

		CHECK_FOR_INTERRUPTS();
		if (queue == NULL || !privileges_held(queue, PRIVILEGES_TO_LIST))
			continue;
		queue_stats_get(db, queue, &stats[(*n)++]);
	}
	return stats;
}
