/* queue_drop.h: serializes dropping a queue with commits that add jobs to it */
#ifndef JOBQ_QUEUE_DROP_H
#define JOBQ_QUEUE_DROP_H

#include "storage/lmgr.h"

#include "cache/installation.h"
#include "cache/queue_cache.h"

/* Values of QueueSlot.dropping other than 0. */
#define QUEUE_DROP_IN_PROGRESS 1 /* commits into the queue wait */
#define QUEUE_DROP_WAITING 2     /* no job of the queue starts */

/*
 * Lets no job of a queue start while this transaction waits to drop it. Otherwise busy workers
 * could always have some job locked.
 */
extern void queue_drop_stop_claims(QueueInfo *queue);

/* Returns true after queue_drop_stop_claims(), until the drop begins or is rolled back. */
static inline bool
queue_drop_is_waiting(const QueueInfo *queue)
{
	return queue->slot && pg_atomic_read_u32(&queue->slot->drop_in_progress) == QUEUE_DROP_WAITING;
}

/*
 * Begins to drop a queue. Waits for transactions that are committing jobs into it. Later ones wait
 * until this transaction has ended, and then find that the queue is gone.
 */
extern void queue_drop_begin(QueueInfo *queue);

/* Returns whether this transaction has dropped the queue; with queue_id 0, any queue. */
extern bool queue_dropped_in_xact(int32 queue_id);

/*
 * Before a commit: makes sure that no queue is dropped while this transaction commits jobs into it.
 * Error 42704 if one was dropped already.
 */
extern void queue_drop_precommit(bool prepare);

/* Undoes what the notes of queues from this position on have raised in the slots. Cannot fail. */
extern void queue_drop_cleanup(DbSlot *db, int first);

/*
 * Waits until no transaction is counted in *commits any more. Transactions count themselves in just
 * before they commit, so this takes as long as a commit. Errors: 40P01 if one of them seems to wait
 * for a lock that this transaction has; 55P03 after lock_timeout or jobq.commit_timeout.
 */
extern void wait_for_commits(pg_atomic_uint32 *ncommitting);

/* Sub-object number of the lock below. Other files use other numbers. */
#define QUEUE_DROP_LOCK_SUBID 3

/*
 * Locks a queue until the transaction ends. A transaction that has enqueued to the queue takes
 * ShareLock before it commits, if a drop is under way. A drop takes ExclusiveLock before it reads
 * the jobs of the queue. So it sees the jobs of every commit that it did not hold off.
 */
static inline void
queue_drop_lock(int32 queue_id, LOCKMODE mode)
{
	LockDatabaseObject(installation_table_oid(TABLE_QUEUE), (Oid) queue_id, QUEUE_DROP_LOCK_SUBID,
					   mode);
}

#endif
