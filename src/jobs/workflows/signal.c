/*-------------------------------------------------------------------------
 *
 * signal.c
 *		Stores the signals sent to a job, and matches them to the job's waits.
 *
 * Both signals and waits are rows in jobq_internal.step. signal() only appends signals. suspend()
 * resolves a wait by marking a signal as consumed and saving the result under the wait's name, for
 * later runs to reuse.
 *
 * An additional row, the inbox, identifies the wait on which the job was last suspended. Both
 * functions lock it before checking for a match, and hold the lock until end of transaction, so
 * either the signal sees the wait or the wait sees the signal. We can't use the job row for this,
 * because signal() must not block on a handler that has saved a step. test/spin/wait.pml and
 * signals.pml show that each of these rules is necessary. See ../locks.md for when suspend() skips
 * the inbox lock.
 *
 * When a job continues as new, its consumed signals are deleted, and those with a unique key leave
 * a small row for deduplication. That needs no inbox lock: a sender only appends, and checks both
 * kinds of row with one snapshot, so it sees a consumed signal in one form or the other.
 *
 * Finishing a job deletes its rows without waiting, because a completion must not block on a
 * sender's transaction, such as a webhook's. An in-flight signal can therefore leave orphaned rows,
 * which are never read and are eventually deleted by trim_history.c. A dead job keeps its rows,
 * since it can be redriven.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "mb/pg_wchar.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/errcodes.h"
#include "base/jsonb_push.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "cache/spi.h"
#include "jobs/claims/lease.h"
#include "jobs/workflows/signal.h"
#include "jobs/workflows/step.h"
#include "store/store_entry_scan.h"
#include "store/store_step.h"

/*
 * Fetch a job's inbox row, which records its latest wait, into step->read_slot. Returns false if
 * there is none.
 */
static bool
find_inbox(StoreTable *step, Snapshot snapshot, int64 job_id)
{
	return store_step_fetch(step, snapshot, job_id, STEP_KIND_INBOX, CStringGetTextDatum(""));
}

/*
 * Lock a job's inbox row until end of transaction, waiting if necessary. This lock protects all of
 * the job's signals and waits.
 */
void
signals_lock_inbox(QueueInfo *queue, int64 job_id)
{
	/* ON CONFLICT locks an existing row, and unlike SELECT, it takes no predicate lock. */
	static SpiStatement lock = {
		.sql = "INSERT INTO jobq_internal.step (job_id, kind, name, token, at)"
			   " VALUES ($1, 'i', '', 0, $2)"
			   " ON CONFLICT (job_id, kind, name) DO UPDATE SET token = 0 WHERE false",
		.expected = SPI_OK_INSERT,
		.nargs = 2,
		.argtypes = {INT8OID, TIMESTAMPTZOID}};
	Datum values[] = {Int64GetDatum(job_id), TimestampTzGetDatum(clock_now())};

	steps_mark_in_use(queue);
	(void) spi_run_standalone(&lock, values, NULL);
	CommandCounterIncrement();
}

/* Like signals_lock_inbox(), but returns false instead of waiting. */
bool
signals_try_lock_inbox(int64 job_id)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	bool locked;

	if (find_inbox(step, snapshot, job_id))
	{
		ItemPointerData tid = step->read_slot->tts_tid;

		locked = store_lock(step, &tid, snapshot, step->read_slot, LockTupleNoKeyExclusive,
							false) == TM_Ok;
	}
	else
	{
		TupleTableSlot *row =
			store_step_fill(step, job_id, STEP_KIND_INBOX, CStringGetTextDatum(""), 0, NULL);

		locked = store_insert_unique(step, INDEX_STEP_PKEY, row, NULL, NULL);
	}
	store_release_snapshot(snapshot);
	store_close(step);
	CommandCounterIncrement();
	return locked;
}

/* Does a text column equal "value"? Returns false if either is null. */
static bool
text_column_equals(TupleTableSlot *row, int attnum, const text *value)
{
	text *stored = slot_text(row, attnum);

	return stored && value && text_equals(stored, value);
}

/* Return the name of the row that remembers a signal. The length keeps the two parts distinct. */
static Datum
key_row_name(const text *name, const text *unique_key)
{
	return CStringGetTextDatum(
		psprintf("%d:%s%s", pg_mbstrlen_with_len(VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name)),
				 text_to_cstring(name), text_to_cstring(unique_key)));
}

