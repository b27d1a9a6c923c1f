/* parallel_claim.h: claims jobs from parallel groups in round-robin order */
#ifndef JOBQ_PARALLEL_CLAIM_H
#define JOBQ_PARALLEL_CLAIM_H

#include "nodes/pg_list.h"

#include "jobs/groups/group_lease.h"

/* The groups whose tickets a claim holds because they could start more jobs. */
typedef struct ParallelClaimState
{
	List *held_groups;  /* in the order of their next turns */
	int priority_limit; /* the claim takes no less urgent jobs; begins with PG_INT32_MAX */
} ParallelClaimState;

extern int parallel_claim_first_turn(ParallelClaimState *state, GroupClaimState *claim,
									 const Ticket *ticket, int capacity, Ticket *jobs);
extern int parallel_claim_more_turns(ParallelClaimState *state, GroupClaimState *claim,
									 int priority_bound, int capacity, Ticket *jobs);
extern void parallel_claim_end(ParallelClaimState *state, QueueInfo *queue, StoreTable *ready);

#endif
