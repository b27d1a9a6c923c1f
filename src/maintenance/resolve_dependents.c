/*-------------------------------------------------------------------------
 *
 * resolve_dependents.c
 *		Resolves the dependents that commits have left in jobq.unresolved.
 *
 * The task only turns the oldest rows into notes. Its commit then does the work, with the limits of
 * any other commit (jobs/dependency_resolve.c). What is left gets new rows at the end, so a job
 * with very many dependents takes turns with the others.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/timestamp.h"

#include "cache/spi.h"
#include "jobs/dependency.h"
#include "maintenance/task.h"

#define RESOLVE_ROWS 500 /* rows in one transaction */

/* Deletes the oldest rows, and notes them for the commit. Returns false if there are none. */
static bool
take_rows(void)
{
	static SpiStatement take = {
		.sql = "DELETE FROM jobq.unresolved u WHERE ctid = ANY (ARRAY("
			   "SELECT ctid FROM jobq.unresolved WHERE NOT cancels"
			   " ORDER BY seq LIMIT $1 FOR UPDATE SKIP LOCKED))"
			   " RETURNING job_id, from_job, EXISTS (SELECT FROM jobq.delayed d"
			   " WHERE d.job_id = u.job_id AND d.visible_at = 'infinity')",
		.result = SPI_OK_DELETE_RETURNING,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum limit = Int32GetDatum(task_batch(RESOLVE_ROWS));
	SpiScope scope;
	uint64 n;

	spi_begin(&scope);
	n = spi_run(&take, &limit, NULL);
	for (uint64 i = 0; i < n; i++)
	{
		bool isnull;
		int64 job_id = DatumGetInt64(spi_value(i, 1, &isnull));
		bool pending = DatumGetBool(spi_value(i, 3, &isnull));
		int64 from_job = DatumGetInt64(spi_value(i, 2, &isnull));

		if (!isnull)
			dependency_note(DEPENDENCY_UNSURE, from_job, job_id);
		else
			dependency_note(pending ? DEPENDENCY_CHECK : DEPENDENCY_LEFT, job_id, 0);
	}
	spi_end(&scope);
	return n > 0;
}

static void
run(TaskRun *task)
{
	if (!task_begin(task))
		return;
	if (take_rows())
		task->next = DT_NOBEGIN;
	task_end(task);
}

const SchedulerTask resolve_dependents = {.name = "resolve dependents", .run = run};
