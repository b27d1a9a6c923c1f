/* session_liveness.h: detects whether the session that holds a lease may still be alive */
#ifndef JOBQ_SESSION_LIVENESS_H
#define JOBQ_SESSION_LIVENESS_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"
#include "store/store_lease.h"

extern void liveness_watch_client(void);
extern int64 liveness_get_session_key(DbSlot *db);
extern bool liveness_owner_exited(const Lease *lease);
extern TimestampTz liveness_grace_deadline(const Lease *lease);

#endif
