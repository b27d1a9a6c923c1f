/*-------------------------------------------------------------------------
 *
 * store_job.c
 *		Changes the row of a live job.
 *
 * The caller owns the job. It passes a slot of store_create_slot() with the job's row, and the slot
 * contains the new version and its address afterwards.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"

#include "store/store.h"

typedef struct ColumnUpdate
{
	int column;
	Datum value;
} ColumnUpdate;

/* Gives n columns new values. Ends the command, so that the row can be changed again. */
static void
update_columns(StoreTable *t, TupleTableSlot *job, const ColumnUpdate *values, int n)
{
	int64 id = DatumGetInt64(slot_value(job, Anum_job_id));
	TupleTableSlot *row;

	if (!store_lock_latest(t, job, LockTupleNoKeyExclusive))
		store_report_corrupt_job(id, "was deleted, but its lease still exists");
	row = store_copy_to_insert_slot(t, job, Natts_job);
	for (int i = 0; i < n; i++)
		slot_set(row, values[i].column, values[i].value);
	if (store_update_guarded(t, id, &job->tts_tid, row) != TM_Ok)
		elog(ERROR, "job " INT64_FORMAT " was concurrently modified while locked", id);
	ExecMaterializeSlot(row); /* its values point into the old version */
	ExecCopySlot(job, row);
	job->tts_tid = row->tts_tid;
	CommandCounterIncrement();
}

/*
 * Notes that a job leaves the lease with this token. A transaction that has read the old version of
 * the row can then not lock it any more.
 */
void
store_job_mark_left_lease(StoreTable *t, TupleTableSlot *job, int64 token)
{
	update_columns(t, job, &(ColumnUpdate){Anum_job_left_token, Int64GetDatum(token)}, 1);
}

/*
 * Does what store_delete_latest() does for a job of the lease with this token. Returns false, and
 * keeps no lock, if another transaction has meanwhile let the job leave that lease.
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

/* Sets a boolean column, unless it is true already. */
void
store_job_set_flag(StoreTable *t, TupleTableSlot *job, int column)
{
	if (!slot_bool(job, column))
		update_columns(t, job, &(ColumnUpdate){column, BoolGetDatum(true)}, 1);
}

/* Sets the earliest start of a pending job. */
void
store_job_set_run_at(StoreTable *t, TupleTableSlot *job, TimestampTz run_at)
{
	update_columns(t, job, &(ColumnUpdate){Anum_job_run_at, TimestampTzGetDatum(run_at)}, 1);
}

/* Stores which worker has returned the job and why, and the time that its ticket will have. */
void
store_job_set_returned(StoreTable *t, TupleTableSlot *job, const text *returned, bool no_handler,
					   TimestampTz since)
{
	ColumnUpdate values[] = {{Anum_job_run_at, TimestampTzGetDatum(since)},
							 {Anum_job_returned, PointerGetDatum(returned)},
							 {Anum_job_no_handler, BoolGetDatum(no_handler)}};

	update_columns(t, job, values, lengthof(values));
}

/* Makes a job a dependent that runs when its dependencies have ended in any way, without delay. */
void
store_job_set_awaiting(StoreTable *t, TupleTableSlot *job, TimestampTz now)
{
	ColumnUpdate values[] = {{Anum_job_after_dead, CharGetDatum(AFTER_DEAD_RUN)},
							 {Anum_job_awaited, BoolGetDatum(true)},
							 {Anum_job_run_at, TimestampTzGetDatum(now)}};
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
 * Sets the number of crashes in a row, and adds more_free to the free attempts. Writes nothing if
 * nothing changes.
 */
void
store_job_set_crashes(StoreTable *t, TupleTableSlot *job, int crashes, int extra_free_attempts)
{
	ColumnUpdate values[] = {
		{Anum_job_crashes, Int32GetDatum(crashes)},
		{Anum_job_free_attempts,
		 Int32GetDatum(slot_int32_or_zero(job, Anum_job_free_attempts) + extra_free_attempts)}};

	if (crashes != slot_int32_or_zero(job, Anum_job_crashes) || extra_free_attempts != 0)
		update_columns(t, job, values, lengthof(values));
}

/* Returns how often a job has crashed in a row, or 0 if the snapshot shows no such job. */
int
store_job_crash_count(StoreTable *t, Snapshot snapshot, int64 id, ItemPointer hint)
{
	TupleTableSlot *job = store_create_slot(t);
	int crashes =
		store_job_fetch(t, snapshot, id, hint, job) ? slot_int32_or_zero(job, Anum_job_crashes) : 0;

	ExecDropSingleTupleTableSlot(job);
	return crashes;
}
