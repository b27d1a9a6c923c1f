/*-------------------------------------------------------------------------
 *
 * launcher.c
 *		One process per server, which starts a scheduler in each database that needs one.
 *		launch_executors.c is the part that starts the executors.
 *
 * After its start, the launcher makes a scheduler check each database once for the extension. Such
 * a check is called a probe. Only a few probes run at the same time. After the check, the scheduler
 * exits if its database does not have the extension. Otherwise it stays, and no longer counts as a
 * probe.
 *
 * Then the launcher sleeps until a scheduler is wanted, until a scheduler that left an idle
 * database is due again, or until one of its schedulers has ended. If more databases need one than
 * the server has worker slots, they take turns (worker_slots.c).
 *
 * The launcher counts every scheduler start as a failure, and a healthy scheduler resets the count.
 * A scheduler that keeps failing is therefore restarted with increasing backoff.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "background/databases.h"
#include "background/launch_executors.h"
#include "background/launcher.h"
#include "background/worker_slots.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/guc.h"
#include "base/minmax.h"
#include "shmem/executor_slots.h"
#include "shmem/shmem.h"

/* A scheduler starts this much earlier than its next task is due. */
#define HEAD_START (250 * 1000)
/* Limits the delay when the clock is set forward while the launcher sleeps. */
#define LONGEST_SLEEP (60 * USECS_PER_SEC)
#define BACKOFF_LONGEST (60 * USECS_PER_SEC)
#define PROBE_TRIES 5

/* A database that still needs a probe. */
typedef struct Probe
{
	Oid db_oid;
	int tries;
	TimestampTz not_before;
} Probe;

/* A scheduler that this process has started. */
typedef struct Child
{
	Oid db_oid;
	int probe; /* index into JobqShared.probed, or -1 */
	BackgroundWorkerHandle *handle;
} Child;

static List *probes = NIL;
static List *children = NIL;
static bool probes_listed = false;

/* Registers the launcher. _PG_init() calls it while the server loads its preloaded libraries. */
void
launcher_register(void)
{
	BackgroundWorker worker;

	background_worker_describe(&worker, "launcher");
	worker.bgw_restart_time = 5;
	RegisterBackgroundWorker(&worker);
}

static void
launcher_exit(int code, Datum arg)
{
	SpinLockAcquire(&jobq_shared->launcher_mutex);
	if (jobq_shared->launcher_latch == MyLatch)
		jobq_shared->launcher_latch = NULL;
	SpinLockRelease(&jobq_shared->launcher_mutex);
}

/* Notes that every database needs a probe, except templates. */
static void
list_probes(void)
{
	List *databases = databases_list();
	MemoryContext context = MemoryContextSwitchTo(TopMemoryContext);
	ListCell *lc;

	foreach (lc, databases)
	{
		Database *database = lfirst(lc);
		Probe *probe;

		if (database->template)
			continue;
		probe = palloc0(sizeof(Probe));
		probe->db_oid = database->oid;
		probe->not_before = DT_NOBEGIN;
		probes = lappend(probes, probe);
	}
	MemoryContextSwitchTo(context);
	list_free_deep(databases);
	probes_listed = true;
}

/*
 * Frees the slots of databases that were dropped while the server was a standby. It reads the slots
 * before it reads the catalog: a database that gets a slot after that cannot look as if it were
 * missing.
 */
static void
free_dropped_databases(void)
{
	Oid *used = palloc(jobq_max_databases * sizeof(Oid));
	int nused = 0;
	List *databases;

	for (int i = 0; i < jobq_max_databases; i++)
		if (OidIsValid(jobq_dbs[i].db_oid) && jobq_dbs[i].scheduler_pid == 0)
			used[nused++] = jobq_dbs[i].db_oid;
	if (nused > 0)
	{
		databases = databases_list();
		for (int i = 0; i < nused; i++)
			if (databases_find(databases, used[i]) == NULL)
				shmem_db_free(used[i]);
		list_free_deep(databases);
	}
	pfree(used);
}

/*
 * Asks for a scheduler in each database that has a slot. This is called after another database has
 * found no free slot: a scheduler frees the slot if its database no longer has the extension.
 */
