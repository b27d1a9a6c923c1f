/*-------------------------------------------------------------------------
 *
 * owner_guard.c
 *		Prevent non-superusers from replacing or overloading jobq's objects.
 *
 * jobq runs its internal SQL as a superuser, and that SQL refers to objects by name. An object's
 * owner could replace it with arbitrary code, and a role that adds a function to our schemas could
 * overload one of ours. We therefore require all extension members, and all objects in the
 * extension's schemas, to be owned by superusers.
 *
 * We check each object after it has changed, so it doesn't matter which command changed it. An
 * owner that loses SUPERUSER later is caught by cache/owner_check.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_namespace.h"
#include "commands/extension.h"
#include "miscadmin.h"

#include "cache/extension_members.h"
#include "cache/owner_check.h"
#include "hooks/owner_guard.h"

static void
report_invalid_owner(Oid owner)
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("role \"%s\" cannot own jobq objects because it is not a superuser",
						   GetUserNameFromId(owner, false)),
					errdetail("All objects in the extension and its schema must be owned by a "
							  "superuser."),
					errhint("The database owner can already administer jobq. To give another role "
							"access, call jobq.grant_queue(), or grant it USAGE on the schema and "
							"EXECUTE on jobq.create_queue.")));
}

/*
 * Check a newly created or altered object. Raises 42501 if it belongs to jobq or one of its
 * schemas, but is owned by a non-superuser.
 */
void
owner_guard_check_object(Oid catalog, Oid object)
{
	Oid schema;
	Oid owner;

	if (!OidIsValid(extension_oid_if_installed()))
		return;
	owner = get_object_owner(catalog, object, &schema);
	if (superuser_arg(owner) && extension_has_member(catalog, object))
		owner_check_invalidate(extension_oid_if_installed());
	/*
	 * A trusted extension's script runs as a superuser, but the calling user chooses the schema to
	 * install it in, so treat that user as the owner.
	 */
	if (creating_extension && superuser_arg(owner))
		owner = GetOuterUserId();
	if (OidIsValid(owner) && !superuser_arg(owner) &&
		(extension_has_member(catalog, object) ||
		 extension_has_member(NamespaceRelationId, schema)))
		report_invalid_owner(owner);
}

/*
 * Check an ALTER EXTENSION ADD or DROP after it has run. If the extension is jobq, raises 42501
 * unless the current user and the owners of all members are superusers.
 */
void
owner_guard_check_members(const AlterExtensionContentsStmt *statement)
{
	ObjectAddress member;
	bool only_bootstrap;
	Oid owner;

	if (strcmp(statement->extname, "jobq") != 0 || !OidIsValid(extension_oid_if_installed()))
		return;
	if (!superuser())
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied to change the members of extension \"jobq\""),
				 errhint("Only a superuser can add objects to the extension or remove them.")));
	owner_check_invalidate(extension_oid_if_installed());
	CommandCounterIncrement();
	owner = extension_nonsuperuser_owner(extension_oid_if_installed(), &member, &only_bootstrap);
	if (OidIsValid(owner))
		report_invalid_owner(owner);
}
