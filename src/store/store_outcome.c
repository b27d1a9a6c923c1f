/*-------------------------------------------------------------------------
 *
 * store_outcome.c
 *		Data kept for dependent jobs: the rows of jobq_internal.member and jobq_internal.outcome.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"

#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_outcome.h"

/*
 * Return true if any job may be waiting for other jobs, or may still need their outcomes. This
 * checks only the size of the member table, so it can return false positives.
 */
bool
store_members_exist(void)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	bool exist = RelationGetNumberOfBlocks(member->rel) > 0;

	store_close(member);
	return exist;
}

/* Fill an empty insert slot with a member row. */
void
store_member_fill(TupleTableSlot *slot, int32 queue_id, int64 batch, int64 job_id, bool in_after,
				  TimestampTz check_at)
{
	slot_set(slot, Anum_member_queue_id, Int32GetDatum(queue_id));
	slot_set(slot, Anum_member_batch, Int64GetDatum(batch));
	slot_set(slot, Anum_member_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_member_check_at, TimestampTzGetDatum(check_at));
	slot_set(slot, Anum_member_in_after, BoolGetDatum(in_after));
}

/* Begin a scan of a batch's members in job ID order, starting at from_job. */
void
store_members_scan(StoreScan *scan, StoreTable *member, Snapshot snapshot, int64 batch,
				   int64 from_job)
{
	ScanKeyData keys[2];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(batch));
	ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(from_job));
	store_scan_begin(scan, member, INDEX_MEMBER_PKEY, snapshot, keys, 2);
}

/* Return the lowest job ID >= from_job among a batch's member rows, or 0 if there is none. */
int64
store_member_next(Snapshot snapshot, int64 batch, int64 from_job)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	StoreScan scan;
	int64 id = 0;

	store_members_scan(&scan, member, snapshot, batch, from_job);
	if (store_scan_next(&scan))
		id = DatumGetInt64(slot_value(scan.slot, Anum_member_job_id));
	store_scan_end(&scan);
	store_close(member);
	return id;
}

/* Read the member row for a batch and job. If there is none, zero *row and return false. */
bool
store_member_find(Snapshot snapshot, int64 batch, int64 job_id, MemberFlags *row)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	StoreScan scan;
	bool found;

	store_members_scan(&scan, member, snapshot, batch, job_id);
	found = store_scan_next(&scan) &&
			DatumGetInt64(slot_value(scan.slot, Anum_member_job_id)) == job_id;
	*row = (MemberFlags) {0};
	if (found)
		*row = (MemberFlags) {.in_after = slot_bool(scan.slot, Anum_member_in_after),
							  .child = slot_bool(scan.slot, Anum_member_child),
							  .unknown = slot_bool(scan.slot, Anum_member_unknown)};
	store_scan_end(&scan);
	store_close(member);
	return found;
}

/* Is the job a true member of the batch, rather than just a dependency of its callback? */
bool
store_job_is_batch_member(Snapshot snapshot, int64 batch, int64 job_id)
{
	MemberFlags row;

	return store_member_find(snapshot, batch, job_id, &row) && !row.in_after;
}

/*
 * Clear a member row's child flag. Unless the flag is already clear, this may have to wait for a
 * concurrent update of the row.
 */
void
store_member_unset_child(int64 batch, int64 job_id)
{
	StoreTable *member = store_open(TABLE_MEMBER);
	TM_Result result;

	do
	{
		Snapshot snapshot = store_get_snapshot();
		StoreScan scan;

		result = TM_Ok;
		store_members_scan(&scan, member, snapshot, batch, job_id);
		if (store_scan_next(&scan) &&
			DatumGetInt64(slot_value(scan.slot, Anum_member_job_id)) == job_id &&
			slot_bool(scan.slot, Anum_member_child))
		{
			TupleTableSlot *row = store_copy_to_insert_slot(member, scan.slot, Natts_member);

			slot_set(row, Anum_member_child, BoolGetDatum(false));
			result = store_update(member, &scan.slot->tts_tid, row);
		}
		store_scan_end(&scan);
		store_release_snapshot(snapshot);
	} while (result == TM_Updated);
	store_close(member);
}

