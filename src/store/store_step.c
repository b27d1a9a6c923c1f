/*-------------------------------------------------------------------------
 *
 * store_step.c
 *		What workers have stored for live jobs: the rows of jobq_internal.step.
 *
 * A finished step is a row with its name and result. It stays until the job ends.
 *
 * The progress of a job is one row, which each call of progress() updates. It belongs to the
 * attempt with its number, which a suspended or released job keeps when it resumes. The row of an
 * earlier attempt stays until the job ends or the next attempt overwrites it, and is never read. So
 * a job that returns to its queue costs nothing here. The row of set_cost() works the same way, but
 * is matched by token, because every start is charged. store_log.c has the rows of the log.
 *
 * While an old snapshot exists, vacuum cannot remove the old versions of a row that is updated
 * again and again. New versions usually have higher addresses, and an index has equal keys in the
 * order of their addresses. So a search for the newest version reads the index backwards.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "catalog/pg_type_d.h"
#include "catalog/pg_collation.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
#include "utils/numeric.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/json_size.h"
#include "base/jsonb_push.h"
#include "base/limits.h"
#include "store/store.h"
#include "store/store_log.h"
#include "store/store_step.h"

#define STEP_KIND_PROGRESS 'p'
#define STEP_KIND_COST 'c'
#define STEP_KIND_STEP 's'
#define PROGRESS_NAME ""
#define MAX_SCAN_BLOCKS 64 /* store_steps_may_exist() searches a table of at most this size */

/*
 * Returns false if certainly no live job of a queue has a row. The job `ended` counts as live: this
 * transaction has deleted its row in jobq_internal.job. Other transactions, also prepared ones, may
 * have written rows and not committed yet, so this looks at all versions. It does not search a big
 * table, and returns true.
 */
bool
store_steps_may_exist(int32 queue_id, int64 finished_job_id)
{
	StoreTable *step = store_open(TABLE_STEP);
	BlockNumber size = RelationGetNumberOfBlocks(step->rel);
	bool found = size > MAX_SCAN_BLOCKS;

	if (size > 0 && !found)
	{
		StoreTable *job = store_open(TABLE_JOB);
		TupleTableSlot *step_slot = store_create_slot(step);
		TupleTableSlot *job_slot = store_create_slot(job);
		Snapshot snapshot = store_get_snapshot();
		StoreFullScan *scan = store_full_scan_begin(step, SnapshotAny);

		while (!found && store_full_scan_next(scan, step_slot))
		{
			int64 id = DatumGetInt64(slot_value(step_slot, Anum_step_job_id));

			CHECK_FOR_INTERRUPTS();
			found = id == finished_job_id ||
					(store_job_fetch(job, snapshot, id, NULL, job_slot) &&
					 DatumGetInt32(slot_value(job_slot, Anum_job_queue_id)) == queue_id);
		}
		store_full_scan_end(scan);
		store_release_snapshot(snapshot);
		ExecDropSingleTupleTableSlot(job_slot);
		ExecDropSingleTupleTableSlot(step_slot);
		store_close(job);
	}
	store_close(step);
	return found;
}

/*
 * Reads the row of a job with this kind and name into step->read_slot. Returns false if there is
 * none.
 */
bool
store_step_fetch(StoreTable *step, Snapshot snapshot, int64 job_id, char kind, Datum name)
{
	ScanKeyData keys[3];
	StoreScan scan;
	bool found;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_CHAREQ, CharGetDatum(kind));
	ScanKeyEntryInitialize(&keys[2], 0, 3, BTEqualStrategyNumber, InvalidOid, C_COLLATION_OID,
						   F_TEXTEQ, name);
	store_scan_begin(&scan, step, INDEX_STEP_PKEY, snapshot, keys, lengthof(keys));
	found = store_scan_prev(&scan);
	if (found)
		ExecMaterializeSlot(scan.slot);
	index_endscan(scan.desc);
	return found;
}

/* Fills step's slot with a row. value is NULL or the result. Returns the slot. */
TupleTableSlot *
store_step_fill(StoreTable *step, int64 job_id, char kind, Datum name, int64 token,
				const Jsonb *value)
{
	TupleTableSlot *slot = store_insert_slot(step, 0);

	slot_set(slot, Anum_step_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_step_kind, CharGetDatum(kind));
	slot_set(slot, Anum_step_name, name);
	slot_set(slot, Anum_step_token, Int64GetDatum(token));
	slot_set(slot, Anum_step_at, TimestampTzGetDatum(clock_now()));
	if (value)
		slot_set(slot, Anum_step_value, JsonbPGetDatum(value));
	if (value && kind == STEP_KIND_STEP)
		slot_set(slot, Anum_step_bytes, Int32GetDatum((int32) json_size(value)));
	return slot;
}

