/*-------------------------------------------------------------------------
 *
 * test_kit.c
 *		Support for application tests: test_clock(), test_settle() and CALL wait_idle().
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

#include "api/queue_set.h"
#include "api/wait.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/guc.h"
#include "base/limits.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/claims/limit.h"
#include "jobs/test_transaction.h"
#include "shmem/test_clock.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_test_clock);
PG_FUNCTION_INFO_V1(jobq_test_settle);
PG_FUNCTION_INFO_V1(jobq_next_start);
PG_FUNCTION_INFO_V1(jobq_wait_idle);
PG_FUNCTION_INFO_V1(jobq_clock_time);

/* Polling interval for wait_idle(). */
#define IDLE_POLL_INTERVAL_MS 5

/* How long wait_idle() will wait for a rate limit when it is not advancing the clock. */
#define MAX_RATE_LIMIT_WAIT_USECS USECS_PER_SEC

/*
 * Selects the rows in jobq_internal.delayed that represent real work. This excludes recheck
 * requests (see group_recheck.c), which keep recurring while an older transaction is open.
 */
#define DELAYED_WORK_QUAL "recheck_xid IS NULL"

/*
 * Like check_call_allowed(), for functions that change test state. Also raises 42501 unless the
 * user can modify some queue.
 */
static DbSlot *
check_test_call_allowed(const char *function_name)
{
	DbSlot *db = check_call_allowed(function_name, CALL_TEST_ONLY);

	privileges_check_any_queue(function_name, PRIVILEGES_TO_MODIFY);
	return db;
}

static void
set_clock_offset(DbSlot *db, int64 offset_usecs, bool local)
{
	xact_call_begin(db);
	test_clock_attach(db);
	test_clock_set(offset_usecs, local);
	xact_call_end(false);
}

/*
 * test_clock(ahead, local): set jobq's clock ahead of the system clock by the given interval, and
 * return the new time. The change is immediate and survives a rollback. If local is true, it
 * applies only to the current transaction.
 *
 * Errors: 55000 if this is not a test database; 22004 or 22023 for an invalid argument.
 */
Datum
jobq_test_clock(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_test_call_allowed("test_clock");
	int64 offset_usecs;

	arg_not_null(fcinfo, 0, "ahead");
	offset_usecs = interval_to_usecs_from(GetCurrentTimestamp(), PG_GETARG_INTERVAL_P(0), "ahead",
										  0, JOBQ_MAX_DELAY_USECS);
	set_clock_offset(db, offset_usecs, !PG_ARGISNULL(1) && PG_GETARG_BOOL(1));
	PG_RETURN_TIMESTAMPTZ(clock_now());
}

/*
 * test_settle(): run commit-time processing for groups and dependencies without committing.
 * Afterward, the transaction can dequeue its own jobs, but it can no longer commit.
 *
 * Errors: 55000 if this is not a test database, and any error that commit processing can raise.
 */
Datum
jobq_test_settle(PG_FUNCTION_ARGS)
{
	xact_call_begin(check_test_call_allowed("test_settle"));
	test_transaction_settle();
	xact_call_end(false);
	PG_RETURN_VOID();
}

/* Return the queue's earliest due time that is later than "after", or DT_NOEND if there is none. */
static TimestampTz
get_next_due_time(const QueueInfo *queue, TimestampTz after)
{
	static SpiStatement query = {
		.sql = "SELECT coalesce(min(visible_at), 'infinity')"
			   " FROM jobq_internal.delayed"
			   " WHERE queue_id = $1 AND visible_at > $2 AND " DELAYED_WORK_QUAL,
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, TIMESTAMPTZOID}};
	Datum values[] = {Int32GetDatum(queue->id), TimestampTzGetDatum(after)};
	SpiScope scope;
	TimestampTz due;
	bool isnull;

	spi_begin(&scope);
	(void) spi_run(&query, values, NULL);
	due = DatumGetTimestampTz(spi_value(0, 1, &isnull));
	spi_end(&scope);
	return due;
}

