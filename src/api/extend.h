/* extend.h: extends and checks leases for executors */
#ifndef JOBQ_EXTEND_H
#define JOBQ_EXTEND_H

#include "jobs/claims/lease.h"
#include "store/store_step.h"

extern TimestampTz extend_one(int64 job_id, int64 token, int64 lease);
extern ItemStatus extend_look(int64 job_id, int64 token);
extern void extend_keep(int64 job_id, int64 token);
extern void extend_assert(LeaseList *list, LeaseItem *item);
extern void extend_check_step(StepWrite result, int64 job_id, const QueueInfo *queue);

#endif
