/*-------------------------------------------------------------------------
 *
 * store_failure.c
 *		Access to jobq_internal.failure, which holds the failed attempts of live jobs.
 *
 * When a job finishes, its failures are moved to a jsonb array in its history or dead-letter row.
 * Redriving a dead letter restarts attempt numbering at 1, so earlier failures have attempt numbers
 * of 0 or less.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"

#include "base/jsonb_push.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_failure.h"

/* Store a LostLease in the three consecutive columns starting at token_att. */
void
store_lost_lease_fill(TupleTableSlot *slot, int token_att, const LostLease *lease)
{
	if (lease->token != 0)
		slot_set(slot, token_att, Int64GetDatum(lease->token));
	slot_set(slot, token_att + 1, TimestampTzGetDatum(lease->started));
	if (lease->worker)
		slot_set(slot, token_att + 2, PointerGetDatum(lease->worker));
}

/*
 * Read a LostLease from the three columns starting at token_att. Null columns are read as zero. The
 * worker name is copied into the current memory context.
 */
void
store_lost_lease_read(TupleTableSlot *slot, int token_att, LostLease *lease)
{
	bool isnull;
	Datum datum = slot_datum(slot, token_att, &isnull);

	lease->token = isnull ? 0 : DatumGetInt64(datum);
	datum = slot_datum(slot, token_att + 1, &isnull);
	lease->started = isnull ? 0 : DatumGetTimestampTz(datum);
	datum = slot_datum(slot, token_att + 2, &isnull);
	lease->worker = isnull ? NULL : DatumGetTextPCopy(datum);
}

/*
 * Add a failed attempt. The lease's token must be 0, unless the lease has expired and its worker
 * can still complete the job.
 */
void
store_failure_insert(const FailureRow *row)
{
	StoreTable *failure = store_open(TABLE_FAILURE);
	TupleTableSlot *slot = store_insert_slot(failure, 0);

	slot_set(slot, Anum_failure_job_id, Int64GetDatum(row->job_id));
	slot_set(slot, Anum_failure_queue_id, Int32GetDatum(row->queue_id));
	slot_set(slot, Anum_failure_at, TimestampTzGetDatum(row->at));
	slot_set(slot, Anum_failure_attempt, Int32GetDatum(row->attempt));
	if (row->error)
		slot_set(slot, Anum_failure_error, PointerGetDatum(row->error));
	if (row->lease)
		store_lost_lease_fill(slot, Anum_failure_token, row->lease);
	slot_set(slot, Anum_failure_is_free, BoolGetDatum(row->is_free));
	if (row->retry_at != 0)
		slot_set(slot, Anum_failure_retry_at, TimestampTzGetDatum(row->retry_at));
	store_insert(failure, &slot, 1);
	store_close(failure);
}

/* Return true if one of a live job's failures scheduled a retry for exactly this time. */
bool
store_failure_has_retry_at(Snapshot snapshot, int64 job_id, TimestampTz time)
{
	StoreTable *failure = store_open_read(TABLE_FAILURE);
	StoreScan scan;
	bool found = false;

	store_scan_by_id(&scan, failure, INDEX_FAILURE_JOB, snapshot, job_id);
	while (!found && store_scan_next(&scan))
	{
		bool isnull;
		Datum retry_at = slot_datum(scan.slot, Anum_failure_retry_at, &isnull);

		found = !isnull && DatumGetTimestampTz(retry_at) == time;
	}
	store_scan_end(&scan);
	store_close(failure);
	return found;
}

/* Find a live job's most recent failed attempt. Returns false if none is visible. */
bool
store_failure_find_last(Snapshot snapshot, int64 job_id, LastFailure *last)
{
	StoreTable *failure = store_open(TABLE_FAILURE);
	StoreScan scan;
	bool found = false;

	store_scan_by_id(&scan, failure, INDEX_FAILURE_JOB, snapshot, job_id);
	while (store_scan_next(&scan))
	{
		last->tid = scan.slot->tts_tid;
		last->attempt = DatumGetInt32(slot_value(scan.slot, Anum_failure_attempt));
		last->at = DatumGetTimestampTz(slot_value(scan.slot, Anum_failure_at));
		store_lost_lease_read(scan.slot, Anum_failure_token, &last->lease);
		last->is_free = DatumGetBool(slot_value(scan.slot, Anum_failure_is_free));
		found = true;
	}
	store_scan_end(&scan);
	store_close(failure);
	return found;
}

