/* once.h: idempotency keys, which record work that is already done */
#ifndef JOBQ_ONCE_H
#define JOBQ_ONCE_H

#include "utils/jsonb.h"

#include "shmem/shmem.h"

extern bool once_acquire_key(DbSlot *db, const text *key, const char *role, int64 ttl,
							 Jsonb **result);
extern void once_store_result(DbSlot *db, const text *key, const char *role, const Jsonb *result);

#endif
