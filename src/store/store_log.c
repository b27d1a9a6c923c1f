/*-------------------------------------------------------------------------
 *
 * store_log.c
 *		Storage for job logs.
 *
 * Each log() call creates one entry, a JSON object with the fields of LogEntry. While the job is
 * live, each entry is a row in jobq_internal.step. The row's name is its last line number,
 * zero-padded so that the index keeps entries in order. When the job finishes, its entries are
 * moved to a single JSON array in its history or dead-letter row.
 *
 * The newest entry records the log's total size and first retained line. However long the log is,
 * an append therefore reads only that entry and any that it evicts.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "catalog/pg_collation.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/numeric.h"

#include "base/json_size.h"
#include "store/store_entry_scan.h"
#include "store/store_log.h"

/* Fixed overhead charged per entry, so that the size limit also bounds the number of rows. */
#define ENTRY_OVERHEAD_BYTES 100

/* Upper limit on line numbers and byte counts, low enough that adding them can't overflow. */
#define MAX_COUNTER_VALUE (PG_INT64_MAX / 4)

static Datum
make_row_name(int64 last_line)
{
	return CStringGetTextDatum(psprintf("%019lld", (long long) last_line));
}

/* Return an integer field of an entry, or 0 if it is missing or invalid. */
static int64
get_int64_field(JsonbContainer *object, const char *key)
{
	JsonbValue value;
	int64 number;

	if (!getKeyJsonValueFromContainer(object, key, strlen(key), &value) || value.type != jbvNumeric)
		return 0;
	number = DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(value.val.numeric)));
	return number < LOG_NO_SEQ || number > MAX_COUNTER_VALUE ? 0 : number;
}

/* Parse a log entry, returning false if it is malformed. entry->lines points into object. */
static bool
parse_entry(JsonbContainer *object, LogEntry *entry)
{
	JsonbValue lines;

	if (!JsonContainerIsObject(object) ||
		!getKeyJsonValueFromContainer(object, "lines", strlen("lines"), &lines) ||
		lines.type != jbvBinary || !JsonContainerIsArray(lines.val.binary.data))
		return false;
	entry->lines = lines.val.binary.data;
	entry->last_line = get_int64_field(object, "last_line");
	entry->attempt = (int32) get_int64_field(object, "attempt");
	entry->run_number = (int32) get_int64_field(object, "run");
	entry->logged_at = get_int64_field(object, "at");
	entry->seq = get_int64_field(object, "seq");
	entry->bytes = get_int64_field(object, "bytes");
	entry->retained_from_line = get_int64_field(object, "kept_from");
	entry->retained_bytes = get_int64_field(object, "kept_bytes");
	return true;
}

/* Parse the log entry in a step row. The result is valid only while the slot holds that row. */
static bool
parse_row(TupleTableSlot *row, LogEntry *entry)
{
	bool isnull;
	Datum value = slot_datum(row, Anum_step_value, &isnull);

	return !isnull && parse_entry(&DatumGetJsonbP(value)->root, entry);
}

static void
insert_row(StoreTable *step, int64 job_id, int64 token, const LogEntry *entry, Jsonb *object)
{
	TupleTableSlot *slot = store_insert_slot(step, 0);

	slot_set(slot, Anum_step_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_step_kind, CharGetDatum(STEP_KIND_LOG));
	slot_set(slot, Anum_step_name, make_row_name(entry->last_line));
	slot_set(slot, Anum_step_token, Int64GetDatum(token));
	slot_set(slot, Anum_step_at, TimestampTzGetDatum(entry->logged_at));
	slot_set(slot, Anum_step_value, JsonbPGetDatum(object));
	store_insert(step, &slot, 1);
}

/* Begin a scan of a job's log entries with last_line >= from. */
static void
begin_entry_scan(StoreScan *scan, StoreTable *step, Snapshot snapshot, int64 job_id, int64 from)
{
	ScanKeyData keys[3];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_CHAREQ, CharGetDatum(STEP_KIND_LOG));
	ScanKeyEntryInitialize(&keys[2], 0, 3, BTGreaterEqualStrategyNumber, InvalidOid,
						   C_COLLATION_OID, F_TEXT_GE, make_row_name(from));
	store_scan_begin(scan, step, INDEX_STEP_PKEY, snapshot, keys, lengthof(keys));
}

/*
 * Return the counters from a job's newest log entry, or zeros if the log is empty. Unless that
 * entry was written with the same token, start a new run by incrementing run_number and resetting
 * seq.
 */
static LogEntry
read_newest_entry(StoreTable *step, Snapshot snapshot, int64 job_id, int64 token)
{
	LogEntry entry = {0};
	StoreScan scan;

	begin_entry_scan(&scan, step, snapshot, job_id, 0);
	if (!store_scan_prev(&scan) || !parse_row(scan.slot, &entry) ||
		DatumGetInt64(slot_value(scan.slot, Anum_step_token)) != token)
	{
		entry.seq = LOG_NO_SEQ;
		entry.run_number += entry.run_number < PG_INT32_MAX;
	}
	store_scan_end(&scan);
	entry.lines = NULL;
	return entry;
}

/* Delete the oldest entries until the log, including the new entry, fits in max_bytes. */
static void
evict_oldest_entries(StoreTable *step, Snapshot snapshot, int64 job_id, LogEntry *new,
					 int64 max_bytes)
{
	StoreScan scan;
	LogEntry old;

	begin_entry_scan(&scan, step, snapshot, job_id, new->retained_from_line);
	while (new->retained_bytes > max_bytes &&store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		if (parse_row(scan.slot, &old))
		{
			new->retained_bytes -= old.bytes;
			new->retained_from_line = old.last_line + 1;
		}
		(void) store_delete(step, &scan.slot->tts_tid, true);
	}
	store_scan_end(&scan);
}

