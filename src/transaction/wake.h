/* wake.h: wakes sessions waiting for a job to become available or to finish */
#ifndef JOBQ_WAKE_H
#define JOBQ_WAKE_H

#include "common/hashfn.h"

#include "base/lanes.h"
#include "shmem/shmem.h"

/* Numbers of tickets: for each choice, how many of them a worker with this choice takes. */
typedef int TicketCounts[NUM_GROUP_FILTERS];

/*
 * Counts n more tickets of a lane. A suspect wakes all sessions, because a worker that has no room
 * for it would use up a single wake-up.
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
 * The slots of the jobs that this transaction has ended, one bit each. A rolled back subtransaction
 * does not clear its bits, because an unnecessary wake-up is harmless.
 */
extern uint64 wake_job_slot_mask;

/* Returns the slot in which sessions wait for the end of this job. */
static inline int
wake_job_slot(int64 job_id)
{
	return murmurhash32((uint32) job_id ^ (uint32) (job_id >> 32)) % JOB_WAIT_SLOTS;
}

/* Notes that the job ends with this transaction, in whatever way. */
static inline void
wake_record_finished_job(int64 job_id)
{
	wake_job_slot_mask |= UINT64CONST(1) << wake_job_slot(job_id);
}

extern void wake_record_drain(DbSlot *db);
extern bool wake_drain_is_recorded(void);
extern void wake_drained_workers(void);
extern bool wake_job_has_waiters(int64 job_id);
extern void wake_job_waiters(void);
extern void wake_reset(void);

#endif
