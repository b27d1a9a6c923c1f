/*-------------------------------------------------------------------------
 *
 * scheduler.c
 *		One process per database that has the extension. It runs the tasks of scheduler_tasks.c.
 *
 * The launcher starts it. When there is nothing to do for jobq.scheduler_idle_timeout, it exits. It
 * exits sooner if the launcher needs its worker slot. The launcher starts it again when there is
 * new work, or shortly before the next task is due.
 *
 * While it sleeps, it has no transaction and no snapshot, and holds no lock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "background/scheduler_tasks.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/debug.h"
#include "base/guc.h"
#include "cache/installation.h"
#include "shmem/test_clock.h"

/* Limits the delay when the clock is set forward while the scheduler sleeps. */
#define MAX_SLEEP_USECS (60 * USECS_PER_SEC)
/* Pauses before the next try, while another session changes or drops the extension. */
#define MIN_BACKOFF_USECS (20 * 1000)
#define MAX_BACKOFF_USECS USECS_PER_SEC
/* A busy scheduler goes on for this long when its worker slot is needed. */
#define YIELD_GRACE_USECS USECS_PER_SEC

static TaskContext task_context;
static int
	my_probe_slot; /* index into JobqShared.probed for the answer to the launcher; -1: none */
static uint32 requests_seen;       /* DbSlot.requests before this process looked at the extension */
static bool slot_attached = false; /* this process is in the slot of its database */

/*
 * These settings replace those of ALTER ROLE, ALTER DATABASE and the configuration file, which must
 * not stop or change the tasks. Commits do not wait for the disk: if a crash undoes a task, the
 * scheduler does it again.
 */
static const BackgroundWorkerSetting fixed_settings[] = {
	{"role", "none"},
	{"search_path", ""},
	{"default_transaction_isolation", "read committed"},
	{"default_transaction_read_only", "off"},
	{"default_transaction_deferrable", "off"},
	{"synchronous_commit", "off"},
	{"statement_timeout", "0"},
	/* a task that waits for a lock must not stop the other tasks */
	{"lock_timeout", "2s"},
	/* nor must a task whose commit waits for other commits with the same groups */
	{"jobq.commit_timeout", "500ms"},
	{"idle_in_transaction_session_timeout", "0"},
	{"idle_session_timeout", "0"},
	{"transaction_timeout", "0"},
	{"session_replication_role", "origin"},
	{"row_security", "off"},
	{"default_tablespace", ""},
	{"temp_tablespaces", ""},
	{"datestyle", "ISO, MDY"},
	{"intervalstyle", "postgres"},
	{"timezone", "UTC"},
	{"plan_cache_mode", "auto"},
	{"enable_seqscan", "on"},
	{"enable_indexscan", "on"},
	{"enable_bitmapscan", "on"},
	{"enable_tidscan", "on"},
	{"enable_hashjoin", "on"},
	{"enable_nestloop", "on"},
	{"enable_hashagg", "on"},
	{"enable_sort", "on"},
	{"max_parallel_workers_per_gather", "0"},
	{"jit", "off"},
	{"transform_null_equals", "off"},
};

/* Leaves the slot and wakes the launcher, which starts a new scheduler after an error. */
static void
scheduler_exit(int code, Datum arg)
{
	DbSlot *db = task_context.db;

	if (!slot_attached)
		return;
	slot_attached = false;
	if (code != 0)
		scheduler_tasks_undo(&task_context);
	SpinLockAcquire(&db->mutex);
	if (db->scheduler_pid == MyProcPid)
	{
		db->scheduler_latch = NULL;
		db->scheduler_pid = 0;
		if (code != 0 && db->db_oid == MyDatabaseId)
			db->scheduler_requested = true;
	}
	SpinLockRelease(&db->mutex);
	shmem_wake_launcher();
}

