/*-------------------------------------------------------------------------
 *
 * owner_guard.c
 *		Prevents non-superusers from replacing or overloading jobq's objects.
 *
 * jobq runs its own SQL as a superuser, and finds the objects by their names. The owner of one of
 * them could replace it by other code. A role that adds a function to the schema could overload
 * one. So all members of the extension, and all objects in its schemas, belong to superusers.
 *
 * The guard looks at an object after it has changed, so the kind of statement does not matter. An
 * owner can also lose SUPERUSER later, which cache/owner_check.c notices.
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

/* Called when an object was created or changed. Raises 42501 if it must not have its owner. */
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
	/* The script of a trusted extension runs as a superuser, but its user chooses the schema. */
	if (creating_extension && superuser_arg(owner))
		owner = GetOuterUserId();
	if (OidIsValid(owner) && !superuser_arg(owner) &&
		(extension_has_member(catalog, object) ||
		 extension_has_member(NamespaceRelationId, schema)))
		report_invalid_owner(owner);
}

/*
 * Called after ALTER EXTENSION ADD or DROP. For jobq, raises 42501 if the current user
 * is not a superuser, or if a member does not belong to one now.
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
