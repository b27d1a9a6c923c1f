/* explain_workflow.h: describe a job's batch, dead children and saved failures */
#ifndef JOBQ_EXPLAIN_WORKFLOW_H
#define JOBQ_EXPLAIN_WORKFLOW_H

#include "monitoring/job_info.h"
#include "monitoring/reason.h"

extern void explain_workflow(ReasonList *list, const JobInfo *job, Snapshot snapshot);

#endif
