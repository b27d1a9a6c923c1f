/*-------------------------------------------------------------------------
 *
 * workers.c
 *		drain_worker() and undrain_worker(): gradually moving groups off a worker.
 *
 * drain_worker() inserts a row into jobq_internal.draining_worker. Once that commits, the worker
 * receives no new jobs (see jobs/claims/drained_worker.c), so its lease count can only decrease.
 *
 * At most "step" of the worker's group leases are marked as draining at a time. The worker sees the
 * flag on its next extend(), finishes its current job and releases the group. The scheduler then
 * marks more leases (see drain_workers.c), until none are left.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"

#include "admin/workers.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "jobs/claims/drained_worker.h"
#include "store/store.h"
#include "store/store_lease.h"
#include "store/store_lease_lock.h"
#include "transaction/scheduler_request.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

#define MAX_DRAIN_STEP 10000

/* Set or clear a group lease's draining flag. Returns false if the lease is locked. */
static bool
set_lease_draining(StoreTable *lease_table, Lease *row, bool draining)
{
	QueueInfo *queue;

	if (store_lease_lock(lease_table, row, LEASE_NO_KEY_UPDATE, false) != TM_Ok)
		return false;
	row->draining = draining;
	if (store_lease_update(lease_table, row) != TM_Ok)
		return false;
	queue = queue_by_id(row->queue_id);
	if (queue)
		xact_add_to_counter(queue, COUNT_GROUPS_MIGRATING, draining ? 1 : -1);
	return true;
}

/* Return true if the lease is on an ordered group, which only one worker can hold at a time. */
static bool
is_ordered_group_lease(const Lease *row)
{
	QueueInfo *queue = row->group_id != 0 ? queue_by_id(row->queue_id) : NULL;

	return queue && !queue_is_parallel(queue);
}

/* Fetch the worker's next ordered-group lease that started at or before cutoff. */
static bool
next_worker_lease(StoreFullScan *scan, TupleTableSlot *slot, const text *worker, TimestampTz cutoff,
				  Lease *row)
{
	while (store_full_scan_next(scan, slot))
	{
		CHECK_FOR_INTERRUPTS();
		store_lease_read(slot, row);
		if (is_ordered_group_lease(row) && row->started <= cutoff && row->worker != NULL &&
			VARSIZE(row->worker) == VARSIZE_ANY_EXHDR(worker) + VARHDRSZ &&
			memcmp(VARDATA(row->worker), VARDATA_ANY(worker), VARSIZE_ANY_EXHDR(worker)) == 0)
			return true;
	}
	return false;
}

/*
 * Mark the worker's group leases as draining until "step" of them are marked, skipping locked ones.
 * Leases that started after cutoff are ignored. Returns the worker's total number of group leases.
 */
static int64
mark_leases_draining(const text *worker, int step, TimestampTz cutoff)
{
	StoreTable *lease_table = store_open(TABLE_LEASE);
	TupleTableSlot *slot = store_create_slot(lease_table);
	Lease *row = palloc(sizeof(Lease));
	int64 nleases = 0;
	int nmarked = 0;

	/* The first pass counts total and already-marked leases, and the second marks more. */
	for (int pass = 0; pass < 2; pass++)
	{
		Snapshot snapshot = store_get_snapshot();
		StoreFullScan *scan = store_full_scan_begin(lease_table, snapshot);

		while ((pass == 0 || nmarked < step) && next_worker_lease(scan, slot, worker, cutoff, row))
		{
			if (pass == 0)
			{
				nleases++;
				nmarked += row->draining;
			}
			else if (!row->draining)
				nmarked += set_lease_draining(lease_table, row, true);
		}
		store_full_scan_end(scan);
		store_release_snapshot(snapshot);
	}
	ExecDropSingleTupleTableSlot(slot);
	store_close(lease_table);
	return nleases;
}

/*
 * Perform one step of a drain, marking leases until "step" of them are draining. Returns the number
 * of group leases that the worker still holds. If none remain, record in
 * jobq_internal.draining_worker that the drain is complete. Requires spi_begin().
 *
 * requested_at is that table's "requested" value. Leases that started later are ignored, since they
 * belong to a new process that is reusing the worker name.
 */
int64
worker_drain_step(text *worker, int step, TimestampTz requested_at)
{
	static SpiStatement mark_done = {.sql = "UPDATE jobq_internal.draining_worker SET pause = NULL"
											" WHERE worker = $1 AND requested = $2",
									 .expected = SPI_OK_UPDATE,
									 .nargs = 2,
									 .argtypes = {TEXTOID, TIMESTAMPTZOID}};
	Datum values[2] = {PointerGetDatum(worker), TimestampTzGetDatum(requested_at)};
	/* requested_at is in real time, but leases use jobq's clock, which tests can advance. */
	int64 clock_offset = clock_now() - GetCurrentTimestamp();
	int64 nleases = mark_leases_draining(worker, step, timestamp_add(requested_at, clock_offset));

	if (nleases == 0)
		(void) spi_run(&mark_done, values, NULL);
	return nleases;
}

/*
 * Clear the draining flag on a worker's leases, except where extend() has already told the worker
 * to release the group. Locked leases keep the flag, so the worker will still release those groups.
 */
