/*-------------------------------------------------------------------------
 *
 * job_command.c
 *		Saves a job's SQL command for as long as the job exists, and relates it to its schedule.
 *
 * The text is never part of a payload or header, which other roles could supply or change. A
 * one-off job gets its command when it is enqueued, and a schedule's job each time it starts.
 * Deleting the job erases the command. If the job leaves the history instead, the scheduler notices
 * later.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "base/clock.h"
#include "cache/handler_cache.h"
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

/*
 * Is a job with these headers a run of a scheduled command? Such a job uses its schedule's current
 * payload, unlike one from enqueue().
 */
bool
job_command_is_scheduled_run(const QueueInfo *queue, NullableDatum headers)
{
	return queue->commands == COMMANDS_SCHEDULED && !headers.isnull &&
		   DatumGetBool(
			   DirectFunctionCall2(jsonb_exists, headers.value, CStringGetTextDatum("schedule")));
}

/* Raise 55000 if a job with these headers would ignore a new payload. */
void
job_command_check_new_payload(const QueueInfo *queue, NullableDatum headers)
{
	if (job_command_is_scheduled_run(queue, headers))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot change the payload of a scheduled command's run"),
				 errdetail("Each attempt uses the schedule's current command and payload."),
				 errhint("Change the payload with jobq.schedule_sql(), or start a run that has its "
						 "own with jobq.enqueue(%s, payload).",
						 quote_literal_cstr(queue->name))));
}

/* Was the job's command unscheduled or given to another role? If so, the job can never run. */
bool
job_command_is_obsolete(QueueInfo *queue, int64 job_id)
{
	return queue->commands == COMMANDS_SCHEDULED &&
		   (handler_count(queue) == 0 || job_id < handler_get_nth(queue, 0)->first_job);
}
