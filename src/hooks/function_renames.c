/*-------------------------------------------------------------------------
 *
 * function_renames.c
 *		Update registered handlers when their function is renamed or moved to another schema.
 *
 * jobq_internal.handler refers to functions by signature rather than by OID. We collect the old
 * signatures while a statement is renaming a function or schema, and store the new ones once it has
 * finished. Collecting them before the statement starts would race with changes in other sessions.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

#include "admin/role_ddl.h"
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

/* Renames collected for the current statement, or NULL if it can't rename functions. */
static FunctionRenameState *current_renames = NULL;

/*
 * Prepare to collect renames for a utility statement. The caller must call function_renames_end()
 * afterward, even on error. Calls can nest, because event triggers can run further statements.
 */
void
function_renames_begin(FunctionRenameState *renames, Node *statement)
{
	bool can_rename = (IsA(statement, RenameStmt) || IsA(statement, AlterObjectSchemaStmt)) &&
					  OidIsValid(extension_oid_if_installed());

	*renames = (FunctionRenameState) {.outer = current_renames, .context = CurrentMemoryContext};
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

/*
 * Record the old signatures for an altered function or schema. Called from the object access hook,
 * while the syscache still shows the old name.
 */
void
function_renames_record(Oid catalog, Oid object)
{
	if (current_renames && catalog == ProcedureRelationId)
		record_function_rename(object);
	else if (current_renames && catalog == NamespaceRelationId)
		record_schema_rename(object);
}

/*
 * Point handlers at a renamed function's new signature, taking two security precautions.
 *
 * First, the new name may be that of a dropped function that is still registered as a handler. We
 * mark such a handler unconfirmed, unless both the function's owner and the current user have the
 * privileges of the handler's role.
 *
 * Second, a handler follows the rename only if the function's owner has the privileges of the
 * handler's role. Otherwise the owner could redirect the handler to any name.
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

/* Apply the collected renames. Called after the statement has succeeded. */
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
