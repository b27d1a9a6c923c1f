/* queue_drop.h: serializes dropping a queue with commits that add jobs to it */
#ifndef JOBQ_QUEUE_DROP_H
#define JOBQ_QUEUE_DROP_H

#include "storage/lmgr.h"

#include "cache/installation.h"
#include "cache/queue_cache.h"

/* Nonzero values of QueueSlot.drop_in_progress. */
#define QUEUE_DROP_IN_PROGRESS 1 /* commits that add jobs must wait */
#define QUEUE_DROP_WAITING 2     /* no jobs may be claimed */

/*
 * Stop new claims on a queue while we wait to drop it. Otherwise, busy workers could starve the
 * drop by always holding a lock on some job.
 */
extern void queue_drop_stop_claims(QueueInfo *queue);

/* Are claims stopped? True from queue_drop_stop_claims() until the drop begins or rolls back. */
static inline bool
queue_drop_is_waiting(const QueueInfo *queue)
{
	return queue->slot && pg_atomic_read_u32(&queue->slot->drop_in_progress) == QUEUE_DROP_WAITING;
}

/*
 * Start dropping a queue, waiting for any transactions that are committing jobs to it. Later
 * commits block until our transaction ends, and then find that the queue is gone.
 */
extern void queue_drop_begin(QueueInfo *queue);

/* Has this transaction dropped the given queue, or any queue if queue_id is 0? */
extern bool queue_dropped_in_xact(int32 queue_id);

/*
 * At pre-commit, protect the queues that we added jobs to from being dropped. Raises 42704 if one
 * is already gone.
 */
extern void queue_drop_precommit(bool prepare);

/*
 * Release the drop interlocks held by xact_queue_changes entries, starting at index first. Cannot
 * fail.
 */
extern void queue_drop_cleanup(DbSlot *db, int first);

/*
 * Wait for *ncommitting to reach zero. Transactions increment it just before committing, so the
 * wait is normally short. Raises 40P01 if one of them appears to be blocked on a lock we hold, or
 * 55P03 after lock_timeout or jobq.commit_timeout.
 */
extern void wait_for_enqueue_commits(pg_atomic_uint32 *ncommitting);

/* objsubid used by queue_drop_lock(). Must differ from those of other queue locks. */
#define QUEUE_DROP_LOCK_SUBID 3

/*
 * Lock a queue until transaction end. If a drop is in progress, an enqueuing transaction acquires
 * ShareLock before committing. The drop acquires ExclusiveLock before reading the queue's jobs, so
 * it sees the jobs of every commit that it didn't block.
 */
static inline void
queue_drop_lock(int32 queue_id, LOCKMODE mode)
{
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE), (Oid) queue_id, QUEUE_DROP_LOCK_SUBID,
					   mode);
}

#endif
