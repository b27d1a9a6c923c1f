/*-------------------------------------------------------------------------
 *
 * command_run.c
 *		Runs a SQL command at top level, as if a client had sent it.
 *
 * This follows PostgreSQL's handling of a simple query, with two differences. Each part of the
 * command (see command_text.c) is like a query of its own. And we leave the last transaction open,
 * so that the caller can complete the job in it. A command that needs only one transaction
 * therefore takes effect exactly once.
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
#include "base/debug.h"
#include "commands/command_run.h"
#include "commands/command_text.h"

static bool has_committed = false; /* may the command have had a lasting effect? */
static bool part_is_local = false; /* the current part counts only if it has written */

/* A transaction without an ID can still have written, for example to a foreign table. */
static void
track_commits(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE)
		has_committed |= !part_is_local || TransactionIdIsValid(GetTopTransactionIdIfAny());
}

/* Log the duration of the part that has just ended, if the settings ask for that. */
static void
log_part_duration(void)
{
	char msecs[32];
	int duration_log = check_log_duration(msecs, false);

	if (duration_log == 1)
		ereport(LOG, (errmsg("duration: %s ms", msecs), errhidestmt(true)));
	else if (duration_log == 2)
		ereport(LOG, (errmsg("duration: %s ms  statement: %s", msecs, debug_query_string),
					  errhidestmt(true)));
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

/*
 * Run the statements from "start" to just before "end" as one part. Returns true if the last one's
 * transaction is still open.
 */
static bool
run_part(const List *statements, int start, int end, const char *sql, ParamListInfo params,
		 QueryCompletion *completion)
{
	MemoryContext context = CurrentMemoryContext;
	bool needs_block = end - start > 1;
	bool is_open = false;

	part_is_local = command_is_whole_part(list_nth_node(RawStmt, statements, start)->stmt);
	for (int i = start; i < end; i++)
	{
		RawStmt *raw = list_nth_node(RawStmt, statements, i);

		if (!is_open)
			StartTransactionCommand();
		MemoryContextSwitchTo(context);
		if (needs_block)
			BeginImplicitTransactionBlock();
		run_statement(raw, sql, params, completion);
		if (needs_block && i == end - 1)
			EndImplicitTransactionBlock();
		is_open =
			!IsA(raw->stmt, TransactionStmt) && (MyXactFlags & XACT_FLAGS_NEEDIMMEDIATECOMMIT) == 0;
		if (is_open)
			CommandCounterIncrement();
		else
			CommitTransactionCommand();
		MemoryContextSwitchTo(context);
	}
	return is_open || IsTransactionBlock();
}

/* Commit a part's open transaction, which may be a block that it has begun itself. */
static void
commit_part(void)
{
	MemoryContext context = CurrentMemoryContext;

	if (IsTransactionBlock())
		(void) EndTransactionBlock(false);
	CommitTransactionCommand();
	MemoryContextSwitchTo(context);
}

/*
 * Run a command's parts. Returns true if the last one's transaction is still open. Raises 25001 if
 * that is a block, and no COMMIT follows.
 */
static bool
run_parts(const List *statements, const char *sql, ParamListInfo params,
		  QueryCompletion *completion)
{
	bool has_run = false;
	bool is_open = false;
	int end;

	for (int start = 0; start < list_length(statements); start = Max(end, start + 1))
	{
		end = command_part_end(statements, start);
		if (end == start)
			continue; /* a COMMIT, which takes effect when the next part begins */
		if (is_open)
			commit_part();
		if (has_run)
		{
			log_part_duration();
			DEBUG_POINT("command-part");
		}
		SetCurrentStatementStartTimestamp();
		is_open = run_part(statements, start, end, sql, params, completion);
		has_run = true;
	}
	if (command_is_commit(llast_node(RawStmt, statements)->stmt))
		SetQueryCompletion(completion, CMDTAG_COMMIT, 0);
	else if (IsTransactionBlock())
		ereport(ERROR, (errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
						errmsg("command ended inside a transaction block, and was rolled back"),
						errhint("Add COMMIT, or remove BEGIN.")));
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

	params->params[0] = (ParamExternData) {payload, false, PARAM_FLAG_CONST, JSONBOID};
	SetCurrentStatementStartTimestamp();
	debug_query_string = sql;
	statements = pg_parse_query(sql);
	StartTransactionCommand();
	log_statements(sql, statements);
	CommitTransactionCommand();
	MemoryContextSwitchTo(context);
	RegisterXactCallback(track_commits, NULL);
	if (!run_parts(statements, sql, params, &completion))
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
	commit_part();
	log_part_duration();
}

/* Clean up after the command. Returns true if repeating it could repeat an effect. */
bool
command_run_end(void)
{
	UnregisterXactCallback(track_commits, NULL);
	disable_timeout(STATEMENT_TIMEOUT, false);
	debug_query_string = NULL;
	return has_committed;
}
