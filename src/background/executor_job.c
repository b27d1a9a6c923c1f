/*-------------------------------------------------------------------------
 *
 * executor_job.c
 *		Claims jobs for a background worker, and records the attempts that don't complete.
 *
 * A claim and a failure each get their own transaction. If we can't record a failure, the process
 * exits, and the scheduler finds its leases by their liveness key and reclaims them. Only the first
 * unfinished job in each lease is charged an attempt. A full disk is the exception: the process
 * keeps its leases and retries its own writes until there is space.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/tuptable.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"
#include "utils/typcache.h"

#include "api/claim_jobs.h"
#include "api/extend.h"
#include "api/finish.h"
#include "background/executor_job.h"
#include "background/handler_run.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/errcodes.h"
#include "base/guc.h"
#include "cache/handler_cache.h"
#include "jobs/claims/session_liveness.h"
#include "jobs/job_command.h"
#include "jobs/run_log.h"
#include "shmem/executor_slots.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* Safety margin added to the handler timeout to get the lease duration. */
#define LEASE_MARGIN_USECS (15 * USECS_PER_SEC)
/* Delay before retrying a write that failed because the disk is full. */
#define DISK_FULL_DELAY_MS 1000

ExecutorState executor;

static Oid ext_oid;
static int64 my_liveness_key; /* identifies our leases */
static text *my_name;

/*
 * Start a transaction, lock the extension so that it cannot be dropped, and push a snapshot.
 *
 * Returns INSTALLATION_LOCKED on success, and the caller must then call executor_commit_xact(). Any
 * other result indicates why the lock was unavailable, and no transaction is left open.
 */
InstallationLockResult
executor_begin_xact_with_isolation(const char *activity, int isolation_level)
{
	InstallationLockResult lock;

	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(STATE_RUNNING, activity);
	background_worker_begin_xact();
	XactIsoLevel = isolation_level;
	lock = installation_try_lock(ext_oid);
	if (lock != INSTALLATION_LOCKED)
	{
		AbortCurrentTransaction();
		return lock;
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	return lock;
}

/*
 * Like executor_begin_xact_with_isolation(), but always READ COMMITTED. Used for our own
 * bookkeeping.
 */
InstallationLockResult
executor_begin_xact(const char *activity)
{
	return executor_begin_xact_with_isolation(activity, XACT_READ_COMMITTED);
}

void
executor_commit_xact(void)
{
	PopActiveSnapshot();
	CommitTransactionCommand();
	/* If we were running a handler, it is no longer subject to its timeout or to cancel(). */
	(void) handler_run_end();
	(void) pgstat_report_stat(false);
}

/* Sleep for ms milliseconds or until the latch is set, then process interrupts. */
void
executor_sleep(long ms)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms,
					 wait_event_compat());
	ResetLatch(MyLatch);
	QueryCancelPending = false; /* ignore a late cancel aimed at the previous handler */
	CHECK_FOR_INTERRUPTS();
	background_worker_reload_config();
}

/* Sleep for the full DISK_FULL_DELAY_MS, ignoring the latch, unless we are asked to exit. */
void
executor_disk_full_backoff(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), DISK_FULL_DELAY_MS);
	long remaining = DISK_FULL_DELAY_MS;

	while (remaining > 0 && !handler_run_should_exit())
	{
		executor_sleep(remaining);
		remaining = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);
	}
}

/*
 * Handle a disk-full error in a PG_CATCH block: log it, abort the transaction, sleep, and return
 * true so that the caller can retry. Returns false, leaving the error untouched, if it is some
 * other error or we have been asked to exit.
 */
static bool
wait_if_disk_full(void)
{
	if (geterrcode() != ERRCODE_DISK_FULL || handler_run_should_exit())
		return false;
	HOLD_INTERRUPTS();
	EmitErrorReport();
	AbortOutOfAnyTransaction();
	MemoryContextSwitchTo(executor.batch_context);
	FlushErrorState();
	RESUME_INTERRUPTS();
	shmem_record_outage(executor.db);
	executor_disk_full_backoff();
	return true;
}

