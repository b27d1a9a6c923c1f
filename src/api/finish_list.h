/* finish_list.h: completes, fails or releases leased jobs */
#ifndef JOBQ_FINISH_LIST_H
#define JOBQ_FINISH_LIST_H

#include "datatype/timestamp.h"

#include "jobs/claims/lease.h"

typedef enum FinishAction
{
	FINISH_COMPLETE,
	FINISH_FAIL,
	FINISH_RELEASE
} FinishAction;

/* What a call does with all jobs of its list. How each of them has failed is in its LeaseItem. */
typedef struct FinishRequest
{
	FinishAction action;
	int64 delay_usecs;  /* for release, in microseconds */
	const text *reason; /* for release: why the worker returns the jobs; NULL: it does not say */
	bool no_handler;    /* for release: the worker has no handler for the jobs */
	TimestampTz suspend_until; /* for suspend, which releases the job until then; otherwise 0 */
	/* For complete, if a handler has run the job: when it began. The lease began earlier. */
	TimestampTz handler_started_at;
} FinishRequest;

extern void finish_leased_jobs(const FinishRequest *request, LeaseItem *items, int n);

#endif
