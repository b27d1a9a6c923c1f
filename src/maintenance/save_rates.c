/*-------------------------------------------------------------------------
 *
 * save_rates.c
 *		Compacts the rows that persist each queue's rate limit usage.
 *
 * Claims insert rows into jobq_internal.queue_rate that overstate the usage by a small margin (see
 * jobs/claims/rate.c). This task collapses them to one row per rate limit. On SIGTERM, the
 * scheduler stores the exact usage, so a queue loses the margin only after a crash.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/guc.h"

#include "base/counters.h"
#include "base/guc.h"
#include "jobs/claims/rate.h"
#include "maintenance/task.h"

/* Do this rate limit's rows need rewriting? at_shutdown means that no more jobs will start. */
static bool
rate_needs_saving(TaskContext *task, QueueSlot *slot, RateKind kind, bool at_shutdown)
{
	const RateUsage *usage = &slot->rates[kind];

	return (usage->has_new_rows || (at_shutdown && usage->persisted.used_until != 0)) &&
		   task_owns_queue_slot(task, slot);
}

static void
save_changed_rates(TaskContext *task, bool at_shutdown)
{
	if (!task_begin_xact(task))
		return;
	for (int i = 0; i < jobq_max_queues * NUM_RATES; i++)
	{
		QueueSlot *slot = &jobq_queues[i / NUM_RATES];
		RateKind kind = i % NUM_RATES;
		QueueInfo *queue;

		if (!rate_needs_saving(task, slot, kind, at_shutdown))
			continue;
		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		slot->rates[kind].has_new_rows = false;
		LWLockRelease(&jobq_shared->limit_lock);
		queue = queue_by_id(slot->queue_id);
		if (queue && queue->rates[kind].usecs_per_unit > 0 && queue->slot == slot)
			rate_compact_rows(queue, kind, at_shutdown);
	}
	(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
	task_commit_xact(task);
	task->next_run_at = DT_NOEND;
}

static void
save_rates_run(TaskContext *task)
{
	save_changed_rates(task, false);
}

/* Persist the exact rate limit usage before the scheduler shuts down. */
void
save_rates_at_shutdown(TaskContext *task)
{
	for (int i = 0; i < jobq_max_queues * NUM_RATES; i++)
	{
		if (rate_needs_saving(task, &jobq_queues[i / NUM_RATES], i % NUM_RATES, true))
		{
			task_prepare(task, TASK_SAVE_RATES, save_rates.name, false);
			save_changed_rates(task, true);
			return;
		}
	}
}

const SchedulerTask save_rates = {.name = "save rates", .run = save_rates_run};
