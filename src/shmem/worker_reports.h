/* worker_reports.h: worker status reports */
#ifndef JOBQ_WORKER_REPORTS_H
#define JOBQ_WORKER_REPORTS_H

#include "nodes/pg_list.h"

#include "shmem/shmem.h"

/*
 * Age at which a report expires and its slot can be reused. An expired report applies only to
 * leases that started before it expired. The workers view uses the same cutoff.
 */
#define REPORT_RETENTION_USECS USECS_PER_HOUR

/* The process behind a worker name, according to its latest report. */
typedef struct WorkerProcess
{
	Oid role;
	TimestampTz started_at;
} WorkerProcess;

extern bool worker_report_find_process(DbSlot *db, const char *name, Oid role,
									   WorkerProcess *process);
extern bool worker_report_store(const WorkerReport *report);
extern bool worker_report_has_queue(const WorkerReport *report, int32 queue_id);
extern void worker_report_record_crash(const char *name, int32 queue_id);
extern WorkerReport *worker_reports_read(DbSlot *db, int *n);
extern List *worker_reports_read_stopped(DbSlot *db, TimestampTz since);

/* Is the worker's next report overdue? Note that it may still be extending its leases. */
static inline bool
worker_report_is_overdue(const WorkerReport *report, TimestampTz now)
{
	return now - report->last_heartbeat_at > report->heartbeat_timeout_usecs;
}

#endif