/* Delete a failed attempt returned by store_failure_find_last(). */
void
store_failure_delete(const LastFailure *failure)
{
	StoreTable *table = store_open(TABLE_FAILURE);
	ItemPointerData tid = failure->tid;

	(void) store_delete(table, &tid, true);
	store_close(table);
}

/* Add a nullable timestamp column to the jsonb object being built. */
void
store_push_timestamp(JsonbInState *state, const char *key, TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum time = slot_datum(slot, attnum, &isnull);

	jsonb_push_string(state, key, isnull ? NULL : json_format_time(DatumGetTimestampTz(time)));
}

/* Add a nullable text column to the jsonb object being built. */
static void
push_text(JsonbInState *state, const char *key, TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	jsonb_push_string(state, key, isnull ? NULL : TextDatumGetCString(value));
}

/* Append a jobq_internal.failure row to the jsonb array being built. */
static void
push_failure(JsonbInState *state, TupleTableSlot *slot)
{
	jsonb_push(state, WJB_BEGIN_OBJECT);
	jsonb_push_number(state, "attempt", DatumGetInt32(slot_value(slot, Anum_failure_attempt)));
	store_push_timestamp(state, "finished_at", slot, Anum_failure_at);
	push_text(state, "error", slot, Anum_failure_error);
	store_push_timestamp(state, "started_at", slot, Anum_failure_started);
	push_text(state, "worker", slot, Anum_failure_worker);
	jsonb_push(state, WJB_END_OBJECT);
}

/*
 * Delete a job's failures and return them as a jsonb array, in attempt order. Sets *isnull if there
 * are none.
 */
Datum
store_failures_extract(int64 job_id, bool *isnull)
{
	StoreTable *failure = store_open(TABLE_FAILURE);
	Snapshot snapshot = store_get_snapshot();
	JsonbInState state = {0};
	StoreScan scan;
	Datum result = (Datum) 0;

	store_scan_by_id(&scan, failure, INDEX_FAILURE_JOB, snapshot, job_id);
	while (store_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		if (!jsonb_in_progress_compat(&state))
			jsonb_push(&state, WJB_BEGIN_ARRAY);
		push_failure(&state, scan.slot);
		(void) store_delete(failure, &tid, true);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(failure);
	*isnull = !jsonb_in_progress_compat(&state);
	if (!*isnull)
		result = JsonbPGetDatum(jsonb_push_finish(&state, WJB_END_ARRAY));
	return result;
}

/*
 * Like store_failures_extract(), but use the given snapshot and don't delete anything. If there are
 * any failures, *last_attempt and *last_error are set to the latest one's attempt number and a copy
 * of its error (which may be NULL).
 */
Datum
store_failures_read(Snapshot snapshot, int64 job_id, bool *isnull, text **last_error,
					int32 *last_attempt)
{
	StoreTable *failure = store_open_read(TABLE_FAILURE);
	JsonbInState state = {0};
	StoreScan scan;
	Datum error;
	bool no_error;

	store_scan_by_id(&scan, failure, INDEX_FAILURE_JOB, snapshot, job_id);
	while (store_scan_next(&scan))
	{
		if (!jsonb_in_progress_compat(&state))
			jsonb_push(&state, WJB_BEGIN_ARRAY);
		push_failure(&state, scan.slot);
		*last_attempt = DatumGetInt32(slot_value(scan.slot, Anum_failure_attempt));
		error = slot_datum(scan.slot, Anum_failure_error, &no_error);
		*last_error = no_error ? NULL : DatumGetTextPCopy(error);
	}
	store_scan_end(&scan);
	store_close(failure);
	*isnull = !jsonb_in_progress_compat(&state);
	if (*isnull)
		return (Datum) 0;
	return JsonbPGetDatum(jsonb_push_finish(&state, WJB_END_ARRAY));
}

void
store_failures_delete(int64 job_id)
{
	StoreTable *failure = store_open(TABLE_FAILURE);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;

	store_scan_by_id(&scan, failure, INDEX_FAILURE_JOB, snapshot, job_id);
	while (store_scan_next(&scan))
	{
		ItemPointerData tid = scan.slot->tts_tid;

		(void) store_delete(failure, &tid, true);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(failure);
}
