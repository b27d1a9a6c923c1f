/* expired_lease.h: ends leases that have expired */
#ifndef JOBQ_EXPIRED_LEASE_H
#define JOBQ_EXPIRED_LEASE_H

#include "cache/queue_cache.h"
#include "store/store.h"

extern int expired_lease_lock(StoreTable *lease, Lease *rows, int n,
							  void (*busy)(TimestampTz ends));
extern int expired_lease_lock_orphans(StoreTable *lease, Lease *rows, int n,
									  void (*busy)(TimestampTz ends));
extern int64 expired_lease_end(StoreTable *lease, Lease *rows, int n,
							   void (*working_on)(int64 token));
extern int expired_lease_end_some(DbSlot *db, QueueInfo *queue, int max, bool groups,
								  int64 *first_seq);

#endif
