/*-------------------------------------------------------------------------
 *
 * dequeue.c
 *		jobq.dequeue(), jobq.complete_and_dequeue(), jobq.dequeue_any() and jobq._dequeue_any().
 *
 * Each function claims jobs from a set of queues, and waits if none are available. The first two
 * accept a single queue name and no patterns. take.c does the claiming for each queue.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "api/finish.h"
#include "api/queue_set.h"
#include "api/take.h"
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
typedef struct Dequeue
{
	const char *function_name;
	ClaimRequest request; /* max_jobs is for all queues together */
	int64 wait;           /* longest wait in microseconds */
	int expired;          /* request.expired points here */
	bool held_back;       /* request.held_back points here */
	Deliveries out;
	QueueSet set;
	int group_batch[JOBQ_MAX_ANY_QUEUES]; /* for each name of the set */
	int32 max_bytes;                      /* only set if the request has a budget */
} Dequeue;

/* Checks that the function can run here and now. The caller sets the names of d->set next. */
static void
check_call(Dequeue *d, const char *function_name)
{
	d->function_name = function_name;
	d->request = (ClaimRequest){.db = call_check(function_name, CALL_TAKES),
								.expired = &d->expired,
								.held_back = &d->held_back};
	d->expired = 0;
	d->held_back = false;
}

/*
 * Finds the queues, checks the privileges, and reads the arguments that all functions have. They
 * begin with max_jobs, which has the number first_arg. take_or_wait() must follow.
 */
static void
begin_call(Dequeue *d, FunctionCallInfo fcinfo, int first_arg)
{
	ClaimRequest *request = &d->request;

	queue_set_resolve(&d->set);
	if (d->set.n == 0)
		privileges_check_any_queue(d->function_name, PRIVILEGE_CONSUME);
	request->max_jobs = arg_int32_range(fcinfo, first_arg, "max_jobs", 1, 1, JOBQ_MAX_BATCH);
	request->lease = arg_interval(fcinfo, first_arg + 1, "lease", 0, 1000, JOBQ_MAX_LEASE_USECS);
	request->worker = arg_text(fcinfo, first_arg + 2, "worker", JOBQ_MAX_NAME);
	d->wait = arg_interval(fcinfo, first_arg + 3, "wait", 0, 0, WAIT_MAX_USECS);
	request->group_batch =
		arg_int32_range(fcinfo, first_arg + 4, "group_batch", 1, 1, JOBQ_MAX_LEASE_JOBS);
	request->groups = arg_groups(fcinfo, first_arg + 5);
	for (int i = 0; i < d->set.nnames; i++)
		d->group_batch[i] = request->group_batch;
	liveness_watch_client();
	xact_call_begin(request->db);
}

/*
 * Takes jobs of one queue after the other, until the call has as many as it wants. Returns true if
 * it has taken any, or has changed something else that the caller should commit soon.
 */
static bool
take_from_queues(Dequeue *d)
{
	int taken = 0;
	int taken_of_name = 0;

	if (d->request.budget)
		d->request.budget->bytes = d->max_bytes;
	for (int i = 0; i < d->set.n && taken < d->request.max_jobs; i++)
	{
		ClaimRequest one = d->request;
		int name = d->set.name_of[i];
		int n;

		if (claim_budget_spent(d->request.budget))
			break;
		if (i > 0 && name != d->set.name_of[i - 1])
			taken_of_name = 0;
		one.queue = d->set.queues[i];
		one.group_batch = d->group_batch[name];
		one.max_jobs = Min(d->set.max_jobs[name] - taken_of_name, d->request.max_jobs - taken);
		n = one.max_jobs > 0 ? take_jobs(&one, &d->out) : 0;
		taken += n;
		taken_of_name += n;
	}
	/* CALL wait() may have reported a queue that the loop above never reached. */
	for (int i = 0; i < d->set.n; i++)
		if (d->set.queues[i]->slot)
			queue_waits_finish_handover(&d->set.queues[i]->slot->waits);
	return taken > 0 || d->expired > 0 || d->held_back;
}

/* Checks the call again after a sleep. Returns true if the worker may get jobs. */
static bool
is_undrained(void *arg)
{
	Dequeue *d = arg;

	d->request.db = call_check(d->function_name, CALL_TAKES);
	return !worker_is_drained(d->request.db, d->request.worker);
}