/*
 * Copy n claimed jobs from the tuplestore into batch_context. lease is the lease duration in
 * microseconds.
 */
static ExecutorJob *
read_claimed_jobs(Tuplestorestate *store, QueueInfo *queue, int64 lease, int n)
{
	ExecutorJob *jobs = MemoryContextAllocZero(executor.batch_context, n * sizeof(ExecutorJob));
	TupleTableSlot *slot = MakeSingleTupleTableSlot(executor.delivery_desc, &TTSOpsMinimalTuple);
	bool multiple_handlers = handler_count(queue) > 1;
	MemoryContext old = MemoryContextSwitchTo(executor.batch_context);

	for (int i = 0; i < n && tuplestore_gettupleslot(store, true, false, slot); i++)
	{
		ExecutorJob *job = &jobs[i];
		const HandlerInfo *handler;

		slot_getallattrs(slot);
		job->values = palloc(executor.delivery_desc->natts * sizeof(Datum));
		job->nulls = palloc(executor.delivery_desc->natts * sizeof(bool));
		for (int a = 0; a < executor.delivery_desc->natts; a++)
		{
			Form_pg_attribute attr = TupleDescAttr(executor.delivery_desc, a);

			job->nulls[a] = slot->tts_isnull[a];
			if (job->nulls[a])
				continue;
			/* Detoast now, since TOAST pointers are not safe to use after the transaction. */
			job->values[a] = attr->attlen == -1
								 ? PointerGetDatum(PG_DETOAST_DATUM_COPY(slot->tts_values[a]))
								 : datumCopy(slot->tts_values[a], attr->attbyval, attr->attlen);
		}
		job->job_id = DatumGetInt64(job->values[DELIVERY_JOB_ID]);
		job->token = DatumGetInt64(job->values[DELIVERY_TOKEN]);
		/* Derive the job's timeout by subtracting the lease's start time from the deadline. */
		if (!job->nulls[DELIVERY_DEADLINE])
			job->timeout_usecs = DatumGetTimestampTz(job->values[DELIVERY_DEADLINE]) -
								 (DatumGetTimestampTz(job->values[DELIVERY_LEASE_UNTIL]) - lease);
		job->name =
			job->nulls[DELIVERY_NAME] ? NULL : TextDatumGetCString(job->values[DELIVERY_NAME]);
		handler = handler_find(queue, job->name);
		if (handler == NULL)
			continue; /* find_handler() will fail the attempt later */
		job->time_limit = handler_time_limit(handler, queue, job->timeout_usecs);
		job->handler_id = handler->id;
		job->concurrency = multiple_handlers ? handler->concurrency : INT_MAX;
	}
	MemoryContextSwitchTo(old);
	ExecDropSingleTupleTableSlot(slot);
	return jobs;
}

/*
 * Can this process run the queue's jobs? We read the handlers ourselves, because the scheduler may
 * not have published a recent change yet. queue is NULL if it has been dropped.
 */
bool
executor_may_serve(QueueInfo *queue)
{
	/*
	 * Have we verified that stop_handlers() is not in effect? Once is enough, because a later
	 * stop_handlers() call asks this process to exit.
	 */
	static bool may_run = false;

	may_run = may_run || !handlers_stopped();
	return may_run && queue != NULL && handler_count(queue) > 0 &&
		   !handler_any_matches(queue, handler_is_unconfirmed);
}

/*
 * Claim up to max_jobs jobs into batch_context, and return the number claimed. The caller must have
 * checked executor_may_serve(), and must commit before it runs them.
 */
