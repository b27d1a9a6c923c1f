/* dependency_resolve.h: what a commit does for jobs that wait for others */
#ifndef JOBQ_DEPENDENCY_RESOLVE_H
#define JOBQ_DEPENDENCY_RESOLVE_H

/* How the commit of the scheduler resolves dependents, and what it has done. */
typedef struct SchedulerResolveState
{
	bool wait_for_locks; /* it waits for the locks of jobs, as other commits do */
	bool skipped_locked; /* it has left a job because another commit had locked it */
	int nchanged;        /* rows of jobq_internal.dependency */
	int ndeferred;       /* rows that it has written for resolve_dependents.c */
} SchedulerResolveState;

extern SchedulerResolveState scheduler_resolve_state;

extern void dependency_resolve(bool prepare, bool unlimited);

#endif
