/*-------------------------------------------------------------------------
 *
 * launcher.c
 *		Server-wide background worker that starts a scheduler in each database that needs one.
 *
 * The launcher also starts the executors; see launch_executors.c.
 *
 * At startup, the launcher "probes" each database by starting a scheduler there to check whether
 * the extension is installed. Only a few probes run concurrently. If the extension is missing, the
 * scheduler exits. Otherwise it keeps running and no longer counts as a probe.
 *
 * After that, the launcher sleeps until a scheduler is requested, an idle database's next task
 * comes due, or one of its schedulers exits. If there are not enough background worker slots, the
 * databases take turns (see worker_slots.c).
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
#include "background/launch_commands.h"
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

/* Start a scheduler this long before its next task is due. */
#define STARTUP_LEAD_USECS (250 * 1000)
/* Cap each sleep, so that we don't oversleep by much if the clock jumps forward. */
#define MAX_SLEEP_USECS (60 * USECS_PER_SEC)
#define MAX_BACKOFF_USECS (60 * USECS_PER_SEC)
#define MAX_PROBE_ATTEMPTS 5

/* A database that has yet to be checked for the extension. */
typedef struct DatabaseProbe
{
	Oid db_oid;
	int nattempts;
	TimestampTz not_before;
} DatabaseProbe;

/* A scheduler started by this launcher. */
typedef struct SchedulerProcess
{
	Oid db_oid;
	int probe_slot; /* index into JobqShared.probed_dbs, or -1 if not probing */
	BackgroundWorkerHandle *handle;
} SchedulerProcess;

static List *pending_probes = NIL;
static List *schedulers = NIL;
static bool probe_list_built = false;

/* Return true if the server has this setting, and it has this value. */
static bool
setting_is(const char *name, const char *value)
{
	return GetConfigOption(name, true, false) &&
		   strcmp(GetConfigOptionByName(name, NULL, false), value) == 0;
}

/*
 * Return true if pg_createsubscriber has started this standby in order to promote it. The tool only
 * subscribes after the promotion, so until then, nothing shows that the databases are copies.
 *
 * It doesn't identify itself, so we recognize the options that it passes, and the recovery target
 * that it configures. An ordinary server may use any of these, so require them all. The tool and
 * sync_replication_slots are both new in PostgreSQL 17.
 */
static bool
started_by_createsubscriber(void)
{
	return setting_is("max_logical_replication_workers", "0") &&
		   setting_is("sync_replication_slots", "off") && setting_is("listen_addresses", "") &&
		   setting_is("unix_socket_permissions", "0700") && !setting_is("recovery_target_lsn", "");
}

