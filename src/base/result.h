/* result.h: how an SQL function returns rows */
#ifndef JOBQ_RESULT_H
#define JOBQ_RESULT_H

#include "fmgr.h"
#include "funcapi.h"

/*
 * Prepares a set-returning function for its rows: sets setResult and setDesc of its ReturnSetInfo.
 * Raises 0A000 if the caller cannot take a set.
 *
 * The rows get the columns that the calling statement expects, and not those in the catalog. An
 * update of the extension may have added one since the statement has begun.
 */
static inline void
result_set_init(FunctionCallInfo fcinfo)
{
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
}

#endif
