/*-------------------------------------------------------------------------
 *
 * drop_queue.c
 *		jobq.drop_queue(): drops a queue and, optionally, its jobs.
 *
 * Unlike purge_queue, drop_queue waits for transactions that have locked one of the queue's jobs.
 *
 * A drop must not miss jobs that are being committed concurrently, or they would be orphaned. A
 * transaction that has enqueued jobs therefore blocks drops of that queue from pre-commit until the
 * end of the transaction. If a drop is already in progress, the transaction waits for it, and
 * raises an error if the queue is gone.
 *
 * The waiting transaction may also hold a job lock. To avoid a deadlock, the drop waits for
 * existing row locks before it starts. If it runs into another lock later, it releases everything
 * and starts over.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "admin/drop_queue.h"
#include "admin/purge_queue.h"
#include "admin/queues.h"
#include "admin/schema_usage.h"
#include "base/args.h"
#include "base/names.h"
#include "base/subtransaction.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "shmem/executor_slots.h"
#include "store/store_entry_scan.h"
#include "store/store_group.h"
#include "store/store_lease_lock.h"
#include "store/store_queue.h"
#include "transaction/queue_drop.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/*
 * Raise 2BP01 if this queue is another queue's dead-letter queue. The caller must have called
 * spi_begin() and grants_lock().
 */
static void
check_not_dead_letter_queue(const text *name, int32 queue_id)
{
	static SpiStatement query = {
		.sql = "SELECT name FROM jobq_internal.queue WHERE dead_letter_queue = $1 AND id <> $1"
			   " ORDER BY name",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum value = Int32GetDatum(queue_id);
	bool isnull;
	char *other;

	if (spi_run(&query, &value, NULL) == 0)
		return;
	other = TextDatumGetCString(spi_value(0, 1, &isnull));
	ereport(ERROR,
			(errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
			 errmsg("cannot drop queue \"%s\" because it is the dead-letter queue for "
					"queue \"%s\"",
					text_to_cstring(name), other),
			 errhint("Run SELECT jobq.alter_queue(%s, reset => '{dead_letter_queue}') first.",
					 quote_literal_cstr(other))));
}

/* Raise 55006 if the queue has any live or dead jobs. Requires spi_begin(). */
static void
check_queue_is_empty(const text *name, int32 queue_id)
{
	static SpiStatement query = {
		.sql = "WITH b AS (SELECT l.not_before, l.suspended FROM jobq_internal.job_group g"
			   " JOIN jobq_internal.group_backlog l ON l.group_id = g.id WHERE g.queue_id = $1)"
			   " SELECT EXISTS (SELECT 1 FROM jobq_internal.ready"
			   " WHERE queue_id = $1 AND group_id IS NULL)"
			   " OR EXISTS (SELECT FROM b WHERE not_before IS NULL)"
			   " OR EXISTS (SELECT FROM jobq_internal.joining() n (id) JOIN jobq_internal.job j"
			   " USING (id) WHERE j.queue_id = $1),"
			   " EXISTS (SELECT 1 FROM jobq_internal.delayed"
			   " WHERE queue_id = $1 AND coalesce(group_id, 0) = 0 AND visible_at < 'infinity'"
			   " AND suspended IS NOT TRUE)"
			   " OR EXISTS (SELECT FROM b WHERE not_before IS NOT NULL AND suspended IS NULL),"
			   " EXISTS (SELECT 1 FROM jobq_internal.delayed WHERE queue_id = $1 AND suspended)"
			   " OR EXISTS (SELECT FROM b WHERE suspended),"
			   " EXISTS (SELECT 1 FROM jobq_internal.delayed"
			   " WHERE queue_id = $1 AND visible_at = 'infinity' AND suspended IS NOT TRUE),"
			   " EXISTS (SELECT 1 FROM jobq_internal.live_lease l"
			   " JOIN jobq_internal.job j ON j.id = ANY (l.job_ids)"
			   " AND (j.left_token >= l.token) IS NOT TRUE WHERE l.queue_id = $1),"
			   " EXISTS (SELECT 1 FROM jobq_internal.dead_letter WHERE queue_id = $1)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	static const char *const states[] = {"ready",   "delayed", "suspended",
										 "pending", "active",  "dead"};
	Datum value = Int32GetDatum(queue_id);
	StringInfoData detail;
	bool isnull;

	spi_force_index_scans();
	spi_run(&query, &value, NULL);
	initStringInfo(&detail);
	for (int i = 0; i < lengthof(states); i++)
		if (DatumGetBool(spi_value(0, i + 1, &isnull)))
			appendStringInfo(&detail, "%s%s", detail.len > 0 ? ", " : "", states[i]);
	if (detail.len > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("cannot drop queue \"%s\" because it still has jobs",
							   text_to_cstring(name)),
						errdetail("The queue has jobs in these states: %s.", detail.data),
						errhint("To permanently delete the jobs along with the queue, pass "
								"force => true.")));
}

