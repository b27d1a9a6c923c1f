/*-------------------------------------------------------------------------
 *
 * executor.c
 *		Background worker that claims jobs and runs their in-database handlers.
 *
 * An executor claims a small batch of jobs from one queue, waits for that transaction to be
 * flushed, and then runs the jobs sequentially. Each job gets its own transaction, which calls the
 * handler as the handler's role and then completes the job, so the two commit atomically. If the
 * transaction fails, we record the failed attempt in a new one.
 *
 * If even that fails, the process exits, and the scheduler finds its leases by their liveness key
 * and reclaims them. Only the first unfinished job in each lease is charged an attempt. A full disk
 * is the exception: the executor keeps its leases and retries its own writes until there is space.
 *
 * An executor only ever runs handlers for one role (see handler_run.c). When jobs are waiting for
 * another role's handlers, it exits so that the launcher can start a fresh process.
 *
 * An executor holds no transaction or lock between jobs or while sleeping.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "commands/trigger.h"
#include "executor/tuptable.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"
#include "utils/typcache.h"

#include "api/claim_jobs.h"
#include "api/extend.h"
#include "api/finish.h"
#include "background/claim_size.h"
#include "background/handler_run.h"
#include "base/background_worker.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/counters.h"
#include "base/debug.h"
#include "base/errcodes.h"
#include "base/guc.h"
#include "base/minmax.h"
#include "base/role_session.h"
#include "cache/handler_cache.h"
#include "jobs/claims/cool_down.h"
#include "jobs/claims/session_liveness.h"
#include "shmem/executor_share.h"
#include "shmem/executor_slots.h"
#include "shmem/test_clock.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/* Safety margin added to the handler timeout to get the lease duration. */
#define LEASE_MARGIN_USECS (15 * USECS_PER_SEC)
/* Retry delay while another session is altering or dropping the extension. */
#define LOCK_RETRY_DELAY_MS 200
#define HANDLER_WAIT_MS 1000
/* Maximum sleep time while ready jobs are held back by a limit or a lock. */
#define THROTTLED_SLEEP_MS 1000
/* Delay before retrying a write that failed because the disk is full. */
#define DISK_FULL_DELAY_MS 1000
/* Delay before starting another executor while the database is read-only. */
#define READ_ONLY_BACKOFF_USECS USECS_PER_SEC
/* Minimum time that a busy executor runs before it exits to make way for another process. */
#define MIN_LIFETIME_USECS USECS_PER_SEC

/* A job that this executor has claimed. */
typedef struct ExecutorJob
{
	int64 job_id;
	int64 token;
	char *name;    /* NULL if the job has no name */
	Datum *values; /* the job as a row of type delivery_desc */
	bool *nulls;
	int64 timeout_usecs; /* per-job timeout, or 0 if there is none */
	uint32 handler_id;   /* 0 if the queue has only one handler */
	int concurrency;     /* the handler's concurrency limit */
	/* How long the handler may run. This is always shorter than the lease. */
	HandlerTimeLimit time_limit;
	bool needs_lease_recheck; /* lease may have changed since the claim */
	bool skipped;             /* release the job without running it (e.g., it was cancelled) */
	bool recording_outcome;   /* if true, errors come from jobq, not the handler */
	bool done;                /* no further processing needed */
} ExecutorJob;

static int my_slot;
static Oid ext_oid;
static DbSlot *db = NULL;
static int64 my_liveness_key; /* identifies our leases */
static text *my_name;
static bool slot_attached = false;
static bool may_have_leases = false;  /* claimed jobs may still be unfinished */
static MemoryContext batch_context;   /* reset before each claim */
static TupleDesc delivery_desc;       /* jobq.delivery as of the last claim, in batch_context */
static bool need_new_process = false; /* found jobs that this process cannot run */
static TimestampTz retry_claim_at = DT_NOEND; /* when to retry a throttled or blocked claim */
static bool owns_timer = false;               /* see wait_timer_begin_check() */

/*
 * If we own the timer that schedules the next claim retry, hand it over to an idle executor. Called
 * before we start running jobs or exit.
 */
