/*-------------------------------------------------------------------------
 *
 * command_run.c
 *		Runs a SQL command at top level, as if a client had sent it.
 *
 * This follows PostgreSQL's handling of a simple query, with two differences. SET statements at the
 * start commit by themselves. And we leave the last transaction open, so that the caller can
 * complete the job in it. A command that needs only one transaction therefore takes effect exactly
 * once.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "parser/analyze.h"
#include "pgstat.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/guc.h"

#include "base/background_worker.h"
#include "base/compat.h"
#include "commands/command_run.h"
#include "commands/command_text.h"

static bool has_committed = false; /* has the command committed a write? */
static bool ends_with_commit = false;

static void
track_commits(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE)
		has_committed |= TransactionIdIsValid(GetTopTransactionIdIfAny());
}

/* Log the command if log_statement covers any of its statements. */
static void
log_statements(const char *sql, const List *statements)
{
	ListCell *lc;

	foreach (lc, statements)
		if (GetCommandLogLevel(lfirst(lc)) <= log_statement)
		{
			ereport(LOG, (errmsg("statement: %s", sql), errhidestmt(true)));
			return;
		}
}

/* Run one statement in the current transaction, which it may commit and replace with another. */
static void
run_statement(RawStmt *raw, const char *sql, ParamListInfo params, QueryCompletion *completion)
{
	Oid type = JSONBOID;
	bool needs_snapshot = analyze_requires_snapshot(raw);
	List *plans;
	Portal portal;

	CHECK_FOR_INTERRUPTS();
	pgstat_report_activity(STATE_RUNNING, sql); /* this also resets the query ID */
	if (StatementTimeout > 0)
		enable_timeout_after(STATEMENT_TIMEOUT, StatementTimeout);
	if (needs_snapshot)
		PushActiveSnapshot(GetTransactionSnapshot());
	plans = pg_plan_queries(pg_analyze_and_rewrite_fixedparams(raw, sql, &type, 1, NULL), sql,
							CURSOR_OPT_PARALLEL_OK, params);
	if (needs_snapshot)
		PopActiveSnapshot();
	portal = CreatePortal("", true, true);
	portal->visible = false;
	PortalDefineQuery(portal, NULL, sql, CreateCommandTag(raw->stmt), plans, NULL);
	PortalStart(portal, params, 0, InvalidSnapshot);
	portal_run_compat(portal, completion);
	PortalDrop(portal, false);
	disable_timeout(STATEMENT_TIMEOUT, false);
}

static bool
is_plain_commit(const Node *statement)
{
	const TransactionStmt *commit = (const TransactionStmt *) statement;

	return IsA(statement, TransactionStmt) && commit->kind == TRANS_STMT_COMMIT && !commit->chain;
}

/* Run a command's statements. Returns true if the last one's transaction is still open. */
static bool
run_statements(const List *statements, const char *sql, ParamListInfo params,
			   QueryCompletion *completion)
{
	MemoryContext context = CurrentMemoryContext;
	int nsets = command_count_leading_sets(statements);
	bool needs_block = list_length(statements) - nsets > 1;
	bool is_open = false;

	for (int i = 0; i < list_length(statements); i++)
	{
		RawStmt *raw = list_nth_node(RawStmt, statements, i);
		bool is_last = i == list_length(statements) - 1;
		bool in_block = needs_block && i >= nsets;

		if (!is_open)
			StartTransactionCommand();
		is_open = true;
		MemoryContextSwitchTo(context);
		if (is_last && is_plain_commit(raw->stmt) && IsTransactionBlock())
		{
			ends_with_commit = true;
			SetQueryCompletion(completion, CMDTAG_COMMIT, 0);
			break;
		}
		if (in_block)
			BeginImplicitTransactionBlock();
		run_statement(raw, sql, params, completion);
		if (in_block && is_last)
			EndImplicitTransactionBlock();
		is_open = i >= nsets && !IsA(raw->stmt, TransactionStmt) &&
				  (MyXactFlags & XACT_FLAGS_NEEDIMMEDIATECOMMIT) == 0;
		if (is_open)
			CommandCounterIncrement();
		else
			CommitTransactionCommand();
		MemoryContextSwitchTo(context);
	}
	return is_open;
}

/*
 * Run a command with the payload as $1, and return its last command tag. Raises 25001 if it leaves
 * a transaction block open.
 *
 * Call this once per process, outside a transaction, in a long-lived memory context. It returns
 * inside a transaction, which the caller must commit with command_run_commit(). The caller must
 * then call command_run_end(), also after an error.
 */
Jsonb *
command_run(const char *sql, Datum payload)
{
	MemoryContext context = CurrentMemoryContext;
	ParamListInfo params = makeParamList(1);
	QueryCompletion completion = {CMDTAG_UNKNOWN};
	JsonbValue tag = {.type = jbvString};
	List *statements;
	bool is_open;

	params->params[0] = (ParamExternData) {payload, false, PARAM_FLAG_CONST, JSONBOID};
	RegisterXactCallback(track_commits, NULL);
	SetCurrentStatementStartTimestamp();
	debug_query_string = sql;
	statements = pg_parse_query(sql);
	StartTransactionCommand();
	log_statements(sql, statements);
	CommitTransactionCommand();
	MemoryContextSwitchTo(context);
	is_open = run_statements(statements, sql, params, &completion);
	if (IsTransactionBlock() && !ends_with_commit)
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("command ended inside a transaction block, and was rolled back"),
						errhint("Add COMMIT, or remove BEGIN.")));
	if (!is_open)
		background_worker_begin_xact();
	MemoryContextSwitchTo(context);
	tag.val.string.val = pstrdup(GetCommandTagName(completion.commandTag));
	if (command_tag_display_rowcount(completion.commandTag))
		tag.val.string.val =
			psprintf("%s " UINT64_FORMAT, tag.val.string.val, completion.nprocessed);
	tag.val.string.len = strlen(tag.val.string.val);
	return JsonbValueToJsonb(&tag);
}

/* Commit the command's last transaction, and log its duration if the settings ask for that. */
void
command_run_commit(void)
{
	char msecs[32];
	int duration_log;

	if (ends_with_commit)
		(void) EndTransactionBlock(false);
	CommitTransactionCommand();
	duration_log = check_log_duration(msecs, false);
	if (duration_log == 1)
		ereport(LOG, (errmsg("duration: %s ms", msecs), errhidestmt(true)));
	else if (duration_log == 2)
		ereport(LOG, (errmsg("duration: %s ms  statement: %s", msecs, debug_query_string),
					  errhidestmt(true)));
}

/* Clean up after the command. Returns true if it has committed any write. */
bool
command_run_end(void)
{
	UnregisterXactCallback(track_commits, NULL);
	disable_timeout(STATEMENT_TIMEOUT, false);
	debug_query_string = NULL;
	return has_committed;
}
