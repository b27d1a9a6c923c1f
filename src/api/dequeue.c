/*-------------------------------------------------------------------------
 *
 * dequeue.c
 *		jobq.dequeue(), jobq.complete_and_dequeue(), jobq.dequeue_any() and jobq._dequeue_any().
 *
 * Each function claims jobs from a set of queues, and waits if none are available. The first two
 * accept a single queue name and no patterns. claim_jobs.c does the claiming for each queue.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "api/claim_jobs.h"
#include "api/finish.h"
#include "api/queue_set.h"
#include "api/wait.h"
#include "base/args.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/claims/drained_worker.h"
#include "jobs/claims/lease.h"
#include "jobs/claims/session_liveness.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_dequeue);
PG_FUNCTION_INFO_V1(jobq_complete_and_dequeue);
PG_FUNCTION_INFO_V1(jobq_dequeue_any);
PG_FUNCTION_INFO_V1(jobq_dequeue_any_json);

/* A call of one of these functions. It is not zeroed as a whole, because its arrays are large. */
typedef struct DequeueState
{
	const char *function_name;
	ClaimRequest request; /* max_jobs is for all queues together */
	int64 wait_usecs;     /* longest wait in microseconds */
	int nexpired;         /* request.expired points here */
	bool held_back;       /* request.held_back points here */
	DeliveryWriter out;
	QueueSet queue_set;
	int group_batch[JOBQ_MAX_DEQUEUE_QUEUES]; /* for each name of the set */
	int32 max_bytes;                          /* only set if the request has a budget */
} DequeueState;

/* Checks that the function can run here and now. The caller sets the names of d->set next. */
static void
dequeue_init(DequeueState *state, const char *function_name)
{
	state->function_name = function_name;
	state->request = (ClaimRequest){.db = check_call_allowed(function_name, CALL_CLAIMS),
									.nexpired = &state->nexpired,
									.group_deferred = &state->held_back};
	state->nexpired = 0;
	state->held_back = false;
}

/*
 * Finds the queues, checks the privileges, and reads the arguments that all functions have. They
 * begin with max_jobs, which has the number first_arg. claim_or_wait() must follow.
 */