/* Register the launcher. Called from _PG_init() while shared_preload_libraries is processed. */
void
launcher_register(void)
{
	BackgroundWorker worker;

	if (started_by_createsubscriber())
	{
		ereport(LOG, (errmsg("not starting jobq's background workers, because the server's "
							 "settings indicate that pg_createsubscriber started it")));
		return;
	}
	background_worker_init(&worker, "launcher");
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

/* Schedule a probe for every non-template database. */
static void
build_probe_list(void)
{
	List *databases = databases_list();
	MemoryContext context = MemoryContextSwitchTo(TopMemoryContext);
	ListCell *lc;

	foreach (lc, databases)
	{
		DatabaseInfo *database = lfirst(lc);
		DatabaseProbe *probe;

		if (database->is_template)
			continue;
		probe = palloc0(sizeof(DatabaseProbe));
		probe->db_oid = database->oid;
		probe->not_before = DT_NOBEGIN;
		pending_probes = lappend(pending_probes, probe);
	}
	MemoryContextSwitchTo(context);
	list_free_deep(databases);
	probe_list_built = true;
}

/*
 * Free the slots of databases that were dropped while the server was a standby. We must read the
 * slots before the catalog, or a concurrently created database could be mistaken for a dropped one.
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
 * Request a scheduler for every database that has a slot. We do this after running out of database
 * slots, because a scheduler frees its slot if the extension is no longer installed.
 */
static void
request_all_schedulers(void)
{
	jobq_shared->dbs_overflowed = false;
	for (int i = 0; i < jobq_max_databases; i++)
	{
		DbSlot *db = &jobq_dbs[i];

		SpinLockAcquire(&db->mutex);
		if (OidIsValid(db->db_oid) && db->scheduler_pid == 0)
			db->scheduler_requested = true;
		SpinLockRelease(&db->mutex);
	}
}

static SchedulerProcess *
find_scheduler(Oid db_oid)
{
	ListCell *lc;

	foreach (lc, schedulers)
		if (((SchedulerProcess *) lfirst(lc))->db_oid == db_oid)
			return lfirst(lc);
	return NULL;
}

static DatabaseProbe *
find_probe(Oid db_oid)
{
	ListCell *lc;

	foreach (lc, pending_probes)
		if (((DatabaseProbe *) lfirst(lc))->db_oid == db_oid)
			return lfirst(lc);
	return NULL;
}

static void
drop_probe(DatabaseProbe *probe)
{
	pending_probes = list_delete_ptr(pending_probes, probe);
	pfree(probe);
}

/*
 * If the scheduler has finished probing its database, remove the probe from the pending list and
 * make its probe slot available again.
 */
static void
check_probe_completion(SchedulerProcess *scheduler)
{
	DatabaseProbe *probe = find_probe(scheduler->db_oid);
	bool completed;

	SpinLockAcquire(&jobq_shared->launcher_mutex);
	completed = jobq_shared->probed_dbs[scheduler->probe_slot] == scheduler->db_oid;
	SpinLockRelease(&jobq_shared->launcher_mutex);
	if (!completed)
		return;
	scheduler->probe_slot = -1;
	if (probe)
		drop_probe(probe);
}

/* Handle a probe that exited without reporting back: retry with backoff, or give up. */
static void
handle_probe_failure(SchedulerProcess *scheduler)
{
	DatabaseProbe *probe = find_probe(scheduler->db_oid);

	if (probe == NULL)
		return;
	if (++probe->nattempts >= MAX_PROBE_ATTEMPTS)
	{
		ereport(LOG, (errmsg("could not determine whether jobq is installed in database %u",
							 probe->db_oid),
					  errdetail("The scheduler will start the next time jobq is used in that "
								"database.")));
		drop_probe(probe);
	}
	else
		probe->not_before = clock_now() + (USECS_PER_SEC << (probe->nattempts - 1));
}

/* Clean up after schedulers that have exited and probes that have completed. */
static void
reap_schedulers(void)
{
	ListCell *lc;

	foreach (lc, schedulers)
	{
		SchedulerProcess *scheduler = lfirst(lc);
		pid_t pid;
		bool stopped = GetBackgroundWorkerPid(scheduler->handle, &pid) == BGWH_STOPPED;

		if (scheduler->probe_slot >= 0)
			check_probe_completion(scheduler);
		if (!stopped)
			continue;
		if (scheduler->probe_slot >= 0)
			handle_probe_failure(scheduler);
		schedulers = foreach_delete_current (schedulers, lc);
		pfree(scheduler->handle);
		pfree(scheduler);
	}
}

/* Record a scheduler start in the database's slot, if it has one. */
static void
record_scheduler_start(Oid db_oid)
{
	DbSlot *db;

	LWLockAcquire(&jobq_shared->lock, LW_SHARED);
	db = shmem_db_find(db_oid);
	if (db)
	{
		SpinLockAcquire(&db->mutex);
		db->scheduler_started_at = clock_now();
		db->scheduler_failures = Min(db->scheduler_failures + 1, 16);
		SpinLockRelease(&db->mutex);
	}
	LWLockRelease(&jobq_shared->lock);
}

/*
 * Start a scheduler. probe is an index into JobqShared.probed_dbs, or -1 if this is not a probe.
 * Returns false if no background worker slot is free.
 */
static bool
start_scheduler(Oid db_oid, int probe)
{
	MemoryContext context = MemoryContextSwitchTo(TopMemoryContext);
	SchedulerProcess *scheduler = palloc0(sizeof(SchedulerProcess));

	scheduler->db_oid = db_oid;
	scheduler->probe_slot = probe;
	if (probe >= 0)
	{
		SpinLockAcquire(&jobq_shared->launcher_mutex);
		jobq_shared->probed_dbs[probe] = InvalidOid;
		SpinLockRelease(&jobq_shared->launcher_mutex);
	}
	if (!worker_slots_start(WORKER_SCHEDULER, db_oid, probe, &scheduler->handle))
	{
		pfree(scheduler);
		MemoryContextSwitchTo(context);
		return false;
	}
	schedulers = lappend(schedulers, scheduler);
	MemoryContextSwitchTo(context);
	record_scheduler_start(db_oid);
	return true;
}

/* Return an unused index into JobqShared.probed_dbs, or -1 if all are in use. */
static int
find_free_probe_slot(void)
{
	for (int i = 0; i < MAX_CONCURRENT_PROBES; i++)
	{
		ListCell *lc;
		bool used = false;

		foreach (lc, schedulers)
			used |= ((SchedulerProcess *) lfirst(lc))->probe_slot == i;
		if (!used)
			return i;
	}
	return -1;
}

/* Is a scheduler running in the database? */
static bool
has_scheduler(Oid db_oid)
{
	DbSlot *db;
	bool found = false;

	LWLockAcquire(&jobq_shared->lock, LW_SHARED);
	db = shmem_db_find(db_oid);
	if (db)
		found = db->scheduler_pid != 0;
	LWLockRelease(&jobq_shared->lock);
	return found;
}

/* Start any probes that are due. Returns the time at which the next one is due. */
static TimestampTz
start_probes(void)
{
	TimestampTz next = DT_NOEND;
	ListCell *lc;

	foreach (lc, pending_probes)
	{
		DatabaseProbe *probe = lfirst(lc);
		int index = find_free_probe_slot();
		DatabaseState state;

		if (index < 0)
			break; /* we will be woken when a running probe finishes */
		if (find_scheduler(probe->db_oid))
			continue;
		state = database_state(probe->db_oid);
		if (has_scheduler(probe->db_oid) || state == DATABASE_DROPPED)
		{
			pending_probes = foreach_delete_current (pending_probes, lc);
			pfree(probe);
		}
		else if (state == DATABASE_LOCKED)
			next = min_int64(next, clock_now() + DATABASE_LOCKED_RETRY_USECS);
		else if (state == DATABASE_CLOSED)
			next = min_int64(next, clock_now() + DATABASE_CLOSED_RETRY_USECS);
		else if (probe->not_before > clock_now())
			next = Min(next, probe->not_before);
		else if (!start_scheduler(probe->db_oid, index))
			break;
	}
	return next;
}

/*
 * Return the earliest time at which the database's scheduler may be restarted, applying exponential
 * backoff after failures. The caller must hold db->mutex.
 */
static TimestampTz
earliest_start_time(DbSlot *db)
{
	int64 backoff = USECS_PER_SEC;

	if (db->scheduler_failures == 0 && db->scheduler_started_at == 0)
		return DT_NOBEGIN;
	if (db->scheduler_failures > 1)
		backoff = Min(USECS_PER_SEC << Min(db->scheduler_failures - 1, 10), MAX_BACKOFF_USECS);
	/* A start time in the future means that the clock went backwards, so skip the backoff. */
	return db->scheduler_started_at > clock_now() ? DT_NOBEGIN : db->scheduler_started_at + backoff;
}

/* Apply the maximum backoff to a dropped database's scheduler. Returns the new start time. */
static TimestampTz
postpone_scheduler(DbSlot *db)
{
	TimestampTz now = clock_now();

	SpinLockAcquire(&db->mutex);
	db->scheduler_started_at = now;
	db->scheduler_failures = 16;
	SpinLockRelease(&db->mutex);
	return now + MAX_BACKOFF_USECS;
}

/* Return the time at which to start the database's scheduler, or DT_NOEND if there is no need. */
static TimestampTz
scheduler_due_time(DbSlot *db, bool clock_went_back)
{
	TimestampTz due = DT_NOEND;

	if (clock_went_back)
		shmem_set_replan_time(db, 0);
	SpinLockAcquire(&db->mutex);
	if (OidIsValid(db->db_oid) && db->scheduler_pid == 0)
	{
		/* If the clock went backwards, a schedule may be due before scheduler_restart_at. */
		if (clock_went_back && !TIMESTAMP_IS_NOEND(db->scheduler_restart_at))
			db->scheduler_restart_at = DT_NOBEGIN;
		if (!TIMESTAMP_IS_NOEND(db->scheduler_restart_at))
			due = TIMESTAMP_IS_NOBEGIN(db->scheduler_restart_at)
					  ? db->scheduler_restart_at
					  : db->scheduler_restart_at - STARTUP_LEAD_USECS;
		if (db->scheduler_requested)
			due = DT_NOBEGIN;
		if (!TIMESTAMP_IS_NOEND(due))
		{
			TimestampTz earliest = earliest_start_time(db);

			due = Max(due, earliest);
		}
	}
	SpinLockRelease(&db->mutex);
	return due;
}

/*
 * Start a scheduler in every database that needs one, least recently started first. Returns the
 * time at which to call this again.
 */
static TimestampTz
start_due_schedulers(void)
{
	static TimestampTz last_check_at = 0;
	TimestampTz next = DT_NOEND;
	TimestampTz now = clock_now();
	bool clock_went_back = now < last_check_at - USECS_PER_SEC;
	List *due_dbs = NIL;
	ListCell *lc;

	last_check_at = now;
	for (int i = 0; i < jobq_max_databases; i++)
	{
		TimestampTz due = scheduler_due_time(&jobq_dbs[i], clock_went_back);

		if (TIMESTAMP_IS_NOEND(due) || find_scheduler(jobq_dbs[i].db_oid))
			continue; /* a start request or an exiting scheduler will wake us */
		if (due > now)
			next = Min(next, due);
		else
			due_dbs = lappend(due_dbs, &jobq_dbs[i]);
	}
	list_sort(due_dbs, worker_slots_cmp_start_time);
	foreach (lc, due_dbs)
	{
		DbSlot *db = lfirst(lc);
		Oid db_oid = db->db_oid;
		DatabaseState state = database_state(db_oid);
		TimestampTz retry_at = DT_NOEND;

		if (state == DATABASE_DROPPED)
			retry_at = postpone_scheduler(db);
		else if (state == DATABASE_CLOSED)
			retry_at = now + DATABASE_CLOSED_RETRY_USECS;
		else if (state == DATABASE_LOCKED)
			retry_at = now + DATABASE_LOCKED_RETRY_USECS;
		else if (!start_scheduler(db_oid, -1))
		{
			worker_slots_add_shortfall(list_length(due_dbs) - foreach_current_index(lc) - 1);
			break;
		}
		next = Min(next, retry_at);
	}
	list_free(due_dbs);
	return next;
}

/* Perform one cycle of the launcher's work. Returns the time at which the next cycle is due. */
static TimestampTz
run_launcher_cycle(void)
{
	/* Order matters: earlier steps get first pick of the free worker slots. */
	static TimestampTz (*const steps[])(void) = {launch_executors, launch_commands, start_probes,
												 start_due_schedulers, worker_slots_reclaim};
	TimestampTz next = DT_NOEND;

	reap_schedulers();
	if (!jobq_enabled)
	{
		/* Executors don't reload the configuration during a job, so tell them to exit. */
		(void) executor_slot_request_exit_all(
			InvalidOid, timestamp_add(GetCurrentTimestamp(), jobq_stop_timeout * INT64CONST(1000)));
		return DT_NOEND;
	}
	if (jobq_shared->dbs_overflowed || !probe_list_built)
		free_dropped_databases();
	if (jobq_shared->dbs_overflowed)
		request_all_schedulers();
	if (!probe_list_built)
		build_probe_list();
	for (int i = 0; i < lengthof(steps); i++)
	{
		TimestampTz retry_at = steps[i]();

		next = Min(next, retry_at);
	}
	return next;
}

/* A session can't tell the server's own TimeZone once its client or role has overridden it. */
static void
publish_server_zone(void)
{
	const char *name = pg_get_timezone_name(session_timezone);

	SpinLockAcquire(&jobq_shared->launcher_mutex);
	strlcpy(jobq_shared->server_zone, name, sizeof(jobq_shared->server_zone));
	SpinLockRelease(&jobq_shared->launcher_mutex);
}

void
jobq_launcher_main(Datum arg)
{
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	before_shmem_exit(launcher_exit, (Datum) 0);
	BackgroundWorkerUnblockSignals();
	/* We only read shared catalogs, so don't connect to any particular database. */
	BackgroundWorkerInitializeConnection(NULL, NULL, 0);

	SpinLockAcquire(&jobq_shared->launcher_mutex);
	jobq_shared->launcher_latch = MyLatch;
	/* These are already set if only the launcher was restarted, not the whole server. */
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
		background_worker_reload_config();
		publish_server_zone();
		if (jobq_enabled && !was_enabled)
			jobq_shared->enabled_since = clock_now();
		next = run_launcher_cycle();
		now = clock_now();
		if (!TIMESTAMP_IS_NOEND(next))
			ms = next <= now
					 ? 0
					 : TimestampDifferenceMilliseconds(now, Min(next, now + MAX_SLEEP_USECS));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | (ms >= 0 ? WL_TIMEOUT : 0),
						 ms, wait_event_compat());
	}
}
