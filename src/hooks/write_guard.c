/*-------------------------------------------------------------------------
 *
 * write_guard.c
 *		Lets only superusers write jobq's tables, and owners whom they allow to restore a dump.
 *
 * The C code trusts the rows that it reads. So the writes of other roles are refused whatever their
 * privileges are, also for members of pg_write_all_data.
 *
 * With jobq.allow_restore, the owner of the database can run the three statements that a dump has:
 * COPY FROM STDIN, INSERT and SELECT setval(). It gets no SQL privilege for this, which would
 * outlast the setting. Instead, this file leaves out the server's check for these statements.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "commands/copy.h"
#include "parser/parse_relation.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/inval.h"

#include "base/compat.h"
#include "base/guc.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "hooks/write_guard.h"

#define WRITES (ACL_INSERT | ACL_UPDATE | ACL_DELETE)

static ExecutorStart_hook_type next_hook = NULL;

/* Relations that are not jobq's. With these, the writes of an application read no catalog. */
static Oid unguarded[127];

/* Syscache callback for changes of relations: an oid may be used again. */
static void
relation_changed(Datum arg, int cacheid, uint32 hashvalue)
{
	memset(unguarded, 0, sizeof(unguarded));
}

/*
 * Checks a write that needs these privileges on a relation. Returns false if the decision is left
 * to the server, and true if the write is part of an allowed restore. Otherwise raises 42501.
 */
bool
write_guard_check(Oid relid, AclMode privileges)
{
	Oid *known = &unguarded[relid % lengthof(unguarded)];

	if (*known == relid || superuser())
		return false;
	if (!extension_has_member(RelationRelationId, relid))
	{
		*known = relid;
		return false;
	}
	if (privileges != ACL_INSERT || !jobq_allow_restore ||
		!has_privs_of_role(GetUserId(), ROLE_PG_DATABASE_OWNER))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied to write to %s", relation_full_name(relid)),
				 errdetail("Only a superuser can change the tables of jobq directly."),
				 privileges == ACL_INSERT
					 ? errhint("To let the owner of the database restore a dump, a superuser can "
							   "run ALTER ROLE .. SET jobq.allow_restore = on.")
					 : errhint("Use the functions of jobq.")));
	return true;
}

/* Returns the call if a plan only calls setval() with constants, and otherwise NULL. */
static FuncExpr *
plain_setval(const PlannedStmt *plan)
{
	FuncExpr *call;
	ListCell *lc;

	if (!IsA(plan->planTree, Result) || list_length(plan->planTree->targetlist) != 1 ||
		((Result *) plan->planTree)->resconstantqual || outerPlan(plan->planTree))
		return NULL;
	call = (FuncExpr *) linitial_node(TargetEntry, plan->planTree->targetlist)->expr;
	if (!IsA(call, FuncExpr) ||
		(call->funcid != F_SETVAL_REGCLASS_INT8 && call->funcid != F_SETVAL_REGCLASS_INT8_BOOL))
		return NULL;
	foreach (lc, call->args)
		if (!IsA(lfirst(lc), Const) || lfirst_node(Const, lc)->constisnull)
			return NULL;
	return call;
}

/*
 * If the query restores a sequence of jobq, does this as the owner of the sequence. The query then
 * only returns the value. Raises the error of write_guard_check().
 */
static void
restore_sequence(QueryDesc *query)
{
	FuncExpr *call = plain_setval(query->plannedstmt);
	Datum args[] = {0, 0, BoolGetDatum(true)};
	SpiScope scope;
	ListCell *lc;

	if (call == NULL)
		return;
	foreach (lc, call->args)
		args[foreach_current_index(lc)] = lfirst_node(Const, lc)->constvalue;
	if (!write_guard_check(DatumGetObjectId(args[0]), ACL_INSERT))
		return;
	(void) call_check("setval", CALL_WRITES);
	spi_begin(&scope);
	(void) DirectFunctionCall3(setval3_oid, args[0], args[1], args[2]);
	spi_end(&scope);
	query->plannedstmt = copyObjectImpl(query->plannedstmt); /* the plan may be a cached one */
	linitial_node(TargetEntry, query->plannedstmt->planTree->targetlist)->expr =
		lsecond(call->args);
}

static void
executor_start(QueryDesc *query, int flags)
{
	for (int i = 0; i < list_length(query->plannedstmt->rtable); i++)
	{
		PlannedStmt *plan = query->plannedstmt;
		RangeTblEntry *entry = list_nth(plan->rtable, i);
		AclMode *required = required_privileges_compat(plan, entry);

		if (required && (*required & WRITES) && write_guard_check(entry->relid, *required & WRITES))
		{
			query->plannedstmt = plan = copyObjectImpl(plan); /* it may be a cached one */
			*required_privileges_compat(plan, list_nth(plan->rtable, i)) = ACL_SELECT;
		}
	}
	if ((flags & EXEC_FLAG_EXPLAIN_ONLY) == 0)
		restore_sequence(query);
	(next_hook ? next_hook : standard_ExecutorStart)(query, flags);
}

/*
 * Called before COPY FROM, with the table that it names. If the statement restores a table of jobq
 * for the owner of the database, executes it and returns true. Otherwise leaves it to
 * the server. Raises the error of write_guard_check().
 */
bool
write_guard_copy(const CopyStmt *copy, Oid relid, QueryCompletion *completion)
{
	ParseState *state;
	CopyFromState from;
	Relation rel;
	uint64 rows;

	if (!write_guard_check(relid, ACL_INSERT) || copy->filename || copy->whereClause)
		return false;
	PreventCommandIfReadOnly("COPY FROM");
	rel = table_open(relid, RowExclusiveLock);
	state = make_parsestate(NULL);
	(void) addRangeTableEntryForRelation(state, rel, RowExclusiveLock, NULL, false, false);
	from = BeginCopyFrom(state, rel, NULL, NULL, false, NULL, copy->attlist, copy->options);
	rows = CopyFrom(from);
	EndCopyFrom(from);
	table_close(rel, NoLock);
	if (completion)
		SetQueryCompletion(completion, CMDTAG_COPY, rows);
	return true;
}

/* Installs the hook for queries. Called once, from _PG_init. */
void
write_guard_init(void)
{
	CacheRegisterSyscacheCallback(RELOID, relation_changed, (Datum) 0);
	next_hook = ExecutorStart_hook;
	ExecutorStart_hook = executor_start;
}
