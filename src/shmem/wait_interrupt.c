/*-------------------------------------------------------------------------
 *
 * wait_interrupt.c
 *		Lets one of a worker's connections end the other's wait for a job.
 *
 * A worker leaves its full queues out of a claim. If that claim blocks and a slot then frees up,
 * the worker has to end the wait to fill the slot. A cancel request would need a new connection,
 * could hit a later statement, and is not handled well by all poolers. Instead, the worker gives
 * each wait a random ID, and interrupts the wait by that ID.
 *
 * IDs can be seen in pg_locks, so a request only applies to a wait by the same role.
 *
 * The two connections race, so a request can arrive before its wait begins. We keep the latest
 * EARLY_INTERRUPT_SLOTS of those. If one is overwritten, the wait just runs until its timeout.
 * test/spin/interrupt.pml models the protocol.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"

#include "base/compat.h"
#include "shmem/shmem.h"
#include "shmem/wait_interrupt.h"

static inline bool
key_matches(const WaitKey *key, int64 wait_id, Oid role)
{
	return key->wait_id == wait_id && key->role == role;
}

/* Interrupt the role's wait with this nonzero ID, now or when it begins. Cannot fail. */
void
wait_interrupt_request(int64 wait_id, Oid role)
{
	Latch *latch = NULL;

	Assert(wait_id != 0);

	LWLockAcquire(&jobq_shared->interrupt_lock, LW_EXCLUSIVE);
	for (int i = 0; i < MaxBackends && latch == NULL; i++)
	{
		if (!key_matches(&jobq_waits[i].key, wait_id, role))
			continue;
		jobq_waits[i].interrupted = true;
		latch = jobq_waits[i].latch;
	}
	if (latch == NULL)
		jobq_shared->early_interrupts[jobq_shared->num_early_interrupts++ % EARLY_INTERRUPT_SLOTS] =
			(WaitKey) {.wait_id = wait_id, .role = role};
	LWLockRelease(&jobq_shared->interrupt_lock);
	if (latch != NULL)
		SetLatch(latch);
}

/*
 * Has this session's wait been interrupted? If not, a later request will set our latch. A wait with
 * ID 0 is never interrupted. Cannot fail.
 *
 * The first call for an ID registers the wait. There is no need to unregister it, because IDs are
 * not reused and setting a latch is harmless.
 */
bool
wait_is_interrupted(int64 wait_id, Oid role)
{
	InterruptibleWait *wait;
	bool interrupted;

	if (wait_id == 0)
		return false;
	wait = &jobq_waits[backend_index_compat()];
	/* A shared lock is enough, since no other waiter touches our entry. */
	LWLockAcquire(&jobq_shared->interrupt_lock, LW_SHARED);
	if (!key_matches(&wait->key, wait_id, role))
	{
		wait->key = (WaitKey) {.wait_id = wait_id, .role = role};
		wait->interrupted = false;
		for (int i = 0; i < EARLY_INTERRUPT_SLOTS && !wait->interrupted; i++)
			wait->interrupted = key_matches(&jobq_shared->early_interrupts[i], wait_id, role);
	}
	wait->latch = MyLatch;
	interrupted = wait->interrupted;
	LWLockRelease(&jobq_shared->interrupt_lock);
	return interrupted;
}
