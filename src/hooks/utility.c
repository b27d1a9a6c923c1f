/*-------------------------------------------------------------------------
 *
 * utility.c
 *		jobq's hook for utility statements.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_subscription.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "tcop/utility.h"

#include "admin/adopt.h"
#include "admin/role_commands.h"
#include "background/database_commands.h"
#include "hooks/function_renames.h"
#include "hooks/owner_grants.h"
#include "hooks/owner_guard.h"
#include "hooks/shard_guard.h"
#include "hooks/subscription_guard.h"
#include "hooks/table_guard.h"
#include "hooks/utility.h"
#include "hooks/write_guard.h"
#include "shmem/shmem.h"

static ProcessUtility_hook_type next_hook = NULL;
static object_access_hook_type next_access_hook = NULL;

/*
 * Returns true for a statement of the extension's scripts that another superuser than the bootstrap
 * superuser runs. The owner of jobq's objects can make each role run its code. So they must not
 * belong to a role that may later lose SUPERUSER, or whose objects may be reassigned.
 */
static bool
needs_bootstrap_superuser(void)
{
	return creating_extension && !IsBinaryUpgrade && GetUserId() != BOOTSTRAP_SUPERUSERID &&
		   superuser() && superuser_arg(BOOTSTRAP_SUPERUSERID) &&
		   CurrentExtensionObject == get_extension_oid("jobq", true);
}

/* Returns the table that a COPY FROM statement names, or InvalidOid. Takes no lock. */
static Oid
copy_target(const Node *statement)
{
	const CopyStmt *copy = (const CopyStmt *) statement;

	if (!IsA(statement, CopyStmt) || !copy->is_from)
		return InvalidOid;
	return RangeVarGetRelid(copy->relation, NoLock, true);
}

/* Lets the server execute a statement, unless the guard of the tables refuses it. */
static void
execute(PlannedStmt *planned, const char *sql, bool read_only_tree, ProcessUtilityContext context,
		ParamListInfo params, QueryEnvironment *environment, DestReceiver *dest,
		QueryCompletion *completion)
{
	Oid guarded = table_guard_begin(planned->utilityStmt);
	Renames renames;

	function_renames_begin(&renames, planned->utilityStmt);
	PG_TRY();
	{
		(next_hook ? next_hook : standard_ProcessUtility)(planned, sql, read_only_tree, context,
														  params, environment, dest, completion);
	}
	PG_CATCH();
	{
		function_renames_end(&renames);
		table_guard_end(InvalidOid);
		PG_RE_THROW();
	}
	PG_END_TRY();
	function_renames_end(&renames);
	table_guard_end(guarded);
	function_renames_follow(&renames);
}

static void
process_utility(PlannedStmt *planned, const char *sql, bool read_only_tree,
				ProcessUtilityContext context, ParamListInfo params, QueryEnvironment *environment,
				DestReceiver *dest, QueryCompletion *completion)
{
	NodeTag tag = nodeTag(planned->utilityStmt);
	Oid copied;
	Oid dropped;

	if (needs_bootstrap_superuser())
	{
		Oid user;
		int security;

		/* After an error, the end of the transaction or subtransaction restores the user. */
		GetUserIdAndSecContext(&user, &security);
		SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, security | SECURITY_LOCAL_USERID_CHANGE);
		process_utility(planned, sql, read_only_tree, context, params, environment, dest,
						completion);
		SetUserIdAndSecContext(user, security);
		return;
	}
	planned = owner_grants_execute(planned);
	if (planned == NULL)
		return;
	copied = copy_target(planned->utilityStmt);
	if (OidIsValid(copied))
		write_guard_check_copy(copied);
	dropped = database_commands_prepare(planned->utilityStmt, context == PROCESS_UTILITY_TOPLEVEL);
	if (tag == T_AlterSubscriptionStmt || tag == T_DropSubscriptionStmt)
		adopt_renew_subscriber_mark();
	if (tag == T_DropOwnedStmt)
		role_commands_prepare_drop((DropOwnedStmt *) planned->utilityStmt);
	execute(planned, sql, read_only_tree, context, params, environment, dest, completion);

	/* A statement that can end its transaction, such as CALL, may have been freed by now. */
	if (tag == T_AlterExtensionContentsStmt)
		owner_guard_check_members((AlterExtensionContentsStmt *) planned->utilityStmt);
	if (tag == T_ReassignOwnedStmt || tag == T_DropOwnedStmt || tag == T_AlterOwnerStmt ||
		tag == T_CreateFunctionStmt)
		role_commands_follow(planned->utilityStmt);
	if (OidIsValid(copied) && completion && completion->nprocessed > 0)
		adopt_note_copy(copied);
	if (tag == T_CreateSubscriptionStmt || tag == T_AlterSubscriptionStmt)
		adopt_note_subscription();
	/* The files of the database are gone, so not even a rollback brings it back. */
	if (OidIsValid(dropped))
		shmem_db_free(dropped);
}

static void
object_access(ObjectAccessType access, Oid catalog, Oid object, int column, void *arg)
{
	if (next_access_hook)
		next_access_hook(access, catalog, object, column, arg);
	if (access == OAT_POST_CREATE || access == OAT_POST_ALTER)
	{
		owner_guard_check_object(catalog, object);
		table_guard_check_object(access, catalog, object);
		if (catalog == ProcedureRelationId)
			role_commands_note_function(object);
		if (catalog == SubscriptionRelationId)
			subscription_guard_check(object);
	}
	if (access == OAT_POST_ALTER)
		function_renames_note(catalog, object);
	/* The flag is false while the server computes the search path. */
	if (access == OAT_NAMESPACE_SEARCH &&
		((ObjectAccessNamespaceSearch *) arg)->ereport_on_violation)
		shard_guard_check(object);
}

/* Installs the hooks. Called once, from _PG_init. */
void
utility_init(void)
{
	next_hook = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
	next_access_hook = object_access_hook;
	object_access_hook = object_access;
}
