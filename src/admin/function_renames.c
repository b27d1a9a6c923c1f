/*-------------------------------------------------------------------------
 *
 * function_renames.c
 *		Lets handlers and backoff functions follow a function that gets a new name or schema.
 *
 * The tables have the signatures of these functions, and not their oids. Before a statement that
 * can change a signature, this file looks up the oids. Afterwards it stores the new signatures.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/regproc.h"

#include "admin/function_renames.h"
#include "cache/installation.h"
#include "cache/spi.h"

/* A function that jobq calls. */
typedef struct UsedFunction
{
	Oid oid;
	char *signature;
} UsedFunction;

/* Returns true if a statement can give a function of an application another signature. */
static bool
can_rename(Node *statement)
{
	ObjectType type;

	if (IsA(statement, RenameStmt))
		type = ((RenameStmt *) statement)->renameType;
	else if (IsA(statement, AlterObjectSchemaStmt))
		type = ((AlterObjectSchemaStmt *) statement)->objectType;
	else
		return false;
	if (type == OBJECT_SCHEMA)
		return strcmp(castNode(RenameStmt, statement)->subname, JOBQ_SCHEMA) != 0;
	return type == OBJECT_FUNCTION || type == OBJECT_ROUTINE || type == OBJECT_EXTENSION;
}

/*
 * Called before the server executes a utility statement. Returns the functions of jobq's handlers
 * and queues if the statement can rename one, otherwise NIL.
 */
List *
function_renames_prepare(Node *statement)
{
	/* It does not parse the stored signatures, because a restored one can be malformed. */
	static SpiStatement look = {
		.sql =
			"SELECT p.oid FROM pg_proc p WHERE CASE"
			" WHEN p.pronargs <= 2 AND p.proargtypes[0] IN"
			" ('jsonb'::regtype, 'jobq.delivery'::regtype, 'int'::regtype)"
			" THEN (pg_identify_object(p.tableoid, p.oid, 0)).identity IN"
			" (SELECT handler FROM jobq.handler UNION SELECT backoff_function FROM jobq.queue) END",
		.result = SPI_OK_SELECT};
	List *functions = NIL;
	SpiScope scope;
	uint64 n;

	if (!can_rename(statement) || !installation_is_complete())
		return NIL;
	spi_begin(&scope);
	n = spi_run(&look, NULL, NULL);
	MemoryContextSwitchTo(scope.caller);
	for (uint64 i = 0; i < n; i++)
	{
		UsedFunction *function = palloc(sizeof(UsedFunction));
		bool isnull;

		function->oid = DatumGetObjectId(spi_value(i, 1, &isnull));
		function->signature = format_procedure_qualified(function->oid);
		functions = lappend(functions, function);
	}
	spi_end(&scope);
	return functions;
}

/* Called after the statement, with the result of function_renames_prepare(). */
void
function_renames_follow(List *functions)
{
	static SpiStatement update = {
		.sql = "WITH h AS (UPDATE jobq.handler SET handler = $2 WHERE handler = $1)"
			   " UPDATE jobq.queue SET backoff_function = $2 WHERE backoff_function = $1",
		.result = SPI_OK_UPDATE,
		.nargs = 2,
		.argtypes = {TEXTOID, TEXTOID}};
	ListCell *lc;

	foreach (lc, functions)
	{
		UsedFunction *function = lfirst(lc);
		char *signature;
		Datum values[2];

		CommandCounterIncrement();
		/* Another session may have dropped it. */
		signature = format_procedure_extended(function->oid, FORMAT_PROC_FORCE_QUALIFY |
																 FORMAT_PROC_INVALID_AS_NULL);
		if (signature == NULL || strcmp(signature, function->signature) == 0)
			continue;
		values[0] = CStringGetTextDatum(function->signature);
		values[1] = CStringGetTextDatum(signature);
		(void) spi_run_alone(&update, values, NULL);
		ereport(
			NOTICE,
			(errmsg("jobq now calls %s instead of %s", signature, function->signature),
			 errhint("To use another function, call jobq.set_handler() or jobq.alter_queue().")));
	}
}
