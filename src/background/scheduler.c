/*-------------------------------------------------------------------------
 *
 * scheduler.c
 *		Per-database background worker that runs the tasks listed in scheduler_tasks.c.
 *
 * A scheduler exits after being idle for jobq.scheduler_idle_timeout, or sooner if the launcher
 * needs its worker slot. The launcher restarts it when new work arrives, or shortly before the next
 * task is due.
 *
 * The scheduler holds no transaction, snapshot or lock while sleeping.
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

/* Cap each sleep, so that we don't oversleep by much if the clock jumps forward. */
#define MAX_SLEEP_USECS (60 * USECS_PER_SEC)
/* Retry backoff while another session is altering or dropping the extension. */
#define MIN_BACKOFF_USECS (20 * 1000)
#define MAX_BACKOFF_USECS USECS_PER_SEC
/* How long a busy scheduler may keep working after being asked to yield its worker slot. */
#define YIELD_GRACE_USECS USECS_PER_SEC

static TaskContext task_context;
static int my_probe_slot;          /* index into JobqShared.probed_dbs, or -1 */
static uint32 requests_seen;       /* DbSlot.num_start_requests as of our startup */
static bool slot_attached = false; /* are we attached to the database's slot? */

/*
 * Override settings from ALTER ROLE, ALTER DATABASE and the configuration file that could break the
 * tasks or change their behavior. Asynchronous commit is safe, because the scheduler simply redoes
 * any work lost in a crash.
 */
static const BackgroundWorkerSetting fixed_settings[] = {
	{"role", "none"},
	{"search_path", ""},
	{"default_transaction_isolation", "read committed"},
	{"default_transaction_read_only", "off"},
	{"default_transaction_deferrable", "off"},
	{"synchronous_commit", "off"},
	{"statement_timeout", "0"},
	/* a task that is waiting for a lock must not hold up the others */
	{"lock_timeout", "2s"},
	/* nor must a commit that is blocked by other commits on the same groups */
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

/* Exit callback: detach from the slot and wake the launcher, which restarts us after an error. */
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

/* Attach to the database's slot. Returns false if another scheduler is already attached. */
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
 * Tell the launcher that we have probed the database, whether or not we found the extension. We
 * must report only once, because the launcher may then reuse our probe slot.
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

/* Return the current database's slot, or NULL if it has none. */
static DbSlot *
find_slot(void)
{
	DbSlot *db;

	LWLockAcquire(&jobq_shared->lock, LW_SHARED);
	db = shmem_db_find(MyDatabaseId);
	LWLockRelease(&jobq_shared->lock);
	return db;
}

/* Remember the start request count, so that report_cannot_run() can detect newer requests. */
static void
save_start_request_count(void)
{
	DbSlot *db = find_slot();

	if (db == NULL)
		return;
	SpinLockAcquire(&db->mutex);
	requests_seen = db->num_start_requests;
	SpinLockRelease(&db->mutex);
}

/*
 * Log why the scheduler cannot run (only at DEBUG1 after the first time), and clear the pending
 * start request. Must be called in a transaction.
 *
 * If a new request has arrived since save_start_request_count(), leave it in place. It may come
 * from a transaction that fixed the problem, for example by running adopt() or CREATE EXTENSION.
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
 * Free the database's slot if the extension is not installed. Must be called in a transaction.
 *
 * Leave the slot alone if CREATE EXTENSION is running concurrently. We can't see the new extension
 * yet, but it already owns the slot, and will use it to request a scheduler at commit.
 */
static void
free_slot_if_uninstalled(void)
{
	Assert(IsTransactionState());

	if (installation_lock_creation(false) && !OidIsValid(get_extension_oid("jobq", true)))
		shmem_db_free(MyDatabaseId);
}

/*
 * Return the database's slot and set *ext_oid. Returns NULL if the extension is not installed, or
 * if the database is a copy that has not been adopted.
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
 * Like find_installation(), but if the extension is corrupt or its version is incompatible, log the
 * problem and return NULL instead of throwing an error.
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
 * SIGTERM handler. Cancel the running task, so that we can save the rate limit state and exit. A
 * second SIGTERM terminates the process immediately.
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
 * Exit if we have received SIGTERM. Must be called between tasks. Exit code 1 makes
 * scheduler_exit() request a replacement scheduler.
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

/* Sleep until the given time, or until another process sets our latch. */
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
 * Exit because the tasks cannot continue.
 *
 * A concurrent transaction may have just fixed the problem. Since we are still running, it would
 * have set our latch instead of requesting a scheduler, so we request a new one ourselves to check
 * again. The request is discarded if we free the database's slot.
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
 * Exit because no task is due before "next". If new work has just arrived, return instead.
 *
 * A session that finds our latch in the slot just sets it, and doesn't request a new scheduler. To
 * avoid losing such a wakeup, we remove the latch first and then check for work one last time.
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

/* Exit and request a new scheduler, which the launcher starts provided jobq.enabled is on. */
static void
exit_and_request_restart(void)
{
	SpinLockAcquire(&task_context.db->mutex);
	task_context.db->scheduler_requested = true;
	SpinLockRelease(&task_context.db->mutex);
	proc_exit(0);
}

/* Reset the launcher's restart backoff, now that this scheduler has proven healthy. */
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
 * Return true if the launcher has asked us to yield our worker slot. After YIELD_GRACE_USECS, exit
 * even if there is still work to do.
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
	bool trimmed = false; /* have we done the final TASK_TRIM_HISTORY run before exiting? */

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

/* Main entry point for a scheduler. arg is the probe slot, or -1 if this is not a probe. */
void
jobq_scheduler_main(Datum arg)
{
	my_probe_slot = DatumGetInt32(arg);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	before_shmem_exit(scheduler_exit, (Datum) 0);
	background_worker_connect(InvalidOid, fixed_settings, lengthof(fixed_settings));

	save_start_request_count();
	task_context.db = try_find_installation(&task_context.ext_oid);
	if (task_context.db == NULL)
		proc_exit(0);
	if (!jobq_enabled)
		exit_and_request_restart();
	pqsignal(SIGTERM, handle_sigterm);
	if (!attach_to_slot(task_context.db))
		proc_exit(0);
	slot_attached = true;
	/*
	 * Now that we are attached, the launcher can start executors or ask us to yield our worker
	 * slot.
	 */
	shmem_wake_launcher();
	task_context.run_context =
		AllocSetContextCreate(TopMemoryContext, "jobq maintenance", ALLOCSET_DEFAULT_SIZES);
	main_loop();
}