static void
dequeue_begin(DequeueState *state, FunctionCallInfo fcinfo, int first_arg)
{
	ClaimRequest *request = &state->request;

	queue_set_resolve(&state->queue_set);
	if (state->queue_set.nqueues == 0)
		privileges_check_any_queue(state->function_name, PRIVILEGE_CONSUME);
	request->max_jobs = arg_int32_range(fcinfo, first_arg, "max_jobs", 1, 1, JOBQ_MAX_BATCH);
	request->lease_usecs =
		arg_interval(fcinfo, first_arg + 1, "lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	request->worker = arg_text(fcinfo, first_arg + 2, "worker", JOBQ_MAX_NAME);
	state->wait_usecs = arg_interval(fcinfo, first_arg + 3, "wait", 0, 0, WAIT_MAX_USECS);
	request->group_batch =
		arg_int32_range(fcinfo, first_arg + 4, "group_batch", 1, 1, JOBQ_MAX_LEASE_JOBS);
	request->group_filter = arg_group_filter(fcinfo, first_arg + 5);
	for (int i = 0; i < state->queue_set.nnames; i++)
		state->group_batch[i] = request->group_batch;
	liveness_watch_client();
	xact_call_begin(request->db);
}

/*
 * Takes jobs of one queue after the other, until the call has as many as it wants. Returns true if
 * it has taken any, or has changed something else that the caller should commit soon.
 */
static bool
claim_from_queues(DequeueState *state)
{
	int nclaimed = 0;
	int nclaimed_for_name = 0;

	if (state->request.budget)
		state->request.budget->bytes_remaining = state->max_bytes;
	for (int i = 0; i < state->queue_set.nqueues && nclaimed < state->request.max_jobs; i++)
	{
		ClaimRequest queue_request = state->request;
		int name_index = state->queue_set.name_indexes[i];
		int n;

		if (claim_budget_exhausted(state->request.budget))
			break;
		if (i > 0 && name_index != state->queue_set.name_indexes[i - 1])
			nclaimed_for_name = 0;
		queue_request.queue = state->queue_set.queues[i];
		queue_request.group_batch = state->group_batch[name_index];
		queue_request.max_jobs = Min(state->queue_set.max_jobs[name_index] - nclaimed_for_name,
									 state->request.max_jobs - nclaimed);
		n = queue_request.max_jobs > 0 ? claim_jobs(&queue_request, &state->out) : 0;
		nclaimed += n;
		nclaimed_for_name += n;
	}
	/* CALL wait() may have reported a queue that the loop above never reached. */
	for (int i = 0; i < state->queue_set.nqueues; i++)
		if (state->queue_set.queues[i]->slot)
			queue_waiters_finish_handover(&state->queue_set.queues[i]->slot->waiters);
	return nclaimed > 0 || state->nexpired > 0 || state->held_back;
}

/* Checks the call again after a sleep. Returns true if the worker may get jobs. */
static bool
worker_may_claim(void *arg)
{
	DequeueState *state = arg;

	state->request.db = check_call_allowed(state->function_name, CALL_CLAIMS);
	return !worker_is_drained(state->request.db, state->request.worker);
}

/* Tries again to take jobs after a sleep. Returns true if the wait is over. */
static bool
retry_claim(void *arg)
{
	DequeueState *state = arg;

	/* The commit that drains the worker wakes all sessions, so this one uses up no wake-up. */
	if (!worker_may_claim(state))
		return true;
	queue_set_resolve(&state->queue_set);
	return claim_from_queues(state);
}

/* Returns false if max_each allows no job at all, so that there is nothing to wait for. */
static bool
any_jobs_requested(const QueueSet *set)
{
	for (int i = 0; i < set->nnames; i++)
		if (set->max_jobs[i] > 0)
			return true;
	return false;
}

/* Takes jobs, waits for one if there is none, and ends the call. */
static void
claim_or_wait(DequeueState *state)
{
	ClaimRequest *request = &state->request;
	bool blocking = state->wait_usecs > 0;
	bool try_once_more;

	/*
	 * With with_groups, a claim can lock tickets of groups until the commit. They must not stay
	 * locked while the session waits. So a session that has waited in vain tries a last time.
	 */
	request->maintain_groups = !blocking;
	/* A drained worker waits all the same, because it would call again and again otherwise. */
	if (worker_is_drained(request->db, request->worker))
		try_once_more = blocking && wait_by_polling(state->wait_usecs, worker_may_claim, state);
	else if (claim_from_queues(state) || !blocking || !any_jobs_requested(&state->queue_set))
		try_once_more = false;
	else
		try_once_more = !wait_for_queue_set(&state->queue_set, request->group_filter,
											state->wait_usecs, retry_claim, state, NULL);
	if (try_once_more)
	{
		request->maintain_groups = true;
		(void) retry_claim(state);
	}
	xact_call_end(!state->out.needs_sync_commit);

	worker_was_drained = worker_is_drained(request->db, request->worker);
	if (worker_was_drained)
		ereport(NOTICE, (errmsg("worker \"%s\" has been drained and will not receive jobs",
								text_to_cstring(request->worker)),
						 errhint("Stop the worker, or call jobq.undrain_worker() to let it receive "
								 "jobs again.")));
}

/*
 * jobq.dequeue(): takes up to max_jobs jobs with a lease, and returns them. If there is none, waits
 * for one, but not longer than the argument wait says.
 *
 * Errors: 42501, 42704 queue; 22004, 22023 bad argument; 0A000 isolation level; 25006 read-only;
 * 55000 disabled or not adopted.
 */
Datum
jobq_dequeue(PG_FUNCTION_ARGS)
{
	DequeueState state;

	dequeue_init(&state, "dequeue");
	arg_not_null(fcinfo, 0, "queue");
	queue_set_from_name(&state.queue_set, PG_GETARG_TEXT_PP(0));
	dequeue_begin(&state, fcinfo, 1);
	delivery_begin_rows(&state.out, fcinfo);
	claim_or_wait(&state);
	xact_record_delivery();
	return (Datum) 0;
}

/*
 * jobq.complete_and_dequeue(): completes a job and takes the next ones in the same transaction. If
 * job_id and token are null, it only takes jobs. After a completion it does not wait for a job,
 * because the completion would not be committed meanwhile.
 *
 * Errors: those of complete() and dequeue().
 */
Datum
jobq_complete_and_dequeue(PG_FUNCTION_ARGS)
{
	DequeueState state;

	dequeue_init(&state, "complete_and_dequeue");
	arg_not_null(fcinfo, 2, "queue");
	queue_set_from_name(&state.queue_set, PG_GETARG_TEXT_PP(2));
	dequeue_begin(&state, fcinfo, 4);
	delivery_begin_rows(&state.out, fcinfo);
	if ((!PG_ARGISNULL(0) || !PG_ARGISNULL(1)) &&
		finish_complete_one(arg_int64(fcinfo, 0, "job_id"), get_token_arg(fcinfo, 1),
							PG_ARGISNULL(3) ? NULL : PG_GETARG_JSONB_P(3)))
	{
		state.out.needs_sync_commit = true;
		state.wait_usecs = 0;
		CommandCounterIncrement();
	}
	claim_or_wait(&state);
	xact_record_delivery();
	return (Datum) 0;
}

/*
 * jobq.dequeue_any(): takes up to max_jobs jobs of the queues, in the order of the array, and
 * returns them. If there is none, waits for one.
 *
 * Errors: those of dequeue() and of queue_set_resolve().
 */
Datum
jobq_dequeue_any(PG_FUNCTION_ARGS)
{
	DequeueState state;

	dequeue_init(&state, "dequeue_any");
	queue_set_from_arg(&state.queue_set, fcinfo, 0);
	dequeue_begin(&state, fcinfo, 1);
	delivery_begin_rows(&state.out, fcinfo);
	claim_or_wait(&state);
	xact_record_delivery();
	return (Datum) 0;
}

/*
 * Reads an argument that has a number from min to max for each name of the set. Where it has no
 * number, values stays as it is.
 */
static void
read_per_queue_arg(FunctionCallInfo fcinfo, int argno, const char *name, const QueueSet *set,
				   int min, int max, int *values)
{
	ArrayType *array;
	Datum *elements;
	bool *nulls;
	int n;

	if (PG_ARGISNULL(argno))
		return;
	array = PG_GETARG_ARRAYTYPE_P(argno);
	deconstruct_array(array, INT4OID, sizeof(int32), true, TYPALIGN_INT, &elements, &nulls, &n);
	if (ARR_NDIM(array) != 1 || n != set->nnames)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must have one element per queue", name)));
	for (int i = 0; i < n; i++)
	{
		if (nulls[i])
			continue;
		values[i] = DatumGetInt32(elements[i]);
		if (values[i] < min || values[i] > max)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("each element of %s must be between %d and %d", name, min, max)));
	}
}

