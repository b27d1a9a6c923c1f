/*-------------------------------------------------------------------------
 *
 * reported_workers.c
 *		jobq_internal.reported_workers(): the workers that are known without their leases, for the
 *		view workers. These are the workers that call report_worker(), and the executors.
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

#define REPORTED_COLUMNS 9

/* Adds the row for a worker and one of its queues, if the current user may read that queue. */
static void
put_row(ReturnSetInfo *rsinfo, const WorkerReport *report, int32 queue_id, int32 slots)
{
	QueueInfo *queue = queue_by_id(queue_id);

	CHECK_FOR_INTERRUPTS();
	if (queue && privileges_has(queue, PRIVILEGES_WATCH))
	{
		Interval silent_after = {.time = report->silent_after};
		Datum values[REPORTED_COLUMNS] = {Int32GetDatum(queue_id),
										  CStringGetTextDatum(report->name),
										  Int32GetDatum(slots),
										  Int32GetDatum(report->slots),
										  CStringGetTextDatum(report->library),
										  CStringGetTextDatum(report->version),
										  TimestampTzGetDatum(report->started),
										  TimestampTzGetDatum(report->heartbeat),
										  IntervalPGetDatum(&silent_after)};
		bool nulls[REPORTED_COLUMNS] = {[2] = slots == 0,
										[3] = report->slots == 0,
										[4] = report->library[0] == '\0',
										[5] = report->version[0] == '\0',
										[6] = TIMESTAMP_IS_NOBEGIN(report->started),
										[8] = report->silent_after == 0};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
}

/* Adds the executors of this database. Each has one slot for all queues whose handlers may run. */
static void
put_executors(ReturnSetInfo *rsinfo, TimestampTz now)
{
	WorkerReport report = {
		.library = "executor", .slots = 1, .started = DT_NOBEGIN, .heartbeat = now};

	for (int i = 0; i < jobq_max_executors; i++)
	{
		int pid = executor_slot_pid(i);

		snprintf(report.name, sizeof(report.name), EXECUTOR_NAME, pid);
		for (int q = 0; q < jobq_max_queues && pid != 0; q++)
			if (jobq_queues[q].db_oid == MyDatabaseId &&
				pg_atomic_read_u32(&jobq_queues[q].handlers) > 0)
				put_row(rsinfo, &report, jobq_queues[q].queue_id, 1);
	}
}

/* reported_workers(): returns a row for each worker and each queue that the user may read. */
Datum
jobq_reported_workers(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = call_check("reported_workers", CALL_READS);
	TimestampTz now = clock_now();
	int n;
	WorkerReport *reports = worker_reports_read(db, &n);

	result_begin(fcinfo);
	if (rsinfo->setDesc->natts != REPORTED_COLUMNS)
		elog(ERROR, "reported_workers() must return %d columns", REPORTED_COLUMNS);
	for (int i = 0; i < n; i++)
		for (int q = 0; q < reports[i].nqueues; q++)
			put_row(rsinfo, &reports[i], reports[i].queues[q].id, reports[i].queues[q].slots);
	put_executors(rsinfo, now);
	return (Datum) 0;
}
