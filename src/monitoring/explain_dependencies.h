/* explain_dependencies.h: describes a pending job's dependencies for explain_job() */
#ifndef JOBQ_EXPLAIN_DEPENDENCIES_H
#define JOBQ_EXPLAIN_DEPENDENCIES_H

#include "monitoring/job_info.h"
#include "monitoring/reason.h"

extern void explain_dead_dependency(ReasonList *list, const char *kind, const char *name,
									const JobInfo *dependency);
extern bool dependency_is_in_cycle(int64 job_id, int64 on_job);
extern void explain_dependencies(ReasonList *list, const JobInfo *job, Snapshot snapshot);

#endif
