/*-------------------------------------------------------------------------
 *
 * launch_executors.c
 *		The part of the launcher that starts executors, the processes that run handlers.
 *
 * The launcher works entirely from shared memory, which holds each queue's ready count and the
 * number of executors that its handlers allow (see maintenance/read_handlers.c). Executors pick
 * their own queues, and exit after being idle for a while.
 *
 * A free slot goes to the database with the fewest executors. If no slot is free, the launcher asks
 * running executors to yield one, following the rules in shmem/executor_share.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "background/databases.h"
#include "background/launch_executors.h"
#include "background/worker_slots.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/guc.h"
#include "shmem/executor_share.h"
#include "shmem/executor_slots.h"

/* How often the launcher retries while jobs are waiting for an executor. */
#define RETRY_DELAY_USECS (200 * 1000)
/*
 * After starting an executor, a database must wait this long before it can ask another executor to
 * yield its slot. We limit these handovers because each one means starting a new process.
 */
#define SLOT_REQUEST_INTERVAL_USECS USECS_PER_SEC

/* One database's demand for executors. */
typedef struct ExecutorDemand
{
	DbSlot *db;
	Oid db_oid;
	int nrunning; /* executors already running */
	int nneeded;  /* additional executors that it could use now */
	ExecutorUrgency urgency;
} ExecutorDemand;

/* Worker handle for each executor slot. NULL if this launcher didn't start the slot's process. */
static BackgroundWorkerHandle **executor_handles = NULL;

/*
 * Discard the handles of executors that have exited, and free any slot whose process never attached
 * to it. This also covers slots reserved by a previous launcher.
 */
static void
reap_executors(void)
{
	if (executor_handles == NULL)
		executor_handles = MemoryContextAllocZero(TopMemoryContext,
												  jobq_max_executors * sizeof(*executor_handles));
	for (int i = 0; i < jobq_max_executors; i++)
	{
		Oid db_oid = jobq_executors[i].db_oid;
		DbSlot *db;
		pid_t pid;

		if (executor_handles[i] &&
			GetBackgroundWorkerPid(executor_handles[i], &pid) != BGWH_STOPPED)
			continue;
		if (executor_handles[i])
			pfree(executor_handles[i]);
		executor_handles[i] = NULL;
		if (!OidIsValid(db_oid) || !executor_slot_free(i, 0))
			continue;
		db = shmem_db_find(db_oid);
		if (db)
			executor_slot_record_failure(db);
	}
}

/* Find the database's entry in the list, creating it if necessary. */
static ExecutorDemand *
find_or_add_demand(List **demands, DbSlot *db)
{
	ExecutorDemand *demand;
	ListCell *lc;

	foreach (lc, *demands)
		if (((ExecutorDemand *) lfirst(lc))->db == db)
			return lfirst(lc);
	demand = palloc0(sizeof(ExecutorDemand));
	demand->db = db;
	demand->db_oid = db->db_oid;
	*demands = lappend(*demands, demand);
	return demand;
}

/*
 * Return an ExecutorDemand for each database that has ready jobs for in-database handlers. Sets
 * *starved if a queue with such jobs has no executor and is not currently allowed one.
 */
static List *
collect_demands(bool *starved)
{
	List *demands = NIL;
	ListCell *lc;

	/*
	 * Clear the demand flags before counting, so that a later commit that finds no idle executor
	 * sets them again. An executor that is about to sleep could miss the flag that we just cleared,
	 * so wake the executors too.
	 */
	for (int i = 0; i < jobq_max_databases; i++)
		if (jobq_dbs[i].executors_needed && executor_slot_clear_demand(&jobq_dbs[i]))
			executor_slot_wake_all(jobq_dbs[i].db_oid);
	for (int q = 0; q < jobq_max_queues; q++)
	{
		QueueSlot *slot = &jobq_queues[q];
		ExecutorUrgency urgency;
		ExecutorDemand *demand;
		DbSlot *db;
		int64 ready;
		int capacity;

		if (pg_atomic_read_u32(&slot->max_executors) == 0)
			continue;
		SpinLockAcquire(&slot->mutex);
		ready = slot->counts_exact ? slot->counts[COUNT_READY] : Max(slot->counts[COUNT_READY], 1);
		SpinLockRelease(&slot->mutex);
		db = ready > 0 ? shmem_db_find(slot->db_oid) : NULL;
		if (db == NULL || db->ext_oid != slot->ext_oid || db->executor_start_blockers > 0)
			continue;
		capacity = executor_share_capacity(slot);
		urgency = executor_share_urgency(slot);
		*starved |= capacity == 0 && urgency != URGENCY_SCALE_UP;
		if (capacity == 0)
			continue;
		demand = find_or_add_demand(&demands, db);
		demand->nneeded += (int) Min(capacity, ready);
		demand->urgency = Max(demand->urgency, urgency);
	}
	foreach (lc, demands)
	{
		ExecutorDemand *demand = lfirst(lc);
		ExecutorSlotCount count = executor_slot_count(demand->db_oid);

		demand->nrunning = count.num_in_database;
		demand->nneeded -= count.num_unassigned;
	}
	return demands;
}

