/*-------------------------------------------------------------------------
 *
 * command_text.c
 *		Splits a SQL command into parts, and validates it and its role when it is defined.
 *
 * A part is a run of statements that share a transaction.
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
#include "parser/scanner.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"

#include "base/args.h"
#include "base/limits.h"
#include "base/role_session.h"
#include "cache/privileges.h"
#include "commands/command_text.h"
#include "shmem/command_slots.h"

/* Is this a SET whose effect outlasts its transaction? */
static bool
is_session_set(Node *statement)
{
	VariableSetStmt *set = (VariableSetStmt *) statement;

	return IsA(set, VariableSetStmt) && !set->is_local &&
		   (set->kind != VAR_SET_MULTI || strcmp(set->name, "SESSION CHARACTERISTICS") == 0) &&
		   !(set->name && (strcmp(set->name, "transaction_isolation") == 0 ||
						   strcmp(set->name, "transaction_read_only") == 0 ||
						   strcmp(set->name, "transaction_deferrable") == 0));
}

static bool
reindex_must_run_alone(const ReindexStmt *reindex)
{
	ListCell *lc;

	if (reindex->kind != REINDEX_OBJECT_INDEX && reindex->kind != REINDEX_OBJECT_TABLE)
		return true;
	foreach (lc, reindex->params)
		if (strcmp(lfirst_node(DefElem, lc)->defname, "concurrently") == 0)
			return defGetBoolean(lfirst(lc));
	return false;
}

static bool
is_concurrent_detach(const AlterTableStmt *alter)
{
	const AlterTableCmd *first = linitial_node(AlterTableCmd, alter->cmds);

	return first->subtype == AT_DetachPartition && castNode(PartitionCmd, first->def)->concurrent;
}

/* Does PostgreSQL refuse this statement in a transaction block? We only know the common ones. */
static bool
must_run_alone(Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_VacuumStmt:
			return ((VacuumStmt *) statement)->is_vacuumcmd;
		case T_IndexStmt:
			return ((IndexStmt *) statement)->concurrent;
		case T_DropStmt:
			return ((DropStmt *) statement)->concurrent;
		case T_ReindexStmt:
			return reindex_must_run_alone((ReindexStmt *) statement);
		case T_AlterTableStmt:
			return is_concurrent_detach((AlterTableStmt *) statement);
		case T_AlterSystemStmt:
		case T_CreatedbStmt:
		case T_DropdbStmt:
			return true;
		default:
			return concurrent_repack_target_compat(statement) != NULL;
	}
}

bool
command_is_commit(const Node *statement)
{
	const TransactionStmt *commit = (const TransactionStmt *) statement;

	return IsA(statement, TransactionStmt) && commit->kind == TRANS_STMT_COMMIT && !commit->chain;
}

/* If this statement begins a part, does it also end it? */
bool
command_is_whole_part(Node *statement)
{
	return is_session_set(statement) || must_run_alone(statement);
}

/* Return the index after the part that begins at "start", not counting a COMMIT that ends it. */
int
command_part_end(const List *statements, int start)
{
	int end = start;

	if (command_is_whole_part(list_nth_node(RawStmt, statements, start)->stmt))
		return start + 1;
	while (end < list_length(statements) &&
		   !command_is_commit(list_nth_node(RawStmt, statements, end)->stmt))
		end++;
	return end;
}

/* Is there a parameter such as $1 in the text, outside strings and comments? */
static bool
has_parameter(const char *sql)
{
	core_yy_extra_type extra;
	core_yyscan_t scanner = scanner_init(sql, &extra, &ScanKeywords, ScanKeywordTokens);
	core_YYSTYPE value;
	YYLTYPE location;
	bool found = false;

	while (!found && core_yylex(&value, &location, scanner) != 0)
		found = sql[location] == '$' && isdigit((unsigned char) sql[location + 1]);
	scanner_finish(scanner);
	return found;
}

/* Does a valid command read its payload? In PREPARE and CREATE FUNCTION, $1 is their own. */
bool
command_uses_payload(const char *sql)
{
	ListCell *lc;

	foreach (lc, raw_parser(sql, RAW_PARSE_DEFAULT))
	{
		const RawStmt *raw = lfirst_node(RawStmt, lc);
		const char *start = sql + raw->stmt_location;

		if (!IsA(raw->stmt, PrepareStmt) && !IsA(raw->stmt, CreateFunctionStmt) &&
			has_parameter(raw->stmt_len > 0 ? pnstrdup(start, raw->stmt_len) : start))
			return true;
	}
	return false;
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
	int part_end = 0;
	ListCell *lc;

	error_context_stack = &callback;
	statements = raw_parser(sql, RAW_PARSE_DEFAULT);
	error_context_stack = callback.previous;
	if (statements == NIL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("command must contain a statement")));
	foreach (lc, statements)
	{
		Node *statement = lfirst_node(RawStmt, lc)->stmt;

		if (IsA(statement, CopyStmt) && ((CopyStmt *) statement)->filename == NULL)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("a command cannot COPY from STDIN or to STDOUT"),
							errhint("It has no client. Copy from or to a file on the server.")));
		if (foreach_current_index(lc) >= part_end)
			part_end = command_part_end(statements, foreach_current_index(lc));
		else if (must_run_alone(statement))
			ereport(ERROR,
					(errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
					 errmsg("this %s cannot share a transaction with earlier statements",
							GetCommandTagName(CreateCommandTag(statement))),
					 errhint("Put COMMIT before it. The earlier statements then stay committed if "
							 "it fails, and a retry repeats them. A leading SET needs no COMMIT, "
							 "but SET LOCAL ends with its transaction, so leave out LOCAL.")));
	}
}

/* Warn about each schema that search_path names but doesn't find, unless it has its default. */
static void
report_missing_schemas(const List *found)
{
	List *names;
	ListCell *lc;

	if (strcmp(namespace_search_path, "\"$user\", public") == 0 ||
		!SplitIdentifierString(pstrdup(namespace_search_path), ',', &names))
		return;
	foreach (lc, names)
	{
		const char *name = lfirst(lc);

		if (name[0] != '\0' && strcmp(name, "$user") != 0 && strcmp(name, "pg_temp") != 0 &&
			!list_member_oid(found, get_namespace_oid(name, true)))
			ereport(
				WARNING,
				(errmsg("the command will not search schema \"%s\"", name),
				 errdetail("The schema is in search_path, but it does not exist or your role "
						   "cannot use it."),
				 errhint("If the command needs it, define the command again once it is ready.")));
	}
}

/*
 * Return the schemas that search_path means now. If we stored "$user", or a schema that doesn't
 * exist, another role could create that schema later and have the command run its code.
 */
static char *
resolve_search_path(void)
{
	List *schemas = fetch_search_path(false);
	StringInfoData path;
	ListCell *lc;

	role_session_check_search_path();
	report_missing_schemas(schemas);
	initStringInfo(&path);
	foreach (lc, schemas)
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
 * Errors: 42501 unless the role can create queues and connect, or if another role has chosen
 * search_path; see also check_statements().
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
	if (command_slot_limit() == 0)
		ereport(WARNING, (errmsg("the command will not start, because this server's limit for "
								 "running commands is 0"),
						  errhint("%s", command_slot_advice())));
	return (JobCommand) {.sql = sql,
						 .role = role_ref_make(GetUserId()),
						 .defined_by = GetUserNameFromId(GetSessionUserId(), false),
						 .search_path = resolve_search_path()};
}