/* Enters the slot of the database. Returns false if it already has a scheduler. */
static bool
attach_to_slot(DbSlot *db)
{
	bool attached;

	SpinLockAcquire(&db->mutex);
	attached = db->scheduler_pid == 0;
	if (attached)
	{
		db->scheduler_pid = MyProcPid;
		db->start_failure_logged = db->yield_requested = false;
		db->scheduler_latch = MyLatch;
		db->scheduler_requested = false;
		db->scheduler_restart_at = DT_NOEND;
	}
	SpinLockRelease(&db->mutex);
	return attached;
}

/*
 * Reports to the launcher that this process has checked the database, whatever the result is. The
 * launcher can then use the same index for the next probe, so this process answers only once.
 */
static void
report_probe_done(void)
{
	if (my_probe_slot >= 0 && my_probe_slot < MAX_CONCURRENT_PROBES)
	{
		SpinLockAcquire(&jobq_shared->launcher_mutex);
		jobq_shared->probed_dbs[my_probe_slot] = MyDatabaseId;
		SpinLockRelease(&jobq_shared->launcher_mutex);
		my_probe_slot = -1;
		shmem_wake_launcher();
	}
}

/* Returns the slot of the database, or NULL if it has none. */
static DbSlot *
find_slot(void)
{
	DbSlot *db;

	LWLockAcquire(&jobq_shared->lock, LW_SHARED);
	db = shmem_db_find(MyDatabaseId);
	LWLockRelease(&jobq_shared->lock);
	return db;
}

/* Notes which requests for a scheduler this process answers. */
static void
save_request_count(void)
{
	DbSlot *db = find_slot();

	if (db == NULL)
		return;
	SpinLockAcquire(&db->mutex);
	requests_seen = db->num_start_requests;
	SpinLockRelease(&db->mutex);
}

/*
 * Logs why the scheduler cannot run, and cancels the requests for one that save_request_count() has seen.
 * Repeated tries log this only at DEBUG1. Needs a transaction.
 *
 * A later request stays, because it can come from a commit that has removed the reason, such as
 * that of adopt() or CREATE EXTENSION.
 */
static void
report_cannot_run(const char *reason)
{
	DbSlot *db = find_slot();
	bool first = true;

	Assert(IsTransactionState());

	DEBUG_POINT("scheduler-refuses");
	if (db)
	{
		SpinLockAcquire(&db->mutex);
		if (db->num_start_requests == requests_seen)
			db->scheduler_requested = false;
		first = !db->start_failure_logged;
		db->start_failure_logged = true;
		SpinLockRelease(&db->mutex);
	}
	ereport(first ? LOG : DEBUG1, (errmsg("jobq scheduler cannot run in database \"%s\": %s",
										  get_database_name(MyDatabaseId), reason)));
}

/*
 * Frees the slot of the database if the extension does not exist. Needs a transaction.
 *
 * If another session is creating the extension, the slot is already that of the new extension, and
 * the commit asks there for a scheduler. This process cannot see the extension yet, so it leaves
 * the slot alone.
 */
static void
free_slot_if_uninstalled(void)
{
	Assert(IsTransactionState());

	if (installation_lock_creation(false) && !OidIsValid(get_extension_oid("jobq", true)))
		shmem_db_free(MyDatabaseId);
}

/*
 * Returns the slot of the database and sets *ext_oid. Returns NULL if the database does not have
 * the extension, or is a copy that was not adopted.
 */
static DbSlot *
find_installation(Oid *ext_oid)
{
	DbSlot *db = NULL;

	StartTransactionCommand();
	(void) GetTransactionSnapshot();
	*ext_oid = installation_extension_oid(true);
	report_probe_done();
	if (OidIsValid(*ext_oid))
	{
		db = installation_db_slot();
		if (!installation_is_adopted())
		{
			report_cannot_run("the database is a copy, and jobq.adopt() has not been called");
			db = NULL;
		}
	}
	else
		free_slot_if_uninstalled(); /* the extension may have been dropped */
	CommitTransactionCommand();
	return db;
}

/*
 * Calls find_installation(). If that fails because the extension is damaged or has another version,
 * logs this and returns NULL.
 */
