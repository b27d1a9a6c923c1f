/*-------------------------------------------------------------------------
 *
 * owner_grants.c
 *		GRANT and REVOKE on the objects of jobq, by the owner of the database.
 *
 * The script of the extension gives pg_database_owner the grant option, so the server would record
 * that role as the grantor. But then only a superuser could restore a dump, because pg_dump
 * switches to the grantor with SET SESSION AUTHORIZATION. Nor could revoke_queue() and the owner
 * undo each other's grants. So jobq executes these statements as the owner of its objects.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_func.h"
#include "utils/lsyscache.h"

#include "admin/schema_usage.h"
#include "base/compat.h"
#include "base/names.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "hooks/owner_grants.h"

/* Returns the privilege that the owner may pass on for a kind of object, or NULL. */
static char *
grantable_privilege(ObjectType type)
{
	switch (type)
	{
		case OBJECT_FUNCTION:
		case OBJECT_PROCEDURE:
		case OBJECT_ROUTINE:
			return "execute";
		case OBJECT_SCHEMA:
			return "usage";
		case OBJECT_SEQUENCE:
		case OBJECT_TABLE:
			return "select";
		default:
			return NULL;
	}
}

/* Removes all other privileges from a GRANT. Returns true if it has named one of them. */
static bool
strip_ungrantable_privileges(GrantStmt *grant)
{
	char *grantable = grantable_privilege(grant->objtype);
	bool removed = false;
	ListCell *lc;

	/* An empty list means ALL, and so does a privilege without a name. */
	if (grant->privileges == NIL)
		grant->privileges = list_make1(makeNode(AccessPriv));
	foreach (lc, grant->privileges)
	{
		AccessPriv *privilege = lfirst_node(AccessPriv, lc);

		if (privilege->priv_name == NULL)
			privilege->priv_name = grantable;
		if (strcmp(privilege->priv_name, grantable) != 0)
		{
			grant->privileges = foreach_delete_current (grant->privileges, lc);
			removed = true;
		}
	}
	return removed;
}

/*
 * Returns true if an object of the statement is a schema of jobq, or in one. Then also writes the
 * schema into its name, so that it means the same for another user and search path.
 */
static bool
qualify_if_jobq_object(const GrantStmt *grant, Node *object)
{
	char *schema;

	if (IsA(object, String))
		schema = strVal(object);
	else if (IsA(object, RangeVar))
	{
		Oid oid = RangeVarGetRelid((RangeVar *) object, NoLock, true);

		schema = get_namespace_name(get_rel_namespace(oid));
		((RangeVar *) object)->schemaname = schema;
	}
	else
	{
		ObjectWithArgs *function = castNode(ObjectWithArgs, object);
		Oid oid = LookupFuncWithArgs(grant->objtype, function, true);

		schema = get_namespace_name(get_func_namespace(oid));
		function->objname = list_make2(makeString(schema), llast(function->objname));
	}
	return schema &&
		   (strcmp(schema, JOBQ_SCHEMA) == 0 || strcmp(schema, JOBQ_INTERNAL_SCHEMA) == 0);
}

/*
 * Returns true if the owner of the database has the grant option on all that is in the schemas. A
 * superuser may have revoked it, or added an object. The caller has called spi_begin().
 */
static bool
owner_has_all_grant_options(void)
{
	static SpiStatement statement = {
		.sql = "SELECT FROM unnest('{jobq,jobq_internal}'::regnamespace[]) n WHERE NOT"
			   " has_schema_privilege('pg_database_owner', n::oid, 'USAGE WITH GRANT OPTION')"
			   " OR EXISTS (SELECT FROM pg_proc WHERE CASE WHEN pronamespace = n"
			   " THEN NOT has_function_privilege('pg_database_owner', oid,"
			   " 'EXECUTE WITH GRANT OPTION') END)"
			   " OR EXISTS (SELECT FROM pg_class WHERE CASE WHEN relnamespace = n"
			   " AND relkind NOT IN ('i', 'c') THEN NOT has_table_privilege('pg_database_owner',"
			   " oid, 'SELECT WITH GRANT OPTION') END)",
		.expected = SPI_OK_SELECT};

	return spi_run(&statement, NULL, NULL) == 0;
}

/*
 * If a utility statement is such a GRANT or REVOKE, executes it for the objects of jobq. As with
 * grant_queue(), no event trigger fires. Returns what the server has yet to execute, or NULL. This
 * is all of a REVOKE, because the privilege may have either grantor.
 */
PlannedStmt *
owner_grants_execute(PlannedStmt *pstmt)
{
	GrantStmt *original = (GrantStmt *) pstmt->utilityStmt;
	GrantStmt *grant;
	List *other_objects = NIL;
	SpiScope scope;
	ListCell *lc;
	bool partial_grant;
	bool allowed;

	if (!IsA(original, GrantStmt) || original->grantor ||
		grantable_privilege(original->objtype) == NULL || XactReadOnly || IsInParallelMode() ||
		superuser() || !has_privs_of_role(GetUserId(), ROLE_PG_DATABASE_OWNER) ||
		!OidIsValid(get_extension_oid("jobq", true)))
		return pstmt;
	grant = copyObjectImpl(original);
	grant->objects = NIL;
	foreach (lc, original->objects)
	{
		Node *object = copyObjectImpl(lfirst(lc));

		if (qualify_if_jobq_object(grant, object))
			grant->objects = lappend(grant->objects, object);
		else
			other_objects = lappend(other_objects, lfirst(lc));
	}
	partial_grant = grant->is_grant && strip_ungrantable_privileges(grant);
	if (grant->objects == NIL || (partial_grant && grant->privileges == NIL))
		return pstmt;
	foreach (lc, grant->grantees)
	{
		RoleSpec *role = lfirst_node(RoleSpec, lc);

		if (role->roletype == ROLESPEC_CURRENT_ROLE || role->roletype == ROLESPEC_CURRENT_USER)
		{
			role->roletype = ROLESPEC_CSTRING;
			role->rolename = GetUserNameFromId(GetUserId(), false);
		}
	}
	(void) check_call_allowed("GRANT", CALL_READS);
	grants_lock();
	spi_begin(&scope);
	allowed = !grant->is_grant || owner_has_all_grant_options();
	if (allowed)
		ExecuteGrantStmt(grant);
	spi_end(&scope);
	CommandCounterIncrement();
	if (!allowed || !grant->is_grant)
		return pstmt;
	if (partial_grant)
		ereport(WARNING, (errcode(ERRCODE_WARNING_PRIVILEGE_NOT_GRANTED),
						  errmsg("not all privileges were granted on jobq objects")));
	pstmt = copyObjectImpl(pstmt);
	castNode(GrantStmt, pstmt->utilityStmt)->objects = other_objects;
	return other_objects != NIL ? pstmt : NULL;
}
