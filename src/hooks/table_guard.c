/*-------------------------------------------------------------------------
 *
 * table_guard.c
 *		Reject unsupported DDL on jobq's tables.
 *
 * jobq bypasses PostgreSQL's executor when it reads and writes rows, so it would ignore triggers,
 * constraints, rules and policies, and a tool that relied on them would lose jobs. It also looks up
 * tables and indexes by name, and columns by position. Administrators can change storage options
 * and add indexes, but all other changes are reserved for the extension's scripts.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "catalog/index.h"
#include "catalog/pg_trigger.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

#include "base/compat.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "hooks/table_guard.h"

static int utility_depth = 0; /* nesting depth of utility statements */

/*
 * Return true if the relation is one of the extension's tables, views, sequences or built-in
 * indexes. Always returns false while an extension script or pg_upgrade is creating them.
 */
static bool
relation_is_guarded(Oid relid)
{
	if (!OidIsValid(relid))
		return false;
	if (get_rel_relkind(relid) == RELKIND_INDEX)
		return extension_has_member(RelationRelationId, IndexGetRelation(relid, true)) &&
			   installation_is_builtin_index(get_rel_name(relid));
	return extension_has_member(RelationRelationId, relid);
}

/*
 * Raise 0A000 if the relation is guarded. action completes the message "cannot ...". If the user
 * doesn't own the relation, do nothing and let PostgreSQL raise its usual permission error.
 */
static void
reject_if_guarded(const RangeVar *relation, const char *action)
{
	Oid relid = relation ? RangeVarGetRelid(relation, NoLock, true) : InvalidOid;

	if (relation_is_guarded(relid) && table_ownercheck_compat(relid, GetUserId()))
		ereport(
			ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot %s %s", action, qualified_relation_name(relid)),
			 errdetail("The jobq extension accesses its tables directly and depends on "
					   "their structure."),
			 errhint("You can add ordinary indexes, and change storage parameters and tablespaces."
					 " Control access to jobs with jobq.grant_queue().")));
}

/* Return true if an ALTER TABLE subcommand is safe for our tables, such as a storage change. */
static bool
is_allowed_alter_command(const AlterTableCmd *command)
{
	switch (command->subtype)
	{
		case AT_ChangeOwner: /* owner_guard.c checks the new owner */
		case AT_ClusterOn:
		case AT_DropCluster:
		case AT_ResetOptions:
		case AT_ResetRelOptions:
		case AT_SetCompression:
		case AT_SetOptions:
		case AT_SetRelOptions:
		case AT_SetStatistics:
		case AT_SetStorage:
		case AT_SetTableSpace:
		/* pg_restore --disable-triggers uses these, and so do tools that empty test databases. */
		case AT_DisableTrigAll:
		case AT_DisableTrigUser:
		case AT_EnableTrigAll:
		case AT_EnableTrigUser:
		case AT_DisableTrig:
		case AT_EnableAlwaysTrig:
		case AT_EnableReplicaTrig:
		case AT_EnableTrig:
			return true;
		case AT_ReplicaIdentity:
			return castNode(ReplicaIdentityStmt, command->def)->identity_type ==
				   REPLICA_IDENTITY_FULL;
		default:
			return false;
	}
}

static void
check_alter_table(const AlterTableStmt *statement)
{
	ListCell *cell;

	foreach (cell, statement->cmds)
	{
		AlterTableCmd *command = lfirst_node(AlterTableCmd, cell);

		if (!is_allowed_alter_command(command))
			reject_if_guarded(statement->relation, "change the structure of");
		if (command->subtype == AT_AddInherit)
			reject_if_guarded((RangeVar *) command->def, "inherit from");
		if (command->subtype == AT_AttachPartition)
			reject_if_guarded(castNode(PartitionCmd, command->def)->name,
							  "create a partition from");
	}
}

static void
check_rename(const RenameStmt *statement)
{
	if (statement->renameType != OBJECT_SCHEMA)
		reject_if_guarded(statement->relation, "rename any part of");
	else if (superuser() &&
			 extension_has_member(NamespaceRelationId, get_namespace_oid(statement->subname, true)))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot rename schema \"%s\"", statement->subname),
						errdetail("The jobq extension looks up its objects by name."),
						errhint("To call jobq functions without schema qualification, add the "
								"schema to search_path.")));
}

/*
 * Raise 0A000 if the relation is guarded. Call this for a rewrite that isn't MVCC-safe: the copied
 * tuples are invisible to older snapshots, so a concurrent jobq call would see an empty table.
 */
static void
reject_concurrent_rewrite(Oid relid)
{
	if (relation_is_guarded(relid))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot rewrite %s while it is in use", qualified_relation_name(relid)),
				 errdetail("Concurrent jobq calls would not see the rewritten rows."),
				 errhint("Run VACUUM followed by REINDEX CONCURRENTLY, or use VACUUM FULL.")));
}

