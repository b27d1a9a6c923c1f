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

#include "base/clock.h"
#include "cache/spi.h"
#include "jobs/signal.h"
#include "jobs/step.h"
#include "store/store_step.h"

/*
 * Begins a statement that changes the row of job $1 and name $2, or creates it at time $3. A SELECT
 * or UPDATE would search for the row, and so take predicate locks (store/store_scan.c).
 */
#define INSERT_SIGNAL                                                                        \
	"INSERT INTO jobq.step AS s (job_id, kind, name, token, at) VALUES ($1, 'w', $2, 0, $3)" \
	" ON CONFLICT (job_id, kind, name) DO UPDATE SET "

/* Reads the row that the last statement has returned. The payload belongs to the caller. */
static void
read_row(SignalRow *row, MemoryContext caller)
{
	bool isnull;
	Datum value;

	value = spi_value(0, 1, &isnull);
	row->until = isnull ? DT_NOBEGIN : DatumGetTimestampTz(value);
	value = spi_value(0, 2, &isnull);
	row->outcome = isnull ? SIGNAL_OPEN : (SignalOutcome) DatumGetChar(value);
	value = spi_value(0, 3, &isnull);
	if (!isnull)
	{
		MemoryContext old = MemoryContextSwitchTo(caller);

		row->payload = DatumGetJsonbPCopy(value);
		MemoryContextSwitchTo(old);
	}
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
signal_lock(QueueInfo *queue, int64 job_id, text *name, SignalRow *row)
{
	static SpiStatement lock = {.sql =
									INSERT_SIGNAL "token = s.token RETURNING until, outcome, value",
								.result = SPI_OK_INSERT_RETURNING,
								.nargs = 3,
								.argtypes = {INT8OID, TEXTOID, TIMESTAMPTZOID}};
	Datum values[3] = {Int64GetDatum(job_id), PointerGetDatum(name),
					   TimestampTzGetDatum(clock_now())};
	SpiScope scope;

	memset(row, 0, sizeof(*row));
	row->until = DT_NOBEGIN;
	steps_expect(queue);
	spi_begin(&scope);
	(void) spi_run(&lock, values, NULL);
	read_row(row, scope.caller);
	spi_end(&scope);
	if (row->outcome == SIGNAL_OPEN && TIMESTAMP_IS_NOBEGIN(row->until))
		check_number(job_id); /* the row is new */
}

/* Changes a row that signal_lock() has locked. token is that of the run that waits, or 0. */
void
signal_write(int64 job_id, int64 token, text *name, const SignalRow *row)
{
	static SpiStatement change = {
		.sql = INSERT_SIGNAL "token = greatest(s.token, $4), at = $3, until = $5, outcome = $6,"
							 " value = $7",
		.result = SPI_OK_INSERT,
		.nargs = 7,
		.argtypes = {INT8OID, TEXTOID, TIMESTAMPTZOID, INT8OID, TIMESTAMPTZOID, CHAROID, JSONBOID}};
	Datum values[7] = {Int64GetDatum(job_id),
					   PointerGetDatum(name),
					   TimestampTzGetDatum(clock_now()),
					   Int64GetDatum(token),
					   TimestampTzGetDatum(row->until),
					   CharGetDatum((char) row->outcome),
					   PointerGetDatum(row->payload)};
	char nulls[] = "       ";

	if (TIMESTAMP_IS_NOBEGIN(row->until))
		nulls[4] = 'n';
	if (row->outcome == SIGNAL_OPEN)
		nulls[5] = 'n';
	if (row->payload == NULL)
		nulls[6] = 'n';
	(void) spi_run_alone(&change, values, nulls);
}

/* Deletes a row that signal_lock() has locked. */
void
signal_delete(int64 job_id, text *name)
{
	static SpiStatement delete = {
		.sql = "DELETE FROM jobq.step WHERE job_id = $1 AND kind = 'w' AND name = $2",
		.result = SPI_OK_DELETE,
		.nargs = 2,
		.argtypes = {INT8OID, TEXTOID}};
	Datum values[2] = {Int64GetDatum(job_id), PointerGetDatum(name)};

	(void) spi_run_alone(&delete, values, NULL);
}

/* Deletes all rows of a job that begins again. Waits for signals that have locked one. */
void
signals_forget(int64 job_id)
{
	static SpiStatement delete = {.sql = "DELETE FROM jobq.step WHERE job_id = $1 AND kind = 'w'",
								  .result = SPI_OK_DELETE,
								  .nargs = 1,
								  .argtypes = {INT8OID}};
	Datum value = Int64GetDatum(job_id);

	(void) spi_run_alone(&delete, &value, NULL);
}
