/*-------------------------------------------------------------------------
 *
 * store_job.c
 *		Updates the rows of live jobs.
 *
 * The caller must own the job, and passes its row in a slot from store_create_slot(). On return,
 * the slot holds the updated tuple and its TID.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/detoast.h"
#include "access/xact.h"

#include "base/json_size.h"
#include "store/store.h"
#include "store/store_dependency.h"
#include "store/store_job.h"
#include "store/store_lease.h"
#include "store/store_lease_lock.h"

typedef struct ColumnUpdate
{
	int column;
	Datum value;
	bool isnull;
} ColumnUpdate;

/* Update n columns, then advance the command counter so that the row can be updated again. */
static void
update_columns(StoreTable *t, TupleTableSlot *job, const ColumnUpdate *values, int n)
{
	int64 id = DatumGetInt64(slot_value(job, Anum_job_id));
	TupleTableSlot *row;

	if (!store_lock_latest(t, job, LockTupleNoKeyExclusive))
		store_report_corrupt_job(id, "was deleted, but its lease still exists");
	row = store_copy_to_insert_slot(t, job, Natts_job);
	for (int i = 0; i < n; i++)
	{
		slot_set(row, values[i].column, values[i].value);
		row->tts_isnull[values[i].column - 1] = values[i].isnull;
	}
	if (store_update_guarded(t, id, &job->tts_tid, row) != TM_Ok)
		elog(ERROR, "job " INT64_FORMAT " was concurrently modified while locked", id);
	ExecMaterializeSlot(row); /* its datums still point into the old tuple */
	ExecCopySlot(job, row);
	job->tts_tid = row->tts_tid;
	CommandCounterIncrement();
}

/*
 * Record that a job no longer belongs to this lease. The update also makes lock attempts fail for
 * any transaction that read the old version of the row. A job that has started keeps its handler's
 * attempt limit, and no longer counts as unrunnable.
 */
void
store_job_mark_left_lease(StoreTable *t, TupleTableSlot *job, const Lease *lease, LeaseExit how)
{
	ColumnUpdate values[] = {
		{Anum_job_left_token, Int64GetDatum(lease->token), false},
		{Anum_job_unstarted, BoolGetDatum(how == EXIT_UNSTARTED), false},
		{Anum_job_yielded, BoolGetDatum(how == EXIT_YIELDED), false},
		{Anum_job_no_handler, 0, true},
		{Anum_job_no_transaction, 0, true},
		{Anum_job_handler_attempts, Int32GetDatum(lease->handler_attempts), false}};

	update_columns(t, job, values, how == EXIT_UNSTARTED ? 2 : lease->handler_attempts > 0 ? 6 : 5);
}

/*
 * Like store_delete_latest(), but only while the job still belongs to the lease with this token.
 * Returns false, without holding a lock, if it was concurrently removed from the lease.
 */
bool
store_job_delete_leased(StoreTable *t, TupleTableSlot *job, int64 token)
{
	TM_Result result;

	while ((result = store_delete(t, &job->tts_tid, true)) == TM_Updated)
	{
		int64 id = DatumGetInt64(slot_value(job, Anum_job_id));
		Snapshot snapshot = store_get_snapshot();
		bool still_leased =
			store_job_fetch(t, snapshot, id, NULL, job) && !store_job_left_lease(job, token);

		store_release_snapshot(snapshot);
		if (!still_leased)
			return false;
	}
	return result == TM_Ok;
}

/* Set a boolean column to true, skipping the update if it already is. */
void
store_job_set_flag(StoreTable *t, TupleTableSlot *job, int column)
{
	if (!slot_bool(job, column))
		update_columns(t, job, &(ColumnUpdate) {column, BoolGetDatum(true), false}, 1);
}

/* Set a pending job's earliest start time. */
void
store_job_set_run_at(StoreTable *t, TupleTableSlot *job, TimestampTz run_at)
{
	update_columns(t, job, &(ColumnUpdate) {Anum_job_run_at, TimestampTzGetDatum(run_at), false},
				   1);
}

/* Record which worker returned the job and why, along with its new ticket's timestamp. */
void
store_job_set_returned(StoreTable *t, TupleTableSlot *job, const text *returned, WorkerLacks lacked,
					   TimestampTz since)
{
	ColumnUpdate values[] = {
		{Anum_job_run_at, TimestampTzGetDatum(since), false},
		{Anum_job_returned, PointerGetDatum(returned), false},
		{Anum_job_no_handler, BoolGetDatum(true), lacked != LACKS_HANDLER},
		{Anum_job_no_transaction, BoolGetDatum(true), lacked != LACKS_TRANSACTION}};

	update_columns(t, job, values, lacked == LACKS_NOTHING ? 2 : lengthof(values));
}

