/*-------------------------------------------------------------------------
 *
 * spi.c
 *		SPI wrappers for running SQL statements outside the hot paths.
 *
 * Between spi_begin() and spi_end(), the session runs as the owner of jobq's tables, so the calling
 * role needs no privileges on them. Unqualified functions, operators and types resolve only in
 * pg_catalog. After an error, transaction or subtransaction abort restores the user ID and GUCs,
 * and closes the SPI connection.
 *
 * JIT compilation is disabled. The planner cannot tell that these statements read few rows, and
 * compiling one can take a hundred times as long as running it.
 *
 * Each statement sees everything committed before it started, regardless of the isolation level, so
 * callers rely on locks rather than on a stable snapshot. The exception is spi_run_read_only(),
 * which uses the caller's snapshot.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "cache/installation.h"
#include "cache/spi.h"

/* Return the role that owns jobq's tables. */
Oid
spi_table_owner(void)
{
	HeapTuple tuple =
		SearchSysCache1(RELOID, ObjectIdGetDatum(installation_table_oid(TABLE_QUEUE)));
	Oid owner;

	if (!HeapTupleIsValid(tuple))
		installation_dropped_error();
	owner = ((Form_pg_class) GETSTRUCT(tuple))->relowner;
	ReleaseSysCache(tuple);
	return owner;
}

/* Set a GUC for the rest of the current SPI scope. */
void
spi_set_option(const char *name, const char *value)
{
	(void) set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
							 false);
}

/*
 * Force plain index scans for the rest of the current SPI scope. Use this when a LIMIT or a key is
 * supposed to bound the work: the statistics underestimate large queues (see tables.sql), and a
 * cached plan may date from when the tables were small.
 */
void
spi_force_index_scans(void)
{
	spi_set_option("enable_seqscan", "off");
	spi_set_option("enable_bitmapscan", "off");
}

/*
 * Open an SPI scope for running SQL statements. Scopes cannot be nested. The caller must have
 * called check_call_allowed() in this transaction.
 *
 * Our statements refer to tables by name, so we acquire a lock that blocks DROP EXTENSION.
 * Otherwise the database owner could substitute tables with the same names, whose triggers would
 * run with our privileges.
 */
void
spi_begin(SpiScope *scope)
{
	Assert(IsTransactionState());

	LockRelationOid(installation_table_oid(TABLE_QUEUE), AccessShareLock);
	scope->caller_context = CurrentMemoryContext;
	GetUserIdAndSecContext(&scope->userid, &scope->sec_context);
	SetUserIdAndSecContext(spi_table_owner(), scope->sec_context | SECURITY_LOCAL_USERID_CHANGE);
	scope->guc_nestlevel = NewGUCNestLevel();
	spi_set_option("search_path", "pg_catalog, pg_temp");
	spi_set_option("jit", "off");
	if (quote_all_identifiers)
		/* Extra quoting would keep function signatures from matching the ones we have stored. */
		spi_set_option("quote_all_identifiers", "off");
	if (SPI_connect() != SPI_OK_CONNECT)
		elog(ERROR, "SPI_connect failed");
}

/* Close an SPI scope, freeing its memory and restoring the user ID and GUCs. */
void
spi_end(SpiScope *scope)
{
	if (SPI_finish() != SPI_OK_FINISH)
		elog(ERROR, "SPI_finish failed");
	AtEOXact_GUC(true, scope->guc_nestlevel);
	SetUserIdAndSecContext(scope->userid, scope->sec_context);
	MemoryContextSwitchTo(scope->caller_context);
}

/* Execute a plan with a fresh snapshot. Returns the number of rows processed. */
static uint64
run_plan(SPIPlanPtr plan, const char *sql, int expected, Datum *values, const char *nulls)
{
	Snapshot snapshot;
	int code;

	Assert(InLocalUserIdChange());

	CommandCounterIncrement();
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	code = SPI_execute_snapshot(plan, values, nulls, snapshot, InvalidSnapshot, false, true, 0);
	UnregisterSnapshot(snapshot);
	if (code != expected)
		elog(ERROR, "SPI returned %s instead of %s for statement: %s", SPI_result_code_string(code),
			 SPI_result_code_string(expected), sql);
	return SPI_processed;
}

