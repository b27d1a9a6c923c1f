/* claim_budget.h: limits the size and the cost of what one call delivers */
#ifndef JOBQ_CLAIM_BUDGET_H
#define JOBQ_CLAIM_BUDGET_H

#include "cache/queue_cache.h"
#include "store/store.h"

#define CLAIM_NO_BYTE_LIMIT PG_INT64_MAX

/* How much more a call may deliver. Set the limits, and end with claim_budget_end(). */
typedef struct ClaimBudget
{
	int64 bytes_remaining; /* that are left; CLAIM_NO_BYTE_LIMIT: no limit */
	int64 bytes_per_job;   /* this limit is not reached if all jobs have so many bytes */
	int64 max_cost;        /* for which the rates of the queue have room; 0: no limit */
	int64 total_cost;      /* of the jobs so far, if there is a limit */
	StoreTable *job_table; /* opened when it is first needed */
	TupleTableSlot *slot;
} ClaimBudget;

/* Returns true if the call must take no more jobs. NULL: it has no limit. */
static inline bool
claim_budget_exhausted(const ClaimBudget *budget)
{
	return budget && (budget->bytes_remaining <= 0 ||
					  (budget->max_cost > 0 && budget->total_cost >= budget->max_cost));
}

extern void claim_budget_charge(ClaimBudget *budget, QueueInfo *queue, Snapshot snapshot,
								Ticket *ticket);
extern void claim_budget_end(ClaimBudget *budget);

#endif
