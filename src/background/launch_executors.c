/*-------------------------------------------------------------------------
 *
 * launch_executors.c
 *		The part of the launcher that starts executors, the processes that run handlers.
 *
 * Shared memory has all that the launcher needs for this: how many jobs of each queue are ready,
 * and how many executors its handlers allow (maintenance/read_handlers.c). An executor chooses its
 * queue itself, and exits when it has had nothing to do for a while.
 *
 * A free slot goes to the database with the fewest executors. If no slot is free, the launcher asks
 * running executors to give one up, following the rules in shmem/executor_share.c.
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

/* How often the launcher looks again while jobs wait for an executor. */
#define RETRY_PAUSE (200 * 1000)
/* A database asks others for a slot at most this often, because each change costs a new process. */
#define ASK_PAUSE USECS_PER_SEC

/* What a database needs. */
typedef struct Demand
{
	DbSlot *db;
	Oid db_oid;
	int executors; /* it has so many */
	int missing;   /* so many more could work now */
	ExecutorNeed need;
} Demand;

/* The process in each executor slot, if this launcher has started it; otherwise NULL. */
static BackgroundWorkerHandle **handles = NULL;

/*
 * Forgets the executors that have ended, and frees the slots of those that never entered them. This
 * includes the slots that an earlier launcher has reserved.
 */
static void
reap_executors(void)
{
	if (handles == NULL)
		handles = MemoryContextAllocZero(TopMemoryContext, jobq_max_executors * sizeof(*handles));
	for (int i = 0; i < jobq_max_executors; i++)
	{
		Oid db_oid = jobq_executors[i].db_oid;
		DbSlot *db;
		pid_t pid;

		if (handles[i] && GetBackgroundWorkerPid(handles[i], &pid) != BGWH_STOPPED)
			continue;
		if (handles[i])
			pfree(handles[i]);
		handles[i] = NULL;
		if (!OidIsValid(db_oid) || !executor_slot_free(i, 0))
			continue;
		db = shmem_db_find(db_oid);
		if (db)
			executor_slot_note_failure(db);
	}
}

/* Returns the entry of a database in the list. Adds one if there is none. */
static Demand *
demand_of(List **demands, DbSlot *db)
{
	Demand *demand;
	ListCell *lc;

	foreach (lc, *demands)
		if (((Demand *) lfirst(lc))->db == db)
			return lfirst(lc);
	demand = palloc0(sizeof(Demand));
	demand->db = db;
	demand->db_oid = db->db_oid;
	*demands = lappend(*demands, demand);
	return demand;
}

/*
 * Returns a Demand for each database with ready jobs for handlers. Sets *held_back if a queue with
 * such jobs has no executor, and may not have one now.
 */
static List *
find_demands(bool *held_back)
{
	List *demands = NIL;
	ListCell *lc;

	/*
	 * Clear the flags before counting: a commit that finds no free executor later sets them again.
	 * An executor that is about to sleep would have seen the flag, so it is woken instead.
	 */
	for (int i = 0; i < jobq_max_databases; i++)
		if (jobq_dbs[i].executors_wanted && executor_slot_clear_want(&jobq_dbs[i]))
			executor_slot_wake_all(jobq_dbs[i].db_oid);
	for (int q = 0; q < jobq_max_queues; q++)
	{
		QueueSlot *slot = &jobq_queues[q];
		ExecutorNeed need;
		Demand *demand;
		DbSlot *db;
		int64 ready;
		int capacity;

		if (pg_atomic_read_u32(&slot->handlers) == 0)
			continue;
		SpinLockAcquire(&slot->mutex);
		ready = slot->exact ? slot->counts[COUNT_READY] : Max(slot->counts[COUNT_READY], 1);
		SpinLockRelease(&slot->mutex);
		db = ready > 0 ? shmem_db_find(slot->db_oid) : NULL;
		if (db == NULL || db->ext_oid != slot->ext_oid || db->stopping > 0)
			continue;
		capacity = executor_share_capacity(slot);
		need = executor_share_need(slot);
		*held_back |= capacity == 0 && need != NEED_MORE;
		if (capacity == 0)
			continue;
		demand = demand_of(&demands, db);
		demand->missing += (int) Min(capacity, ready);
		demand->need = Max(demand->need, need);
	}
	foreach (lc, demands)
	{
		Demand *demand = lfirst(lc);
		ExecutorSlotCount count = executor_slot_count(demand->db_oid);

		demand->executors = count.ours;
		demand->missing -= count.without_queue;
	}
	return demands;
}

/*
 * Returns the database that is next in turn, or NULL: that with the fewest executors, and among
 * these the one that has waited longest.
 */
static Demand *
most_urgent(List *demands)
{
	Demand *best = NULL;
	ListCell *lc;

	foreach (lc, demands)
	{
		Demand *d = lfirst(lc);

		if (d->missing > 0 && (best == NULL || d->executors < best->executors ||
							   (d->executors == best->executors &&
								d->db->last_executor_start < best->db->last_executor_start)))
			best = d;
	}
	return best;
}

/* Starts an executor in a free slot. Returns false if the server has no worker slot for it. */
static bool
start_executor(Demand *demand, int slot)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	bool started;

	executor_slot_reserve(slot, demand->db_oid);
	started = worker_slots_start(WORKER_EXECUTOR, demand->db_oid, slot, &handles[slot]);
	MemoryContextSwitchTo(old);
	if (started)
		demand->db->last_executor_start = GetCurrentTimestamp();
	else
		(void) executor_slot_free(slot, 0);
	return started;
}

/*
 * Returns true if the time t has not come yet. It does not count if it is more than limit
 * microseconds ahead, because then the clock was set back.
 */
static bool
is_ahead(TimestampTz t, int64 limit)
{
	TimestampTz now = GetCurrentTimestamp();

	return t > now && t - now <= limit;
}

/* Gives a database one more executor. Returns false if it has to wait. */
static bool
serve(Demand *demand)
{
	DbSlot *db = demand->db;
	bool exiting = false;
	int slot = -1;

	if (is_ahead(db->executor_pause, EXECUTOR_LONGEST_PAUSE))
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
		if (handles[i] == NULL)
			slot = i;
		else
			exiting = true;
	}
	if (database_state(demand->db_oid) != DATABASE_OPEN)
		return false;
	if (slot >= 0 && start_executor(demand, slot))
		return true;
	if (!exiting && !is_ahead(db->last_executor_start + ASK_PAUSE, ASK_PAUSE))
		executor_share_ask(demand->db_oid, demand->need);
	return false;
}

/* Starts the executors that are missing. Returns when to call this function again. */
TimestampTz
launch_executors(void)
{
	bool waiting = false;
	List *demands;
	Demand *demand;

	if (jobq_max_executors == 0)
		return DT_NOEND;
	reap_executors();
	executor_share_forget_request();
	demands = find_demands(&waiting);
	while ((demand = most_urgent(demands)) != NULL)
	{
		if (serve(demand))
		{
			demand->executors++;
			demand->missing--;
			continue;
		}
		/* With the flag set, further commits do not wake the launcher. */
		(void) executor_slot_want(demand->db);
		demand->missing = 0;
		waiting = true;
	}
	list_free_deep(demands);
	return waiting ? clock_now() + RETRY_PAUSE : DT_NOEND;
}
