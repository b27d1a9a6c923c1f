/* spi.h: SQL statements that run as the owner of jobq, with a fixed search path */
#ifndef JOBQ_SPI_H
#define JOBQ_SPI_H

#include "executor/spi.h"

#define SPI_MAX_ARGS 22

/* A statement whose plan the session keeps. Declare it static. */
typedef struct SpiStatement
{
	const char *sql;
	int result; /* the SPI_OK_... code that SPI must return */
	int nargs;
	Oid argtypes[SPI_MAX_ARGS];
	bool generic;    /* plan it once, not for each of the first values */
	bool indexed;    /* for spi_run(): plan it once, under spi_use_indexes() */
	SPIPlanPtr plan; /* NULL: not used yet */
} SpiStatement;

/* What spi_end() restores. */
typedef struct SpiScope
{
	Oid userid;
	int sec_context;
	int nestlevel;
	MemoryContext caller; /* for results that the caller needs after the scope */
} SpiScope;

extern Oid spi_owner(void);
extern void spi_begin(SpiScope *scope);
extern void spi_set_option(const char *name, const char *value);
extern void spi_use_indexes(void);
extern void spi_end(SpiScope *scope);
extern uint64 spi_run(SpiStatement *statement, Datum *values, const char *nulls);
extern uint64 spi_read(SpiStatement *statement, Datum *values, const char *nulls);
extern uint64 spi_run_alone(SpiStatement *statement, Datum *values, const char *nulls);
extern uint64 spi_run_once(const char *sql, int result, int nargs, Oid *argtypes, Datum *values,
						   const char *nulls);
extern Datum spi_value(uint64 row, int column, bool *isnull);
extern char *spi_text(uint64 row, int column);
extern int64 spi_number(uint64 row, int column);

#endif