static void
hand_over_timer(void)
{
	if (wait_timer_release(&db->executor_timer, owns_timer))
		executor_slot_wake_successors(db);
	owns_timer = false;
}

/* Exit callback: free our slot, and ask the scheduler to reclaim any leases we still hold. */
static void
executor_exit(int code, Datum arg)
{
	if (!slot_attached)
		return;
	slot_attached = false;
	if (code != 0)
		executor_slot_record_failure(db);
	(void) executor_slot_free(my_slot, MyProcPid);
	hand_over_timer();
	if (may_have_leases)
		shmem_request_task(db, TASK_RECLAIM_ORPHANED_LEASES, DT_NOBEGIN);
	shmem_wake_launcher();
}

/*
 * Start a transaction, lock the extension so that it cannot be dropped, and push a snapshot.
 *
 * Returns INSTALLATION_LOCKED on success, and the caller must then call commit_xact(). Any other
 * result indicates why the lock was unavailable, and no transaction is left open.
 */
static InstallationLockResult
begin_xact_with_isolation(const char *activity, int isolation_level)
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

/* Like begin_xact_with_isolation(), but always READ COMMITTED. Used for our own bookkeeping. */
static InstallationLockResult
begin_xact(const char *activity)
{
	return begin_xact_with_isolation(activity, XACT_READ_COMMITTED);
}

static void
commit_xact(void)
{
	PopActiveSnapshot();
	CommitTransactionCommand();
	/* If we were running a handler, it is no longer subject to its timeout or to cancel(). */
	(void) handler_run_end();
	(void) pgstat_report_stat(false);
}

/* Sleep for ms milliseconds or until the latch is set, then process interrupts. */
static void
sleep_for(long ms)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms,
					 wait_event_compat());
	ResetLatch(MyLatch);
	QueryCancelPending = false; /* ignore a late cancel aimed at the previous handler */
	CHECK_FOR_INTERRUPTS();
	background_worker_reload_config();
}

/* Sleep for the full DISK_FULL_DELAY_MS, ignoring the latch, unless we are asked to exit. */
static void
disk_full_backoff(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), DISK_FULL_DELAY_MS);
	long remaining = DISK_FULL_DELAY_MS;

	while (remaining > 0 && !handler_run_should_exit())
	{
		sleep_for(remaining);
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
	MemoryContextSwitchTo(batch_context);
	FlushErrorState();
	RESUME_INTERRUPTS();
	shmem_record_outage(db);
	disk_full_backoff();
	return true;
}

/*
 * Copy n claimed jobs from the tuplestore into batch_context. lease is the lease duration in
 * microseconds.
 */
