/*-------------------------------------------------------------------------
 *
 * cancel_members.c
 *		Cancels the members and children of cancelled jobs (jobs/cancel.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "base/clock.h"
#include "jobs/cancel.h"
#include "maintenance/task.h"

#define CANCEL_JOBS 500        /* jobs in one transaction */
#define BUSY_FIRST (20 * 1000) /* first pause if only locked jobs are left */
#define BUSY_LONGEST USECS_PER_SEC

static int64 backoff = 0; /* the last such pause */

static bool
begin_job(int64 id)
{
	TimestampTz until;

	if (task_is_skipped(id, &until))
		return false;
	task_working_on(id);
	return true;
}

static void
run(TaskRun *task)
{
	CancelWork work = {.capacity = task_batch(CANCEL_JOBS), .begin_job = begin_job};

	if (!task_begin(task))
		return;
	cancel_some_members(&work);
	if (task_batch(CANCEL_JOBS) > 1)
		task_working_on(0);
	task_end(task);
	task_working_on(0);
	backoff = work.advanced || !work.locked ? 0 : Min(Max(backoff * 2, BUSY_FIRST), BUSY_LONGEST);
	if (work.advanced)
		task->next = DT_NOBEGIN;
	else if (work.locked)
		task->next = clock_now() + backoff;
}

const SchedulerTask cancel_members = {.name = "cancel members", .run = run};
