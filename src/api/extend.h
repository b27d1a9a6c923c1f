/* extend.h: extending and validating leases */
#ifndef JOBQ_EXTEND_H
#define JOBQ_EXTEND_H

#include "fmgr.h"

#include "jobs/claims/lease.h"
#include "store/store_step.h"

extern PGDLLEXPORT Datum jobq_log(PG_FUNCTION_ARGS);
extern PGDLLEXPORT Datum jobq_set_cost(PG_FUNCTION_ARGS);
extern PGDLLEXPORT Datum jobq_step_with_status(PG_FUNCTION_ARGS);

extern TimestampTz extend_job_lease(int64 job_id, int64 token, int64 lease_usecs);
extern void extend_write_run_log(int64 job_id, int64 token);
extern LeaseItemStatus extend_peek_status(int64 job_id, int64 token);
extern void require_lease_and_lock_job(int64 job_id, int64 token);
extern void require_lease(LeaseList *list, LeaseItem *item);
extern QueueInfo *require_lease_queue(LeaseList *list, LeaseItem *item);
extern void check_step_write_result(StepWriteResult result, int64 job_id, const QueueInfo *queue);

#endif
