/*-------------------------------------------------------------------------
 *
 * rerun.c
 *		jobq.rerun(): enqueues a copy of a finished job.
 *
 * The original's history row is left unchanged, because other jobs may have read its result. The
 * copy goes through enqueue(), with all of its checks.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/snapmgr.h"

#include "admin/schedules.h"
#include "api/enqueue.h"
#include "api/enqueue_template.h"
#include "base/args.h"
#include "cache/handler_cache.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/job_command.h"
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_finished.h"

PG_FUNCTION_INFO_V1(jobq_rerun);

/* Maps enqueue() arguments to the history columns that supply their values. */
static const struct
{
	int argument;
	int column;
} history_arg_map[] = {
	{ARG_PAYLOAD, Anum_history_payload},
	{ARG_NAME, Anum_history_name},
	{ARG_GROUP_KEY, Anum_history_group_key},
	{ARG_UNIQUE_KEY, Anum_history_unique_key},
	{ARG_MAX_ATTEMPTS, Anum_history_given_attempts},
	{ARG_TIMEOUT, Anum_history_timeout},
	{ARG_GROUP_LEASE, Anum_history_group_lease},
	{ARG_HEADERS, Anum_history_headers},
	{ARG_COST, Anum_history_given_cost},
};

/* Return true if the job is live and the current user may read it. */
static bool
is_readable_live_job(Snapshot snapshot, int64 job_id)
{
	StoreTable *table = store_open_read(TABLE_JOB);
	TupleTableSlot *job = store_create_slot(table);
	bool live =
		store_job_fetch(table, snapshot, job_id, NULL, job) &&
		privileges_held_on_job(queue_by_id(DatumGetInt32(slot_value(job, Anum_job_queue_id))),
							   PRIVILEGES_TO_READ, slot_text(job, Anum_job_enqueued_by));

	ExecDropSingleTupleTableSlot(job);
	store_close(table);
	return live;
}

/*
 * Look up a job in the history, and return its queue. Raises 55000 if the job is live or dead, and
 * 42704 if it does not exist or is hidden from the current user.
 */
static QueueInfo *
find_finished_job(FinishedJobLookup *lookup, int64 job_id)
{
	Snapshot snapshot = store_get_snapshot();
	bool live = is_readable_live_job(snapshot, job_id);
	JobOutcome outcome = store_finished_find(lookup, snapshot, job_id);
	QueueInfo *queue = outcome != OUTCOME_NONE ? queue_by_id(lookup->queue_id) : NULL;

	store_release_snapshot(snapshot);
	if (live)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("job " INT64_FORMAT " has not finished", job_id),
						errhint("To start a waiting job immediately, call jobq.run_now().")));
	if (queue == NULL || !privileges_held_on_job(queue, PRIVILEGES_TO_READ, lookup->enqueued_by))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("job " INT64_FORMAT " does not exist", job_id),
				 errhint("Finished jobs are deleted after the queue's keep_completed period.")));
	if (outcome == OUTCOME_DEAD)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot rerun job " INT64_FORMAT " because it is dead", job_id),
						errhint("Call jobq.redrive() to retry it.")));
	return queue;
}

/* Raise 55000 if the finished job had dependencies or was a batch callback. */
static void
check_no_dependencies(TupleTableSlot *row)
{
	Datum id = slot_value(row, Anum_history_id);

	if (slot_bool(row, Anum_history_dependent))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot rerun job " INT64_FORMAT " because it depended on other "
						"jobs or a batch",
						DatumGetInt64(id)),
				 errdetail("The new job would not wait for those jobs or have access to their "
						   "results."),
				 errhint("Enqueue a new job using the \"after\" argument, or open a new "
						 "batch.")));
}

/* Return true if the jobq_origin header refers to this job itself, meaning it was redriven. */
static bool
origin_header_matches_job(Datum headers, int64 job_id)
{
	char *origin = psprintf("{\"jobq_origin\": {\"job_id\": " INT64_FORMAT "}}", job_id);

	return DatumGetBool(DirectFunctionCall2(
		jsonb_contains, headers, DirectFunctionCall1(jsonb_in, CStringGetDatum(origin))));
}

