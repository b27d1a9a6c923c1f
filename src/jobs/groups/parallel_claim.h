/* parallel_claim.h: claims jobs from parallel groups in round-robin order */
#ifndef JOBQ_PARALLEL_CLAIM_H
#define JOBQ_PARALLEL_CLAIM_H

#include "nodes/pg_list.h"

#include "jobs/groups/group_lease.h"

/* Parallel groups whose tickets a claim is holding because they can supply more jobs */
typedef struct ParallelClaimState
{
	List *held_groups;  /* list of HeldGroup, in round-robin order */
	int priority_limit; /* highest priority number we may claim; initially PG_INT32_MAX */
} ParallelClaimState;

extern int parallel_claim_first_turn(ParallelClaimState *state, GroupClaimState *claim,
									 const Ticket *ticket, int capacity, Ticket *jobs);
extern int parallel_claim_more_turns(ParallelClaimState *state, GroupClaimState *claim,
									 int priority_bound, int capacity, Ticket *jobs);
extern void parallel_claim_end(ParallelClaimState *state, QueueInfo *queue, StoreTable *ready);

#endif
