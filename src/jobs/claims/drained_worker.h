/* drained_worker.h: workers that get no more jobs */
#ifndef JOBQ_DRAINED_WORKER_H
#define JOBQ_DRAINED_WORKER_H

#include "shmem/shmem.h"

extern bool worker_is_drained(DbSlot *db, const text *worker);

#endif
