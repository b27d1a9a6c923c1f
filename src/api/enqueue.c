/*-------------------------------------------------------------------------
 *
 * enqueue.c
 *		jobq.enqueue() and jobq.open_batch().
 *
 * An enqueue writes the row of the job and its ticket. It waits for other transactions only if the
 * job has a unique key, and another transaction has enqueued a job with the same key or is ending
 * the job that has it. A job of a group gets no ticket. It joins the backlog of its group just
 * before the commit (group_backlog.c).
 *
 * If a payload is not allowed, for example because it is too large, enqueue() raises an error.
 * enqueue_many() leaves out this job, and reports it in its result.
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

/* Adds a job without a unique key, and sets input->id. */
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

/* Prepares a call of enqueue_one() from C. All NUM_ENQUEUE_ARGS arguments are null. */
void
enqueue_init_fcinfo(FunctionCallInfo call)
{
	InitFunctionCallInfoData(*call, NULL, NUM_ENQUEUE_ARGS, InvalidOid, NULL, NULL);
	for (int i = 0; i < NUM_ENQUEUE_ARGS; i++)
		call->args[i] = (NullableDatum){.isnull = true};
}

/*
 * Does the work of enqueue() and, with opens, of open_batch(). child_of is NULL, or describes the
 * new job's parent.
 */
Datum
enqueue_one(FunctionCallInfo fcinfo, const char *function_name, bool opens_batch,
			const DependencySpec *parent)
{
	JobTemplate tmpl;
	JobInput input = {0};

	enqueue_parse_args(fcinfo, function_name, opens_batch, &tmpl);
	if (parent)
		tmpl.deps = *parent;
	input.group_key = arg_text(fcinfo, ARG_GROUP_KEY, "group_key", JOBQ_MAX_NAME);
	input.unique_key = arg_text(fcinfo, ARG_UNIQUE_KEY, "unique_key", JOBQ_MAX_NAME);
	input.cost = fcinfo->args[ARG_COST];
	if (!input.cost.isnull)
		(void) arg_int32_range(fcinfo, ARG_COST, "cost", 1, 0, PG_INT32_MAX);
	arg_not_null(fcinfo, ARG_PAYLOAD, "payload");
	input.payload = PG_GETARG_JSONB_P(ARG_PAYLOAD);
	input.headers = arg_json_object(fcinfo, ARG_HEADERS, "headers");
	if (!enqueue_precheck_size(tmpl.queue, &input))
	{
		queue_check_json(tmpl.queue, input.payload, "payload");
		queue_check_json(tmpl.queue, input.headers, "headers");
	}

	if (input.unique_key == NULL)
		insert_unkeyed_job(&tmpl, &input);
	else if (enqueue_unique(&tmpl, &input) == ENQUEUE_DUPLICATE)
		fcinfo->isnull = tmpl.on_conflict == CONFLICT_SKIP;
	id_clear_inflight();
	xact_call_end(false);
	PG_RETURN_INT64(input.id);
}

/*
 * jobq.enqueue(): enqueues a job and returns its id. If another job has the unique key, returns the
 * id of that job, or null with on_conflict 'skip'.
 *
 * Errors: 22004, 22023 bad argument; 42501, 42704 queue; JQ004 payload or headers too large; 42710
 * if the key is taken and on_conflict is 'error'; those of enqueue_after_parse_args().
 */
Datum
jobq_enqueue(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "enqueue", false, NULL);
}

/*
 * jobq.open_batch(): opens a batch. Enqueues its callback, which is pending until the batch is
 * closed and its members have completed. The id of this job is also the id of the batch. Otherwise
 * the same as enqueue().
 */
Datum
jobq_open_batch(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "open_batch", true, NULL);
}