/* Delete the queue's rows from the given table. Requires spi_begin(). */
static void
delete_queue_rows(const char *table, int32 queue_id)
{
	Oid type = INT4OID;
	Datum value = Int32GetDatum(queue_id);

	(void) spi_run_uncached(psprintf("DELETE FROM jobq_internal.%s WHERE queue_id = $1", table),
							SPI_OK_DELETE, 1, &type, &value, NULL);
}

/* Raise 2BP01 if any schedule targets the queue. Requires spi_begin(). */
static void
check_no_schedules(const text *name, int32 queue_id)
{
	static SpiStatement query = {
		.sql = "SELECT min(name), count(*) FROM jobq_internal.schedule WHERE queue_id = $1"
			   " HAVING count(*) > 0",
		.force_index_scan = true,
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum value = Int32GetDatum(queue_id);
	bool isnull;

	if (spi_run(&query, &value, NULL) == 0)
		return;
	ereport(ERROR, (errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
					errmsg("cannot drop queue \"%s\" because schedule \"%s\" depends on it",
						   text_to_cstring(name), TextDatumGetCString(spi_value(0, 1, &isnull))),
					errdetail("Number of schedules that use this queue: " INT64_FORMAT ".",
							  DatumGetInt64(spi_value(0, 2, &isnull))),
					errhint("Remove the schedules with jobq.unschedule(), or pass force => true to "
							"delete them along with the queue and all its jobs.")));
}

/*
 * Delete the schedules that target the queue. Requires spi_begin().
 *
 * This must be done before queue_drop_begin(). The scheduler locks a schedule, enqueues its job,
 * and then waits at commit for any drop in progress, so waiting for the schedule during the drop
 * would deadlock.
 */
static void
delete_schedules(int32 queue_id)
{
	static SpiStatement schedules = {
		.sql = "WITH s AS (DELETE FROM jobq_internal.schedule WHERE queue_id = $1 RETURNING name)"
			   " SELECT ARRAY(TABLE s)",
		.expected = SPI_OK_SELECT,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {INT4OID}};
	/* Use a separate statement, to see runs that the scheduler committed while we waited for it. */
	static SpiStatement runs = {
		.sql = "DELETE FROM jobq_internal.schedule_run WHERE schedule = ANY ($1)",
		.expected = SPI_OK_DELETE,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {TEXTARRAYOID}};
	Datum value = Int32GetDatum(queue_id);
	bool isnull;

	(void) spi_run(&schedules, &value, NULL);
	value = spi_value(0, 1, &isnull);
	(void) spi_run(&runs, &value, NULL);
}

/* Delete the runs that an unscheduled command has left behind. Requires spi_begin(). */
static void
delete_unscheduled_runs(const QueueInfo *queue)
{
	static SpiStatement runs = {
		.sql = "DELETE FROM jobq_internal.schedule_run WHERE schedule = $1"
			   " AND NOT EXISTS (SELECT FROM jobq_internal.schedule WHERE name = $1)",
		.expected = SPI_OK_DELETE,
		.force_index_scan = true,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	Datum name = CStringGetTextDatum(queue->name + strlen(JOBQ_COMMAND_QUEUE_PREFIX));

	(void) spi_run(&runs, &name, NULL);
}

/*
 * Delete the queue's grants, and revoke schema USAGE from roles that don't need it for another
 * queue. Requires spi_begin().
 *
 * This must be done before queue_drop_begin(). Otherwise we could deadlock with a transaction that
 * has made a grant and is waiting for the drop in order to commit its jobs.
 */
static void
delete_grants(int32 queue_id)
{
	static SpiStatement query = {
		.sql = "SELECT role::text FROM jobq_internal.queue_acl WHERE queue_id = $1"
			   " UNION SELECT owner::text FROM jobq_internal.queue WHERE id = $1 ORDER BY role",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum value = Int32GetDatum(queue_id);
	int n = (int) spi_run(&query, &value, NULL);
	char **roles = palloc(Max(n, 1) * sizeof(char *));
	bool isnull;

	for (int i = 0; i < n; i++)
		roles[i] = TextDatumGetCString(spi_value(i, 1, &isnull));
	for (int i = 0; i < n; i++)
		schema_usage_revoke(roles[i], queue_id);
	if (n > 0)
		delete_queue_rows("queue_acl", queue_id);
}

/*
 * Lock the job rows that belong to a lease. Deleting the lease is not enough, because a worker can
 * finish a job without locking its lease. Works on corrupt leases too. Requires spi_begin().
 */
static void
lock_leased_jobs(TupleTableSlot *lease)
{
	static SpiStatement lock = {
		.sql = "SELECT FROM jobq_internal.job WHERE id = ANY ($1) ORDER BY id FOR UPDATE",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT8ARRAYOID}};
	Datum ids = slot_value(lease, Anum_lease_job_ids);

	(void) spi_run(&lock, &ids, NULL);
	SPI_freetuptable(SPI_tuptable);
}

/*
 * Delete the queue's tickets or leases that are visible to the snapshot, waiting for row locks.
 * Returns the number of rows found, including any that were concurrently deleted.
 */
static int64
delete_visible_rows(JobqTable table_id, int32 queue_id, Snapshot snapshot)
{
	StoreTable *table = store_open(table_id);
	QueueScan scan;
	int64 n = 0;

	store_queue_scan_begin(&scan, table, snapshot, queue_id);
	for (; store_queue_scan_next(&scan); n++)
	{
		if (!store_try_delete(table, &scan.slot->tts_tid, snapshot))
			(void) store_delete(table, &scan.slot->tts_tid, true);
		if (table_id == TABLE_LEASE)
			lock_leased_jobs(scan.slot);
	}
	store_queue_scan_end(&scan);
	store_close(table);
	return n;
}

/* If another transaction has locked the row, add its XID to lockers. */
static List *
collect_row_locker(List *lockers, StoreTable *table, TupleTableSlot *row)
{
	TransactionId xid = store_get_blocking_xid(table, &row->tts_tid, LEASE_EXCLUSIVE);

	return TransactionIdIsValid(xid) ? list_append_unique_oid(lockers, xid) : lockers;
}

/* Call collect_row_locker() for each of the queue's rows in the given table. */
static List *
collect_table_lockers(List *lockers, JobqTable table_id, int32 queue_id)
{
	StoreTable *table = store_open_read(table_id);
	Snapshot snapshot = store_get_snapshot();
	QueueScan scan;

	store_queue_scan_begin(&scan, table, snapshot, queue_id);
	while (store_queue_scan_next(&scan))
		lockers = collect_row_locker(lockers, table, scan.slot);
	store_queue_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(table);
	return lockers;
}

/* Like collect_table_lockers(), but for jobq_internal.job, which cannot be scanned by queue. */
static List *
collect_job_lockers(List *lockers, int32 queue_id)
{
	StoreTable *table = store_open_read(TABLE_JOB);
	Snapshot snapshot = store_get_snapshot();
	ArrayBuildState *jobs = store_id_list_create();

	store_ensure_read_slot(table);
	store_queue_collect_job_ids(snapshot, queue_id, jobs);
	for (int i = 0; i < jobs->nelems; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (store_job_fetch(table, snapshot, DatumGetInt64(jobs->dvalues[i]), NULL,
							table->read_slot))
			lockers = collect_row_locker(lockers, table, table->read_slot);
	}
	store_release_snapshot(snapshot);
	store_close(table);
	return lockers;
}

/*
 * Wait for all transactions that currently hold a lock on one of the queue's jobs, interrupting any
 * in-database handlers among them. We lock no rows ourselves. The caller must call
 * queue_drop_begin() next.
 */
void
drop_queue_wait_for_lockers(QueueInfo *queue)
{
	int32 queue_id = queue->id;
	List *lockers =
		collect_job_lockers(collect_table_lockers(NIL, TABLE_LEASE, queue_id), queue_id);
	ListCell *lc;

	if (lockers != NIL)
	{
		queue_drop_stop_claims(queue);
		executor_slot_cancel_queue(MyDatabaseId, queue_id);
	}
	lockers = collect_table_lockers(lockers, TABLE_READY, queue_id);
	lockers = collect_table_lockers(lockers, TABLE_DELAYED, queue_id);
	lockers = collect_table_lockers(lockers, TABLE_BLOCKED_GROUP, queue_id);
	lockers = collect_table_lockers(lockers, TABLE_DEAD_LETTER, queue_id);
	foreach (lc, lockers)
		XactLockTableWait(lfirst_oid(lc), NULL, NULL, XLTW_None);
	list_free(lockers);
}

/* Like delete_visible_rows(), but for the queue's group backlogs. */
static int64
delete_backlogs(int32 queue_id, Snapshot snapshot)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	StoreTable *backlog = store_open(TABLE_GROUP_BACKLOG);
	QueueScan groups;
	int64 n = 0;

	store_queue_scan_begin(&groups, job_group, snapshot, queue_id);
	while (store_queue_scan_next(&groups))
	{
		StoreScan rows;

		store_backlog_scan(&rows, backlog, snapshot,
						   DatumGetInt64(slot_value(groups.slot, Anum_job_group_id)), PG_INT64_MIN);
		for (; store_scan_next(&rows); n++)
		{
			CHECK_FOR_INTERRUPTS();
			(void) store_delete(backlog, &rows.slot->tts_tid, true);
		}
		store_scan_end(&rows);
	}
	store_queue_scan_end(&groups);
	store_close(backlog);
	store_close(job_group);
	return n;
}

/*
 * Delete the queue's tickets, leases and backlogs, collecting the job IDs in "jobs".
 *
 * A transaction that we wait for may move a job from one table to another, so loop until a single
 * snapshot finds no rows in any of the tables.
 */
static void
delete_tickets(int32 queue_id, ArrayBuildState *jobs)
{
	int64 n;

	do
	{
		Snapshot snapshot;

		CommandCounterIncrement();
		snapshot = store_get_snapshot();
		store_queue_collect_job_ids(snapshot, queue_id, jobs);
		n = delete_visible_rows(TABLE_READY, queue_id, snapshot) +
			delete_visible_rows(TABLE_DELAYED, queue_id, snapshot) +
			delete_visible_rows(TABLE_LEASE, queue_id, snapshot) +
			delete_visible_rows(TABLE_BLOCKED_GROUP, queue_id, snapshot);
		n += delete_backlogs(queue_id, snapshot);
		store_release_snapshot(snapshot);
	} while (n > 0);
}

/*
 * Delete the queue's live jobs, whose IDs come from delete_tickets(), and its dead jobs. Requires
 * spi_begin(). The caller must call erase_flush_jobs() afterward.
 */
static void
delete_job_rows(QueueInfo *queue, ArrayBuildState *ids)
{
	static SpiStatement query = {
		.sql = "SELECT id, after_dead IS NOT NULL, was_dead IS TRUE FROM jobq_internal.job"
			   " WHERE id = ANY ($2 || ARRAY(SELECT jobq_internal.joining())) AND queue_id = $1",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, INT8ARRAYOID},
		.generic_plan = true};
	static SpiStatement delete = {
		.sql = "WITH f AS (DELETE FROM jobq_internal.failure WHERE job_id = ANY ($2)),"
			   " s AS (DELETE FROM jobq_internal.step WHERE job_id = ANY"
			   " ($2 || ARRAY(SELECT id FROM jobq_internal.dead_letter WHERE queue_id = $1)))"
			   " DELETE FROM jobq_internal.job WHERE id = ANY ($2) RETURNING id",
		.expected = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {INT4OID, INT8ARRAYOID},
		.generic_plan = true};
	static SpiStatement delete_dead = {
		.sql = "DELETE FROM jobq_internal.dead_letter WHERE queue_id = $1 RETURNING id",
		.expected = SPI_OK_DELETE_RETURNING,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum values[] = {Int32GetDatum(queue->id), makeArrayResult(ids, CurrentMemoryContext)};
	ArrayBuildState *found = store_id_list_create();
	bool isnull;

	/*
	 * These jobs may have dependents or dependencies in other queues, and concurrent transactions
	 * can add more until we commit. Record every deleted job, and look up the dependencies at
	 * commit.
	 */
	for (uint64 i = spi_run(&query, values, NULL); i > 0; i--)
	{
		int64 job_id = spi_int64(i - 1, 1);

		store_id_list_append(found, Int64GetDatum(job_id));
		outcome_record_deletion(queue, job_id, DatumGetBool(spi_value(i - 1, 3, &isnull)));
		if (DatumGetBool(spi_value(i - 1, 2, &isnull)))
			dependency_record_action(DEP_ACTION_STOP_WAITING, job_id, 0);
	}
	values[1] = makeArrayResult(found, CurrentMemoryContext);
	for (uint64 i = spi_run(&delete, values, NULL); i > 0; i--)
		erase_add_job(spi_int64(i - 1, 1));
	for (uint64 i = spi_run(&delete_dead, values, NULL); i > 0; i--)
		erase_add_job(spi_int64(i - 1, 1));
}

/* Delete the queue's groups and their usage rows. Requires spi_begin(). */
static void
delete_groups(int32 queue_id)
{
	static SpiStatement groups = {
		.sql = "WITH g AS (DELETE FROM jobq_internal.job_group WHERE queue_id = $1 RETURNING id)"
			   " SELECT ARRAY(TABLE g)",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	static SpiStatement delete_usage = {
		.sql = "DELETE FROM jobq_internal.group_use WHERE group_id = ANY ($1)",
		.expected = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {INT8ARRAYOID},
		.generic_plan = true};
	Datum value = Int32GetDatum(queue_id);
	bool isnull;

	(void) spi_run(&groups, &value, NULL);
	value = spi_value(0, 1, &isnull);
	/* Use a separate statement, to see rows committed while the first DELETE was waiting. */
	(void) spi_run(&delete_usage, &value, NULL);
}

/*
 * Delete all of a queue's jobs, whether live, dead or finished, waiting for locks on tickets and
 * leases. Requires spi_begin(). The caller must also have called queue_drop_begin(), so that no new
 * jobs can be committed to the queue.
 */
void
drop_queue_delete_jobs(QueueInfo *queue)
{
	int32 queue_id = queue->id;
	ArrayBuildState *jobs = store_id_list_create();

	spi_force_index_scans();
	delete_tickets(queue_id, jobs);
	delete_groups(queue_id);

	/*
	 * Delete tickets again. A transaction that had one of the groups locked may have committed a
	 * new ticket (a recheck request) in the meantime.
	 */
	delete_tickets(queue_id, jobs);
	delete_job_rows(queue, jobs);
	delete_queue_rows("group_rate", queue_id);
	delete_queue_rows("cool_down", queue_id);
	delete_queue_rows("unique_window", queue_id);
	CommandCounterIncrement();
	(void) purge_table(queue, TABLE_LOST_JOB, true, PG_INT64_MAX);
	for (JobqTable table_id = TABLE_HISTORY; table_id <= TABLE_HISTORY_FAR; table_id++)
		(void) purge_table(queue, table_id, true, PG_INT64_MAX);
	erase_flush_jobs();
	wake_job_slot_mask = PG_UINT64_MAX;
}

/* Working state for drop_queue(). */
typedef struct DropQueueState
{
	text *name;
	int32 id;
	bool force;
	int lock_timeout_ms; /* lock timeout for the current attempt */

	/* True if lock_timeout_ms is in effect, rather than the user's own lock_timeout. */
	bool retry_on_timeout;
} DropQueueState;

/*
 * Start the drop and delete the jobs. Runs in a subtransaction. The caller must restore
 * LockTimeout.
 */
static bool
try_empty_queue(void *arg)
{
	DropQueueState *drop = arg;
	QueueInfo *queue = queue_by_id(drop->id);
	SpiScope scope;

	spi_begin(&scope);
	queue_drop_begin(queue);
	check_not_dead_letter_queue(drop->name, drop->id);
	if (!drop->force)
		check_queue_is_empty(drop->name, drop->id);
	drop->retry_on_timeout = LockTimeout == 0 || drop->lock_timeout_ms < LockTimeout;
	if (drop->retry_on_timeout)
		LockTimeout = drop->lock_timeout_ms;
	drop_queue_delete_jobs(queue);
	spi_end(&scope);
	return true;
}

/*
 * Call try_empty_queue(), retrying after lock timeouts.
 *
 * The timeout starts well below deadlock_timeout, so that we back off before a deadlock is
 * reported. It doubles on each retry, because drop_queue_wait_for_lockers() cannot see every lock
 * that we may have to wait for.
 */
static void
empty_queue(DropQueueState *drop)
{
	int save_lock_timeout = LockTimeout;
	ErrorData *error = NULL;

	drop->lock_timeout_ms = Max(DeadlockTimeout / 16, 1);
	do
	{
		if (drop->force)
			drop_queue_wait_for_lockers(queue_by_id(drop->id));
		drop->retry_on_timeout = false;
		(void) subtransaction_run(try_empty_queue, drop, &error);
		LockTimeout = save_lock_timeout;
		drop->lock_timeout_ms = Min(drop->lock_timeout_ms, INT_MAX / 2) * 2;
	} while (error && drop->retry_on_timeout && error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE);
	if (error)
		ReThrowError(error);
}

/*
 * drop_queue(queue, force): drop a queue, along with its history and grants.
 *
 * The queue must have no jobs, dead letters or schedules, unless force is true, in which case they
 * are deleted too. Workers still running one of its jobs then get JQ001, and in-database handlers
 * are interrupted.
 *
 * Errors: 42501 or 42704 for the queue; 22004 for a null argument; 55006 if the queue has jobs;
 * 2BP01 if a schedule targets it or, even with force, if it is another queue's dead-letter queue.
 */
PG_FUNCTION_INFO_V1(jobq_drop_queue);
Datum
jobq_drop_queue(PG_FUNCTION_ARGS)
{
	static SpiStatement drop = {
		.sql = "WITH q AS (DELETE FROM jobq_internal.queue WHERE id = $1 RETURNING id, created)"
			   " DELETE FROM jobq_internal.announced_queue WHERE (queue_id, created) IN (TABLE q)",
		.expected = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {INT4OID}};
	DbSlot *db = check_call_allowed("drop_queue", CALL_WRITES);
	QueueInfo *queue;
	text *name;
	SpiScope scope;
	Datum value;
	int32 queue_id;

	arg_not_null(fcinfo, 0, "queue");
	arg_not_null(fcinfo, 1, "force");
	name = PG_GETARG_TEXT_PP(0);

	(void) privileges_require_queue(name, PRIVILEGE_OWNER);
	xact_call_begin(db);
	queue_lock_name_and_grants(name);
	(void) privileges_require_queue(name, PRIVILEGE_OWNER); /* recheck under the lock */
	spi_begin(&scope);
	queue_id = queue_id_by_name(name);
	if (queue_id == 0)
		queue_not_found_error(name);
	queue = queue_by_id(queue_id);
	if (queue == NULL)
		queue_not_found_error(name);
	if (PG_GETARG_BOOL(1))
		delete_schedules(queue_id);
	else
		check_no_schedules(name, queue_id);
	if (queue->commands == COMMANDS_SCHEDULED)
		delete_unscheduled_runs(queue);
	delete_grants(queue_id);
	if (PG_GETARG_BOOL(1))
		check_not_dead_letter_queue(name, queue_id); /* fail before interrupting any handlers */
	spi_end(&scope);
	empty_queue(&(DropQueueState) {.name = name, .id = queue_id, .force = PG_GETARG_BOOL(1)});
	spi_begin(&scope);
	delete_queue_rows("group_setting", queue_id);
	delete_queue_rows("handler", queue_id);
	value = Int32GetDatum(queue_id);
	spi_run(&drop, &value, NULL);
	delete_queue_rows("pause", queue_id);
	/* Do this after deleting the queue row, which the scheduler locks while it saves the rate. */
	delete_queue_rows("queue_rate", queue_id);
	spi_end(&scope);
	xact_record_queue_drop(queue);
	xact_call_end(false);
	PG_RETURN_VOID();
}
