/*-------------------------------------------------------------------------
 *
 * installation.c
 *		Per-session cache of relation OIDs, the extension version and the database's identity.
 *
 * Everything is cached until a relcache invalidation arrives. Invalidating any jobq table makes the
 * OIDs stale. Invalidating jobq_internal.queue or jobq_internal.origin, as their triggers do, also
 * makes the identity stale. Stale data is reloaded on next use.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_subscription_rel.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/sinval.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/relcache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/uuid.h"

#include "base/compat.h"
#include "base/guc.h"
#include "base/names.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/owner_check.h"
#include "cache/version.h"
#include "shmem/settings_commits.h"
#include "shmem/test_clock.h"

typedef struct TableAndIndexNames
{
	const char *name;
	const char *indexes[MAX_INDEXES]; /* order must match the index numbers in columns.h */
} TableAndIndexNames;

static const TableAndIndexNames table_names[TABLE_HISTORY] = {
	[TABLE_QUEUE] = {"queue", {"queue_pkey", "queue_name_key"}},
	[TABLE_JOB] = {"job",
				   {"job_pkey", "job_unique_key", "job_expires", "job_outgoing", "job_unrunnable"}},
	[TABLE_READY] = {"ready", {"ready_scan", "ready_job"}},
	[TABLE_DELAYED] = {"delayed", {"delayed_due", "delayed_job"}},
	[TABLE_LEASE] = {"lease", {"lease_pkey", "lease_until", "lease_holder"}},
	[TABLE_FAILURE] = {"failure", {"failure_job", "failure_queue"}},
	[TABLE_STEP] = {"step", {"step_pkey", "step_queue"}},
	[TABLE_DEAD_LETTER] = {"dead_letter",
						   {"dead_letter_pkey", "dead_letter_queue_id", "dead_letter_died",
							"dead_letter_error", "dead_letter_key", "dead_letter_open",
							"dead_letter_schedule"}},
	[TABLE_IDENTITY] = {"identity", {NULL}},
	[TABLE_ORIGIN] = {"origin", {NULL}},
	[TABLE_JOB_GROUP] = {"job_group", {"job_group_pkey", "job_group_key"}},
	[TABLE_GROUP_BACKLOG] = {"group_backlog", {"group_backlog_order", "group_backlog_job"}},
	[TABLE_BLOCKED_GROUP] = {"blocked_group", {"blocked_group_pkey", "blocked_group_since"}},
	[TABLE_GROUP_USE] = {"group_use", {"group_use_version"}},
	[TABLE_GROUP_SETTING] = {"group_setting", {"group_setting_pkey"}},
	[TABLE_GROUP_RATE] = {"group_rate", {"group_rate_key"}},
	[TABLE_COOL_DOWN] = {"cool_down", {"cool_down_key"}},
	[TABLE_UNIQUE_WINDOW] = {"unique_window", {"unique_window_pkey", "unique_window_until"}},
	[TABLE_QUEUE_ACL] = {"queue_acl", {"queue_acl_pkey"}},
	[TABLE_DEPENDENCY] = {"dependency",
						  {"dependency_pkey", "dependency_on", "dependency_queue",
						   "dependency_failed"}},
	[TABLE_UNRESOLVED] = {"unresolved", {"unresolved_seq"}},
	[TABLE_MEMBER] = {"member", {"member_pkey", "member_job", "member_check_at", "member_queue"}},
	[TABLE_OUTCOME] = {"outcome", {"outcome_job", "outcome_check_at", "outcome_bad_run"}},
	[TABLE_ONCE_RECORD] = {"once_record", {"once_record_pkey", "once_record_expires"}},
	[TABLE_LOST_JOB] = {"lost_job", {NULL}},
	[TABLE_JOB_COMMAND] = {"job_command",
						   {"job_command_pkey", "job_command_check_at", "job_command_queue"}},
	[TABLE_HANDLER] = {"handler", {"handler_pkey"}},
	[TABLE_HANDLERS_STOPPED] = {"handlers_stopped", {NULL}},
	[TABLE_SCHEDULE] = {"schedule", {"schedule_pkey"}},
	[TABLE_HISTORY_EXPIRY] = {"history_expiry", {NULL}},
	[TABLE_OUTBOX] = {"outbox", {"outbox_pkey", "outbox_error"}},
};

