/*-------------------------------------------------------------------------
 *
 * store_step.c
 *		Access to jobq_internal.step, which holds the data that workers save for live jobs.
 *
 * Each finished step has a row with its name and result, which is kept until the job finishes.
 *
 * A job's progress is a single row, updated by each progress() call. It is tagged with the attempt
 * number, which doesn't change when a suspended or released job resumes. A row from an earlier
 * attempt is simply ignored until it is overwritten or the job finishes, so requeuing a job needs
 * no cleanup here. The set_cost() row works the same way, but is matched by token because every
 * start is charged. For log rows, see store_log.c.
 *
 * While an old snapshot exists, a frequently updated row accumulates dead versions that vacuum
 * cannot remove. Newer versions usually have higher TIDs, and a B-tree sorts equal keys by TID, so
 * we scan backward to find the newest version quickly.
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
#include "store/store_entry_scan.h"
#include "store/store_failure.h"
#include "store/store_log.h"
#include "store/store_step.h"

#define STEP_KIND_PROGRESS 'p'
#define STEP_KIND_COST 'c'
#define PROGRESS_NAME ""
#define MAX_SCAN_BLOCKS 64 /* largest table that store_steps_may_exist() will scan */

/*
 * Return true if any live job in the queue may have step rows. finished_job_id is treated as live,
 * even though this transaction has deleted its job row.
 *
 * We scan with SnapshotAny so that we also see rows from uncommitted and prepared transactions. If
 * the table is large, we just return true.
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
 * Fetch a job's step row with the given kind and name into step->read_slot. Returns false if there
 * is none.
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

/* Fill and return the table's insert slot for a new step row. value may be NULL. */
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
 * Insert or update a job's progress or cost row. The caller must have locked the job's row to keep
 * the job from finishing. Returns false if another transaction wrote the step row concurrently or,
 * when wait is false, has it locked.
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

/* Is the row from this attempt? Progress rows match by attempt number, and cost rows by token. */
static bool
belongs_to_attempt(TupleTableSlot *row, char kind, int64 token, int32 attempt)
{
	if (kind == STEP_KIND_PROGRESS)
		return slot_int32_or_zero(row, Anum_step_attempt) == attempt;
	return DatumGetInt64(slot_value(row, Anum_step_token)) == token;
}

/*
 * Return a copy of the value saved by write_attempt_value(). Sets *isnull if there is no visible
 * row for this attempt.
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

/* Save an attempt's progress. Returns false on a conflict; see write_attempt_value(). */
bool
store_progress_write(const Lease *lease, int position, const Jsonb *value, bool wait)
{
	return write_attempt_value(STEP_KIND_PROGRESS, lease->job_ids[position], lease->token,
							   lease->attempts[position], value, wait);
}

/* Delete a job's progress, if any. The caller must have removed the job's ticket or locked it. */
void
store_progress_delete(int64 job_id)
{
	store_step_delete(job_id, STEP_KIND_PROGRESS);
}

/* Wait for any in-progress transaction that has written the job's progress. Locks no rows. */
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

/* Return a copy of an attempt's progress. Sets *isnull if none is visible. */
Datum
store_progress_read(Snapshot snapshot, int64 job_id, int32 attempt, bool *isnull)
{
	return read_attempt_value(STEP_KIND_PROGRESS, snapshot, job_id, 0, attempt, isnull);
}

/*
 * Save an attempt's cost and return its previous cost, or default_cost if none was saved. The
 * caller must have locked the job's row.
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
		CHECK_FOR_INTERRUPTS(); /* only a manual change to the row can make us retry */
	return isnull ? default_cost : DatumGetInt32(DirectFunctionCall1(jsonb_int4, old_cost));
}

/* Begin a scan of a job's step rows of one kind, in name order. */
void
store_step_scan(StoreScan *scan, StoreTable *step, Snapshot snapshot, int64 job_id, char kind)
{
	ScanKeyData keys[2];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_CHAREQ, CharGetDatum(kind));
	store_scan_begin(scan, step, INDEX_STEP_PKEY, snapshot, keys, lengthof(keys));
}

/* Look up a finished step, setting *value to a copy of its result, or to NULL if it has none. */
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

