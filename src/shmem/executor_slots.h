/* executor_slots.h: shared memory slots for the processes that run in-database handlers */
#ifndef JOBQ_EXECUTOR_SLOTS_H
#define JOBQ_EXECUTOR_SLOTS_H

#include "shmem/command_slots.h"
#include "shmem/shmem.h"

/* Format of an executor's worker name. The argument is its PID. */
#define EXECUTOR_NAME_FORMAT "executor %d"

typedef struct ExecutorSlotCount
{
	int nfree;           /* free slots, server-wide */
	int num_in_database; /* slots used by the given database */
	int num_unassigned;  /* idle or starting executors in that database */
} ExecutorSlotCount;

/* Maximum delay before a database starts another executor after repeated failures. */
#define EXECUTOR_MAX_BACKOFF_USECS (60 * USECS_PER_SEC)

/* An interrupted executor is expected to exit within this time. */
#define EXECUTOR_EXIT_TIMEOUT_USECS (10 * USECS_PER_SEC)

/* Slot allocation and startup backoff */
extern void executor_slot_reserve(int slot, Oid db_oid);
extern bool executor_slot_free(int slot, int pid);
extern void executor_slot_record_failure(DbSlot *db);
extern bool executor_slot_back_off(DbSlot *db, int64 delay_usecs);
extern ExecutorSlotCount executor_slot_count(Oid db_oid);

/* Called by an executor on its own slot */
extern bool executor_slot_attach(int slot, int64 key);
extern void executor_slot_release_queue(int slot);
extern bool executor_slot_handler_is_saturated(uint32 handler, int concurrency);
extern bool executor_slot_acquire_handler(uint32 handler, int concurrency);
extern void executor_slot_begin_job(int slot, int64 job_id);

/* Callable from any process */
extern void executor_slot_set_progress(int64 job_id, int64 token, const struct varlena *value);
extern struct varlena *executor_slot_get_progress(int64 job_id, int64 token);
extern const ExecutorSlot *executor_slot_mine(void);
extern int executor_slot_pid(int slot);
extern int executor_slot_count_for_queue(Oid db_oid, int32 queue_id);
extern void executor_slot_cancel_job(Oid db_oid, int64 job_id);
extern void executor_slot_cancel_queue(Oid db_oid, int32 queue_id);
extern bool executor_slot_key_is_live(int64 key);
extern bool executor_slot_flag_demand(DbSlot *db);
extern bool executor_slot_clear_demand(DbSlot *db);
extern void executor_slot_wake_all(Oid db_oid);
extern void executor_slot_wake_successors(DbSlot *db);
extern void executor_slot_wake_or_launch(DbSlot *db, QueueSlot *queue, int n);
extern int executor_slot_request_exit_all(Oid db_oid, TimestampTz interrupt_at);
extern void executor_slot_prevent_starts(DbSlot *db);
extern void executor_slot_allow_starts(void);

/* Is the executor assigned to this queue? */
static inline bool
executor_slot_serves_queue(const ExecutorSlot *e, const QueueSlot *queue)
{
	return e->queue_id == queue->queue_id && e->db_oid == queue->db_oid;
}

/*
 * Ask an executor to exit, interrupting its handler at interrupt_at. If an exit was already
 * requested, the earlier deadline wins. The caller must hold executor_lock exclusively.
 */
static inline void
executor_slot_request_exit(ExecutorSlot *e, TimestampTz interrupt_at)
{
	Assert(LWLockHeldByMeInMode(&jobq_shared->executor_lock, LW_EXCLUSIVE));

	if (!e->exit_requested || interrupt_at < e->interrupt_at)
		e->interrupt_at = interrupt_at;
	pg_write_barrier(); /* shutdown_grace_expired() reads both fields without the lock */
	e->exit_requested = true;
}

/* Wake an executor, even one that is waiting on a limit. The caller must hold executor_lock. */
static inline void
executor_slot_force_wake(ExecutorSlot *e)
{
	Assert(LWLockHeldByMe(&jobq_shared->executor_lock));

	pg_atomic_write_u32(&e->idle, 0);
	SetLatch(e->latch);
}

/* Wake executors after a commit has added n ready tickets to a queue. Cannot fail. */
static inline void
executor_slot_wake(DbSlot *db, QueueSlot *queue, int n)
{
	if (pg_atomic_read_u32(&queue->max_executors) > 0)
		executor_slot_wake_or_launch(db, queue, n);
	else if (unlikely(pg_atomic_read_u32(&queue->max_commands) > 0))
		command_slot_wake(queue);
}

#endif
