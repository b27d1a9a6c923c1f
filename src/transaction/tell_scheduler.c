/*-------------------------------------------------------------------------
 *
 * tell_scheduler.c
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

#include "transaction/tell_scheduler.h"

static uint32 pending_tasks = 0; /* a bit for each task that has a time here */
static TimestampTz times[NUM_TASKS];

/*
 * Notes that a task has something to do at a time; DT_NOBEGIN means "at once". Call this between
 * xact_call_begin() and xact_call_end(), or before the commit.
 */
void
tell_scheduler(TaskId task, TimestampTz when)
{
	times[task] = tell_scheduler_has(task) ? Min(times[task], when) : when;
	pending_tasks |= 1u << task;
}

/* Returns true if the transaction has something to announce for a task. */
bool
tell_scheduler_has(TaskId task)
{
	return (pending_tasks & (1u << task)) != 0;
}

/*
 * Writes the times to shared memory after the commit. The caller holds db->mutex. If the result is
 * true, the caller must then call shmem_wake_scheduler().
 */
bool
tell_scheduler_committed(DbSlot *db)
{
	bool wake = false;

	for (; pending_tasks != 0; pending_tasks &= pending_tasks - 1)
	{
		int task = pg_rightmost_one_pos32(pending_tasks);

		wake |= shmem_note_task(db, task, times[task]);
	}
	return wake;
}

/* Forgets the times after an abort or PREPARE TRANSACTION. */
void
tell_scheduler_forget(void)
{
	pending_tasks = 0;
}
