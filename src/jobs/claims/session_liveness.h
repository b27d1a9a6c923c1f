/* session_liveness.h: finds out whether the worker that has a lease can still be there */
#ifndef JOBQ_SESSION_LIVENESS_H
#define JOBQ_SESSION_LIVENESS_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"
#include "store/store.h"

extern void liveness_watch_client(void);
extern int64 liveness_key(DbSlot *db);
extern bool liveness_has_ended(const Lease *lease);
extern TimestampTz liveness_grace(const Lease *lease);

#endif
