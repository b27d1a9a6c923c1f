/*-------------------------------------------------------------------------
 *
 * role_commands.c
 *		Lets REASSIGN OWNED and DROP OWNED also apply to what a role has in jobq.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"

#include "admin/function_privileges.h"
#include "admin/role_commands.h"
#include "cache/installation.h"
#include "cache/spi.h"

static Datum
name_of(const RoleSpec *role)
{
	return CStringGetTextDatum(GetUserNameFromId(get_rolespec_oid(role, false), false));
}

/* Gives the queues, handlers and schedules of some roles to another one. */
static void
reassign(const ReassignOwnedStmt *statement)
{
	static SpiStatement update = {
		.sql = "WITH q AS (UPDATE jobq.queue SET owner = $2 WHERE owner = $1 RETURNING 1),"
			   " h AS (UPDATE jobq.handler SET role = $2 WHERE role = $1),"
			   " s AS (UPDATE jobq.schedule SET owner = $2, version = version + 1 WHERE owner = $1)"
			   " SELECT FROM q",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TEXTOID, TEXTOID}};
	static SpiStatement functions = {
		.sql = "SELECT FROM jobq.handler WHERE role = $1 UNION ALL"
			   " SELECT FROM jobq.queue WHERE owner = $1 AND backoff_function IS NOT NULL",
		.result = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {TEXTOID}};
	uint64 queues = 0;
	ListCell *lc;

	foreach (lc, statement->roles)
	{
		Datum values[] = {name_of(lfirst(lc)), name_of(statement->newrole)};

		if (superuser_arg(get_rolespec_oid(statement->newrole, false)) &&
			!superuser_arg(get_rolespec_oid(lfirst(lc), false)) &&
			spi_run_alone(&functions, values, NULL) > 0)
			ereport(WARNING,
					(errmsg("handlers or backoff functions of role \"%s\" will run as a superuser",
							TextDatumGetCString(values[0])),
					 errhint("If you do not trust them, roll back, or remove them with "
							 "jobq.drop_handler() and jobq.alter_queue().")));
		queues += spi_run_alone(&update, values, NULL);
	}
	if (queues > 0)
		function_privileges_grant_all();
}

/* Revokes the privileges of some roles on all queues. Their own queues stay, with their jobs. */
static void
revoke_all(const DropOwnedStmt *statement)
{
	static SpiStatement revoke = {.sql = "DELETE FROM jobq.queue_acl WHERE role = $1",
								  .result = SPI_OK_DELETE,
								  .nargs = 1,
								  .argtypes = {TEXTOID}};
	ListCell *lc;

	foreach (lc, statement->roles)
	{
		Datum name = name_of(lfirst(lc));

		(void) spi_run_alone(&revoke, &name, NULL);
	}
}

/* Called after the server has executed a utility statement, and so has checked the privileges. */
void
role_commands_follow(Node *statement)
{
	if (!IsA(statement, ReassignOwnedStmt) && !IsA(statement, DropOwnedStmt))
		return;
	CommandCounterIncrement();
	if (!installation_is_complete())
		return;
	if (IsA(statement, ReassignOwnedStmt))
		reassign((ReassignOwnedStmt *) statement);
	else
		revoke_all((DropOwnedStmt *) statement);
}
