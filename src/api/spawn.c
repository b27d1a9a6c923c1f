/*-------------------------------------------------------------------------
 *
 * spawn.c
 *		jobq.spawn(): a running job enqueues its children, once.
 *
 * A child is a member of a batch whose id is that of its parent. The ids of the children are a step
 * of the parent, which the same call stores. So a later run finds either both or neither.
 *
 * The children are inserted in the order of their unique keys, so that two calls do not deadlock.
 * They start in the order of the elements, because they get their ids and join their groups in it.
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
#include "cache/privileges.h"
#include "jobs/group_backlog.h"
#include "jobs/step.h"
#include "jobs/unique_key.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_spawn);

/* The arguments of enqueue() that a child cannot have: its batch is that of the parent. */
#define REFUSED (ARG_BIT(ARG_AFTER) | ARG_BIT(ARG_AFTER_DEAD) | ARG_BIT(ARG_BATCH))

/* What the call works with. */
typedef struct Spawn
{
	DbSlot *db;
	int64 parent;
	Datum queue;             /* the name of the parent's queue */
	int n;                   /* the number of elements in the argument jobs */
	FunctionCallInfo *calls; /* each element as the arguments of enqueue() */
	int element;             /* the position of the one that the call is working on */
} Spawn;

/* Returns the arguments of enqueue() for the child that an element describes. */
static FunctionCallInfo
read_child(const Spawn *s, JsonbValue *element)
{
	FunctionCallInfo call = palloc(SizeForFunctionCallInfo(NUM_ENQUEUE_ARGS));
	OnConflict on_conflict;

	if (element->type != jbvBinary || !JsonContainerIsObject(element->val.binary.data))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("a child must be a JSON object"),
				 errhint("For example: {\"name\": \"page\", \"payload\": 1}.")));
	enqueue_init_call(call);
	enqueue_json_read(call, element->val.binary.data, "a child", REFUSED);
	/* Each element needs an id, and no job may get new content without becoming a child. */
	on_conflict = arg_on_conflict(call, ARG_ON_CONFLICT, CONFLICT_KEEP, true);
	if (on_conflict == CONFLICT_SKIP || on_conflict == CONFLICT_REPLACE)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a child cannot have on_conflict 'skip' or 'replace'"),
						errhint("Use keep to get the id of the child with that key, or error.")));
	if (call->args[ARG_QUEUE].isnull)
		call->args[ARG_QUEUE] = (NullableDatum){.value = s->queue};
	if (call->args[ARG_PAYLOAD].isnull)
		call->args[ARG_PAYLOAD] =
			(NullableDatum){.value = DirectFunctionCall1(jsonb_in, CStringGetDatum("{}"))};
	return call;
}

static void
name_element(void *arg)
{
	errcontext("element %d of jobs", ((Spawn *) arg)->element + 1);
}

static QueueInfo *
queue_of_child(FunctionCallInfo call)
{
	return privileges_queue_arg(call, ARG_QUEUE, PRIVILEGE_ENQUEUE);
}

/*
 * Reads the elements, and gives them the ids from first_id on. Returns the children in the order in
 * which every call waits for unique keys.
 */
static JobToLock *
read_children(Spawn *s, Jsonb *jobs, int64 first_id)
{
	JobToLock *order = palloc(Max(s->n, 1) * sizeof(JobToLock));

	s->calls = palloc(Max(s->n, 1) * sizeof(FunctionCallInfo));
	for (int i = 0; i < s->n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		s->element = i;
		s->calls[i] = read_child(s, getIthJsonbValueFromContainer(&jobs->root, i));
		order[i] =
			(JobToLock){.id = first_id + i,
						.queue_id = queue_of_child(s->calls[i])->id,
						.key = arg_text(s->calls[i], ARG_UNIQUE_KEY, "unique_key", JOBQ_MAX_NAME)};
	}
	unique_sort_for_locks(order, s->n);
	return order;
}

/*
 * Enqueues the children, and returns their ids as a JSON array. If another child of the parent has
 * the unique key of an element, the array has the id of that child.
 */
