/*-------------------------------------------------------------------------
 *
 * start_executors.c
 *		Starts executors, the processes that run handlers.
 *
 * The task writes into the slot of each queue how many executors may work for it. This is 0 if the
 * queue has no handler or is paused, or if handlers are stopped in the database. Then the task
 * starts as many executors as are missing. An executor chooses its queue itself, and ends when it
 * has had nothing to do for a while.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/background_worker.h"
#include "base/clock.h"
#include "base/guc.h"
#include "cache/spi.h"
#include "maintenance/task.h"
#include "shmem/executor_slots.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

/* Pauses after there was no free executor slot, or no free background worker slot of the server. */
#define NO_EXECUTOR_SLOT_PAUSE USECS_PER_SEC
#define NO_WORKER_SLOT_PAUSE (5 * USECS_PER_SEC)

/* An executor that this process has started. */
typedef struct Started
{
	int slot; /* its executor slot */
	BackgroundWorkerHandle *handle;
} Started;

static List *started = NIL;             /* of Started */
static TimestampTz retry_at = DT_NOEND; /* when to try again to start executors */

/* Returns when to start executors for jobs that are ready. */
static TimestampTz
due(TaskRun *task)
{
	bool wanted;

	if (jobq_max_executors == 0)
		return DT_NOEND;
	SpinLockAcquire(&task->db->mutex);
	wanted = task->db->executors_wanted;
	SpinLockRelease(&task->db->mutex);
	return wanted && TIMESTAMP_IS_NOEND(retry_at) ? DT_NOBEGIN : retry_at;
}

/* Forgets executors that have ended. Frees the executor slots of those that never began. */
static void
forget_ended(void)
{
	ListCell *lc;

	foreach (lc, started)
	{
		Started *s = lfirst(lc);
		pid_t pid;

		if (GetBackgroundWorkerPid(s->handle, &pid) != BGWH_STOPPED)
			continue;
		executor_slot_free(s->slot, 0);
		pfree(s->handle);
		pfree(s);
		started = foreach_delete_current (started, lc);
	}
	executor_slot_forget_lost(MyDatabaseId);
}

/* Writes into the slot of each queue how many executors may work for it. */
static void
read_handlers(TaskRun *task)
{
	static SpiStatement statement = {
		.sql =
			"SELECT q.id, least(sum(h.concurrency), 1024)::int"
			" FROM jobq.handler h JOIN jobq.queue q ON q.id = h.queue_id"
			" WHERE NOT q.paused AND NOT EXISTS (SELECT FROM jobq.handlers_stopped) GROUP BY q.id",
		.result = SPI_OK_SELECT};
	SpiScope scope;
	int32 *ids;
	int32 *limits;
	int n;

	spi_begin(&scope);
	n = (int) spi_run(&statement, NULL, NULL);
	ids = MemoryContextAlloc(task->cycle, Max(n, 1) * sizeof(int32));
	limits = MemoryContextAlloc(task->cycle, Max(n, 1) * sizeof(int32));
	for (int i = 0; i < n; i++)
	{
		bool isnull;

		ids[i] = DatumGetInt32(spi_value(i, 1, &isnull));
		limits[i] = DatumGetInt32(spi_value(i, 2, &isnull));
	}
	spi_end(&scope);

	/* This creates slots for queues that have none yet. */
	for (int i = 0; i < n; i++)
		(void) queue_by_id(ids[i]);
	for (int q = 0; q < jobq_max_queues; q++)
	{
		QueueSlot *slot = &jobq_queues[q];
		uint32 limit = 0;

		if (!task_slot_is_ours(task, slot))
			continue;
		for (int i = 0; i < n; i++)
			if (ids[i] == slot->queue_id)
				limit = limits[i];
		pg_atomic_write_u32(&slot->handlers, limit);
	}
}

