/*-------------------------------------------------------------------------
 *
 * role_dependencies.c
 *		Makes DROP ROLE fail for a role that owns a queue, schedule or handler.
 *
 * PostgreSQL refuses to drop a role that appears in an ACL, in any database. So a role that owns
 * rows in one of these tables is granted USAGE on the table's row type. This privilege suits the
 * purpose for two reasons. PUBLIC already has it, so it allows nothing new. And pg_dump omits the
 * ACLs of row types, so a dump can still be restored on a server that lacks the role.
 *
 * A trigger on each table grants and revokes the privilege. Only one transaction at a time can
 * change an ACL, and one role's migration must not wait for another's. If the ACL is locked, the
 * trigger therefore leaves the change to the scheduler. The scheduler also compares the ACLs with
 * the tables after adopt() and at server start, which covers restores and pg_upgrade.
 *
 * This only guards against accidents. A role can still be dropped after DROP OWNED, so all other
 * code must cope with owners that no longer exist.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#include "admin/role_dependencies.h"
#include "base/names.h"
#include "base/role_ref.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

/*
 * Maximum number of sync_role_dependency() calls per transaction. Each grant uses a lock table
 * entry, and each scan for a role's rows has to skip over the tuples that the transaction has
 * already deleted.
 */
#define MAX_SYNCS_PER_XACT 50

/* The objsubid of the lock on a row type's ACL. PostgreSQL's own locks on types use 0. */
#define ACL_LOCK_SUBID 1

/* A table in which each row is owned by a role. */
typedef struct TableWithRowOwners
{
	const char *name;
	const char *owner_column;
	const char *condition; /* selects the rows that block DROP ROLE */
} TableWithRowOwners;

/* A command queue counts only through its schedule or its jobs; see role_ddl_check_drop(). */
static const TableWithRowOwners owned_tables[] = {{"queue", "owner", "commands IS NULL"},
												  {"schedule", "owner", "true"},
												  {"handler", "role", "handler <> ''"}};

static Oid
get_row_type(const TableWithRowOwners *table)
{
	return get_rel_type_id(
		get_relname_relid(table->name, get_namespace_oid(JOBQ_INTERNAL_SCHEMA, true)));
}

/* Return false for InvalidOid and for the built-in roles created by initdb. */
static bool
role_is_droppable(Oid role)
{
	return role >= FirstNormalObjectId;
}

/* Return the droppable roles that appear in the ACL of the table's row type. */
static List *
get_roles_with_dependency(const TableWithRowOwners *table)
{
	HeapTuple tuple = SearchSysCache1(TYPEOID, ObjectIdGetDatum(get_row_type(table)));
	List *roles = NIL;
	Datum value;
	bool isnull;

	if (!HeapTupleIsValid(tuple))
		return NIL;
	value = SysCacheGetAttr(TYPEOID, tuple, Anum_pg_type_typacl, &isnull);
	if (!isnull)
	{
		Acl *acl = DatumGetAclP(value);

		for (int i = 0; i < ACL_NUM(acl); i++)
			if (role_is_droppable(ACL_DAT(acl)[i].ai_grantee))
				roles = lappend_oid(roles, ACL_DAT(acl)[i].ai_grantee);
	}
	ReleaseSysCache(tuple);
	return roles;
}

static bool
role_has_dependency(const TableWithRowOwners *table, Oid role)
{
	return list_member_oid(get_roles_with_dependency(table), role);
}

/*
 * Add or remove a role's dependency, holding the ACL lock until the end of the transaction. Returns
 * false if the lock is unavailable and wait is false. We bypass event triggers, which would
 * otherwise run as a superuser.
 */