/* Return a statement's cached plan, preparing it on first use. */
static SPIPlanPtr
get_cached_plan(SpiStatement *statement)
{
	if (statement->plan == NULL)
	{
		bool generic = statement->generic_plan || statement->force_index_scan;
		SPIPlanPtr plan = SPI_prepare_cursor(statement->sql, statement->nargs, statement->argtypes,
											 generic ? CURSOR_OPT_GENERIC_PLAN : 0);

		if (plan == NULL || SPI_keepplan(plan) != 0)
			elog(ERROR, "could not prepare statement (%s): %s", SPI_result_code_string(SPI_result),
				 statement->sql);
		statement->plan = plan;
	}
	return statement->plan;
}

/*
 * Execute a statement in the current SPI scope, and return the number of rows processed. Result
 * rows can be read with spi_value() until the next statement is executed.
 *
 * nulls follows the SPI convention: one character per value, 'n' for null and ' ' otherwise. Pass
 * NULL if no value is null.
 */
uint64
spi_run(SpiStatement *statement, Datum *values, const char *nulls)
{
	int nestlevel = 0;
	uint64 processed;

	if (statement->force_index_scan)
	{
		nestlevel = NewGUCNestLevel();
		spi_force_index_scans();
	}
	processed =
		run_plan(get_cached_plan(statement), statement->sql, statement->expected, values, nulls);
	if (statement->force_index_scan)
		AtEOXact_GUC(true, nestlevel);
	return processed;
}

/* Like spi_run(), but runs a SELECT with the active snapshot, as STABLE functions must. */
uint64
spi_run_read_only(SpiStatement *statement, Datum *values, const char *nulls)
{
	Assert(ActiveSnapshotSet());

	if (SPI_execute_plan(get_cached_plan(statement), values, nulls, true, 0) != SPI_OK_SELECT)
		elog(ERROR, "could not execute read-only query: %s", statement->sql);
	return SPI_processed;
}

/*
 * Like spi_run(), but opens and closes its own SPI scope, so only the row count is available to the
 * caller.
 */
uint64
spi_run_standalone(SpiStatement *statement, Datum *values, const char *nulls)
{
	SpiScope scope;
	uint64 processed;

	spi_begin(&scope);
	processed = spi_run(statement, values, nulls);
	spi_end(&scope);
	return processed;
}

/* Like spi_run(), but for dynamically built SQL. The plan is not cached. */
uint64
spi_run_uncached(const char *sql, int expected, int nargs, Oid *argtypes, Datum *values,
				 const char *nulls)
{
	SPIPlanPtr plan = SPI_prepare(sql, nargs, argtypes);
	uint64 processed;

	if (plan == NULL)
		elog(ERROR, "could not prepare statement (%s): %s", SPI_result_code_string(SPI_result),
			 sql);
	processed = run_plan(plan, sql, expected, values, nulls);
	SPI_freeplan(plan);
	return processed;
}

/*
 * Fetch a value from the last statement's result. Rows are numbered from 0, and columns from 1. The
 * value is valid until spi_end().
 */
Datum
spi_value(uint64 row, int column, bool *isnull)
{
	if (row >= SPI_processed || SPI_tuptable == NULL)
		elog(ERROR, "row " UINT64_FORMAT " is out of range for SPI result", row);
	return SPI_getbinval(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, column, isnull);
}

/* Fetch a text column as a palloc'd string. Returns NULL if the value is null. */
char *
spi_text(uint64 row, int column)
{
	bool isnull;
	Datum datum = spi_value(row, column, &isnull);

	return isnull ? NULL : TextDatumGetCString(datum);
}

/* Fetch a bigint or timestamptz column. Returns 0 if the value is null. */
int64
spi_int64(uint64 row, int column)
{
	bool isnull;
	Datum datum = spi_value(row, column, &isnull);

	return isnull ? 0 : DatumGetInt64(datum);
}
