/*-------------------------------------------------------------------------
 *
 * function_renames.c
 *		Updates registered handlers when their function is renamed or moved to another schema.
 *
 * The table has the signatures of these functions, and not their oids. While a statement renames
 * a function or a schema, this file notes the old signatures. Afterwards it stores the new ones. A
 * list from before the statement would not do, because other sessions can change it meanwhile.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

#include "admin/role_commands.h"
#include "base/args.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "hooks/function_renames.h"

typedef struct FunctionRename
{
	Oid function_oid;
	char old_signature[FLEXIBLE_ARRAY_MEMBER];
} FunctionRename;

/* Where the running statement collects its renames, or NULL if it can have none. */
static FunctionRenameState *current_renames = NULL;

/*
 * Called before each utility statement. function_renames_end() must follow, also if it fails.
 * Statements nest, because an event trigger can run others.
 */
void
function_renames_begin(FunctionRenameState *renames, Node *statement)
{
	bool can_rename = (IsA(statement, RenameStmt) || IsA(statement, AlterObjectSchemaStmt)) &&
					  OidIsValid(extension_oid_if_installed());

	*renames = (FunctionRenameState){.outer = current_renames, .context = CurrentMemoryContext};
	current_renames = can_rename ? renames : NULL;
}

void
function_renames_end(const FunctionRenameState *renames)
{
	current_renames = renames->outer;
}

static void
record_function_rename(Oid function)
{
	MemoryContext oldcontext;
	char *signature;
	FunctionRename *rename;

	if (!function_has_handler_signature(function))
		return;
	signature = function_signature(function);
	oldcontext = MemoryContextSwitchTo(current_renames->context);
	rename = palloc(sizeof(FunctionRename) + strlen(signature) + 1);
	rename->function_oid = function;
	strcpy(rename->old_signature, signature);
	current_renames->entries = lappend(current_renames->entries, rename);
	MemoryContextSwitchTo(oldcontext);
}

static void
record_schema_rename(Oid schema)
{
	Relation rel = table_open(ProcedureRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_proc_pronamespace, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(schema));
	scan = systable_beginscan(rel, InvalidOid, false, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		record_function_rename(((Form_pg_proc) GETSTRUCT(tuple))->oid);
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
}

/* Called when the server has changed an object, while its caches still have the old name. */
void
function_renames_record(Oid catalog, Oid object)
{
	if (current_renames && catalog == ProcedureRelationId)
		record_function_rename(object);
	else if (current_renames && catalog == NamespaceRelationId)
		record_schema_rename(object);
}

/*
 * The function may have got the name of one that was dropped. It runs in that one's place only if
 * its owner and the current user have the privileges of the role. And a role does not follow a
 * function whose owner lacks its privileges, or that owner could lead it to any name.
 */
static void
update_handler_signature(const FunctionRename *rename)
{
	static SpiStatement update = {
		.sql = "WITH follower AS (SELECT r.rolname::text FROM pg_roles r, pg_proc p"
			   " WHERE p.oid = $3 AND pg_has_role(p.proowner, r.oid, 'USAGE'))"
			   " UPDATE jobq_internal.handler SET handler = $2"
			   " WHERE handler = $1 AND role::text IN (TABLE follower)",
		.expected = SPI_OK_UPDATE,
		.nargs = 3,
		.argtypes = {TEXTOID, TEXTOID, OIDOID}};
	char *signature = function_signature(rename->function_oid);
	Datum values[] = {CStringGetTextDatum(rename->old_signature), CStringGetTextDatum(signature),
					  ObjectIdGetDatum(rename->function_oid)};

	if (strcmp(signature, rename->old_signature) == 0 || !installation_is_complete())
		return;
	mark_handlers_unconfirmed(
		psprintf("function = %u AND (wrong_owner OR NOT pg_has_role(%u::oid, role_oid, 'USAGE'))",
				 rename->function_oid, GetUserId()));
	if (spi_run_standalone(&update, values, NULL) > 0)
		ereport(NOTICE,
				(errmsg("jobq now calls %s instead of %s", signature, rename->old_signature),
				 errhint("To use another function, call jobq.set_handler().")));
}

/* Called after a statement that has succeeded. */
void
function_renames_apply(const FunctionRenameState *renames)
{
	ListCell *lc;

	foreach (lc, renames->entries)
	{
		CommandCounterIncrement();
		update_handler_signature(lfirst(lc));
	}
}
