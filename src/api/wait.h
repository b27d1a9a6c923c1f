/* wait.h: waiting for a job to become available or to finish */
#ifndef JOBQ_WAIT_H
#define JOBQ_WAIT_H

#include "access/tupdesc.h"
#include "datatype/timestamp.h"
#include "fmgr.h"

#include "api/queue_set.h"
#include "base/lanes.h"

#define WAIT_MAX_USECS (INT64CONST(24) * USECS_PER_HOUR)

/* True if this session's last dequeue was made by a drained worker. */
extern bool worker_was_drained;

/* Callback that returns true to stop waiting. */
typedef bool (*WaitCheckCallback)(void *arg);

extern bool wait_for_queue_set(QueueSet *set, GroupFilter groups, int64 usecs,
							   WaitCheckCallback check, void *arg, QueueSlot **handover_slot);
extern bool wait_by_polling(int64 usecs, WaitCheckCallback check, void *arg);
extern bool wait_for_job(int64 job_id, int64 usecs, WaitCheckCallback check, void *arg);

extern void wait_require_nonatomic(FunctionCallInfo fcinfo, const char *procedure,
								   const char *hint);
extern TupleDesc wait_procedure_begin(FunctionCallInfo fcinfo);
extern void wait_procedure_end(void);

#endif
