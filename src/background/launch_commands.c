/*-------------------------------------------------------------------------
 *
 * launch_commands.c
 *		The part of the launcher that starts a process for each run of a SQL command.
 *
 * Like launch_executors.c, this works entirely from shared memory. When more commands are ready
 * than can run, the queue that has gone longest without a start is served first.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "background/databases.h"
#include "background/launch_commands.h"
#include "background/worker_slots.h"
#include "base/clock.h"
#include "base/guc.h"
#include "shmem/executor_slots.h"

/* How often to retry while commands are waiting. A process's exit also wakes us. */
#define RETRY_DELAY_USECS (200 * 1000)

/* A process that this launcher has started. It holds a worker slot until the handle has stopped. */
typedef struct CommandProcess
{
	BackgroundWorkerHandle *handle; /* NULL if there is no process */
	QueueSlot *queue;
} CommandProcess;

/* A queue with ready commands, as of the start of this cycle. */
typedef struct CommandDemand
{
	QueueSlot *queue;
	CommandQueueState state;
	int64 nready;
} CommandDemand;

static CommandProcess *processes = NULL; /* indexed like jobq_executors */

/*
 * Forget the processes that have exited, and free any slot whose process never attached to it.
 * Returns the number of processes that have freed their slot but are still exiting.
 */
static int
reap_commands(void)
{
	int nexiting = 0;

	if (processes == NULL)
		processes =
			MemoryContextAllocZero(TopMemoryContext, NUM_EXECUTOR_SLOTS * sizeof(*processes));
	for (int i = jobq_max_executors; i < NUM_EXECUTOR_SLOTS; i++)
	{
		CommandProcess *process = &processes[i];
		bool in_use = OidIsValid(jobq_executors[i].db_oid);
		bool as_role = OidIsValid(jobq_executors[i].role);
		pid_t pid;

		if (process->handle && GetBackgroundWorkerPid(process->handle, &pid) != BGWH_STOPPED)
		{
			nexiting += !in_use;
			continue;
		}
		if (in_use && executor_slot_free(i, 0) && process->queue)
			command_slot_retry_later(process->queue, as_role);
		if (process->handle)
			pfree(process->handle);
		*process = (CommandProcess) {0};
	}
	return nexiting;
}

static int
compare_start_times(const ListCell *a, const ListCell *b)
{
	return timestamp_cmp_internal(((CommandDemand *) lfirst(a))->state.started_at,
								  ((CommandDemand *) lfirst(b))->state.started_at);
}

/* Return a CommandDemand for each queue with ready commands, in the order to serve them. */
static List *
collect_demands(void)
{
	List *demands = NIL;

	for (int i = 0; i < jobq_max_queues; i++)
	{
		CommandDemand demand = {.queue = &jobq_queues[i]};

		if (pg_atomic_read_u32(&demand.queue->max_commands) == 0)
			continue;
		SpinLockAcquire(&demand.queue->mutex);
		demand.state = demand.queue->commands;
		demand.nready = Max(demand.queue->counts[COUNT_READY], !demand.queue->counts_exact);
		SpinLockRelease(&demand.queue->mutex);
		if (demand.nready > 0)
			demands = lappend(demands, memcpy(palloc(sizeof(demand)), &demand, sizeof(demand)));
	}
	list_sort(demands, compare_start_times);
	return demands;
}

/* Can a process start for the queue now? If it only lacks a scheduler, request one. */
static bool
may_start(const CommandDemand *demand)
{
	DbSlot *db = shmem_db_find(demand->queue->db_oid);
	int64 delay = demand->state.retry_at - GetCurrentTimestamp();

	/* A delay of over a minute means that the clock went backwards. */
	if (db == NULL || db->ext_oid != demand->queue->ext_oid || db->executor_start_blockers > 0 ||
		(delay > 0 && delay < USECS_PER_MINUTE))
		return false;
	if (worker_slots_have_scheduler())
		return database_state(db->db_oid) == DATABASE_OPEN;
	shmem_wake_scheduler(db);
	return false;
}

/* Start one process for the queue. Returns false if it needs none, or no worker slot is free. */
static bool
start_command(CommandDemand *demand)
{
	QueueSlot *queue = demand->queue;
	TimestampTz now = GetCurrentTimestamp();
	int slot = jobq_max_executors;
	MemoryContext old;
	bool started;

	while (slot < NUM_EXECUTOR_SLOTS &&
		   (OidIsValid(jobq_executors[slot].db_oid) || processes[slot].handle))
		slot++;
	if (slot == NUM_EXECUTOR_SLOTS ||
		!command_slot_reserve(slot, queue,
							  demand->state.start_failed ? InvalidOid : demand->state.role,
							  demand->nready))
		return false;
	SpinLockAcquire(&queue->mutex);
	queue->commands.started_at = now;
	queue->commands.start_failed = false;
	SpinLockRelease(&queue->mutex);
	old = MemoryContextSwitchTo(TopMemoryContext);
	started = worker_slots_start(WORKER_COMMAND, jobq_executors[slot].db_oid, slot,
								 &processes[slot].handle);
	MemoryContextSwitchTo(old);
	if (started)
		processes[slot].queue = queue;
	else
		(void) executor_slot_free(slot, 0);
	return started;
}

/* Start processes for ready commands. Returns the time at which to call this again. */
TimestampTz
launch_commands(void)
{
	int nexiting = reap_commands();
	List *demands = collect_demands();
	CommandCapacity capacity;
	ListCell *lc;

	if (demands == NIL)
		return DT_NOEND;
	capacity = command_slot_capacity();
	capacity.nrunning += nexiting;
	/* Each queue gets one process per cycle. The postmaster's signal then starts the next cycle. */
	foreach (lc, demands)
	{
		CommandDemand *demand = lfirst(lc);
		bool is_one_off = demand->state.kind == COMMANDS_ONE_OFF;

		if (capacity.nrunning >= capacity.limit)
			break;
		if ((!is_one_off || capacity.nrunning_one_offs < capacity.one_off_limit) &&
			may_start(demand) && start_command(demand))
		{
			capacity.nrunning++;
			capacity.nrunning_one_offs += is_one_off;
		}
	}
	command_slot_record_usage(&capacity);
	list_free_deep(demands);
	return clock_now() + RETRY_DELAY_USECS;
}