/* Set a job to run as soon as all its dependencies have finished, whatever their outcomes. */
void
store_job_set_awaiting(StoreTable *t, TupleTableSlot *job, TimestampTz now)
{
	ColumnUpdate values[] = {{Anum_job_after_dead, CharGetDatum(AFTER_DEAD_RUN), false},
							 {Anum_job_awaited, BoolGetDatum(true), false},
							 {Anum_job_run_at, TimestampTzGetDatum(now), false}};
	bool no_policy;
	bool no_start;
	Datum policy = slot_datum(job, Anum_job_after_dead, &no_policy);
	Datum start = slot_datum(job, Anum_job_run_at, &no_start);
	bool is_delayed = !no_start && DatumGetTimestampTz(start) > now;

	if (is_delayed || no_policy || DatumGetChar(policy) != AFTER_DEAD_RUN ||
		!slot_bool(job, Anum_job_awaited))
		update_columns(t, job, values, is_delayed ? 3 : 2);
}

/*
 * Set a job's consecutive crash count and add to its free attempts. The update is skipped if
 * nothing would change.
 */
void
store_job_set_crashes(StoreTable *t, TupleTableSlot *job, int crashes, int extra_free_attempts)
{
	ColumnUpdate values[] = {
		{Anum_job_crashes, Int32GetDatum(crashes), false},
		{Anum_job_free_attempts,
		 Int32GetDatum(slot_int32_or_zero(job, Anum_job_free_attempts) + extra_free_attempts),
		 false}};

	if (crashes != slot_int32_or_zero(job, Anum_job_crashes) || extra_free_attempts != 0)
		update_columns(t, job, values, lengthof(values));
}

/* Record the wait that is suspending a job. NULL forgets it, and skips the update if possible. */
void
store_job_set_last_wait(StoreTable *t, TupleTableSlot *job, const text *wait)
{
	if (wait || !slot_attisnull(job, Anum_job_last_wait))
		update_columns(t, job, &(ColumnUpdate) {Anum_job_last_wait, PointerGetDatum(wait), !wait},
					   1);
}

/* Return the payload_bytes column for a payload. See store_job_set_payload() for size_bound. */
static ColumnUpdate
payload_bytes_column(Datum payload, int64 size_bound)
{
	if (toast_raw_datum_size(payload) - VARHDRSZ < JSON_LARGE_BYTES)
		return (ColumnUpdate) {Anum_job_payload_bytes, 0, true};
	return (ColumnUpdate) {Anum_job_payload_bytes,
						   Int32GetDatum(size_bound > 0 ? size_bound : json_datum_size(payload)),
						   false};
}

/*
 * Set the payload of a row that is about to be inserted. size_bound is its json_size_upper_bound(),
 * or 0 if the caller hasn't computed that.
 */
void
store_job_set_payload(TupleTableSlot *row, Datum payload, int64 size_bound)
{
	ColumnUpdate bytes = payload_bytes_column(payload, size_bound);

	slot_set(row, Anum_job_payload, payload);
	row->tts_values[bytes.column - 1] = bytes.value;
	row->tts_isnull[bytes.column - 1] = bytes.isnull;
}

/* Give a job another payload. */
void
store_job_replace_payload(StoreTable *t, TupleTableSlot *job, Datum payload)
{
	ColumnUpdate values[] = {{Anum_job_payload, payload, false}, payload_bytes_column(payload, 0)};

	update_columns(t, job, values, lengthof(values));
}

/* Advance a job's round and reset its counters. A NULL payload or headers keeps the old value. */
void
store_job_next_round(StoreTable *t, TupleTableSlot *job, const Jsonb *payload, const Jsonb *headers)
{
	int32 round = slot_job_round(job, Anum_job_round);
	ColumnUpdate values[7] = {{Anum_job_round, Int32GetDatum(round + 1), false},
							  {Anum_job_crashes, 0, true},
							  {Anum_job_free_attempts, 0, true},
							  {Anum_job_last_wait, 0, true}};
	int n = 4;

	if (round == PG_INT32_MAX)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("job has reached the limit of %d rounds", round),
						errhint("Enqueue a new job to continue the work.")));
	if (payload)
	{
		values[n++] = (ColumnUpdate) {Anum_job_payload, PointerGetDatum(payload), false};
		values[n++] = payload_bytes_column(PointerGetDatum(payload), 0);
	}
	if (headers)
		values[n++] = (ColumnUpdate) {Anum_job_headers, PointerGetDatum(headers), false};
	update_columns(t, job, values, n);
}

/* Return a job's consecutive crash count, or 0 if the job isn't visible. */
int
store_job_crash_count(StoreTable *t, Snapshot snapshot, int64 id, ItemPointer hint)
{
	TupleTableSlot *job = store_create_slot(t);
	int crashes =
		store_job_fetch(t, snapshot, id, hint, job) ? slot_int32_or_zero(job, Anum_job_crashes) : 0;

	ExecDropSingleTupleTableSlot(job);
	return crashes;
}
