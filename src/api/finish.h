/* finish.h: finishing jobs from an executor or another SQL function */
#ifndef JOBQ_FINISH_H
#define JOBQ_FINISH_H

#include "datatype/timestamp.h"
#include "fmgr.h"
#include "utils/jsonb.h"

#include "jobs/claims/lease.h"

extern LeaseItem *finish_complete_many(FunctionCallInfo fcinfo, int *n);

/* Call these functions between xact_call_begin() and xact_call_end(). */
extern bool finish_complete_one(int64 job_id, int64 token, Jsonb *result);
extern void finish_handler_run(int64 job_id, int64 token, Jsonb *result, TimestampTz started_at);
extern void finish_fail_one(int64 job_id, int64 token, const text *error, bool is_free,
							bool may_retry);
extern void finish_release_one(int64 job_id, int64 token);
extern bool finish_delay_one(int64 job_id, int64 token, int64 delay_usecs);
extern bool finish_suspend_one(int64 job_id, int64 token, TimestampTz until, const char *wait);

#endif
