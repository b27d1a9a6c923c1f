/*-------------------------------------------------------------------------
 *
 * start_step.c
 *		jobq._start_step(): counts the starts of a step that has its own attempts (rule 26).
 *
 * A worker calls it before each start, so a start counts even if the worker then crashes. The row
 * records the total, and how many of those starts the latest run has made. That lets a run repeat
 * or take back its report without knowing what earlier runs have done.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/numeric.h"

#include "api/extend.h"
#include "base/args.h"
#include "base/limits.h"
#include "jobs/workflows/step.h"
#include "store/store_step.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_start_step);

/* Record that this run has made "starts" starts, if allowed. Returns the call's status. */
static const char *
count_starts(StoreTable *step, QueueInfo *queue, const LeaseItem *item, text *name, int32 starts,
			 int32 max_attempts)
{
	JsonbValue number = {.type = jbvNumeric, .val.numeric = int64_to_numeric(starts)};
	Snapshot snapshot = store_get_snapshot();
	bool exists =
		store_step_fetch(step, snapshot, item->job_id, STEP_KIND_STARTS, PointerGetDatum(name));
	TupleTableSlot *old = step->read_slot;
	int32 reported = 0;
	int64 total = exists ? slot_int32_or_zero(old, Anum_step_attempt) : 0;
	TupleTableSlot *row;

	if (exists && DatumGetInt64(slot_value(old, Anum_step_token)) == item->token)
		reported = DatumGetInt32(DirectFunctionCall1(jsonb_int4, slot_value(old, Anum_step_value)));
	store_release_snapshot(snapshot);
	total += starts - reported;
	if (starts > reported && item->status == ITEM_CANCEL_REQUESTED)
		return "cancel";
	if (starts > reported && total > max_attempts)
		return "none";
	if (!exists && store_step_count(item->job_id, STEP_KIND_STARTS) >= JOBQ_MAX_STEPS)
		check_step_write_result(STEP_TOO_MANY, item->job_id, queue);

	row = store_step_fill(step, item->job_id, STEP_KIND_STARTS, PointerGetDatum(name), item->token,
						  JsonbValueToJsonb(&number));
	slot_set(row, Anum_step_attempt, Int32GetDatum((int32) total));
	if (!exists)
		store_insert(step, &row, 1);
	else if (store_update(step, &old->tts_tid, row) != TM_Ok)
		report_lease_lost(item->job_id);
	return total < max_attempts ? "ok" : "last";
}

/*
 * _start_step(job_id, token, name, starts, max_attempts): see the SQL comment. Takes the same locks
 * as step(). The commit is synchronous, because the step starts as soon as we return.
 *
 * Errors: 22004, 22023, JQ001, JQ003, 25006.
 */
Datum
jobq_start_step(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("_start_step", CALL_USES_TOKEN);
	LeaseItem item = {.job_id = arg_int64(fcinfo, 0, "job_id"), .token = get_token_arg(fcinfo, 1)};
	text *name = arg_text(fcinfo, 2, "name", JOBQ_MAX_NAME);
	int32 starts = arg_int32_range(fcinfo, 3, "starts", 1, 0, PG_INT32_MAX);
	int32 max_attempts = arg_int32_range(fcinfo, 4, "max_attempts", 1, 1, PG_INT32_MAX);
	LeaseList list;
	QueueInfo *queue;
	StoreTable *step;
	const char *status;

	arg_not_null(fcinfo, 2, "name");
	xact_call_begin(db);
	queue = require_lease_queue(&list, &item);
	steps_mark_in_use(queue);
	if (!step_lock_job(&item.entry->lease, item.position, LEASE_NO_KEY_UPDATE))
		report_lease_lost(item.job_id);
	step = store_open(TABLE_STEP);
	status = count_starts(step, queue, &item, name, starts, max_attempts);
	store_close(step);
	lease_list_close(&list);
	xact_call_end(false);
	return CStringGetTextDatum(status);
}
