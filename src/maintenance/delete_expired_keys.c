/*-------------------------------------------------------------------------
 *
 * delete_expired_keys.c
 *		Deletes records of once() that have expired, and unique keys that are
 *		reserved without a job.
 *
 * No session waits for this task, because a session that needs such a key replaces the row. So the
 * task waits until it can delete many rows together.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/spi.h"
#include "maintenance/task.h"

#define DELETE_DELAY (60 * USECS_PER_SEC) /* after the first row has expired */
#define DELETE_ROWS 500                   /* rows in one transaction */

/* The statements for one kind of rows. */
typedef struct Kind
{
	SpiStatement remove; /* deletes at most $2 rows that have expired by $1 */
	SpiStatement find;   /* returns when the earliest row expires */
} Kind;

static Kind once_records = {
	.remove = {.sql = "WITH over AS MATERIALIZED (SELECT key, role FROM jobq.once_record"
					  " WHERE expires <= $1"
					  " ORDER BY expires LIMIT $2 FOR UPDATE SKIP LOCKED)"
					  " DELETE FROM jobq.once_record r USING over"
					  " WHERE r.key = over.key AND r.role = over.role",
			   .result = SPI_OK_DELETE,
			   .nargs = 2,
			   .argtypes = {TIMESTAMPTZOID, INT4OID}},
	.find = {.sql = "SELECT expires FROM jobq.once_record ORDER BY expires LIMIT 1",
			 .result = SPI_OK_SELECT}};

static Kind windows = {
	.remove = {.sql = "DELETE FROM jobq.unique_window WHERE ctid = ANY (ARRAY("
					  "SELECT ctid FROM jobq.unique_window WHERE until <= $1"
					  " ORDER BY until LIMIT $2 FOR UPDATE SKIP LOCKED))",
			   .result = SPI_OK_DELETE,
			   .nargs = 2,
			   .argtypes = {TIMESTAMPTZOID, INT4OID}},
	.find = {.sql = "SELECT until FROM jobq.unique_window ORDER BY until LIMIT 1",
			 .result = SPI_OK_SELECT}};

/* Deletes at most DELETE_ROWS rows that have expired, and sets when the task runs next. */
static void
delete_expired(TaskRun *task, Kind *kind)
{
	TimestampTz now = clock_now();
	Datum args[2] = {TimestampTzGetDatum(now), Int32GetDatum(DELETE_ROWS)};
	SpiScope scope;
	bool isnull;

	if (!task_begin(task))
		return;
	spi_begin(&scope);
	if (spi_run(&kind->remove, args, NULL) == DELETE_ROWS)
		task->next = DT_NOBEGIN;
	else if (spi_run(&kind->find, NULL, NULL) > 0)
	{
		task->next = DatumGetTimestampTz(spi_value(0, 1, &isnull));
		/* A transaction that uses the key has locked the row. */
		task->next = Max(task->next, now);
	}
	spi_end(&scope);
	task_end(task);
}

static void
delete_once_records(TaskRun *task)
{
	delete_expired(task, &once_records);
}

static void
delete_windows(TaskRun *task)
{
	delete_expired(task, &windows);
}

const SchedulerTask delete_expired_once_records = {.name = "delete expired once records",
												   .run = delete_once_records,
												   .delay = DELETE_DELAY};

const SchedulerTask delete_expired_unique_keys = {.name = "delete expired unique keys",
												  .run = delete_windows,
												  .delay = DELETE_DELAY};
