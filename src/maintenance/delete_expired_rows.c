/*-------------------------------------------------------------------------
 *
 * delete_expired_rows.c
 *		Deletes expired once() records, unique key reservations that have no job, and leftover
 *		dependency data and SQL commands.
 *
 * This cleanup is not urgent, because a session that needs an expired key simply replaces the row.
 * We therefore let expired rows accumulate and delete them in batches.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/spi.h"
#include "jobs/workflows/outcome.h"
#include "maintenance/task.h"

/* How long after the first row expires we wait before cleaning up. */
#define DELETE_DELAY_USECS (60 * USECS_PER_SEC)
#define MAX_ROWS_PER_XACT 500

/* The cleanup statements for one table. */
typedef struct CleanupStatements
{
	SpiStatement purge;       /* deletes or renews up to $2 rows expired as of $1 */
	SpiStatement next_expiry; /* returns the earliest expiry time */
} CleanupStatements;

static CleanupStatements once_record_cleanup = {
	.purge = {.sql = "WITH over AS MATERIALIZED (SELECT key FROM jobq_internal.once_record"
					 " WHERE expires <= $1"
					 " ORDER BY expires LIMIT $2 FOR UPDATE SKIP LOCKED)"
					 " DELETE FROM jobq_internal.once_record r USING over"
					 " WHERE r.key = over.key",
			  .expected = SPI_OK_DELETE,
			  .nargs = 2,
			  .argtypes = {TIMESTAMPTZOID, INT4OID}},
	.next_expiry = {.sql = "SELECT expires FROM jobq_internal.once_record ORDER BY expires LIMIT 1",
					.expected = SPI_OK_SELECT}};

static CleanupStatements unique_window_cleanup = {
	.purge = {.sql = "DELETE FROM jobq_internal.unique_window WHERE ctid = ANY (ARRAY("
					 "SELECT ctid FROM jobq_internal.unique_window WHERE until <= $1"
					 " ORDER BY until LIMIT $2 FOR UPDATE SKIP LOCKED))",
			  .expected = SPI_OK_DELETE,
			  .nargs = 2,
			  .argtypes = {TIMESTAMPTZOID, INT4OID}},
	.next_expiry = {.sql = "SELECT until FROM jobq_internal.unique_window ORDER BY until LIMIT 1",
					.expected = SPI_OK_SELECT}};

/*
 * Build the purge statement for a table with a check_at column. "until" is an SQL expression that
 * yields the next check time for row r, or NULL to delete the row. "also_set" holds extra SET
 * clauses for a renewed row, aliased as t. The statement returns one row for each row processed.
 */
#define DELETE_OR_RENEW(table, until, also_set)                                                   \
	"WITH due AS MATERIALIZED (SELECT r.tid, " until " AS until FROM (SELECT ctid AS tid, *"      \
	" FROM " table " WHERE check_at <= $1 ORDER BY check_at LIMIT $2 FOR UPDATE SKIP LOCKED) r)," \
	" renewed AS (UPDATE " table " t SET check_at = due.until" also_set " FROM due"               \
	" WHERE t.ctid = ANY (ARRAY(SELECT tid FROM due WHERE until IS NOT NULL))"                    \
	" AND t.ctid = due.tid),"                                                                     \
	" deleted AS (DELETE FROM " table                                                             \
	" WHERE ctid = ANY (ARRAY(SELECT tid FROM due WHERE until IS NULL)))"                         \
	" SELECT FROM due"

/*
 * Cancellation cascades through intermediate jobs that no longer exist, so a member row is needed
 * as long as any of its ancestors is retained. We climb the tree until we find a retained job or a
 * member row that is not yet due. Deeper rows get slightly later check times, so that ancestors are
 * renewed first next time and the climb stays short.
 */
