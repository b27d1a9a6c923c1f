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
#define ENTRY_BYTES 100

/* Numbers of lines and of bytes are below this, so that their sums do not overflow. */
#define MAX_NUMBER (PG_INT64_MAX / 4)

static Datum
row_name(int64 last_line)
{
	return CStringGetTextDatum(psprintf("%019lld", (long long) last_line));
}

/* Returns a number in an entry, or 0 if it has none that is valid. */
static int64
number_field(JsonbContainer *object, const char *key)
{
	JsonbValue value;
	int64 number;

	if (!getKeyJsonValueFromContainer(object, key, strlen(key), &value) || value.type != jbvNumeric)
		return 0;
	number = DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(value.val.numeric)));
	return number < LOG_NO_SEQ || number > MAX_NUMBER ? 0 : number;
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
	entry->last_line = number_field(object, "last_line");
	entry->attempt = (int32) number_field(object, "attempt");
	entry->run = (int32) number_field(object, "run");
	entry->at = number_field(object, "at");
	entry->seq = number_field(object, "seq");
	entry->bytes = number_field(object, "bytes");
	entry->kept_from = number_field(object, "kept_from");
	entry->kept_bytes = number_field(object, "kept_bytes");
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
	TupleTableSlot *slot = store_slot(step, 0);

	slot_set(slot, Anum_step_job_id, Int64GetDatum(job_id));
	slot_set(slot, Anum_step_kind, CharGetDatum(KIND_LOG));
	slot_set(slot, Anum_step_name, row_name(entry->last_line));
	slot_set(slot, Anum_step_token, Int64GetDatum(token));
	slot_set(slot, Anum_step_at, TimestampTzGetDatum(entry->at));
	slot_set(slot, Anum_step_value, JsonbPGetDatum(object));
	store_insert(step, &slot, 1);
}

/* Begins a scan of the entries of a job whose last line has at least this number. */
static void
begin_entries(StoreScan *scan, StoreTable *step, Snapshot snapshot, int64 job_id, int64 from)
{
	ScanKeyData keys[3];

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(job_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_CHAREQ, CharGetDatum(KIND_LOG));
	ScanKeyEntryInitialize(&keys[2], 0, 3, BTGreaterEqualStrategyNumber, InvalidOid,
						   C_COLLATION_OID, F_TEXT_GE, row_name(from));
	store_scan_begin(scan, step, INDEX_STEP_PKEY, snapshot, keys, lengthof(keys));
}

/* Reads the numbers of the newest entry of a job, or zeros. Another token begins another run. */
static LogEntry
newest_entry(StoreTable *step, Snapshot snapshot, int64 job_id, int64 token)
{
	LogEntry entry = {0};
	StoreScan scan;

	begin_entries(&scan, step, snapshot, job_id, 0);
	if (!store_scan_back(&scan) || !parse_row(scan.slot, &entry) ||
		DatumGetInt64(slot_value(scan.slot, Anum_step_token)) != token)
	{
		entry.seq = LOG_NO_SEQ;
		entry.run += entry.run < PG_INT32_MAX;
	}
	store_scan_end(&scan);
	entry.lines = NULL;
	return entry;
}

/* Deletes the oldest entries, until the log has at most max_bytes with the new entry. */
static void
make_room(StoreTable *step, Snapshot snapshot, int64 job_id, LogEntry *new, int64 max_bytes)
{
	StoreScan scan;
	LogEntry old;

	begin_entries(&scan, step, snapshot, job_id, new->kept_from);
	while (new->kept_bytes > max_bytes && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		if (parse_row(scan.slot, &old))
		{
			new->kept_bytes -= old.bytes;
			new->kept_from = old.last_line + 1;
		}
		(void) store_delete(step, &scan.slot->tts_tid, true);
	}
	store_scan_end(&scan);
}

static Jsonb *
make_object(const LogEntry *entry, Jsonb *lines)
{
	JsonbInState state = {0};

	jsonb_push(&state, WJB_BEGIN_OBJECT);
	jsonb_push_number(&state, "last_line", entry->last_line);
	jsonb_push_number(&state, "attempt", entry->attempt);
	jsonb_push_number(&state, "run", entry->run);
	jsonb_push_number(&state, "at", entry->at);
	jsonb_push_number(&state, "seq", entry->seq);
	jsonb_push_number(&state, "bytes", entry->bytes);
	jsonb_push_number(&state, "kept_from", entry->kept_from);
	jsonb_push_number(&state, "kept_bytes", entry->kept_bytes);
	jsonb_push_json(&state, "lines", lines);
	return jsonb_push_last(&state, WJB_END_OBJECT);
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
	Snapshot snapshot = store_snapshot();
	LogEntry entry = newest_entry(step, snapshot, job_id, token);

	Assert(JB_ROOT_IS_ARRAY(lines) && JB_ROOT_COUNT(lines) > 0);

	if (seq == LOG_NO_SEQ || seq > entry.seq)
	{
		entry.last_line += JB_ROOT_COUNT(lines);
		entry.attempt = attempt;
		entry.at = clock_now();
		entry.seq = Max(entry.seq, seq);
		entry.bytes = ENTRY_BYTES + json_size(lines);
		entry.kept_bytes += entry.bytes;
		if (entry.kept_bytes > max_bytes)
			make_room(step, snapshot, job_id, &entry, max_bytes);
		insert_row(step, job_id, token, &entry, make_object(&entry, lines));
	}
	store_snapshot_done(snapshot);
	store_close(step);
}

/* Reads the entries of a live job that have lines with a number above after, which is 0 or more. */
void
store_log_read_live(Snapshot snapshot, int64 job_id, int64 after, LogReader reader, void *arg)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	bool more = true;
	StoreScan scan;
	LogEntry entry;

	begin_entries(&scan, step, snapshot, job_id, Min(after, MAX_NUMBER) + 1);
	while (more && store_scan_next(&scan))
		if (parse_row(scan.slot, &entry))
			more = reader(&entry, arg);
	store_scan_end(&scan);
	store_close(step);
}

/* Reads the next entry of the log of a job that has ended. Sets *object to its JSON value. */
static bool
next_ended(JsonbIterator **it, JsonbValue *object, LogEntry *entry)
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
store_log_read_ended(Jsonb *log, int64 after, LogReader reader, void *arg)
{
	JsonbIterator *it = JsonbIteratorInit(&log->root);
	bool more = true;
	JsonbValue object;
	LogEntry entry;

	while (more && next_ended(&it, &object, &entry))
		if (entry.last_line > after)
			more = reader(&entry, arg);
}

/* Adds the entry in a row to the array that the job keeps when it ends. Begins the array. */
void
store_log_push(JsonbInState *state, TupleTableSlot *row)
{
	bool isnull;
	Datum value = slot_datum(row, Anum_step_value, &isnull);

	if (isnull)
		return;
	if (!jsonb_is_begun_compat(state))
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

	while (next_ended(&it, &object, &entry))
		insert_row(step, job_id, 0, &entry, JsonbValueToJsonb(&object));
	store_close(step);
}