static ExecutorJob *
read_claimed_jobs(Tuplestorestate *store, QueueInfo *queue, int64 lease, int n)
{
	ExecutorJob *jobs = MemoryContextAllocZero(batch_context, n * sizeof(ExecutorJob));
	TupleTableSlot *slot = MakeSingleTupleTableSlot(delivery_desc, &TTSOpsMinimalTuple);
	bool multiple_handlers = handler_count(queue) > 1;
	MemoryContext old = MemoryContextSwitchTo(batch_context);

	for (int i = 0; i < n && tuplestore_gettupleslot(store, true, false, slot); i++)
	{
		ExecutorJob *job = &jobs[i];
		const HandlerInfo *handler;

		slot_getallattrs(slot);
		job->values = palloc(delivery_desc->natts * sizeof(Datum));
		job->nulls = palloc(delivery_desc->natts * sizeof(bool));
		for (int a = 0; a < delivery_desc->natts; a++)
		{
			Form_pg_attribute attr = TupleDescAttr(delivery_desc, a);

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
		if (multiple_handlers)
		{
			job->handler_id = handler->id;
			job->concurrency = handler->concurrency;
		}
	}
	MemoryContextSwitchTo(old);
	ExecDropSingleTupleTableSlot(slot);
	return jobs;
}

/* Claim a batch of jobs from a queue and commit durably. Returns the number of jobs claimed. */
static int
claim_next_batch(QueueSlot *slot, ExecutorJob **jobs)
{
	/*
	 * Have we verified that stop_handlers() is not in effect? Once is enough, because a later
	 * stop_handlers() call asks this process to exit.
	 */
	static bool may_run = false;
	InstallationLockResult lock = begin_xact("claim jobs");
	ClaimRequest request;
	Tuplestorestate *store;
	MemoryContext old;
	int n;

	if (lock != INSTALLATION_LOCKED)
	{
		/* The launcher expects us to run the ready jobs, so either retry soon or exit. */
		if (lock == INSTALLATION_BLOCKED)
			retry_claim_at = min_int64(retry_claim_at, clock_now() + LOCK_RETRY_DELAY_MS * 1000);
		else
			need_new_process = true;
		return 0;
	}
	/*
	 * A handler could crash the server, so the attempt must be flushed before it runs. A local
	 * flush is enough for that.
	 */
	if (synchronous_commit < SYNCHRONOUS_COMMIT_LOCAL_FLUSH)
		(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
	memset(&request, 0, sizeof(request));
	request.db = check_call_allowed("executor", CALL_CLAIMS);
	request.queue = queue_by_id(slot->queue_id);
	/* Recheck the handlers, as the scheduler may not have picked up a recent change yet. */
	may_run = may_run || !handlers_stopped();
	if (!may_run || request.queue == NULL || handler_count(request.queue) == 0 ||
		handler_any_matches(request.queue, handler_is_unconfirmed))
	{
		commit_xact();
		return 0;
	}
	if (!handler_any_matches(request.queue, handler_run_role_matches))
	{
		need_new_process = true;
		commit_xact();
		return 0;
	}
	request.max_jobs = claim_size_choose(slot);
	request.group_batch = request.max_jobs;
	request.lease_usecs = handler_max_timeout(request.queue) + LEASE_MARGIN_USECS;
	request.worker = my_name;
	request.executor_key = my_liveness_key;
	old = MemoryContextSwitchTo(batch_context);
	store = tuplestore_begin_heap(false, false, work_mem);
	/* An extension update can add columns while we are running. */
	delivery_desc = lookup_rowtype_tupdesc_copy(handler_delivery_type(), -1);
	MemoryContextSwitchTo(old);
	xact_call_begin(request.db);
	n = claim_jobs(&request, &(DeliveryWriter) {.tupstore = store, .tupdesc = delivery_desc});
	xact_call_end(false);
	if (n == 0)
	{
		DEBUG_POINT("executor-claimed-nothing");
		retry_claim_at = Min(retry_claim_at, request.queue->retry_at);
	}
	else
	{
		hand_over_timer();
		*jobs = read_claimed_jobs(store, request.queue, request.lease_usecs, n);
		/* This must precede the commit, which makes the lease visible to cancel(). */
		executor_slot_begin_job(my_slot, (*jobs)[0].job_id);
	}
	tuplestore_end(store);
	commit_xact();
	return n;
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

	while ((lock = begin_xact(error ? "record a failed attempt" : "release a job")) ==
		   INSTALLATION_BLOCKED)
		sleep_for(LOCK_RETRY_DELAY_MS);
	if (lock != INSTALLATION_LOCKED)
		return;
	xact_call_begin(check_call_allowed("executor", CALL_WRITES));
	if (error)
		finish_fail_one(job->job_id, job->token, error);
	else
		finish_release_one(job->job_id, job->token);
	xact_call_end(false);
	commit_xact();
}

/*
 * Error-handling wrapper around fail_or_release_job(). We ignore a lost lease, keep retrying if the
 * disk is full, and exit on any other error.
 */
static void
fail_or_release_with_retry(ExecutorJob *job, const text *error)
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
	if (begin_xact("extend a lease") != INSTALLATION_LOCKED)
		return;
	xact_call_begin(check_call_allowed("executor", CALL_WRITES));
	until = extend_job_lease(job->job_id, job->token, job->time_limit.usecs + LEASE_MARGIN_USECS);
	xact_call_end(true);
	commit_xact();
	if (TIMESTAMP_IS_NOBEGIN(until))
		job->needs_lease_recheck = true;
	else
		job->values[DELIVERY_LEASE_UNTIL] = TimestampTzGetDatum(until);
}

/* Like try_extend_lease(), but retries while the disk is full. */
static void
extend_lease(ExecutorJob *job)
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

/* Look up the job's handler. Raises 42704 if there is none, or JQ001 if the queue was dropped. */
static const HandlerInfo *
find_handler(const ExecutorJob *job, QueueInfo *queue)
{
	const HandlerInfo *handler;

	if (queue == NULL)
		ereport(ERROR, (errcode(ERRCODE_JOBQ_LEASE_LOST), errmsg("the job's queue was dropped")));
	handler = handler_find(queue, job->name);
	if (handler == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						job->name ? errmsg("queue \"%s\" has no handler for jobs named \"%s\"",
										   queue->name, job->name)
								  : errmsg("queue \"%s\" has no handler for jobs without a name",
										   queue->name),
						errhint("Register a handler with jobq.set_handler(). Omit the job name to "
								"make it the queue's default handler.")));
	return handler;
}

