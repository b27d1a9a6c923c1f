/* cancel.h: cancels active and dead jobs, and the members and children of cancelled jobs */
#ifndef JOBQ_CANCEL_H
#define JOBQ_CANCEL_H

#include "jobs/transition.h"
#include "store/store.h"

/* What one call of cancel_deferred_members() is to do, and what it has done. */
typedef struct CancelProgress
{
	int jobs_remaining; /* how many more jobs it may look at */
	/* NULL, or called before each job. If the result is false, the job counts as locked. */
	bool (*before_job_callback)(int64 id);
	bool made_progress;  /* it has done something else than to find jobs locked */
	bool skipped_locked; /* it has found a job locked */
} CancelProgress;

extern bool cancel_active_job(JobTables *tables, StoreTable *leases, Lease *lease, int position,
							  TupleTableSlot *job, bool wait);
extern bool cancel_dead_job(StoreTable *table, QueueInfo *queue, TupleTableSlot *dead);
extern bool cancel_member_nowait(JobTables *tables, TupleTableSlot *slot, int64 id,
								 int64 cancel_seq);
extern int64 cancel_get_cutoff_id(Snapshot snapshot, int64 id, int64 cancel_seq);
extern void cancel_deferred_members(CancelProgress *progress);

#endif