/*
 * Set or clear the queue ID in a job's locked inbox row, which lets problems() find the full ones.
 * The mark is only a hint, because an inbox can empty without our lock.
 */
static void
mark_inbox(StoreTable *step, int32 queue_id, int64 job_id, bool is_full)
{
	Snapshot snapshot = store_get_snapshot();

	if (find_inbox(step, snapshot, job_id) &&
		slot_attisnull(step->read_slot, Anum_step_queue_id) == is_full)
	{
		TupleTableSlot *row = store_copy_to_insert_slot(step, step->read_slot, Natts_step);

		slot_set(row, Anum_step_queue_id, Int32GetDatum(queue_id));
		row->tts_isnull[Anum_step_queue_id - 1] = !is_full;
		(void) store_update(step, &step->read_slot->tts_tid, row);
	}
	store_release_snapshot(snapshot);
}

/*
 * Append a signal for a job. The caller must have called signals_lock_inbox(). payload and
 * unique_key may be NULL. Returns false for a duplicate, and raises JQ003 if the job has too many
 * signals.
 */
bool
signal_append(int32 queue_id, int64 job_id, text *name, const Jsonb *payload, text *unique_key,
			  TimestampTz now)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	bool is_new =
		unique_key == NULL || !store_step_fetch(step, snapshot, job_id, STEP_KIND_SIGNAL_KEY,
												key_row_name(name, unique_key));
	int64 last = 0;
	int n = 0;
	StoreScan scan;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_SIGNAL);
	while (is_new && store_scan_next(&scan))
	{
		n++;
		last = pg_strtoint64(TextDatumGetCString(slot_value(scan.slot, Anum_step_name)));
		is_new = !text_column_equals(scan.slot, Anum_step_unique_key, unique_key) ||
				 !text_column_equals(scan.slot, Anum_step_signal, name);
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	if (is_new && n >= JOBQ_MAX_SIGNALS)
		ereport(ERROR,
				(errcode(ERRCODE_JOBQ_TOO_MANY_STEPS),
				 errmsg("job " INT64_FORMAT " has reached the limit of %d signals", job_id,
						JOBQ_MAX_SIGNALS),
				 errhint("Signals that the job has read count until it calls continue_as_new(). "
						 "If it does that regularly, try again later.")));
	if (is_new)
	{
		Datum number = CStringGetTextDatum(psprintf("%012lld", (long long) last + 1));
		TupleTableSlot *row = store_step_fill(step, job_id, STEP_KIND_SIGNAL, number, 0, payload);

		slot_set(row, Anum_step_at, TimestampTzGetDatum(now));
		slot_set(row, Anum_step_queue_id, Int32GetDatum(queue_id));
		slot_set(row, Anum_step_signal, PointerGetDatum(name));
		if (unique_key)
			slot_set(row, Anum_step_unique_key, PointerGetDatum(unique_key));
		store_insert(step, &row, 1);
		mark_inbox(step, queue_id, job_id, n + 1 == JOBQ_MAX_SIGNALS);
	}
	store_close(step);
	return is_new;
}

/* Does a signal with this name and arrival time satisfy the wait? */
bool
signal_matches_wait(const SignalWait *wait, const text *name, TimestampTz received_at)
{
	for (int i = 0; i < wait->nsignal_names && received_at <= wait->deadline; i++)
		if (text_equals(DatumGetTextPP(wait->signal_names[i]), name))
			return true;
	return false;
}

/*
 * Advance a scan of a job's signals to the oldest unconsumed signal that satisfies the wait.
 * Returns false if there is none.
 */
static bool
find_unread_signal(StoreScan *scan, const SignalWait *wait)
{
	while (store_scan_next(scan))
	{
		text *name = slot_text(scan->slot, Anum_step_signal);

		if (name && slot_attisnull(scan->slot, Anum_step_wait) &&
			signal_matches_wait(wait, name,
								DatumGetTimestampTz(slot_value(scan->slot, Anum_step_at))))
			return true;
	}
	return false;
}

/*
 * Look up a stored wait by wait->job_id and wait->name, and fill in its timestamps, outcome and
 * result. The row is left in step->read_slot. Returns false if not found.
 */
