/*-------------------------------------------------------------------------
 *
 * enqueue.c
 *		jobq.enqueue() and jobq.open_batch().
 *
 * Enqueueing inserts a job row and a ticket. It blocks only if the job has a unique key and a
 * concurrent transaction is enqueueing or finishing a job with the same key. A grouped job has no
 * ticket of its own; it is added to its group's backlog just before commit (see group_backlog.c).
 *
 * An invalid payload, such as one that is too large, raises an error.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "utils/jsonb.h"

#include "api/enqueue.h"
#include "api/enqueue_unique.h"
#include "base/args.h"
#include "base/limits.h"
#include "cache/queue_cache.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_enqueue);
PG_FUNCTION_INFO_V1(jobq_open_batch);

/* Insert a job that has no unique key, and set input->id. */
static void
insert_unkeyed_job(const JobTemplate *tmpl, JobInput *input)
{
	StoreTable *job = store_open(TABLE_JOB);
	TupleTableSlot *row = store_insert_slot(job, 0);

	input->id = id_allocate_for_jobs(tmpl->db, 1);
	enqueue_fill_job_slot(row, tmpl, input);
	store_insert(job, &row, 1);
	enqueue_write_ticket_and_deps(tmpl, input, row);
	store_close(job);
}

/* Set up a call to enqueue_one() from C, with all NUM_ENQUEUE_ARGS arguments initially null. */
void
enqueue_init_fcinfo(FunctionCallInfo call)
{
	InitFunctionCallInfoData(*call, NULL, NUM_ENQUEUE_ARGS, InvalidOid, NULL, NULL);
	for (int i = 0; i < NUM_ENQUEUE_ARGS; i++)
		call->args[i] = (NullableDatum) {.isnull = true};
}

/* Check a payload or headers, which may be NULL. Returns false if that has declined the job. */
static bool
check_json(const JobTemplate *tmpl, const Jsonb *json, const char *argname)
{
	if (json == NULL ||
		json_check_limits(json, tmpl->queue->max_payload_bytes) == JSON_WITHIN_LIMITS)
		return true;
	if (!enqueue_decline(tmpl))
		queue_check_json(tmpl->queue, json, argname);
	return false;
}

/* Enqueue the job that fcinfo describes, once enqueue_parse_args() has filled in the template. */
static Datum
enqueue_parsed(FunctionCallInfo fcinfo, const JobTemplate *tmpl)
{
	JobInput input = {0};

	input.group_key = arg_text(fcinfo, ARG_GROUP_KEY, "group_key", JOBQ_MAX_NAME);
	input.unique_key = arg_text(fcinfo, ARG_UNIQUE_KEY, "unique_key", JOBQ_MAX_NAME);
	input.cost = fcinfo->args[ARG_COST];
	if (!input.cost.isnull)
		(void) arg_int32_range(fcinfo, ARG_COST, "cost", 1, 0, PG_INT32_MAX);
	arg_not_null(fcinfo, ARG_PAYLOAD, "payload");
	input.payload = PG_GETARG_JSONB_P(ARG_PAYLOAD);
	input.headers = arg_json_object(fcinfo, ARG_HEADERS, "headers");
	if (enqueue_precheck_size(tmpl->queue, &input) ||
		(check_json(tmpl, input.payload, "payload") && check_json(tmpl, input.headers, "headers")))
	{
		if (input.unique_key == NULL)
			insert_unkeyed_job(tmpl, &input);
		else if (enqueue_unique(tmpl, &input) == ENQUEUE_DUPLICATE)
			fcinfo->isnull = tmpl->on_conflict == CONFLICT_SKIP;
	}
	id_clear_inflight();
	xact_call_end(false);
	PG_RETURN_INT64(input.id);
}

/*
 * Common code for enqueue() and open_batch(). "parent" describes the parent of a spawned job, and
 * is otherwise NULL.
 */
Datum
enqueue_one(FunctionCallInfo fcinfo, const char *function_name, bool opens_batch,
			const DependencySpec *parent)
{
	JobTemplate tmpl;

	enqueue_parse_args(fcinfo, function_name, opens_batch, &tmpl);
	if (parent)
		tmpl.deps = *parent;
	return enqueue_parsed(fcinfo, &tmpl);
}

/*
 * Like enqueue(). But if "declined" is not NULL, and the payload or headers exceed the queue's
 * limits or the unique key is taken, set *declined instead of raising an error. The result is then
 * meaningless.
 */
Datum
enqueue_or_decline(FunctionCallInfo fcinfo, bool *declined)
{
	JobTemplate tmpl;

	enqueue_parse_args(fcinfo, "enqueue", false, &tmpl);
	tmpl.declined = declined;
	return enqueue_parsed(fcinfo, &tmpl);
}

/*
 * Like enqueue_one(), but for a job that runs a one-off SQL command. The call must name this queue.
 * If another job has the unique key, that job keeps its own command.
 */
int64
enqueue_command(QueueInfo *queue, FunctionCallInfo call, const char *function_name,
				const JobCommand *command)
{
	JobCommand existing;
	int64 job_id;

	call->context = &enqueue_with_command;
	job_id = DatumGetInt64(enqueue_one(call, function_name, false, NULL));
	if (!call->args[ARG_UNIQUE_KEY].isnull && store_command_find(job_id, &existing))
		return job_id;
	xact_call_begin(installation_db_slot());
	job_command_save(queue, job_id, command);
	xact_call_end(false);
	return job_id;
}

/*
 * jobq.enqueue(): enqueue a job and return its ID. If another job holds the unique key, return that
 * job's ID instead, or null if on_conflict is 'skip'.
 *
 * Errors: 22004 or 22023 for an invalid argument; 42501 or 42704 for the queue; JQ004 if the
 * payload or headers are too large; 42710 if the key is taken and on_conflict is 'error'. See also
 * enqueue_after_parse_args().
 */
Datum
jobq_enqueue(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "enqueue", false, NULL);
}

/*
 * jobq.open_batch(): open a batch by enqueueing its callback job, which stays pending until the
 * batch is closed and its members have completed. The callback's job ID doubles as the batch ID. In
 * other respects this behaves like enqueue().
 */
Datum
jobq_open_batch(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "open_batch", true, NULL);
}
