/*-------------------------------------------------------------------------
 *
 * spawn.c
 *		jobq.spawn(): lets a running job enqueue child jobs exactly once.
 *
 * Children are members of a batch that has the parent's ID. Their IDs are saved as one of the
 * parent's steps in the same transaction, so a later run finds either both the children and the
 * step, or neither.
 *
 * The parent's row stays locked until the end of the transaction. This serializes calls with the
 * same token, and ensures that a transaction canceling the parent sees all of its children.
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
#include "store/store_lease.h"
#include "store/store_lease_lock.h"
#include "store/store_outcome.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_spawn);
PG_FUNCTION_INFO_V1(jobq_spawn_with_status);

/* enqueue() arguments that a child cannot use, since it always joins its parent's batch. */
#define CHILD_DISALLOWED_ARGS (ARG_BIT(ARG_AFTER) | ARG_BIT(ARG_AFTER_DEAD) | ARG_BIT(ARG_BATCH))

/* The client libraries save the children of a call named X under this prefix followed by X. */
#define CHILDREN_PREFIX "jobq.children:"

/* Limit for the copies that reuse_children() saves, to leave room for the steps still to come. */
#define MAX_STEPS_FOR_COPY 100

/* Working state for spawn(). */
typedef struct SpawnState
{
	DependencySpec parent;
	Datum queue_name;   /* parent's queue, the default for children */
	int element_number; /* 1-based index of the current element, for error context */
} SpawnState;

/*
 * Enqueue the child described by one element of the jobs array, and return its ID. If a sibling
 * already has the same unique key, return the sibling's ID instead.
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
	/* 'skip' would leave us without an ID, and 'replace' could overwrite an unrelated job. */
	on_conflict = arg_on_conflict(call, ARG_ON_CONFLICT, CONFLICT_KEEP, true);
	if (on_conflict == CONFLICT_SKIP || on_conflict == CONFLICT_REPLACE)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("on_conflict cannot be 'skip' or 'replace' for a child job"),
						errhint("Use 'keep' to return the existing child job's ID, or 'error' to "
								"reject duplicates.")));
	if (call->args[ARG_QUEUE].isnull)
		call->args[ARG_QUEUE] = (NullableDatum) {.value = spawn->queue_name};
	if (call->args[ARG_PAYLOAD].isnull)
		call->args[ARG_PAYLOAD] =
			(NullableDatum) {.value = DirectFunctionCall1(jsonb_in, CStringGetDatum("{}"))};
	return DatumGetInt64(enqueue_one(call, "spawn", false, &spawn->parent));
}

static void
spawn_error_callback(void *arg)
{
	errcontext("element %d of the \"jobs\" array", ((SpawnState *) arg)->element_number);
}

/* Enqueue the children, and return their IDs as a JSON array. */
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

/* Return a step result's job IDs and set *n, or return NULL if it is not an array of bigints. */
static Datum *
parse_ids(Jsonb *result, int *n)
{
	Datum *ids;

	if (!is_jsonb_array(result))
		return NULL;
	*n = JB_ROOT_COUNT(result);
	ids = palloc(Max(*n, 1) * sizeof(Datum));
	for (int i = 0; i < *n; i++)
	{
		JsonbValue *id = getIthJsonbValueFromContainer(&result->root, i);
		char *end;

		if (id->type != jbvNumeric)
			return NULL;
		errno = 0;
		ids[i] = Int64GetDatum(strtoi64(numeric_normalize(id->val.numeric), &end, 10));
		if (errno != 0 || *end != '\0')
			return NULL;
	}
	return ids;
}

/* Convert the saved step result to bigint[]. Raises 42710 if it is not an array of IDs. */
static ArrayType *
step_result_to_id_array(Jsonb *result, int64 job_id, const text *step)
{
	int n;
	Datum *ids = parse_ids(result, &n);

	if (ids == NULL)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("job " INT64_FORMAT " already has a step \"%s\" that was not "
							   "created by spawn()",
							   job_id, text_to_cstring(step)),
						errhint("Use a different name for each step in a job.")));
	return construct_array(ids, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE);
}

