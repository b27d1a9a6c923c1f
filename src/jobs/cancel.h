/* cancel.h: cancellation of active jobs, dead jobs, batch members and child jobs */
#ifndef JOBQ_CANCEL_H
#define JOBQ_CANCEL_H

#include "jobs/transition.h"
#include "store/store.h"
#include "store/store_lease.h"

/* Arguments and results of cancel_deferred_members() */
typedef struct CancelProgress
{
	int jobs_remaining; /* number of jobs we may still examine */
	/* Optional callback run before each job. Return false to treat the job as locked. */
	bool (*before_job_callback)(int64 id);
	bool made_progress;  /* did we do anything besides skip locked jobs? */
	bool skipped_locked; /* did we skip a locked job? */
} CancelProgress;

extern bool cancel_active_job(JobTables *tables, StoreTable *leases, Lease *lease, int position,
							  TupleTableSlot *job, bool wait);
extern bool cancel_dead_job(StoreTable *table, QueueInfo *queue, TupleTableSlot *dead);
extern bool cancel_member_nowait(JobTables *tables, TupleTableSlot *slot, int64 id,
								 int64 cancel_seq);
extern int64 cancel_get_cutoff_id(Snapshot snapshot, int64 id, int64 cancel_seq);
extern void cancel_deferred_members(CancelProgress *progress);

#endif
