/*-------------------------------------------------------------------------
 *
 * sync_role_dependencies.c
 *		Applies role dependency updates deferred by sessions (see admin/role_dependencies.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "admin/role_dependencies.h"
#include "base/clock.h"
#include "maintenance/task.h"

static void
sync_role_dependencies_run(TaskContext *task)
{
	RoleSyncResult result;

	if (!task_begin_xact(task))
		return;
	result = role_dependencies_sync();
	task_commit_xact(task);
	if (result != ROLE_SYNC_DONE)
		task->next_run_at = clock_now() + (result == ROLE_SYNC_LOCKED ? USECS_PER_SEC : 0);
}

const SchedulerTask sync_role_dependencies = {.name = "sync role dependencies",
											  .run = sync_role_dependencies_run};