/*
 * Pick the database that gets the next executor: the one with the fewest executors, with ties going
 * to the one that has waited longest. Returns NULL if no database needs more.
 */
static ExecutorDemand *
most_urgent_demand(List *demands)
{
	ExecutorDemand *best = NULL;
	ListCell *lc;

	foreach (lc, demands)
	{
		ExecutorDemand *d = lfirst(lc);

		if (d->nneeded > 0 && (best == NULL || d->nrunning < best->nrunning ||
							   (d->nrunning == best->nrunning &&
								d->db->last_executor_start < best->db->last_executor_start)))
			best = d;
	}
	return best;
}

/* Start an executor in a free slot. Returns false if we are out of background worker slots. */
static bool
start_executor(ExecutorDemand *demand, int slot)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	bool started;

	executor_slot_reserve(slot, demand->db_oid);
	started = worker_slots_start(WORKER_EXECUTOR, demand->db_oid, slot, &executor_handles[slot]);
	MemoryContextSwitchTo(old);
	if (started)
		demand->db->last_executor_start = GetCurrentTimestamp();
	else
		(void) executor_slot_free(slot, 0);
	return started;
}

/*
 * Check whether t is in the future, but by no more than limit microseconds. A time further ahead
 * means that the clock went backwards, so we don't wait for it.
 */
static bool
is_in_near_future(TimestampTz t, int64 limit)
{
	TimestampTz now = GetCurrentTimestamp();

	return t > now && t - now <= limit;
}

/* Try to start one more executor for a database. Returns false if the database has to wait. */
static bool
try_add_executor(ExecutorDemand *demand)
{
	DbSlot *db = demand->db;
	bool exiting = false;
	int slot = -1;

	if (is_in_near_future(db->executor_backoff_until, EXECUTOR_MAX_BACKOFF_USECS))
		return false;
	if (!worker_slots_have_scheduler())
	{
		shmem_wake_scheduler(db);
		return false;
	}
	for (int i = 0; i < jobq_max_executors && slot < 0; i++)
	{
		if (OidIsValid(jobq_executors[i].db_oid))
			continue;
		if (executor_handles[i] == NULL)
			slot = i;
		else
			exiting = true;
	}
	if (database_state(demand->db_oid) != DATABASE_OPEN)
		return false;
	if (slot >= 0 && start_executor(demand, slot))
		return true;
	if (!exiting && !is_in_near_future(db->last_executor_start + SLOT_REQUEST_INTERVAL_USECS,
									   SLOT_REQUEST_INTERVAL_USECS))
		executor_share_request_slot(demand->db_oid, demand->urgency);
	return false;
}

/* Start executors wherever they are needed. Returns the time at which to call this again. */
TimestampTz
launch_executors(void)
{
	bool waiting = false;
	List *demands;
	ExecutorDemand *demand;

	if (jobq_max_executors == 0)
		return DT_NOEND;
	reap_executors();
	executor_share_cancel_request();
	demands = collect_demands(&waiting);
	while ((demand = most_urgent_demand(demands)) != NULL)
	{
		if (try_add_executor(demand))
		{
			demand->nrunning++;
			demand->nneeded--;
			continue;
		}
		/* Set the demand flag, so that further commits don't keep waking the launcher. */
		(void) executor_slot_flag_demand(demand->db);
		demand->nneeded = 0;
		waiting = true;
	}
	list_free_deep(demands);
	return waiting ? clock_now() + RETRY_DELAY_USECS : DT_NOEND;
}
