/*-------------------------------------------------------------------------
 *
 * scheduler_request.c
 *		Collects requests to run scheduler tasks, and posts them after commit.
 *
 * The requests are deferred because the scheduler can't see our rows until we commit. They survive
 * a subtransaction abort, since running a task too early is harmless. The scheduler discovers the
 * effects of COMMIT PREPARED on its own (see maintenance/recount_jobs.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "port/pg_bitutils.h"
#include "utils/timestamp.h"

#include "transaction/scheduler_request.h"

static uint32 requested_tasks = 0; /* bitmask of valid entries in requested_times */
static TimestampTz requested_times[NUM_TASKS];

/*
 * Request that a task run at the given time, or right after commit if when is DT_NOBEGIN. Call this
 * between xact_call_begin() and xact_call_end(), or during pre-commit.
 */
void
scheduler_request_task(TaskId task, TimestampTz when)
{
	requested_times[task] =
		scheduler_request_exists(task) ? Min(requested_times[task], when) : when;
	requested_tasks |= 1u << task;
}

/* Has this transaction requested the task? */
bool
scheduler_request_exists(TaskId task)
{
	return (requested_tasks & (1u << task)) != 0;
}

/*
 * Post our requests to shared memory after commit. The caller must hold db->mutex and, if we return
 * true, call shmem_wake_scheduler() after releasing it.
 */
bool
scheduler_request_at_commit(DbSlot *db)
{
	bool wake = false;

	for (; requested_tasks != 0; requested_tasks &= requested_tasks - 1)
	{
		int task = pg_rightmost_one_pos32(requested_tasks);

		wake |= shmem_request_task_locked(db, task, requested_times[task]);
	}
	return wake;
}

/* Discard our requests after abort or PREPARE TRANSACTION. */
void
scheduler_request_reset(void)
{
	requested_tasks = 0;
}
