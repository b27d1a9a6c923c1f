/*-------------------------------------------------------------------------
 *
 * drain_workers.c
 *		Gradually migrates group leases away from workers after a drain_worker() call.
 *
 * At most "step" of a worker's leases are marked for migration at a time, and the worker releases a
 * marked lease after its current job. This task marks more leases once per "pause" interval, until
 * the worker has no group leases left.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "admin/workers.h"
#include "base/clock.h"
#include "base/minmax.h"
#include "cache/spi.h"
#include "maintenance/task.h"

/* A row of jobq_internal.draining_worker. */
typedef struct DrainingWorker
{
	text *worker;
	int step;
	TimestampTz requested;
} DrainingWorker;

/*
 * Mark the next batch of leases for each draining worker. A fully drained worker needs nothing more
 * from us, but keeps its row so that it receives no new jobs.
 */
static void
drain_workers_run(TaskContext *task)
{
	static SpiStatement find = {.sql = "SELECT worker, step, pause, requested FROM"
									   " jobq_internal.draining_worker WHERE pause IS NOT NULL"
									   " ORDER BY worker",
								.expected = SPI_OK_SELECT};
	SpiScope scope;
	bool isnull;
	int n;
	DrainingWorker *requests;

	if (!task_begin_xact(task))
		return;
	spi_begin(&scope);
	n = (int) spi_run(&find, NULL, NULL);
	requests = palloc(Max(n, 1) * sizeof(DrainingWorker));
	for (int i = 0; i < n; i++)
	{
		int64 pause = interval_to_usecs(DatumGetIntervalP(spi_value(i, 3, &isnull)), "pause",
										PG_INT64_MIN, PG_INT64_MAX);

		requests[i].worker = DatumGetTextPCopy(spi_value(i, 1, &isnull));
		requests[i].step = DatumGetInt32(spi_value(i, 2, &isnull));
		requests[i].requested = DatumGetTimestampTz(spi_value(i, 4, &isnull));
		task->next_run_at = min_int64(task->next_run_at, timestamp_add(clock_now(), pause));
	}
	for (int i = 0; i < n; i++)
		(void) worker_drain_step(requests[i].worker, requests[i].step, requests[i].requested);
	spi_end(&scope);
	task_commit_xact(task);
}

const SchedulerTask drain_workers = {.name = "drain workers", .run = drain_workers_run};
