/* executor_slots.h: the slots of the processes that run handlers */
#ifndef JOBQ_EXECUTOR_SLOTS_H
#define JOBQ_EXECUTOR_SLOTS_H

#include "shmem/shmem.h"

/* The name of an executor as a worker, with its process id. */
#define EXECUTOR_NAME "executor %d"

typedef struct ExecutorSlotCount
{
	int free;          /* free slots of the server */
	int ours;          /* slots of the given database */
	int without_queue; /* those of its processes that can take a queue now, or soon */
} ExecutorSlotCount;

/* After failures, a database gets no new executor for at most this long. */
#define EXECUTOR_LONGEST_PAUSE (60 * USECS_PER_SEC)

/* An executor whose run was interrupted has exited after this time. */
#define EXECUTOR_LONGEST_EXIT (10 * USECS_PER_SEC)

/* for the launcher */
extern void executor_slot_reserve(int slot, Oid db_oid);
extern bool executor_slot_free(int slot, int pid);
extern void executor_slot_note_failure(DbSlot *db);
extern bool executor_slot_pause(DbSlot *db, int64 length);
extern ExecutorSlotCount executor_slot_count(Oid db_oid);

/* for an executor, about its own slot */
extern bool executor_slot_enter(int slot, int64 key);
extern void executor_slot_leave_queue(int slot);
extern bool executor_slot_take_handler(int slot, uint32 handler, int concurrency);
extern void executor_slot_leave_handler(int slot);
extern void executor_slot_begin_job(int slot, int64 job_id);

/* for all processes */
extern void executor_slot_set_progress(int64 job_id, int64 token, const struct varlena *value);
extern struct varlena *executor_slot_progress(int64 job_id, int64 token);
extern bool executor_slot_is_mine(void);
extern int executor_slot_pid(int slot);
extern int executor_slot_executing(Oid db_oid, int32 queue_id);
extern void executor_slot_cancel(Oid db_oid, int64 job_id);
extern void executor_slot_cancel_queue(Oid db_oid, int32 queue_id);
extern bool executor_slot_has_key(int64 key);
extern bool executor_slot_want(DbSlot *db);
extern bool executor_slot_clear_want(DbSlot *db);
extern void executor_slot_wake_all(Oid db_oid);
extern void executor_slot_wake_successors(DbSlot *db);
extern void executor_slot_wake_for(DbSlot *db, QueueSlot *queue, int n);
extern int executor_slot_ask_to_leave(Oid db_oid, TimestampTz until);
extern void executor_slot_prevent_starts(DbSlot *db);
extern void executor_slot_allow_starts(void);

/* Returns true if the executor runs jobs of the queue. */
static inline bool
executor_slot_works_for(const ExecutorSlot *e, const QueueSlot *queue)
{
	return e->queue_id == queue->queue_id && e->db_oid == queue->db_oid;
}

/*
 * Asks an executor to exit, and to interrupt its handler at interrupt_at. If it has been asked
 * before, the earlier time applies. The caller holds executor_lock exclusively.
 */
static inline void
executor_slot_request_exit(ExecutorSlot *e, TimestampTz interrupt_at)
{
	Assert(LWLockHeldByMeInMode(&jobq_shared->executor_lock, LW_EXCLUSIVE));

	if (!e->leave || interrupt_at < e->interrupt_at)
		e->interrupt_at = interrupt_at;
	pg_write_barrier(); /* must_interrupt() reads both fields without the lock */
	e->leave = true;
}

/* Wakes an executor, also if it is sleeping for a limit. The caller holds executor_lock. */
static inline void
executor_slot_rouse(ExecutorSlot *e)
{
	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	pg_atomic_write_u32(&e->idle, 0);
	SetLatch(e->latch);
}

/* Wakes executors after a commit has made n tickets of the queue ready. It cannot fail. */
static inline void
executor_slot_wake(DbSlot *db, QueueSlot *queue, int n)
{
	if (pg_atomic_read_u32(&queue->handlers) > 0)
		executor_slot_wake_for(db, queue, n);
}

#endif