static bool
read_wait(StoreTable *step, Snapshot snapshot, SignalWait *wait)
{
	TupleTableSlot *row;

	if (!store_step_fetch(step, snapshot, wait->job_id, STEP_KIND_WAIT,
						  PointerGetDatum(wait->name)))
		return false;
	row = step->read_slot;
	wait->started_at = DatumGetTimestampTz(slot_value(row, Anum_step_started));
	wait->deadline = DatumGetTimestampTz(slot_value(row, Anum_step_until));
	if (!slot_attisnull(row, Anum_step_outcome))
		wait->outcome = (SignalOutcome) DatumGetChar(slot_value(row, Anum_step_outcome));
	if (!slot_attisnull(row, Anum_step_value))
		wait->result = DatumGetJsonbPCopy(slot_value(row, Anum_step_value));
	return true;
}

/*
 * Fill in *wait with the wait that last suspended a job, and set *has_signal if a matching signal
 * has arrived. Returns false if there is no such wait, or if it has ended.
 */
static bool
read_open_wait(Snapshot snapshot, int64 job_id, SignalWait *wait, bool *has_signal)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	bool open;

	*wait = (SignalWait) {.job_id = job_id};
	if (find_inbox(step, snapshot, job_id) && !slot_attisnull(step->read_slot, Anum_step_wait))
		wait->name = DatumGetTextPCopy(slot_value(step->read_slot, Anum_step_wait));
	open = wait->name && read_wait(step, snapshot, wait) && wait->outcome == SIGNAL_WAITING &&
		   !slot_attisnull(step->read_slot, Anum_step_names);
	*has_signal = false;
	if (open)
	{
		StoreScan scan;

		deconstruct_array(DatumGetArrayTypePCopy(slot_value(step->read_slot, Anum_step_names)),
						  TEXTOID, -1, false, TYPALIGN_INT, &wait->signal_names, NULL,
						  &wait->nsignal_names);
		store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_SIGNAL);
		*has_signal = find_unread_signal(&scan, wait);
		store_scan_end(&scan);
	}
	store_close(step);
	return open;
}

/*
 * Find out what a job was waiting for when it was last suspended, and fill in *wait. Returns false
 * if there is no such wait, if the wait has ended, or if a matching signal has arrived.
 */
bool
signal_get_current_wait(Snapshot snapshot, int64 job_id, SignalWait *wait)
{
	bool has_signal;

	return read_open_wait(snapshot, job_id, wait, &has_signal) && !has_signal;
}

/* Update a step row. If it is gone, the job must have finished, so raise JQ001. */
static void
update_step_row(StoreTable *step, ItemPointerData tid, TupleTableSlot *row, int64 job_id)
{
	if (store_update(step, &tid, row) != TM_Ok)
		report_lease_lost(job_id);
}

/* Store the wait's name in a signal or inbox row. */
static void
link_row_to_wait(StoreTable *step, TupleTableSlot *old, const SignalWait *wait)
{
	TupleTableSlot *row = store_copy_to_insert_slot(step, old, Natts_step);

	slot_set(row, Anum_step_wait, PointerGetDatum(wait->name));
	update_step_row(step, old->tts_tid, row, wait->job_id);
}

/* End a wait by delivering the signal in "row" to it, and mark the signal as consumed. */
static void
consume_signal(StoreTable *step, TupleTableSlot *row, SignalWait *wait)
{
	wait->outcome = SIGNAL_RECEIVED;
	if (!slot_attisnull(row, Anum_step_value))
		wait->result = DatumGetJsonbPCopy(slot_value(row, Anum_step_value));
	if (wait->any_of)
	{
		JsonbInState state = {0};

		jsonb_push(&state, WJB_BEGIN_OBJECT);
		jsonb_push_string(&state, "name", text_to_cstring(slot_text(row, Anum_step_signal)));
		jsonb_push_json(&state, "payload", wait->result);
		wait->result = jsonb_push_finish(&state, WJB_END_OBJECT);
	}
	link_row_to_wait(step, row, wait);
}

/*
 * End a wait if a matching signal has arrived or the deadline has passed. If a matching signal
 * arrived after the wait began, return its arrival time. Otherwise, return the wait's start time.
 */
