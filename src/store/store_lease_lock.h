/* store_lease_lock.h: locks, updates and deletes leases, and locks their jobs */
#ifndef JOBQ_STORE_LEASE_LOCK_H
#define JOBQ_STORE_LEASE_LOCK_H

#include "store/store.h"
#include "store/store_lease.h"

/* Lock modes for a lease row, or for the row of a leased job. */
typedef enum LeaseLockMode
{
	LEASE_KEY_SHARE,     /* keep others from releasing the lease or finishing the job */
	LEASE_NO_KEY_UPDATE, /* update the row, but keep the lease or job active */
	LEASE_EXCLUSIVE      /* release the lease or finish the job */
} LeaseLockMode;

extern TM_Result store_lease_lock(StoreTable *lease, Lease *row, LeaseLockMode lock, bool wait);
extern TM_Result store_lease_lock_job(StoreTable *job, const Lease *lease, int position,
									  TupleTableSlot *slot, LeaseLockMode lock, bool wait);
extern TM_Result store_update_guarded(StoreTable *t, int64 id, ItemPointer tid,
									  TupleTableSlot *slot);
extern TM_Result store_lease_update(StoreTable *lease, Lease *row);
extern TM_Result store_lease_delete(StoreTable *lease, Lease *row, bool wait);
extern bool store_lease_reread(StoreTable *lease, Lease *row);
extern bool store_lease_try_lock(StoreTable *lease, Lease *row, LeaseLockMode lock);
extern TransactionId store_get_blocking_xid(StoreTable *t, ItemPointer tid, LeaseLockMode lock);
extern bool store_can_lock(StoreTable *t, ItemPointer tid, LeaseLockMode lock);
extern bool store_row_held_by_my_xact(StoreTable *t, TupleTableSlot *row, LeaseLockMode lock);
extern bool store_wait_for_xact(TransactionId xid);
extern void store_guard_acquire(StoreTable *t, int64 id);
extern void store_guard_release(StoreTable *t, int64 id);
extern bool store_expiry_try_lock(StoreTable *lease, int64 token, LOCKMODE mode);
extern void store_expiry_unlock(StoreTable *lease, int64 token, LOCKMODE mode);
extern void store_lease_merge_uncommitted(StoreTable *lease, Lease *row);

#endif