/*
 * Stores the only row of its kind for a job. The caller has locked the row of the job, so that the
 * job does not end. Returns false if another transaction has just written the row, or without wait
 * has locked it.
 */
static bool
write_attempt_value(char kind, int64 job_id, int64 token, int32 attempt, const Jsonb *value,
					bool wait)
{
	StoreTable *step = store_open(TABLE_STEP);
	Datum name = CStringGetTextDatum(PROGRESS_NAME);
	TupleTableSlot *slot = store_step_fill(step, job_id, kind, name, token, value);
	Snapshot snapshot = store_get_snapshot();
	bool written;

	if (kind == STEP_KIND_PROGRESS)
		slot_set(slot, Anum_step_attempt, Int32GetDatum(attempt));
	if (store_step_fetch(step, snapshot, job_id, kind, name))
	{
		ItemPointerData tid = step->read_slot->tts_tid;

		written = (wait || store_lock(step, &tid, snapshot, step->read_slot,
									  LockTupleNoKeyExclusive, false) == TM_Ok) &&
				  store_update(step, &tid, slot) == TM_Ok;
	}
	else
		written = store_insert_unique(step, INDEX_STEP_PKEY, slot, NULL, NULL);
	store_release_snapshot(snapshot);
	store_close(step);
	return written;
}

/* Returns true if a progress row has this attempt number, or a cost row has this token. */
static bool
belongs_to_attempt(TupleTableSlot *row, char kind, int64 token, int32 attempt)
{
	if (kind == STEP_KIND_PROGRESS)
		return slot_int32_or_zero(row, Anum_step_attempt) == attempt;
	return DatumGetInt64(slot_value(row, Anum_step_token)) == token;
}

/*
 * Returns a copy of the value that write_attempt_value() has stored. Sets *isnull if the snapshot
 * shows no row that belongs_to_attempt() accepts.
 */
static Datum
read_attempt_value(char kind, Snapshot snapshot, int64 job_id, int64 token, int32 attempt,
				   bool *isnull)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	Datum value = (Datum) 0;

	*isnull = true;
	if (store_step_fetch(step, snapshot, job_id, kind, CStringGetTextDatum(PROGRESS_NAME)) &&
		belongs_to_attempt(step->read_slot, kind, token, attempt))
		value = slot_datum(step->read_slot, Anum_step_value, isnull);
	if (!*isnull)
		value = JsonbPGetDatum(DatumGetJsonbPCopy(value));
	store_close(step);
	return value;
}

/* Stores the progress of an attempt, and returns as write_attempt_value() does. */
bool
store_progress_write(const Lease *lease, int position, const Jsonb *value, bool wait)
{
	return write_attempt_value(STEP_KIND_PROGRESS, lease->job_ids[position], lease->token,
							   lease->attempts[position], value, wait);
}

/* Deletes a waiting job's progress, if it has any. The caller has taken the job's ticket. */
void
store_progress_delete(int64 job_id)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();

	if (store_step_fetch(step, snapshot, job_id, STEP_KIND_PROGRESS,
						 CStringGetTextDatum(PROGRESS_NAME)))
		(void) store_delete_latest(step, step->read_slot);
	store_release_snapshot(snapshot);
	store_close(step);
}

/* Waits for an open transaction that has stored progress of a job. Locks nothing. */
void
store_progress_wait_for_writer(int64 job_id)
{
	StoreTable *step = store_open(TABLE_STEP);
	TransactionId writer = InvalidTransactionId;
	SnapshotData dirty;

	CHECK_FOR_INTERRUPTS();
	InitDirtySnapshot(dirty);
	if (store_step_fetch(step, &dirty, job_id, STEP_KIND_PROGRESS,
						 CStringGetTextDatum(PROGRESS_NAME)))
		writer = TransactionIdIsValid(dirty.xmin) ? dirty.xmin : dirty.xmax;
	store_close(step);
	if (TransactionIdIsValid(writer))
		XactLockTableWait(writer, NULL, NULL, XLTW_None);
}

/* Returns a copy of the progress of an attempt. Sets *isnull if the snapshot shows none. */
Datum
store_progress_read(Snapshot snapshot, int64 job_id, int32 attempt, bool *isnull)
{
	return read_attempt_value(STEP_KIND_PROGRESS, snapshot, job_id, 0, attempt, isnull);
}

/*
 * Stores the cost of an attempt, and returns the one that was stored for it before, or otherwise.
 * The caller has locked the row of the job.
 */
