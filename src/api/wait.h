/* wait.h: waiting for a job to become available or to finish */
#ifndef JOBQ_WAIT_H
#define JOBQ_WAIT_H

#include "access/tupdesc.h"
#include "datatype/timestamp.h"
#include "fmgr.h"

#include "api/queue_set.h"
#include "base/lanes.h"

#define WAIT_MAX_USECS (INT64CONST(24) * USECS_PER_HOUR)

/* True if the last dequeue of this session got nothing because its worker is drained. */
extern bool wait_after_drain;

/* Returns true if the session need not wait any longer. */
typedef bool (*WaitCheck)(void *arg);

extern bool wait_for_set(QueueSet *set, GroupChoice groups, int64 usecs, WaitCheck check, void *arg,
						 QueueSlot **next_claim);
extern bool wait_unwoken(int64 usecs, WaitCheck check, void *arg);
extern bool wait_for_job(int64 job_id, int64 usecs, WaitCheck check, void *arg);

extern void wait_check_call(FunctionCallInfo fcinfo, const char *procedure, const char *hint);
extern TupleDesc wait_begin_call(FunctionCallInfo fcinfo);
extern void wait_end_call(void);

#endif
