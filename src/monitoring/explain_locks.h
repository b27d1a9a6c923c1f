/* explain_locks.h: identifies the open transaction that has locked a job */
#ifndef JOBQ_EXPLAIN_LOCKS_H
#define JOBQ_EXPLAIN_LOCKS_H

#include "monitoring/reason.h"
#include "store/store_lease.h"

extern TransactionId get_active_job_locker(const Lease *lease, int position, Snapshot snapshot);
extern bool lease_is_overdue(const Lease *lease, TimestampTz now);
extern bool explain_lock_holder(Reason *reason, TransactionId xid, TimestampTz started_before,
								bool abandoned);

#endif
