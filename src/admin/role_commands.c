/*-------------------------------------------------------------------------
 *
 * role_commands.c
 *		Extends REASSIGN OWNED and DROP OWNED to a role's jobq objects and privileges.
 *
 * Only set_handler() decides which role a handler runs as. If another statement would change that
 * role, the handler does not run until set_handler() confirms it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#include "admin/role_commands.h"
#include "admin/role_dependencies.h"
#include "admin/schema_usage.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/spi.h"

/* A function that is new, or has got another owner. */
typedef struct FunctionOwnerChange
{
	Oid function;
	Oid old_owner; /* InvalidOid: the function is new */
} FunctionOwnerChange;

/* The changes since the last role_commands_post_utility(), in TopMemoryContext. */
static List *owner_changes = NIL;

static void
report_unconfirmed_handlers(void)
{
	ereport(NOTICE, (errmsg("some handlers will not run until they are confirmed"),
					 errhint("Use jobq.problems() to list the handlers and jobq.set_handler() to "
							 "confirm them.")));
}

static Datum
role_name_datum(const RoleSpec *role)
{
	return CStringGetTextDatum(GetUserNameFromId(get_rolespec_oid(role, false), false));
}

/* Gives the queues, handlers and schedules of some roles to another one. */
static void
reassign_owned_objects(const ReassignOwnedStmt *statement)
{
	static SpiStatement update = {
		.sql = "WITH q AS (UPDATE jobq_internal.queue SET owner = $2 WHERE owner = $1),"
			   " s AS (UPDATE jobq_internal.schedule SET owner = $2, version = version + 1"
			   " WHERE owner = $1)"
			   " UPDATE jobq_internal.handler SET role = $2, confirmed = false WHERE role = $1",
		.expected = SPI_OK_UPDATE,
		.nargs = 2,
		.argtypes = {TEXTOID, TEXTOID}};
	Datum new_owner = role_name_datum(statement->newrole);
	bool unconfirmed = false;
	SpiScope scope;
	ListCell *lc;

	foreach (lc, statement->roles)
	{
		Datum values[] = {role_name_datum(lfirst(lc)), new_owner};

		if (get_rolespec_oid(lfirst(lc), false) != get_rolespec_oid(statement->newrole, false))
			unconfirmed |= spi_run_standalone(&update, values, NULL) > 0;
	}
	spi_begin(&scope);
	schema_usage_grant(TextDatumGetCString(new_owner));
	spi_end(&scope);
	if (unconfirmed)
		report_unconfirmed_handlers();
}

/*
 * Called when the server has created or changed a function, before this is visible in its caches.
 * Notes a new owner for role_commands_post_utility(). A new function of a superuser suits every role.
 */
void
role_commands_record_owner_change(Oid function)
{
	Oid old_owner = GetSysCacheOid1(PROCOID, Anum_pg_proc_proowner, ObjectIdGetDatum(function));
	MemoryContext oldcontext;
	FunctionOwnerChange *change;
	Oid schema;

	if ((!OidIsValid(old_owner) && superuser()) || !OidIsValid(extension_oid_if_installed()) ||
		old_owner == get_object_owner(ProcedureRelationId, function, &schema) ||
		extension_has_member(ProcedureRelationId, function))
		return;
	oldcontext = MemoryContextSwitchTo(TopMemoryContext);
	change = palloc(sizeof(FunctionOwnerChange));
	*change = (FunctionOwnerChange){function, old_owner};
	owner_changes = lappend(owner_changes, change);
	MemoryContextSwitchTo(oldcontext);
}

/* Lets the rows of jobq_internal.used_function that meet a condition wait for a confirmation. */
void
mark_handlers_unconfirmed(const char *condition)
{
	char *find = psprintf("SELECT signature, role FROM jobq_internal.used_function"
						  " WHERE confirmed AND (%s)",
						  condition);
	SpiScope scope;
	bool found;

	spi_begin(&scope);
	/* An UPDATE makes all sessions read their settings again, even if it changes no row. */
	found = spi_run_uncached(find, SPI_OK_SELECT, 0, NULL, NULL, NULL) > 0;
	if (found)
		(void) spi_run_uncached(psprintf("UPDATE jobq_internal.handler SET confirmed = false"
										 " WHERE (handler, role::text) IN (%s)",
										 find),
								SPI_OK_UPDATE, 0, NULL, NULL, NULL);
	spi_end(&scope);
	if (found)
		report_unconfirmed_handlers();
}

