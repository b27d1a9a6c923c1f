/* cancel.h: cancels active and dead jobs, and the members and children of cancelled jobs */
#ifndef JOBQ_CANCEL_H
#define JOBQ_CANCEL_H

#include "jobs/transition.h"
#include "store/store.h"

/* What one call of cancel_some_members() is to do, and what it has done. */
typedef struct CancelWork
{
	int capacity; /* how many more jobs it may look at */
	/* NULL, or called before each job. If the result is false, the job counts as locked. */
	bool (*begin_job)(int64 id);
	bool advanced; /* it has done something else than to find jobs locked */
	bool locked;   /* it has found a job locked */
} CancelWork;

extern bool cancel_active(JobTables *tables, StoreTable *leases, Lease *lease, int position,
						  TupleTableSlot *job, bool wait);
extern bool cancel_dead(StoreTable *table, QueueInfo *queue, TupleTableSlot *dead);
extern bool cancel_member_now(JobTables *tables, TupleTableSlot *slot, int64 id, int64 since);
extern int64 cancel_spared_from(Snapshot snapshot, int64 id, int64 since);
extern void cancel_some_members(CancelWork *work);

#endif