/* Returns how many more executors could work now. */
static int
needed(TaskRun *task)
{
	int64 need = 0;

	for (int q = 0; q < jobq_max_queues; q++)
	{
		QueueSlot *slot = &jobq_queues[q];
		int64 ready;

		if (pg_atomic_read_u32(&slot->handlers) == 0 || !task_slot_is_ours(task, slot))
			continue;
		SpinLockAcquire(&slot->mutex);
		ready = slot->exact ? slot->counts[COUNT_READY] : Max(slot->counts[COUNT_READY], 1);
		SpinLockRelease(&slot->mutex);
		if (ready <= 0)
			continue;
		need += Min(executor_slot_capacity(slot), ready);
	}
	return (int) Min(need, jobq_max_executors);
}

/*
 * Notes whether the server had a free background worker slot. Logs a warning when it has none, and
 * a message when it has one again.
 */
static void
note_worker_slots(DbSlot *db, bool full)
{
	static bool was_full = false;

	db->worker_slots_full = full;
	if (full == was_full)
		return;
	was_full = full;
	if (full)
		ereport(WARNING, (errmsg("jobq has no free background worker slot to run a handler"),
						  errdetail("The jobs wait. The scheduler tries again every few seconds."),
						  errhint("Raise max_worker_processes.")));
	else
		ereport(LOG, (errmsg("jobq has background worker slots for handlers again")));
}

/*
 * Starts an executor. Returns false if there is no free executor slot, or no free background worker
 * slot.
 */
static bool
start_one(DbSlot *db)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	Started *s = palloc(sizeof(Started));
	bool full;

	s->slot = executor_slot_reserve(MyDatabaseId);
	full = s->slot < 0;
	if (!full && !background_worker_start("executor", MyDatabaseId, s->slot, &s->handle))
	{
		executor_slot_free(s->slot, 0);
		note_worker_slots(db, true);
		full = true;
	}
	else if (!full)
	{
		started = lappend(started, s);
		note_worker_slots(db, false);
	}
	if (full)
		pfree(s);
	MemoryContextSwitchTo(old);
	return !full;
}

/* Starts the executors that are missing. If it cannot start all of them, sets retry_at. */
static void
start_needed(TaskRun *task)
{
	TimestampTz now = clock_now();
	ExecutorSlotCount count = executor_slot_count(MyDatabaseId);
	int need;
	TimestampTz pause;

	/* Clear the flag before counting: a commit that finds no free executor later sets it again. */
	SpinLockAcquire(&task->db->mutex);
	task->db->executors_wanted = false;
	pause = task->db->stopping > 0 ? DT_NOEND : task->db->executor_pause;
	SpinLockRelease(&task->db->mutex);
	retry_at = DT_NOEND;
	need = needed(task) - count.without_queue;
	task->db->worker_slots_full &= need > 0; /* not known if no executor has to start */
	if (need <= 0 || TIMESTAMP_IS_NOEND(pause))
		return;
	/* A longer pause means that the clock was set back, so it does not count. */
	if (pause > now && pause - now <= 60 * USECS_PER_SEC)
		retry_at = pause;
	else
		while (need-- > 0)
			if (!start_one(task->db))
			{
				retry_at = now + (task->db->worker_slots_full ? NO_WORKER_SLOT_PAUSE
															  : NO_EXECUTOR_SLOT_PAUSE);
				break;
			}
}

/* Starts executors. If handlers have changed, reads them first. */
static void
run(TaskRun *task)
{
	if (jobq_max_executors == 0)
		return;
	/* This task is requested when handlers change. */
	if (!TIMESTAMP_IS_NOEND(task->announced))
	{
		if (!task_begin(task))
			return;
		read_handlers(task);
		task_end(task);
		for (int q = 0; q < jobq_max_queues; q++)
			if (task_slot_is_ours(task, &jobq_queues[q]) && jobq_queues[q].counts[COUNT_READY] > 0)
				executor_slot_wake(task->db, &jobq_queues[q], PG_INT32_MAX);
	}
	forget_ended();
	start_needed(task);
}

const SchedulerTask start_executors = {.name = "start executors", .run = run, .due = due};
