/*-------------------------------------------------------------------------
 *
 * spawn.c
 *		jobq.spawn(): a running job enqueues its children, once.
 *
 * Children are members of a batch that has the parent's ID. The same call stores the children's IDs
 * as a step of the parent, so a later run finds either both the children and the step, or neither.
 *
 * The row of the parent stays locked until the transaction ends. A second call with the same token
 * waits for the first one, and a transaction that cancels the parent sees all of its children.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/numeric.h"

#include "api/enqueue.h"
#include "api/enqueue_json.h"
#include "api/extend.h"
#include "base/args.h"
#include "base/jsonb_push.h"
#include "base/limits.h"
#include "jobs/workflows/step.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_spawn);

/* The arguments of enqueue() that a child cannot have: its batch is that of the parent. */
#define CHILD_DISALLOWED_ARGS (ARG_BIT(ARG_AFTER) | ARG_BIT(ARG_AFTER_DEAD) | ARG_BIT(ARG_BATCH))

/* What the call works with. */
typedef struct SpawnState
{
	DependencySpec parent;
	Datum queue_name;   /* the name of the parent's queue */
	int element_number; /* the number of the element that is being read, from 1 */
} SpawnState;

/*
 * Enqueues the child that an element of the argument jobs describes, and returns its id. If another
 * child of the parent has its unique key, returns the id of that one.
 */
static int64
enqueue_child(const SpawnState *spawn, JsonbValue *element)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	OnConflict on_conflict;

	if (element->type != jbvBinary || !JsonContainerIsObject(element->val.binary.data))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("each child job must be a JSON object"),
						errhint("For example: {\"name\": \"page\", \"payload\": 1}.")));
	enqueue_init_fcinfo(call);
	enqueue_json_set_args(call, element->val.binary.data, "child job", CHILD_DISALLOWED_ARGS);
	/* Each element needs an id, and no job may get new content without becoming a child. */
	on_conflict = arg_on_conflict(call, ARG_ON_CONFLICT, CONFLICT_KEEP, true);
	if (on_conflict == CONFLICT_SKIP || on_conflict == CONFLICT_REPLACE)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("on_conflict cannot be 'skip' or 'replace' for a child job"),
						errhint("Use 'keep' to return the existing child job's ID, or 'error' to "
								"reject duplicates.")));
	if (call->args[ARG_QUEUE].isnull)
		call->args[ARG_QUEUE] = (NullableDatum){.value = spawn->queue_name};
	if (call->args[ARG_PAYLOAD].isnull)
		call->args[ARG_PAYLOAD] =
			(NullableDatum){.value = DirectFunctionCall1(jsonb_in, CStringGetDatum("{}"))};
	return DatumGetInt64(enqueue_one(call, "spawn", false, &spawn->parent));
}

static void
spawn_error_callback(void *arg)
{
	errcontext("element %d of the \"jobs\" array", ((SpawnState *) arg)->element_number);
}

/* Enqueues the children, and returns their ids as a JSON array. */
static Jsonb *
enqueue_children(SpawnState *spawn, Jsonb *jobs)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq child", ALLOCSET_DEFAULT_SIZES);
	ErrorContextCallback callback = {error_context_stack, spawn_error_callback, spawn};
	JsonbInState state = {0};

	error_context_stack = &callback;
	jsonb_push(&state, WJB_BEGIN_ARRAY);
	for (spawn->element_number = 1; spawn->element_number <= JB_ROOT_COUNT(jobs);
		 spawn->element_number++)
	{
		MemoryContext oldcontext = MemoryContextSwitchTo(context);
		int64 id = enqueue_child(
			spawn, getIthJsonbValueFromContainer(&jobs->root, spawn->element_number - 1));

		MemoryContextSwitchTo(oldcontext);
		MemoryContextReset(context);
		jsonb_push_number_element(&state, id);
		CHECK_FOR_INTERRUPTS();
	}
	error_context_stack = callback.previous;
	MemoryContextDelete(context);
	return jsonb_push_finish(&state, WJB_END_ARRAY);
}

static bool
is_jsonb_array(const Jsonb *value)
{
	return value && JB_ROOT_IS_ARRAY(value) && !JB_ROOT_IS_SCALAR(value);
}

/* Converts the result of the step to a bigint[]. Raises 42710 if it is no array of numbers. */
static ArrayType *
step_result_to_id_array(Jsonb *ids, int64 job_id, const text *step)
{
	bool valid = is_jsonb_array(ids);
	int n = valid ? JB_ROOT_COUNT(ids) : 0;
	Datum *elements = palloc(Max(n, 1) * sizeof(Datum));

	for (int i = 0; i < n && valid; i++)
	{
		JsonbValue *id = getIthJsonbValueFromContainer(&ids->root, i);

		valid = id->type == jbvNumeric;
		if (valid)
			elements[i] = DirectFunctionCall1(numeric_int8, NumericGetDatum(id->val.numeric));
	}
	if (!valid)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("job " INT64_FORMAT " already has a step \"%s\" that was not "
							   "created by spawn()",
							   job_id, text_to_cstring(step)),
						errhint("Use a different name for each step in a job.")));
	return construct_array(elements, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE);
}

/*
 * spawn(job_id, token, step, jobs): enqueues a child for each element of a JSON array, and stores
 * their ids as a step. If the job has this step, enqueues nothing. Returns the ids. Locks the job
 * like step().
 *
 * Errors: those of step() and of enqueue(); 22023 for a bad element; 42710 for another kind of
 * step, or for a unique key that a job has which is no child; 55P03 for one that is locked.
 */
Datum
jobq_spawn(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("spawn", CALL_USES_TOKEN);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = get_token_arg(fcinfo, 1)};
	text *step = arg_text(fcinfo, 2, "step", JOBQ_MAX_NAME);
	SpawnState spawn = {
		.parent = {.specified = true, .batch_is_parent = true, .batch_id = item.job_id}};
	LeaseList list;
	QueueInfo *queue;
	Lease *lease;
	Jsonb *jobs;
	Jsonb *ids = NULL;

	arg_not_null(fcinfo, 2, "step");
	arg_not_null(fcinfo, 3, "jobs");
	jobs = PG_GETARG_JSONB_P(3);
	if (!is_jsonb_array(jobs) || JB_ROOT_COUNT(jobs) > JOBQ_MAX_SPAWN)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("jobs must be a JSON array of at most %d objects", JOBQ_MAX_SPAWN),
						errhint("To create more child jobs, call jobq.spawn() several times with "
								"different step names.")));
	xact_call_begin(db);
	require_lease(&list, &item);
	lease = &item.entry->lease;
	queue = queue_by_id(lease->queue_id);
	if (queue == NULL || !step_lock_job(lease, item.position, LEASE_NO_KEY_UPDATE))
		report_lease_lost(item.job_id);
	if (!store_step_find(item.job_id, step, &ids))
	{
		spawn.parent.batch_queue_id = queue->id;
		spawn.queue_name = CStringGetTextDatum(queue->name);
		ids = enqueue_children(&spawn, jobs);
		xact_call_begin(db); /* Each child was a call of its own. */
		check_step_write_result(step_write(queue, lease, item.position, step, ids, false),
								item.job_id, queue);
	}
	lease_list_close(&list);
	xact_call_end(false);
	PG_RETURN_ARRAYTYPE_P(step_result_to_id_array(ids, item.job_id, step));
}