/*
 * Return true if the parent created this job with spawn(), and the job hasn't been overwritten
 * since by an enqueue with on_conflict => 'replace'.
 */
bool
store_job_is_child(Snapshot snapshot, int64 parent, int64 job_id)
{
	MemberFlags row;

	return store_member_find(snapshot, parent, job_id, &row) && row.child;
}

/* Does the job have a member row in any batch? */
bool
store_job_is_referenced(StoreTable *member, Snapshot snapshot, int64 job_id)
{
	StoreScan scan;
	bool found;

	store_scan_by_id(&scan, member, INDEX_MEMBER_JOB, snapshot, job_id);
	found = store_scan_next(&scan);
	store_scan_end(&scan);
	return found;
}

/* Does any live job depend on this one, either through "after" or as its batch's callback? */
static bool
has_live_dependent(Snapshot snapshot, int64 job_id)
{
	StoreTable *member = store_open_read(TABLE_MEMBER);
	StoreTable *job = store_open_read(TABLE_JOB);
	TupleTableSlot *slot = store_create_slot(job);
	StoreScan scan;
	bool found = false;

	store_scan_by_id(&scan, member, INDEX_MEMBER_JOB, snapshot, job_id);
	while (!found && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		found = store_job_fetch(
			job, snapshot, DatumGetInt64(slot_value(scan.slot, Anum_member_batch)), NULL, slot);
	}
	store_scan_end(&scan);
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	store_close(member);
	return found;
}

static void
set_nullable_varlena(TupleTableSlot *slot, int attnum, const void *value)
{
	if (value)
		slot_set(slot, attnum, PointerGetDatum(value));
}

void
store_outcome_insert(StoreTable *outcome, const OutcomeRow *row)
{
	TupleTableSlot *slot = store_insert_slot(outcome, 0);

	slot_set(slot, Anum_outcome_job_id, Int64GetDatum(row->job_id));
	slot_set(slot, Anum_outcome_ended, TimestampTzGetDatum(row->ended));
	slot_set(slot, Anum_outcome_check_at, TimestampTzGetDatum(row->check_at));
	slot_set(slot, Anum_outcome_queue_id, Int32GetDatum(row->queue_id));
	slot_set(slot, Anum_outcome_state, store_outcome_encode(row->outcome));
	set_nullable_varlena(slot, Anum_outcome_enqueued_by, row->enqueued_by);
	set_nullable_varlena(slot, Anum_outcome_name, row->name);
	set_nullable_varlena(slot, Anum_outcome_result, row->result);
	set_nullable_varlena(slot, Anum_outcome_error, row->error);
	if (row->revived != 0)
		slot_set(slot, Anum_outcome_revived, Int64GetDatum(row->revived));
	if (row->started != 0)
	{
		slot_set(slot, Anum_outcome_started, TimestampTzGetDatum(row->started));
		slot_set(slot, Anum_outcome_stopped, TimestampTzGetDatum(row->stopped));
	}
	store_insert(outcome, &slot, 1);
}

/* Return a varlena column without detoasting it, or NULL if it is null. */
static void *
get_raw_varlena(TupleTableSlot *slot, int attnum)
{
	return slot_attisnull(slot, attnum) ? NULL : DatumGetPointer(slot_value(slot, attnum));
}

/* Return a detoasted copy of a varlena column, or NULL if it is null. */
static void *
copy_varlena(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? NULL : PG_DETOAST_DATUM_COPY(value);
}

/*
 * Should outcome row a be used instead of b? We prefer a successful completion, then the later
 * finish time, then the longer retention. Among copies of the same outcome, we prefer one whose
 * result or error has not been erased.
 */
static bool
outcome_takes_precedence(const OutcomeRow *a, const OutcomeRow *b)
{
	/* cppcheck-suppress ctuuninitvar ; it does not see that b is only read after it was found */
	if ((a->outcome == OUTCOME_COMPLETED) != (b->outcome == OUTCOME_COMPLETED))
		return a->outcome == OUTCOME_COMPLETED;
	if ((a->result != NULL) != (b->result != NULL))
		return a->result != NULL;
	if (a->ended == b->ended && (a->error != NULL) != (b->error != NULL))
		return a->error != NULL;
	return a->ended != b->ended ? a->ended > b->ended : a->check_at > b->check_at;
}

