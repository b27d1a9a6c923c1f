/* spi.h: SQL statements that run as the owner of jobq, with a fixed search path */
#ifndef JOBQ_SPI_H
#define JOBQ_SPI_H

#include "executor/spi.h"

#define SPI_MAX_ARGS 22

/* A statement whose plan the session keeps. Declare it static. */
typedef struct SpiStatement
{
	const char *sql;
	int expected; /* the SPI_OK_... code that SPI must return */
	int nargs;
	Oid argtypes[SPI_MAX_ARGS];
	bool generic_plan;     /* plan it once, not for each of the first values */
	bool force_index_scan; /* for spi_run(): plan it once, under spi_force_index_scans() */
	SPIPlanPtr plan;       /* NULL: not used yet */
} SpiStatement;

/* What spi_end() restores. */
typedef struct SpiScope
{
	Oid userid;
	int sec_context;
	int guc_nestlevel;
	MemoryContext caller_context; /* for results that the caller needs after the scope */
} SpiScope;

extern Oid spi_table_owner(void);
extern void spi_begin(SpiScope *scope);
extern void spi_set_option(const char *name, const char *value);
extern void spi_force_index_scans(void);
extern void spi_end(SpiScope *scope);
extern uint64 spi_run(SpiStatement *statement, Datum *values, const char *nulls);
extern uint64 spi_run_read_only(SpiStatement *statement, Datum *values, const char *nulls);
extern uint64 spi_run_standalone(SpiStatement *statement, Datum *values, const char *nulls);
extern uint64 spi_run_uncached(const char *sql, int expected, int nargs, Oid *argtypes,
							   Datum *values, const char *nulls);
extern Datum spi_value(uint64 row, int column, bool *isnull);
extern char *spi_text(uint64 row, int column);
extern int64 spi_int64(uint64 row, int column);

#endif
