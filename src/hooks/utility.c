/*-------------------------------------------------------------------------
 *
 * utility.c
 *		ProcessUtility and object access hooks.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_subscription.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "tcop/utility.h"

#include "admin/adopt.h"
#include "admin/role_ddl.h"
#include "background/database_ddl.h"
#include "base/role_session.h"
#include "hooks/extension_drop.h"
#include "hooks/function_renames.h"
#include "hooks/owner_grants.h"
#include "hooks/owner_guard.h"
#include "hooks/subscription_guard.h"
#include "hooks/table_guard.h"
#include "hooks/utility.h"
#include "hooks/write_guard.h"
#include "shmem/shmem.h"

static ProcessUtility_hook_type prev_utility_hook = NULL;
static object_access_hook_type prev_object_access_hook = NULL;

/*
 * Return true if a jobq extension script is running as a superuser other than the bootstrap
 * superuser, in which case we switch to the bootstrap superuser.
 *
 * The owner of jobq's objects can make every role run its code, so the objects must not belong to a
 * role that might later lose SUPERUSER or have its objects reassigned.
 */
static bool
needs_bootstrap_superuser(void)
{
	return creating_extension && !IsBinaryUpgrade && GetUserId() != BOOTSTRAP_SUPERUSERID &&
		   superuser() && superuser_arg(BOOTSTRAP_SUPERUSERID) &&
		   CurrentExtensionObject == get_extension_oid("jobq", true);
}

/* Return the target table of a COPY FROM, without locking it, or InvalidOid if there is none. */
static Oid
get_copy_target(const Node *statement)
{
	const CopyStmt *copy = (const CopyStmt *) statement;

	if (!IsA(statement, CopyStmt) || !copy->is_from)
		return InvalidOid;
	return RangeVarGetRelid(copy->relation, NoLock, true);
}

/* Execute a utility statement, with the table guard and rename tracking wrapped around it. */
static void
run_utility_statement(PlannedStmt *pstmt, const char *sql, bool read_only_tree,
					  ProcessUtilityContext context, ParamListInfo params,
					  QueryEnvironment *environment, DestReceiver *dest,
					  QueryCompletion *completion)
{
	Oid guarded_relid = table_guard_begin(pstmt->utilityStmt);
	FunctionRenameState renames;

	function_renames_begin(&renames, pstmt->utilityStmt);
	PG_TRY();
	{
		(prev_utility_hook ? prev_utility_hook : standard_ProcessUtility)(
			pstmt, sql, read_only_tree, context, params, environment, dest, completion);
	}
	PG_CATCH();
	{
		function_renames_end(&renames);
		table_guard_end(InvalidOid);
		PG_RE_THROW();
	}
	PG_END_TRY();
	function_renames_end(&renames);
	table_guard_end(guarded_relid);
	function_renames_apply(&renames);
}

static void
process_utility(PlannedStmt *pstmt, const char *sql, bool read_only_tree,
				ProcessUtilityContext context, ParamListInfo params, QueryEnvironment *environment,
				DestReceiver *dest, QueryCompletion *completion)
{
	NodeTag tag = nodeTag(pstmt->utilityStmt);
	Oid copy_relid;
	Oid dropped_db_oid;

	if (needs_bootstrap_superuser())
	{
		Oid user;
		int sec_context;

		/* On error, transaction or subtransaction abort will restore the user ID. */
		GetUserIdAndSecContext(&user, &sec_context);
		SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, sec_context | SECURITY_LOCAL_USERID_CHANGE);
		process_utility(pstmt, sql, read_only_tree, context, params, environment, dest, completion);
		SetUserIdAndSecContext(user, sec_context);
		return;
	}
	pstmt = owner_grants_execute(pstmt);
	if (pstmt == NULL)
		return;
	copy_relid = get_copy_target(pstmt->utilityStmt);
	if (OidIsValid(copy_relid))
		write_guard_check_copy(copy_relid);
	dropped_db_oid = database_ddl_prepare(pstmt->utilityStmt, context == PROCESS_UTILITY_TOPLEVEL);
	if (tag == T_AlterSubscriptionStmt || tag == T_DropSubscriptionStmt)
		adopt_restore_subscriber_marker();
	if (tag == T_DropOwnedStmt)
		role_ddl_pre_drop_owned((DropOwnedStmt *) pstmt->utilityStmt);
	run_utility_statement(pstmt, sql, read_only_tree, context, params, environment, dest,
						  completion);

	/*
	 * Use the saved tag, because the parse tree may have been freed if the statement committed (as
	 * CALL can).
	 */
	if (tag == T_AlterExtensionContentsStmt)
		owner_guard_check_members((AlterExtensionContentsStmt *) pstmt->utilityStmt);
	if (tag == T_ReassignOwnedStmt || tag == T_DropOwnedStmt || tag == T_AlterOwnerStmt ||
		tag == T_CreateFunctionStmt)
		role_ddl_post_utility(pstmt->utilityStmt);
	if (tag == T_AlterRoleSetStmt || tag == T_AlterDatabaseSetStmt)
		role_session_settings_altered();
	if (OidIsValid(copy_relid) && completion && completion->nprocessed > 0)
		adopt_detect_restore(copy_relid);
	if (tag == T_CreateSubscriptionStmt || tag == T_AlterSubscriptionStmt)
		adopt_after_subscription_change();
	/* No need to wait for commit: the database's files are gone even if we roll back. */
	if (OidIsValid(dropped_db_oid))
		shmem_db_free(dropped_db_oid);
}

static void
on_object_access(ObjectAccessType access, Oid catalog, Oid object, int column, void *arg)
{
	if (prev_object_access_hook)
		prev_object_access_hook(access, catalog, object, column, arg);
	if (access == OAT_POST_CREATE || access == OAT_POST_ALTER)
	{
		owner_guard_check_object(catalog, object);
		table_guard_check_object(access, catalog, object);
		if (catalog == ProcedureRelationId)
			role_ddl_record_owner_change(object);
		if (catalog == SubscriptionRelationId)
			subscription_guard_check(object);
	}
	if (access == OAT_POST_ALTER)
		function_renames_record(catalog, object);
	if (access == OAT_DROP && catalog == AuthIdRelationId)
		role_ddl_check_drop(object);
	if (access == OAT_DROP && catalog == ExtensionRelationId)
		extension_drop_record(object);
}

/* Install the hooks. Called once, from _PG_init(). */
void
utility_hooks_init(void)
{
	prev_utility_hook = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
	prev_object_access_hook = object_access_hook;
	object_access_hook = on_object_access;
}
