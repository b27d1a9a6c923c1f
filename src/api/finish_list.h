/* finish_list.h: completes, fails or releases leased jobs */
#ifndef JOBQ_FINISH_LIST_H
#define JOBQ_FINISH_LIST_H

#include "datatype/timestamp.h"

#include "jobs/claims/lease.h"

typedef enum FinishFunction
{
	FINISH_COMPLETE,
	FINISH_FAIL,
	FINISH_RELEASE
} FinishFunction;

/* What a call does with all jobs of its list. How each of them has failed is in its LeaseItem. */
typedef struct FinishCall
{
	FinishFunction function;
	int64 delay;        /* for release, in microseconds */
	const text *reason; /* for release: why the worker returns the jobs; NULL: it does not say */
	bool no_handler;    /* for release: the worker has no handler for the jobs */
	TimestampTz until;  /* for suspend, which releases the job until then; otherwise 0 */
	/* For complete, if a handler has run the job: when it began. The lease began earlier. */
	TimestampTz began;
} FinishCall;

extern void finish_list(const FinishCall *call, LeaseItem *items, int n);

#endif
