/*-------------------------------------------------------------------------
 *
 * signal.c
 *		Stores the signals sent to a job, and matches them to the job's waits.
 *
 * All of them are rows of jobq_internal.step. signal() only appends to the list. suspend() answers
 * a wait: it marks a signal as read, and stores the answer under the name of the wait for later
 * runs.
 *
 * One more row, the inbox, names the wait in which the job was last suspended. Both functions lock
 * it before they decide anything, and keep the lock until their transaction ends. So a signal
 * always sees the wait, or the wait sees the signal. The row of the job would not do as the lock,
 * because a signal must not wait for a handler that has stored a step. test/spin/wait.pml and
 * signals.pml show that no rule here can be left out. locks.md says when suspend() does without
 * the inbox.
 *
 * A transaction that ends a job deletes its rows without waiting, because a completion must not
 * wait for the transaction of a webhook. So the rows of a signal that is on its way remain, but are
 * never read. trim_history.c deletes them later. The rows of a dead letter stay, since redrive()
 * can make it a job again.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/errcodes.h"
#include "base/jsonb_push.h"
#include "base/limits.h"
#include "cache/spi.h"
#include "jobs/claims/lease.h"
#include "jobs/workflows/signal.h"
#include "jobs/workflows/step.h"
#include "store/store_step.h"

/* Reads the inbox of a job into step->read_slot. Returns false if it has none. */
static bool
find_inbox(StoreTable *step, Snapshot snapshot, int64 job_id)
{
	return store_step_fetch(step, snapshot, job_id, STEP_KIND_INBOX, CStringGetTextDatum(""));
}

/*
 * Locks the signals and waits of a job until the transaction ends. Waits for another transaction
 * that has done so.
 */
void
signals_lock(QueueInfo *queue, int64 job_id)
{
	/* This locks a row that exists, and unlike a SELECT takes no predicate lock. */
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

/* Does the same, but returns false instead of waiting. */
bool
signals_try_lock(int64 job_id)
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

/* Returns true if a column has this value. Neither NULL nor null is equal to anything. */
static bool
text_column_equals(TupleTableSlot *row, int attnum, const text *value)
{
	text *stored = slot_text(row, attnum);

	return stored && value && text_equals(stored, value);
}

/*
 * Appends a signal to the list of a job, after signals_lock(). payload and unique_key can be NULL.
 * Returns false if it is a duplicate. Raises JQ003 if the list is full.
 */
bool
signal_append(int32 queue_id, int64 job_id, text *name, const Jsonb *payload, text *unique_key,
			  TimestampTz now)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	bool is_new = true;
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
		ereport(ERROR, (errcode(ERRCODE_JOBQ_TOO_MANY_STEPS),
						errmsg("job " INT64_FORMAT " has reached the limit of %d signals", job_id,
							   JOBQ_MAX_SIGNALS),
						errhint("For a large number of messages, enqueue one job per message "
								"instead.")));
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
	}
	store_close(step);
	return is_new;
}

/* Returns true if a signal with this name, which came at this time, can answer a wait. */
bool
signal_matches_wait(const SignalWait *wait, const text *name, TimestampTz received_at)
{
	for (int i = 0; i < wait->nsignal_names && received_at <= wait->deadline; i++)
		if (text_equals(DatumGetTextPP(wait->signal_names[i]), name))
			return true;
	return false;
}

/*
 * Moves a scan of a job's signals to the oldest unread one that can answer a wait. Returns false if
 * there is none.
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
 * Reads the times and the answer of the wait with this job and name. Its row is then in
 * step->read_slot. Returns false if there is none.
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
 * Reads the wait in which a job was last suspended. Returns false if there is none, if it has its
 * answer, or if a signal has come for it.
 */
