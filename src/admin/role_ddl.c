/*-------------------------------------------------------------------------
 *
 * role_ddl.c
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

#include "admin/role_ddl.h"
#include "admin/role_dependencies.h"
#include "admin/schema_usage.h"
#include "base/guc.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"

/* A function that was just created or changed owner. */
typedef struct FunctionOwnerChange
{
	Oid function;
	Oid old_owner; /* InvalidOid for a new function */
} FunctionOwnerChange;

/* Changes not yet processed by role_ddl_post_utility(), allocated in TopMemoryContext. */
static List *owner_changes = NIL;

static void
report_unconfirmed_handlers(void)
{
	ereport(NOTICE, (errmsg("some handlers or commands will not run until they are confirmed"),
					 errhint("Call jobq.problems() to see which, and how to confirm them.")));
}

static Datum
role_name_datum(const RoleSpec *role)
{
	return CStringGetTextDatum(GetUserNameFromId(get_rolespec_oid(role, false), false));
}

/*
 * Apply REASSIGN OWNED to queues, handlers and schedules. We leave an unscheduled command's queue,
 * or the new owner could revive it by chance, along with the old owner's grants.
 */
static void
reassign_owned_objects(const ReassignOwnedStmt *statement)
{
	static SpiStatement update = {
		.sql = "WITH q AS (UPDATE jobq_internal.queue q SET owner = $2 WHERE owner = $1"
			   " AND (commands IS DISTINCT FROM 's'"
			   " OR EXISTS (SELECT FROM jobq_internal.handler WHERE queue_id = q.id))),"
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
 * If a function has a new owner, remember it for role_ddl_post_utility(). This is called after
 * a function is created or altered, while the syscache still shows the old state. New functions
 * created by a superuser are ignored, since they are safe for any role to run.
 */
void
role_ddl_record_owner_change(Oid function)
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
	*change = (FunctionOwnerChange) {function, old_owner};
	owner_changes = lappend(owner_changes, change);
	MemoryContextSwitchTo(oldcontext);
}

/* Mark handlers as unconfirmed if they match an SQL condition on jobq_internal.used_function. */
void
mark_handlers_unconfirmed(const char *condition)
{
	char *find = psprintf("SELECT signature, role FROM jobq_internal.used_function"
						  " WHERE confirmed AND (%s)",
						  condition);
	SpiScope scope;
	bool found;

	spi_begin(&scope);
	/* Check first, since even a no-op UPDATE invalidates every session's cached settings. */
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

/* Return true if the function exists and its argument types are valid for a handler. */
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
 * Handle a change of a function's owner. A handler that uses the function is marked unconfirmed if
 * it would now run as a different role, or if the old or new owner lacks the privileges of the
 * handler's role.
 *
 * If the new owner lacks those privileges, the handler already can't run. We mark it anyway,
 * because a restore with --no-owner would otherwise re-enable it.
 */
static void
process_owner_change(const FunctionOwnerChange *change)
{
	Oid schema;

	/* Recheck the owner, in case the statement that changed it was rolled back. */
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
 * Called before DROP OWNED. Raises 2BP01 if one of the roles owns the extension and any queues
 * exist, since the statement would destroy all queues and jobs.
 */
void
role_ddl_pre_drop_owned(const DropOwnedStmt *statement)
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

/*
 * Called before a role is dropped. Raises 2BP01 if it has unfinished one-off commands in any
 * database. We read shared memory, so that the check ends with the commit that finishes the last
 * job.
 */
void
role_ddl_check_drop(Oid role)
{
	for (int i = 0; jobq_shared && i < jobq_max_queues; i++)
	{
		QueueSlot *slot = &jobq_queues[i];
		Oid db_oid = slot->db_oid;
		int64 njobs = 0;

		if (!OidIsValid(db_oid) || slot->commands.kind != COMMANDS_ONE_OFF)
			continue;
		/* Loading the queue updates its slot, in case REASSIGN OWNED has just changed the role. */
		if (db_oid == MyDatabaseId &&
			(!OidIsValid(extension_oid_if_installed()) || queue_by_id(slot->queue_id) == NULL))
			continue;
		SpinLockAcquire(&slot->mutex);
		if (slot->commands.role == role)
			njobs = slot->counts[COUNT_READY] + slot->counts[COUNT_DELAYED] +
					slot->counts[COUNT_PENDING] + slot->counts[COUNT_ACTIVE];
		SpinLockRelease(&slot->mutex);
		if (njobs > 0)
			ereport(ERROR,
					(errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
					 errmsg("role \"%s\" cannot be dropped because it has unfinished jobq commands",
							GetUserNameFromId(role, false)),
					 errhint("Find them in the jobq.commands view of database \"%s\", and wait for "
							 "them or cancel them.",
							 get_database_name(db_oid))));
	}
}

/* For DROP OWNED, revoke the roles' queue privileges. Queues they own are left intact. */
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
		/* DROP OWNED run by a non-superuser does not revoke the USAGE that jobq granted. */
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
 * Called after REASSIGN OWNED, DROP OWNED, ALTER ... OWNER or CREATE FUNCTION has succeeded, so
 * PostgreSQL has already done the permission checks.
 */
void
role_ddl_post_utility(Node *statement)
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
