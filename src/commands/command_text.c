/*-------------------------------------------------------------------------
 *
 * command_text.c
 *		Validates a SQL command and its role when it is defined.
 *
 * A command may first run at night, so we report now whatever is certain to fail then. That doesn't
 * include missing objects or privileges, which an earlier job may provide.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"
#include "miscadmin.h"
#include "parser/parser.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

#include "base/args.h"
#include "base/limits.h"
#include "base/role_session.h"
#include "cache/privileges.h"
#include "commands/command_text.h"

/*
 * Count the SET statements at the start of a command whose effect outlasts a transaction. Each runs
 * by itself, so that they can precede a statement that refuses to run in a transaction block.
 */
int
command_count_leading_sets(const List *statements)
{
	int n = 0;

	for (; n < list_length(statements); n++)
	{
		VariableSetStmt *set = (VariableSetStmt *) list_nth_node(RawStmt, statements, n)->stmt;

		if (!IsA(set, VariableSetStmt) || set->is_local || set->kind == VAR_SET_MULTI ||
			(set->name && (strcmp(set->name, "transaction_isolation") == 0 ||
						   strcmp(set->name, "transaction_read_only") == 0 ||
						   strcmp(set->name, "transaction_deferrable") == 0)))
			break;
	}
	return n;
}

/* Does PostgreSQL refuse this statement in a transaction block? We only know the common ones. */
static bool
must_run_alone(Node *statement)
{
	ListCell *lc;

	if (IsA(statement, ReindexStmt))
		foreach (lc, ((ReindexStmt *) statement)->params)
			if (strcmp(lfirst_node(DefElem, lc)->defname, "concurrently") == 0)
				return defGetBoolean(lfirst(lc));
	return (IsA(statement, VacuumStmt) && ((VacuumStmt *) statement)->is_vacuumcmd) ||
		   (IsA(statement, IndexStmt) && ((IndexStmt *) statement)->concurrent) ||
		   (IsA(statement, DropStmt) && ((DropStmt *) statement)->concurrent);
}

/* Make a syntax error point into the command, rather than into the statement that defines it. */
static void
syntax_error_callback(void *sql)
{
	int position = geterrposition();

	errposition(0);
	internalerrposition(position);
	internalerrquery(sql);
}

/* Raise 42601, 22023, 0A000 or 25001 if the command could never run. */
static void
check_statements(char *sql)
{
	ErrorContextCallback callback = {error_context_stack, syntax_error_callback, sql};
	List *statements;
	bool shares_transaction;
	ListCell *lc;

	error_context_stack = &callback;
	statements = raw_parser(sql, RAW_PARSE_DEFAULT);
	error_context_stack = callback.previous;
	if (statements == NIL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("command must contain a statement")));
	shares_transaction = list_length(statements) - command_count_leading_sets(statements) > 1;
	foreach (lc, statements)
	{
		Node *statement = lfirst_node(RawStmt, lc)->stmt;

		if (IsA(statement, CopyStmt) && ((CopyStmt *) statement)->filename == NULL)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("a command cannot COPY from STDIN or to STDOUT"),
							errhint("It has no client. Copy from or to a file on the server.")));
		if (shares_transaction && must_run_alone(statement))
			ereport(ERROR,
					(errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
					 errmsg("this %s cannot share a command with other statements",
							GetCommandTagName(CreateCommandTag(statement))),
					 errdetail("A command's statements run in one transaction, apart from any SET "
							   "statements at its start."),
					 errhint("Give it a command of its own. One VACUUM can list several tables.")));
	}
}

/*
 * Return the schemas that search_path means now. If we stored "$user", or a schema that doesn't
 * exist, another role could create that schema later and have the command run its code.
 */
static char *
resolve_search_path(void)
{
	StringInfoData path;
	ListCell *lc;

	initStringInfo(&path);
	foreach (lc, fetch_search_path(false))
	{
		char *name = get_namespace_name(lfirst_oid(lc));

		if (name && !isAnyTempNamespace(lfirst_oid(lc)) && strcmp(name, "$user") != 0)
			appendStringInfo(&path, "%s%s", path.len > 0 ? ", " : "", quote_identifier(name));
	}
	return path.data;
}

/*
 * Validate a "command" argument, and return it with the current role and search_path.
 *
 * Errors: 42501 unless the role can create queues and connect; see also check_statements().
 */
JobCommand
command_from_arg(FunctionCallInfo fcinfo, int argno)
{
	char *sql;

	if (!privileges_may_create_queue(GetUserId()))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to run SQL commands as jobs"),
						errhint("Ask the database owner to run: GRANT EXECUTE ON FUNCTION "
								"jobq.create_queue TO %s;",
								quote_identifier(GetUserNameFromId(GetUserId(), false)))));
	role_session_check_login(GetUserId());
	arg_not_null(fcinfo, argno, "command");
	sql = text_to_cstring(arg_text(fcinfo, argno, "command", JOBQ_MAX_COMMAND_BYTES));
	check_statements(sql);
	return (JobCommand) {.sql = sql,
						 .role = role_ref_make(GetUserId()),
						 .defined_by = GetUserNameFromId(GetSessionUserId(), false),
						 .search_path = resolve_search_path()};
}
