/* parallel_reconcile.h: decides before a commit what a parallel group does next */
#ifndef JOBQ_PARALLEL_RECONCILE_H
#define JOBQ_PARALLEL_RECONCILE_H

#include "jobs/groups/group_ticket.h"

extern void parallel_reconcile_group(GroupCommitState *state, GroupCommitEntry *group);

#endif