int
executor_claim(QueueInfo *queue, int max_jobs, ExecutorJob **jobs)
{
	ClaimRequest request = {.db = executor.db,
							.queue = queue,
							.max_jobs = max_jobs,
							.group_batch = max_jobs,
							.lease_usecs = handler_max_timeout(queue) + LEASE_MARGIN_USECS,
							.worker = my_name,
							.executor_key = my_liveness_key};
	MemoryContext old = MemoryContextSwitchTo(executor.batch_context);
	Tuplestorestate *store = tuplestore_begin_heap(false, false, work_mem);
	int n;

	/* A parallel group's jobs would lose their position if we had to release them. */
	if (queue_is_parallel(queue) && handler_count(queue) > 1)
		request.group_batch = 1;
	/* An extension update can add columns while we are running. */
	executor.delivery_desc = lookup_rowtype_tupdesc_copy(handler_delivery_type(), -1);
	MemoryContextSwitchTo(old);
	/*
	 * A handler could crash the server, so the attempt must be flushed before it runs. A local
	 * flush is enough for that.
	 */
	if (synchronous_commit < SYNCHRONOUS_COMMIT_LOCAL_FLUSH)
		(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
	xact_call_begin(executor.db);
	n = claim_jobs(&request,
				   &(DeliveryWriter) {.tupstore = store, .tupdesc = executor.delivery_desc});
	xact_call_end(false);
	if (n > 0)
	{
		*jobs = read_claimed_jobs(store, queue, request.lease_usecs, n);
		/* This must precede the commit, which makes the lease visible to cancel(). */
		executor_slot_begin_job(executor.slot, (*jobs)[0].job_id);
	}
	tuplestore_end(store);
	return n;
}

/*
 * Save what the job has logged in this run and, for a command, its warnings. Raises JQ001 if the
 * lease has been lost. Requires xact_call_begin().
 */
void
executor_save_log(const ExecutorJob *job)
{
	const char *warning;
	int32 nwarnings = run_log_warnings(&warning);
	QueueInfo *queue;
	JobCommand command;

	extend_write_run_log(job->job_id, job->token);
	if (nwarnings == 0)
		return;
	queue = queue_by_id(jobq_executors[executor.slot].queue_id);
	if (queue && queue->commands && store_command_find(job->job_id, &command))
	{
		command.nwarnings = nwarnings;
		command.warning = warning;
		job_command_save(queue, job->job_id, &command);
	}
}

/* A retry of an obsolete command could only replace its error with a refusal. */
static bool
may_retry(const ExecutorJob *job)
{
	QueueInfo *queue = queue_by_id(jobq_executors[executor.slot].queue_id);

	return queue == NULL || !job_command_is_obsolete(queue, job->job_id);
}

/*
 * Fail or release a job that was not completed, in a separate transaction. If error is not NULL,
 * record a failed attempt; otherwise release the job without using up an attempt. Raises JQ001 if
 * the lease has been lost.
 */
static void
fail_or_release_job(ExecutorJob *job, const text *error)
{
	InstallationLockResult lock;

	while ((lock = executor_begin_xact(error ? "record a failed attempt" : "release a job")) ==
		   INSTALLATION_BLOCKED)
		executor_sleep(LOCK_RETRY_DELAY_MS);
	if (lock != INSTALLATION_LOCKED)
		return;
	xact_call_begin(check_call_allowed("executor", CALL_WRITES));
	executor_save_log(job);
	if (error)
		finish_fail_one(job->job_id, job->token, error, job->failure_is_free, may_retry(job));
	else
		finish_release_one(job->job_id, job->token);
	xact_call_end(false);
	executor_commit_xact();
}

/*
 * Error-handling wrapper around fail_or_release_job(). We ignore a lost lease, keep retrying if the
 * disk is full, and exit on any other error.
 */
void
executor_fail_or_release(ExecutorJob *job, const text *error)
{
	MemoryContext context = CurrentMemoryContext;

	do
	{
		job->done = true;
		PG_TRY();
		{
			fail_or_release_job(job, error);
		}
		PG_CATCH();
		{
			MemoryContextSwitchTo(context);
			if (wait_if_disk_full())
				job->done = false;
			else
			{
				bool lost = geterrcode() == ERRCODE_JOBQ_LEASE_LOST;

				if (!lost)
					EmitErrorReport();
				AbortOutOfAnyTransaction();
				FlushErrorState();
				if (!lost)
				{
					ereport(LOG,
							(errmsg("jobq executor could not %s job " INT64_FORMAT,
									error ? "record a failed attempt for" : "release", job->job_id),
							 errdetail("The executor will exit, and the scheduler will "
									   "reclaim its leases.")));
					proc_exit(1);
				}
			}
		}
		PG_END_TRY();
	} while (!job->done);
	MemoryContextSwitchTo(context);
}

/*
 * Extend the job's lease if it might expire before the handler times out. If the lease turns out to
 * be lost, flag the job to be rechecked before it runs.
 */
static void
try_extend_lease(ExecutorJob *job)
{
	TimestampTz until = DatumGetTimestampTz(job->values[DELIVERY_LEASE_UNTIL]);
	TimestampTz now = clock_now();

	if (until - now >= job->time_limit.usecs + LEASE_MARGIN_USECS / 3)
		return;
	if (executor_begin_xact("extend a lease") != INSTALLATION_LOCKED)
		return;
	xact_call_begin(check_call_allowed("executor", CALL_WRITES));
	until = extend_job_lease(job->job_id, job->token, job->time_limit.usecs + LEASE_MARGIN_USECS);
	xact_call_end(true);
	executor_commit_xact();
	if (TIMESTAMP_IS_NOBEGIN(until))
		job->needs_lease_recheck = true;
	else
		job->values[DELIVERY_LEASE_UNTIL] = TimestampTzGetDatum(until);
}

/* Like try_extend_lease(), but retries while the disk is full. */
void
executor_extend_lease(ExecutorJob *job)
{
	volatile bool done = false;

	while (!done)
	{
		PG_TRY();
		{
			try_extend_lease(job);
			done = true;
		}
		PG_CATCH();
		{
			if (!wait_if_disk_full())
				PG_RE_THROW();
		}
		PG_END_TRY();
	}
}

/*
 * Attach to our executor slot. Returns false if jobq is disabled, not installed or not adopted, or
 * if we started so late that the slot has already been freed. Raises 55P03 if we
 * wait longer than STARTUP_LOCK_TIMEOUT for a table lock.
 */
bool
executor_attach(void)
{
	bool found;

	if (!jobq_enabled)
		return false;
	executor.batch_context =
		AllocSetContextCreate(TopMemoryContext, "jobq claimed jobs", ALLOCSET_DEFAULT_SIZES);
	my_name = cstring_to_text(psprintf(EXECUTOR_NAME_FORMAT, MyProcPid));
	background_worker_begin_xact();
	(void) set_config_option("lock_timeout", STARTUP_LOCK_TIMEOUT, PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
	(void) GetTransactionSnapshot();
	ext_oid = installation_extension_oid(true);
	found = OidIsValid(ext_oid) && installation_is_adopted();
	if (found)
	{
		executor.db = installation_db_slot();
		my_liveness_key =
			-(((int64) MyProcPid << 31 ^ id_allocate(executor.db)) & PG_INT64_MAX) - 1;
	}
	CommitTransactionCommand();
	return found && executor_slot_attach(executor.slot, my_liveness_key);
}

/*
 * Free our slot, and ask the scheduler to reclaim any leases that we still hold. Call this from an
 * exit callback, if executor_attach() has succeeded.
 */
void
executor_detach(void)
{
	(void) executor_slot_free(executor.slot, MyProcPid);
	if (executor.may_have_leases)
		shmem_request_task(executor.db, TASK_RECLAIM_ORPHANED_LEASES, DT_NOBEGIN);
	shmem_wake_launcher();
}
