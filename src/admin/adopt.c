/*-------------------------------------------------------------------------
 *
 * adopt.c
 *		jobq.adopt(): lets a copy of a database run its jobs.
 *
 * No job runs in a copy until it is adopted, because the jobs belong to the original. The copy also
 * contains the leases of the original's workers, which adopt() revokes without counting an attempt.
 * Their jobs become ready again, unless cancel() was called for them, in which case they finish.
 * The old fencing tokens are invalid in the copy, which starts a new token generation. A SQL
 * command does use its attempt, as after a crash, because the copy may have some of its commits.
 *
 * A logical subscriber is a copy that is still receiving changes. Like a standby, it rejects local
 * changes, because the original would never see them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "admin/adopt.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"

#include "admin/role_ddl.h"
#include "admin/schema_usage.h"
#include "base/counters.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "jobs/claims/expired_lease.h"
#include "jobs/groups/group_lease.h"
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "jobs/workflows/step.h"
#include "store/ids_and_tokens.h"
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_lease.h"
#include "store/store_lease_lock.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/* Extra token generations to skip. Every adopt() or standby promotion starts a new generation. */
#define GENERATION_SAFETY_MARGIN 16

/*
 * Requeue a lease's unfinished jobs without counting the attempt. Jobs that were superseded or have
 * a cancellation request are cancelled instead. The caller must already have deleted the lease.
 */
static void
requeue_jobs(JobTables *tables, TupleTableSlot *job, const Lease *lease)
{
	QueueInfo *queue = queue_by_id(lease->queue_id);
	GroupReleaseState release;

	if (queue && lease->group_id > 0)
		group_lease_begin_release(&release, tables, queue, lease);
	for (int i = 0; queue && i < lease->njobs; i++)
	{
		JobAttempt attempt = attempt_from_lease(lease, i);

		if (store_lease_lock_job(tables->job, lease, i, job, LEASE_EXCLUSIVE, true) != TM_Ok)
			continue;
		xact_add_to_counter(queue, COUNT_ACTIVE, -1);
		if (lease->group_id > 0)
		{
			group_lease_return_unstarted(&release, i, job, &attempt);
			continue;
		}
		attempt.number--;
		attempt.uncounted = true;
		if (job_is_outgoing(tables->job, lease, i, job, EXIT_FAILED))
			(void) transition_finish(tables, queue, job, OUTCOME_CANCELLED, &attempt);
		else
			transition_requeue(tables, queue, job, attempt.number, tables->now);
	}
	if (queue && lease->group_id > 0)
		group_lease_finish_release(&release);
}

/* Delete every lease in the database. Requeue its jobs, or fail its command. */
static void
revoke_all_leases(void)
{
	StoreTable *table = store_open(TABLE_LEASE);
	TupleTableSlot *slot = store_create_slot(table);
	Snapshot snapshot = store_get_snapshot();
	StoreFullScan *scan = store_full_scan_begin(table, snapshot);
	Lease *lease = palloc(sizeof(Lease));
	TupleTableSlot *job;
	JobTables tables;

	transition_begin(&tables);
	job = store_create_slot(tables.job);
	while (store_full_scan_next(scan, slot))
	{
		QueueInfo *queue;

		CHECK_FOR_INTERRUPTS();
		store_lease_read(slot, lease);
		queue = queue_by_id(lease->queue_id);
		if (queue && queue->commands)
			expired_lease_reclaim(table, lease, expired_lease_lock_orphans(table, lease, 1, NULL),
								  NULL);
		else if (store_lease_lock(table, lease, LEASE_EXCLUSIVE, true) == TM_Ok &&
				 store_delete(table, &lease->tid, true) == TM_Ok)
			requeue_jobs(&tables, job, lease);
	}
	store_full_scan_end(scan);
	transition_end(&tables);
	ExecDropSingleTupleTableSlot(job);
	ExecDropSingleTupleTableSlot(slot);
	store_release_snapshot(snapshot);
	store_close(table);
}

/*
 * Clear the saved tokens of expired leases, so that the original database's workers cannot use them
 * for a late completion in the copy.
 */
static void
clear_expired_lease_tokens(void)
{
	static SpiStatement update_failures = {.sql = "UPDATE jobq_internal.failure SET token = NULL"
												  " WHERE token IS NOT NULL",
										   .expected = SPI_OK_UPDATE};
	static SpiStatement update_dead_jobs = {
		.sql = "UPDATE jobq_internal.dead_letter SET token = NULL WHERE token IS NOT NULL",
		.expected = SPI_OK_UPDATE};
	SpiScope scope;

	spi_begin(&scope);
	spi_run(&update_failures, NULL, NULL);
	spi_run(&update_dead_jobs, NULL, NULL);
	spi_end(&scope);
}