static void
want_all_schedulers(void)
{
	jobq_shared->dbs_overflowed = false;
	for (int i = 0; i < jobq_max_databases; i++)
	{
		DbSlot *db = &jobq_dbs[i];

		SpinLockAcquire(&db->mutex);
		if (OidIsValid(db->db_oid) && db->scheduler_pid == 0)
			db->wanted = true;
		SpinLockRelease(&db->mutex);
	}
}

static Child *
find_child(Oid db_oid)
{
	ListCell *lc;

	foreach (lc, children)
		if (((Child *) lfirst(lc))->db_oid == db_oid)
			return lfirst(lc);
	return NULL;
}

static Probe *
find_probe(Oid db_oid)
{
	ListCell *lc;

	foreach (lc, probes)
		if (((Probe *) lfirst(lc))->db_oid == db_oid)
			return lfirst(lc);
	return NULL;
}

static void
drop_probe(Probe *probe)
{
	probes = list_delete_ptr(probes, probe);
	pfree(probe);
}

/*
 * If the scheduler has checked its database, removes the probe. From then on, the scheduler does
 * not keep other probes from starting.
 */
static void
probe_answered(Child *child)
{
	Probe *probe = find_probe(child->db_oid);
	bool answered;

	SpinLockAcquire(&jobq_shared->launcher_mutex);
	answered = jobq_shared->probed[child->probe] == child->db_oid;
	SpinLockRelease(&jobq_shared->launcher_mutex);
	if (!answered)
		return;
	child->probe = -1;
	if (probe)
		drop_probe(probe);
}

/* Notes when to try a probe again that has ended without an answer. */
static void
probe_failed(Child *child)
{
	Probe *probe = find_probe(child->db_oid);

	if (probe == NULL)
		return;
	if (++probe->tries >= PROBE_TRIES)
	{
		ereport(LOG, (errmsg("could not determine whether jobq is installed in database %u",
							 probe->db_oid),
					  errdetail("The scheduler will start the next time jobq is used in that "
								"database.")));
		drop_probe(probe);
	}
	else
		probe->not_before = clock_now() + (USECS_PER_SEC << (probe->tries - 1));
}

/* Removes the schedulers that have ended from the list, and the probes that were answered. */
static void
reap_children(void)
{
	ListCell *lc;

	foreach (lc, children)
	{
		Child *child = lfirst(lc);
		pid_t pid;
		bool stopped = GetBackgroundWorkerPid(child->handle, &pid) == BGWH_STOPPED;

		if (child->probe >= 0)
			probe_answered(child);
		if (!stopped)
			continue;
		if (child->probe >= 0)
			probe_failed(child);
		children = foreach_delete_current (children, lc);
		pfree(child->handle);
		pfree(child);
	}
}

/* Notes in the slot of a database, if it has one, that a scheduler was started for it. */
static void
note_start(Oid db_oid)
{
	DbSlot *db;

	LWLockAcquire(&jobq_shared->lock, LW_SHARED);
	db = shmem_db_find(db_oid);
	if (db)
	{
		SpinLockAcquire(&db->mutex);
		db->last_start = clock_now();
		db->failures = Min(db->failures + 1, 16);
		SpinLockRelease(&db->mutex);
	}
	LWLockRelease(&jobq_shared->lock);
}

/*
 * Starts a scheduler. probe is an index into JobqShared.probed, or -1 if this is no probe. Returns
 * false if there is no free background worker slot.
 */
static bool
start_child(Oid db_oid, int probe)
{
	MemoryContext context = MemoryContextSwitchTo(TopMemoryContext);
	Child *child = palloc0(sizeof(Child));

	child->db_oid = db_oid;
	child->probe = probe;
	if (probe >= 0)
	{
		SpinLockAcquire(&jobq_shared->launcher_mutex);
		jobq_shared->probed[probe] = InvalidOid;
		SpinLockRelease(&jobq_shared->launcher_mutex);
	}
	if (!worker_slots_start(WORKER_SCHEDULER, db_oid, probe, &child->handle))
	{
		pfree(child);
		MemoryContextSwitchTo(context);
		return false;
	}
	children = lappend(children, child);
	MemoryContextSwitchTo(context);
	note_start(db_oid);
	return true;
}

