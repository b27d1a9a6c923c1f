/* finish_list.h: completes, fails or releases leased jobs */
#ifndef JOBQ_FINISH_LIST_H
#define JOBQ_FINISH_LIST_H

#include "datatype/timestamp.h"

#include "jobs/claims/lease.h"
#include "jobs/workflows/round.h"
#include "store/store_job.h"

typedef enum FinishAction
{
	FINISH_COMPLETE,
	FINISH_FAIL,
	FINISH_RELEASE
} FinishAction;

/* The action to apply to every job in a list. Per-job failure details are in LeaseItem. */
typedef struct FinishRequest
{
	FinishAction action;
	int64 delay_usecs;           /* release: delay before the jobs can run again */
	const text *reason;          /* release: the worker's explanation, or NULL */
	WorkerLacks lacks;           /* release: what keeps the worker from running the jobs */
	TimestampTz suspend_until;   /* release: if nonzero, suspend the job until this time */
	const text *wait;            /* release: describes the wait that suspends the job */
	const NextRound *next_round; /* release: if not NULL, the job continues as new */

	/*
	 * For FINISH_COMPLETE, the time when the in-database handler started, which is later than the
	 * start of the lease. 0 if the job wasn't run by such a handler.
	 */
	TimestampTz handler_started_at;
} FinishRequest;

extern void finish_leased_jobs(const FinishRequest *request, LeaseItem *items, int n);

#endif
