/*-------------------------------------------------------------------------
 *
 * enqueue_relayed.c
 *		jobq._enqueue_relayed(): enqueues a relayed job on a shard exactly once.
 *
 * A relay retries a call whose outcome is unknown, so the shard records each job's key and assigned
 * ID. Anyone who could forge such a key could make the job vanish. The keys are therefore private
 * to the calling role, and out of reach of once().
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/fmgrprotos.h"
#include "utils/numeric.h"

#include "api/enqueue.h"
#include "api/enqueue_json.h"
#include "api/once.h"
#include "base/args.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"

PG_FUNCTION_INFO_V1(jobq_enqueue_relayed);

#define RELAY_KEY_TTL_USECS (3 * USECS_PER_DAY)

/* Disallow arguments that would refer to job IDs in the source database. */
#define RELAY_DISALLOWED_ARGS (ARG_BIT(ARG_AFTER) | ARG_BIT(ARG_BATCH))

/*
 * _enqueue_relayed(key, queue, payload, options): enqueue a job and return its ID. If the current
 * user has used the same key within the last three days, just return the original job's ID.
 *
 * Errors: same as enqueue_with_options() and once().
 */
Datum
jobq_enqueue_relayed(PG_FUNCTION_ARGS)
{
	LOCAL_FCINFO(call, NUM_ENQUEUE_ARGS);
	DbSlot *db = check_call_allowed("_enqueue_relayed", CALL_WRITES);
	text *key = arg_text(fcinfo, 0, "key", JOBQ_MAX_NAME);
	const char *role = GetUserNameFromId(GetUserId(), false);
	JsonbValue id = {.type = jbvNumeric};
	Jsonb *stored_id;
	int64 job_id;

	arg_not_null(fcinfo, 0, "key");
	(void) privileges_require_queue_arg(fcinfo, 1, PRIVILEGE_ENQUEUE);
	if (!once_acquire_key(db, key, role, RELAY_KEY_TTL_USECS, &stored_id))
	{
		if (stored_id == NULL)
			elog(ERROR, "deduplication record for relayed job has no job ID");
		return DirectFunctionCall1(jsonb_int8, JsonbPGetDatum(stored_id));
	}
	enqueue_init_fcinfo(call);
	call->args[ARG_QUEUE] = fcinfo->args[1];
	call->args[ARG_PAYLOAD] = fcinfo->args[2];
	job_id = DatumGetInt64(
		enqueue_with_options(call, arg_json_object(fcinfo, 3, "options"), RELAY_DISALLOWED_ARGS));
	id.val.numeric = int64_to_numeric(job_id);
	once_store_result(db, key, role, JsonbValueToJsonb(&id));
	PG_RETURN_INT64(job_id);
}
