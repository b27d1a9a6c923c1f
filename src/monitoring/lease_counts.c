/*-------------------------------------------------------------------------
 *
 * lease_counts.c
 *		Report each lease's active job count and last heartbeat, for jobq.workers and problems().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/minmax.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/claims/lease.h"
#include "shmem/lease_extension.h"
#include "shmem/worker_reports.h"
#include "store/store_entry_scan.h"
#include "store/store_lease.h"

PG_FUNCTION_INFO_V1(jobq_lease_counts);

#define NUM_LEASE_COLUMNS 7

/* Count the jobs that are still active under a lease. */
static int
count_active_jobs(StoreTable *job, TupleTableSlot *slot, Snapshot snapshot, const Lease *lease)
{
	int n = 0;

	for (int i = 0; i < lease->njobs; i++)
		n += store_lease_fetch_job(job, snapshot, lease, i, slot);
	return n;
}

/*
 * Estimate a lease's last heartbeat as its expiry time minus its duration. Executors are always
 * considered alive, because their leases are reclaimed when the process exits.
 *
 * Returns DT_NOEND if we can't tell. That happens when a group lease has been extended all the way
 * to its deadline, or by a nonstandard duration.
 */
static TimestampTz
estimate_last_heartbeat(const Lease *lease, TimestampTz expires_at, TimestampTz now)
{
	QueueInfo *queue = queue_by_id(lease->queue_id);
	int64 length = lease->length;
	TimestampTz heartbeat;

	if (lease->session < 0)
		return now;
	if (lease->group_id != 0 && expires_at >= lease->deadline)
		return DT_NOEND;
	if (length == 0 && queue == NULL)
		return lease->started;
	if (length == 0)
		length = lease_choose_duration(queue, 0, lease->group_id, 0);
	heartbeat = Max(lease->started, expires_at - length);
	return heartbeat > now ? DT_NOEND : heartbeat;
}

/*
 * Return true if two fifths of a lease's duration, and at least a minute, have passed without a
 * heartbeat. (Workers normally send a heartbeat after one third of the duration.) We ignore leases
 * that have just started or are about to expire anyway.
 */
static bool
heartbeat_is_overdue(const Lease *lease, TimestampTz heartbeat, TimestampTz now)
{
	return lease->lease_until > now + USECS_PER_MINUTE && lease->started < now - USECS_PER_MINUTE &&
		   now - heartbeat > Max((lease->lease_until - heartbeat) / 5 * 2, USECS_PER_MINUTE);
}

/* Worker reports sorted by name. If several roles use a name, the latest report comes first. */
typedef struct SortedWorkerReports
{
	const WorkerReport **sorted;
	int nreports;
} SortedWorkerReports;

static int
compare_reports(const void *x, const void *y)
{
	const WorkerReport *a = *(const WorkerReport *const *) x;
	const WorkerReport *b = *(const WorkerReport *const *) y;
	int result = strcmp(a->name, b->name);

	return result != 0 ? result
					   : (a->last_heartbeat_at < b->last_heartbeat_at) -
							 (a->last_heartbeat_at > b->last_heartbeat_at);
}

static void
read_sorted_worker_reports(SortedWorkerReports *reports, DbSlot *db)
{
	WorkerReport *all = worker_reports_read(db, &reports->nreports);

	reports->sorted = palloc(Max(reports->nreports, 1) * sizeof(WorkerReport *));
	for (int i = 0; i < reports->nreports; i++)
		reports->sorted[i] = &all[i];
	qsort(reports->sorted, reports->nreports, sizeof(WorkerReport *), compare_reports);
}

/* Find the latest report that matches a lease's worker and queue, or NULL if there is none. */
static const WorkerReport *
find_worker_report(const SortedWorkerReports *reports, const Lease *lease)
{
	const char *name = text_to_cstring(lease->worker);
	int low = 0;

	for (int high = reports->nreports; low < high;)
	{
		int middle = (low + high) / 2;

		if (strcmp(reports->sorted[middle]->name, name) < 0)
			low = middle + 1;
		else
			high = middle;
	}
	for (; low < reports->nreports && strcmp(reports->sorted[low]->name, name) == 0; low++)
		if (worker_report_has_queue(reports->sorted[low], lease->queue_id))
			return reports->sorted[low];
	return NULL;
}