static CleanupStatements member_cleanup = {
	.purge = {.sql = DELETE_OR_RENEW(
				  "jobq_internal.member",
				  "(WITH RECURSIVE up (id, check_at, lag) AS ("
				  "SELECT r.batch, r.check_at, interval '0'"
				  " UNION ALL SELECT m.batch, m.check_at, up.lag + interval '1 us'"
				  " FROM up, LATERAL (SELECT * FROM jobq_internal.member WHERE job_id = up.id"
				  " AND NOT in_after AND batch < job_id LIMIT 1) m WHERE NOT r.in_after)"
				  " SELECT k.until FROM (SELECT up.lag + CASE"
				  " WHEN up.check_at > $1 THEN up.check_at"
				  " WHEN (SELECT true FROM jobq_internal.job WHERE id = up.id)"
				  " OR (SELECT true FROM jobq_internal.dead_letter WHERE id = up.id)"
				  " OR up.id IN (SELECT job_id FROM jobq_internal.unresolved"
				  " WHERE cancels OR since <> 0) THEN $1 + interval '24 h'"
				  " ELSE (SELECT least(h.expiry, $1 + interval '720 h')"
				  " FROM jobq_internal.history h"
				  " WHERE h.id = up.id AND h.expiry > $1 LIMIT 1) END AS until"
				  " FROM up OFFSET 0) k WHERE k.until IS NOT NULL LIMIT 1)",
				  ""),
			  .expected = SPI_OK_SELECT,
			  .nargs = 2,
			  .argtypes = {TIMESTAMPTZOID, INT4OID}},
	.next_expiry = {.sql = "SELECT check_at FROM jobq_internal.member ORDER BY check_at LIMIT 1",
					.expected = SPI_OK_SELECT}};

/* SET clause that clears the result and error of outcome row t, unless they are still needed. */
#define ERASE_UNUSED                                                                \
	", (result, error) = (SELECT t.result, t.error"                                 \
	" WHERE num_nonnulls(t.result, t.error) = 0 OR t.check_at = '-infinity'"        \
	" OR (SELECT true FROM jobq_internal.member m WHERE m.job_id = t.job_id"        \
	" AND ((SELECT true FROM jobq_internal.job WHERE id = m.batch)"                 \
	" OR (SELECT true FROM jobq_internal.dead_letter WHERE id = m.batch)) LIMIT 1)" \
	" OR (SELECT true FROM jobq_internal.job WHERE id = abs(t.job_id))"             \
	" OR (SELECT true FROM jobq_internal.dead_letter WHERE id = abs(t.job_id))"     \
	" OR (SELECT true FROM jobq_internal.history WHERE id = abs(t.job_id) LIMIT 1))"

/*
 * SET clause that removes a dead or expired scheduled run from the outcome_bad_run index once a
 * later run has completed, failed permanently or expired. problems() reports only the latest such
 * run.
 */
#define DISMISS_SUPERSEDED                                                            \
	", revived = coalesce(t.revived, (SELECT 1 FROM jobq_internal.schedule_run s,"    \
	" LATERAL (SELECT FROM jobq_internal.schedule_run later"                          \
	" WHERE later.schedule = s.schedule AND later.instant >= s.instant"               \
	" AND EXISTS (SELECT FROM jobq_internal.outcome o WHERE o.job_id = -later.job_id" \
	" AND (o.state = 'c' OR o.state IN ('d', 'e') AND later.instant > s.instant)"     \
	" AND o.queue_id = t.queue_id OFFSET 0) LIMIT 1) superseded"                      \
	" WHERE t.state IN ('d', 'e') AND s.job_id = -t.job_id LIMIT 1))"

/*
 * Delete outcome rows that are no longer needed, and renew the rest by advancing their check_at.
 *
 * Long-running and prepared transactions write outcomes with check_at = '-infinity', so that the
 * one-hour retention period starts only when we first see the row. An outcome must also outlive any
 * earlier "dead" outcome for the same job, which would otherwise be mistaken for the final one.
 *
 * Each schedule retains up to 100 outcomes. To save work, those without an error message are
 * checked less often as they age.
 *
 * As in erase.c, a renewed row keeps its result or error only while the job exists or a dependent
 * can still run. Such rows are checked daily. Open transactions never rely on a row whose check_at
 * has already passed.
 */
static CleanupStatements outcome_cleanup = {
	.purge = {.sql = DELETE_OR_RENEW(
				  "jobq_internal.outcome",
				  "coalesce(CASE r.check_at WHEN '-infinity' THEN $1 + interval '1 h' END,"
				  " (SELECT least(greatest(m.check_at, $1) + interval '2 min',"
				  " CASE WHEN num_nonnulls(r.result, r.error) > 0 THEN $1 + interval '24 h' END)"
				  " FROM jobq_internal.member m WHERE m.job_id = r.job_id LIMIT 1),"
				  " (SELECT $1 + greatest(interval '24 h',"
				  " CASE WHEN r.error IS NULL THEN ($1 - r.ended) / 2 END)"
				  " FROM jobq_internal.schedule_run s WHERE s.job_id = -r.job_id LIMIT 1),"
				  " (SELECT max(least(o.check_at, $1 + interval '24 h'))"
				  " FROM jobq_internal.outcome o"
				  " WHERE o.job_id = r.job_id AND o.state = 'd' AND o.check_at > $1))",
				  ERASE_UNUSED DISMISS_SUPERSEDED),
			  .expected = SPI_OK_SELECT,
			  .nargs = 2,
			  .argtypes = {TIMESTAMPTZOID, INT4OID}},
	.next_expiry = {.sql = "SELECT check_at FROM jobq_internal.outcome ORDER BY check_at LIMIT 1",
					.expected = SPI_OK_SELECT}};