static void
clear_draining_flags(const text *worker)
{
	StoreTable *lease_table = store_open(TABLE_LEASE);
	TupleTableSlot *slot = store_create_slot(lease_table);
	Snapshot snapshot = store_get_snapshot();
	StoreFullScan *scan = store_full_scan_begin(lease_table, snapshot);
	Lease *row = palloc(sizeof(Lease));

	while (next_worker_lease(scan, slot, worker, DT_NOEND, row))
		if (row->draining && !row->drain_told)
			(void) set_lease_draining(lease_table, row, false);
	store_full_scan_end(scan);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	store_close(lease_table);
}

/*
 * Delete completed drain requests that no longer apply to anyone, because the drained process isn't
 * reporting, and every session in the database started after the request. If the owner of jobq's
 * tables cannot see some session's start time, keep the requests to be safe.
 */
static void
delete_stale_drain_requests(void)
{
	static SpiStatement delete_request = {
		.sql = "DELETE FROM jobq_internal.draining_worker d"
			   " WHERE d.pause IS NULL AND d.reporter IS NULL AND NOT EXISTS"
			   " (SELECT FROM pg_stat_activity a WHERE a.datname = current_database()"
			   " AND (a.backend_start IS NULL OR a.backend_type = 'client backend'"
			   " AND a.backend_start <= d.requested))",
		.expected = SPI_OK_DELETE};

	(void) spi_run(&delete_request, NULL, NULL);
}

/*
 * drain_worker(worker, step, pause): ask a worker to release its groups, and return the number of
 * group leases it holds. At most "step" leases are marked at a time, and the scheduler marks more
 * at intervals of "pause". Leases on ungrouped jobs are not affected.
 *
 * Once we commit, the worker receives no more jobs until undrain_worker() is called or a newer
 * process uses its name. Calling this again during a drain continues the original drain, so it
 * won't affect a new process that has since taken over the name.
 *
 * Errors: 22004 or 22023 for an invalid argument.
 */
PG_FUNCTION_INFO_V1(jobq_drain_worker);
Datum
jobq_drain_worker(PG_FUNCTION_ARGS)
{
	static SpiStatement request = {
		.sql = "INSERT INTO jobq_internal.draining_worker AS d (worker, step, pause, requested)"
			   " VALUES ($1, $2, $3, $4) ON CONFLICT (worker) DO UPDATE"
			   " SET step = excluded.step, pause = excluded.pause, requested ="
			   " CASE WHEN d.pause IS NULL THEN excluded.requested ELSE d.requested END"
			   " RETURNING requested",
		.expected = SPI_OK_INSERT_RETURNING,
		.nargs = 4,
		.argtypes = {TEXTOID, INT4OID, INTERVALOID, TIMESTAMPTZOID}};
	DbSlot *db = check_call_allowed("drain_worker", CALL_WRITES);
	int step = arg_int32_range(fcinfo, 1, "step", 5, 1, MAX_DRAIN_STEP);
	int64 pause = arg_interval(fcinfo, 2, "pause", USECS_PER_SEC, 1000, JOBQ_MAX_LEASE_USECS);
	Datum values[4];
	SpiScope scope;
	text *worker;
	int64 nleases;
	bool isnull;

	arg_not_null(fcinfo, 0, "worker");
	worker = arg_text(fcinfo, 0, "worker", JOBQ_MAX_NAME);
	xact_call_begin(db);
	values[0] = PointerGetDatum(worker);
	values[1] = Int32GetDatum(step);
	values[2] = PG_ARGISNULL(2)
					? DirectFunctionCall3(interval_in, CStringGetDatum("1 s"),
										  ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1))
					: PG_GETARG_DATUM(2);
	values[3] = TimestampTzGetDatum(GetCurrentTimestamp());
	spi_begin(&scope);
	delete_stale_drain_requests();
	(void) spi_run(&request, values, NULL);
	nleases = worker_drain_step(worker, step, DatumGetTimestampTz(spi_value(0, 1, &isnull)));
	spi_end(&scope);
	worker_update_drain_request(db, worker, InvalidOid);
	wake_record_drain(db);
	if (nleases > 0)
		scheduler_request_task(TASK_DRAIN_WORKERS, timestamp_add(clock_now(), pause));
	xact_call_end(false);
	PG_RETURN_INT64(nleases);
}

/*
 * undrain_worker(worker): allow a drained worker to receive jobs again. It keeps any groups that
 * extend() has not yet told it to release. Returns false if the worker was not drained.
 *
 * Errors: 22004 or 22023 for an invalid argument.
 */
PG_FUNCTION_INFO_V1(jobq_undrain_worker);
Datum
jobq_undrain_worker(PG_FUNCTION_ARGS)
{
	static SpiStatement delete_request = {.sql = "DELETE FROM jobq_internal.draining_worker"
												 " WHERE worker = $1",
										  .expected = SPI_OK_DELETE,
										  .nargs = 1,
										  .argtypes = {TEXTOID}};
	DbSlot *db = check_call_allowed("undrain_worker", CALL_WRITES);
	Datum value;
	text *worker;
	bool found;

	arg_not_null(fcinfo, 0, "worker");
	worker = arg_text(fcinfo, 0, "worker", JOBQ_MAX_NAME);
	xact_call_begin(db);
	value = PointerGetDatum(worker);
	found = spi_run_standalone(&delete_request, &value, NULL) > 0;
	if (found)
	{
		clear_draining_flags(worker);
		wake_record_drain(db);
	}
	xact_call_end(false);
	PG_RETURN_BOOL(found);
}
