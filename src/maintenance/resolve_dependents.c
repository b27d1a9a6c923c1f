/*-------------------------------------------------------------------------
 *
 * resolve_dependents.c
 *		Resolves dependents that other transactions deferred to jobq_internal.unresolved.
 *
 * This task just converts the oldest rows into deferred actions. The actual work happens when it
 * commits, subject to the same limits as any other commit (see
 * jobs/workflows/dependency_resolve.c). Leftover work goes to the back of the table, so a job with
 * a huge number of dependents can't starve the others.
 *
 * Our commit doesn't wait for locks, so a job that is locked by another commit is requeued as well.
 * But if the commits that reference a job overlap continuously, waiting is the only way to acquire
 * its lock. After skipping a locked job, we therefore also process a single row with a short lock
 * timeout. Hitting the timeout suggests a hung commit, so we don't block again until ten times the
 * timeout has passed.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "common/pg_prng.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#include "cache/spi.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/dependency_resolve.h"
#include "maintenance/task.h"

#define MAX_ROWS_PER_XACT 500
#define MIN_BACKOFF_USECS (10 * 1000) /* initial backoff when only locked jobs remain */
#define MAX_BACKOFF_USECS (200 * 1000)
#define MIN_LOCK_TIMEOUT_MS 25
#define MAX_LOCK_TIMEOUT_MS 400

static int64 backoff_usecs = 0; /* current backoff */
/* Lock timeout for the next resolve_random_row_with_wait() call. */
static int lock_timeout_ms = MIN_LOCK_TIMEOUT_MS;
/* The last time that resolve_random_row_with_wait() hit its lock timeout. */
static TimestampTz last_timeout_at = 0;

/*
 * Delete up to "limit" of the oldest rows, after skipping "offset" rows, and turn them into
 * deferred actions. Returns the number of rows deleted.
 */
static int
consume_unresolved_rows(int limit, int offset)
{
	static SpiStatement delete_rows = {
		.sql = "DELETE FROM jobq_internal.unresolved u WHERE ctid = ANY (ARRAY("
			   "SELECT ctid FROM jobq_internal.unresolved WHERE NOT cancels"
			   " ORDER BY seq LIMIT $1 OFFSET $2 FOR UPDATE SKIP LOCKED))"
			   " RETURNING job_id, from_job, EXISTS (SELECT FROM jobq_internal.delayed d"
			   " WHERE d.job_id = u.job_id AND d.visible_at = 'infinity'), since",
		.expected = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {INT4OID, INT4OID}};
	Datum values[] = {Int32GetDatum(limit), Int32GetDatum(offset)};
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&delete_rows, values, NULL);
	for (uint64 i = 0; i < n; i++)
	{
		bool isnull;
		int64 job_id = DatumGetInt64(spi_value(i, 1, &isnull));
		bool pending = DatumGetBool(spi_value(i, 3, &isnull));
		int64 since = DatumGetInt64(spi_value(i, 4, &isnull));
		int64 from_job = DatumGetInt64(spi_value(i, 2, &isnull));

		if (!isnull)
			dependency_record_action(DEP_ACTION_VERIFY_OUTCOME, from_job, job_id);
		else
			dependency_record_action(pending ? DEP_ACTION_CHECK_READY : DEP_ACTION_STOP_WAITING,
									 job_id, 0);
		if (since != 0)
		{
			dependency_record_action(DEP_ACTION_CANCEL_MEMBERS, job_id, true);
			DEPENDENCY_ACTION(dependency_actions.nitems - 1)->cancel_seq = since;
		}
	}
	spi_end(&scope);
	return (int) n;
}

/* Resolve one of the n oldest rows, chosen at random, waiting for locks if necessary. */
static void
resolve_random_row_with_wait(TaskContext *task, int n)
{
	if (!task_begin_xact(task))
		return;
	(void) consume_unresolved_rows(1, (int) pg_prng_uint64_range(&pg_global_prng_state, 0, n - 1));
	(void) set_config_option("lock_timeout", psprintf("%d", lock_timeout_ms), PGC_SUSET,
							 PGC_S_OVERRIDE, GUC_ACTION_LOCAL, true, 0, false);
	PG_TRY();
	{
		scheduler_resolve_state.wait_for_locks = true;
		task_commit_xact(task);
		scheduler_resolve_state.wait_for_locks = false;
		lock_timeout_ms = MIN_LOCK_TIMEOUT_MS;
	}
	PG_CATCH();
	{
		scheduler_resolve_state.wait_for_locks = false;
		if (geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
			PG_RE_THROW();
		HOLD_INTERRUPTS();
		AbortOutOfAnyTransaction();
		FlushErrorState();
		RESUME_INTERRUPTS();
		MemoryContextSwitchTo(task->run_context);
		last_timeout_at = GetCurrentTimestamp();
		lock_timeout_ms = Min(lock_timeout_ms * 2, MAX_LOCK_TIMEOUT_MS);
	}
	PG_END_TRY();
}

static void
resolve_dependents_run(TaskContext *task)
{
	const SchedulerResolveState *commit = &scheduler_resolve_state;
	int n;

	if (!task_begin_xact(task))
		return;
	n = consume_unresolved_rows(task_batch_size(MAX_ROWS_PER_XACT), 0);
	task_commit_xact(task);
	if (n > 0)
		task->next_run_at = DT_NOBEGIN;
	if (n == 0 || !commit->skipped_locked)
	{
		backoff_usecs = 0;
		lock_timeout_ms = MIN_LOCK_TIMEOUT_MS;
		return;
	}
	if (commit->nchanged > 0 || commit->ndeferred < n)
		backoff_usecs = 0;
	else
		backoff_usecs = Min(Max(backoff_usecs * 2, MIN_BACKOFF_USECS), MAX_BACKOFF_USECS);
	task->min_delay_usecs = backoff_usecs;
	if (TimestampDifferenceExceeds(last_timeout_at, GetCurrentTimestamp(), 10 * lock_timeout_ms))
		resolve_random_row_with_wait(task, commit->ndeferred);
}

const SchedulerTask resolve_dependents = {.name = "resolve dependents",
										  .run = resolve_dependents_run};
