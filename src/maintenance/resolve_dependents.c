/*-------------------------------------------------------------------------
 *
 * resolve_dependents.c
 *		Resolves the dependents that commits have left in jobq_internal.unresolved.
 *
 * The task only turns the oldest rows into notes. Its commit then does the work, with the limits of
 * any other commit (jobs/workflows/dependency_resolve.c). What is left gets new rows at the end, so
 * a job with very many dependents takes turns with the others.
 *
 * The commit does not wait for locks, so a job locked by another commit also gets a new row. But if
 * commits that reference a job overlap continuously, waiting is the only way to get its lock. In
 * that case, the task also takes a single row and waits briefly. A timeout suggests a hanging
 * commit, so the task avoids waiting again for ten times that long.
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

#define RESOLVE_ROWS 500       /* rows in one transaction */
#define BUSY_FIRST (10 * 1000) /* first pause if only locked jobs are left */
#define BUSY_LONGEST (200 * 1000)
#define WAIT_FIRST 25 /* first wait for a lock, in milliseconds */
#define WAIT_LONGEST 400

static int64 backoff = 0;         /* the last such pause */
static int patience = WAIT_FIRST; /* the next such wait */
static TimestampTz timed_out = 0; /* when the last one ran out */

/* Deletes the oldest rows after an offset, and notes them for the commit. Returns their number. */
static int
take_rows(int limit, int offset)
{
	static SpiStatement take = {
		.sql = "DELETE FROM jobq_internal.unresolved u WHERE ctid = ANY (ARRAY("
			   "SELECT ctid FROM jobq_internal.unresolved WHERE NOT cancels"
			   " ORDER BY seq LIMIT $1 OFFSET $2 FOR UPDATE SKIP LOCKED))"
			   " RETURNING job_id, from_job, EXISTS (SELECT FROM jobq_internal.delayed d"
			   " WHERE d.job_id = u.job_id AND d.visible_at = 'infinity'), since",
		.result = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {INT4OID, INT4OID}};
	Datum values[] = {Int32GetDatum(limit), Int32GetDatum(offset)};
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&take, values, NULL);
	for (uint64 i = 0; i < n; i++)
	{
		bool isnull;
		int64 job_id = DatumGetInt64(spi_value(i, 1, &isnull));
		bool pending = DatumGetBool(spi_value(i, 3, &isnull));
		int64 since = DatumGetInt64(spi_value(i, 4, &isnull));
		int64 from_job = DatumGetInt64(spi_value(i, 2, &isnull));

		if (!isnull)
			dependency_note(DEPENDENCY_UNSURE, from_job, job_id);
		else
			dependency_note(pending ? DEPENDENCY_CHECK : DEPENDENCY_LEFT, job_id, 0);
		if (since != 0)
		{
			dependency_note(DEPENDENCY_CANCEL, job_id, true);
			DEPENDENCY_NOTE(dependency_notes.n - 1)->since = since;
		}
	}
	spi_end(&scope);
	return (int) n;
}

/* Takes any of the n oldest rows, in a transaction that waits for its locks. */
static void
wait_for_one(TaskRun *task, int n)
{
	if (!task_begin(task))
		return;
	(void) take_rows(1, (int) pg_prng_uint64_range(&pg_global_prng_state, 0, n - 1));
	(void) set_config_option("lock_timeout", psprintf("%d", patience), PGC_SUSET, PGC_S_OVERRIDE,
							 GUC_ACTION_LOCAL, true, 0, false);
	PG_TRY();
	{
		scheduler_commit.waits = true;
		task_end(task);
		scheduler_commit.waits = false;
		patience = WAIT_FIRST;
	}
	PG_CATCH();
	{
		scheduler_commit.waits = false;
		if (geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE)
			PG_RE_THROW();
		HOLD_INTERRUPTS();
		AbortOutOfAnyTransaction();
		FlushErrorState();
		RESUME_INTERRUPTS();
		MemoryContextSwitchTo(task->cycle);
		timed_out = GetCurrentTimestamp();
		patience = Min(patience * 2, WAIT_LONGEST);
	}
	PG_END_TRY();
}

static void
run(TaskRun *task)
{
	const SchedulerCommit *commit = &scheduler_commit;
	int n;

	if (!task_begin(task))
		return;
	n = take_rows(task_batch(RESOLVE_ROWS), 0);
	task_end(task);
	if (n > 0)
		task->next = DT_NOBEGIN;
	if (n == 0 || !commit->refused)
	{
		backoff = 0;
		patience = WAIT_FIRST;
		return;
	}
	if (commit->changed > 0 || commit->left < n)
		backoff = 0;
	else
		backoff = Min(Max(backoff * 2, BUSY_FIRST), BUSY_LONGEST);
	task->pause = backoff;
	if (TimestampDifferenceExceeds(timed_out, GetCurrentTimestamp(), 10 * patience))
		wait_for_one(task, commit->left);
}

const SchedulerTask resolve_dependents = {.name = "resolve dependents", .run = run};
