/*-------------------------------------------------------------------------
 *
 * command_slots.c
 *		Shared state of the processes that run SQL commands.
 *
 * Each run of a command gets its own process, which uses one of the ExecutorSlots that follow the
 * executor pool. So cancel(), stop_handlers() and lease liveness work as for a function handler,
 * but a command is never preempted and never takes a handler's executor.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/timestamp.h"

#include "base/compat.h"
#include "base/guc.h"
#include "shmem/command_slots.h"

/* Worker slots that commands leave free: one for a scheduler, and one for an executor. */
#define RESERVED_WORKER_SLOTS 2
/* Delay before a queue gets another process, after one that claimed no job. */
#define RETRY_DELAY_USECS USECS_PER_SEC

/* Count the background workers that hold their slot indefinitely, including our launcher. */
static int
count_permanent_workers(void)
{
	int n = 0;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		int pid = ProcGlobal->allProcs[i].pid;
		const char *type = pid != 0 ? GetBackgroundWorkerTypeByPid(pid) : NULL;

		if (type && strncmp(type, "jobq ", strlen("jobq ")) == 0)
			n += strcmp(type, "jobq launcher") == 0;
		else if (type)
			n += strcmp(type, "parallel worker") != 0;
	}
	return n;
}

/* Return how many commands the server can run at once. */
int
command_slot_limit(void)
{
	int wanted = jobq_max_commands < 0 ? max_worker_processes / 2 : jobq_max_commands;
	int available = max_worker_processes - count_permanent_workers() - RESERVED_WORKER_SLOTS;

	return Max(Min(wanted, available), 0);
}

/* Return a sentence that says how to raise that limit. */
const char *
command_slot_advice(void)
{
	if (command_slot_limit() == jobq_max_commands)
		return psprintf("Consider raising jobq.max_commands (currently %d).", jobq_max_commands);
	return psprintf("Raise max_worker_processes (currently %d), on any standbys first, and restart"
					" the server.",
					max_worker_processes);
}

/* Return how many commands the server can run, and how many it is running or starting. */
CommandCapacity
command_slot_capacity(void)
{
	CommandCapacity capacity = {.limit = command_slot_limit()};

	capacity.one_off_limit = Max((capacity.limit + 1) / 2, 1);
	LWLockAcquire(&jobq_shared->executor_lock, LW_SHARED);
	for (int i = jobq_max_executors; i < NUM_EXECUTOR_SLOTS; i++)
	{
		capacity.nrunning += jobq_executors[i].commands != COMMANDS_NONE;
		capacity.nrunning_one_offs += jobq_executors[i].commands == COMMANDS_ONE_OFF;
	}
	capacity.full_at = jobq_shared->commands_full_at;
	capacity.one_offs_full_at = jobq_shared->one_offs_full_at;
	LWLockRelease(&jobq_shared->executor_lock);
	return capacity;
}

/* Record which limits the launcher has just found or left full, while commands were ready. */
void
command_slot_record_usage(const CommandCapacity *capacity)
{
	TimestampTz now = GetCurrentTimestamp();

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	if (capacity->nrunning >= capacity->limit)
		jobq_shared->commands_full_at = now;
	if (capacity->nrunning_one_offs >= capacity->one_off_limit)
		jobq_shared->one_offs_full_at = now;
	LWLockRelease(&jobq_shared->executor_lock);
}

/*
 * Reserve a free slot for a process that will connect as "role" and run one of the queue's nready
 * jobs. Returns false if the queue is at its limit, or if processes are already starting for all of
 * those jobs. Only the launcher calls this.
 *
 * A process counts until it has exited, even if it has lost its lease. This is what keeps the runs
 * of a schedule from overlapping.
 */
bool
command_slot_reserve(int slot, QueueSlot *queue, Oid role, int64 nready)
{
	ExecutorSlot request = {
		.db_oid = queue->db_oid, .queue_id = queue->queue_id, .commands = queue->commands.kind};
	int64 allowed = pg_atomic_read_u32(&queue->max_commands);
	bool reserved;

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = jobq_max_executors; i < NUM_EXECUTOR_SLOTS; i++)
	{
		ExecutorSlot *e = &jobq_executors[i];

		if (e->db_oid == request.db_oid && e->queue_id == request.queue_id)
		{
			allowed--;
			nready -= e->busy_since == 0;
		}
	}
	reserved = allowed > 0 && nready > 0 && OidIsValid(request.db_oid) &&
			   request.commands != COMMANDS_NONE;
	if (reserved)
	{
		ExecutorSlot *e = &jobq_executors[slot];

		e->db_oid = request.db_oid;
		e->queue_id = request.queue_id;
		e->commands = request.commands;
		e->role = role;
		e->busy_since = 0;
	}
	LWLockRelease(&jobq_shared->executor_lock);
	return reserved;
}

/* Record that our claim has committed, so the queue's remaining jobs need other processes. */
void
command_slot_mark_claimed(int slot)
{
	TimestampTz now = GetCurrentTimestamp();

	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	jobq_executors[slot].busy_since = now;
	LWLockRelease(&jobq_shared->executor_lock);
	if (jobq_executors[slot].commands == COMMANDS_ONE_OFF)
		shmem_wake_launcher();
}

/* Cancel the commands that are running in a database. Cannot fail. */
void
command_slot_cancel_all(Oid db_oid)
{
	LWLockAcquire(&jobq_shared->executor_lock, LW_EXCLUSIVE);
	for (int i = jobq_max_executors; i < NUM_EXECUTOR_SLOTS; i++)
		if (jobq_executors[i].db_oid == db_oid)
			jobq_executors[i].cancel_requested = true;
	LWLockRelease(&jobq_shared->executor_lock);
}

/* Tell the launcher that a command has become ready. Cannot fail. */
void
command_slot_wake(QueueSlot *queue)
{
	SpinLockAcquire(&queue->mutex);
	queue->commands.retry_at = 0;
	SpinLockRelease(&queue->mutex);
	shmem_wake_launcher();
}

/*
 * Record that a process has exited without claiming a job. If it couldn't connect as the queue's
 * role, the next process starts at once to find out why. Otherwise, the queue waits. Cannot fail.
 */
void
command_slot_retry_later(QueueSlot *queue, bool start_failed)
{
	TimestampTz retry_at = start_failed ? 0 : GetCurrentTimestamp() + RETRY_DELAY_USECS;

	SpinLockAcquire(&queue->mutex);
	queue->commands.start_failed = start_failed;
	queue->commands.retry_at = retry_at;
	SpinLockRelease(&queue->mutex);
}

/* Count the queue slots that command queues use, across all databases. */
int
command_slot_count_queues(void)
{
	int n = 0;

	for (int i = 0; i < jobq_max_queues; i++)
		n += OidIsValid(jobq_queues[i].db_oid) && jobq_queues[i].commands.kind != COMMANDS_NONE;
	return n;
}
