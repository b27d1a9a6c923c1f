/*-------------------------------------------------------------------------
 *
 * worker_reports.c
 *		What workers have reported about themselves, for the view workers.
 *
 * A worker without a job has no lease, so no table knows of it. pg_stat_activity does not help,
 * because poolers and privileges hide the workers. So each worker calls report_worker() a few times
 * a minute, and its latest report is kept here. The calls are rare, so they search all slots.
 *
 * A report belongs to the role that has made it. No other role can change it or take its slot.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/guc.h"
#include "shmem/worker_reports.h"

/*
 * When a worker without a heartbeat is silent. It reports every 10 seconds, but can begin to wait
 * for 30 seconds just before a report is due. One that has let a lease expire is not just waiting.
 */
#define HEARTBEAT_TIMEOUT_USECS (45 * USECS_PER_SEC)
#define CRASH_HEARTBEAT_TIMEOUT_USECS (15 * USECS_PER_SEC)

/*
 * Returns the slot for a report, or NULL. The caller holds worker_lock exclusively.
 *
 * A role leaves at least as many slots free as it has in its database. Beyond that, it replaces its
 * own oldest report. So a role that invents names cannot hide the workers of other roles.
 * The worker of an old report may still have leases, so the oldest free slot is used first.
 */
static WorkerReport *
find_slot(const WorkerReport *report, TimestampTz real_now)
{
	WorkerReport *unused = NULL;
	WorkerReport *oldest = NULL;
	int nunused = 0;
	int nowned = 0;

	Assert(LWLockHeldByMeInMode(&jobq_shared->worker_lock, LW_EXCLUSIVE));

	for (int i = 0; i < jobq_max_workers; i++)
	{
		WorkerReport *slot = &jobq_worker_reports[i];
		bool is_own = slot->db_oid == report->db_oid && slot->role == report->role;

		if (slot->reusable_at <= real_now)
		{
			if (is_own && strcmp(slot->name, report->name) == 0)
				slot->reusable_at = 0;
			if (unused == NULL || slot->reusable_at <= unused->reusable_at)
				unused = slot;
			nunused++;
		}
		else if (is_own)
		{
			if (strcmp(slot->name, report->name) == 0)
				return slot;
			if (oldest == NULL || slot->reusable_at < oldest->reusable_at)
				oldest = slot;
			nowned++;
		}
	}
	if (report->nqueues == 0)
		return NULL;
	return nowned < nunused ? unused : oldest;
}

/*
 * Keeps a report in place of the last one of its worker. A report without queues only removes that
 * one. Returns true if the report is kept.
 */
bool
worker_report_store(const WorkerReport *report)
{
	TimestampTz real_now = GetCurrentTimestamp();
	WorkerReport *slot;

	Assert(report->nqueues <= MAX_QUEUES_PER_REPORT);

	LWLockAcquire(&jobq_shared->worker_lock, LW_EXCLUSIVE);
	slot = find_slot(report, real_now);
	if (slot)
	{
		*slot = *report;
		slot->heartbeat_timeout_usecs = HEARTBEAT_TIMEOUT_USECS;
		slot->reusable_at = report->nqueues > 0 ? real_now + REPORT_RETENTION_USECS : 0;
	}
	LWLockRelease(&jobq_shared->worker_lock);
	return slot && report->nqueues > 0;
}

/* Returns true if the worker takes jobs of the queue. */
bool
worker_report_has_queue(const WorkerReport *report, int32 queue_id)
{
	for (int i = 0; i < report->nqueues; i++)
		if (report->queues[i].id == queue_id)
			return true;
	return false;
}

/* Notes that a worker has let a lease of a queue expire. This counts until its next report. */
void
worker_report_record_crash(const char *name, int32 queue_id)
{
	LWLockAcquire(&jobq_shared->worker_lock, LW_EXCLUSIVE);
	for (WorkerReport *slot = jobq_worker_reports; slot < jobq_worker_reports + jobq_max_workers;
		 slot++)
		if (slot->db_oid == MyDatabaseId && strcmp(slot->name, name) == 0 &&
			worker_report_has_queue(slot, queue_id))
			slot->heartbeat_timeout_usecs = CRASH_HEARTBEAT_TIMEOUT_USECS;
	LWLockRelease(&jobq_shared->worker_lock);
}

static bool
belongs_to_database(const WorkerReport *slot, const DbSlot *db)
{
	return slot->reusable_at != 0 && slot->db_oid == MyDatabaseId && slot->ext_oid == db->ext_oid;
}

/* Returns copies of the reports of this database, also old ones, in the current memory context. */
WorkerReport *
worker_reports_read(DbSlot *db, int *n)
{
	WorkerReport *copies;
	int capacity = 16; /* for workers that begin before the lock is taken */

	for (int i = 0; i < jobq_max_workers; i++)
		capacity += belongs_to_database(&jobq_worker_reports[i], db);
	copies = palloc(capacity * sizeof(WorkerReport));
	*n = 0;
	LWLockAcquire(&jobq_shared->worker_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_workers && *n < capacity; i++)
		if (belongs_to_database(&jobq_worker_reports[i], db))
			copies[(*n)++] = jobq_worker_reports[i];
	LWLockRelease(&jobq_shared->worker_lock);
	return copies;
}