bool
signal_get_current_wait(Snapshot snapshot, int64 job_id, SignalWait *wait)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	bool open = false;

	*wait = (SignalWait){.job_id = job_id};
	if (find_inbox(step, snapshot, job_id) && !slot_attisnull(step->read_slot, Anum_step_wait))
		wait->name = DatumGetTextPCopy(slot_value(step->read_slot, Anum_step_wait));
	if (wait->name && read_wait(step, snapshot, wait) && wait->outcome == SIGNAL_WAITING &&
		!slot_attisnull(step->read_slot, Anum_step_names))
	{
		StoreScan scan;

		deconstruct_array(DatumGetArrayTypePCopy(slot_value(step->read_slot, Anum_step_names)),
						  TEXTOID, -1, false, TYPALIGN_INT, &wait->signal_names, NULL,
						  &wait->nsignal_names);
		store_step_scan(&scan, step, snapshot, job_id, STEP_KIND_SIGNAL);
		open = !find_unread_signal(&scan, wait);
		store_scan_end(&scan);
	}
	store_close(step);
	return open;
}

/* Replaces a row. Raises JQ001 if it is gone, because the job has ended. */
static void
update_step_row(StoreTable *step, ItemPointerData tid, TupleTableSlot *row, int64 job_id)
{
	if (store_update(step, &tid, row) != TM_Ok)
		report_lease_lost(job_id);
}

/* Writes the name of a wait into the row of a signal, or of the inbox. */
static void
link_row_to_wait(StoreTable *step, TupleTableSlot *old, const SignalWait *wait)
{
	TupleTableSlot *row = store_copy_to_insert_slot(step, old, Natts_step);

	slot_set(row, Anum_step_wait, PointerGetDatum(wait->name));
	update_step_row(step, old->tts_tid, row, wait->job_id);
}

/* Makes the signal in this row the answer of a wait. */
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
 * Answers an open wait if this is possible. Returns when its signal came, but no time before its
 * start.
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
	else if (wait->deadline <= clock_now())
		wait->outcome = SIGNAL_TIMED_OUT;
	store_scan_end(&scan);
	return Max(received_at, wait->started_at);
}

/* Returns a slot with the row of a wait. */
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
 * Begins or repeats a wait for the run with this token, and sets its outcome and answer. The times
 * that the caller has set count only if the wait is new. The caller has locked the job. If the wait
 * stays open, signals wake the job for it only with has_inbox. Errors: JQ001, JQ003.
 */
void
signal_register_wait(int32 queue_id, int64 token, SignalWait *wait, bool has_inbox)
{
	StoreTable *step = store_open(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	bool exists = read_wait(step, snapshot, wait);
	ItemPointerData tid = step->read_slot->tts_tid;

	if (!exists && store_waits_count(wait->job_id) >= JOBQ_MAX_WAITS)
		ereport(ERROR, (errcode(ERRCODE_JOBQ_TOO_MANY_STEPS),
						errmsg("job " INT64_FORMAT " has reached the limit of %d waits",
							   wait->job_id, JOBQ_MAX_WAITS),
						errhint("Enqueue a new job to continue the work.")));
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
 * Reads a wait if it is stored, and returns the outcome that signal_register_wait() would give it now. Locks
 * nothing.
 */
SignalOutcome
signal_peek_outcome(SignalWait *wait)
{
	StoreTable *step = store_open_read(TABLE_STEP);
	Snapshot snapshot = store_get_snapshot();
	SignalOutcome outcome;
	StoreScan scan;

	(void) read_wait(step, snapshot, wait);
	outcome = wait->outcome;
	if (outcome == SIGNAL_WAITING)
	{
		store_step_scan(&scan, step, snapshot, wait->job_id, STEP_KIND_SIGNAL);
		if (find_unread_signal(&scan, wait))
			outcome = SIGNAL_RECEIVED;
		else if (wait->deadline <= clock_now())
			outcome = SIGNAL_TIMED_OUT;
		store_scan_end(&scan);
	}
	store_release_snapshot(snapshot);
	store_close(step);
	return outcome;
}

/*
 * Notes that a dead letter is a job again. With forget_waits, deletes its waits and the signals
 * that they have taken.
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
	bool has_rows = find_inbox(step, snapshot, job_id) || store_waits_count(job_id) > 0;
	Datum value = Int64GetDatum(job_id);

	store_release_snapshot(snapshot);
	store_close(step);
	if (has_rows)
		steps_mark_in_use(queue);
	if (has_rows && reset_waits)
		(void) spi_run_standalone(&delete, &value, NULL);
}