/* Enqueue a copy of an enqueue_sql() job, with the same command and role. */
static Datum
rerun_command(QueueInfo *queue, int64 job_id, FunctionCallInfo call)
{
	JobCommand command;

	privileges_require_command_role(queue, "add jobs");
	if (!store_command_find(job_id, &command) || handler_count(queue) == 0 ||
		handler_any_matches(queue, handler_is_unconfirmed))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot rerun job " INT64_FORMAT " because its role has changed", job_id),
				 errhint("Review its command in the jobq.commands view, and pass it to "
						 "jobq.enqueue_sql().")));
	command.nwarnings = 0;
	return Int64GetDatum(enqueue_command(queue, call, "rerun", &command));
}

/*
 * rerun(job_id, payload): enqueue a copy of a completed, cancelled or expired job, and return the
 * new ID. If payload is null, reuse the original payload.
 *
 * Errors: 55000 if the original payload is needed but was not retained, or if a scheduled command
 * would ignore the new one. See also find_finished_job(), check_no_dependencies() and enqueue().
 */
Datum
jobq_rerun(PG_FUNCTION_ARGS)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	NullableDatum *headers = &call->args[ARG_HEADERS];
	FinishedJobLookup lookup = {0};
	QueueInfo *queue;
	Datum new_id;

	(void) check_call_allowed("rerun", CALL_WRITES);
	queue = find_finished_job(&lookup, arg_int64(fcinfo, 0, "job_id"));
	check_no_dependencies(lookup.row);
	enqueue_init_fcinfo(call);
	for (int i = 0; i < lengthof(history_arg_map); i++)
	{
		NullableDatum *argument = &call->args[history_arg_map[i].argument];

		argument->value = slot_datum(lookup.row, history_arg_map[i].column, &argument->isnull);
	}
	call->args[ARG_QUEUE] = (NullableDatum) {.value = CStringGetTextDatum(queue->name)};
	call->args[ARG_ON_CONFLICT] = (NullableDatum) {.value = CStringGetTextDatum("error")};
	call->args[ARG_PRIORITY] = (NullableDatum) {
		.value = Int32GetDatum(DatumGetInt16(slot_value(lookup.row, Anum_history_priority)))};
	/*
	 * Drop a jobq_origin header added by a redrive, since the copy has never failed. Keep it if it
	 * describes another job, as it does for jobs in a dead-letter queue.
	 */
	if (!headers->isnull && origin_header_matches_job(headers->value, PG_GETARG_INT64(0)))
		headers->value =
			DirectFunctionCall2(jsonb_delete, headers->value, CStringGetTextDatum("jobq_origin"));
	if (!PG_ARGISNULL(1))
	{
		job_command_check_new_payload(queue, *headers);
		call->args[ARG_PAYLOAD] = fcinfo->args[1];
	}
	if (call->args[ARG_PAYLOAD].isnull)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot rerun job " INT64_FORMAT " because its payload was not "
							   "retained",
							   PG_GETARG_INT64(0)),
						errdetail("Payloads are discarded when the queue's keep_payload setting is "
								  "false."),
						errhint("Pass the payload as the second argument.")));
	if (queue->commands == COMMANDS_ONE_OFF)
		new_id = rerun_command(queue, PG_GETARG_INT64(0), call);
	else
		new_id = enqueue_one(call, "rerun", false, NULL);
	if (job_command_is_scheduled_run(queue, *headers))
		schedule_record_rerun(CStringGetTextDatum(queue->name + strlen(JOBQ_COMMAND_QUEUE_PREFIX)),
							  queue->id, DatumGetInt64(new_id));
	store_finished_close(&lookup);
	return new_id;
}

/* _can_rerun(job_id): return true if rerun() would accept the job, provided it has a payload. */
PG_FUNCTION_INFO_V1(jobq_can_rerun);
Datum
jobq_can_rerun(PG_FUNCTION_ARGS)
{
	FinishedJobLookup lookup = {0};
	JobOutcome outcome;
	QueueInfo *queue;
	bool accepted;

	(void) check_call_allowed("_can_rerun", CALL_READS);
	outcome = store_finished_find(&lookup, GetActiveSnapshot(), arg_int64(fcinfo, 0, "job_id"));
	queue =
		outcome == OUTCOME_NONE || outcome == OUTCOME_DEAD ? NULL : queue_by_id(lookup.queue_id);
	accepted = queue != NULL &&
			   privileges_held_on_job(queue, PRIVILEGES_TO_READ, lookup.enqueued_by) &&
			   (!queue->commands || privileges_held(queue, PRIVILEGE_ENQUEUE)) &&
			   !handler_is_unscheduled(queue) && !slot_bool(lookup.row, Anum_history_dependent);
	store_finished_close(&lookup);
	PG_RETURN_BOOL(accepted);
}
