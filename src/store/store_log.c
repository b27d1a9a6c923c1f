/*-------------------------------------------------------------------------
 *
 * store_log.c
 *		The logs of jobs.
 *
 * Each call of log() makes an entry, which is a JSON object with the fields of LogEntry. While the
 * job lives, an entry is a row of jobq_internal.step. Its name is the number of its last line with
 * leading zeros, so the index has the entries in their order. When the job ends, its entries move
 * into one JSON array in the history or in the dead letter.
 *
 * The newest entry says how large the log is, and where it begins. So a call reads only this entry
 * and those that it deletes, however long the log is.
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

#include "base/clock.h"
#include "base/json_size.h"
#include "store/store_log.h"

/* What an entry counts besides its lines. This limits the number of rows. */
#define ENTRY_OVERHEAD_BYTES 100

/* Numbers of lines and of bytes are below this, so that their sums do not overflow. */
#define MAX_COUNTER_VALUE (PG_INT64_MAX / 4)

static Datum
make_row_name(int64 last_line)
{
	return CStringGetTextDatum(psprintf("%019lld", (long long) last_line));
}

/* Returns a number in an entry, or 0 if it has none that is valid. */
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

/* Reads an entry, which then points into object. Returns false if this has another form. */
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

/* Does the same for a row of the table step. The entry is valid while the slot has this row. */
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

/* Begins a scan of the entries of a job whose last line has at least this number. */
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

/* Reads the numbers of the newest entry of a job, or zeros. Another token begins another run. */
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

/* Deletes the oldest entries, until the log has at most max_bytes with the new entry. */
static void
evict_oldest_entries(StoreTable *step, Snapshot snapshot, int64 job_id, LogEntry *new,
					 int64 max_bytes)
{
	StoreScan scan;
	LogEntry old;

	begin_entry_scan(&scan, step, snapshot, job_id, new->retained_from_line);
	while (new->retained_bytes > max_bytes && store_scan_next(&scan))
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
 * Adds lines to the log of a job, and deletes old ones beyond max_bytes. lines is an array that is
 * not empty. Does nothing if seq is given, and is not above the last one of this token. The caller
 * has locked the row of the job, so the numbers of lines are in the order of the commits.
 */
void
store_log_append(int64 job_id, int64 token, int32 attempt, int64 seq, Jsonb *lines, int64 max_bytes)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	LogEntry entry = read_newest_entry(step, snapshot, job_id, token);

	Assert(JB_ROOT_IS_ARRAY(lines) && JB_ROOT_COUNT(lines) > 0);

	if (seq == LOG_NO_SEQ || seq > entry.seq)
	{
		entry.last_line += JB_ROOT_COUNT(lines);
		entry.attempt = attempt;
		entry.logged_at = clock_now();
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

/* Reads the entries of a live job that have lines with a number above after, which is 0 or more. */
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

/* Reads the next entry of the log of a job that has ended. Sets *object to its JSON value. */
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

/* Does what store_log_read_live() does, for the column log of the history or of a dead letter. */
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

/* Adds the entry in a row to the array that the job keeps when it ends. Begins the array. */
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

/* Inserts the entries of a dead letter's log, for a job that lives again. */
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
