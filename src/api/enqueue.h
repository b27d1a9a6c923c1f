/* enqueue.h: enqueueing a single job */
#ifndef JOBQ_ENQUEUE_H
#define JOBQ_ENQUEUE_H

#include "fmgr.h"

#include "api/enqueue_after.h"
#include "jobs/job_command.h"

extern void enqueue_init_fcinfo(FunctionCallInfo call);
extern Datum enqueue_one(FunctionCallInfo fcinfo, const char *function_name, bool opens_batch,
						 const DependencySpec *parent);
extern Datum enqueue_or_decline(FunctionCallInfo fcinfo, bool *declined);
extern int64 enqueue_command(QueueInfo *queue, FunctionCallInfo call, const char *function_name,
							 const JobCommand *command);

#endif
