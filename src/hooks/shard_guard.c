/*-------------------------------------------------------------------------
 *
 * shard_guard.c
 *		Protect a router's users from a malicious database owner on a shard.
 *
 * PL/Proxy adds casts such as ::text to arguments, and can't schema-qualify them. A database owner
 * controls the database's search_path, and so could define a domain named "text" whose constraint
 * would run with each caller's privileges.
 *
 * The router can't set its own search_path through PgBouncer. However, it can set application_name,
 * and all of its queries contain a schema-qualified name. That lets the shard recognize an unsafe
 * query and reject it during parse analysis, before any argument is converted.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "miscadmin.h"
#include "tcop/pquery.h"
#include "utils/guc.h"
#include "utils/varlena.h"

#include "cache/extension_members.h"
#include "hooks/shard_guard.h"

/* Prefix of a router's application_name. PgBouncer may append the client's host. */
#define ROUTER_APP_NAME "jobq_router"

/*
 * Return true if no schema can precede pg_catalog in the search path. We parse the raw search_path
 * setting, because it may list a schema that doesn't exist yet but could be created at any moment.
 */
static bool
pg_catalog_is_first(void)
{
	List *names;

	if (!SplitIdentifierString(pstrdup(namespace_search_path), ',', &names))
		return false;
	for (int i = 0; i < list_length(names); i++)
		if (strcmp(list_nth(names, i), "pg_catalog") == 0)
			return i == 0;
	return true;
}

/*
 * Called whenever a name is looked up in the given schema. For a query sent by a router, raise
 * 42501 if a non-superuser could control how its names are resolved.
 */
void
shard_guard_check(Oid schema)
{
	Oid unused;

	/*
	 * Check only the router's own query. Functions that it calls, including at commit, are
	 * responsible for their own name lookups.
	 */
	if (strncmp(application_name, ROUTER_APP_NAME, strlen(ROUTER_APP_NAME)) != 0 ||
		ActivePortal != NULL || InLocalUserIdChange())
		return;
	if (!pg_catalog_is_first())
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("pg_catalog must come first in a shard's search_path"),
				 errdetail("Types in an earlier schema could run code with the privileges of "
						   "the router's users."),
				 errhint("Remove pg_catalog from the search_path of the database or role.")));
	/* The role that installed the extension could drop it and create its own "jobq" schema. */
	if (!superuser_arg(get_object_owner(NamespaceRelationId, schema, &unused)))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("router cannot use a schema that is not owned by a superuser"),
						errhint("On the shard, drop the \"jobq\" schema, which deletes everything "
								"in it, and then run CREATE EXTENSION jobq.")));
}
