/*-------------------------------------------------------------------------
 *
 * dequeue_any.c
 *		jobq.dequeue_any(): takes jobs of several queues, and waits for a job of any of them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "funcapi.h"
#include "utils/array.h"

#include "api/dequeue.h"
#include "api/wait.h"
#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/drained_worker.h"
#include "jobs/session_liveness.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_dequeue_any);

/* A call of dequeue_any(). */
typedef struct DequeueAny
{
	ClaimRequest request; /* max_jobs is for all queues together */
	int nqueues;
	text *names[JOBQ_MAX_ANY_QUEUES];
	int max_each[JOBQ_MAX_ANY_QUEUES];
	ReturnSetInfo *rsinfo;
	bool may_be_lost;
	int expired;
} DequeueAny;

/*
 * Takes jobs of one queue after the other, until the call has as many as it wants. Returns true if
 * it has taken any, or has ended jobs that had expired, or if the worker is drained. Also called
 * after each wake-up.
 */
static bool
take(void *arg)
{
	DequeueAny *a = arg;
	int taken = 0;

	a->request.db = call_check("dequeue_any", CALL_TAKES);
	if (worker_is_drained(a->request.db, a->request.worker))
		return true;
	for (int i = 0; i < a->nqueues && taken < a->request.max_jobs; i++)
	{
		ClaimRequest one = a->request;

		one.queue = privileges_queue(a->names[i], PRIVILEGE_CONSUME);
		one.max_jobs = Min(a->max_each[i], a->request.max_jobs - taken);
		taken += dequeue_once(&one, a->rsinfo, &a->may_be_lost);
	}
	return taken > 0 || a->expired > 0;
}

/*
 * Reads the argument max_each, and leaves out the queues of which the caller wants no job now. So
 * no wake-up for such a job reaches this session.
 */
static void
read_max_each(FunctionCallInfo fcinfo, int argno, DequeueAny *a)
{
	Datum *elements;
	bool *nulls;
	int wanted = 0;
	int n = 0;

	if (!PG_ARGISNULL(argno))
	{
		ArrayType *array = PG_GETARG_ARRAYTYPE_P(argno);

		deconstruct_array(array, INT4OID, sizeof(int32), true, TYPALIGN_INT, &elements, &nulls, &n);
		if (ARR_NDIM(array) != 1 || n != a->nqueues)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("max_each must have as many elements as queues")));
	}
	for (int i = 0; i < a->nqueues; i++)
	{
		int most = n == 0 || nulls[i] ? a->request.max_jobs : DatumGetInt32(elements[i]);

		if (most < 0)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("max_each must not contain negative numbers")));
		if (most == 0)
			continue;
		a->names[wanted] = a->names[i];
		a->max_each[wanted++] = most;
	}
	a->nqueues = wanted;
}

/*
 * jobq.dequeue_any(): takes up to max_jobs jobs of the queues, in the order of the array, and
 * returns them with the names of their queues. If there is none, waits for one.
 *
 * Errors: those of dequeue(), for each of the queues.
 */
Datum
jobq_dequeue_any(PG_FUNCTION_ARGS)
{
	QueueInfo *queues[JOBQ_MAX_ANY_QUEUES];
	DequeueAny a = {.may_be_lost = true};
	int64 wait;

	a.request.db = call_check("dequeue_any", CALL_TAKES);
	a.nqueues = arg_queues(fcinfo, 0, a.names);
	a.request.expired = &a.expired;
	wait = dequeue_read_args(fcinfo, 1, &a.request);
	for (int i = 0; i < a.nqueues; i++)
		(void) privileges_queue(a.names[i], PRIVILEGE_CONSUME);
	read_max_each(fcinfo, 7, &a);
	for (int i = 0; i < a.nqueues; i++)
		queues[i] = privileges_queue(a.names[i], PRIVILEGE_CONSUME);
	InitMaterializedSRF(fcinfo, 0);
	a.rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	liveness_watch_client();
	xact_call_begin(a.request.db);
	if (!dequeue_is_drained(&a.request, NULL, &wait) && !take(&a) && wait > 0 && a.nqueues > 0 &&
		!wait_for_queues(queues, a.nqueues, a.request.groups, wait, take, &a))
	{
		/* The session does not wait any longer, so it may lock tickets of groups. */
		a.request.with_groups = true;
		(void) take(&a);
	}
	xact_call_end(a.may_be_lost);
	dequeue_tell_drained(&a.request);
	return (Datum) 0;
}
