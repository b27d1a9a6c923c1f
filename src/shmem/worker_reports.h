/* worker_reports.h: what workers have reported about themselves */
#ifndef JOBQ_WORKER_REPORTS_H
#define JOBQ_WORKER_REPORTS_H

#include "shmem/shmem.h"

/*
 * After so long, a report counts only for leases that began before, and its slot can be used again.
 * The view workers has the same time.
 */
#define REPORT_RETENTION_USECS USECS_PER_HOUR

extern bool worker_report_store(const WorkerReport *report);
extern bool worker_report_has_queue(const WorkerReport *report, int32 queue_id);
extern void worker_report_record_crash(const char *name, int32 queue_id);
extern WorkerReport *worker_reports_read(DbSlot *db, int *n);

/* Returns true if the next report of a worker is overdue. It may still extend its leases. */
static inline bool
worker_report_is_overdue(const WorkerReport *report, TimestampTz now)
{
	return now - report->last_heartbeat_at > report->heartbeat_timeout_usecs;
}

#endif