static const char *const sequence_names[NUM_SEQUENCES] = {
	[SEQ_JOB_BLOCK] = "job_block_seq",   [SEQ_TOKEN_BLOCK] = "token_block_seq",
	[SEQ_TOKEN_BASE] = "token_base",     [SEQ_TOKEN_GENERATION] = "token_generation",
	[SEQ_TOKEN_SYSTEM] = "token_system",
};

static bool installation_stale = true;
static bool adopted = false;
static bool is_clone = false;             /* the identity row has another database's OID */
static bool is_subscriber = false;        /* this is a logical replication subscriber */
static bool has_multiple_origins = false; /* jobq_internal.origin has several rows */
static uint32 adopted_generation = 0;     /* installation_generation when "adopted" was set */
static Oid extension_oid = InvalidOid;
static Oid owner_verified_ext_oid = InvalidOid; /* extension that passed owner_check() */
static uint32 role_inval_count = 0;
static bool settings_changed = false; /* has this transaction changed queue settings? */
static char sql_version[NAMEDATALEN];
static Oid table_oids[NUM_TABLES];
static Oid index_oids[NUM_TABLES][MAX_INDEXES];
static Oid sequence_oids[NUM_SEQUENCES];
static DbSlot *db_slot = NULL;

uint32 installation_generation = 1;

/*
 * Relcache invalidation callback. It must do nothing but update flags and counters.
 *
 * Until the table OIDs have been looked up, we can't tell whether an invalidation is for one of our
 * tables, so we treat every invalidation as a settings change.
 */
static void
relcache_callback(Datum arg, Oid relid)
{
	if (!OidIsValid(table_oids[TABLE_QUEUE]) || !OidIsValid(table_oids[TABLE_ORIGIN]))
	{
		installation_stale = true;
		installation_generation++;
		return;
	}
	for (int i = 0; i < NUM_TABLES; i++)
	{
		if (OidIsValid(relid) && table_oids[i] != relid)
			continue;
		installation_stale = true;
		if (i == TABLE_QUEUE || i == TABLE_ORIGIN)
			installation_generation++;
	}
}

/* Syscache callback for role changes. The owner of a jobq object may have lost SUPERUSER. */
static void
role_syscache_callback(Datum arg, int cacheid, uint32 hashvalue)
{
	owner_verified_ext_oid = InvalidOid;
	role_inval_count++;
}

/* Register the invalidation callbacks. Called from _PG_init(), so it can't access the catalogs. */
void
installation_init(void)
{
	CacheRegisterRelcacheCallback(relcache_callback, (Datum) 0);
	CacheRegisterSyscacheCallback(AUTHOID, role_syscache_callback, (Datum) 0);
}

/* Run owner_check(), and cache a successful result until the next role change. */
static void
check_owners(void)
{
	uint32 generation = role_inval_count; /* to detect concurrent role changes */

	owner_check(extension_oid);
	if (generation == role_inval_count)
		owner_verified_ext_oid = extension_oid;
}

/*
 * Look up the extension and set extension_oid. If it is not installed, returns false if missing_ok
 * is true, and raises 55000 otherwise. See version_check() for other errors.
 */
static bool
find_extension(bool missing_ok)
{
	Relation rel;
	SysScanDesc scan;
	ScanKeyData key;
	HeapTuple tuple;
	bool isnull;
	Oid oid = InvalidOid;

	extension_oid = InvalidOid;
	rel = table_open(ExtensionRelationId, AccessShareLock);
	ScanKeyInit(&key, Anum_pg_extension_extname, BTEqualStrategyNumber, F_NAMEEQ,
				CStringGetDatum("jobq"));
	scan = systable_beginscan(rel, ExtensionNameIndexId, true, NULL, 1, &key);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple))
	{
		Form_pg_extension form = (Form_pg_extension) GETSTRUCT(tuple);
		Datum datum =
			heap_getattr(tuple, Anum_pg_extension_extversion, RelationGetDescr(rel), &isnull);

		oid = form->oid;
		text_to_cstring_buffer(DatumGetTextPP(datum), sql_version, sizeof(sql_version));
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);

	if (!OidIsValid(oid))
	{
		if (missing_ok)
			return false;
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("extension \"jobq\" does not exist in this database"),
						errhint("Run CREATE EXTENSION jobq.")));
	}
	/* While an update script is running, pg_extension already shows the new version. */
	version_check(sql_version, creating_extension && CurrentExtensionObject == oid);
	extension_oid = oid;
	return true;
}