static bool
set_role_dependency(const TableWithRowOwners *table, Oid role, bool is_grant, bool wait)
{
	Oid type = get_row_type(table);
	char *sql = psprintf("%s USAGE ON TYPE jobq_internal.%s %s %s", is_grant ? "GRANT" : "REVOKE",
						 table->name, is_grant ? "TO" : "FROM",
						 quote_identifier(GetUserNameFromId(role, false)));
	LOCKTAG tag;
	Oid schema;
	Oid save_userid;
	int save_sec_context;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, TypeRelationId, type, ACL_LOCK_SUBID);
	if (LockAcquire(&tag, ExclusiveLock, false, !wait) == LOCKACQUIRE_NOT_AVAIL)
		return false;
	AcceptInvalidationMessages();
	if (get_row_type(table) != type)
		return true; /* the extension was concurrently dropped */

	/* On error, (sub)transaction abort will restore the user ID. */
	GetUserIdAndSecContext(&save_userid, &save_sec_context);
	SetUserIdAndSecContext(get_object_owner(TypeRelationId, type, &schema),
						   save_sec_context | SECURITY_LOCAL_USERID_CHANGE);
	ExecuteGrantStmt(castNode(GrantStmt, linitial_node(RawStmt, pg_parse_query(sql))->stmt));
	SetUserIdAndSecContext(save_userid, save_sec_context);
	CommandCounterIncrement();
	return true;
}

/* Return true if the role owns any rows in the table. Owners may be stored by OID or by name. */
static bool
role_owns_rows(const TableWithRowOwners *table, Oid role)
{
	Oid types[] = {BYTEAOID, BYTEAOID};
	Datum values[] = {PointerGetDatum(role_ref_make(role)),
					  CStringGetTextDatum(GetUserNameFromId(role, false))};
	SpiScope scope;
	bool found;

	spi_begin(&scope);
	spi_force_index_scans();
	found = spi_run_uncached(
				psprintf("SELECT FROM jobq_internal.%s WHERE %s::bytea IN ($1, $2) AND %s LIMIT 1",
						 table->name, table->owner_column, table->condition),
				SPI_OK_SELECT, 2, types, values, NULL) > 0;
	spi_end(&scope);
	return found;
}

/* Return true if the role owns any queue, schedule or handler. */
bool
role_owns_anything(Oid role)
{
	for (int i = 0; i < (int) lengthof(owned_tables); i++)
		if (role_owns_rows(&owned_tables[i], role))
			return true;
	return false;
}

/* Make sure that a role has a dependency if and only if it owns rows in the table. Never blocks. */
static RoleSyncResult
sync_role_dependency(const TableWithRowOwners *table, Oid role)
{
	static TransactionId counted_xid = InvalidTransactionId;
	static int count = 0;
	bool owns;

	if (counted_xid != GetTopTransactionId())
	{
		counted_xid = GetTopTransactionId();
		count = 0;
	}
	if (count == MAX_SYNCS_PER_XACT)
		return ROLE_SYNC_INCOMPLETE;
	count++;
	owns = role_owns_rows(table, role);
	if (owns != role_has_dependency(table, role) && !set_role_dependency(table, role, owns, false))
		return ROLE_SYNC_LOCKED;
	return ROLE_SYNC_DONE;
}

/* Return the roles whose dependency on this table is missing or no longer needed. */
static List *
roles_out_of_sync(const TableWithRowOwners *table)
{
	List *recorded = get_roles_with_dependency(table);
	List *owners = NIL;
	SpiScope scope;
	bool isnull;
	uint64 n;

	spi_begin(&scope);
	n = spi_run_uncached(psprintf("SELECT DISTINCT %s::bytea FROM jobq_internal.%s WHERE %s",
								  table->owner_column, table->name, table->condition),
						 SPI_OK_SELECT, 0, NULL, NULL, NULL);
	MemoryContextSwitchTo(scope.caller_context);
	for (uint64 i = 0; i < n; i++)
	{
		Oid role = role_ref_oid(PG_DETOAST_DATUM_PACKED(spi_value(i, 1, &isnull)));

		if (role_is_droppable(role))
			owners = lappend_oid(owners, role);
	}
	spi_end(&scope);
	return list_concat(list_difference_oid(owners, recorded),
					   list_difference_oid(recorded, owners));
}

