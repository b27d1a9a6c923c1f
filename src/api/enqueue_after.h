/* enqueue_after.h: enqueue()'s after, after_dead and batch arguments */
#ifndef JOBQ_ENQUEUE_AFTER_H
#define JOBQ_ENQUEUE_AFTER_H

#include "fmgr.h"

#include "cache/queue_cache.h"
#include "store/job_outcome.h"
#include "store/store_dependency.h"

/* Dependencies and batch membership for the jobs being enqueued. */
typedef struct DependencySpec
{
	bool is_pending;   /* jobs have unmet dependencies or an open batch */
	bool opens_batch;  /* each job is the callback for a new batch */
	bool specified;    /* after, batch or opens_batch was specified */
	bool is_dependent; /* jobs have dependencies (even met ones), or open a batch */
	AfterDeadPolicy after_dead;
	int nreferenced;          /* number of jobs listed in "after" */
	int64 *referenced_ids;    /* their IDs, in ascending order */
	bool *is_unknown;         /* true for each job that is no longer retained */
	int ndeps;                /* number of referenced jobs that are known but not completed */
	int64 *dep_ids;           /* their IDs */
	JobOutcome *dep_outcomes; /* outcome of each, or OUTCOME_NONE if we must wait for it */

	/* For each job, true if this transaction enqueued it, so that it can't finish concurrently. */
	bool *dep_in_own_xact;
	int64 batch_id; /* batch to add the jobs to, or 0 */
	int32 batch_queue_id;

	/* True if batch_id is a job that called spawn(). It waits for its children only in await(). */
	bool batch_is_parent;
	bool batch_in_own_xact; /* this transaction wrote the batch callback's row */

	/*
	 * Sequence number that marks the start of an await(), stored in dependency.since. It is 0 for
	 * new jobs, whose IDs serve the same purpose.
	 */
	int64 wait_seq;
	bool snapshot_stale; /* lookup must be retried with a newer snapshot */
} DependencySpec;

extern void enqueue_after_parse_args(FunctionCallInfo fcinfo, int argno, bool opens_batch,
									 DependencySpec *spec);
extern void enqueue_after_lookup_awaited(Snapshot snapshot, int64 waiter_id, int64 *ids, int n,
										 DependencySpec *spec);
extern void enqueue_after_insert_rows(const DependencySpec *spec, QueueInfo *queue,
									  const int64 *ids, int n);

#endif
