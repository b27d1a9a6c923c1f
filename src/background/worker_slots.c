/*-------------------------------------------------------------------------
 *
 * worker_slots.c
 *		Shares the server's background worker slots among databases.
 *
 * A server has only max_worker_processes slots (8 by default), but may have far more databases.
 * When the launcher runs out of slots, it asks the longest-running schedulers to exit. They are
 * restarted when their next task is due, queuing behind any databases that have waited longer.
 *
 * An executor can occupy its slot for as long as a handler runs. Executors therefore start only
 * while a scheduler is running, which leaves at least that slot for schedulers.
 *
 * Only the launcher calls these functions.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/timestamp.h"

#include "background/worker_slots.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/guc.h"
#include "shmem/shmem.h"

/* How often to poll for a free slot. We aren't notified when other extensions' workers exit. */
#define RETRY_DELAY_USECS USECS_PER_SEC
/* Log a warning once we have been unable to start a given kind of worker for this long. */
#define WARN_AFTER_USECS (2 * USECS_PER_SEC)

typedef struct WorkerSlotShortage
{
	int shortfall;                /* failed starts since the last worker_slots_reclaim() */
	TimestampTz first_failure_at; /* when the shortage began, or 0 if there is none */
	TimestampTz last_failure_at;  /* time of the most recent failed start */
	bool warned;
} WorkerSlotShortage;

static const char *const kind_names[NUM_WORKER_KINDS] = {"scheduler", "executor", "command"};
static WorkerSlotShortage shortages[NUM_WORKER_KINDS];

/* Is a scheduler running in any database? */
bool
worker_slots_have_scheduler(void)
{
	for (int i = 0; i < jobq_max_databases; i++)
		if (jobq_dbs[i].scheduler_pid != 0)
			return true;
	return false;
}

static void
warn_no_free_slot(WorkerKind kind)
{
	if (kind == WORKER_SCHEDULER)
		ereport(WARNING, (errmsg("could not start jobq scheduler: out of background worker slots"),
						  errdetail("Workers can still dequeue jobs, but delayed jobs and expired "
									"leases are only processed when dequeue() is called."),
						  errhint("Increase max_worker_processes and restart the server.")));
	else
		ereport(
			WARNING,
			(errmsg("could not start jobq %s: out of background worker slots", kind_names[kind]),
			 errdetail("Jobs that run in the database will wait until a slot is free."),
			 errhint("Increase max_worker_processes and restart the server.")));
}

/*
 * Like background_worker_start(), but also track slot shortages, logging a message when one
 * persists and again when it is over. Returns false if no slot is free.
 */
bool
worker_slots_start(WorkerKind kind, Oid db_oid, int main_arg, BackgroundWorkerHandle **handle)
{
	WorkerSlotShortage *shortage = &shortages[kind];
	TimestampTz now = GetCurrentTimestamp();

	if (background_worker_start(kind_names[kind], db_oid, main_arg, handle))
	{
		if (shortage->warned)
			ereport(LOG, (errmsg("background worker slots are available for jobq again")));
		shortage->first_failure_at = 0;
		shortage->warned = false;
		return true;
	}
	shortage->shortfall++;
	/* If we haven't tried in a while, treat this as a new shortage. */
	if (shortage->first_failure_at == 0 || now < shortage->last_failure_at ||
		now - shortage->last_failure_at > 5 * RETRY_DELAY_USECS)
		shortage->first_failure_at = now;
	shortage->last_failure_at = now;
	if (!shortage->warned && now - shortage->first_failure_at >= WARN_AFTER_USECS)
	{
		shortage->warned = true;
		warn_no_free_slot(kind);
	}
	return false;
}

/* Account for additional schedulers that are queued behind one that failed to start. */
void
worker_slots_add_shortfall(int nschedulers)
{
	shortages[WORKER_SCHEDULER].shortfall += nschedulers;
}

/* list_sort() comparator that orders DbSlots by scheduler start time, oldest first. */
int
worker_slots_cmp_start_time(const ListCell *a, const ListCell *b)
{
	return timestamp_cmp_internal(((DbSlot *) lfirst(a))->scheduler_started_at,
								  ((DbSlot *) lfirst(b))->scheduler_started_at);
}

/*
 * Ask the n longest-running schedulers to exit. Those that have already been asked count toward n.
 * If keep_one is true, always spare the most recently started scheduler.
 */
static void
ask_schedulers_to_yield(int n, bool keep_one)
{
	List *running = NIL;

	for (int i = 0; i < jobq_max_databases; i++)
		if (jobq_dbs[i].scheduler_pid != 0)
			running = lappend(running, &jobq_dbs[i]);
	list_sort(running, worker_slots_cmp_start_time);
	for (int i = 0; i < Min(n, list_length(running) - keep_one); i++)
	{
		DbSlot *db = list_nth(running, i);
		Latch *latch;

		SpinLockAcquire(&db->mutex);
		latch = db->yield_requested ? NULL : db->scheduler_latch;
		db->yield_requested = true;
		SpinLockRelease(&db->mutex);
		if (latch)
			SetLatch(latch);
	}
	list_free(running);
}

/*
 * Ask schedulers to yield their slots to the workers that have failed to start since the last call.
 * Returns the time at which to retry starting those workers.
 */
TimestampTz
worker_slots_reclaim(void)
{
	int nschedulers = shortages[WORKER_SCHEDULER].shortfall;
	int shortfall = 0;

	for (int kind = 0; kind < NUM_WORKER_KINDS; kind++)
	{
		shortfall += shortages[kind].shortfall;
		shortages[kind].shortfall = 0;
	}
	jobq_shared->worker_slots_full = shortfall > 0;
	if (shortfall == 0)
		return DT_NOEND;
	ask_schedulers_to_yield(shortfall, nschedulers == 0);
	return clock_now() + RETRY_DELAY_USECS;
}
