/*-------------------------------------------------------------------------
 *
 * finished_waits.c
 *		jobq._finished_waits(): what a job's earlier calls of suspend() and await() returned.
 *
 * A workflow replays from the top each time it resumes. If it repeated every earlier call, n waits
 * would cost n * n / 2 round trips, so the client libraries fetch all the answers at once. The
 * result is only a cache. For anything that is missing, a library makes the call as usual.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/builtins.h"

#include "api/extend.h"
#include "base/args.h"
#include "base/json_text.h"
#include "cache/installation.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/signal.h"
#include "store/job_outcome.h"
#include "store/store_entry_scan.h"
#include "store/store_outcome.h"
#include "store/store_step.h"

PG_FUNCTION_INFO_V1(jobq_finished_waits);

/* Stop adding entries once the result has reached this size. */
#define MAX_RESULT_BYTES (16 * 1024 * 1024)

/* Append a comma, unless this is the first entry of a JSON object. */
static void
begin_entry(StringInfo json)
{
	if (json->data[json->len - 1] != '{')
		appendStringInfoChar(json, ',');
}

static void
append_text_or_null(StringInfo json, const text *value)
{
	if (value == NULL)
		appendStringInfoString(json, "null");
	else
		json_append_string(json, VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value));
}

static void
append_jsonb_or_null(StringInfo json, const Jsonb *value)
{
	if (value == NULL)
		appendStringInfoString(json, "null");
	else
		json_append(json, &DatumGetJsonbP(PointerGetDatum(value))->root);
}

/* Append an entry for each of the job's waits that has received its signal or timed out. */
static void
append_waits(StringInfo json, Snapshot snapshot, int64 job_id)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	StoreScan scan;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_WAIT);
	while (json->len < MAX_RESULT_BYTES && store_scan_next(&scan))
	{
		TupleTableSlot *row = scan.slot;
		bool has_signal;

		CHECK_FOR_INTERRUPTS();
		if (slot_attisnull(row, Anum_step_outcome))
			continue;
		has_signal = DatumGetChar(slot_value(row, Anum_step_outcome)) == SIGNAL_RECEIVED;
		begin_entry(json);
		append_text_or_null(json, slot_text(row, Anum_step_name));
		appendStringInfo(json,
						 ":{\"status\":\"%s\",\"payload\":", has_signal ? "signal" : "timeout");
		append_jsonb_or_null(json, slot_attisnull(row, Anum_step_value)
									   ? NULL
									   : DatumGetJsonbP(slot_value(row, Anum_step_value)));
		appendStringInfoChar(json, '}');
	}
	store_scan_end(&scan);
	store_close(step);
}

/* Append an entry for each of the job's children that has finished. */
static void
append_children(StringInfo json, Snapshot snapshot, int64 job_id)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	OutcomeLookup child = {.read_only = true};
	StoreScan scan;

	store_members_scan(&scan, member, snapshot, job_id, 0);
	while (json->len < MAX_RESULT_BYTES && store_scan_next(&scan))
	{
		int64 id = DatumGetInt64(slot_value(scan.slot, Anum_member_job_id));

		CHECK_FOR_INTERRUPTS();
		if (!slot_bool(scan.slot, Anum_member_child) || !outcome_find(&child, snapshot, id) ||
			child.outcome == OUTCOME_NONE)
			continue;
		begin_entry(json);
		appendStringInfo(json, "\"" INT64_FORMAT "\":{\"state\":\"%s\",\"result\":", id,
						 store_outcome_name(child.outcome));
		append_jsonb_or_null(json, child.row.result);
		appendStringInfoString(json, ",\"error\":");
		append_text_or_null(json, child.row.error);
		appendStringInfoChar(json, '}');
	}
	store_scan_end(&scan);
	outcome_lookup_close(&child);
	store_close(member);
}

/*
 * _finished_waits(job_id, token): return the job's resolved waits and finished children as JSON.
 * Takes no row locks.
 *
 * If the job's cancellation has been requested, that may be why its children have finished. We then
 * leave them out, so that the worker calls await() and learns of the cancellation.
 *
 * Errors: 22004 for a null argument; JQ001 if the lease is lost.
 */
Datum
jobq_finished_waits(PG_FUNCTION_ARGS)
{
	LeaseItem item = {0};
	LeaseList list;
	Snapshot snapshot;
	StringInfoData json;

	(void) check_call_allowed("_finished_waits", CALL_USES_TOKEN);
	item.job_id = arg_int64(fcinfo, 0, "job_id");
	item.token = get_token_arg(fcinfo, 1);
	/* Take the snapshot first, so that we notice any cancellation whose effects it can see. */
	snapshot = store_get_snapshot();
	require_lease(&list, &item);

	initStringInfo(&json);
	appendStringInfoString(&json, "{\"waits\":{");
	append_waits(&json, snapshot, item.job_id);
	appendStringInfoString(&json, "},\"children\":{");
	if (item.status != ITEM_CANCEL_REQUESTED)
		append_children(&json, snapshot, item.job_id);
	appendStringInfoString(&json, "}}");

	lease_list_close(&list);
	store_release_snapshot(snapshot);
	PG_RETURN_TEXT_P(cstring_to_text_with_len(json.data, json.len));
}
