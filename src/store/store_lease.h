/* store_lease.h: leases, and the jobs that they cover */
#ifndef JOBQ_STORE_LEASE_H
#define JOBQ_STORE_LEASE_H

#include "base/limits.h"
#include "store/store.h"

/* A row of jobq_internal.lease. Jobs are listed in the order they were claimed. */
typedef struct Lease
{
	ItemPointerData tid;
	int64 token;
	TimestampTz started;
	TimestampTz lease_until;
	TimestampTz deadline; /* DT_NOEND if none */
	uint64 cancel;        /* bit n is set if cancel() was called for job n */
	int32 queue_id;
	int njobs;
	int64 job_ids[JOBQ_MAX_LEASE_JOBS];
	ItemPointerData job_tids[JOBQ_MAX_LEASE_JOBS]; /* probable TIDs of the job rows */
	int32 attempts[JOBQ_MAX_LEASE_JOBS];           /* each job's current attempt number */
	text *worker;
	int64 group_id; /* 0 if this is not a group lease */
	int64 group_seqs[JOBQ_MAX_LEASE_JOBS];
	bool draining; /* release the group after the current job? */
	int16 lane;    /* lane that the ticket was claimed from */
	int64 session; /* liveness key of the worker's session, or 0 */
	/*
	 * Determines the position of the group's ticket when it is requeued (see
	 * group_turn_requeue_seq()). 0 means that it gets a new sequence number.
	 */
	int64 return_seq;
	/* Lease duration in microseconds, if the group or its first job specifies one, else 0. */
	int64 length;
	bool drain_told; /* has extend() told the worker that it is draining? */
	/*
	 * True if a heartbeat in the second half of the job's timeout extended the lease to its
	 * deadline. The worker was evidently alive, so expiry counts as a timeout rather than a crash.
	 */
	bool extended_late;
	int32 crashes; /* crash count if the lease's only job is a suspect, else 0 */
	int64 holder;  /* suspect_worker_hash() if the job is a suspect, else 0 */
	/* The claim that created the lease, or 0 if the client gave no ID. See undo_claim.c. */
	int64 claim_id;
	int32 handler_attempts; /* the handler's max_attempts, or 0; see handler_limits.c */
	bool handler_timeout;   /* does the deadline come from the handler's timeout? */
	/*
	 * Bitmask of the jobs that we can't reclaim yet, because other transactions have locked them.
	 * Not stored in the table.
	 */
	uint64 locked_jobs_mask;
	/*
	 * True if we must not delete the lease row after reclaiming its jobs, because another
	 * transaction has locked the row or some of the jobs. Not stored in the table.
	 */
	bool keep_lease_row;
} Lease;

/* Return whose timeout a job in this lease has, for use in a message. */
static inline const char *
store_lease_timeout_source(const Lease *lease, TupleTableSlot *job)
{
	return lease->handler_timeout                  ? "handler"
		   : slot_attisnull(job, Anum_job_timeout) ? "queue"
												   : "job";
}

/* Does the lease cover multiple jobs that finish independently? */
static inline bool
lease_has_independent_jobs(const Lease *lease)
{
	return lease->group_id == 0 && lease->njobs > 1;
}

/*
 * Return true if the job no longer belongs to the lease with this token, even though the lease row
 * may still list it. job must be a slot from store_create_slot(). This runs on every heartbeat, so
 * we avoid deforming the tuple in the common case.
 */
static inline bool
store_job_left_lease(TupleTableSlot *job, int64 token)
{
	return !heap_attisnull(((HeapTupleTableSlot *) job)->tuple, Anum_job_left_token, NULL) &&
		   DatumGetInt64(slot_value(job, Anum_job_left_token)) >= token;
}

/*
 * Fetch the job at the given position in a lease, into a slot from store_create_slot(). Returns
 * false if the job is no longer active under this lease.
 */
static inline bool
store_lease_fetch_job(StoreTable *job, Snapshot snapshot, const Lease *lease, int position,
					  TupleTableSlot *slot)
{
	ItemPointerData hint;

	Assert(position >= 0 && position < lease->njobs);

	hint = lease->job_tids[position];
	return store_job_fetch(job, snapshot, lease->job_ids[position], &hint, slot) &&
		   !store_job_left_lease(slot, lease->token);
}

extern void store_lease_fill(TupleTableSlot *slot, const Lease *row);
extern void store_lease_insert(StoreTable *lease, const Lease *row);
extern void store_lease_read(TupleTableSlot *slot, Lease *row);
extern bool store_lease_find(StoreTable *lease, Snapshot snapshot, int64 token, Lease *row);
extern bool store_lease_find_by_job(StoreTable *lease, Snapshot snapshot, TupleTableSlot *job,
									Lease *row, int *position);
extern bool store_lease_find_by_group(StoreTable *lease, Snapshot snapshot, int64 group_id,
									  Lease *row);
extern void store_lease_scan(StoreScan *scan, StoreTable *lease, Snapshot snapshot, TimestampTz lo,
							 TimestampTz hi);
extern void store_lease_scan_by_holder(StoreScan *scan, StoreTable *lease, Snapshot snapshot,
									   int64 holder, TimestampTz lo);

#endif
