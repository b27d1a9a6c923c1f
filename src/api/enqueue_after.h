/* enqueue_after.h: the arguments after, after_dead and batch of enqueue() */
#ifndef JOBQ_ENQUEUE_AFTER_H
#define JOBQ_ENQUEUE_AFTER_H

#include "fmgr.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* What the jobs of a call wait for, and the batch to which they belong. */
typedef struct After
{
	bool waits;     /* the jobs are pending: they have dependencies, or their batches are open */
	bool opens;     /* each job is the callback of a new batch */
	bool given;     /* after, batch or opens was given */
	bool dependent; /* the producer has named dependencies, even completed ones, or opens */
	AfterDead policy;
	int nnamed;     /* number of jobs in after */
	int64 *named;   /* their ids, in ascending order */
	bool *unknown;  /* it is no longer kept */
	int n;          /* number of jobs in after that are kept, and have not completed */
	int64 *on_jobs; /* their ids */
	Outcome *ends;  /* how it has ended, if the policy does not wait for it any more */
	bool *own;      /* this transaction has enqueued it, so no other one can have ended it */
	int64 batch;    /* the jobs become members of this batch; 0: none */
	int32 batch_queue_id;
	bool children;   /* batch is their parent, which does not wait for them before its await() */
	bool own_batch;  /* this transaction has written the row of its callback */
	int64 since;     /* for await(), as in Dependency; 0 for new jobs, whose ids say this */
	bool look_again; /* the snapshot is too old to say what has become of a job */
} After;

extern void enqueue_after_read(FunctionCallInfo fcinfo, int argno, bool opens, After *a);
extern void enqueue_after_find_live(Snapshot snapshot, int64 waiter, int64 *ids, int n, After *a);
extern void enqueue_after_attach(const After *a, QueueInfo *queue, const int64 *ids, int n);

#endif
