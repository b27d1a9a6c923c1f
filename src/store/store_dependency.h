/* store_dependency.h: dependencies between jobs */
#ifndef JOBQ_STORE_DEPENDENCY_H
#define JOBQ_STORE_DEPENDENCY_H

#include "store/job_outcome.h"
#include "store/store.h"

/* What to do with a dependent if a dependency finishes unsuccessfully (job.after_dead). */
typedef enum AfterDeadPolicy
{
	AFTER_DEAD_NONE = 0, /* the job never had dependencies */
	AFTER_DEAD_WAIT = 'w',
	AFTER_DEAD_CANCEL = 'c',
	AFTER_DEAD_RUN = 'r'
} AfterDeadPolicy;

/* A row of jobq_internal.dependency. */
typedef struct DependencyRow
{
	ItemPointerData tid;
	int64 job_id;       /* the dependent */
	int32 queue_id;     /* the dependent's queue */
	int64 on_job;       /* the dependency, or job_id itself to mark an open batch */
	JobOutcome outcome; /* on_job's outcome, if it finished unsuccessfully */
	/*
	 * True if this dependency still keeps the job pending. That can be so even after on_job has
	 * failed, because it might be redriven.
	 */
	bool keeps_pending;
	/* When the job started waiting, expressed as a position in the job ID sequence. */
	int64 since;
} DependencyRow;

extern void store_dependency_fill(TupleTableSlot *slot, int32 queue_id, int64 job_id, int64 on_job,
								  JobOutcome outcome, bool keeps_pending);
extern void store_dependency_read(TupleTableSlot *slot, DependencyRow *row);
extern void store_dependencies_scan(StoreScan *scan, StoreTable *dependency, Snapshot snapshot,
									int64 job_id);
extern void store_dependents_scan(StoreScan *scan, StoreTable *dependency, Snapshot snapshot,
								  int64 on_job);
extern void store_dependents_rescan(StoreScan *scan, int64 on_job, int64 from_job);
extern bool store_batch_is_open(StoreTable *dependency, Snapshot snapshot, int64 batch,
								DependencyRow *row);
extern void store_unresolved_insert(StoreTable *unresolved, int64 seq, int64 job_id, int64 from_job,
									bool cancels, int64 since);
extern void store_cancellations_scan(StoreScan *scan, StoreTable *unresolved, Snapshot snapshot);
extern bool store_has_blocking_dependencies(StoreTable *dependency, int64 job_id, int64 start_job,
											int n);

#endif
