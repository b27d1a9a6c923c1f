/*-------------------------------------------------------------------------
 *
 * utility.c
 *		What jobq adds to the utility statements of the server.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "tcop/utility.h"

#include "admin/owner_grants.h"
#include "admin/table_guard.h"
#include "background/database_commands.h"
#include "shmem/shmem.h"
#include "utility.h"

static ProcessUtility_hook_type next_hook = NULL;

static void
process_utility(PlannedStmt *planned, const char *sql, bool read_only_tree,
				ProcessUtilityContext context, ParamListInfo params, QueryEnvironment *environment,
				DestReceiver *dest, QueryCompletion *completion)
{
	Oid dropped;
	Oid guarded;

	if (owner_grants_execute(planned->utilityStmt))
		return;
	dropped = database_commands_prepare(planned->utilityStmt, context == PROCESS_UTILITY_TOPLEVEL);
	guarded = table_guard_begin(planned->utilityStmt);
	PG_TRY();
	{
		(next_hook ? next_hook : standard_ProcessUtility)(planned, sql, read_only_tree, context,
														  params, environment, dest, completion);
	}
	PG_CATCH();
	{
		table_guard_end(InvalidOid);
		PG_RE_THROW();
	}
	PG_END_TRY();
	table_guard_end(guarded);
	/* The files of the database are gone, so not even a rollback brings it back. */
	if (OidIsValid(dropped))
		shmem_db_free(dropped);
}

/* Installs the hook. Called once, from _PG_init. */
void
utility_init(void)
{
	next_hook = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
