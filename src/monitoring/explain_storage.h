/* explain_storage.h: what is wrong with the tables of jobq, rather than with a queue */
#ifndef JOBQ_EXPLAIN_STORAGE_H
#define JOBQ_EXPLAIN_STORAGE_H

#include "monitoring/reason.h"
#include "shmem/shmem.h"

extern void explain_storage(ReasonList *list, DbSlot *db, int64 min_wait);

#endif