/*
 * Check whether the whole server or database has been made read-only, for example because the disk
 * is nearly full. The jobs are not at fault, so they must not be charged an attempt. If we return
 * true, the process goes on to exit, because only a new connection would see a later ALTER
 * DATABASE.
 */
static bool
back_off_if_read_only(void)
{
	if (!role_session_database_is_read_only())
		return false;
	if (executor_slot_back_off(db, READ_ONLY_BACKOFF_USECS))
		ereport(LOG, (errmsg("jobq handlers are paused because database \"%s\" is read-only",
							 get_database_name(MyDatabaseId)),
					  errdetail("Handlers will resume when default_transaction_read_only is turned "
								"off.")));
	return true;
}

static text *
get_group_key(const ExecutorJob *job)
{
	return job->nulls[DELIVERY_GROUP_KEY] ? NULL : DatumGetTextPP(job->values[DELIVERY_GROUP_KEY]);
}

/*
 * Run a job's handler and complete the job in the same transaction. If the handler has already
 * completed, failed, released or cancelled the job itself, that outcome stands and its return value
 * is ignored.
 *
 * Errors from the handler or from completing the job propagate to the caller. A boolean handler
 * that returns false or NULL causes error P0001.
 *
 * Returns the result of locking the extension. Anything other than INSTALLATION_LOCKED means that
 * the handler was not called; on INSTALLATION_BLOCKED, the caller should retry.
 */
static InstallationLockResult
run_and_finish_job(ExecutorJob *job, QueueSlot *slot)
{
	InstallationLockResult lock = begin_xact_with_isolation("run a handler", DefaultXactIsoLevel);
	QueueInfo *queue;
	const HandlerInfo *handler;
	TimestampTz start_time;
	Jsonb *result;
	bool reported_failure;
	HandlerTimeLimit limit;

	if (lock != INSTALLATION_LOCKED)
		return lock;
	(void) check_call_allowed("executor", CALL_WRITES);
	queue = queue_by_id(slot->queue_id);
	/*
	 * Things may have changed since the claim: the queue's last handler may have been dropped, the
	 * job may have been cancelled, or an earlier job may have failed or started a cool-down.
	 */
	if ((queue && handler_count(queue) == 0) ||
		(job->needs_lease_recheck && (extend_peek_status(job->job_id, job->token) != ITEM_OK ||
									  (queue && cool_down_is_active(queue, get_group_key(job))))))
	{
		job->skipped = true;
		commit_xact();
		return lock;
	}
	handler = find_handler(job, queue);
	if (!handler->confirmed || !handler_run_role_matches(handler))
	{
		job->skipped = need_new_process = true;
		commit_xact();
		return lock;
	}
	if (handler_run_start_session(handler))
	{
		/* The role's settings only take effect in a new transaction. */
		commit_xact();
		return run_and_finish_job(job, slot);
	}
	if (back_off_if_read_only())
	{
		job->skipped = true;
		commit_xact();
		return lock;
	}
	limit = handler_time_limit(handler, queue, job->timeout_usecs);
	/* The lease was sized for the time limit in effect at claim time, so never raise the limit. */
	if (job->time_limit.usecs == 0 || limit.usecs < job->time_limit.usecs)
		job->time_limit = limit;
	if (role_session_clamp_timeout(job->time_limit.usecs) < job->time_limit.usecs)
		job->time_limit = (HandlerTimeLimit) {role_session_clamp_timeout(job->time_limit.usecs),
											  "statement_timeout"};
	pgstat_report_activity(STATE_RUNNING, psprintf("job " INT64_FORMAT " in queue \"%s\": %s",
												   job->job_id, queue->name, handler->signature));
	start_time = clock_now();
	job->values[DELIVERY_DEADLINE] =
		TimestampTzGetDatum(timestamp_add(start_time, job->time_limit.usecs));
	job->nulls[DELIVERY_DEADLINE] = false;
	result = handler_run(handler, job->values[DELIVERY_PAYLOAD],
						 heap_form_tuple(delivery_desc, job->values, job->nulls), delivery_desc,
						 job->time_limit.usecs, &reported_failure);
	job->recording_outcome = true;
	if (!xact_has_released_lease(job->job_id, job->token))
	{
		if (reported_failure && !xact_has_cancel_request(job->job_id))
			ereport(ERROR, (errcode(ERRCODE_RAISE_EXCEPTION),
							errmsg("the handler returned %s", result ? "false" : "null"),
							errhint("A handler that returns boolean must return true to complete "
									"the job.")));
		xact_call_begin(check_call_allowed("complete", CALL_WRITES));
		finish_handler_run(job->job_id, job->token, result, start_time);
		xact_call_end(false);
	}
	/* Fire deferred triggers now, so that their errors are attributed to the handler. */
	job->recording_outcome = false;
	AfterTriggerFireDeferred();
	job->recording_outcome = true;
	commit_xact();
	return INSTALLATION_LOCKED;
}

