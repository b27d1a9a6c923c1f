/*-------------------------------------------------------------------------
 *
 * job_command.c
 *		Saves a job's SQL command for as long as the job exists.
 *
 * The text is never part of a payload or header, which other roles could supply or change. A
 * one-off job gets its command when it is enqueued, and a schedule's job each time it starts.
 * Deleting the job erases the command. If the job leaves the history instead, the scheduler notices
 * later.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/clock.h"
#include "jobs/job_command.h"
#include "transaction/scheduler_request.h"

/* Like store_command_save(), but also schedule the cleanup. Requires xact_call_begin(). */
void
job_command_save(const QueueInfo *queue, int64 job_id, const JobCommand *command)
{
	TimestampTz check_at = timestamp_add(clock_now() + USECS_PER_HOUR, queue->keep_completed);

	store_command_save(job_id, queue->id, command, check_at);
	scheduler_request_task(TASK_DELETE_UNUSED_COMMANDS, check_at);
}
