/*-------------------------------------------------------------------------
 *
 * cancel_members.c
 *		Cascades cancellation to batch members and child jobs (see jobs/cancel.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "base/clock.h"
#include "jobs/cancel.h"
#include "maintenance/task.h"

#define MAX_JOBS_PER_XACT 500
#define MIN_BACKOFF_USECS (20 * 1000) /* initial backoff when only locked jobs remain */
#define MAX_BACKOFF_USECS USECS_PER_SEC

static int64 backoff_usecs = 0; /* current backoff */

static bool
begin_job(int64 id)
{
	TimestampTz until;

	if (task_should_skip_item(id, &until))
		return false;
	task_set_current_item(id);
	return true;
}

static void
cancel_members_run(TaskContext *task)
{
	CancelProgress state = {.jobs_remaining = task_batch_size(MAX_JOBS_PER_XACT),
							.before_job_callback = begin_job};

	if (!task_begin_xact(task))
		return;
	cancel_deferred_members(&state);
	if (task_batch_size(MAX_JOBS_PER_XACT) > 1)
		task_set_current_item(0);
	task_commit_xact(task);
	task_set_current_item(0);
	backoff_usecs = state.made_progress || !state.skipped_locked
						? 0
						: Min(Max(backoff_usecs * 2, MIN_BACKOFF_USECS), MAX_BACKOFF_USECS);
	if (state.made_progress)
		task->next_run_at = DT_NOBEGIN;
	else if (state.skipped_locked)
		task->next_run_at = clock_now() + backoff_usecs;
}

const SchedulerTask cancel_members = {.name = "cancel members", .run = cancel_members_run};