/* Returns an index into JobqShared.probed that no running probe uses, or -1. */
static int
free_probe(void)
{
	for (int i = 0; i < LAUNCHER_PROBES; i++)
	{
		ListCell *lc;
		bool used = false;

		foreach (lc, children)
			used |= ((Child *) lfirst(lc))->probe == i;
		if (!used)
			return i;
	}
	return -1;
}

/* Returns true if a scheduler runs in the database. */
static bool
has_scheduler(Oid db_oid)
{
	DbSlot *db;
	bool has = false;

	LWLockAcquire(&jobq_shared->lock, LW_SHARED);
	db = shmem_db_find(db_oid);
	if (db)
		has = db->scheduler_pid != 0;
	LWLockRelease(&jobq_shared->lock);
	return has;
}

/* Starts the probes that are due. Returns when the next one is due. */
static TimestampTz
start_probes(void)
{
	TimestampTz next = DT_NOEND;
	ListCell *lc;

	foreach (lc, probes)
	{
		Probe *probe = lfirst(lc);
		int index = free_probe();
		DatabaseState state;

		if (index < 0)
			break; /* the launcher wakes up when one of them ends */
		if (find_child(probe->db_oid))
			continue;
		state = database_state(probe->db_oid);
		if (has_scheduler(probe->db_oid) || state == DATABASE_GONE)
		{
			probes = foreach_delete_current (probes, lc);
			pfree(probe);
		}
		else if (state == DATABASE_LOCKED)
			next = min_int64(next, clock_now() + DATABASE_LOCKED_PAUSE);
		else if (state == DATABASE_CLOSED)
			next = min_int64(next, clock_now() + DATABASE_CLOSED_PAUSE);
		else if (probe->not_before > clock_now())
			next = Min(next, probe->not_before);
		else if (!start_child(probe->db_oid, index))
			break;
	}
	return next;
}

/*
 * Returns the earliest time for the next start of a scheduler, which depends on earlier failures.
 * The caller holds db->mutex.
 */
static TimestampTz
earliest_start(DbSlot *db)
{
	int64 pause = USECS_PER_SEC;

	if (db->failures == 0 && db->last_start == 0)
		return DT_NOBEGIN;
	if (db->failures > 1)
		pause = Min(USECS_PER_SEC << Min(db->failures - 1, 10), BACKOFF_LONGEST);
	/* if the last start is in the future, the clock was set back */
	return db->last_start > clock_now() ? DT_NOBEGIN : db->last_start + pause;
}

/* Delays the scheduler of a database that was dropped. Returns the new start time. */
static TimestampTz
postpone(DbSlot *db)
{
	TimestampTz now = clock_now();

	SpinLockAcquire(&db->mutex);
	db->last_start = now;
	db->failures = 16;
	SpinLockRelease(&db->mutex);
	return now + BACKOFF_LONGEST;
}

/*
 * Returns when the database needs a scheduler, or DT_NOEND. set_back is true if the clock was set
 * back.
 */
static TimestampTz
scheduler_due(DbSlot *db, bool set_back)
{
	TimestampTz due = DT_NOEND;

	if (set_back)
		shmem_set_replanned(db, 0);
	SpinLockAcquire(&db->mutex);
	if (OidIsValid(db->db_oid) && db->scheduler_pid == 0)
	{
		/* a schedule may now be due before wake_at */
		if (set_back && !TIMESTAMP_IS_NOEND(db->wake_at))
			db->wake_at = DT_NOBEGIN;
		if (!TIMESTAMP_IS_NOEND(db->wake_at))
			due = TIMESTAMP_IS_NOBEGIN(db->wake_at) ? db->wake_at : db->wake_at - HEAD_START;
		if (db->wanted)
			due = DT_NOBEGIN;
		if (!TIMESTAMP_IS_NOEND(due))
		{
			TimestampTz earliest = earliest_start(db);

			due = Max(due, earliest);
		}
	}
	SpinLockRelease(&db->mutex);
	return due;
}

/*
 * Starts a scheduler in every database that needs one, first in those that have had none for the
 * longest time. Returns when to call this function again.
 */
