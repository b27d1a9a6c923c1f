/*-------------------------------------------------------------------------
 *
 * tell_scheduler.c
 *		Notes when the tasks of the scheduler have something to do, and tells it after the commit.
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

static uint32 told = 0; /* a bit for each task that has a time here */
static TimestampTz times[NUM_TASKS];

/*
 * Notes that a task has something to do at a time; DT_NOBEGIN means "at once". The caller is a
 * verb: between xact_call_begin() and xact_call_end(), or before the commit.
 */
void
tell_scheduler(TaskId task, TimestampTz when)
{
	times[task] = tell_scheduler_has(task) ? Min(times[task], when) : when;
	told |= 1u << task;
}

/* Returns true if the transaction has something to tell about a task. */
bool
tell_scheduler_has(TaskId task)
{
	return (told & (1u << task)) != 0;
}

/*
 * Writes the times to shared memory after the commit. The caller holds db->mutex. If the result is
 * true, the caller must then call shmem_wake_scheduler().
 */
bool
tell_scheduler_committed(DbSlot *db)
{
	bool wake = false;

	for (; told != 0; told &= told - 1)
	{
		int task = pg_rightmost_one_pos32(told);

		wake |= shmem_note_task(db, task, times[task]);
	}
	return wake;
}

/* Forgets the times after an abort or PREPARE TRANSACTION. */
void
tell_scheduler_forget(void)
{
	told = 0;
}
