/*-------------------------------------------------------------------------
 *
 * scheduler_request.c
 *		Notes when the tasks of the scheduler have something to do, and announces this after the
 *		commit.
 *
 * Before the commit, the scheduler could not see the rows. If a subtransaction is rolled back, its
 * times stay noted, because it does no harm if a task runs too early. After COMMIT PREPARED, the
 * scheduler finds out by itself (maintenance/recount_jobs.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "port/pg_bitutils.h"
#include "utils/timestamp.h"

#include "transaction/scheduler_request.h"

static uint32 requested_tasks = 0; /* a bit for each task that has a time here */
static TimestampTz requested_times[NUM_TASKS];

/*
 * Notes that a task has something to do at a time; DT_NOBEGIN means "at once". Call this between
 * xact_call_begin() and xact_call_end(), or before the commit.
 */
void
scheduler_request_task(TaskId task, TimestampTz when)
{
	requested_times[task] =
		scheduler_request_exists(task) ? Min(requested_times[task], when) : when;
	requested_tasks |= 1u << task;
}

/* Returns true if the transaction has something to announce for a task. */
bool
scheduler_request_exists(TaskId task)
{
	return (requested_tasks & (1u << task)) != 0;
}

/*
 * Writes the times to shared memory after the commit. The caller holds db->mutex. If the result is
 * true, the caller must then call shmem_wake_scheduler().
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

/* Forgets the times after an abort or PREPARE TRANSACTION. */
void
scheduler_request_reset(void)
{
	requested_tasks = 0;
}
