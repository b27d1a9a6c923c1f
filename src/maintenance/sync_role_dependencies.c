/*-------------------------------------------------------------------------
 *
 * sync_role_dependencies.c
 *		Updates the role dependencies that sessions could not (admin/role_dependencies.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "admin/role_dependencies.h"
#include "base/clock.h"
#include "maintenance/task.h"

static void
run(TaskRun *task)
{
	SyncResult result;

	if (!task_begin(task))
		return;
	result = role_dependencies_sync();
	task_end(task);
	if (result != SYNC_DONE)
		task->next = clock_now() + (result == SYNC_LOCKED ? USECS_PER_SEC : 0);
}

const SchedulerTask sync_role_dependencies = {.name = "sync role dependencies", .run = run};
