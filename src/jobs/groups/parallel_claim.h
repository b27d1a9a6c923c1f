/* parallel_claim.h: claims jobs from parallel groups in round-robin order */
#ifndef JOBQ_PARALLEL_CLAIM_H
#define JOBQ_PARALLEL_CLAIM_H

#include "nodes/pg_list.h"

#include "jobs/groups/group_lease.h"
#include "store/store_ticket.h"

/*
 * State for claiming from parallel groups. If a group can supply more jobs after its turn, we hold
 * on to its ticket until the claim ends.
 */
typedef struct ParallelClaimState
{
	List *held_groups; /* list of HeldGroup, in round-robin order */
	/* Don't claim jobs whose priority number is greater than this. Initially PG_INT32_MAX. */
	int priority_limit;
} ParallelClaimState;

extern int parallel_claim_first_turn(ParallelClaimState *state, GroupClaimState *claim,
									 const Ticket *ticket, int capacity, Ticket *jobs);
extern int parallel_claim_more_turns(ParallelClaimState *state, GroupClaimState *claim,
									 int priority_bound, int capacity, Ticket *jobs);
extern void parallel_claim_end(ParallelClaimState *state, QueueInfo *queue, StoreTable *ready);

#endif