/* Return true if a step result lists one or more of the job's children, and nothing else. */
static bool
lists_only_children(Jsonb *result, int64 job_id)
{
	int n;
	Datum *ids = parse_ids(result, &n);
	bool matches = ids != NULL && n > 0;
	Snapshot snapshot = store_get_snapshot();

	for (int i = 0; matches && i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		matches = store_job_is_batch_member(snapshot, job_id, DatumGetInt64(ids[i]));
	}
	store_release_snapshot(snapshot);
	return matches;
}

/*
 * If the step is named CHILDREN_PREFIX followed by X, and step X lists the job's children, set *ids
 * to that list and return true. The libraries of the first release (e477849d) used no prefix.
 *
 * We leave step X alone, but also save the list under the new name. A library that didn't find the
 * step assumes that we have, and thus that the job's attempts were restored. A long workflow gets
 * no copies, because they could push it over the step limit.
 */
static bool
reuse_children(QueueInfo *queue, const LeaseItem *item, text *step, Jsonb **ids)
{
	const char *name = text_to_cstring(step);
	int prefix_length = strlen(CHILDREN_PREFIX);

	if (strncmp(name, CHILDREN_PREFIX, prefix_length) != 0 ||
		!store_step_find(item->job_id, cstring_to_text(name + prefix_length), ids) ||
		!lists_only_children(*ids, item->job_id))
		return false;
	if (store_step_count(item->job_id, STEP_KIND_STEP) < MAX_STEPS_FOR_COPY)
		(void) step_write(queue, &item->entry->lease, item->position, step, *ids, false);
	return true;
}

/*
 * Common code for spawn() and _spawn(). Returns the children's IDs. If unless_cancelled is true and
 * cancellation of the parent has been requested, enqueues nothing and returns NULL.
 */
static ArrayType *
spawn_children(FunctionCallInfo fcinfo, bool unless_cancelled)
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
	bool skip;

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
	skip = unless_cancelled && item.status == ITEM_CANCEL_REQUESTED;
	lease = &item.entry->lease;
	queue = queue_by_id(lease->queue_id);
	if (queue == NULL || !step_lock_job(lease, item.position, LEASE_NO_KEY_UPDATE))
		report_lease_lost(item.job_id);
	if (!skip && !store_step_find(item.job_id, step, &ids) &&
		!reuse_children(queue, &item, step, &ids))
	{
		spawn.parent.batch_queue_id = queue->id;
		spawn.queue_name = CStringGetTextDatum(queue->name);
		ids = enqueue_children(&spawn, jobs);
		xact_call_begin(db); /* needed again, since enqueue_one() called xact_call_end() */
		check_step_write_result(step_write(queue, lease, item.position, step, ids, false),
								item.job_id, queue);
	}
	lease_list_close(&list);
	xact_call_end(false);
	return skip ? NULL : step_result_to_id_array(ids, item.job_id, step);
}

/*
 * spawn(job_id, token, step, jobs): enqueue a child for each element of a JSON array, save their
 * IDs as a step, and return the IDs. If the step already exists, just return the saved IDs. Takes
 * the same locks as step().
 *
 * Errors: same as step() and enqueue(), plus 22023 for an invalid element; 42710 if the step was
 * not created by spawn(), or if a unique key is held by an unrelated job; 55P03 if a unique key is
 * locked.
 */
Datum
jobq_spawn(PG_FUNCTION_ARGS)
{
	PG_RETURN_ARRAYTYPE_P(spawn_children(fcinfo, false));
}

/*
 * _spawn(job_id, token, step, jobs): like spawn(), but return 'ok'. If the parent has been
 * cancelled, return 'cancel' instead of enqueueing children that could start before it stops.
 */
Datum
jobq_spawn_with_status(PG_FUNCTION_ARGS)
{
	return CStringGetTextDatum(
		lease_item_status_name(spawn_children(fcinfo, true) ? ITEM_OK : ITEM_CANCEL_REQUESTED));
}
