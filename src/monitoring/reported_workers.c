/*-------------------------------------------------------------------------
 *
 * reported_workers.c
 *		jobq_internal.reported_workers(), which supports the workers view.
 *
 * It lists the workers that we know about even when they hold no lease: executors, and workers that
 * call report_worker().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/guc.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "shmem/executor_slots.h"
#include "shmem/worker_reports.h"

PG_FUNCTION_INFO_V1(jobq_reported_workers);

#define NUM_WORKER_COLUMNS 9

/* Emit a row for a worker and one of its queues, if the current user can monitor that queue. */
static void
emit_worker_row(ReturnSetInfo *rsinfo, const WorkerReport *report, int32 queue_id, int32 slots)
{
	QueueInfo *queue = queue_by_id(queue_id);

	CHECK_FOR_INTERRUPTS();
	if (queue && privileges_held(queue, PRIVILEGES_TO_MONITOR))
	{
		Interval silent_after = {.time = report->heartbeat_timeout_usecs};
		Datum values[NUM_WORKER_COLUMNS] = {Int32GetDatum(queue_id),
											CStringGetTextDatum(report->name),
											Int32GetDatum(slots),
											Int32GetDatum(report->slots),
											CStringGetTextDatum(report->library),
											CStringGetTextDatum(report->version),
											TimestampTzGetDatum(report->started_at),
											TimestampTzGetDatum(report->last_heartbeat_at),
											IntervalPGetDatum(&silent_after)};
		bool nulls[NUM_WORKER_COLUMNS] = {[2] = slots == 0,
										  [3] = report->slots == 0,
										  [4] = report->library[0] == '\0',
										  [5] = report->version[0] == '\0',
										  [6] = TIMESTAMP_IS_NOBEGIN(report->started_at),
										  [8] = report->heartbeat_timeout_usecs == 0};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
}

/*
 * Emit rows for this database's executors. Each is shown as a worker with a single slot, serving
 * every queue whose in-database handlers are allowed to run.
 */
static void
emit_executor_rows(ReturnSetInfo *rsinfo, TimestampTz now)
{
	WorkerReport report = {
		.library = "executor", .slots = 1, .started_at = DT_NOBEGIN, .last_heartbeat_at = now};

	for (int i = 0; i < jobq_max_executors; i++)
	{
		int pid = executor_slot_pid(i);

		snprintf(report.name, sizeof(report.name), EXECUTOR_NAME_FORMAT, pid);
		for (int q = 0; q < jobq_max_queues && pid != 0; q++)
			if (jobq_queues[q].db_oid == MyDatabaseId &&
				pg_atomic_read_u32(&jobq_queues[q].max_executors) > 0)
				emit_worker_row(rsinfo, &report, jobq_queues[q].queue_id, 1);
	}
}

/* reported_workers(): return a row per worker and queue, for queues that the user can monitor. */
Datum
jobq_reported_workers(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = check_call_allowed("reported_workers", CALL_READS);
	TimestampTz now = clock_now();
	int n;
	WorkerReport *reports = worker_reports_read(db, &n);

	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != NUM_WORKER_COLUMNS)
		elog(ERROR, "reported_workers() must return %d columns", NUM_WORKER_COLUMNS);
	for (int i = 0; i < n; i++)
		for (int q = 0; q < reports[i].nqueues; q++)
			emit_worker_row(rsinfo, &reports[i], reports[i].queues[q].id,
							reports[i].queues[q].slots);
	emit_executor_rows(rsinfo, now);
	return (Datum) 0;
}