/*
 * If the cache has been invalidated, discard all cached OIDs and look up the extension again.
 * Returns false if the extension is not installed and missing_ok is true. See find_extension() and
 * owner_check() for possible errors.
 */
static bool
resolve_installation(bool missing_ok)
{
	if (!installation_stale && OidIsValid(extension_oid) && owner_verified_ext_oid == extension_oid)
		return true;
	installation_stale = false; /* clear first, so we don't miss a concurrent invalidation */
	memset(table_oids, 0, sizeof(table_oids));
	memset(index_oids, 0, sizeof(index_oids));
	memset(sequence_oids, 0, sizeof(sequence_oids));
	if (!find_extension(missing_ok))
	{
		installation_stale = true;
		return false;
	}
	if (owner_verified_ext_oid != extension_oid)
		check_owners();
	/* Look up these OIDs now, so that relcache_callback() can recognize the tables. */
	(void) installation_table_oid(TABLE_QUEUE);
	(void) installation_table_oid(TABLE_ORIGIN);
	return true;
}

/* Return the OID of a jobq table, index or sequence. Raises 55000 if it does not exist. */
static Oid
find_relation(const char *schema, const char *name)
{
	Oid oid = get_relname_relid(name, get_namespace_oid(schema, true));

	if (!OidIsValid(oid))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("relation \"%s.%s\" does not exist", schema, name),
						errhint("The jobq installation is damaged. Restore the relation from a "
								"backup, or drop and recreate the extension, which permanently "
								"deletes all queues and jobs.")));
	return oid;
}

/*
 * Return a table's schema name. The outbox lives in the jobq schema, because logical replication
 * requires it to have the same qualified name as on the publisher.
 */
static const char *
table_schema(JobqTable table)
{
	return table == TABLE_OUTBOX ? JOBQ_SCHEMA : JOBQ_INTERNAL_SCHEMA;
}

/* Write a table's name into a buffer of NAMEDATALEN bytes, and return the buffer. */
static char *
table_name(JobqTable table, char *name)
{
	if (table < TABLE_HISTORY)
		strlcpy(name, table_names[table].name, NAMEDATALEN);
	else if (table == TABLE_HISTORY_FAR)
		strlcpy(name, "history_far", NAMEDATALEN);
	else
		snprintf(name, NAMEDATALEN, "history_%d", (int) (table - TABLE_HISTORY));
	return name;
}

/* Like table_name(), but for the table's nth index. Returns NULL if there is no such index. */
static char *
index_name(JobqTable table, int n, char *name)
{
	static const char *const suffixes[] = {"_id", "_queue", "_failed", "_expiry"};

	if (table < TABLE_HISTORY && table_names[table].indexes[n] != NULL)
		strlcpy(name, table_names[table].indexes[n], NAMEDATALEN);
	else if (table >= TABLE_HISTORY && n < (table == TABLE_HISTORY_FAR ? 4 : 3))
		strlcat(table_name(table, name), suffixes[n], NAMEDATALEN);
	else
		return NULL;
	return name;
}

/* Return true if this is one of the indexes that we look up by name. Needs no catalog access. */
bool
installation_is_builtin_index(const char *index)
{
	char name[NAMEDATALEN];

	for (JobqTable table = 0; table < NUM_TABLES; table++)
		for (int n = 0; n < MAX_INDEXES && index_name(table, n, name); n++)
			if (strcmp(name, index) == 0)
				return true;
	return false;
}

/*
 * Return the OID of a jobq table. The caller must already have looked up the extension, for example
 * through check_call_allowed().
 */
Oid
installation_table_oid(JobqTable table)
{
	char name[NAMEDATALEN];

	if (!OidIsValid(table_oids[table]))
		table_oids[table] = find_relation(table_schema(table), table_name(table, name));
	return table_oids[table];
}

/* Raise 55000 to report that a jobq relation has been dropped since check_call_allowed(). */
void
installation_dropped_error(void)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("extension \"jobq\" was dropped during this call"),
					errhint("If the extension has been recreated, retry the transaction.")));
}

