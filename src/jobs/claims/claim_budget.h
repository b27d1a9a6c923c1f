/* claim_budget.h: limits on the total size and cost of the jobs returned by one call */
#ifndef JOBQ_CLAIM_BUDGET_H
#define JOBQ_CLAIM_BUDGET_H

#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_ticket.h"

#define CLAIM_NO_BYTE_LIMIT PG_INT64_MAX

/* Size and cost budget for one call. Fill in the limits, and call claim_budget_end() when done. */
typedef struct ClaimBudget
{
	int64 bytes_remaining; /* CLAIM_NO_BYTE_LIMIT if unlimited */
	int64 bytes_per_job;   /* byte limit divided by the number of jobs requested */
	int64 max_cost;        /* cost allowed by the queue's rate limits; 0 if unlimited */
	int64 total_cost;      /* cost claimed so far; tracked only if max_cost > 0 */
	StoreTable *job_table; /* opened on first use */
	TupleTableSlot *slot;
} ClaimBudget;

/* Has the budget been used up? A NULL budget is unlimited. */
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
