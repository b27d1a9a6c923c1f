/* enqueue.h: enqueues one job */
#ifndef JOBQ_ENQUEUE_H
#define JOBQ_ENQUEUE_H

#include "fmgr.h"

extern void enqueue_init_call(FunctionCallInfo call);
extern Datum enqueue_one(FunctionCallInfo fcinfo, const char *function_name, bool opens,
						 int64 parent);

#endif
