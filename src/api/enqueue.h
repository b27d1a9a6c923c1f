/* enqueue.h: enqueues one job */
#ifndef JOBQ_ENQUEUE_H
#define JOBQ_ENQUEUE_H

#include "jobq.h"

/* A job that spawn() enqueues. */
typedef struct Child
{
	int64 id; /* the id that it gets, unless it is a duplicate */
	int64 parent;
} Child;

extern void enqueue_init_call(FunctionCallInfo call);
extern Datum enqueue_one(FunctionCallInfo fcinfo, const char *function_name, bool opens,
						 const Child *child);

#endif
