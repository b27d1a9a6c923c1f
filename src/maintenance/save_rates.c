/*-------------------------------------------------------------------------
 *
 * save_rates.c
 *		Compacts the rows that persist each queue's rate limit usage.
 *
 * Claims insert rows into jobq_internal.queue_rate, with times a little later than the true ones
 * (jobs/claims/rate.c). This task keeps one row for each rate. When the scheduler is terminated,
 * the row gets the true time, so that only a crash costs a queue the margin.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/guc.h"

#include "base/counters.h"
#include "base/guc.h"
#include "jobs/claims/rate.h"
#include "maintenance/task.h"

/* Returns true if the rows of a rate must be replaced. With is_last, no job starts any more. */
static bool
needs_saving(TaskRun *task, QueueSlot *slot, RateKind kind, bool is_last)
{
	const RateUse *use = &slot->rates[kind];

	return (use->has_new_rows || (is_last && use->saved.until != 0)) &&
		   task_slot_is_ours(task, slot);
}

static void
save(TaskRun *task, bool is_last)
{
	if (!task_begin(task))
		return;
	for (int i = 0; i < jobq_max_queues * NUM_RATES; i++)
	{
		QueueSlot *slot = &jobq_queues[i / NUM_RATES];
		RateKind kind = i % NUM_RATES;
		QueueInfo *queue;

		if (!needs_saving(task, slot, kind, is_last))
			continue;
		LWLockAcquire(&jobq_shared->limit_lock, LW_EXCLUSIVE);
		slot->rates[kind].has_new_rows = false;
		LWLockRelease(&jobq_shared->limit_lock);
		queue = queue_by_id(slot->queue_id);
		if (queue && queue->rates[kind].gap > 0 && queue->slot == slot)
			rate_replace_rows(queue, kind, is_last);
	}
	(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
	task_end(task);
	task->next = DT_NOEND;
}

static void
run(TaskRun *task)
{
	save(task, false);
}

/* Saves the true rates before the scheduler ends because the server stops. */
void
save_last_rates(TaskRun *task)
{
	for (int i = 0; i < jobq_max_queues * NUM_RATES; i++)
	{
		if (needs_saving(task, &jobq_queues[i / NUM_RATES], i % NUM_RATES, true))
		{
			task_prepare(task, TASK_SAVE_RATES, save_rates.name, false);
			save(task, true);
			return;
		}
	}
}

const SchedulerTask save_rates = {.name = "save rates", .run = run};
