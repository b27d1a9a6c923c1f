/*-------------------------------------------------------------------------
 *
 * test_kit.c
 *		test_clock(), test_settle() and CALL wait_idle(), for the tests of applications.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "storage/latch.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "api/wait.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/guc.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/test_transaction.h"
#include "shmem/test_clock.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_test_clock);
PG_FUNCTION_INFO_V1(jobq_test_settle);
PG_FUNCTION_INFO_V1(jobq_wait_idle);
PG_FUNCTION_INFO_V1(jobq_clock_time);

/* Time between two looks of wait_idle(), in milliseconds. */
#define IDLE_SLEEP_MS 10

/*
 * test_clock(ahead, local): sets how far the clock of jobq is ahead of the server's clock, and
 * returns its time. Takes effect at once, also if the transaction is rolled back. With local, only
 * this transaction is ahead, until it ends.
 *
 * Errors: 55000 if the database is not marked as a test; 22004; 22023.
 */
Datum
jobq_test_clock(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("test_clock", CALL_TESTS);
	int64 ahead;

	arg_not_null(fcinfo, 0, "ahead");
	ahead = arg_interval(fcinfo, 0, "ahead", 0, 0, JOBQ_MAX_DELAY_USECS);
	xact_call_begin(db);
	test_clock_use(db);
	test_clock_set(ahead, !PG_ARGISNULL(1) && PG_GETARG_BOOL(1));
	xact_call_end(false);
	PG_RETURN_TIMESTAMPTZ(clock_now());
}

/*
 * test_settle(): does what COMMIT would do for groups and dependencies. From then on, dequeue takes
 * the jobs of this transaction, which can only be rolled back.
 *
 * Errors: 55000 if the database is not marked as a test; those of a commit.
 */
Datum
jobq_test_settle(PG_FUNCTION_ARGS)
{
	xact_call_begin(call_check("test_settle", CALL_TESTS));
	test_transaction_settle();
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * Returns true if no job of the queues is ready, due or active, and no schedule of them is due. A
 * single snapshot decides, because a job can enqueue another one in the transaction that ends it.
 */
static bool
queues_are_idle(Datum queues)
{
	static SpiStatement busy = {
		.sql = "SELECT WHERE EXISTS (SELECT FROM jobq.ready WHERE queue_id = ANY ($1))"
			   " OR EXISTS (SELECT FROM jobq.lease WHERE queue_id = ANY ($1))"
			   " OR EXISTS (SELECT FROM jobq.delayed WHERE queue_id = ANY ($1)"
			   " AND visible_at <= $2)"
			   " OR EXISTS (SELECT FROM jobq.schedule WHERE queue_id = ANY ($1)"
			   " AND next_run <= $2)",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZOID}};
	Datum values[2] = {queues, TimestampTzGetDatum(clock_now())};
	SpiScope scope;
	bool idle;

	spi_begin(&scope);
	idle = spi_run(&busy, values, NULL) == 0;
	spi_end(&scope);
	return idle;
}

/*
 * Finds the queues, of which the user may see each, and looks whether they are idle. Then ends the
 * transaction, so that the session sleeps without a snapshot or a lock.
 */
static bool
look(char **names, int n)
{
	Datum *ids = palloc(Max(n, 1) * sizeof(Datum));
	bool idle;

	(void) call_check("wait_idle", CALL_WAITS);
	PushActiveSnapshot(GetTransactionSnapshot());
	for (int i = 0; i < n; i++)
		ids[i] = Int32GetDatum(privileges_queue(cstring_to_text(names[i]), PRIVILEGES_SEE)->id);
	idle = queues_are_idle(
		PointerGetDatum(construct_array(ids, n, INT4OID, sizeof(int32), true, TYPALIGN_INT)));
	PopActiveSnapshot();
	SPI_commit();
	return idle;
}

/*
 * CALL jobq.wait_idle(queues, timeout): waits until no job of the queues is ready, due or active.
 * The result is false if the time has passed before that.
 *
 * Errors: 25001 in a transaction block; 42501, 42704 queue; 22004; 22023.
 */
Datum
jobq_wait_idle(PG_FUNCTION_ARGS)
{
	MemoryContext context;
	MemoryContext old;
	TimestampTz end;
	char **names;
	int64 timeout;
	TupleDesc desc;
	bool idle;
	bool isnull = false;
	Datum value;
	int n;

	(void) call_check("wait_idle", CALL_WAITS);
	wait_check_call(fcinfo, "wait_idle", "Call it outside BEGIN.");
	arg_not_null(fcinfo, 0, "queues");
	timeout = arg_interval(fcinfo, 1, "timeout", 30 * USECS_PER_SEC, 0, WAIT_MAX_USECS);
	old = MemoryContextSwitchTo(PortalContext);
	names = array_words(PG_GETARG_ARRAYTYPE_P_COPY(0), "queues", &n);
	MemoryContextSwitchTo(old);
	desc = wait_begin_call(fcinfo);
	context = AllocSetContextCreate(PortalContext, "jobq wait", ALLOCSET_DEFAULT_SIZES);
	end = timestamp_add(GetCurrentTimestamp(), timeout);
	for (;;)
	{
		MemoryContextReset(context);
		MemoryContextSwitchTo(context);
		idle = look(names, n);
		if (idle || GetCurrentTimestamp() >= end)
			break;
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, IDLE_SLEEP_MS,
						 wait_event_compat());
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	wait_end_call();
	value = BoolGetDatum(idle);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, &value, &isnull)));
}

/* clock(): returns the time of jobq's clock, for the views. */
Datum
jobq_clock_time(PG_FUNCTION_ARGS)
{
	if (jobq_test)
		(void) call_check("clock", CALL_READS); /* finds out how far the clock is ahead */
	PG_RETURN_TIMESTAMPTZ(clock_now());
}
