/*-------------------------------------------------------------------------
 *
 * drop_command_queues.c
 *		Drops the queues of unscheduled commands, and of roles that are gone.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/guc.h"

#include "base/clock.h"
#include "base/subtransaction.h"
#include "commands/command_queue.h"
#include "maintenance/task.h"

/* How often to check a queue that is still running a command, or is locked. */
#define RETRY_DELAY_USECS (5 * USECS_PER_SEC)

static bool
drop_queue(void *name)
{
	return command_queue_drop_if_unused(name);
}

/* Drop one queue per transaction, because each needs locks. */
static void
drop_command_queues_run(TaskContext *task)
{
	ListCell *lc;

	if (!task_begin_xact(task))
		return;
	/* This is never urgent, so don't hold up the other tasks behind someone's migration. */
	(void) set_config_option("lock_timeout", "20ms", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL,
							 true, 0, false);
	foreach (lc, command_queue_list_unused(clock_now(), &task->next_run_at))
	{
		ErrorData *error;

		if (subtransaction_run(drop_queue, lfirst(lc), &error))
		{
			task->next_run_at = DT_NOBEGIN;
			break;
		}
		if (error && error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE)
			ReThrowError(error);
		task->next_run_at = clock_now() + RETRY_DELAY_USECS;
		if (error)
			break;
	}
	task_commit_xact(task);
}

const SchedulerTask drop_command_queues = {.name = "drop command queues",
										   .run = drop_command_queues_run};
