/* lease_grace.h: keeps leases from expiring while commits wait for a disk or a standby */
#ifndef JOBQ_LEASE_GRACE_H
#define JOBQ_LEASE_GRACE_H

#include "shmem/shmem.h"

extern void lease_grace_register_commit(DbSlot *db);
extern void lease_grace_unregister_commit(void);
extern int lease_grace_find_stalled_commit(DbSlot *db, TimestampTz *since);
extern void lease_grace_renew_if_stalled(DbSlot *db);

#endif
