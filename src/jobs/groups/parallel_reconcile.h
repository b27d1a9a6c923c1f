/* parallel_reconcile.h: reconciling parallel groups at pre-commit */
#ifndef JOBQ_PARALLEL_RECONCILE_H
#define JOBQ_PARALLEL_RECONCILE_H

#include "jobs/groups/group_ticket.h"

extern void parallel_reconcile_group(GroupCommitState *state, GroupCommitEntry *group);

#endif