int32
store_cost_replace(int64 job_id, int64 token, int32 cost, int32 default_cost)
{
	JsonbValue number = {.type = jbvNumeric, .val.numeric = int64_to_numeric(cost)};
	Snapshot snapshot = store_get_snapshot();
	bool isnull;
	Datum old_cost = read_attempt_value(STEP_KIND_COST, snapshot, job_id, token, 0, &isnull);

	store_release_snapshot(snapshot);
	while (!write_attempt_value(STEP_KIND_COST, job_id, token, 0, JsonbValueToJsonb(&number), true))
		CHECK_FOR_INTERRUPTS(); /* A user has changed the row by hand. */
	return isnull ? default_cost : DatumGetInt32(DirectFunctionCall1(jsonb_int4, old_cost));
}

/* Begins a scan of a job's rows of one kind, in the order of their names. */
void
store_step_scan(StoreScan *scan, StoreTable *step, Snapshot snapshot, int64 job_id, char kind)
{
	ScanKeyData keys[2];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_CHAREQ, CharGetDatum(kind));
	store_scan_begin(scan, step, INDEX_STEP_PKEY, snapshot, keys, lengthof(keys));
}

/* Finds a finished step, and sets *value to a copy of its result, or to NULL if it has none. */
bool
store_step_find(int64 job_id, text *name, Jsonb **value)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	bool found = store_step_fetch(step, snapshot, job_id, STEP_KIND_STEP, PointerGetDatum(name));

	*value = NULL;
	if (found && !slot_attisnull(step->read_slot, Anum_step_value))
		*value = DatumGetJsonbPCopy(slot_value(step->read_slot, Anum_step_value));
	store_release_snapshot(snapshot);
	store_close(step);
	return found;
}

/* Returns true for the kinds of rows that belong to signals. */
static bool
is_signal_kind(char kind)
{
	return kind == STEP_KIND_SIGNAL || kind == STEP_KIND_WAIT || kind == STEP_KIND_INBOX;
}

/* Returns the size of the result of a step, without reading the result. */
static int64
step_result_size(TupleTableSlot *row)
{
	bool isnull;
	Datum bytes = slot_datum(row, Anum_step_bytes, &isnull);

	return isnull ? 0 : DatumGetInt32(bytes);
}

/* Returns true if a step has this result, which can be NULL. */
static bool
step_result_equals(TupleTableSlot *row, const Jsonb *value)
{
	bool isnull;
	Datum stored = slot_datum(row, Anum_step_value, &isnull);

	if (isnull || value == NULL)
		return isnull && value == NULL;
	return datum_image_eq(stored, JsonbPGetDatum(value), false, -1);
}

/*
 * Checks whether the steps of a job may grow by so many bytes, and with adds also by one more step.
 */
static StepWriteResult
check_step_limits(StoreTable *step, Snapshot snapshot, int64 job_id, bool is_new_step, int64 size,
				  int64 max_bytes)
{
	StoreScan scan;
	int n = 0;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_STEP);
	while (store_scan_next(&scan))
	{
		n++;
		size += step_result_size(scan.slot);
	}
	store_scan_end(&scan);
	return is_new_step && n >= JOBQ_MAX_STEPS ? STEP_TOO_MANY
		   : size > max_bytes                 ? STEP_TOO_LARGE
		   : is_new_step                      ? STEP_ADDED
											  : STEP_CHANGED;
}

/*
 * Stores a finished step. If the job has one of this name, leaves it as it is, or with replace
 * gives it the new result. All results of the job may have max_bytes together. The caller has
 * locked the row of the job, as for store_cost_replace().
 */
StepWriteResult
store_step_write(const Lease *lease, int64 job_id, text *name, const Jsonb *value, bool replace,
				 int64 max_bytes)
{
	StoreTable *step = store_open(TABLE_STEP);
	TupleTableSlot *slot =
		store_step_fill(step, job_id, STEP_KIND_STEP, PointerGetDatum(name), lease->token, value);
	int64 size = value ? json_size(value) : 0;
	bool retry;
	StepWriteResult result;

	slot_set(slot, Anum_step_started, TimestampTzGetDatum(lease->started));
	slot_set(slot, Anum_step_queue_id, Int32GetDatum(lease->queue_id));
	do
	{
		Snapshot snapshot = store_get_snapshot();
		bool found =
			store_step_fetch(step, snapshot, job_id, STEP_KIND_STEP, PointerGetDatum(name));
		int64 old_size = found ? step_result_size(step->read_slot) : -1;
		ItemPointerData tid = step->read_slot->tts_tid;

		CHECK_FOR_INTERRUPTS();
		retry = false;
		result = STEP_CHANGED;
		if (found && !replace)
			result = STEP_EXISTS;
		else if (found && step_result_equals(step->read_slot, value))
			result = STEP_UNCHANGED;
		else if (size > old_size) /* Otherwise the new row fits, because the old one did. */
			result = check_step_limits(step, snapshot, job_id, !found,
									   found ? size - old_size : size, max_bytes);
		store_release_snapshot(snapshot);
		if (result == STEP_CHANGED)
			retry = store_update(step, &tid, slot) != TM_Ok; /* A user has changed it by hand. */
		else if (result == STEP_ADDED)
			store_insert(step, &slot, 1);
	} while (retry);
	store_close(step);
	return result;
}