/*
 * Open a jobq table. Raises 55000 if another session has dropped the extension since
 * check_call_allowed(), for example while we were waiting for the lock.
 *
 * This also refreshes the cached OIDs, so the table's index OIDs are valid for as long as the lock
 * is held. Without the lock, REINDEX CONCURRENTLY can replace an index at any time, even between a
 * jobq call and its commit.
 */
Relation
installation_open_table(JobqTable table, LOCKMODE lockmode)
{
	Oid oid = installation_table_oid(table);
	Relation rel;

	Assert(IsTransactionState());

	/*
	 * Open the relation by hand, because table_open() would raise XX000 for a dropped table, and
	 * try_table_open() would cost a catalog lookup on every call.
	 */
	LockRelationOid(oid, lockmode);
	rel = RelationIdGetRelation(oid);
	if (!RelationIsValid(rel))
		installation_dropped_error();
	pgstat_init_relation(rel);
	(void) resolve_installation(false);
	return rel;
}

/* Return the OID of a jobq table's nth index, counting from 0, or InvalidOid if there is none. */
Oid
installation_index_oid(JobqTable table, int n)
{
	if (n >= MAX_INDEXES)
		return InvalidOid;
	/* Index changes invalidate the table, so relcache_callback() must know the table's OID. */
	(void) installation_table_oid(table);
	if (!OidIsValid(index_oids[table][n]))
	{
		char name[NAMEDATALEN];

		if (index_name(table, n, name) == NULL)
			return InvalidOid;
		index_oids[table][n] = find_relation(table_schema(table), name);
	}
	return index_oids[table][n];
}

/*
 * Lock a jobq sequence in the same mode as nextval() does, and return its OID. Raises 55000 if the
 * extension was dropped concurrently.
 */
Oid
installation_sequence_oid(JobqSequence sequence)
{
	if (!OidIsValid(sequence_oids[sequence]))
		sequence_oids[sequence] = find_relation(JOBQ_INTERNAL_SCHEMA, sequence_names[sequence]);
	LockRelationOid(sequence_oids[sequence], RowExclusiveLock);
	if (!SearchSysCacheExists1(RELOID, ObjectIdGetDatum(sequence_oids[sequence])))
		installation_dropped_error();
	return sequence_oids[sequence];
}

/*
 * Return the extension's OID. If it is not installed, returns InvalidOid if missing_ok is true, and
 * raises 55000 otherwise. Also raises 55000 if this library doesn't support the installed version.
 */
Oid
installation_extension_oid(bool missing_ok)
{
	return resolve_installation(missing_ok) ? extension_oid : InvalidOid;
}

/*
 * Return true if the extension with this OID still exists. An extension that was dropped and
 * recreated doesn't count. Does not check the version.
 */
bool
installation_exists(Oid ext_oid)
{
	/* Fast path: check for one of the extension's tables instead, which needs no lock. */
	if (extension_oid == ext_oid && OidIsValid(table_oids[TABLE_QUEUE]))
		return !installation_stale ||
			   SearchSysCacheExists1(RELOID, ObjectIdGetDatum(table_oids[TABLE_QUEUE]));
	return get_extension_oid("jobq", true) == ext_oid;
}

/*
 * Return the version of the SQL objects, which is behind the library's until ALTER EXTENSION UPDATE
 * has been run. Compare it with version_precedes() before using a table or column that a release
 * has added. The caller must have called check_call_allowed().
 */
const char *
installation_sql_version(void)
{
	return sql_version;
}

/*
 * Called at the start of an update script. Raises 55000 if the script is newer than the library.
 * Otherwise makes every session look up the version again once we commit.
 */
void
installation_begin_update(void)
{
	installation_stale = true;
	(void) resolve_installation(false);
	installation_invalidate_settings();
}

/*
 * Acquire the lock that guards creation of the extension in this database, and hold it until the
 * end of the transaction. CREATE EXTENSION waits for the lock. The scheduler passes wait = false,
 * in which case we return false if another session is creating the extension.
 */
bool
installation_lock_creation(bool wait)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, ExtensionRelationId, InvalidOid, 0);
	if (LockAcquire(&tag, ExclusiveLock, false, !wait) == LOCKACQUIRE_NOT_AVAIL)
		return false;
	AcceptInvalidationMessages();
	return true;
}

