/* wake.h: wakes sessions waiting for a job to become available or to finish */
#ifndef JOBQ_WAKE_H
#define JOBQ_WAKE_H

#include "common/hashfn.h"

#include "base/lanes.h"
#include "shmem/shmem.h"

/* Number of tickets that match each GroupFilter. */
typedef int TicketCounts[NUM_GROUP_FILTERS];

/*
 * Add n tickets in the given lane to counts. For suspects we wake every session, since a single
 * wake-up could be wasted on a worker whose suspect quota is full.
 */
static inline void
ticket_counts_add(TicketCounts counts, int lane, int n)
{
	if (lane_has_suspects(lane))
		n = PG_INT32_MAX;
	for (int choice = 0; choice < NUM_GROUP_FILTERS; choice++)
		if (lane_matches_filter(choice, lane))
			counts[choice] += Min(n, PG_INT32_MAX - counts[choice]);
}

extern void wake_waiters(DbSlot *db, QueueSlot *slot, const TicketCounts counts);
extern void wake_limit_waiters(DbSlot *db, QueueSlot *slot, int64 n);

/*
 * Bitmask of the job_wait_lists to wake for jobs that this transaction finished. We don't clear
 * bits on subtransaction abort, because spurious wake-ups are harmless.
 */
extern uint64 wake_job_slot_mask;

/* Return a job's index into job_wait_lists. */
static inline int
wake_job_wait_list_index(int64 job_id)
{
	return murmurhash32((uint32) job_id ^ (uint32) (job_id >> 32)) % JOB_WAIT_SLOTS;
}

/* Record that this transaction finished a job, whatever its outcome. */
static inline void
wake_record_finished_job(int64 job_id)
{
	wake_job_slot_mask |= UINT64CONST(1) << wake_job_wait_list_index(job_id);
}

extern void wake_record_drain(DbSlot *db);
extern bool wake_drain_is_recorded(void);
extern void wake_drained_workers(void);
extern bool wake_job_has_waiters(int64 job_id);
extern void wake_job_waiters(void);
extern void wake_reset(void);

#endif
