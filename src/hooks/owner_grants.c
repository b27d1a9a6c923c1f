/*-------------------------------------------------------------------------
 *
 * owner_grants.c
 *		Handle GRANT and REVOKE on jobq's objects when issued by the database owner.
 *
 * The extension script gives pg_database_owner the grant option, so PostgreSQL would normally
 * record that role as the grantor. Only a superuser could then restore a dump, because pg_dump
 * switches to the grantor with SET SESSION AUTHORIZATION. In addition, revoke_queue() could not
 * revoke the database owner's grants, nor could the owner revoke jobq's. To avoid both problems, we
 * execute these statements as the owner of jobq's objects.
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

/* Return the privilege that the database owner can grant on this object type, or NULL if none. */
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

/*
 * Remove everything but grantable_privilege() from a GRANT's privilege list. Returns true if an
 * explicitly listed privilege was removed.
 */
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
 * Return true if the object is a jobq schema or belongs to one. As a side effect, schema-qualify
 * its name, so that it still resolves to the same object after we switch user and search_path.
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
 * Return true if the database owner has the grant option on everything in jobq's schemas. That may
 * not be so if a superuser has revoked it or added an object. The caller must have called
 * spi_begin().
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
 * If the statement is a GRANT or REVOKE issued by the database owner, execute the part that applies
 * to jobq's objects. As with grant_queue(), no event triggers fire.
 *
 * Returns the statement that PostgreSQL still has to execute, or NULL if nothing is left. A REVOKE
 * is always returned in full, because the grantor could be either the object's owner or the
 * database owner.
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
