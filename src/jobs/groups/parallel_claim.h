/* parallel_claim.h: claims jobs from parallel groups in round-robin order */
#ifndef JOBQ_PARALLEL_CLAIM_H
#define JOBQ_PARALLEL_CLAIM_H

#include "nodes/pg_list.h"

#include "jobs/groups/group_lease.h"

/* The groups whose tickets a claim holds because they could start more jobs. */
typedef struct ParallelClaim
{
	List *groups;      /* in the order of their next turns */
	int last_priority; /* the claim takes no less urgent jobs; begins with PG_INT32_MAX */
} ParallelClaim;

extern int parallel_claim_first_turn(ParallelClaim *p, GroupClaim *claim, const Ticket *ticket,
									 int capacity, Ticket *jobs);
extern int parallel_claim_more_turns(ParallelClaim *p, GroupClaim *claim, int below, int capacity,
									 Ticket *jobs);
extern void parallel_claim_end(ParallelClaim *p, QueueInfo *queue, StoreTable *ready);

#endif
