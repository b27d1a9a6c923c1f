/* dependency_resolve.h: what a commit does for jobs that wait for others */
#ifndef JOBQ_DEPENDENCY_RESOLVE_H
#define JOBQ_DEPENDENCY_RESOLVE_H

/* How the commit of the scheduler resolves dependents, and what it has done. */
typedef struct SchedulerCommit
{
	bool waits;   /* it waits for the locks of jobs, as other commits do */
	bool refused; /* it has left a job because another commit had locked it */
	int changed;  /* rows of jobq_internal.dependency */
	int left;     /* rows that it has written for resolve_dependents.c */
} SchedulerCommit;

extern SchedulerCommit scheduler_commit;

extern void dependency_resolve(bool prepare, bool unlimited);

#endif
