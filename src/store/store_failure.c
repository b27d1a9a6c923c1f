/*-------------------------------------------------------------------------
 *
 * store_failure.c
 *		Failed attempts of live jobs: the rows of jobq_internal.failure.
 *
 * When the job ends, its failures move into the history or the dead letter, as a jsonb array.
 * Attempts count from 1 again when a dead letter is redriven. Failures from before then have
 * attempt numbers of 0 and less.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"
#include "utils/datetime.h"
#include "utils/json.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"

#include "base/jsonb_push.h"
#include "store/store.h"

/* Sets the three columns of the lease of an attempt. token_att is the number of the first one. */
void
store_lost_lease_fill(TupleTableSlot *slot, int token_att, const LostLease *lease)
{
	if (lease->token != 0)
		slot_set(slot, token_att, Int64GetDatum(lease->token));
	slot_set(slot, token_att + 1, TimestampTzGetDatum(lease->started));
	if (lease->worker)
		slot_set(slot, token_att + 2, PointerGetDatum(lease->worker));
}

/* Reads them. worker is a copy in the current memory context. Without a token, all are 0. */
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
 * Adds a failed attempt. The lease's token must be 0, unless the lease has expired and its worker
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

/* Returns true if one of a live job's failures scheduled a retry for exactly this time. */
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

/* Finds the last failed attempt of a live job. Returns false if the snapshot shows none. */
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

/* Deletes a failed attempt that store_failure_find_last() has found. */
void
store_failure_delete(const LastFailure *failure)
{
	StoreTable *table = store_open(TABLE_FAILURE);
	ItemPointerData tid = failure->tid;

	(void) store_delete(table, &tid, true);
	store_close(table);
}

/* Adds a time from a row, which can be null, to the object that is being built. */
void
store_push_timestamp(JsonbInState *state, const char *key, TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum time = slot_datum(slot, attnum, &isnull);

	jsonb_push_string(state, key,
					  isnull ? NULL : JsonEncodeDateTime(NULL, time, TIMESTAMPTZOID, NULL));
}

/* Does the same for a text. */
static void
push_text(JsonbInState *state, const char *key, TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	jsonb_push_string(state, key, isnull ? NULL : TextDatumGetCString(value));
}

/* Adds a row of jobq_internal.failure to the array that is being built. */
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
 * Deletes the failures of a job and returns them as a jsonb array in the order of the attempts.
 * Sets *isnull if there are none.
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
 * Returns the failures that the snapshot shows, like store_failures_extract(), but does not delete
 * them. If there are any, sets *last_error to a copy of the last error text, or to NULL if it has
 * none, and *last_attempt to its attempt number.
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
