/* explain_storage.h: storage checks for problems() */
#ifndef JOBQ_EXPLAIN_STORAGE_H
#define JOBQ_EXPLAIN_STORAGE_H

#include "monitoring/reason.h"
#include "shmem/shmem.h"

extern void explain_storage(ReasonList *list, DbSlot *db, int64 min_wait);

#endif