/*
 * Run one job. Record a failed attempt if it fails, or release it if it was interrupted or skipped.
 * In both cases, a pending cancellation request takes effect.
 *
 * Returns false if the extension could not be locked. The job is then untouched, and the caller
 * should retry.
 */
static bool
run_job(ExecutorJob *job, QueueSlot *slot)
{
	volatile HandlerInterrupt interrupt = HANDLER_NOT_INTERRUPTED;
	volatile InstallationLockResult lock = INSTALLATION_LOCKED;
	volatile bool disk_full = false;
	text *volatile error = NULL;

	PG_TRY();
	{
		lock = run_and_finish_job(job, slot);
	}
	PG_CATCH();
	{
		ErrorData *edata;

		HOLD_INTERRUPTS();
		MemoryContextSwitchTo(batch_context);
		edata = CopyErrorData();
		FlushErrorState();
		AbortOutOfAnyTransaction();
		MemoryContextSwitchTo(batch_context);
		interrupt = handler_run_end();
		if (interrupt == HANDLER_NOT_INTERRUPTED && handler_run_is_shutdown_error(edata))
			interrupt = HANDLER_STOPPED;
		/*
		 * A full disk doesn't cost the job an attempt, unless the error came from the handler,
		 * which may be what is filling the disk.
		 */
		disk_full = job->recording_outcome && edata->sqlerrcode == ERRCODE_DISK_FULL;
		error = handler_run_format_error(edata, interrupt, job->time_limit);
		ereport(disk_full ? LOG : DEBUG1,
				(errmsg("job " INT64_FORMAT " failed: %s", job->job_id, edata->message)));
		FreeErrorData(edata);
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(batch_context);
	handler_run_reset_session();
	if (lock == INSTALLATION_BLOCKED)
	{
		sleep_for(LOCK_RETRY_DELAY_MS);
		return false;
	}
	if (lock != INSTALLATION_LOCKED)
		proc_exit(0); /* the extension was dropped, and its jobs with it */
	job->done = true;
	if (disk_full)
		disk_full_backoff();
	if (job->skipped || disk_full || interrupt == HANDLER_STOPPED || interrupt == HANDLER_CANCELLED)
		fail_or_release_with_retry(job, NULL);
	else if (error)
		fail_or_release_with_retry(job, error);
	else if (db->executor_failures > 0)
		db->executor_failures = 0; /* we are healthy, so reset the restart backoff */
	return true;
}

/* Wait until the handler is below its concurrency limit. Returns false if we must exit. */
static bool
wait_for_handler_capacity(ExecutorJob *job)
{
	if (job->handler_id == 0)
		return true;
	while (!executor_slot_acquire_handler(my_slot, job->handler_id, job->concurrency))
	{
		if (handler_run_should_exit())
			return false;
		job->needs_lease_recheck = true;
		sleep_for(HANDLER_WAIT_MS);
		extend_lease(job);
	}
	return true;
}

/* Claim a batch of jobs from a queue and run them. Returns false if nothing was claimed. */
static bool
claim_and_run_jobs(QueueSlot *slot)
{
	ExecutorJob *jobs = NULL;
	MemoryContext old;
	int n;

	MemoryContextReset(batch_context);
	old = MemoryContextSwitchTo(batch_context);
	may_have_leases = true;
	n = claim_next_batch(slot, &jobs);
	for (int i = 0; i < n && !handler_run_should_exit(); i++)
	{
		ExecutorJob *job = &jobs[i];
		TimestampTz start_time = GetCurrentTimestamp();

		MemoryContextSwitchTo(batch_context);
		job->needs_lease_recheck = i > 0;
		if (i > 0)
			executor_slot_begin_job(my_slot, job->job_id);
		if (!wait_for_handler_capacity(job))
			break;
		extend_lease(job);
		while (!run_job(job, slot) && !handler_run_should_exit())
			;
		if (job->handler_id)
			executor_slot_release_handler(my_slot);
		claim_size_record_run(slot->queue_id, start_time);
		background_worker_reload_config();
	}
	/* If we stopped early in order to exit, release the jobs that we didn't get to. */
	for (int i = 0; i < n; i++)
		if (!jobs[i].done)
			fail_or_release_with_retry(&jobs[i], NULL);
	may_have_leases = false;
	MemoryContextSwitchTo(old);
	return n > 0;
}

/* Quick check, using only shared memory, for whether the queue might have a job for us. */
static bool
may_have_work(QueueSlot *slot)
{
	bool result;

	if (slot->db_oid != MyDatabaseId || pg_atomic_read_u32(&slot->max_executors) == 0)
		return false;
	SpinLockAcquire(&slot->mutex);
	result = !slot->counts_exact || slot->counts[COUNT_READY] > 0;
	SpinLockRelease(&slot->mutex);
	return result;
}

/*
 * Run a batch from the next queue that has jobs. For fairness, the database's executors serve the
 * queues in round-robin order. Returns false if no queue had a job.
 */
static bool
serve_next_queue(void)
{
	int last = db->last_served_queue_slot;
	bool did_work = false;

	retry_claim_at = DT_NOEND;
	owns_timer |= wait_timer_begin_check(&db->executor_timer);
	for (int i = 0; i < jobq_max_queues && !handler_run_should_exit(); i++)
	{
		QueueSlot *slot = &jobq_queues[(last + 1 + i) % jobq_max_queues];

		if (!may_have_work(slot) || !executor_share_assign_queue(my_slot, slot))
			continue;
		db->last_served_queue_slot = slot - jobq_queues;
		handler_run_set_watchdog(true);
		did_work = claim_and_run_jobs(slot);
		executor_slot_release_queue(my_slot);
		if (did_work)
			break;
	}
	return did_work;
}

/*
 * Attach to our executor slot. Returns false if the extension is not installed, the database has
 * not been adopted, or we started so late that the slot has already been freed. Raises 55P03 if we
 * wait longer than STARTUP_LOCK_TIMEOUT for a table lock.
 */
static bool
attach_to_slot(void)
{
	bool found;

	background_worker_begin_xact();
	(void) set_config_option("lock_timeout", STARTUP_LOCK_TIMEOUT, PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
	(void) GetTransactionSnapshot();
	ext_oid = installation_extension_oid(true);
	found = OidIsValid(ext_oid) && installation_is_adopted();
	if (found)
	{
		db = installation_db_slot();
		my_liveness_key = -(((int64) MyProcPid << 31 ^ id_allocate(db)) & PG_INT64_MAX) - 1;
	}
	CommitTransactionCommand();
	if (!found || !executor_slot_attach(my_slot, my_liveness_key))
		return false;
	slot_attached = true;
	return true;
}

/*
 * Arm the timer that the database's executors share for retrying claims. Returns the number of
 * milliseconds to sleep, or 0 if we have been idle long enough to exit.
 */
static long
prepare_to_sleep(TimestampTz now, TimestampTz last_work_at)
{
	TimestampTz exit_at = last_work_at + jobq_executor_idle_timeout * USECS_PER_SEC;
	long ms = wait_timer_arm(&db->executor_timer, wait_timer_delay_ms(now, retry_claim_at));

	owns_timer = false;
	if (TIMESTAMP_IS_NOEND(retry_claim_at))
		return TimestampDifferenceMilliseconds(now, exit_at);
	return Min(ms, THROTTLED_SLEEP_MS);
}

/*
 * Sleep for up to ms milliseconds. While jobs are being throttled, ignore spurious latch wakeups.
 * Every claim leaves one watchdog alarm pending (see handler_run_set_watchdog()), and if that alarm
 * triggered another claim, we would never stop polling.
 */
static void
sleep_while_idle(long ms)
{
	TimestampTz end = TimestampTzPlusMilliseconds(clock_now(), ms);

	do
	{
		sleep_for(ms);
		ms = TimestampDifferenceMilliseconds(clock_now(), end);
		if (ms > THROTTLED_SLEEP_MS)
			break; /* not throttled, or the clock went backwards */
	} while (ms > 0 && !TIMESTAMP_IS_NOEND(retry_claim_at) && !handler_run_should_exit() &&
			 pg_atomic_read_u32(&jobq_executors[my_slot].idle) != 0);
}

/* Main entry point for an executor. arg is the index of its slot. */
void
jobq_executor_main(Datum arg)
{
	TimestampTz started = clock_now();
	TimestampTz last_work_at;
	char name[64];

	my_slot = DatumGetInt32(arg);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	before_shmem_exit(executor_exit, (Datum) 0);
	handler_run_init(&jobq_executors[my_slot]);
	role_session_connect();
	handler_run_set_watchdog(true);

	batch_context =
		AllocSetContextCreate(TopMemoryContext, "jobq claimed jobs", ALLOCSET_DEFAULT_SIZES);
	snprintf(name, sizeof(name), EXECUTOR_NAME_FORMAT, MyProcPid);
	my_name = cstring_to_text(name);
	if (!jobq_enabled || !attach_to_slot())
		proc_exit(0);
	last_work_at = clock_now();
	while (!handler_run_should_exit() && !test_clock_is_stale())
	{
		pg_atomic_uint32 *idle = &jobq_executors[my_slot].idle;
		TimestampTz now;
		long ms;

		need_new_process = false;
		if (serve_next_queue())
		{
			last_work_at = clock_now();
			if ((last_work_at < started || last_work_at - started > MIN_LIFETIME_USECS) &&
				(need_new_process || executor_share_maybe_yield(my_slot, false)))
				break;
			continue;
		}
		if (need_new_process || executor_share_maybe_yield(my_slot, true))
			break;
		/*
		 * Once we are marked idle, any commit that adds a job will wake us. A commit that raced
		 * ahead of us will have called executor_slot_flag_demand() instead, so check that flag
		 * before sleeping.
		 */
		pg_atomic_write_u32(idle, 1);
		pg_memory_barrier();
		if (executor_slot_clear_demand(db))
		{
			pg_atomic_write_u32(idle, 0);
			continue;
		}
		now = clock_now();
		if (last_work_at > now)
			last_work_at = now; /* the clock went backwards */
		ms = prepare_to_sleep(now, last_work_at);
		if (ms == 0)
			break;
		pgstat_report_activity(STATE_IDLE, NULL);
		(void) pgstat_report_stat(true);
		handler_run_set_watchdog(false);
		sleep_while_idle(ms);
		pg_atomic_write_u32(idle, 0);
	}
	/* Keep the watchdog running, since an exit callback may commit and then block on a standby. */
	handler_run_set_watchdog(true);
	proc_exit(0);
}