static Jsonb *
entry_to_jsonb(const LogEntry *entry, Jsonb *lines)
{
	JsonbInState state = {0};

	jsonb_push(&state, WJB_BEGIN_OBJECT);
	jsonb_push_number(&state, "last_line", entry->last_line);
	jsonb_push_number(&state, "attempt", entry->attempt);
	jsonb_push_number(&state, "run", entry->run_number);
	jsonb_push_number(&state, "at", entry->logged_at);
	jsonb_push_number(&state, "seq", entry->seq);
	jsonb_push_number(&state, "bytes", entry->bytes);
	jsonb_push_number(&state, "kept_from", entry->retained_from_line);
	jsonb_push_number(&state, "kept_bytes", entry->retained_bytes);
	jsonb_push_json(&state, "lines", lines);
	return jsonb_push_finish(&state, WJB_END_OBJECT);
}

/*
 * Append a nonempty array of lines to a job's log, evicting old entries to stay within max_bytes.
 * If seq is given and isn't greater than the last seq for this token, the call is ignored as a
 * duplicate.
 *
 * The caller must have locked the job's row, so that line numbers follow commit order.
 */
void
store_log_append(int64 job_id, int64 token, int32 attempt, int64 seq, Jsonb *lines, TimestampTz at,
				 int64 max_bytes)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	LogEntry entry = read_newest_entry(step, snapshot, job_id, token);

	Assert(JB_ROOT_IS_ARRAY(lines) && JB_ROOT_COUNT(lines) > 0);

	if (seq == LOG_NO_SEQ || seq > entry.seq)
	{
		entry.last_line += JB_ROOT_COUNT(lines);
		entry.attempt = attempt;
		entry.logged_at = at;
		entry.seq = Max(entry.seq, seq);
		entry.bytes = ENTRY_OVERHEAD_BYTES + json_size(lines);
		entry.retained_bytes += entry.bytes;
		if (entry.retained_bytes > max_bytes)
			evict_oldest_entries(step, snapshot, job_id, &entry, max_bytes);
		insert_row(step, job_id, token, &entry, entry_to_jsonb(&entry, lines));
	}
	store_release_snapshot(snapshot);
	store_close(step);
}

/*
 * Read a live job's log, invoking the callback for each entry that has lines beyond after_line.
 * after_line must not be negative.
 */
void
store_log_read_live(Snapshot snapshot, int64 job_id, int64 after_line, LogEntryCallback callback,
					void *arg)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	bool more = true;
	StoreScan scan;
	LogEntry entry;

	begin_entry_scan(&scan, step, snapshot, job_id, Min(after_line, MAX_COUNTER_VALUE) + 1);
	while (more && store_scan_next(&scan))
		if (parse_row(scan.slot, &entry))
			more = callback(&entry, arg);
	store_scan_end(&scan);
	store_close(step);
}

/* Fetch the next entry from a finished job's log array, setting *object to its JSON value. */
static bool
next_archived_entry(JsonbIterator **it, JsonbValue *object, LogEntry *entry)
{
	JsonbIteratorToken token;

	while ((token = JsonbIteratorNext(it, object, true)) != WJB_DONE)
	{
		CHECK_FOR_INTERRUPTS();
		if (token == WJB_ELEM && object->type == jbvBinary &&
			parse_entry(object->val.binary.data, entry))
			return true;
	}
	return false;
}

/* Like store_log_read_live(), but read the log column of a history or dead-letter row. */
void
store_log_read_finished(Jsonb *log, int64 after_line, LogEntryCallback callback, void *arg)
{
	JsonbIterator *it = JsonbIteratorInit(&log->root);
	bool more = true;
	JsonbValue object;
	LogEntry entry;

	while (more && next_archived_entry(&it, &object, &entry))
		if (entry.last_line > after_line)
			more = callback(&entry, arg);
}

/* Append a step row's log entry to a finishing job's log array, starting the array if needed. */
void
store_log_push(JsonbInState *state, TupleTableSlot *row)
{
	bool isnull;
	Datum value = slot_datum(row, Anum_step_value, &isnull);

	if (isnull)
		return;
	if (!jsonb_in_progress_compat(state))
		jsonb_push(state, WJB_BEGIN_ARRAY);
	jsonb_push_json_element(state, DatumGetJsonbPCopy(value));
}

/* Return a finishing job's log, which may be NULL, with a nonempty array of lines added. */
Jsonb *
store_log_extend(Jsonb *log, int32 attempt, Jsonb *lines, TimestampTz at)
{
	JsonbIterator *it = log ? JsonbIteratorInit(&log->root) : NULL;
	JsonbInState state = {0};
	JsonbValue object;
	LogEntry entry = {.run_number = 1};

	jsonb_push(&state, WJB_BEGIN_ARRAY);
	while (next_archived_entry(&it, &object, &entry))
		jsonb_push_json_element(&state, JsonbValueToJsonb(&object));
	entry.run_number += entry.attempt != 0 && entry.attempt != attempt;
	entry.last_line += JB_ROOT_COUNT(lines);
	entry.attempt = attempt;
	entry.logged_at = at;
	jsonb_push_json_element(&state, entry_to_jsonb(&entry, lines));
	return jsonb_push_finish(&state, WJB_END_ARRAY);
}

/* Restore a dead letter's log to the step table when the job is revived. */
void
store_log_restore(int64 job_id, Jsonb *log)
{
	StoreTable *step = store_open(TABLE_STEP);
	JsonbIterator *it = JsonbIteratorInit(&log->root);
	JsonbValue object;
	LogEntry entry;

	while (next_archived_entry(&it, &object, &entry))
		insert_row(step, job_id, 0, &entry, JsonbValueToJsonb(&object));
	store_close(step);
}