/*
 * jobq._dequeue_any(): works like dequeue_any(), but also has the arguments max_each, max_bytes and
 * group_batch_each. Returns the jobs as one JSON text, or null.
 */
Datum
jobq_dequeue_any_json(PG_FUNCTION_ARGS)
{
	DequeueState state;
	ClaimBudget budget = {0};
	text *jobs;

	dequeue_init(&state, "dequeue_any");
	queue_set_from_arg(&state.queue_set, fcinfo, 0);
	read_per_queue_arg(fcinfo, 7, "max_each", &state.queue_set, 0, PG_INT32_MAX,
					   state.queue_set.max_jobs);
	dequeue_begin(&state, fcinfo, 1);
	read_per_queue_arg(fcinfo, 9, "group_batch_each", &state.queue_set, 1, JOBQ_MAX_LEASE_JOBS,
					   state.group_batch);
	state.max_bytes = arg_int32_range(fcinfo, 8, "max_bytes", 0, 1, PG_INT32_MAX);
	budget.bytes_per_job = state.max_bytes / state.request.max_jobs;
	state.request.budget = state.max_bytes > 0 ? &budget : NULL;
	delivery_begin_json(&state.out);
	claim_or_wait(&state);
	jobs = delivery_finish_json(&state.out);
	xact_record_delivery();
	if (jobs == NULL)
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(jobs);
}
