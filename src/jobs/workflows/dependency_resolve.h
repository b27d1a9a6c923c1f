/* dependency_resolve.h: resolving job dependencies at pre-commit */
#ifndef JOBQ_DEPENDENCY_RESOLVE_H
#define JOBQ_DEPENDENCY_RESOLVE_H

/* Options and results for dependency_resolve() when it runs in the scheduler */
typedef struct SchedulerResolveState
{
	bool wait_for_locks; /* in: wait for job locks, as regular backends do */
	bool skipped_locked; /* out: a job was deferred because it was locked */
	int nchanged;        /* out: number of jobq_internal.dependency rows modified */
	int ndeferred;       /* out: number of work items left for resolve_dependents.c */
} SchedulerResolveState;

extern SchedulerResolveState scheduler_resolve_state;

extern void dependency_resolve(bool prepare, bool unlimited);

#endif
