/* leaving.h: active jobs that must not start again, and the jobs waiting for them to finish */
#ifndef JOBQ_LEAVING_H
#define JOBQ_LEAVING_H

#include "access/htup_details.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/*
 * Returns true if cancel() was called for the job at a position of a lease. job is a slot of
 * store_read_slot(). Each heartbeat asks this, so it reads no column in the usual case.
 */
static inline bool
leaving_is_cancelled(const Lease *lease, int position, TupleTableSlot *job)
{
	return (lease->cancel & (UINT64CONST(1) << position)) != 0 ||
		   (!heap_attisnull(((HeapTupleTableSlot *) job)->tuple, Anum_job_cancel_requested, NULL) &&
			slot_flag(job, Anum_job_cancel_requested));
}

extern TM_Result leaving_mark(StoreTable *table, TupleTableSlot *job, bool wait);
extern bool leaving_check(StoreTable *table, const Lease *lease, int position, TupleTableSlot *job);
extern bool leaving_lock_first(StoreTable *table, Snapshot snapshot, const QueueInfo *queue,
							   TupleTableSlot *job);
extern bool leaving_holds_back(const QueueInfo *queue, TupleTableSlot *leaving,
							   const text *group_key);
extern int64 leaving_ahead_of(StoreTable *table, Snapshot snapshot, const QueueInfo *queue,
							  TupleTableSlot *job);
extern void leaving_ended(StoreTable *table, TupleTableSlot *job);

#endif
