/*-------------------------------------------------------------------------
 *
 * test_reset.c
 *		jobq.test_reset(): removes all jobs between an application's tests.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/timestamp.h"

#include "admin/drop_queue.h"
#include "base/clock.h"
#include "base/counters.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/claims/rate.h"
#include "jobs/test_transaction.h"
#include "shmem/test_clock.h"
#include "transaction/queue_drop.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/*
 * Reset the test clock and rewind the schedules to match, so that runs triggered by advancing the
 * clock can fire again. Requires spi_begin().
 *
 * We can't leave it to the scheduler to recompute the run times, because the next test might
 * advance the clock past them first.
 */
static void
reset_clock(DbSlot *db)
{
	static SpiStatement lock = {.sql =
									"SELECT FROM jobq_internal.schedule ORDER BY name FOR UPDATE",
								.expected = SPI_OK_SELECT};
	static SpiStatement reschedule = {
		.sql = "UPDATE jobq_internal.schedule SET version = version + 1,"
			   " next_run = least(next_run, (SELECT jobq.schedule_next(cron, timezone, $1, 1)))"
			   " WHERE enabled AND (next_run > $1 OR finished AND last_run > $1)",
		.expected = SPI_OK_UPDATE,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	static SpiStatement clear_runs = {
		.sql = "WITH r AS (DELETE FROM jobq_internal.schedule_run) UPDATE jobq_internal.schedule"
			   " SET last_run = NULL, last_job = NULL, last_outcome = NULL, finished = false,"
			   " has_missed = false, version = version + 1 WHERE last_run > $1",
		.expected = SPI_OK_UPDATE,
		.nargs = 1,
		.argtypes = {TIMESTAMPTZOID}};
	Datum now;

	/* Wait for the scheduler, in case it is still firing schedules using the old clock. */
	if (spi_run(&lock, NULL, NULL) > 0)
		scheduler_request_task(TASK_FIRE_SCHEDULES, DT_NOBEGIN);
	test_clock_attach(db);
	test_clock_reset_local();
	test_clock_set(0, false);
	now = TimestampTzGetDatum(clock_now());
	(void) spi_run(&reschedule, &now, NULL);
	(void) spi_run(&clear_runs, &now, NULL);
}

/*
 * Delete all of a queue's jobs. Other transactions cannot commit jobs to the queue until ours ends.
 * Requires spi_begin().
 */
static void
reset_queue(QueueInfo *queue)
{
	int64 reserved;

	drop_queue_wait_for_lockers(queue);
	queue_drop_begin(queue);
	drop_queue_delete_jobs(queue);
	rate_reset_usage(queue);
	/* Zero the active count ourselves, so that concurrency limits needn't wait for the recount. */
	if (queue->slot)
		xact_add_to_counter(
			queue, COUNT_ACTIVE,
			-(queue->slot->counts[COUNT_ACTIVE] + xact_get_active_delta(queue, &reserved)));
}

/*
 * test_reset(): delete all jobs and their associated data, and reset the test clock. Queues,
 * handlers and schedules are kept. Resetting the clock and rate limits is not transactional.
 *
 * Errors: 55000 if this is not a test database; 42501 if the current user is neither a superuser
 * nor the database owner.
 */
PG_FUNCTION_INFO_V1(jobq_test_reset);
Datum
jobq_test_reset(PG_FUNCTION_ARGS)
{
	static SpiStatement clear_tables = {
		.sql = "WITH o AS (DELETE FROM jobq_internal.once_record),"
			   " f AS (DELETE FROM jobq_internal.resource_fence),"
			   " m AS (DELETE FROM jobq_internal.member), c AS (DELETE FROM jobq_internal.outcome),"
			   " u AS (DELETE FROM jobq_internal.unresolved)"
			   " DELETE FROM jobq_internal.dependency",
		.expected = SPI_OK_DELETE};
	DbSlot *db = check_call_allowed("test_reset", CALL_TEST_ONLY);
	SpiScope scope;
	int32 *ids;
	int n;

	if (!privileges_is_admin())
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied to delete jobs from all queues"),
				 errhint("Only a superuser or the database owner can call jobq.test_reset().")));
	xact_call_begin(db);
	n = queue_list_ids(CurrentMemoryContext, &ids);
	spi_begin(&scope);
	/* Do this first to avoid a deadlock: the scheduler enqueues while holding a schedule lock. */
	reset_clock(db);
	for (int i = 0; i < n; i++)
	{
		QueueInfo *queue = queue_by_id(ids[i]);

		if (queue)
			reset_queue(queue);
	}
	(void) spi_run(&clear_tables, NULL, NULL);
	spi_end(&scope);

	/* Don't apply deferred group and dependency actions at commit, since their jobs are gone. */
	test_transaction_stash_actions();
	scheduler_request_task(TASK_RECOUNT_JOBS, DT_NOBEGIN);
	xact_call_end(false);
	PG_RETURN_VOID();
}