static TimestampTz
start_wanted(void)
{
	static TimestampTz last_look = 0;
	TimestampTz next = DT_NOEND;
	TimestampTz now = clock_now();
	bool set_back = now < last_look - USECS_PER_SEC;
	List *wanted = NIL;
	ListCell *lc;

	last_look = now;
	for (int i = 0; i < jobq_max_databases; i++)
	{
		TimestampTz due = scheduler_due(&jobq_dbs[i], set_back);

		if (TIMESTAMP_IS_NOEND(due) || find_child(jobq_dbs[i].db_oid))
			continue; /* the launcher wakes up when that scheduler ends */
		if (due > now)
			next = Min(next, due);
		else
			wanted = lappend(wanted, &jobq_dbs[i]);
	}
	list_sort(wanted, worker_slots_compare_starts);
	foreach (lc, wanted)
	{
		DbSlot *db = lfirst(lc);
		Oid db_oid = db->db_oid;
		DatabaseState state = database_state(db_oid);
		TimestampTz again = DT_NOEND;

		if (state == DATABASE_GONE)
			again = postpone(db);
		else if (state == DATABASE_CLOSED)
			again = now + DATABASE_CLOSED_PAUSE;
		else if (state == DATABASE_LOCKED)
			again = now + DATABASE_LOCKED_PAUSE;
		else if (!start_child(db_oid, -1))
		{
			worker_slots_also_missing(list_length(wanted) - foreach_current_index(lc) - 1);
			break;
		}
		next = Min(next, again);
	}
	list_free(wanted);
	return next;
}

/* Does all that is due now. Returns when to call this function again. */
static TimestampTz
check_databases(void)
{
	/* A free worker slot goes to the first of these that needs it. */
	static TimestampTz (*const steps[])(void) = {launch_executors, start_probes, start_wanted,
												 worker_slots_make_room};
	TimestampTz next = DT_NOEND;

	reap_children();
	if (!jobq_enabled)
	{
		/* an executor reads the changed setting only after its handler has ended */
		(void) executor_slot_ask_to_leave(
			InvalidOid, timestamp_add(GetCurrentTimestamp(), jobq_stop_timeout * INT64CONST(1000)));
		return DT_NOEND;
	}
	if (jobq_shared->dbs_overflowed || !probes_listed)
		free_dropped_databases();
	if (jobq_shared->dbs_overflowed)
		want_all_schedulers();
	if (!probes_listed)
		list_probes();
	for (int i = 0; i < lengthof(steps); i++)
	{
		TimestampTz again = steps[i]();

		next = Min(next, again);
	}
	return next;
}

void
jobq_launcher_main(Datum arg)
{
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	before_shmem_exit(launcher_exit, (Datum) 0);
	BackgroundWorkerUnblockSignals();
	/* without a database, for the shared catalogs only */
	BackgroundWorkerInitializeConnection(NULL, NULL, 0);

	SpinLockAcquire(&jobq_shared->launcher_mutex);
	jobq_shared->launcher_latch = MyLatch;
	/* it is already set if the launcher was restarted while the server ran on */
	if (jobq_shared->running_since == 0)
		jobq_shared->running_since = clock_now();
	if (jobq_shared->enabled_since == 0)
		jobq_shared->enabled_since = clock_now();
	SpinLockRelease(&jobq_shared->launcher_mutex);

	for (;;)
	{
		TimestampTz next;
		TimestampTz now;
		long ms = -1;
		bool was_enabled = jobq_enabled;

		ResetLatch(MyLatch);
		if (ProcDiePending)
		{
			ereport(DEBUG1, (errmsg("terminating jobq launcher due to administrator command")));
			proc_exit(1);
		}
		CHECK_FOR_INTERRUPTS();
		background_worker_reload();
		if (jobq_enabled && !was_enabled)
			jobq_shared->enabled_since = clock_now();
		next = check_databases();
		now = clock_now();
		if (!TIMESTAMP_IS_NOEND(next))
			ms = next <= now ? 0
							 : TimestampDifferenceMilliseconds(now, Min(next, now + LONGEST_SLEEP));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | (ms >= 0 ? WL_TIMEOUT : 0),
						 ms, wait_event_compat());
	}
}