/* Update the dependencies of all roles, up to the per-transaction limit. Never blocks. */
RoleSyncResult
role_dependencies_sync(void)
{
	bool locked = false;

	for (int i = 0; i < (int) lengthof(owned_tables); i++)
	{
		List *roles = roles_out_of_sync(&owned_tables[i]);
		RoleSyncResult result = ROLE_SYNC_DONE;

		for (int r = 0; r < list_length(roles) && result == ROLE_SYNC_DONE; r++)
			result = sync_role_dependency(&owned_tables[i], list_nth_oid(roles, r));
		if (result == ROLE_SYNC_INCOMPLETE)
			return ROLE_SYNC_INCOMPLETE;
		locked |= result == ROLE_SYNC_LOCKED;
	}
	return locked ? ROLE_SYNC_LOCKED : ROLE_SYNC_DONE;
}

/*
 * Remove the roles' dependencies before DROP OWNED executes. We can't leave this to PostgreSQL,
 * which would not take our ACL lock, and would remove them only for a superuser. If the statement
 * then fails, our changes roll back with it. The caller must have checked that the extension
 * exists.
 */
void
role_dependencies_drop(const DropOwnedStmt *statement)
{
	ListCell *lc;

	for (int i = 0; i < (int) lengthof(owned_tables); i++)
	{
		foreach (lc, statement->roles)
		{
			Oid role = get_rolespec_oid(lfirst(lc), false);

			if (has_privs_of_role(GetUserId(), role) && role_has_dependency(&owned_tables[i], role))
				(void) set_role_dependency(&owned_tables[i], role, false, true);
		}
	}
}

/* Sync a role's dependency now if possible, and otherwise defer it to the scheduler. */
static void
sync_or_defer_role_dependency(const TableWithRowOwners *table, Oid role)
{
	xact_call_begin(installation_db_slot());

	/*
	 * Always defer while another extension's script is running, because PostgreSQL would record our
	 * grant as one of the row type's initial privileges.
	 */
	if (creating_extension || sync_role_dependency(table, role) != ROLE_SYNC_DONE)
		scheduler_request_task(TASK_SYNC_ROLE_DEPENDENCIES, DT_NOBEGIN);
	xact_call_end(false);
}

/* Return the row's owner, or InvalidOid if that role does not exist. */
static Oid
get_row_owner(const TableWithRowOwners *table, const TriggerData *trigger, HeapTuple row)
{
	TupleDesc desc = RelationGetDescr(trigger->tg_relation);
	bool isnull;
	Datum value = heap_getattr(row, SPI_fnumber(desc, table->owner_column), desc, &isnull);

	return isnull ? InvalidOid : role_ref_oid(PG_DETOAST_DATUM_PACKED(value));
}

static void
sync_changed_row(const TableWithRowOwners *table, const TriggerData *trigger)
{
	Oid old_owner = InvalidOid;
	Oid new_owner = InvalidOid;

	if (TRIGGER_FIRED_BY_INSERT(trigger->tg_event))
		new_owner = get_row_owner(table, trigger, trigger->tg_trigtuple);
	else
		old_owner = get_row_owner(table, trigger, trigger->tg_trigtuple);
	if (TRIGGER_FIRED_BY_UPDATE(trigger->tg_event))
		new_owner = get_row_owner(table, trigger, trigger->tg_newtuple);

	if (role_is_droppable(new_owner) && !role_has_dependency(table, new_owner))
		sync_or_defer_role_dependency(table, new_owner);
	if (role_is_droppable(old_owner) && old_owner != new_owner &&
		role_has_dependency(table, old_owner))
		sync_or_defer_role_dependency(table, old_owner);
}

/* Row trigger that keeps role dependencies in sync. A no-op on tables not in owned_tables. */
PG_FUNCTION_INFO_V1(jobq_owner_changed);
Datum
jobq_owner_changed(PG_FUNCTION_ARGS)
{
	const TriggerData *trigger = (const TriggerData *) fcinfo->context;

	if (CALLED_AS_TRIGGER(fcinfo) && TRIGGER_FIRED_FOR_ROW(trigger->tg_event) && jobq_shared &&
		OidIsValid(installation_extension_oid(true)))
		for (int i = 0; i < (int) lengthof(owned_tables); i++)
			if (trigger->tg_relation->rd_rel->reltype == get_row_type(&owned_tables[i]))
				sync_changed_row(&owned_tables[i], trigger);
	PG_RETURN_POINTER(NULL);
}
