/*-------------------------------------------------------------------------
 *
 * worker_reports.c
 *		Worker status reports, which back the workers view.
 *
 * An idle worker has no lease, so it doesn't appear in any table. pg_stat_activity is no help
 * either, because poolers and privilege checks hide workers. Instead, each worker calls
 * report_worker() a few times a minute, and we keep its latest report here. At that rate, a linear
 * search is good enough.
 *
 * A report belongs to the role that submitted it. Other roles cannot modify or evict it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/guc.h"
#include "shmem/worker_reports.h"

/*
 * How long a worker can go without reporting before we consider it silent. Workers report every 10
 * seconds, but may start a 30-second wait just before a report is due. The shorter timeout applies
 * once a worker has let a lease expire, since it evidently isn't just waiting.
 */
#define HEARTBEAT_TIMEOUT_USECS (45 * USECS_PER_SEC)
#define CRASH_HEARTBEAT_TIMEOUT_USECS (15 * USECS_PER_SEC)

/*
 * Choose a slot for a report, or return NULL. The caller must hold worker_lock exclusively.
 *
 * A role gets another slot only if the free slots outnumber those it already owns in this database.
 * Otherwise, it overwrites its own oldest report, so it can't crowd out other roles by making up
 * worker names. We reuse the oldest free slot first, because the worker behind an expired report
 * may still hold leases, and worker_reports_read_stopped() needs the recent shutdown reports.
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
			if (unused == NULL || slot->reusable_at < unused->reusable_at ||
				(slot->reusable_at == unused->reusable_at &&
				 slot->last_heartbeat_at <= unused->last_heartbeat_at))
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
 * Store a report, replacing the worker's previous one. A report with no queues just unregisters the
 * worker. Returns true if the report was stored.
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

/* Does the worker serve this queue? */
bool
worker_report_has_queue(const WorkerReport *report, int32 queue_id)
{
	for (int i = 0; i < report->nqueues; i++)
		if (report->queues[i].id == queue_id)
			return true;
	return false;
}

/* Record that a worker let a lease expire, shortening its timeout until its next report. */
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

/*
 * Find the worker's latest report that includes its uptime, among those of the given role, or of
 * all roles if role is InvalidOid. Returns false if there is none.
 */
bool
worker_report_find_process(DbSlot *db, const char *name, Oid role, WorkerProcess *process)
{
	TimestampTz latest = DT_NOBEGIN;

	LWLockAcquire(&jobq_shared->worker_lock, LW_SHARED);
	for (int i = 0; i < jobq_max_workers; i++)
	{
		const WorkerReport *slot = &jobq_worker_reports[i];

		if (!belongs_to_database(slot, db) || slot->started_at == DT_NOBEGIN ||
			(OidIsValid(role) && slot->role != role) || strcmp(slot->name, name) != 0 ||
			slot->last_heartbeat_at < latest)
			continue;
		latest = slot->last_heartbeat_at;
		*process = (WorkerProcess) {.role = slot->role, .started_at = slot->started_at};
	}
	LWLockRelease(&jobq_shared->worker_lock);
	return latest != DT_NOBEGIN;
}

/* Return a palloc'd copy of this database's reports, including expired ones. */
WorkerReport *
worker_reports_read(DbSlot *db, int *n)
{
	WorkerReport *copies;
	int capacity = 16; /* slack for workers that register before we get the lock */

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

/*
 * Return the names of this database's workers that have reported their shutdown since the given
 * time, unless their slots have been reused. They may still be finishing their last jobs.
 */
List *
worker_reports_read_stopped(DbSlot *db, TimestampTz since)
{
	List *names = NIL;

	for (int i = 0; i < jobq_max_workers; i++)
	{
		const WorkerReport *slot = &jobq_worker_reports[i];
		char name[sizeof(slot->name)] = "";

		LWLockAcquire(&jobq_shared->worker_lock, LW_SHARED);
		if (slot->db_oid == MyDatabaseId && slot->ext_oid == db->ext_oid && slot->nqueues == 0 &&
			slot->last_heartbeat_at >= since)
			strlcpy(name, slot->name, sizeof(name));
		LWLockRelease(&jobq_shared->worker_lock);
		if (name[0] != '\0')
			names = lappend(names, pstrdup(name));
	}
	return names;
}