/*
 * Returns the results of all finished steps of a job as an object with their names as keys. Sets
 * *isnull if there are none.
 */
Datum
store_steps_read(int64 job_id, bool *isnull)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	JsonbInState state = {0};
	Datum result = (Datum) 0;
	StoreScan scan;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_STEP);
	while (store_scan_next(&scan))
	{
		bool no_value;
		Datum value = slot_datum(scan.slot, Anum_step_value, &no_value);

		if (!jsonb_in_progress_compat(&state))
			jsonb_push(&state, WJB_BEGIN_OBJECT);
		jsonb_push_json(&state, TextDatumGetCString(slot_value(scan.slot, Anum_step_name)),
						no_value ? NULL : DatumGetJsonbPCopy(value));
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(step);
	*isnull = !jsonb_in_progress_compat(&state);
	if (!*isnull)
		result = JsonbPGetDatum(jsonb_push_finish(&state, WJB_END_OBJECT));
	return result;
}

/* Adds the times of a step, a wait or an unread signal to the array for the history. */
static void
push_step_timing(JsonbInState *state, TupleTableSlot *row)
{
	bool open;
	Datum outcome = slot_datum(row, Anum_step_outcome, &open);
	int name = slot_attisnull(row, Anum_step_signal) ? Anum_step_name : Anum_step_signal;

	if (!jsonb_in_progress_compat(state))
		jsonb_push(state, WJB_BEGIN_ARRAY);
	jsonb_push(state, WJB_BEGIN_OBJECT);
	jsonb_push_string(state, "kind", psprintf("%c", DatumGetChar(slot_value(row, Anum_step_kind))));
	jsonb_push_string(state, "name", TextDatumGetCString(slot_value(row, name)));
	store_push_timestamp(state, "started", row, Anum_step_started);
	store_push_timestamp(state, "at", row, Anum_step_at);
	store_push_timestamp(state, "until", row, Anum_step_until);
	jsonb_push_string(state, "outcome", open ? NULL : psprintf("%c", DatumGetChar(outcome)));
	jsonb_push(state, WJB_END_OBJECT);
}

/* Adds a finished step to the object for a dead letter. */
static void
push_step(JsonbInState *state, TupleTableSlot *row)
{
	bool isnull;
	Datum value;

	if (!jsonb_in_progress_compat(state))
		jsonb_push(state, WJB_BEGIN_OBJECT);
	jsonb_push_key(state, TextDatumGetCString(slot_value(row, Anum_step_name)));
	jsonb_push(state, WJB_BEGIN_OBJECT);
	store_push_timestamp(state, "started", row, Anum_step_started);
	store_push_timestamp(state, "at", row, Anum_step_at);
	jsonb_push_number(state, "token", DatumGetInt64(slot_value(row, Anum_step_token)));
	value = slot_datum(row, Anum_step_value, &isnull);
	if (!isnull)
		jsonb_push_json(state, "result", DatumGetJsonbPCopy(value));
	jsonb_push(state, WJB_END_OBJECT);
}

/* Keeps the progress or the cost that the last attempt of a job has stored in this row. */
static void
retain_attempt_value(RetainedStepData *retained, char kind, TupleTableSlot *row)
{
	bool isnull;
	Datum value = slot_datum(row, Anum_step_value, &isnull);

	if (kind == STEP_KIND_PROGRESS && !isnull)
	{
		retained->progress_isnull = false;
		retained->progress = JsonbPGetDatum(DatumGetJsonbPCopy(value));
	}
	else if (kind == STEP_KIND_COST && !isnull)
	{
		retained->has_cost = true;
		retained->cost = DatumGetInt32(DirectFunctionCall1(jsonb_int4, value));
	}
}

/*
 * Deletes the rows of a job that ends, but a dead letter keeps its signals. This transaction has
 * deleted the row of the job. Sets *remains to the progress of this attempt, to the cost stored
 * under this token, and to what is kept of the steps and the log.
 */
