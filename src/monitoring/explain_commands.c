/*-------------------------------------------------------------------------
 *
 * explain_commands.c
 *		Diagnose SQL commands that are waiting for a process, have failed, or raised a warning.
 *
 * A command's text, notices and errors are job contents, which only the queue's readers may see.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "cache/privileges.h"
#include "cache/spi.h"
#include "monitoring/explain_commands.h"
#include "monitoring/queue_stats.h"
#include "shmem/executor_slots.h"

/*
 * Report the limit, if any, that keeps another of the queue's commands from starting. A limit that
 * was full a moment ago counts, since the launcher takes that long to start the next command.
 */
void
explain_command_capacity(ReasonList *list, const QueueInfo *queue)
{
	CommandCapacity capacity = command_slot_capacity();
	TimestampTz cutoff = GetCurrentTimestamp() - NEXT_CLAIM_GRACE_USECS;
	const char *advice = command_slot_advice();

	if (queue->commands == COMMANDS_SCHEDULED &&
		executor_slot_count_for_queue(MyDatabaseId, queue->id) > 0)
		reason_add(list, "handler_concurrency",
				   "The command in queue \"%s\" is still running, and its runs never overlap.",
				   queue->name);
	else if (capacity.nrunning >= capacity.limit || capacity.full_at > cutoff)
		reason_add(list, "max_commands", "The server has reached its limit of %d SQL commands. %s",
				   capacity.limit, advice);
	else if (queue->commands == COMMANDS_ONE_OFF &&
			 (capacity.nrunning_one_offs >= capacity.one_off_limit ||
			  capacity.one_offs_full_at > cutoff))
		reason_add(list, "max_commands",
				   "Commands from enqueue_sql() are using their half of the server's limit of %d."
				   " %s",
				   capacity.limit, advice);
	else if (jobq_shared->worker_slots_full)
		reason_add(list, "max_commands",
				   "Cannot start a command because all background worker slots are in use."
				   " Raise max_worker_processes and restart the server.");
}

/*
 * Report the queues in the queue_ids array whose commands raised a WARNING without failing. For a
 * schedule, only its latest finished run counts. One-off commands count for a day.
 *
 * The caller must have called spi_begin(). Messages are allocated in "context".
 */
void
explain_command_warnings(ReasonList *list, Datum queue_ids, MemoryContext context)
{
	static SpiStatement query = {
		.sql = "SELECT queue, schedule, job_id, jobs FROM jobq_internal.command_warning"
			   " WHERE queue_id = ANY ($1)",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	uint64 n = spi_run(&query, &queue_ids, NULL);

	MemoryContextSwitchTo(context);
	for (uint64 row = 0; row < n; row++)
	{
		const char *queue = spi_text(row, 1);
		const char *schedule = spi_text(row, 2);
		int64 job_id = spi_int64(row, 3);
		Reason *problem;

		reason_add(list, "command_warning",
				   "Job " INT64_FORMAT " %s \"%s\" raised a warning, so it may have skipped some of"
				   " its work. See jobq.job_log(" INT64_FORMAT ").",
				   job_id, schedule ? "from schedule" : "in queue", schedule ? schedule : queue,
				   job_id);
		problem = &list->reasons[list->count - 1];
		problem->queue = queue;
		problem->key = schedule;
		problem->job_id = job_id;
		problem->njobs = spi_int64(row, 4);
	}
}

/*
 * If a problem quotes a command's error, replace that line with the server's message, provided that
 * the user can read the job. Must not be called inside an SPI scope.
 */
void
explain_command_error(Reason *problem)
{
	static SpiStatement query = {.sql = "SELECT jobq._error_summary(last_error) FROM jobq.job($1)"
										" WHERE last_error IS NOT NULL",
								 .expected = SPI_OK_SELECT,
								 .nargs = 1,
								 .argtypes = {INT8OID}};
	QueueInfo *queue = problem->description && problem->job_id != 0 && problem->queue
						   ? queue_find(cstring_to_text(problem->queue))
						   : NULL;
	Datum job_id = Int64GetDatum(problem->job_id);
	SpiScope scope;

	if (queue == NULL || !queue->commands || !privileges_held(queue, PRIVILEGES_TO_READ))
		return;
	spi_begin(&scope);
	if (spi_run(&query, &job_id, NULL) > 0)
	{
		MemoryContextSwitchTo(scope.caller_context);
		problem->message = pstrdup(problem->description);
		reason_append_error(problem, spi_text(0, 1));
	}
	spi_end(&scope);
}