/* A job's SQL command is needed for as long as the job is live, dead or in the history. */
static CleanupStatements command_cleanup = {
	.purge = {.sql = DELETE_OR_RENEW(
				  "jobq_internal.job_command",
				  "CASE WHEN (SELECT true FROM jobq_internal.job WHERE id = r.job_id)"
				  " OR (SELECT true FROM jobq_internal.dead_letter WHERE id = r.job_id)"
				  " THEN $1 + interval '24 h'"
				  " ELSE (SELECT greatest(h.expiry, $1 + interval '1 h')"
				  " FROM jobq_internal.history h WHERE h.id = r.job_id LIMIT 1) END",
				  ""),
			  .expected = SPI_OK_SELECT,
			  .nargs = 2,
			  .argtypes = {TIMESTAMPTZOID, INT4OID}},
	.next_expiry = {.sql =
						"SELECT check_at FROM jobq_internal.job_command ORDER BY check_at LIMIT 1",
					.expected = SPI_OK_SELECT}};

/* Delete up to MAX_ROWS_PER_XACT expired rows, and schedule the task's next run. */
static void
delete_expired_batch(TaskContext *task, CleanupStatements *statements)
{
	TimestampTz now = clock_now();
	Datum args[2] = {TimestampTzGetDatum(now), Int32GetDatum(MAX_ROWS_PER_XACT)};
	SpiScope scope;
	bool isnull;

	if (!task_begin_xact(task))
		return;
	spi_begin(&scope);
	if (spi_run(&statements->purge, args, NULL) == MAX_ROWS_PER_XACT)
		task->next_run_at = DT_NOBEGIN;
	else if (spi_run(&statements->next_expiry, NULL, NULL) > 0)
	{
		task->next_run_at = DatumGetTimestampTz(spi_value(0, 1, &isnull));
		/* The expiry can be in the past if a transaction using the key has the row locked. */
		task->next_run_at = Max(task->next_run_at, now);
	}
	spi_end(&scope);
	task_commit_xact(task);
}

static void
delete_once_records(TaskContext *task)
{
	delete_expired_batch(task, &once_record_cleanup);
}

static void
delete_unique_windows(TaskContext *task)
{
	delete_expired_batch(task, &unique_window_cleanup);
}

static void
delete_members(TaskContext *task)
{
	delete_expired_batch(task, &member_cleanup);
}

static void
delete_outcomes(TaskContext *task)
{
	TimestampTz retain_until = outcome_retain_until(task->db);

	if (retain_until > clock_now())
		task->next_run_at = retain_until;
	else
		delete_expired_batch(task, &outcome_cleanup);
}

static void
delete_commands(TaskContext *task)
{
	delete_expired_batch(task, &command_cleanup);
	shmem_request_task(task->db, TASK_DROP_COMMAND_QUEUES, DT_NOBEGIN);
}

const SchedulerTask delete_unused_commands = {.name = "delete unused commands",
											  .run = delete_commands,
											  .delay_usecs = DELETE_DELAY_USECS};

const SchedulerTask delete_expired_once_records = {.name = "delete expired once records",
												   .run = delete_once_records,
												   .delay_usecs = DELETE_DELAY_USECS};

const SchedulerTask delete_expired_unique_keys = {.name = "delete expired unique keys",
												  .run = delete_unique_windows,
												  .delay_usecs = DELETE_DELAY_USECS};

const SchedulerTask delete_unused_members = {.name = "delete unused members",
											 .run = delete_members,
											 .delay_usecs = DELETE_DELAY_USECS};

const SchedulerTask delete_unused_outcomes = {.name = "delete unused outcomes",
											  .run = delete_outcomes,
											  .delay_usecs = DELETE_DELAY_USECS};