/*
 * Advance the sequences past every ID and token stored in the tables. They may be behind, because
 * logical replication does not replicate sequences.
 *
 * A subscriber created with copy_data = false may still have its own origin row instead of the
 * publisher's. In that case we don't know the publisher's high-water marks, so add a safety margin.
 */
static void
advance_ids_and_tokens(void)
{
	static SpiStatement max_values_query = {
		.sql = "SELECT greatest((SELECT max(id) FROM jobq_internal.job), (SELECT max(seq)"
			   " FROM jobq_internal.ready), (SELECT max(id)"
			   " FROM jobq_internal.dead_letter), (SELECT max(id)"
			   " FROM jobq_internal.job_group), (SELECT max(version)"
			   " FROM jobq_internal.group_use), (SELECT max(version)"
			   " FROM jobq_internal.group_backlog), (SELECT max(dead_group_seq)"
			   " FROM jobq_internal.blocked_group),"
			   " (SELECT max(group_seqs[cardinality(group_seqs)] % (1::bigint << 45))"
			   " FROM jobq_internal.lease),"
			   " (SELECT max(id) FROM jobq_internal.history),"
			   " (SELECT max(id_floor) FROM jobq_internal.origin), 0),"
			   " greatest((SELECT max(token) FROM jobq_internal.lease),"
			   " (SELECT max(token) FROM jobq_internal.step), (SELECT max(left_token)"
			   " FROM jobq_internal.job), (SELECT max(left_token) FROM jobq_internal.dead_letter),"
			   " (SELECT max(token) FROM jobq_internal.failure), (SELECT max(token)"
			   " FROM jobq_internal.dead_letter), (SELECT max(token)"
			   " FROM jobq_internal.resource_fence), (SELECT max(token)"
			   " FROM jobq_internal.history),"
			   " (SELECT max(token_floor) FROM jobq_internal.origin), 0),"
			   " (SELECT bool_and(o.id = i.id AND i.db_oid = 0) IS TRUE"
			   " FROM jobq_internal.origin o, jobq_internal.identity i)",
		.expected = SPI_OK_SELECT};
	static SpiStatement advance_queue_ids = {
		.sql = "SELECT setval('jobq_internal.queue_id_seq', m.id) FROM"
			   " (SELECT greatest((SELECT max(id)"
			   " FROM jobq_internal.queue), (SELECT max(queue_id)"
			   " FROM jobq_internal.queue_acl), (SELECT max(queue_id)"
			   " FROM jobq_internal.dead_letter),"
			   " (SELECT max(queue_id)"
			   " FROM jobq_internal.history)) AS id) m,"
			   " jobq_internal.queue_id_seq s"
			   " WHERE m.id >= s.last_value",
		.expected = SPI_OK_SELECT};
	SpiScope scope;
	int64 id;
	int64 token;
	bool own_origin;
	bool isnull;

	spi_begin(&scope);
	spi_run(&max_values_query, NULL, NULL);
	id = DatumGetInt64(spi_value(0, 1, &isnull));
	token = DatumGetInt64(spi_value(0, 2, &isnull));
	own_origin = DatumGetBool(spi_value(0, 3, &isnull));
	spi_run(&advance_queue_ids, NULL, NULL);
	token_advance_generation(id, token, own_origin ? GENERATION_SAFETY_MARGIN : 0);
	spi_end(&scope);
}

/*
 * Give this database a new identity, replacing any rows that were copied from the original.
 *
 * Pass InvalidOid as db_oid to mark the database as a subscriber. A subscriber uses its current
 * origin ID as its identity, so that advance_ids_and_tokens() can tell whether replication has
 * since replaced the origin row.
 */
static void
write_identity(Oid db_oid)
{
	static SpiStatement delete_identity = {.sql = "DELETE FROM jobq_internal.identity",
										   .expected = SPI_OK_DELETE};
	static SpiStatement insert_identity = {
		.sql = "INSERT INTO jobq_internal.identity"
			   " SELECT coalesce((SELECT id FROM jobq_internal.origin"
			   " WHERE $1 = 0 LIMIT 1), gen_random_uuid()), $1",
		.expected = SPI_OK_INSERT,
		.nargs = 1,
		.argtypes = {OIDOID}};
	Datum db = ObjectIdGetDatum(db_oid);

	(void) spi_run_standalone(&delete_identity, NULL, NULL);
	/*
	 * If the session has a replication origin, the table's trigger mistakes it for a logical
	 * replication worker and suppresses the insert.
	 */
	if (spi_run_standalone(&insert_identity, &db, NULL) == 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot adopt or initialize jobq in a session that has a "
							   "replication origin"),
						errhint("Call pg_replication_origin_session_reset() first.")));
	installation_invalidate_settings();
}