/* Return this database's shared memory slot. */
DbSlot *
installation_db_slot(void)
{
	if (db_slot == NULL || db_slot->db_oid != MyDatabaseId || db_slot->ext_oid != extension_oid)
		db_slot = shmem_get_db_slot(MyDatabaseId, extension_oid);
	test_clock_attach(db_slot);
	return db_slot;
}

/*
 * Check that a jobq function can run in the current transaction, and return the database's shared
 * memory slot. Every SQL-callable function calls this first. function_name is used in error
 * messages.
 *
 * Raises 55000 if the library was not preloaded, or if the extension is missing or has an
 * unsupported version. Depending on the requirements, also raises:
 * - 25006 in a read-only transaction or on a standby
 * - 0A000 if the isolation level is higher than READ COMMITTED
 * - 55000 if jobq.enabled or jobq.test is off, if the database is a copy that has not been adopted,
 *   or if the function would write on a logical replication subscriber
 */
DbSlot *
check_call_allowed(const char *function_name, CallRequirements requirements)
{
	if (jobq_shared == NULL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("jobq must be loaded via shared_preload_libraries"),
						errhint("Add jobq to shared_preload_libraries and restart the server.")));
	if (requirements & REQUIRE_WRITABLE)
	{
		char command_name[NAMEDATALEN];

		snprintf(command_name, sizeof(command_name), "%s()", function_name);
		PreventCommandIfReadOnly(command_name);
		PreventCommandIfParallelMode(command_name);
		PreventCommandDuringRecovery(command_name);
	}
	if (requirements & REQUIRE_CAN_CLAIM)
	{
		if (RecoveryInProgress())
			ereport(ERROR, (errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
							errmsg("cannot execute %s() during recovery", function_name),
							errhint("Connect to the primary server.")));
		if (IsolationUsesXactSnapshot())
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("%s() requires the READ COMMITTED isolation level", function_name),
					 errhint("Use BEGIN ISOLATION LEVEL READ COMMITTED.")));
	}

	/* Make sure that we see all queue changes committed before this call. */
	AcceptInvalidationMessages();
	(void) resolve_installation(false);

	if ((requirements & REQUIRE_CAN_CLAIM) && !jobq_enabled)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("jobq is disabled on this server"),
						errhint("Set jobq.enabled to on if this server should run jobs.")));
	if ((requirements & REQUIRE_TEST_MODE) && !jobq_test)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("testing functions are disabled because jobq.test is off"),
						errhint("If this is a test database, run ALTER DATABASE ... SET jobq.test "
								"= on as a superuser, then reconnect. If your tests create their "
								"own databases, set it in the test server's postgresql.conf.")));
	/*
	 * Lease tokens can't be used in a copied database until it is adopted, because the leases
	 * belong to the original database's workers.
	 */
	if ((requirements & REQUIRE_ADOPTED) && !installation_is_adopted())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot run jobs because this database is a copy that has not been "
							   "adopted"),
						errhint("To run jobs here, call jobq.adopt(). If the original database is "
								"still in use, the copied jobs will run in both.")));
	if ((requirements & CALL_ADOPTS) == REQUIRE_WRITABLE && installation_is_subscriber())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot execute %s() on a logical replication subscriber", function_name),
				 errdetail("Local changes could conflict with changes replicated from the "
						   "publisher."),
				 errhint("To use jobq here, drop the subscription and run SELECT jobq.adopt().")));
	return installation_db_slot();
}

/*
 * Read the single row of jobq_internal.identity or jobq_internal.origin, using the latest snapshot.
 * Sets *id, and also *db_oid unless db_oid is NULL. Returns false if the table is empty. If a
 * restore has added a second row, *id is set to all zeros.
 */
static bool
read_identity(JobqTable table, pg_uuid_t *id, Oid *db_oid)
{
	Relation rel = installation_open_table(table, AccessShareLock);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	SysScanDesc scan = systable_beginscan(rel, InvalidOid, false, snapshot, 0, NULL);
	HeapTuple tuple = systable_getnext(scan);
	bool found = HeapTupleIsValid(tuple);
	bool isnull;

	if (found)
	{
		Datum value = heap_getattr(tuple, 1, RelationGetDescr(rel), &isnull);

		if (isnull)
			elog(ERROR, "null ID in table \"%s\"", RelationGetRelationName(rel));
		*id = *DatumGetUUIDP(value);
		if (db_oid)
			*db_oid = DatumGetObjectId(heap_getattr(tuple, 2, RelationGetDescr(rel), &isnull));
		if (HeapTupleIsValid(systable_getnext(scan)))
			memset(id, 0, sizeof(*id));
	}
	systable_endscan(scan);
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
	return found;
}

