/*-------------------------------------------------------------------------
 *
 * backoff.c
 *		How long a failed job waits before its next attempt.
 *
 * With base b, and n as the number of attempts that the job has used:
 *	fixed				b
 *	linear				b * n
 *	exponential			b * 2^(n-1)
 *	exponential_jitter	a random time between half of that and all of it
 *	function			the result of f(n, error); exponential_jitter if that gives none
 *
 * No result is longer than backoff_cap. Without one, the built-in strategies stop at DEFAULT_CAP,
 * or at b if that is longer. Strategies that grow give at least 1 ms, so that a job with a base of
 * 0 does not fail again and again without a pause.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "common/pg_prng.h"
#include "utils/acl.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "cache/handler_cache.h"
#include "jobs/backoff.h"
#include "jobs/backoff_call.h"

#define MIN_GROWING_DELAY INT64CONST(1000)
#define DEFAULT_CAP (10 * USECS_PER_MINUTE)

/* Returns true if the function has the signature f(int, text) returns interval. */
bool
backoff_function_fits(Oid oid)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid));
	Form_pg_proc form;
	bool result;

	if (!HeapTupleIsValid(tuple))
		return false;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	result = form->prokind == PROKIND_FUNCTION && !form->proretset &&
			 form->prorettype == INTERVALOID && form->pronargs == 2 &&
			 form->proargtypes.values[0] == INT4OID && form->proargtypes.values[1] == TEXTOID;
	ReleaseSysCache(tuple);
	return result;
}

/* Returns the owner of a queue, who runs its backoff function. Raises 42704 if it was dropped. */
Oid
backoff_owner(const char *owner)
{
	Oid role = get_role_oid(owner, true);

	if (!OidIsValid(role))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("the owner of the queue does not exist any more")));
	return role;
}

/* Returns a backoff function. Raises an error if it is gone, or if the role cannot call it. */
Oid
backoff_function(const char *signature, Oid role)
{
	Oid function = function_by_signature(signature, false);

	if (!backoff_function_fits(function))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("%s is no longer a function f(int, text) returns interval", signature)));
	handler_check_execute(function, role, signature);
	function_check_owner(function, role);
	return function;
}

/*
 * Returns the result of the queue's backoff function in microseconds. If the function fails or
 * cannot be called, or if its result is NULL or out of range, raises a warning and returns -1.
 */
static int64
call_function(QueueInfo *queue, int attempt, const text *error)
{
	const char *failure;
	int64 delay = backoff_call(queue, attempt, error, &failure);

	if (failure)
		ereport(WARNING,
				(errmsg("backoff function of queue \"%s\" failed: %s", queue->name, failure),
				 errdetail("The job waits for the default backoff instead."),
				 errhint("Correct the function, or choose another backoff with "
						 "jobq.alter_queue().")));
	return delay;
}

/*
 * Returns how many microseconds the job waits after this failed attempt, counted from 1. error is
 * the message of the failure, or NULL.
 */
int64
backoff_delay(QueueInfo *queue, int attempt, const text *error)
{
	int64 delay = -1;
	bool jitter = queue->backoff == BACKOFF_EXPONENTIAL_JITTER;

	if (queue->backoff == BACKOFF_FUNCTION && queue->backoff_function && queue->backoff_confirmed)
		delay = call_function(queue, attempt, error);
	if (delay < 0)
	{
		jitter = jitter || queue->backoff == BACKOFF_FUNCTION;
		delay = queue->backoff_base;
		if (queue->backoff == BACKOFF_LINEAR)
			delay = saturating_mul(delay, attempt);
		else if (queue->backoff != BACKOFF_FIXED)
			delay = attempt > 62 ? (delay > 0 ? PG_INT64_MAX : 0)
								 : saturating_mul(delay, INT64CONST(1) << (attempt - 1));
		if (queue->backoff != BACKOFF_FIXED)
			delay = Max(delay, MIN_GROWING_DELAY);
		if (queue->backoff_cap == PG_INT64_MAX)
			delay = Min(delay, Max(DEFAULT_CAP, queue->backoff_base));
	}
	delay = Min(Min(delay, queue->backoff_cap), JOBQ_MAX_DELAY_USECS);
	if (jitter)
		delay = delay - (int64) (pg_prng_double(&pg_global_prng_state) * (double) (delay / 2));
	return delay;
}
