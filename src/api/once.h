/* once.h: idempotency keys, which record work that is already done */
#ifndef JOBQ_ONCE_H
#define JOBQ_ONCE_H

#include "utils/jsonb.h"

#include "shmem/shmem.h"

extern bool once_begin(DbSlot *db, const text *key, const char *role, int64 ttl, Jsonb **result);
extern void once_store(DbSlot *db, const text *key, const char *role, const Jsonb *result);

#endif
