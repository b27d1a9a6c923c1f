/*-------------------------------------------------------------------------
 *
 * timeline.c
 *		jobq._timeline(): the attempts, steps and waits of a job, with their times.
 *
 * The statement is the function timeline_rows() in src/sql/steps.sql. It reads tables that the
 * user may not read, so this file checks the privilege and runs it as the owner of jobq.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

#include "cache/installation.h"
#include "cache/spi.h"
#include "monitoring/job_info.h"

PG_FUNCTION_INFO_V1(jobq_timeline);

/* _timeline(job_id): returns no row if there is no such job that the current user may read. */
Datum
jobq_timeline(PG_FUNCTION_ARGS)
{
	static SpiStatement read = {.sql = "SELECT * FROM jobq_internal.timeline_rows($1)",
								.result = SPI_OK_SELECT,
								.nargs = 1,
								.argtypes = {INT8OID},
								.generic = true};
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	JobInfo *job;
	SpiScope scope;
	uint64 n;

	(void) call_check("_timeline", CALL_READS);
	InitMaterializedSRF(fcinfo, 0);
	job = PG_ARGISNULL(0) ? NULL : job_info_find(PG_GETARG_INT64(0), GetActiveSnapshot());
	if (job == NULL)
		return (Datum) 0;
	job_info_end(job);
	spi_begin(&scope);
	n = spi_run(&read, &PG_GETARG_DATUM(0), NULL);
	for (uint64 row = 0; row < n; row++)
		tuplestore_puttuple(rsinfo->setResult, SPI_tuptable->vals[row]);
	spi_end(&scope);
	return (Datum) 0;
}