/*
 * Find a job's authoritative outcome row, and copy it into the current memory context. Returns
 * false if there is none. Negative IDs never match, because those rows represent schedule runs
 * rather than jobs.
 */
static bool
find_outcome(Snapshot snapshot, int64 job_id, bool with_content, OutcomeRow *row)
{
	StoreTable *outcome = store_open_read(TABLE_OUTCOME);
	StoreScan scan;
	bool found = false;

	store_scan_by_id(&scan, outcome, INDEX_OUTCOME_JOB, snapshot, job_id);
	while (job_id > 0 && store_scan_next(&scan))
	{
		OutcomeRow next = {
			.job_id = job_id,
			.ended = DatumGetTimestampTz(slot_value(scan.slot, Anum_outcome_ended)),
			.check_at = DatumGetTimestampTz(slot_value(scan.slot, Anum_outcome_check_at)),
			.queue_id = DatumGetInt32(slot_value(scan.slot, Anum_outcome_queue_id)),
			.outcome = store_outcome_decode(slot_value(scan.slot, Anum_outcome_state)),
			.result = get_raw_varlena(scan.slot, Anum_outcome_result),
			.error = get_raw_varlena(scan.slot, Anum_outcome_error)};

		CHECK_FOR_INTERRUPTS();
		if (next.outcome == OUTCOME_NONE || (found && !outcome_takes_precedence(&next, row)))
			continue;
		*row = next;
		row->enqueued_by = copy_varlena(scan.slot, Anum_outcome_enqueued_by);
		row->name = copy_varlena(scan.slot, Anum_outcome_name);
		if (with_content)
		{
			row->result = copy_varlena(scan.slot, Anum_outcome_result);
			row->error = copy_varlena(scan.slot, Anum_outcome_error);
		}
		found = true;
	}
	/* We kept these pointers only so that outcome_takes_precedence() could test them for NULL. */
	if (!with_content)
	{
		row->result = NULL;
		row->error = NULL;
	}
	store_scan_end(&scan);
	store_close(outcome);
	return found;
}

/* Like store_outcome_find(), but leaves out the result and the error, which can be large. */
bool
store_outcome_find_summary(Snapshot snapshot, int64 job_id, OutcomeRow *row)
{
	return find_outcome(snapshot, job_id, false, row);
}

/* Copy a job's outcome to the current memory context. Returns false if it has none. */
bool
store_outcome_find(Snapshot snapshot, int64 job_id, OutcomeRow *row)
{
	return find_outcome(snapshot, job_id, true, row);
}

/* Like store_outcome_find(), but only if the job completed and still has a live dependent. */
bool
store_outcome_find_awaited(Snapshot snapshot, int64 job_id, OutcomeRow *row)
{
	OutcomeRow found;

	if (!store_outcome_find(snapshot, job_id, &found) || found.outcome != OUTCOME_COMPLETED ||
		!has_live_dependent(snapshot, job_id))
		return false;
	*row = found;
	return true;
}

static int64
find_last_revival(Snapshot snapshot, int64 job_id, bool include_my_xact)
{
	StoreTable *outcome = store_open_read(TABLE_OUTCOME);
	StoreScan scan;
	int64 last = 0;

	store_scan_by_id(&scan, outcome, INDEX_OUTCOME_JOB, snapshot, job_id);
	while (store_scan_next(&scan))
	{
		bool isnull;
		Datum revived = slot_datum(scan.slot, Anum_outcome_revived, &isnull);

		CHECK_FOR_INTERRUPTS();
		if (!isnull && (include_my_xact || !slot_inserted_by_my_xact(scan.slot)))
			last = Max(last, DatumGetInt64(revived));
	}
	store_scan_end(&scan);
	store_close(outcome);
	return last;
}

/* Return the highest "revived" value among a job's outcome rows, or 0 if there is none. */
int64
store_last_revival(Snapshot snapshot, int64 job_id)
{
	return find_last_revival(snapshot, job_id, true);
}

/* Like store_last_revival(), but ignore rows inserted by the current transaction. */
int64
store_last_revival_by_others(Snapshot snapshot, int64 job_id)
{
	return find_last_revival(snapshot, job_id, false);
}