static TimestampTz
try_resolve_wait(StoreTable *step, Snapshot snapshot, SignalWait *wait)
{
	TimestampTz received_at = DT_NOBEGIN;
	StoreScan scan;

	store_step_scan(&scan, step, snapshot, wait->job_id, STEP_KIND_SIGNAL);
	if (find_unread_signal(&scan, wait))
	{
		received_at = DatumGetTimestampTz(slot_value(scan.slot, Anum_step_at));
		consume_signal(step, scan.slot, wait);
	}
	else if (wait->deadline <= wait->checked_at)
		wait->outcome = SIGNAL_TIMED_OUT;
	store_scan_end(&scan);
	return Max(received_at, wait->started_at);
}

/* Build the jobq_internal.step row for a wait. */
static TupleTableSlot *
build_wait_row(StoreTable *step, const SignalWait *wait, int64 token, TimestampTz at)
{
	TupleTableSlot *row = store_step_fill(step, wait->job_id, STEP_KIND_WAIT,
										  PointerGetDatum(wait->name), token, wait->result);
	ArrayType *names =
		construct_array(wait->signal_names, wait->nsignal_names, TEXTOID, -1, false, TYPALIGN_INT);

	slot_set(row, Anum_step_at, TimestampTzGetDatum(at));
	slot_set(row, Anum_step_started, TimestampTzGetDatum(wait->started_at));
	slot_set(row, Anum_step_until, TimestampTzGetDatum(wait->deadline));
	slot_set(row, Anum_step_names, PointerGetDatum(names));
	if (wait->outcome != SIGNAL_WAITING)
		slot_set(row, Anum_step_outcome, CharGetDatum((char) wait->outcome));
	return row;
}

/*
 * Start waiting for a signal, or replay a wait from an earlier run, and set the outcome and result
 * in *wait. "token" identifies the current run. If the wait already exists, its stored timestamps
 * override the caller's. The caller must have called signal_peek_outcome() and locked the job.
 *
 * has_inbox says whether the caller has locked the job's inbox row. If it hasn't, a later signal
 * will not wake the job. Raises JQ001 if the job has finished, or JQ003 if it has too many waits.
 */
void
signal_register_wait(int32 queue_id, int64 token, SignalWait *wait, bool has_inbox)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	bool exists = read_wait(step, snapshot, wait);
	ItemPointerData tid = step->read_slot->tts_tid;

	if (!exists && store_step_count(wait->job_id, STEP_KIND_WAIT) >= JOBQ_MAX_WAITS)
		ereport(ERROR, (errcode(ERRCODE_JOBQ_TOO_MANY_STEPS),
						errmsg("job " INT64_FORMAT " has reached the limit of %d waits",
							   wait->job_id, JOBQ_MAX_WAITS),
						errhint("Use continue_as_new() to start a new round.")));
	if (wait->outcome == SIGNAL_WAITING)
	{
		TimestampTz at = try_resolve_wait(step, snapshot, wait);
		TupleTableSlot *row = build_wait_row(step, wait, token, at);

		slot_set(row, Anum_step_queue_id, Int32GetDatum(queue_id));
		if (exists)
			update_step_row(step, tid, row, wait->job_id);
		else
			store_insert(step, &row, 1);
		if (wait->outcome == SIGNAL_WAITING && has_inbox &&
			find_inbox(step, snapshot, wait->job_id))
			link_row_to_wait(step, step->read_slot, wait);
		CommandCounterIncrement();
	}
	store_release_snapshot(snapshot);
	store_close(step);
}

/*
 * Give the wait that last suspended a job its signal, if that has arrived. The caller has locked
 * the job, and changed its checkpoint. A loop that resumes from a checkpoint never repeats that
 * wait, so its next one would otherwise count the same signal again.
 *
 * Only waits with any_of share a signal name. We skip a wait for just its own name, for which we
 * can't tell which form of result a replay would expect.
 */
void
signal_answer_last_wait(int32 queue_id, int64 job_id, int64 token)
{
	Snapshot snapshot = store_get_snapshot();
	SignalWait wait;
	bool has_signal;

	(void) read_open_wait(snapshot, job_id, &wait, &has_signal);
	store_release_snapshot(snapshot);
	wait.any_of = has_signal && (wait.nsignal_names > 1 ||
								 !text_equals(DatumGetTextPP(wait.signal_names[0]), wait.name));
	if (wait.any_of)
		signal_register_wait(queue_id, token, &wait, false);
}

