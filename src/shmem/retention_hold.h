/* retention_hold.h: keeps outcomes and history while a commit hangs */
#ifndef JOBQ_RETENTION_HOLD_H
#define JOBQ_RETENTION_HOLD_H

#include "shmem/shmem.h"

extern void retention_hold_register_commit(DbSlot *db, TimestampTz now);
extern void retention_hold_unregister_commit(void);
extern TimestampTz retention_hold_last_needed(DbSlot *db);

#endif
