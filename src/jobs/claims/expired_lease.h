/* expired_lease.h: reclaiming expired and orphaned leases */
#ifndef JOBQ_EXPIRED_LEASE_H
#define JOBQ_EXPIRED_LEASE_H

#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_lease.h"

extern int expired_lease_lock(StoreTable *lease_table, Lease *rows, int n,
							  void (*on_busy)(TimestampTz ends));
extern int expired_lease_lock_orphans(StoreTable *lease_table, Lease *rows, int n,
									  void (*on_busy)(TimestampTz ends));
extern int64 expired_lease_reclaim(StoreTable *lease_table, Lease *rows, int n,
								   void (*report_token)(int64 token));
extern int expired_lease_reclaim_for_queue(DbSlot *db, QueueInfo *queue, int max,
										   bool include_groups, int64 *first_seq);

#endif