/* Record this database as the origin of its jobs. */
static void
write_origin(void)
{
	static SpiStatement delete_origin = {.sql = "DELETE FROM jobq_internal.origin",
										 .expected = SPI_OK_DELETE};
	static SpiStatement insert_origin = {
		.sql = "WITH q AS (UPDATE jobq_internal.announced_queue SET origin = id"
			   " FROM jobq_internal.identity) INSERT INTO jobq_internal.origin SELECT id"
			   " FROM jobq_internal.identity",
		.expected = SPI_OK_INSERT};

	(void) spi_run_standalone(&delete_origin, NULL, NULL);
	(void) spi_run_standalone(&insert_origin, NULL, NULL);
	id_save_high_water_marks();
}

/*
 * Return true if a subscription replicates into jobq's tables. If there is no such subscription,
 * this never raises an error, so a broken jobq installation cannot block DDL on unrelated
 * subscriptions.
 */
static bool
is_subscribed(void)
{
	return installation_has_subscription() && installation_is_complete();
}

/* After CREATE or ALTER SUBSCRIPTION, mark this database as a subscriber if it has become one. */
void
adopt_after_subscription_change(void)
{
	CommandCounterIncrement();
	if (!is_subscribed())
		return;
	/* Wait for any concurrent adopt(), which cannot have seen our uncommitted subscription. */
	LockRelationOid(installation_table_oid(TABLE_ORIGIN), ShareRowExclusiveLock);
	if (installation_is_subscriber())
		return;
	write_identity(InvalidOid);
	ereport(WARNING,
			(errmsg("jobq is read-only in this database because it is a logical "
					"replication subscriber"),
			 errhint("To run the jobs here, drop the subscription and call jobq.adopt().")));
}

/*
 * Before ALTER or DROP SUBSCRIPTION, rewrite the subscriber marker if a TRUNCATE removed it.
 * Without the marker, the subscription itself is the only evidence that this database is a
 * subscriber.
 */
void
adopt_restore_subscriber_marker(void)
{
	if (!XactReadOnly && is_subscribed() && !installation_table_has_rows(TABLE_IDENTITY, 0))
		write_identity(InvalidOid);
}

/*
 * Check that each of the original's queues was restored exactly once, into a database that had no
 * queues of its own. If not, queue or job IDs may have collided, so raise 55000.
 */
static void
check_restored_queues(void)
{
	static SpiStatement mismatch_query = {
		.sql = "SELECT FROM (SELECT queue_id, created FROM jobq_internal.announced_queue"
			   " EXCEPT ALL SELECT id, created FROM jobq_internal.queue) missing"
			   " UNION ALL SELECT"
			   " FROM jobq_internal.announced_queue HAVING count(DISTINCT origin) > 1",
		.expected = SPI_OK_SELECT};

	if (spi_run_standalone(&mismatch_query, NULL, NULL) > 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("queues in this database do not match the restored dump"),
				 errdetail("Either some queues were not restored, or the database already had "
						   "queues. Jobs might be missing or in the wrong queue."),
				 errhint("Restore the dump into a new database, before migrations or the "
						 "application create queues there.")));
}

/*
 * Raise 55000 if some jobs would never run, because the copy lacks the rows of a table that holds
 * their tickets. Group tickets only appear at commit, so this must precede revoke_all_leases(), and
 * an earlier call in the transaction can make a job look stranded.
 */
static void
check_no_stranded_jobs(void)
{
	static SpiStatement query = {.sql =
									 "SELECT count(*), min(job_id) FROM jobq_internal.stranded_job",
								 .expected = SPI_OK_SELECT};
	SpiScope scope;

	spi_begin(&scope);
	/* We read every row, and a fresh copy has no statistics to tell the planner how many. */
	spi_set_option("enable_nestloop", "off");
	spi_run(&query, NULL, NULL);
	if (spi_int64(0, 1) > 0 && xact_uses_jobq)
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("cannot check this copy in a transaction that has changed its jobs"),
						errhint("Call jobq.adopt() first, or in a transaction of its own.")));
	if (spi_int64(0, 1) > 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot adopt an incomplete copy of jobq's tables"),
				 errdetail("Rows are missing for %lld of the unfinished jobs, such as job %lld, so "
						   "they would never run.",
						   (long long) spi_int64(0, 1), (long long) spi_int64(0, 2)),
				 errhint("Copy the database again, with every table in schema jobq_internal. If "
						 "you cannot, a superuser can set these jobs aside with CREATE TABLE "
						 "stranded_jobs AS SELECT * FROM jobq_internal.delete_stranded_jobs().")));
	spi_end(&scope);
}

/*
 * Warn about each handler function that must be confirmed before it can run. The caller must have
 * called spi_begin().
 */