void
store_steps_extract(int64 job_id, int64 token, int32 attempt, StepRetention retention,
					RetainedStepData *retained)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	JsonbInState state = {0};
	JsonbInState log = {0};
	StoreScan scan;

	store_scan_by_id(&scan, step, INDEX_STEP_PKEY, snapshot, job_id);
	while (store_scan_next(&scan))
	{
		char kind;

		ExecMaterializeSlot(scan.slot);
		kind = DatumGetChar(slot_value(scan.slot, Anum_step_kind));
		if (is_signal_kind(kind))
		{
			if (retention == STEPS_KEEP_TIMES && kind != STEP_KIND_INBOX &&
				slot_attisnull(scan.slot, Anum_step_wait))
				push_step_timing(&state, scan.slot);
			/* see signal.c */
			if (retention != STEPS_KEEP_ALL)
				(void) store_try_delete(step, &scan.slot->tts_tid, snapshot);
			continue;
		}
		if (!store_delete_latest(step, scan.slot) || retention == STEPS_DISCARD)
			continue;
		if (kind == STEP_KIND_STEP && retention == STEPS_KEEP_TIMES)
			push_step_timing(&state, scan.slot);
		else if (kind == STEP_KIND_STEP)
			push_step(&state, scan.slot);
		else if (kind == STEP_KIND_LOG)
			store_log_push(&log, scan.slot);
		else if (belongs_to_attempt(scan.slot, kind, token, attempt))
			retain_attempt_value(retained, kind, scan.slot);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(step);
	if (jsonb_in_progress_compat(&log))
		retained->log = jsonb_push_finish(&log, WJB_END_ARRAY);
	if (!jsonb_in_progress_compat(&state))
		return;
	retained->steps_isnull = false;
	retained->steps = JsonbPGetDatum(
		jsonb_push_finish(&state, retention == STEPS_KEEP_ALL ? WJB_END_OBJECT : WJB_END_ARRAY));
}

/* Sets a column to the time that an object has under a key, if it has one. */
static void
restore_time(TupleTableSlot *slot, int attnum, JsonbContainer *object, const char *key)
{
	JsonbValue *time = getKeyJsonValueFromContainer(object, key, strlen(key), NULL);

	if (time && time->type == jbvString)
		slot_set(slot, attnum,
				 DirectFunctionCall3(
					 timestamptz_in,
					 CStringGetDatum(pnstrdup(time->val.string.val, time->val.string.len)),
					 ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
}

/* Inserts one of the steps that store_steps_extract() has returned. Ignores one of another form. */
static void
restore_step(StoreTable *step, int32 queue_id, int64 job_id, JsonbValue *name, JsonbValue *value)
{
	JsonbContainer *object = value->val.binary.data;
	TupleTableSlot *slot;
	JsonbValue *token;
	JsonbValue *result;

	if (value->type != jbvBinary || !JsonContainerIsObject(object))
		return;
	token = getKeyJsonValueFromContainer(object, "token", strlen("token"), NULL);
	result = getKeyJsonValueFromContainer(object, "result", strlen("result"), NULL);
	if (token == NULL || token->type != jbvNumeric)
		return;
	slot = store_step_fill(
		step, job_id, STEP_KIND_STEP,
		PointerGetDatum(cstring_to_text_with_len(name->val.string.val, name->val.string.len)),
		DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(token->val.numeric))),
		result ? JsonbValueToJsonb(result) : NULL);
	slot_set(slot, Anum_step_queue_id, Int32GetDatum(queue_id));
	restore_time(slot, Anum_step_started, object, "started");
	restore_time(slot, Anum_step_at, object, "at");
	store_insert(step, &slot, 1);
}

/* Inserts the steps that store_steps_extract() has returned with STEPS_KEEP_ALL. */
void
store_steps_restore(int32 queue_id, int64 job_id, Jsonb *steps)
{
	StoreTable *step = store_open(TABLE_STEP);
	JsonbIterator *it = JsonbIteratorInit(&steps->root);
	JsonbValue name;
	JsonbValue value;
	JsonbIteratorToken token;

	while ((token = JsonbIteratorNext(&it, &name, true)) != WJB_DONE)
		if (token == WJB_KEY && JsonbIteratorNext(&it, &value, true) == WJB_VALUE)
			restore_step(step, queue_id, job_id, &name, &value);
	store_close(step);
}

/* Returns the number of waits that suspend() has begun for a job. */
int
store_waits_count(int64 job_id)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	int n = 0;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_WAIT);
	while (store_scan_next(&scan))
		n++;
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(step);
	return n;
}