static DbSlot *
try_find_installation(Oid *ext_oid)
{
	MemoryContext context = CurrentMemoryContext;
	DbSlot *db = NULL;

	PG_TRY();
	{
		db = find_installation(ext_oid);
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		AbortCurrentTransaction();
		if (error->sqlerrcode != ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE)
			ReThrowError(error);
		report_probe_done();
		StartTransactionCommand();
		report_cannot_run(error->message);
		CommitTransactionCommand();
		db = NULL;
	}
	PG_END_TRY();
	return db;
}

/*
 * The handler of SIGTERM. Ends the task that runs, so that the process can save the rates and exit.
 * A second signal ends the process at once.
 */
static void
handle_sigterm(SIGNAL_ARGS)
{
	int save_errno = errno;

	if (task_context.got_sigterm)
	{
		ProcDiePending = true;
		InterruptPending = true;
	}
	task_context.got_sigterm = true;
	scheduler_tasks_interrupt();
	SetLatch(MyLatch);
	errno = save_errno;
}

/*
 * Exits if the process was terminated. No task runs now. The exit code 1 makes scheduler_exit() ask
 * for a new scheduler.
 */
static void
exit_if_terminated(void)
{
	if (task_context.got_sigterm)
	{
		QueryCancelPending = false;
		save_rates_at_shutdown(&task_context);
		ereport(DEBUG1, (errmsg("terminating jobq scheduler due to administrator command")));
		proc_exit(1);
	}
	CHECK_FOR_INTERRUPTS();
}

/* Sleeps until the given time, or until another process sets the latch. */
static void
sleep_until(TimestampTz next)
{
	TimestampTz now = clock_now();
	long ms = -1;

	pgstat_report_activity(STATE_IDLE, NULL);
	if (!TIMESTAMP_IS_NOEND(next))
		ms = next <= now ? 0
						 : TimestampDifferenceMilliseconds(now, Min(next, now + MAX_SLEEP_USECS));
	if (ms != 0)
	{
		(void) pgstat_report_stat(true);
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | (ms > 0 ? WL_TIMEOUT : 0),
						 ms, wait_event_compat());
	}
	ResetLatch(MyLatch);
	exit_if_terminated();
	background_worker_reload_config();
}

/*
 * Exits because the tasks cannot continue. A commit that has removed the reason meanwhile has only
 * set the latch of this process. So another scheduler checks the database, unless its slot is
 * freed.
 */
static void
exit_with_reason(SchedulerExitReason reason)
{
	DbSlot *db = task_context.db;
	bool owns_slot;

	if (reason == SCHEDULER_EXIT_FAILED)
		proc_exit(1);
	SpinLockAcquire(&db->mutex);
	owns_slot = db->db_oid == MyDatabaseId && db->ext_oid == task_context.ext_oid;
	db->scheduler_latch = NULL;
	db->scheduler_pid = 0;
	if (db->db_oid == MyDatabaseId)
		db->scheduler_requested = true;
	SpinLockRelease(&db->mutex);
	if (reason == SCHEDULER_EXIT_DROPPED && owns_slot)
	{
		StartTransactionCommand();
		free_slot_if_uninstalled();
		CommitTransactionCommand();
	}
	proc_exit(0);
}

/*
 * Exits because there is nothing to do before the time next. Returns if a task has become due in
 * the meantime. A session that still found the latch of this process in the slot has only set the
 * latch, and has not asked for a new scheduler. So the function first removes the latch from the
 * slot, and then checks once more.
 */
static void
exit_if_still_idle(TimestampTz next)
{
	DbSlot *db = task_context.db;
	bool keep_running;

	SpinLockAcquire(&db->mutex);
	db->scheduler_latch = NULL;
	db->scheduler_restart_at = test_clock_to_server(next);
	SpinLockRelease(&db->mutex);
	keep_running = scheduler_tasks_next_due(&task_context) < next;
	SpinLockAcquire(&db->mutex);
	keep_running |= db->scheduler_requested;
	if (keep_running)
	{
		db->scheduler_latch = MyLatch;
		db->scheduler_requested = false;
		db->scheduler_restart_at = DT_NOEND;
	}
	SpinLockRelease(&db->mutex);
	if (!keep_running)
		proc_exit(0);
}