/*
 * _next_start(queues, start_after, stop_at): return the earliest time after start_after at which a
 * job or group in these queues becomes due, or a rate limit or cool-down lifts. Returns null if
 * that is later than stop_at. Our own uncommitted changes are taken into account. Raises 22004 for
 * a null argument.
 */
Datum
jobq_next_start(PG_FUNCTION_ARGS)
{
	TimestampTz next = DT_NOEND;
	TimestampTz after;
	List *queues;
	ListCell *cell;

	(void) check_call_allowed("_next_start", CALL_READS);
	arg_not_null(fcinfo, 1, "start_after");
	arg_not_null(fcinfo, 2, "stop_at");
	after = PG_GETARG_TIMESTAMPTZ(1);
	queues = get_consumable_queues(fcinfo, 0);
	foreach (cell, queues)
	{
		QueueInfo *queue = lfirst(cell);
		TimestampTz next_start =
			limit_has_capacity(queue) ? DT_NOBEGIN : limit_next_start_time(queue);
		TimestampTz due = get_next_due_time(queue, after);

		next = Min(next, next_start > after ? Min(next_start, due) : due);
	}
	if (TIMESTAMP_IS_NOEND(next) || next > PG_GETARG_TIMESTAMPTZ(2))
		PG_RETURN_NULL();
	PG_RETURN_TIMESTAMPTZ(next);
}

/*
 * Return the time at which the queues will next have work. The result is now or earlier if a job is
 * active, ready or due, if a schedule is due, or if the scheduler has dependents to resolve.
 *
 * A ready job is not counted as work until the rate limit allows it to start, and is ignored if its
 * queue is paused. When we are not advancing the clock, a job that can start shortly is treated as
 * if it could start now.
 *
 * We must use a single snapshot, because the transaction that finishes one job can enqueue another.
 */
