/* late_completion.h: completes or fails jobs whose lease has expired */
#ifndef JOBQ_LATE_COMPLETION_H
#define JOBQ_LATE_COMPLETION_H

#include "jobs/claims/lease.h"
#include "jobs/transition.h"

extern void late_completion_revoke_token(TupleTableSlot *job);
extern LeaseItemStatus late_completion_apply(JobTables *tables, LeaseItem *item);

#endif