/* Is this one of the row kinds used to implement signals? */
static bool
is_signal_kind(char kind)
{
	return kind == STEP_KIND_SIGNAL || kind == STEP_KIND_SIGNAL_KEY || kind == STEP_KIND_WAIT ||
		   kind == STEP_KIND_INBOX;
}

/* Return the size of a step's result, without detoasting it. */
static int64
step_result_size(TupleTableSlot *row)
{
	bool isnull;
	Datum bytes = slot_datum(row, Anum_step_bytes, &isnull);

	return isnull ? 0 : DatumGetInt32(bytes);
}

/* Does the step's stored result equal value? Two NULLs are considered equal. */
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
 * Check whether a job's step results can grow by size bytes and, if is_new_step is set, whether the
 * job can have another step.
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
 * Save a finished step. An existing step with the same name is overwritten only if replace is true.
 * max_bytes limits the total size of the job's step results. The caller must have locked the job's
 * row.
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
		else if (size > old_size) /* check the limits only for a new or larger result */
			result = check_step_limits(step, snapshot, job_id, !found,
									   found ? size - old_size : size, max_bytes);
		store_release_snapshot(snapshot);
		if (result == STEP_CHANGED)
			/* The update can fail only if someone has modified the row manually. */
			retry = store_update(step, &tid, slot) != TM_Ok;
		else if (result == STEP_ADDED)
			store_insert(step, &slot, 1);
	} while (retry);
	store_close(step);
	return result;
}

/*
 * Return the results of a job's finished steps as a jsonb object keyed by step name. Sets *isnull
 * if there are none.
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

/* Append the timestamps of a step, wait or unread signal to the history row's steps array. */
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

/* Add a finished step to the dead letter's steps object. */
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

/* Copy the last attempt's progress or cost from a step row into *retained. */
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

static void
retain_unread_signal(RetainedStepData *retained, TupleTableSlot *row)
{
	UnreadSignal *signal = palloc(sizeof(UnreadSignal));
	text *name = slot_text(row, Anum_step_signal);
	bool isnull;
	Datum payload = slot_datum(row, Anum_step_value, &isnull);

	signal->name = name ? text_to_cstring(name) : "";
	signal->payload = isnull ? (Datum) 0 : datumCopy(payload, false, -1);
	retained->unread_signals = lappend(retained->unread_signals, signal);
}

/*
 * Delete a finishing job's step rows, except that a dead letter keeps its signals. This transaction
 * must already have deleted the job's row.
 *
 * *retained receives this attempt's progress, the cost saved under this token, and the step and
 * log data selected by retention.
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
			if (retention != STEPS_KEEP_ALL && kind == STEP_KIND_SIGNAL &&
				slot_attisnull(scan.slot, Anum_step_wait))
				retain_unread_signal(retained, scan.slot);
			if (retention == STEPS_KEEP_TIMES &&
				(kind == STEP_KIND_SIGNAL || kind == STEP_KIND_WAIT) &&
				slot_attisnull(scan.slot, Anum_step_wait))
				push_step_timing(&state, scan.slot);
			/* Don't wait for locked signal rows; see signal.c. */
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

/* Set a timestamp column from the given key of a jsonb object, if the key is present. */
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

/* Reinsert one step saved by store_steps_extract(). Malformed entries are ignored. */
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

/* Reinsert the steps that store_steps_extract() saved with STEPS_KEEP_ALL. */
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

/* Count a job's rows of one kind. */
int
store_step_count(int64 job_id, char kind)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	int n = 0;

	store_step_scan(&scan, step, snapshot, job_id, kind);
	while (store_scan_next(&scan))
		n++;
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(step);
	return n;
}

/* Delete a job's rows of one kind. The caller must keep anyone else from writing them. */
void
store_step_delete(int64 job_id, char kind)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;

	store_step_scan(&scan, step, snapshot, job_id, kind);
	while (store_scan_next(&scan))
	{
		ExecMaterializeSlot(scan.slot);
		(void) store_delete_latest(step, scan.slot);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(step);
}

/* Does any of the job's waits have an outcome? */
bool
store_waits_any_finished(int64 job_id)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	StoreScan scan;
	bool found = false;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_WAIT);
	while (!found && store_scan_next(&scan))
		found = !slot_attisnull(scan.slot, Anum_step_outcome);
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(step);
	return found;
}