static void
check_statement(Node *statement)
{
	RangeVar *repacked = concurrent_repack_target_compat(statement);
	ListCell *cell;

	/* This applies to every role, because REPACK only requires MAINTAIN. */
	if (repacked)
		reject_concurrent_rewrite(RangeVarGetRelid(repacked, NoLock, true));

	switch (nodeTag(statement))
	{
		case T_AlterTableStmt:
			check_alter_table((AlterTableStmt *) statement);
			break;
		case T_CreateStmt:
		case T_CreateForeignTableStmt:
			foreach (cell, ((CreateStmt *) statement)->inhRelations)
				reject_if_guarded(lfirst(cell), "inherit from");
			break;
		case T_CreatePolicyStmt:
			reject_if_guarded(((CreatePolicyStmt *) statement)->table, "create a policy on");
			break;
		case T_IndexStmt:
			/* jobq would mistake a conflict in the new index for a duplicate unique key. */
			if (((IndexStmt *) statement)->unique)
				reject_if_guarded(((IndexStmt *) statement)->relation, "create a unique index on");
			break;
		case T_RuleStmt:
			reject_if_guarded(((RuleStmt *) statement)->relation, "create a rule on");
			break;
		case T_RenameStmt:
			check_rename((RenameStmt *) statement);
			break;
		case T_AlterObjectSchemaStmt:
			reject_if_guarded(((AlterObjectSchemaStmt *) statement)->relation,
							  "change the schema of");
			break;
		case T_DropStmt:
			if (((DropStmt *) statement)->removeType == OBJECT_INDEX)
				foreach (cell, ((DropStmt *) statement)->objects)
					reject_if_guarded(makeRangeVarFromNameList(lfirst(cell)), "drop index");
			break;
		default:
			break;
	}
}

static bool
enables_triggers(const AlterTableStmt *statement)
{
	ListCell *cell;

	foreach (cell, statement->cmds)
	{
		AlterTableType type = lfirst_node(AlterTableCmd, cell)->subtype;

		if (type == AT_EnableTrigAll || type == AT_EnableTrigUser || type == AT_EnableTrig)
			return true;
	}
	return false;
}

/*
 * Set a table's triggers back to ENABLE ALWAYS after an ENABLE TRIGGER command has made them
 * ordinary triggers. jobq's triggers must also fire for changes applied by logical replication.
 */
static void
restore_enable_always_triggers(Oid relid)
{
	SpiScope scope;
	char *sql;

	sql =
		psprintf("DO $$DECLARE t record; BEGIN FOR t IN SELECT g.tgrelid::regclass AS rel, g.tgname"
				 " FROM pg_trigger g WHERE g.tgrelid = %u"
				 " AND g.tgenabled = 'O' AND NOT g.tgisinternal LOOP"
				 " EXECUTE format('ALTER TABLE %%s ENABLE ALWAYS TRIGGER %%I', t.rel, t.tgname);"
				 " END LOOP; END$$",
				 relid);
	(void) installation_extension_oid(false);
	spi_begin(&scope);
	(void) spi_run_uncached(sql, SPI_OK_UTILITY, 0, NULL, NULL, NULL);
	spi_end(&scope);
}

/*
 * Check a utility statement before it runs, and raise 0A000 if it is not allowed.
 *
 * Returns the table whose triggers the statement enables, or InvalidOid. The caller passes this to
 * table_guard_end(), since the statement itself may have been freed by then.
 */
Oid
table_guard_begin(Node *statement)
{
	Oid relid = InvalidOid;

	check_statement(statement);
	if (IsA(statement, AlterTableStmt) && enables_triggers((AlterTableStmt *) statement))
		relid = RangeVarGetRelid(((AlterTableStmt *) statement)->relation, NoLock, true);
	utility_depth++;
	return relid;
}

/* Clean up after a statement. relid is table_guard_begin()'s result, or InvalidOid on error. */
void
table_guard_end(Oid relid)
{
	utility_depth--;
	if (relation_is_guarded(relid))
		restore_enable_always_triggers(relid);
}

/*
 * Raise 0A000 if a new trigger is on a guarded table. This also catches foreign keys, and tools
 * that create triggers without going through SQL. Such a trigger would fire only where jobq writes
 * through SPI, and would then run as the table owner. We do allow the internal trigger that
 * pglogical uses to replicate TRUNCATE.
 */
static void
check_trigger(Oid trigger)
{
	Relation catalog = table_open(TriggerRelationId, AccessShareLock);
	FormData_pg_trigger row = {0};
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_trigger_oid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(trigger));
	scan = systable_beginscan(catalog, TriggerOidIndexId, true, SnapshotSelf, 1, &key);
	if (HeapTupleIsValid(tuple = systable_getnext(scan)))
		memcpy(&row, GETSTRUCT(tuple), offsetof(FormData_pg_trigger, tgattr));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);

	if (!relation_is_guarded(row.tgrelid) ||
		(row.tgisinternal && (row.tgtype & TRIGGER_TYPE_EVENT_MASK) == TRIGGER_TYPE_TRUNCATE))
		return;
	if (OidIsValid(row.tgconstrrelid))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot create a foreign key referencing %s",
						qualified_relation_name(row.tgrelid)),
				 errdetail("The jobq extension deletes rows without checking foreign keys."),
				 errhint("Store the ID or name in a column without a foreign key constraint.")));
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot create a trigger on %s", qualified_relation_name(row.tgrelid)),
					errdetail("The jobq extension writes to its tables without firing triggers."),
					errhint("To track changes, use jobq.events() or logical replication. If you "
							"are running pg_repack, pass --exclude-extension=jobq.")));
}

/* Check a newly created or altered object, and raise 0A000 if the change is not allowed. */
void
table_guard_check_object(ObjectAccessType access, Oid catalog, Oid object)
{
	if (access == OAT_POST_CREATE && catalog == TriggerRelationId)
		check_trigger(object);
	/* Tools such as pg_squeeze swap a table's files outside any utility statement. */
	else if (access == OAT_POST_ALTER && catalog == RelationRelationId && utility_depth == 0)
		reject_concurrent_rewrite(object);
}