/* Returns true if a function exists, and has the arguments of a handler. */
bool
function_has_handler_signature(Oid function)
{
	Oid *types;
	int n;

	if (!SearchSysCacheExists1(PROCOID, ObjectIdGetDatum(function)))
		return false;
	(void) get_func_signature(function, &types, &n);
	return n == 0 ||
		   (n == 1 && (types[0] == JSONBOID || extension_has_member(TypeRelationId, types[0])));
}

/*
 * Stops the use of a function that would run as another role because of its new owner, or whose old
 * or new owner lacks the privileges of its role. In the last case it does not run anyway, but a
 * restore with --no-owner would let it.
 */
static void
process_owner_change(const FunctionOwnerChange *change)
{
	Oid schema;

	/* The statement that has made the change may have failed. */
	if (!function_has_handler_signature(change->function) ||
		get_object_owner(ProcedureRelationId, change->function, &schema) == change->old_owner ||
		!installation_is_complete())
		return;
	if (OidIsValid(change->old_owner))
		mark_handlers_unconfirmed(psprintf("function = %u AND (wrong_owner OR changes_role"
										   " OR NOT pg_has_role(%u::oid, role_oid, 'USAGE'))",
										   change->function, change->old_owner));
	else
		mark_handlers_unconfirmed(psprintf("function = %u AND wrong_owner", change->function));
}

/*
 * Called before the server executes DROP OWNED. Raises 2BP01 if one of the roles owns the extension
 * and there are queues, because the statement would drop them with all their jobs.
 */
void
role_commands_pre_drop_owned(const DropOwnedStmt *statement)
{
	Oid schema;
	Oid owner = get_object_owner(ExtensionRelationId, extension_oid_if_installed(), &schema);
	ListCell *lc;

	if (!OidIsValid(owner) || XactReadOnly || IsInParallelMode())
		return;
	foreach (lc, statement->roles)
	{
		if (get_rolespec_oid(lfirst(lc), false) == owner && has_privs_of_role(GetUserId(), owner) &&
			installation_is_complete() && installation_table_has_rows(TABLE_QUEUE, 0))
			ereport(ERROR,
					(errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
					 errmsg("DROP OWNED would delete all jobq queues and jobs"),
					 errdetail("Role \"%s\" owns the extension.", GetUserNameFromId(owner, false)),
					 errhint("Run REASSIGN OWNED first to keep them, or DROP EXTENSION jobq "
							 "to delete them.")));
	}
	role_dependencies_drop(statement);
}

/* Revokes the privileges of some roles on all queues. Their own queues stay, with their jobs. */
static void
revoke_all_queue_privileges(const DropOwnedStmt *statement)
{
	static SpiStatement revoke = {.sql = "DELETE FROM jobq_internal.queue_acl WHERE role = $1",
								  .expected = SPI_OK_DELETE,
								  .nargs = 1,
								  .argtypes = {TEXTOID}};
	ListCell *lc;

	foreach (lc, statement->roles)
	{
		Datum name = role_name_datum(lfirst(lc));
		SpiScope scope;

		grants_lock();
		spi_begin(&scope);
		/* For a user who is no superuser, the server has left the USAGE that jobq had granted. */
		if (spi_run(&revoke, &name, NULL) > 0)
			schema_usage_revoke(TextDatumGetCString(name), 0);
		spi_end(&scope);
		if (role_owns_anything(get_rolespec_oid(lfirst(lc), false)))
			ereport(WARNING,
					(errmsg("role \"%s\" still owns jobq queues, schedules or handlers",
							TextDatumGetCString(name)),
					 errhint("Use REASSIGN OWNED before you drop the role, or its schedules and "
							 "handlers will stop working.")));
	}
}

/*
 * Called after the server has executed REASSIGN OWNED, DROP OWNED, ALTER .. OWNER or CREATE
 * FUNCTION, and so has checked the privileges.
 */
void
role_commands_post_utility(Node *statement)
{
	ListCell *lc;

	CommandCounterIncrement();
	if (IsA(statement, ReassignOwnedStmt) && installation_is_complete())
		reassign_owned_objects((ReassignOwnedStmt *) statement);
	else if (IsA(statement, DropOwnedStmt) && installation_is_complete())
		revoke_all_queue_privileges((DropOwnedStmt *) statement);
	foreach (lc, owner_changes)
		process_owner_change(lfirst(lc));
	list_free_deep(owner_changes);
	owner_changes = NIL;
}
