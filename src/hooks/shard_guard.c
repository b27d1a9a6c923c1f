/*-------------------------------------------------------------------------
 *
 * shard_guard.c
 *		Protects the callers of a router from the owner of a shard's database.
 *
 * PL/Proxy adds casts such as ::text to arguments, and cannot qualify them. The owner of a database
 * can set its search_path, and so could make each caller run the constraint of a domain "text". A
 * router cannot send a search_path of its own through PgBouncer. But it can send an
 * application_name, and each of its queries names a schema. So the shard refuses such a query
 * while it parses it, which is before it converts any argument.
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

/* The beginning of the application_name of a router. PgBouncer can add the host. */
#define ROUTER_APP_NAME "jobq_router"

/*
 * Returns true if no schema can come before pg_catalog. Reads the text of search_path, because a
 * schema that it names can appear at any moment.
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
 * Called when a name with this schema is looked up. While a query of a router is parsed, raises
 * 42501 if a role without SUPERUSER could decide what its names mean.
 */
void
shard_guard_check(Oid schema)
{
	Oid unused;

	/* The functions that a query calls, also at its commit, choose their names themselves. */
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
	/* The role that has created the extension can drop it, and make a schema with its name. */
	if (!superuser_arg(get_object_owner(NamespaceRelationId, schema, &unused)))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("router cannot use a schema that is not owned by a superuser"),
						errhint("On the shard, drop the \"jobq\" schema, which deletes everything "
								"in it, and then run CREATE EXTENSION jobq.")));
}
