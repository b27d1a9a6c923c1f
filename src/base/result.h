/* result.h: support for set-returning functions */
#ifndef JOBQ_RESULT_H
#define JOBQ_RESULT_H

#include "fmgr.h"
#include "funcapi.h"

/*
 * Set up a materialized set-returning function, filling in setResult and setDesc in its
 * ReturnSetInfo. Raises 0A000 if called in a context that cannot accept a set.
 *
 * We use the tuple descriptor that the calling statement expects rather than the catalog's, because
 * an extension update may have added a column since the statement started.
 */
static inline void
result_set_init(FunctionCallInfo fcinfo)
{
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
}

#endif