/*
 * Return the outcome that signal_register_wait() would produce now, without taking any locks. If
 * the wait already exists, it is loaded into *wait.
 *
 * We save the current time in wait->checked_at, and signal_register_wait() compares the deadline
 * with that. The caller chooses its locks based on our result, so both must use the same time.
 */
SignalOutcome
signal_peek_outcome(SignalWait *wait)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	SignalOutcome outcome;
	StoreScan scan;

	wait->checked_at = clock_now();
	(void) read_wait(step, snapshot, wait);
	outcome = wait->outcome;
	if (outcome == SIGNAL_WAITING)
	{
		store_step_scan(&scan, step, snapshot, wait->job_id, STEP_KIND_SIGNAL);
		if (find_unread_signal(&scan, wait))
			outcome = SIGNAL_RECEIVED;
		else if (wait->deadline <= wait->checked_at)
			outcome = SIGNAL_TIMED_OUT;
		store_scan_end(&scan);
	}
	store_release_snapshot(snapshot);
	store_close(step);
	return outcome;
}

/* Remember these signals, oldest first, and forget the oldest ones beyond JOBQ_MAX_SIGNAL_KEYS. */
static void
remember_keys(StoreTable *step, Snapshot snapshot, int64 job_id, List *row_names)
{
	int64 last = 0;
	StoreScan scan;
	ListCell *cell;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_SIGNAL_KEY);
	while (store_scan_next(&scan))
		last = max_int64(last, DatumGetInt64(slot_value(scan.slot, Anum_step_token)));
	store_scan_end(&scan);
	foreach (cell, row_names)
	{
		TupleTableSlot *row = store_step_fill(step, job_id, STEP_KIND_SIGNAL_KEY,
											  PointerGetDatum(lfirst(cell)), ++last, NULL);

		store_insert(step, &row, 1);
	}
	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_SIGNAL_KEY);
	while (last > JOBQ_MAX_SIGNAL_KEYS && store_scan_next(&scan))
		if (DatumGetInt64(slot_value(scan.slot, Anum_step_token)) <= last - JOBQ_MAX_SIGNAL_KEYS)
			(void) store_try_delete(step, &scan.slot->tts_tid, snapshot);
	store_scan_end(&scan);
}

/*
 * Delete a job's waits and consumed signals, but remember those with a unique key. The caller must
 * have locked the job.
 */
void
signals_end_round(int64 job_id)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	List *row_names = NIL;
	StoreScan scan;

	store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_SIGNAL);
	while (store_scan_next(&scan))
	{
		text *name = slot_text(scan.slot, Anum_step_signal);
		text *unique_key = slot_text(scan.slot, Anum_step_unique_key);

		if (slot_attisnull(scan.slot, Anum_step_wait))
			continue;
		if (name && unique_key)
			row_names = lappend(row_names, DatumGetPointer(key_row_name(name, unique_key)));
		(void) store_delete(step, &scan.slot->tts_tid, true);
	}
	store_scan_end(&scan);
	if (row_names != NIL)
		remember_keys(step, snapshot, job_id, row_names);
	store_release_snapshot(snapshot);
	store_close(step);
	store_step_delete(job_id, STEP_KIND_WAIT);
}

/*
 * Reactivate a redriven job's signals and waits. If reset_waits is true, delete its waits and the
 * signals that they consumed.
 */
void
signals_redrive(QueueInfo *queue, int64 job_id, bool reset_waits)
{
	static SpiStatement delete = {.sql = "DELETE FROM jobq_internal.step WHERE job_id = $1"
										 " AND (kind = 'w' OR kind = 'm' AND wait IS NOT NULL)",
								  .expected = SPI_OK_DELETE,
								  .nargs = 1,
								  .argtypes = {INT8OID}};
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	bool has_rows =
		find_inbox(step, snapshot, job_id) || store_step_count(job_id, STEP_KIND_WAIT) > 0;
	Datum value = Int64GetDatum(job_id);

	store_release_snapshot(snapshot);
	store_close(step);
	if (has_rows)
		steps_mark_in_use(queue);
	if (has_rows && reset_waits)
		(void) spi_run_standalone(&delete, &value, NULL);
}