static TimestampTz
get_next_work_time(char **names, int n, bool advance_clock)
{
	static SpiStatement query = {
		.sql = "SELECT min(least("
			   "(SELECT q.free FROM jobq_internal.ready WHERE queue_id = q.id LIMIT 1),"
			   " (SELECT timestamptz '-infinity' FROM jobq_internal.lease l"
			   " JOIN jobq_internal.job j ON j.id = ANY (l.job_ids)"
			   " AND (j.left_token >= l.token) IS NOT TRUE WHERE l.queue_id = q.id LIMIT 1),"
			   " (SELECT timestamptz '-infinity' FROM jobq_internal.unresolved LIMIT 1),"
			   " (SELECT min(visible_at) FROM jobq_internal.delayed WHERE queue_id = q.id"
			   " AND " DELAYED_WORK_QUAL "),"
			   " (SELECT min(next_run) FROM jobq_internal.schedule WHERE queue_id = q.id)))"
			   " FROM unnest($1, $2) q (id, free)",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4ARRAYOID, TIMESTAMPTZARRAYOID}};
	Datum *ids = palloc(Max(n, 1) * sizeof(Datum));
	Datum *times = palloc(Max(n, 1) * sizeof(Datum));
	Datum values[2];
	SpiScope scope;
	TimestampTz next;
	bool isnull;

	for (int i = 0; i < n; i++)
	{
		QueueInfo *queue = privileges_require_queue(cstring_to_text(names[i]), PRIVILEGES_TO_LIST);
		TimestampTz next_start;

		ids[i] = Int32GetDatum(queue->id);
		next_start = queue->paused ? DT_NOEND : limit_stable_next_start_time(queue);
		if (!advance_clock && next_start <= clock_now() + MAX_RATE_LIMIT_WAIT_USECS)
			next_start = DT_NOBEGIN;
		times[i] = TimestampTzGetDatum(next_start);
	}
	values[0] =
		PointerGetDatum(construct_array(ids, n, INT4OID, sizeof(int32), true, TYPALIGN_INT));
	values[1] = PointerGetDatum(construct_array(times, n, TIMESTAMPTZOID, sizeof(TimestampTz),
												FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	spi_begin(&scope);
	(void) spi_run(&query, values, NULL);
	values[0] = spi_value(0, 1, &isnull);
	next = isnull ? DT_NOEND : DatumGetTimestampTz(values[0]);
	spi_end(&scope);
	return next;
}

/*
 * Return true if the queues have no work to do through time "until". Pass DT_NOBEGIN to check only
 * the present. Otherwise, if the queues are currently idle, we advance the clock to when they next
 * have work, but no further than "until". Every queue must be visible to the user.
 *
 * We commit before returning, so that the caller can sleep without holding a snapshot or locks.
 */
static bool
poll_queues_idle(char **names, int n, TimestampTz until)
{
	bool advance_clock = !TIMESTAMP_IS_NOBEGIN(until);
	DbSlot *db = advance_clock ? check_test_call_allowed("wait_idle")
							   : check_call_allowed("wait_idle", CALL_WAITS);
	TimestampTz now = clock_now();
	TimestampTz next;

	PushActiveSnapshot(GetTransactionSnapshot());
	next = get_next_work_time(names, n, advance_clock);
	if (Min(next, until) > clock_now())
		set_clock_offset(db, Min(next, until) - GetCurrentTimestamp(), false);
	PopActiveSnapshot();
	SPI_commit();
	return next > Max(now, until);
}

/*
 * CALL jobq.wait_idle(queues, timeout, stop_at, idle): wait until the queues are idle. If stop_at
 * is given, advance the test clock from one job to the next until that time. Returns false on
 * timeout.
 *
 * Errors: 25001 in a transaction block; 42501 or 42704 for a queue; 22004 or 22023 for an invalid
 * argument; 55000 if stop_at is used outside a test database.
 */
Datum
jobq_wait_idle(PG_FUNCTION_ARGS)
{
	MemoryContext context;
	MemoryContext oldcontext;
	TimestampTz until = PG_ARGISNULL(2) ? DT_NOBEGIN : PG_GETARG_TIMESTAMPTZ(2);
	TimestampTz deadline;
	char **names;
	int64 timeout;
	TupleDesc desc;
	bool idle;
	bool isnull = false;
	Datum value;
	int n;

	(void) check_call_allowed("wait_idle", CALL_WAITS);
	wait_require_nonatomic(fcinfo, "wait_idle", "Call the procedure in autocommit mode.");
	arg_not_null(fcinfo, 0, "queues");
	timeout = arg_interval(fcinfo, 1, "timeout", 30 * USECS_PER_SEC, 0, WAIT_MAX_USECS);
	if (until > timestamp_add(GetCurrentTimestamp(), JOBQ_MAX_DELAY_USECS))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("stop_at must not be more than 100 years in the future")));
	oldcontext = MemoryContextSwitchTo(PortalContext);
	names = text_array_to_cstrings(PG_GETARG_ARRAYTYPE_P_COPY(0), "queues", &n);
	MemoryContextSwitchTo(oldcontext);
	desc = wait_procedure_begin(fcinfo);
	context = AllocSetContextCreate(PortalContext, "jobq wait", ALLOCSET_DEFAULT_SIZES);
	deadline = timestamp_add(GetCurrentTimestamp(), timeout);
	for (;;)
	{
		MemoryContextReset(context);
		MemoryContextSwitchTo(context);
		idle = poll_queues_idle(names, n, until);
		if (idle || GetCurrentTimestamp() >= deadline)
			break;
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
						 IDLE_POLL_INTERVAL_MS, wait_event_compat());
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	wait_procedure_end();
	value = BoolGetDatum(idle);
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, &value, &isnull)));
}

/* clock(): return the current time on jobq's clock. Used by the views. */
Datum
jobq_clock_time(PG_FUNCTION_ARGS)
{
	(void) check_call_allowed("clock", CALL_READS); /* also loads the test clock offset */
	PG_RETURN_TIMESTAMPTZ(clock_now());
}
