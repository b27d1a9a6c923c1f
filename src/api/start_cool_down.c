/*-------------------------------------------------------------------------
 *
 * start_cool_down.c
 *		jobq.cool_down(): holds back jobs after an external service has asked a worker to back off.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/args.h"
#include "base/clock.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/claims/cool_down.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_cool_down);

/*
 * cool_down(queue, delay, group_key): prevent jobs from starting for the given interval. This
 * applies to one group if group_key is given, and otherwise to the queue and all queues that share
 * its limits. An existing cool-down is never shortened.
 *
 * Errors: 42501 or 42704 for the queue; 22004 or 22023 for an invalid argument.
 */
Datum
jobq_cool_down(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("cool_down", CALL_WRITES);
	QueueInfo *queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_CONSUME);
	int64 delay = arg_interval(fcinfo, 1, "delay", 0, 0, COOL_DOWN_MAX_USECS);
	text *key = arg_name_or_none(fcinfo, 2, "group_key",
								 "Omit the argument to apply the cool-down to the whole queue.");

	arg_not_null(fcinfo, 1, "delay");
	xact_call_begin(db);
	if (delay > 0)
		cool_down_begin(queue, key, timestamp_add(clock_now(), delay));
	xact_call_end(false);
	PG_RETURN_VOID();
}
