/*-------------------------------------------------------------------------
 *
 * read_handlers.c
 *		Publishes handler changes to the launcher and executors.
 *
 * This task stores each queue's executor limit in its shared memory slot. The limit is 0 if the
 * queue is paused, has no handlers or has an unconfirmed handler, or if handlers are stopped for
 * the whole database. The launcher then starts executors as needed (see
 * background/launch_executors.c). A command queue has its own limit, which works the same way.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/memutils.h"

#include "base/counters.h"
#include "base/guc.h"
#include "cache/spi.h"
#include "maintenance/task.h"
#include "shmem/executor_slots.h"

/* Compute each queue's executor limit, and store it in the queue's slot. */
static void
publish_executor_limits(TaskContext *task)
{
	static SpiStatement statement = {
		.sql = "SELECT q.id, CASE WHEN q.paused OR NOT bool_and(h.confirmed)"
			   " OR EXISTS (SELECT FROM jobq_internal.handlers_stopped) THEN 0"
			   " ELSE least(sum(h.concurrency), 1024,"
			   " CASE WHEN q.commands IS NOT NULL THEN q.concurrency END) END::int"
			   " FROM jobq_internal.handler h JOIN jobq_internal.queue q ON q.id = h.queue_id"
			   " GROUP BY q.id",
		.expected = SPI_OK_SELECT};
	SpiScope scope;
	int32 *ids;
	int32 *limits;
	int n;

	spi_begin(&scope);
	n = (int) spi_run(&statement, NULL, NULL);
	ids = MemoryContextAlloc(task->run_context, Max(n, 1) * sizeof(int32));
	limits = MemoryContextAlloc(task->run_context, Max(n, 1) * sizeof(int32));
	for (int i = 0; i < n; i++)
	{
		bool isnull;

		ids[i] = DatumGetInt32(spi_value(i, 1, &isnull));
		limits[i] = DatumGetInt32(spi_value(i, 2, &isnull));
	}
	spi_end(&scope);

	/* Looking up a queue allocates its slot if it has none yet, and publishes a command's role. */
	for (int i = 0; i < n; i++)
		(void) queue_by_id(ids[i]);
	for (int q = 0; q < jobq_max_queues; q++)
	{
		QueueSlot *slot = &jobq_queues[q];
		uint32 limit = 0;

		if (!task_owns_queue_slot(task, slot))
			continue;
		for (int i = 0; i < n; i++)
			if (ids[i] == slot->queue_id)
				limit = limits[i];
		pg_atomic_write_u32(slot->commands.kind ? &slot->max_commands : &slot->max_executors,
							limit);
	}
}

static void
read_handlers_run(TaskContext *task)
{
	if (!task_begin_xact(task))
		return;
	publish_executor_limits(task);
	task_commit_xact(task);
	for (int q = 0; q < jobq_max_queues; q++)
		if (task_owns_queue_slot(task, &jobq_queues[q]) && jobq_queues[q].counts[COUNT_READY] > 0)
			executor_slot_wake(task->db, &jobq_queues[q], PG_INT32_MAX);
	shmem_wake_launcher();
}

const SchedulerTask read_handlers = {.name = "read handlers", .run = read_handlers_run};
