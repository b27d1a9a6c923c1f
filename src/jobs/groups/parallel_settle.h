/* parallel_settle.h: decides before a commit what a parallel group does next */
#ifndef JOBQ_PARALLEL_SETTLE_H
#define JOBQ_PARALLEL_SETTLE_H

#include "jobs/groups/group_ticket.h"

extern void parallel_settle(BacklogCommit *c, GroupWork *g);

#endif
