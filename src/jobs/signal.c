/*-------------------------------------------------------------------------
 *
 * signal.c
 *		The rows of jobq.step that say for which signals a job waits, and which it has got.
 *
 * There is one row for each name that suspend() or signal() has used for a job. Both functions lock
 * it before they look at anything else, and keep the lock until their transaction ends. So a signal
 * always sees the wait, or the wait sees the signal. test/model/wait.pml shows that no rule here
 * can be left out.
 *
 * A wait for any of several signals has a row of its own, which gets the first of them. The rows of
 * these signals name the wait. Their locks come first, in the order of the names, and that of the
 * wait last (test/model/any_of.pml).
 *
 * A transaction that ends a job deletes its rows without waiting, because a completion must not
 * wait for the transaction of a webhook. So a row that a signal has locked meanwhile remains, but
 * is never read. trim_history.c deletes it later. The rows of a dead letter stay, since redrive()
 * can make it a job again.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"

#include "base/clock.h"
#include "base/jsonb_push.h"
#include "cache/spi.h"
#include "jobs/signal.h"
#include "jobs/step.h"
#include "store/store_step.h"

/*
 * Begins a statement that changes the row of job $1, kind $2 and name $3, or creates it at time $4.
 * A SELECT or UPDATE would search for the row, and so take predicate locks (store/store_scan.c).
 */
#define INSERT_SIGNAL                                                                       \
	"INSERT INTO jobq.step AS s (job_id, kind, name, token, at) VALUES ($1, $2, $3, 0, $4)" \
	" ON CONFLICT (job_id, kind, name) DO UPDATE SET "

/* Returns a copy of a column of the row that the last statement has returned, or NULL. */
static void *
copy_column(int column, MemoryContext caller)
{
	bool isnull;
	Datum value = spi_value(0, column, &isnull);
	MemoryContext old = MemoryContextSwitchTo(caller);
	void *copy = isnull ? NULL : PG_DETOAST_DATUM_COPY(value);

	MemoryContextSwitchTo(old);
	return copy;
}

/* Reads the row that the last statement has returned. The copies belong to the caller. */
static void
read_row(SignalRow *row, MemoryContext caller)
{
	bool isnull;
	Datum value;

	row->at = DatumGetTimestampTz(spi_value(0, 1, &isnull));
	value = spi_value(0, 2, &isnull);
	row->until = isnull ? DT_NOBEGIN : DatumGetTimestampTz(value);
	value = spi_value(0, 3, &isnull);
	row->outcome = isnull ? SIGNAL_OPEN : (SignalOutcome) DatumGetChar(value);
	row->payload = copy_column(4, caller);
	row->wait = copy_column(5, caller);
}

/* Raises JQ003 if the job has too many rows now. */
static void
check_number(int64 job_id)
{
	CommandCounterIncrement();
	if (store_signals_count(job_id) > JOBQ_MAX_STEPS)
		ereport(ERROR,
				(errcode(ERRCODE_JOBQ_TOO_MANY_STEPS),
				 errmsg("job " INT64_FORMAT " has %d signals already", job_id, JOBQ_MAX_STEPS),
				 errhint("Enqueue a job for each message if there are many.")));
}

/*
 * Locks the row of a job for this name until the transaction ends, and reads it. Creates it if
 * there is none. Waits for other transactions that have locked or created it.
 */
void
signal_lock(QueueInfo *queue, int64 job_id, SignalKind kind, text *name, SignalRow *row)
{
	static SpiStatement lock = {.sql = INSERT_SIGNAL
								"token = s.token RETURNING at, until, outcome, value, wait",
								.result = SPI_OK_INSERT_RETURNING,
								.nargs = 4,
								.argtypes = {INT8OID, CHAROID, TEXTOID, TIMESTAMPTZOID}};
	Datum values[4] = {Int64GetDatum(job_id), CharGetDatum((char) kind), PointerGetDatum(name),
					   TimestampTzGetDatum(clock_now())};
	SpiScope scope;

	*row = (SignalRow){.job_id = job_id, .kind = kind, .name = name};
	steps_expect(queue);
	spi_begin(&scope);
	(void) spi_run(&lock, values, NULL);
	read_row(row, scope.caller);
	spi_end(&scope);
	if (signal_is_new(row))
		check_number(job_id);
}

/* Changes a row that signal_lock() has locked. token is that of the run that waits, or 0. */
void
signal_write(const SignalRow *row, int64 token)
{
	static SpiStatement change = {
		.sql = INSERT_SIGNAL "token = greatest(s.token, $5), at = $4, until = $6, outcome = $7,"
							 " value = $8, wait = $9,"
							 " started = coalesce(s.started, CASE WHEN $5 <> 0 THEN $4 END)",
		.result = SPI_OK_INSERT,
		.nargs = 9,
		.argtypes = {INT8OID, CHAROID, TEXTOID, TIMESTAMPTZOID, INT8OID, TIMESTAMPTZOID, CHAROID,
					 JSONBOID, TEXTOID}};
	Datum values[9] = {Int64GetDatum(row->job_id),
					   CharGetDatum((char) row->kind),
					   PointerGetDatum(row->name),
					   TimestampTzGetDatum(clock_now()),
					   Int64GetDatum(token),
					   TimestampTzGetDatum(row->until),
					   CharGetDatum((char) row->outcome),
					   PointerGetDatum(row->payload),
					   PointerGetDatum(row->wait)};
	char nulls[] = "         ";

	if (TIMESTAMP_IS_NOBEGIN(row->until))
		nulls[5] = 'n';
	if (row->outcome == SIGNAL_OPEN)
		nulls[6] = 'n';
	if (row->payload == NULL)
		nulls[7] = 'n';
	if (row->wait == NULL)
		nulls[8] = 'n';
	(void) spi_run_alone(&change, values, nulls);
}

/* Deletes a row that signal_lock() has locked. */
void
signal_delete(const SignalRow *row)
{
	static SpiStatement delete = {
		.sql = "DELETE FROM jobq.step WHERE job_id = $1 AND kind = $2 AND name = $3",
		.result = SPI_OK_DELETE,
		.nargs = 3,
		.argtypes = {INT8OID, CHAROID, TEXTOID}};
	Datum values[3] = {Int64GetDatum(row->job_id), CharGetDatum((char) row->kind),
					   PointerGetDatum(row->name)};

	(void) spi_run_alone(&delete, values, NULL);
}

/* Gives a wait with any_of the signal that has come first. The caller then writes the wait. */
void
signal_end_wait(SignalRow *wait, const SignalRow *first)
{
	JsonbInState state = {0};

	jsonb_push(&state, WJB_BEGIN_OBJECT);
	jsonb_push_string(&state, "name", text_to_cstring(first->name));
	jsonb_push_json(&state, "payload", first->payload);
	wait->payload = jsonb_push_last(&state, WJB_END_OBJECT);
	wait->outcome = SIGNAL_CAME;
}

/* Deletes all rows of a job that begins again. Waits for signals that have locked one. */
void
signals_forget(int64 job_id)
{
	static SpiStatement delete = {
		.sql = "DELETE FROM jobq.step WHERE job_id = $1 AND kind IN ('w', 'a')",
		.result = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {INT8OID}};
	Datum value = Int64GetDatum(job_id);

	(void) spi_run_alone(&delete, &value, NULL);
}
