/* worker_slots.h: shares the server's background worker slots among databases */
#ifndef JOBQ_WORKER_SLOTS_H
#define JOBQ_WORKER_SLOTS_H

#include "datatype/timestamp.h"
#include "nodes/pg_list.h"
#include "postmaster/bgworker.h"

typedef enum WorkerKind
{
	WORKER_SCHEDULER,
	WORKER_EXECUTOR,
	WORKER_COMMAND,
	NUM_WORKER_KINDS
} WorkerKind;

extern bool worker_slots_start(WorkerKind kind, Oid db_oid, int main_arg,
							   BackgroundWorkerHandle **handle);
extern void worker_slots_add_shortfall(int nschedulers);
extern bool worker_slots_have_scheduler(void);
extern int worker_slots_cmp_start_time(const ListCell *a, const ListCell *b);
extern TimestampTz worker_slots_reclaim(void);

#endif
