/* enqueue_after.h: the arguments after, after_dead and batch of enqueue() */
#ifndef JOBQ_ENQUEUE_AFTER_H
#define JOBQ_ENQUEUE_AFTER_H

#include "fmgr.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* What the jobs of a call wait for, and the batch to which they belong. */
typedef struct DependencySpec
{
	bool is_pending;   /* the jobs are pending: they have dependencies, or their batches are open */
	bool opens_batch;  /* each job is the callback of a new batch */
	bool specified;    /* after, batch or opens was given */
	bool is_dependent; /* the producer has named dependencies, even completed ones, or opens */
	AfterDeadPolicy after_dead;
	int nreferenced;          /* number of jobs in after */
	int64 *referenced_ids;    /* their ids, in ascending order */
	bool *is_unknown;         /* it is no longer kept */
	int ndeps;                /* number of jobs in after that are kept, and have not completed */
	int64 *dep_ids;           /* their ids */
	JobOutcome *dep_outcomes; /* how it has ended, if the policy does not wait for it any more */
	bool *dep_in_own_xact; /* this transaction has enqueued it, so no other one can have ended it */
	int64 batch_id;        /* the jobs become members of this batch; 0: none */
	int32 batch_queue_id;
	bool
		batch_is_parent; /* batch is their parent, which does not wait for them before its await() */
	bool batch_in_own_xact; /* this transaction has written the row of its callback */
	int64 wait_seq;         /* for await(), as in Dependency; 0 for new jobs, whose ids say this */
	bool snapshot_stale;    /* the snapshot is too old to say what has become of a job */
} DependencySpec;

extern void enqueue_after_parse_args(FunctionCallInfo fcinfo, int argno, bool opens_batch,
									 DependencySpec *spec);
extern void enqueue_after_lookup_awaited(Snapshot snapshot, int64 waiter_id, int64 *ids, int n,
										 DependencySpec *spec);
extern void enqueue_after_insert_rows(const DependencySpec *spec, QueueInfo *queue,
									  const int64 *ids, int n);

#endif
