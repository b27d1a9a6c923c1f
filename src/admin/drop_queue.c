/*-------------------------------------------------------------------------
 *
 * drop_queue.c
 *		drop_queue.
 *
 * Unlike purge_queue, drop_queue waits for transactions that have locked one of the queue's jobs.
 *
 * A drop must also see the jobs that other transactions are just committing. Otherwise these jobs
 * would be left without a queue. So each transaction that has enqueued to a queue holds off drops
 * of it, from just before its commit until it has ended. If a drop is already under way, the
 * transaction waits for it, and raises an error if the queue is gone.
 *
 * Such a transaction may also have locked a job, so the drop waits for row locks before it starts.
 * If it runs into another lock later, it releases everything and starts over.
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
#include "base/subtransaction.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/workflows/dependency.h"
#include "jobs/workflows/erase.h"
#include "jobs/workflows/outcome.h"
#include "shmem/executor_slots.h"
#include "store/store_queue.h"
#include "transaction/queue_drop.h"
#include "transaction/wake.h"
#include "transaction/xact.h"

/*
 * Raises 2BP01 if another queue sends its dead letters to this one. Needs spi_begin() and
 * grants_lock().
 */
static void
refuse_if_routed_to(const text *name, int32 id)
{
	static SpiStatement find = {
		.sql = "SELECT name FROM jobq_internal.queue WHERE dead_letter_queue = $1 AND id <> $1"
			   " ORDER BY name",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum value = Int32GetDatum(id);
	bool isnull;
	char *other;

	if (spi_run(&find, &value, NULL) == 0)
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

/* Raises 55006 if the queue has jobs or dead letters. Needs spi_begin(). */
static void
refuse_if_in_use(const text *name, int32 id)
{
	static SpiStatement look = {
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
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	static const char *const states[] = {"ready jobs",   "delayed jobs", "suspended jobs",
										 "pending jobs", "active jobs",  "dead letters"};
	Datum value = Int32GetDatum(id);
	StringInfoData has;
	bool isnull;

	spi_use_indexes();
	spi_run(&look, &value, NULL);
	initStringInfo(&has);
	for (int i = 0; i < lengthof(states); i++)
		if (DatumGetBool(spi_value(0, i + 1, &isnull)))
			appendStringInfo(&has, "%s%s", has.len > 0 ? " and " : "", states[i]);
	if (has.len > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("cannot drop queue \"%s\" because it still has jobs",
							   text_to_cstring(name)),
						errdetail("The queue contains %s.", has.data),
						errhint("To permanently delete the jobs, call jobq.purge_queue() first or "
								"pass force => true.")));
}

/* Deletes the rows of a queue from a table. Needs spi_begin(). */
static void
delete_from(const char *table, int32 id)
{
	Oid type = INT4OID;
	Datum value = Int32GetDatum(id);

	(void) spi_run_once(psprintf("DELETE FROM jobq_internal.%s WHERE queue_id = $1", table),
						SPI_OK_DELETE, 1, &type, &value, NULL);
}

/* Raises 2BP01 if a schedule enqueues to the queue. Needs spi_begin(). */
static void
refuse_if_scheduled(const text *name, int32 id)
{
	static SpiStatement find = {
		.sql = "SELECT min(name), count(*) FROM jobq_internal.schedule WHERE queue_id = $1"
			   " HAVING count(*) > 0",
		.indexed = true,
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum value = Int32GetDatum(id);
	bool isnull;

	if (spi_run(&find, &value, NULL) == 0)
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
 * Deletes the schedules that enqueue to the queue. Needs spi_begin().
 *
 * This must happen before the drop begins. The scheduler locks a schedule, enqueues the job, and
 * then waits for a drop that has begun. If the drop then waited for the schedule, the two would
 * deadlock.
 */
static void
delete_schedules(int32 id)
{
	static SpiStatement schedules = {
		.sql = "WITH s AS (DELETE FROM jobq_internal.schedule WHERE queue_id = $1 RETURNING name)"
			   " SELECT ARRAY(TABLE s)",
		.result = SPI_OK_SELECT,
		.indexed = true,
		.nargs = 1,
		.argtypes = {INT4OID}};
	/* A separate statement also sees the runs of a scheduler that the first one has waited for. */
	static SpiStatement runs = {
		.sql = "DELETE FROM jobq_internal.schedule_run WHERE schedule = ANY ($1)",
		.result = SPI_OK_DELETE,
		.indexed = true,
		.nargs = 1,
		.argtypes = {TEXTARRAYOID}};
	Datum value = Int32GetDatum(id);
	bool isnull;

	(void) spi_run(&schedules, &value, NULL);
	value = spi_value(0, 1, &isnull);
	(void) spi_run(&runs, &value, NULL);
}

/*
 * Deletes the grants on the queue. Its roles lose USAGE on the schema, unless they need it for
 * other queues. Needs spi_begin().
 *
 * This must happen before the drop begins, for the same reason: another transaction may have
 * granted something, and wait for the drop when it commits its jobs.
 */
static void
delete_grants(int32 id)
{
	static SpiStatement find = {
		.sql = "SELECT role::text FROM jobq_internal.queue_acl WHERE queue_id = $1"
			   " UNION SELECT owner::text FROM jobq_internal.queue WHERE id = $1 ORDER BY role",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum value = Int32GetDatum(id);
	int n = (int) spi_run(&find, &value, NULL);
	char **roles = palloc(Max(n, 1) * sizeof(char *));
	bool isnull;

	for (int i = 0; i < n; i++)
		roles[i] = TextDatumGetCString(spi_value(i, 1, &isnull));
	for (int i = 0; i < n; i++)
		schema_usage_revoke(roles[i], id);
	if (n > 0)
		delete_from("queue_acl", id);
}

/*
 * Locks the jobs of the lease in the slot, because its worker can end them without the lease. Also
 * accepts a lease that is damaged. Needs spi_begin().
 */
static void
lock_jobs_of(TupleTableSlot *lease)
{
	static SpiStatement lock = {
		.sql = "SELECT FROM jobq_internal.job WHERE id = ANY ($1) ORDER BY id FOR UPDATE",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT8ARRAYOID}};
	Datum ids = slot_value(lease, Anum_lease_job_ids);

	(void) spi_run(&lock, &ids, NULL);
	SPI_freetuptable(SPI_tuptable);
}

/*
 * Deletes a queue's tickets or leases that the snapshot shows in a table, waiting for row locks.
 * Returns the number of rows found, including those that another transaction deleted first.
 */
static int64
delete_visible(JobqTable which, int32 id, Snapshot snapshot)
{
	StoreTable *table = store_open(which);
	QueueScan scan;
	int64 n = 0;

	store_queue_scan(&scan, table, snapshot, id);
	for (; store_queue_next(&scan); n++)
	{
		if (!store_take(table, &scan.slot->tts_tid, snapshot))
			(void) store_delete(table, &scan.slot->tts_tid, true);
		if (which == TABLE_LEASE)
			lock_jobs_of(scan.slot);
	}
	store_queue_end(&scan);
	store_close(table);
	return n;
}

/* If another transaction has locked a row, adds it to a list. */
static List *
add_locker(List *lockers, StoreTable *table, TupleTableSlot *row)
{
	TransactionId xid = store_blocker(table, &row->tts_tid, LEASE_EXCLUSIVE);

	return TransactionIdIsValid(xid) ? list_append_unique_oid(lockers, xid) : lockers;
}

/* Does the same for all of a queue's rows in a table. */
static List *
add_lockers(List *lockers, JobqTable which, int32 id)
{
	StoreTable *table = store_open_read(which);
	Snapshot snapshot = store_snapshot();
	QueueScan scan;

	store_queue_scan(&scan, table, snapshot, id);
	while (store_queue_next(&scan))
		lockers = add_locker(lockers, table, scan.slot);
	store_queue_end(&scan);
	store_snapshot_done(snapshot);
	store_close(table);
	return lockers;
}

/* Does the same for jobq_internal.job, which cannot be scanned by queue. */
static List *
add_job_lockers(List *lockers, int32 id)
{
	StoreTable *table = store_open_read(TABLE_JOB);
	Snapshot snapshot = store_snapshot();
	ArrayBuildState *jobs = store_ids_begin();

	store_make_read_slot(table);
	store_queue_jobs(snapshot, id, jobs);
	for (int i = 0; i < jobs->nelems; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (store_job_fetch(table, snapshot, DatumGetInt64(jobs->dvalues[i]), NULL,
							table->read_slot))
			lockers = add_locker(lockers, table, table->read_slot);
	}
	store_snapshot_done(snapshot);
	store_close(table);
	return lockers;
}

/*
 * Waits for the transactions that have locked a job of a queue now, and interrupts handlers that
 * have. Locks nothing. queue_drop_begin() must follow.
 */
void
drop_queue_wait(QueueInfo *queue)
{
	int32 id = queue->id;
	List *lockers = add_job_lockers(add_lockers(NIL, TABLE_LEASE, id), id);
	ListCell *lc;

	if (lockers != NIL)
	{
		queue_drop_stop_claims(queue);
		executor_slot_cancel_queue(MyDatabaseId, id);
	}
	lockers = add_lockers(lockers, TABLE_READY, id);
	lockers = add_lockers(lockers, TABLE_DELAYED, id);
	lockers = add_lockers(lockers, TABLE_BLOCKED_GROUP, id);
	lockers = add_lockers(lockers, TABLE_DEAD_LETTER, id);
	foreach (lc, lockers)
		XactLockTableWait(lfirst_oid(lc), NULL, NULL, XLTW_None);
	list_free(lockers);
}

/* Does what delete_visible() does for the backlogs of a queue. */
static int64
delete_backlogs(int32 id, Snapshot snapshot)
{
	StoreTable *job_group = store_open(TABLE_JOB_GROUP);
	StoreTable *backlog = store_open(TABLE_GROUP_BACKLOG);
	QueueScan groups;
	int64 n = 0;

	store_queue_scan(&groups, job_group, snapshot, id);
	while (store_queue_next(&groups))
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
	store_queue_end(&groups);
	store_close(backlog);
	store_close(job_group);
	return n;
}

/*
 * Deletes the tickets, leases and backlogs of a queue. A transaction for which this one waits may
 * move a job from one table to another. So this repeats until a single snapshot shows no row in any
 * of them. Adds the jobs' IDs to the list.
 */
static void
delete_tickets(int32 id, ArrayBuildState *jobs)
{
	int64 n;

	do
	{
		Snapshot snapshot;

		CommandCounterIncrement();
		snapshot = store_snapshot();
		store_queue_jobs(snapshot, id, jobs);
		n = delete_visible(TABLE_READY, id, snapshot) +
			delete_visible(TABLE_DELAYED, id, snapshot) +
			delete_visible(TABLE_LEASE, id, snapshot) +
			delete_visible(TABLE_BLOCKED_GROUP, id, snapshot);
		n += delete_backlogs(id, snapshot);
		store_snapshot_done(snapshot);
	} while (n > 0);
}

/*
 * Deletes a queue's unfinished jobs, given the IDs from delete_tickets(), and its dead jobs.
 * Needs spi_begin(). erase_noted_jobs() must follow.
 */
static void
delete_job_rows(QueueInfo *queue, ArrayBuildState *ids)
{
	static SpiStatement find = {
		.sql = "SELECT id, after_dead IS NOT NULL, was_dead IS TRUE FROM jobq_internal.job"
			   " WHERE id = ANY ($2 || ARRAY(SELECT jobq_internal.joining())) AND queue_id = $1",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, INT8ARRAYOID},
		.generic = true};
	static SpiStatement delete = {
		.sql = "WITH f AS (DELETE FROM jobq_internal.failure WHERE job_id = ANY ($2)),"
			   " s AS (DELETE FROM jobq_internal.step WHERE job_id = ANY"
			   " ($2 || ARRAY(SELECT id FROM jobq_internal.dead_letter WHERE queue_id = $1)))"
			   " DELETE FROM jobq_internal.job WHERE id = ANY ($2) RETURNING id",
		.result = SPI_OK_DELETE_RETURNING,
		.nargs = 2,
		.argtypes = {INT4OID, INT8ARRAYOID},
		.generic = true};
	static SpiStatement delete_dead = {
		.sql = "DELETE FROM jobq_internal.dead_letter WHERE queue_id = $1 RETURNING id",
		.result = SPI_OK_DELETE_RETURNING,
		.nargs = 1,
		.argtypes = {INT4OID}};
	Datum values[] = {Int32GetDatum(queue->id), makeArrayResult(ids, CurrentMemoryContext)};
	ArrayBuildState *found = store_ids_begin();
	bool isnull;

	/*
	 * Jobs of other queues may wait for these jobs, and these jobs for others. Until the commit,
	 * other transactions can still add such dependencies. So note all jobs, and let the commit find
	 * them.
	 */
	for (uint64 i = spi_run(&find, values, NULL); i > 0; i--)
	{
		int64 job_id = spi_number(i - 1, 1);

		store_ids_add(found, Int64GetDatum(job_id));
		outcome_note_deleted(queue, job_id, DatumGetBool(spi_value(i - 1, 3, &isnull)));
		if (DatumGetBool(spi_value(i - 1, 2, &isnull)))
			dependency_note(DEPENDENCY_LEFT, job_id, 0);
	}
	values[1] = makeArrayResult(found, CurrentMemoryContext);
	for (uint64 i = spi_run(&delete, values, NULL); i > 0; i--)
		erase_note(spi_number(i - 1, 1));
	for (uint64 i = spi_run(&delete_dead, values, NULL); i > 0; i--)
		erase_note(spi_number(i - 1, 1));
}

/* Deletes a queue's groups. Needs spi_begin(). */
static void
delete_groups(int32 id)
{
	static SpiStatement groups = {
		.sql = "WITH g AS (DELETE FROM jobq_internal.job_group WHERE queue_id = $1 RETURNING id)"
			   " SELECT ARRAY(TABLE g)",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4OID}};
	static SpiStatement uses = {.sql =
									"DELETE FROM jobq_internal.group_use WHERE group_id = ANY ($1)",
								.result = SPI_OK_DELETE,
								.nargs = 1,
								.argtypes = {INT8ARRAYOID},
								.generic = true};
	Datum value = Int32GetDatum(id);
	bool isnull;

	(void) spi_run(&groups, &value, NULL);
	value = spi_value(0, 1, &isnull);
	/* A separate statement, to see the rows of commits that the first one has waited for. */
	(void) spi_run(&uses, &value, NULL);
}

/*
 * Deletes all jobs of a queue: live, dead and finished. Waits for transactions that have locked a
 * ticket or a lease. Needs spi_begin(). The drop must have begun, so that no transaction can commit
 * new jobs into the queue.
 */
void
drop_queue_jobs(QueueInfo *queue)
{
	int32 id = queue->id;
	ArrayBuildState *jobs = store_ids_begin();

	spi_use_indexes();
	delete_tickets(id, jobs);
	delete_groups(id);
	delete_tickets(id, jobs); /* A commit that had locked a group may have left a receipt. */
	delete_job_rows(queue, jobs);
	delete_from("group_rate", id);
	delete_from("cool_down", id);
	delete_from("unique_window", id);
	CommandCounterIncrement();
	(void) purge_table(queue, TABLE_LOST_JOB, true, PG_INT64_MAX);
	for (JobqTable which = TABLE_HISTORY; which <= TABLE_HISTORY_FAR; which++)
		(void) purge_table(queue, which, true, PG_INT64_MAX);
	erase_noted_jobs();
	wake_ended_jobs = PG_UINT64_MAX;
}

/* A call of drop_queue(). */
typedef struct Drop
{
	text *name;
	int32 id;
	bool force;
	int patience;   /* how long this try waits for a lock, in milliseconds */
	bool gives_way; /* LockTimeout is the patience, and not the user's setting */
} Drop;

/* Begins the drop and deletes the jobs, in a subtransaction. The caller restores LockTimeout. */
static bool
try_to_empty(void *arg)
{
	Drop *drop = arg;
	QueueInfo *queue = queue_by_id(drop->id);
	SpiScope scope;

	spi_begin(&scope);
	queue_drop_begin(queue);
	refuse_if_routed_to(drop->name, drop->id);
	if (!drop->force)
		refuse_if_in_use(drop->name, drop->id);
	drop->gives_way = LockTimeout == 0 || drop->patience < LockTimeout;
	if (drop->gives_way)
		LockTimeout = drop->patience;
	drop_queue_jobs(queue);
	spi_end(&scope);
	return true;
}

/*
 * Does the same until it succeeds. A try ends before the server would report a deadlock. But its
 * patience grows, because drop_queue_wait() does not see all locks.
 */
static void
empty_queue(Drop *drop)
{
	int timeout = LockTimeout;
	ErrorData *error = NULL;

	drop->patience = Max(DeadlockTimeout / 16, 1);
	do
	{
		if (drop->force)
			drop_queue_wait(queue_by_id(drop->id));
		drop->gives_way = false;
		(void) subtransaction_run(try_to_empty, drop, &error);
		LockTimeout = timeout;
		drop->patience = Min(drop->patience, INT_MAX / 2) * 2;
	} while (error && drop->gives_way && error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE);
	if (error)
		ReThrowError(error);
}

/*
 * drop_queue(queue, force): drops a queue and its history. Raises an error if the queue has jobs or
 * dead letters, or if a schedule enqueues to it. With force, deletes these as well. Workers that
 * still run a job of the queue then get JQ001, and handlers are interrupted. Also removes the
 * grants on the queue.
 *
 * Errors: 42501, 42704 queue; 22004; 55006 it has jobs; 2BP01 a schedule enqueues to it, or, even
 * with force, another queue sends its dead letters there.
 */
PG_FUNCTION_INFO_V1(jobq_drop_queue);
Datum
jobq_drop_queue(PG_FUNCTION_ARGS)
{
	static SpiStatement drop = {
		.sql = "WITH q AS (DELETE FROM jobq_internal.queue WHERE id = $1 RETURNING id, created)"
			   " DELETE FROM jobq_internal.announced_queue WHERE (queue_id, created) IN (TABLE q)",
		.result = SPI_OK_DELETE,
		.nargs = 1,
		.argtypes = {INT4OID}};
	DbSlot *db = call_check("drop_queue", CALL_WRITES);
	QueueInfo *queue;
	text *name;
	SpiScope scope;
	Datum value;
	int32 id;

	arg_not_null(fcinfo, 0, "queue");
	arg_not_null(fcinfo, 1, "force");
	name = PG_GETARG_TEXT_PP(0);

	(void) privileges_queue(name, PRIVILEGE_OWN);
	xact_call_begin(db);
	queue_lock_with_grants(name);
	(void) privileges_queue(name, PRIVILEGE_OWN); /* the name may belong to another queue by now */
	spi_begin(&scope);
	id = queue_id_by_name(name);
	if (id == 0)
		queue_not_found(name);
	queue = queue_by_id(id);
	if (queue == NULL)
		queue_not_found(name);
	if (PG_GETARG_BOOL(1))
		delete_schedules(id);
	else
		refuse_if_scheduled(name, id);
	delete_grants(id);
	if (PG_GETARG_BOOL(1))
		refuse_if_routed_to(name, id); /* before any handler is interrupted */
	spi_end(&scope);
	empty_queue(&(Drop){.name = name, .id = id, .force = PG_GETARG_BOOL(1)});
	spi_begin(&scope);
	delete_from("group_setting", id);
	delete_from("handler", id);
	value = Int32GetDatum(id);
	spi_run(&drop, &value, NULL);
	delete_from("pause", id);
	/* Not earlier, because the scheduler locks the queue's row while it saves the rate. */
	delete_from("queue_rate", id);
	spi_end(&scope);
	xact_dropped_queue(queue);
	xact_call_end(false);
	PG_RETURN_VOID();
}