/*
 * Return true if a lease's worker has called report_worker(), but has since gone longer than its
 * heartbeat timeout without a report or a heartbeat. If so, set *heartbeat to the last time we
 * heard from it.
 */
static bool
has_stopped_reporting(const SortedWorkerReports *reports, const Lease *lease, TimestampTz now,
					  TimestampTz *heartbeat)
{
	const WorkerReport *report = lease->worker ? find_worker_report(reports, lease) : NULL;
	TimestampTz last = TIMESTAMP_IS_NOEND(*heartbeat) ? lease->started : *heartbeat;

	if (report == NULL || lease->started - report->last_heartbeat_at >= REPORT_RETENTION_USECS ||
		now - Max(last, report->last_heartbeat_at) <= report->heartbeat_timeout_usecs)
		return false;
	*heartbeat = Max(last, report->last_heartbeat_at);
	return true;
}

/*
 * lease_counts(silent): return one row per lease, with its number of active jobs, for all queues
 * that the current user can monitor. If "silent" is true, return only the leases of unresponsive
 * workers.
 */
Datum
jobq_lease_counts(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = check_call_allowed("lease_counts", CALL_READS);
	bool silent_only = !PG_ARGISNULL(0) && PG_GETARG_BOOL(0);
	Snapshot snapshot = GetActiveSnapshot();
	TimestampTz now = clock_now();
	SortedWorkerReports reports = {0};
	Lease *row = palloc(sizeof(Lease));
	StoreTable *lease;
	StoreTable *job;
	TupleTableSlot *lease_slot;
	TupleTableSlot *job_slot;
	StoreFullScan *scan;

	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != NUM_LEASE_COLUMNS)
		elog(ERROR, "lease_counts() must return %d columns", NUM_LEASE_COLUMNS);
	if (silent_only)
		read_sorted_worker_reports(&reports, db);
	lease = store_open_read(TABLE_LEASE);
	job = store_open_read(TABLE_JOB);
	lease_slot = store_create_slot(lease);
	job_slot = store_create_slot(job);
	scan = store_full_scan_begin(lease, snapshot);
	while (store_full_scan_next(scan, lease_slot))
	{
		Datum values[NUM_LEASE_COLUMNS];
		bool nulls[NUM_LEASE_COLUMNS] = {false};
		TimestampTz expires_at;
		TimestampTz heartbeat;

		CHECK_FOR_INTERRUPTS();
		store_lease_read(lease_slot, row);
		if (!privileges_held_on_queue_id(row->queue_id, PRIVILEGES_TO_MONITOR))
			continue;
		expires_at = max_int64(row->lease_until, lease_extension_get_expiry(row->token, NULL));
		heartbeat = estimate_last_heartbeat(row, expires_at, now);
		/*
		 * If expires_at is later than the row's value, the worker extended the lease while its own
		 * transaction had the row locked, so its heartbeat is not overdue.
		 */
		if (silent_only && !has_stopped_reporting(&reports, row, now, &heartbeat) &&
			(expires_at > row->lease_until || !heartbeat_is_overdue(row, heartbeat, now)))
			continue;
		values[0] = Int32GetDatum(row->queue_id);
		values[1] = PointerGetDatum(row->worker);
		nulls[1] = row->worker == NULL;
		values[2] = TimestampTzGetDatum(row->started);
		values[3] = TimestampTzGetDatum(expires_at);
		values[4] = BoolGetDatum(row->draining);
		values[5] = Int32GetDatum(count_active_jobs(job, job_slot, snapshot, row));
		values[6] = TimestampTzGetDatum(heartbeat);
		nulls[6] = TIMESTAMP_IS_NOEND(heartbeat);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	store_full_scan_end(scan);
	ExecDropSingleTupleTableSlot(job_slot);
	ExecDropSingleTupleTableSlot(lease_slot);
	store_close(job);
	store_close(lease);
	return (Datum) 0;
}