/*
 * Return true if the table has any rows visible to the latest snapshot. If queue_id is not 0, only
 * that queue's rows count, and they are looked up through the table's first index.
 */
bool
installation_table_has_rows(JobqTable table, int32 queue_id)
{
	Relation rel = installation_open_table(table, AccessShareLock);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	/* Opening an index is expensive in a new session, so skip it if the table is empty. */
	bool indexed = queue_id != 0 && RelationGetNumberOfBlocks(rel) > 0;
	ScanKeyData key;
	SysScanDesc scan;
	bool found;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	scan = systable_beginscan(rel, indexed ? installation_index_oid(table, 0) : InvalidOid, indexed,
							  snapshot, indexed, &key);
	found = HeapTupleIsValid(systable_getnext(scan));
	systable_endscan(scan);
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
	return found;
}

/*
 * Return true if a subscription replicates into any jobq table other than the outbox. This reads
 * only system catalogs, so it works even if the extension is not installed.
 */
bool
installation_has_subscription(void)
{
	Oid schema = get_namespace_oid(JOBQ_INTERNAL_SCHEMA, true);
	Relation rel = table_open(SubscriptionRelRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(rel, InvalidOid, false, NULL, 0, NULL);
	HeapTuple tuple;
	bool found = false;

	while (OidIsValid(schema) && !found && HeapTupleIsValid(tuple = systable_getnext(scan)))
		found = get_rel_namespace(((Form_pg_subscription_rel) GETSTRUCT(tuple))->srrelid) == schema;
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return found;
}

/*
 * Return true if this database is allowed to run its jobs, either because they were created here or
 * because adopt() was called. A copy must not run jobs that the original database is also running.
 * We make an exception for cloned test databases, which test runners create with CREATE DATABASE
 * ... TEMPLATE.
 *
 * jobq_internal.identity identifies this database, while jobq_internal.origin identifies the
 * database where the jobs were created. The origin table is empty until the first queue is created,
 * and while a dump is being restored.
 */
bool
installation_is_adopted(void)
{
	pg_uuid_t identity;
	pg_uuid_t origin;
	Oid db_oid = InvalidOid;
	uint32 generation = installation_generation; /* to detect concurrent invalidations */

	if (adopted_generation == generation)
		return adopted && (!is_clone || jobq_test);
	adopted = read_identity(TABLE_IDENTITY, &identity, &db_oid);
	is_clone = db_oid != MyDatabaseId;
	/*
	 * A subscriber's identity row has an invalid database OID. That row is lost if an administrator
	 * truncates all tables in order to resynchronize, so fall back to checking the catalogs.
	 */
	is_subscriber = adopted ? !OidIsValid(db_oid) : installation_has_subscription();
	has_multiple_origins = false;
	if (is_subscriber)
		adopted = false;
	else if (adopted && read_identity(TABLE_ORIGIN, &origin, NULL))
	{
		has_multiple_origins = memcmp(&(pg_uuid_t) {0}, &origin, sizeof(origin)) == 0;
		adopted = !has_multiple_origins && memcmp(&identity, &origin, sizeof(origin)) == 0;
	}
	else if (adopted)
	{
		/*
		 * There is no origin row, so the database should be empty. If it has any queues or jobs, a
		 * dump has been only partially restored (tables can be restored in any order).
		 */
		adopted = !installation_table_has_rows(TABLE_QUEUE, 0) &&
				  !installation_table_has_rows(TABLE_JOB, 0) &&
				  !installation_table_has_rows(TABLE_READY, 0) &&
				  !installation_table_has_rows(TABLE_DELAYED, 0) &&
				  !installation_table_has_rows(TABLE_LEASE, 0) &&
				  !installation_table_has_rows(TABLE_DEAD_LETTER, 0);
		generation = 0; /* don't cache: the next restored row could change the result */
	}
	adopted_generation = generation;
	return adopted && (!is_clone || jobq_test);
}

/*
 * Return true if this database has subscribed to jobq's tables through logical replication, and
 * adopt() hasn't been called since.
 */
bool
installation_is_subscriber(void)
{
	return !installation_is_adopted() && is_subscriber;
}

/*
 * Return true if a dump was restored into a database where queues had already been created, and
 * adopt() hasn't been called since.
 */
bool
installation_has_multiple_origins(void)
{
	return !installation_is_adopted() && has_multiple_origins;
}

/* Return true if a conflicting lock is held by a role that is allowed to drop the extension. */
static bool
is_locked_by_owner(const LOCKTAG *tag)
{
	VirtualTransactionId *holders = GetLockConflicts(tag, AccessShareLock, NULL);
	bool found = false;

	for (int i = 0; !found && VirtualTransactionIdIsValid(holders[i]); i++)
	{
		PGPROC *process = vxid_get_proc_compat(holders[i]);

		found = process && extension_ownercheck_compat(extension_oid, process->roleId);
	}
	pfree(holders);
	return found;
}

/*
 * Try to lock the extension until the end of the transaction. Background workers call this at the
 * start of every transaction, and must abort unless the result is INSTALLATION_LOCKED.
 *
 * We never wait for the lock. A session that drops or updates the extension therefore never blocks
 * a background worker, and waits for at most one of each worker's transactions.
 *
 * PostgreSQL lets any user lock the extension, either with ALTER FUNCTION ... DEPENDS ON EXTENSION
 * or, briefly, with a DROP EXTENSION that fails its permission check. Such users must not be able
 * to stall the background workers, so in that case we lock jobq_internal.queue instead, which also
 * blocks DROP EXTENSION.
 */
InstallationLockResult
installation_try_lock(Oid ext_oid)
{
	LOCKTAG tag;
	bool locked;

	Assert(IsTransactionState());

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, ExtensionRelationId, ext_oid, 0);
	locked = LockAcquire(&tag, AccessShareLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
	AcceptInvalidationMessages();
	if (installation_extension_oid(true) != ext_oid)
		return INSTALLATION_DROPPED;
	if (!locked &&
		(is_locked_by_owner(&tag) ||
		 !ConditionalLockRelationOid(installation_table_oid(TABLE_QUEUE), AccessShareLock)))
		return INSTALLATION_BLOCKED;
	return installation_is_adopted() ? INSTALLATION_LOCKED : INSTALLATION_NOT_ADOPTED;
}

/* Invalidate cached queue settings, immediately in this session and at commit in all others. */
void
installation_invalidate_settings(void)
{
	installation_generation++;
	settings_changed = true;
	CacheInvalidateRelcacheByRelid(installation_table_oid(TABLE_QUEUE));
}

/* Return true if the current transaction has made uncommitted changes to queue settings. */
bool
installation_has_changed_settings(void)
{
	return settings_changed;
}

/* Pre-commit callback. This is the last step before the commit, and cannot fail. */
void
installation_precommit(void)
{
	if (settings_changed)
		settings_commit_begin(GetTopTransactionIdIfAny());
}

/*
 * End-of-transaction callback, which must run before the transaction wakes other sessions.
 *
 * PostgreSQL sends invalidation messages only after the commit callbacks have run. A worker that we
 * wake could then use stale settings, and claim a job from a queue that this transaction has just
 * paused. To close that race, send the invalidation ourselves. Then wake any sessions that are
 * waiting for new queues.
 */
void
installation_at_xact_end(bool committed)
{
	if (committed && settings_changed && OidIsValid(table_oids[TABLE_QUEUE]))
	{
		SharedInvalidationMessage message;

		memset(&message, 0, sizeof(message));
		message.rc.id = SHAREDINVALRELCACHE_ID;
		message.rc.dbId = MyDatabaseId;
		message.rc.relId = table_oids[TABLE_QUEUE];
		SendSharedInvalidMessages(&message, 1);
		pg_memory_barrier(); /* waiters register themselves before reading the queues */
		if (db_slot)
			queue_waiters_wake_all(&db_slot->new_queue_waiters);
	}
	settings_commit_end();
	settings_changed = false;
}

/* Return true if jobq's tables exist, and neither a jobq script nor pg_upgrade is running. */
bool
installation_is_complete(void)
{
	return OidIsValid(extension_oid_if_installed()) &&
		   OidIsValid(get_namespace_oid(JOBQ_INTERNAL_SCHEMA, true)) &&
		   OidIsValid(installation_extension_oid(true));
}
