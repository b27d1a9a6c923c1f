/* spi.h: run SQL statements as the owner of jobq's tables, with a safe search_path */
#ifndef JOBQ_SPI_H
#define JOBQ_SPI_H

#include "executor/spi.h"

#define SPI_MAX_ARGS 22

/* A statement whose plan is cached for the life of the session. Must be declared static. */
typedef struct SpiStatement
{
	const char *sql;
	int expected; /* expected SPI_OK_... result code */
	int nargs;
	Oid argtypes[SPI_MAX_ARGS];
	bool generic_plan;     /* force a generic plan */
	bool force_index_scan; /* force a generic plan with index scans (spi_run() only) */
	SPIPlanPtr plan;       /* NULL until first use */
} SpiStatement;

/* State saved by spi_begin() and restored by spi_end(). */
typedef struct SpiScope
{
	Oid userid;
	int sec_context;
	int guc_nestlevel;
	MemoryContext caller_context; /* for results that must outlive the scope */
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
