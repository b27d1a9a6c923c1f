/* explain_cancellation.h: explain why a job was cancelled, and which job has replaced it */
#ifndef JOBQ_EXPLAIN_CANCELLATION_H
#define JOBQ_EXPLAIN_CANCELLATION_H

#include "monitoring/job_info.h"
#include "monitoring/reason.h"

extern void explain_cancellation(ReasonList *list, const JobInfo *job, Snapshot snapshot);
extern void explain_key_owner(ReasonList *list, const JobInfo *job, Snapshot snapshot);

#endif