/* Tries again to take jobs after a sleep. Returns true if the wait is over. */
static bool
take_again(void *arg)
{
	Dequeue *d = arg;

	/* The commit that drains the worker wakes all sessions, so this one uses up no wake-up. */
	if (!is_undrained(d))
		return true;
	queue_set_resolve(&d->set);
	return take_from_queues(d);
}

/* Returns false if max_each allows no job at all, so that there is nothing to wait for. */
static bool
wants_jobs(const QueueSet *set)
{
	for (int i = 0; i < set->nnames; i++)
		if (set->max_jobs[i] > 0)
			return true;
	return false;
}

/* Takes jobs, waits for one if there is none, and ends the call. */
static void
take_or_wait(Dequeue *d)
{
	ClaimRequest *request = &d->request;
	bool waits = d->wait > 0;
	bool last_try;

	/*
	 * With with_groups, a claim can lock tickets of groups until the commit. They must not stay
	 * locked while the session waits. So a session that has waited in vain tries a last time.
	 */
	request->with_groups = !waits;
	/* A drained worker waits all the same, because it would call again and again otherwise. */
	if (worker_is_drained(request->db, request->worker))
		last_try = waits && wait_unwoken(d->wait, is_undrained, d);
	else if (take_from_queues(d) || !waits || !wants_jobs(&d->set))
		last_try = false;
	else
		last_try = !wait_for_set(&d->set, request->groups, d->wait, take_again, d, NULL);
	if (last_try)
	{
		request->with_groups = true;
		(void) take_again(d);
	}
	xact_call_end(!d->out.durable);

	wait_after_drain = worker_is_drained(request->db, request->worker);
	if (wait_after_drain)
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
	Dequeue d;

	check_call(&d, "dequeue");
	arg_not_null(fcinfo, 0, "queue");
	queue_set_of_name(&d.set, PG_GETARG_TEXT_PP(0));
	begin_call(&d, fcinfo, 1);
	deliveries_begin_rows(&d.out, fcinfo);
	take_or_wait(&d);
	xact_delivered();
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
	Dequeue d;

	check_call(&d, "complete_and_dequeue");
	arg_not_null(fcinfo, 2, "queue");
	queue_set_of_name(&d.set, PG_GETARG_TEXT_PP(2));
	begin_call(&d, fcinfo, 4);
	deliveries_begin_rows(&d.out, fcinfo);
	if ((!PG_ARGISNULL(0) || !PG_ARGISNULL(1)) &&
		finish_complete_one(arg_int64(fcinfo, 0, "job_id"), token_arg(fcinfo, 1),
							PG_ARGISNULL(3) ? NULL : PG_GETARG_JSONB_P(3)))
	{
		d.out.durable = true;
		d.wait = 0;
		CommandCounterIncrement();
	}
	take_or_wait(&d);
	xact_delivered();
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
	Dequeue d;

	check_call(&d, "dequeue_any");
	queue_set_of_arg(&d.set, fcinfo, 0);
	begin_call(&d, fcinfo, 1);
	deliveries_begin_rows(&d.out, fcinfo);
	take_or_wait(&d);
	xact_delivered();
	return (Datum) 0;
}

/*
 * Reads an argument that has a number from min to max for each name of the set. Where it has no
 * number, values stays as it is.
 */
static void
read_each(FunctionCallInfo fcinfo, int argno, const char *name, const QueueSet *set, int min,
		  int max, int *values)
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
	Dequeue d;
	ClaimBudget budget = {0};
	text *jobs;

	check_call(&d, "dequeue_any");
	queue_set_of_arg(&d.set, fcinfo, 0);
	read_each(fcinfo, 7, "max_each", &d.set, 0, PG_INT32_MAX, d.set.max_jobs);
	begin_call(&d, fcinfo, 1);
	read_each(fcinfo, 9, "group_batch_each", &d.set, 1, JOBQ_MAX_LEASE_JOBS, d.group_batch);
	d.max_bytes = arg_int32_range(fcinfo, 8, "max_bytes", 0, 1, PG_INT32_MAX);
	budget.share = d.max_bytes / d.request.max_jobs;
	d.request.budget = d.max_bytes > 0 ? &budget : NULL;
	deliveries_begin_json(&d.out);
	take_or_wait(&d);
	jobs = deliveries_end_json(&d.out);
	xact_delivered();
	if (jobs == NULL)
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(jobs);
}
