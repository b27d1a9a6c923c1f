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

typedef struct Rename
{
	Oid function;
	char old_signature[FLEXIBLE_ARRAY_MEMBER];
} Rename;

/* Where the running statement collects its renames, or NULL if it can have none. */
static Renames *noted = NULL;

/*
 * Called before each utility statement. function_renames_end() must follow, also if it fails.
 * Statements nest, because an event trigger can run others.
 */
void
function_renames_begin(Renames *renames, Node *statement)
{
	bool can_rename = (IsA(statement, RenameStmt) || IsA(statement, AlterObjectSchemaStmt)) &&
					  OidIsValid(extension_if_complete());

	*renames = (Renames){.outer = noted, .context = CurrentMemoryContext};
	noted = can_rename ? renames : NULL;
}

void
function_renames_end(const Renames *renames)
{
	noted = renames->outer;
}

static void
note_function(Oid function)
{
	MemoryContext caller;
	char *signature;
	Rename *rename;

	if (!function_may_be_used(function))
		return;
	signature = function_signature(function);
	caller = MemoryContextSwitchTo(noted->context);
	rename = palloc(sizeof(Rename) + strlen(signature) + 1);
	rename->function = function;
	strcpy(rename->old_signature, signature);
	noted->list = lappend(noted->list, rename);
	MemoryContextSwitchTo(caller);
}

static void
note_schema(Oid schema)
{
	Relation rel = table_open(ProcedureRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_proc_pronamespace, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(schema));
	scan = systable_beginscan(rel, InvalidOid, false, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		note_function(((Form_pg_proc) GETSTRUCT(tuple))->oid);
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
}

/* Called when the server has changed an object, while its caches still have the old name. */
void
function_renames_note(Oid catalog, Oid object)
{
	if (noted && catalog == ProcedureRelationId)
		note_function(object);
	else if (noted && catalog == NamespaceRelationId)
		note_schema(object);
}

/*
 * The function may have got the name of one that was dropped. It runs in that one's place only if
 * its owner and the current user have the privileges of the role. And a role does not follow a
 * function whose owner lacks its privileges, or that owner could lead it to any name.
 */
static void
follow(const Rename *rename)
{
	static SpiStatement update = {
		.sql = "WITH follower AS (SELECT r.rolname::text FROM pg_roles r, pg_proc p"
			   " WHERE p.oid = $3 AND pg_has_role(p.proowner, r.oid, 'USAGE'))"
			   " UPDATE jobq_internal.handler SET handler = $2"
			   " WHERE handler = $1 AND role::text IN (TABLE follower)",
		.result = SPI_OK_UPDATE,
		.nargs = 3,
		.argtypes = {TEXTOID, TEXTOID, OIDOID}};
	char *signature = function_signature(rename->function);
	Datum values[] = {CStringGetTextDatum(rename->old_signature), CStringGetTextDatum(signature),
					  ObjectIdGetDatum(rename->function)};

	if (strcmp(signature, rename->old_signature) == 0 || !installation_is_complete())
		return;
	code_unconfirm(
		psprintf("function = %u AND (wrong_owner OR NOT pg_has_role(%u::oid, role_oid, 'USAGE'))",
				 rename->function, GetUserId()));
	if (spi_run_alone(&update, values, NULL) > 0)
		ereport(NOTICE,
				(errmsg("jobq now calls %s instead of %s", signature, rename->old_signature),
				 errhint("To use another function, call jobq.set_handler().")));
}

/* Called after a statement that has succeeded. */
void
function_renames_follow(const Renames *renames)
{
	ListCell *lc;

	foreach (lc, renames->list)
	{
		CommandCounterIncrement();
		follow(lfirst(lc));
	}
}