/* Exits, and asks the launcher for a new scheduler. It starts one while jobq.enabled is on. */
static void
exit_and_request_restart(void)
{
	SpinLockAcquire(&task_context.db->mutex);
	task_context.db->scheduler_requested = true;
	SpinLockRelease(&task_context.db->mutex);
	proc_exit(0);
}

/* Notes that this process works, whatever ended earlier ones. */
static void
reset_failure_count(void)
{
	if (task_context.db->scheduler_failures == 0)
		return;
	SpinLockAcquire(&task_context.db->mutex);
	task_context.db->scheduler_failures = 0;
	SpinLockRelease(&task_context.db->mutex);
}

/*
 * Returns true if the launcher needs the worker slot of this process. Exits if that has been so for
 * a while, although there is still work.
 */
static bool
check_yield_request(void)
{
	static TimestampTz requested_at = 0;

	if (!task_context.db->yield_requested)
		return false;
	reset_failure_count();
	if (requested_at == 0)
		requested_at = GetCurrentTimestamp();
	else if (GetCurrentTimestamp() - requested_at >= YIELD_GRACE_USECS)
		exit_and_request_restart();
	return true;
}

static void
main_loop(void)
{
	TimestampTz last_work_at = clock_now();
	int64 backoff = 0;
	bool trimmed = false; /* TASK_TRIM_HISTORY has run a last time, so this process can exit */

	for (;;)
	{
		int64 idle_timeout = jobq_scheduler_idle_timeout * USECS_PER_SEC;
		bool did_work;
		TimestampTz next;
		TimestampTz now;

		if (!jobq_enabled || test_clock_is_stale())
			exit_and_request_restart();
		next = scheduler_tasks_run(&task_context, &did_work);
		exit_if_terminated();
		if (task_context.exit_reason != SCHEDULER_EXIT_NONE)
			exit_with_reason(task_context.exit_reason);
		if (check_yield_request())
			idle_timeout = 0;
		now = clock_now();
		if (task_context.blocked_by_ddl)
		{
			task_context.blocked_by_ddl = false;
			backoff = backoff == 0 ? MIN_BACKOFF_USECS : Min(backoff * 2, MAX_BACKOFF_USECS);
			sleep_until(now + backoff);
			continue;
		}
		backoff = 0;
		if (did_work || last_work_at > now)
		{
			last_work_at = now;
			trimmed = false;
		}
		if (next > now && next - now > idle_timeout && now - last_work_at >= idle_timeout)
		{
			if (trimmed)
				exit_if_still_idle(next);
			else
				shmem_request_task(task_context.db, TASK_TRIM_HISTORY, DT_NOBEGIN);
			trimmed = !trimmed;
			continue;
		}
		if (next > now)
			reset_failure_count();
		sleep_until(next > now && next - now > idle_timeout ? last_work_at + idle_timeout : next);
	}
}

/* The main function of a scheduler. arg is the value of probe. */
void
jobq_scheduler_main(Datum arg)
{
	my_probe_slot = DatumGetInt32(arg);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	before_shmem_exit(scheduler_exit, (Datum) 0);
	background_worker_connect(fixed_settings, lengthof(fixed_settings));

	save_request_count();
	task_context.db = try_find_installation(&task_context.ext_oid);
	if (task_context.db == NULL)
		proc_exit(0);
	if (!jobq_enabled)
		exit_and_request_restart();
	pqsignal(SIGTERM, handle_sigterm);
	if (!attach_to_slot(task_context.db))
		proc_exit(0);
	slot_attached = true;
	shmem_wake_launcher(); /* executors can start now, or this process must make room */
	task_context.run_context =
		AllocSetContextCreate(TopMemoryContext, "jobq maintenance", ALLOCSET_DEFAULT_SIZES);
	main_loop();
}