static void
report_unconfirmed_handlers(void)
{
	static SpiStatement query = {
		.sql = "SELECT CASE function WHEN '' THEN format('the commands in queue \"%s\"', queue)"
			   " ELSE 'handler function ' || function END, message"
			   " FROM jobq_internal.unconfirmed_handler ORDER BY message",
		.expected = SPI_OK_SELECT};
	uint64 n = spi_run(&query, NULL, NULL);
	bool isnull;

	for (uint64 i = 0; i < n; i++)
		ereport(WARNING, (errmsg("%s cannot run", TextDatumGetCString(spi_value(i, 1, &isnull))),
						  errhint("%s", TextDatumGetCString(spi_value(i, 2, &isnull)))));
}

/*
 * Detect a restore after COPY has loaded rows into a table.
 *
 * If a dump is being restored into a database that has already had queues, mark the database as a
 * copy right away by adding a second row to jobq_internal.origin. The restore would add one
 * eventually, but until then, roles with privileges on the existing queues could read and claim the
 * restored jobs.
 */
void
adopt_detect_restore(Oid relid)
{
	static SpiStatement insert_origin = {
		.sql = "INSERT INTO jobq_internal.origin SELECT id"
			   " FROM jobq_internal.identity"
			   " WHERE ARRAY[id] = ARRAY(SELECT id FROM jobq_internal.origin)",
		.expected = SPI_OK_INSERT};

	if (extension_has_member(RelationRelationId, relid) && installation_is_complete() &&
		spi_run_standalone(&insert_origin, NULL, NULL) > 0)
		ereport(WARNING, (errmsg("jobs will not run in this database while jobq is being restored"),
						  errhint("Call jobq.adopt() when the restore is complete.")));
}

/*
 * Trigger on announced_queue that detects a restore. Rows inserted by create_queue() are ignored:
 * it runs under spi_begin(), which switches the user ID.
 */
PG_FUNCTION_INFO_V1(jobq_queue_announced);
Datum
jobq_queue_announced(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo) && jobq_shared && !InLocalUserIdChange())
		adopt_detect_restore(RelationGetRelid(((TriggerData *) fcinfo->context)->tg_relation));
	PG_RETURN_POINTER(NULL);
}

/*
 * adopt(): allow a copied database to run its jobs once this transaction commits, and ask the
 * scheduler to recount them. If the database is not a copy or has already been adopted, only the
 * recount happens.
 *
 * Errors: 42501 if the current user is neither a superuser nor the database owner; 55000 if the
 * queues don't match the original's, if the copy is incomplete, or if a subscription is still
 * replicating into it.
 */
PG_FUNCTION_INFO_V1(jobq_adopt);
Datum
jobq_adopt(PG_FUNCTION_ARGS)
{
	SpiScope scope;

	(void) check_call_allowed("adopt", CALL_ADOPTS);
	if (!privileges_is_admin())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to adopt this database's jobs"),
						errhint("Only a superuser or the database owner can call jobq.adopt().")));

	LockRelationOid(installation_table_oid(TABLE_ORIGIN), ShareRowExclusiveLock);
	if (installation_has_subscription())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot adopt jobs while a subscription is replicating into jobq's "
							   "tables"),
						errhint("Wait for the subscription to catch up, then drop it.")));
	check_restored_queues();
	if (!installation_is_adopted())
		check_no_stranded_jobs();
	if (!installation_table_has_rows(TABLE_QUEUE, 0))
		ereport(WARNING,
				(errmsg("this database has no queues"),
				 errhint("If you restored a dump that contains queues, check the restore's "
						 "output for errors.")));
	/*
	 * Replication bypasses our shared memory state, so discard it and rebuild as after a restart.
	 */
	if (installation_is_subscriber())
		shmem_db_free(MyDatabaseId);
	xact_call_begin(installation_db_slot());
	if (!installation_is_adopted())
	{
		advance_ids_and_tokens();
		steps_invalidate_usage();
		revoke_all_leases();
		clear_expired_lease_tokens();
		/* After pg_restore --no-owner, all functions belong to the user who ran the restore. */
		mark_handlers_unconfirmed("changes_role");
		write_identity(MyDatabaseId);
		write_origin();
		spi_begin(&scope);

		/* Grant schema USAGE again, in case the dump was restored with --no-privileges. */
		schema_usage_grant(NULL);
		report_unconfirmed_handlers();
		spi_end(&scope);
		scheduler_request_task(TASK_SYNC_ROLE_DEPENDENCIES, DT_NOBEGIN);
		xact_register_database(installation_extension_oid(false));
	}
	scheduler_request_task(TASK_RECOUNT_JOBS, DT_NOBEGIN);
	xact_call_end(false);
	PG_RETURN_VOID();
}
