/* outgoing_job.h: jobs that were superseded or cancelled but are still running */
#ifndef JOBQ_OUTGOING_JOB_H
#define JOBQ_OUTGOING_JOB_H

#include "access/htup_details.h"

#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_job.h"
#include "store/store_lease.h"

/*
 * Has cancel() been called for the job at "position" in the lease? "job" must be a slot made by
 * store_create_slot(). This runs on every heartbeat, so we avoid deforming the tuple in the common
 * case.
 */
static inline bool
job_cancel_requested(const Lease *lease, int position, TupleTableSlot *job)
{
	return (lease->cancel & (UINT64CONST(1) << position)) != 0 ||
		   (!heap_attisnull(((HeapTupleTableSlot *) job)->tuple, Anum_job_cancel_requested, NULL) &&
			slot_bool(job, Anum_job_cancel_requested));
}

extern TM_Result outgoing_job_lock_and_outdate(StoreTable *table, TupleTableSlot *job, bool wait);
extern bool job_is_outgoing(StoreTable *table, const Lease *lease, int position,
							TupleTableSlot *job, LeaseExit how);
extern bool outgoing_job_lock_predecessor(StoreTable *table, Snapshot snapshot,
										  const QueueInfo *queue, TupleTableSlot *job);
extern bool outgoing_job_blocks_successor(const QueueInfo *queue, TupleTableSlot *outgoing,
										  const text *group_key);
extern int64 outgoing_job_find_blocker(StoreTable *table, Snapshot snapshot, const QueueInfo *queue,
									   TupleTableSlot *job);
extern void outgoing_job_recheck_successor(StoreTable *table, TupleTableSlot *job);

#endif
