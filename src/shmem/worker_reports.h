/* worker_reports.h: what workers have reported about themselves */
#ifndef JOBQ_WORKER_REPORTS_H
#define JOBQ_WORKER_REPORTS_H

#include "jobq.h"

#include "shmem/shmem.h"

extern bool worker_report_store(const WorkerReport *report);
extern WorkerReport *worker_reports_read(DbSlot *db, TimestampTz now, int *n);

#endif