static Jsonb *
enqueue_children(Spawn *s, Jsonb *jobs)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq child", ALLOCSET_DEFAULT_SIZES);
	ErrorContextCallback callback = {error_context_stack, name_element, s};
	int64 first_id = id_allocate_range(s->db, s->n);
	int64 *ids = palloc(Max(s->n, 1) * sizeof(int64));
	bool any_key = false;
	JsonbInState state = {0};
	JobToLock *order;

	error_context_stack = &callback;
	order = read_children(s, jobs, first_id);
	for (JobToLock *child = order; child < order + s->n; child++)
	{
		MemoryContext caller = MemoryContextSwitchTo(context);

		CHECK_FOR_INTERRUPTS();
		s->element = (int) (child->id - first_id);
		ids[s->element] = DatumGetInt64(
			enqueue_one(s->calls[s->element], "spawn", false, &(Child){child->id, s->parent}));
		any_key |= child->key != NULL;
		MemoryContextSwitchTo(caller);
		MemoryContextReset(context);
	}
	error_context_stack = callback.previous;
	MemoryContextDelete(context);

	xact_call_begin(s->db); /* Each child was a call of its own. */
	jsonb_push(&state, WJB_BEGIN_ARRAY);
	for (int i = 0; i < s->n; i++)
	{
		text *group = arg_text(s->calls[i], ARG_GROUP_KEY, "group_key", JOBQ_MAX_NAME);

		if (any_key && group && ids[i] == first_id + i)
			backlog_join_again(queue_of_child(s->calls[i]), group, ids[i]);
		jsonb_push_element(&state, ids[i]);
	}
	return jsonb_push_last(&state, WJB_END_ARRAY);
}

static bool
is_array(const Jsonb *value)
{
	return value && JB_ROOT_IS_ARRAY(value) && !JB_ROOT_IS_SCALAR(value);
}

/* Converts the result of the step to a bigint[]. Raises 42710 if it is no array of numbers. */
static ArrayType *
ids_of_step(Jsonb *ids, int64 job_id, const text *step)
{
	bool valid = is_array(ids);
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
						errmsg("job " INT64_FORMAT " has a step \"%s\" that is no spawn", job_id,
							   text_to_cstring(step)),
						errhint("Give each step of a job a name of its own.")));
	return construct_array(elements, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE);
}

/*
 * spawn(job_id, token, step, jobs): enqueues a child for each element of a JSON array, and stores
 * their ids as a step. If the job has this step, enqueues nothing. Returns the ids. Locks the job
 * like step().
 *
 * Errors: those of step() and of enqueue(); 22023 for a bad element; 42710 for another kind of
 * step, or for a unique key that a job has which is no child.
 */
Datum
jobq_spawn(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("spawn", CALL_USES_TOKEN);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = token_arg(fcinfo, 1)};
	text *step = arg_text(fcinfo, 2, "step", JOBQ_MAX_NAME);
	Spawn s = {.db = db, .parent = item.job_id};
	LeaseList list;
	QueueInfo *queue;
	Lease *lease;
	Jsonb *jobs;
	Jsonb *ids = NULL;

	arg_not_null(fcinfo, 2, "step");
	arg_not_null(fcinfo, 3, "jobs");
	jobs = PG_GETARG_JSONB_P(3);
	if (!is_array(jobs) || JB_ROOT_COUNT(jobs) > JOBQ_MAX_SPAWN)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("jobs must be a JSON array of at most %d objects", JOBQ_MAX_SPAWN),
						errhint("Spawn more children with further calls, or from the children.")));
	xact_call_begin(db);
	extend_assert(&list, &item);
	lease = &item.token_items->lease;
	queue = queue_by_id(lease->queue_id);
	if (queue == NULL || !step_lock_job(lease, item.position, LEASE_NO_KEY))
		lease_lost(item.job_id);
	if (!store_step_find(item.job_id, step, &ids))
	{
		s.queue = CStringGetTextDatum(queue->name);
		s.n = JB_ROOT_COUNT(jobs);
		ids = enqueue_children(&s, jobs);
		extend_check_step(step_write(queue, lease, item.position, step, ids, false), item.job_id,
						  queue);
	}
	lease_close(&list);
	xact_call_end(false);
	PG_RETURN_ARRAYTYPE_P(ids_of_step(ids, item.job_id, step));
}
