/* dequeue.h: takes jobs */
#ifndef JOBQ_DEQUEUE_H
#define JOBQ_DEQUEUE_H

#include "jobq.h"

#include "api/delivery.h"
#include "jobs/claim.h"

extern int64 dequeue_read_args(FunctionCallInfo fcinfo, int first_arg, ClaimRequest *request);
extern bool dequeue_is_drained(ClaimRequest *request, text *queue_name, int64 *wait);
extern void dequeue_tell_drained(const ClaimRequest *request);
extern int dequeue_once(const ClaimRequest *request, Deliveries *out, bool *may_be_lost);

extern int dequeue_for_executor(const ClaimRequest *request, Tuplestorestate *result,
								TupleDesc desc);

#endif
