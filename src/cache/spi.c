/*-------------------------------------------------------------------------
 *
 * spi.c
 *		Runs SQL statements through SPI, for infrequent work.
 *
 * Between spi_begin() and spi_end(), the session acts as the owner of jobq's tables, so a role
 * needs no privileges on them. It finds functions, operators and types only in pg_catalog. After an
 * error, the end of the transaction or subtransaction restores the user and the options, and closes
 * the SPI connection.
 *
 * JIT compilation is disabled. The planner cannot tell that these statements read few rows, and
 * compiling one can take a hundred times as long as running it.
 *
 * A statement sees everything that was committed before it began, whatever the isolation level.
 * Callers rely on locks, not on an old snapshot. Only spi_run_read_only() keeps the snapshot of its caller.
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

/* Returns the role that owns the tables of jobq. */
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

/* Sets an option until the end of the scope. */
void
spi_set_option(const char *name, const char *value)
{
	(void) set_config_option(name, value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
							 false);
}

/*
 * Makes the scope's statements use plain index scans. Use it where a LIMIT or a key should bound
 * the work: the statistics understate a large queue (see tables.sql), and a kept plan may date from
 * a time when the tables were small.
 */
void
spi_force_index_scans(void)
{
	spi_set_option("enable_seqscan", "off");
	spi_set_option("enable_bitmapscan", "off");
}

/*
 * Begins a scope in which SQL statements can run. The caller has called check_call_allowed() in this
 * transaction. Scopes cannot be nested.
 *
 * The statements find the tables by their names. So the extension must not be dropped from here on:
 * the owner of the database could create tables with these names, and triggers on them.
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
		spi_set_option("quote_all_identifiers", "off"); /* for the signatures of functions */
	if (SPI_connect() != SPI_OK_CONNECT)
		elog(ERROR, "SPI_connect failed");
}

/* Ends the scope. Frees the memory of its statements, and restores the user and the options. */
void
spi_end(SpiScope *scope)
{
	if (SPI_finish() != SPI_OK_FINISH)
		elog(ERROR, "SPI_finish failed");
	AtEOXact_GUC(true, scope->guc_nestlevel);
	SetUserIdAndSecContext(scope->userid, scope->sec_context);
	MemoryContextSwitchTo(scope->caller_context);
}

/* Runs a plan with a new snapshot. Returns the number of processed rows. */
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

/* Returns the plan of a statement, which the session keeps. */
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
 * Runs a statement inside a scope. Returns the number of processed rows. Until the next statement,
 * spi_value() reads the rows that it has returned.
 *
 * nulls is NULL, or has a character for each value: 'n' if it is null, otherwise a space.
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

/* Does the same for a SELECT, but with the active snapshot, as a stable function must. */
uint64
spi_run_read_only(SpiStatement *statement, Datum *values, const char *nulls)
{
	Assert(ActiveSnapshotSet());

	if (SPI_execute_plan(get_cached_plan(statement), values, nulls, true, 0) != SPI_OK_SELECT)
		elog(ERROR, "could not execute read-only query: %s", statement->sql);
	return SPI_processed;
}

/*
 * Runs a statement in a scope of its own. Returns the number of rows processed, but the rows
 * themselves cannot be read.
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

/* Does the same as spi_run() for a statement that is built at run time. Does not keep its plan. */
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
 * Returns a column of a row that the last statement has returned. Rows count from 0, columns
 * from 1. The value is valid until spi_end().
 */
Datum
spi_value(uint64 row, int column, bool *isnull)
{
	if (row >= SPI_processed || SPI_tuptable == NULL)
		elog(ERROR, "row " UINT64_FORMAT " is out of range for SPI result", row);
	return SPI_getbinval(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, column, isnull);
}

/* Returns a copy of a text column in the current memory context, or NULL. */
char *
spi_text(uint64 row, int column)
{
	bool isnull;
	Datum datum = spi_value(row, column, &isnull);

	return isnull ? NULL : TextDatumGetCString(datum);
}

/* Returns a bigint or timestamptz column, or 0 if it is null. */
int64
spi_int64(uint64 row, int column)
{
	bool isnull;
	Datum datum = spi_value(row, column, &isnull);

	return isnull ? 0 : DatumGetInt64(datum);
}
