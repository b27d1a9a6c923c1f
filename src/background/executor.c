/*-------------------------------------------------------------------------
 *
 * executor.c
 *		Background worker that claims jobs and runs their in-database handlers.
 *
 * An executor claims a small batch of jobs from one queue, waits for that transaction to be
 * flushed, and then runs the jobs sequentially. Each job gets its own transaction, which calls the
 * handler as the handler's role and then completes the job, so the two commit atomically. If the
 * transaction fails, we record the failed attempt in a new one (see executor_job.c).
 *
 * An executor only ever runs handlers for one role (see handler_run.c). When jobs are waiting for
 * another role's handlers, it exits so that the launcher can start a fresh process. It does the
 * same when its role's or database's settings have been altered (see base/role_session.c).
 *
 * An executor holds no transaction or lock between jobs or while sleeping.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/dbcommands.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "api/delivery.h"
#include "api/extend.h"
#include "api/finish.h"
#include "background/claim_size.h"
#include "background/executor_job.h"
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
#include "jobs/run_log.h"
#include "shmem/executor_share.h"
#include "shmem/executor_slots.h"
#include "shmem/test_clock.h"
#include "transaction/xact.h"

/* Maximum sleep time while ready jobs are held back by a limit or a lock. */
#define THROTTLED_SLEEP_MS 1000
/* Delay before starting another executor while the database is read-only. */
#define READ_ONLY_BACKOFF_USECS USECS_PER_SEC
/* Minimum time that a busy executor runs before it exits to make way for another process. */
#define MIN_LIFETIME_USECS USECS_PER_SEC

static bool slot_attached = false;
static bool need_new_process = false;         /* found jobs that this process cannot run */
static TimestampTz retry_claim_at = DT_NOEND; /* when to retry a throttled or blocked claim */
static bool owns_timer = false;               /* see wait_timer_begin_check() */

/*
 * If we own the timer that schedules the next claim retry, hand it over to an idle executor. Called
 * before we start running jobs or exit.
 */
static void
hand_over_timer(void)
{
	if (wait_timer_release(&executor.db->executor_timer, owns_timer))
		executor_slot_wake_successors(executor.db);
	owns_timer = false;
}

static void
executor_exit(int code, Datum arg)
{
	if (!slot_attached)
		return;
	slot_attached = false;
	if (code != 0)
		executor_slot_record_failure(executor.db);
	executor_detach();
	hand_over_timer();
}

/* Claim a batch of jobs from a queue and commit durably. Returns the number of jobs claimed. */
static int
claim_next_batch(QueueSlot *slot, ExecutorJob **jobs)
{
	InstallationLockResult lock = executor_begin_xact("claim jobs");
	QueueInfo *queue;
	int n = 0;

	if (lock != INSTALLATION_LOCKED)
	{
		/* The launcher expects us to run the ready jobs, so either retry soon or exit. */
		if (lock == INSTALLATION_BLOCKED)
			retry_claim_at = min_int64(retry_claim_at, clock_now() + LOCK_RETRY_DELAY_MS * 1000);
		else
			need_new_process = true;
		return 0;
	}
	(void) check_call_allowed("executor", CALL_CLAIMS);
	queue = queue_by_id(slot->queue_id);
	if (role_session_recheck_settings() || !executor_may_serve(queue) || queue->commands)
	{
		executor_commit_xact();
		return 0;
	}
	if (!handler_any_matches(queue, handler_run_role_matches))
		need_new_process = true;
	else if ((n = executor_claim(queue, claim_size_choose(slot), jobs)) > 0)
		hand_over_timer();
	else
	{
		DEBUG_POINT("executor-claimed-nothing");
		retry_claim_at = Min(retry_claim_at, queue->retry_at);
	}
	executor_commit_xact();
	return n;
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
	if (executor_slot_back_off(executor.db, READ_ONLY_BACKOFF_USECS))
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
	InstallationLockResult lock =
		executor_begin_xact_with_isolation("run a handler", DefaultXactIsoLevel);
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
	 * job may have been cancelled, an earlier job may have failed or started a cool-down, or our
	 * role's settings may have been altered.
	 */
	if (role_session_recheck_settings() || (queue && handler_count(queue) == 0) ||
		(job->needs_lease_recheck && (extend_peek_status(job->job_id, job->token) != ITEM_OK ||
									  (queue && cool_down_is_active(queue, get_group_key(job))))))
	{
		job->skipped = true;
		executor_commit_xact();
		return lock;
	}
	handler = find_handler(job, queue);
	if (!handler->confirmed || !handler_run_role_matches(handler))
	{
		job->skipped = need_new_process = true;
		executor_commit_xact();
		return lock;
	}
	if (handler_run_start_session(handler))
	{
		/* The role's settings only take effect in a new transaction. */
		executor_commit_xact();
		return run_and_finish_job(job, slot);
	}
	if (back_off_if_read_only())
	{
		job->skipped = true;
		executor_commit_xact();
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
	run_log_begin(job->job_id, job->token, false);
	result = handler_run(handler, job->values[DELIVERY_PAYLOAD],
						 heap_form_tuple(executor.delivery_desc, job->values, job->nulls),
						 executor.delivery_desc, job->time_limit.usecs, &reported_failure);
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
	executor_commit_xact();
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
		MemoryContextSwitchTo(executor.batch_context);
		edata = CopyErrorData();
		FlushErrorState();
		run_log_stop();
		AbortOutOfAnyTransaction();
		MemoryContextSwitchTo(executor.batch_context);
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
	MemoryContextSwitchTo(executor.batch_context);
	handler_run_reset_session();
	if (lock == INSTALLATION_BLOCKED)
	{
		executor_sleep(LOCK_RETRY_DELAY_MS);
		return false;
	}
	if (lock != INSTALLATION_LOCKED)
		proc_exit(0); /* the extension was dropped, and its jobs with it */
	job->done = true;
	if (disk_full)
		executor_disk_full_backoff();
	if (interrupt == HANDLER_STOPPED && jobq_executors[executor.slot].preempted)
		run_log_add_line("The handler was preempted to free its executor for another queue, and "
						 "will run again. See jobq.preempt_after and jobq.max_executors.");
	if (job->skipped || disk_full || interrupt == HANDLER_STOPPED || interrupt == HANDLER_CANCELLED)
		executor_fail_or_release(job, NULL);
	else if (error)
		executor_fail_or_release(job, error);
	else if (executor.db->executor_failures > 0)
		executor.db->executor_failures = 0; /* we are healthy, so reset the restart backoff */
	run_log_clear();
	return true;
}

/*
 * Claim a batch of jobs from the queue that we are assigned to, run them, and release the queue.
 * Returns false if nothing was claimed.
 */
static bool
claim_and_run_jobs(QueueSlot *slot)
{
	ExecutorJob *jobs = NULL;
	MemoryContext old;
	int n;

	MemoryContextReset(executor.batch_context);
	old = MemoryContextSwitchTo(executor.batch_context);
	executor.may_have_leases = true;
	n = claim_next_batch(slot, &jobs);
	for (int i = 0; i < n && !handler_run_should_exit(); i++)
	{
		ExecutorJob *job = &jobs[i];
		TimestampTz start_time = GetCurrentTimestamp();

		MemoryContextSwitchTo(executor.batch_context);
		job->needs_lease_recheck = i > 0;
		if (i > 0)
			executor_slot_begin_job(executor.slot, job->job_id);
		/* The claim acquired the first job's handler, but a group's later jobs may need another. */
		if (job->handler_id && !executor_slot_acquire_handler(job->handler_id, job->concurrency))
			break;
		executor_extend_lease(job);
		while (!run_job(job, slot) && !handler_run_should_exit())
			;
		claim_size_record_run(slot->queue_id, start_time);
		background_worker_reload_config();
	}
	/* If we stopped early, release the jobs that we didn't get to. */
	for (int i = 0; i < n; i++)
		if (!jobs[i].done)
			executor_fail_or_release(&jobs[i], NULL);
	executor.may_have_leases = false;
	executor_slot_release_queue(executor.slot);
	if (n > 0 && jobs[0].concurrency != INT_MAX)
		executor_slot_wake_all(MyDatabaseId); /* others may have passed over this handler's jobs */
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
	int last = executor.db->last_served_queue_slot;
	bool did_work = false;

	retry_claim_at = DT_NOEND;
	owns_timer |= wait_timer_begin_check(&executor.db->executor_timer);
	for (int i = 0; i < jobq_max_queues && !handler_run_should_exit(); i++)
	{
		QueueSlot *slot = &jobq_queues[(last + 1 + i) % jobq_max_queues];

		if (!may_have_work(slot) || !executor_share_assign_queue(executor.slot, slot))
			continue;
		executor.db->last_served_queue_slot = slot - jobq_queues;
		handler_run_set_watchdog(true);
		did_work = claim_and_run_jobs(slot);
		if (did_work)
			break;
	}
	return did_work;
}

/*
 * Arm the timer that the database's executors share for retrying claims. Returns the number of
 * milliseconds to sleep, or 0 if we have been idle long enough to exit.
 */
static long
prepare_to_sleep(TimestampTz now, TimestampTz last_work_at)
{
	TimestampTz exit_at = last_work_at + jobq_executor_idle_timeout * USECS_PER_SEC;
	long ms =
		wait_timer_arm(&executor.db->executor_timer, wait_timer_delay_ms(now, retry_claim_at));

	owns_timer = false;
	if (TIMESTAMP_IS_NOEND(retry_claim_at))
		return TimestampDifferenceMilliseconds(now, exit_at);
	return Min(ms, THROTTLED_SLEEP_MS);
}

/*
 * Sleep for up to ms milliseconds. While jobs are being throttled, ignore spurious latch wakeups.
 * A claim may leave a watchdog alarm pending (see handler_run_set_watchdog()), and if that alarm
 * triggered another claim, we would never stop polling.
 */
static void
sleep_while_idle(long ms)
{
	TimestampTz end = TimestampTzPlusMilliseconds(clock_now(), ms);

	do
	{
		executor_sleep(ms);
		ms = TimestampDifferenceMilliseconds(clock_now(), end);
		if (ms > THROTTLED_SLEEP_MS)
			break; /* not throttled, or the clock went backwards */
	} while (ms > 0 && !TIMESTAMP_IS_NOEND(retry_claim_at) && !handler_run_should_exit() &&
			 pg_atomic_read_u32(&jobq_executors[executor.slot].idle) != 0);
}

/* Main entry point for an executor. arg is the index of its slot. */
void
jobq_executor_main(Datum arg)
{
	TimestampTz started = clock_now();
	TimestampTz last_work_at;

	executor.slot = DatumGetInt32(arg);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	before_shmem_exit(executor_exit, (Datum) 0);
	handler_run_init(&jobq_executors[executor.slot]);
	role_session_connect();
	handler_run_set_watchdog(true);

	if (!executor_attach())
		proc_exit(0);
	slot_attached = true;
	last_work_at = clock_now();
	while (!handler_run_should_exit() && !test_clock_is_stale())
	{
		pg_atomic_uint32 *idle = &jobq_executors[executor.slot].idle;
		TimestampTz now;
		long ms;

		need_new_process = false;
		if (serve_next_queue())
		{
			last_work_at = clock_now();
			if ((last_work_at < started || last_work_at - started > MIN_LIFETIME_USECS) &&
				(need_new_process || executor_share_maybe_yield(executor.slot, false)))
				break;
			continue;
		}
		if (need_new_process || role_session_is_outdated() ||
			executor_share_maybe_yield(executor.slot, true))
			break;
		/*
		 * Once we are marked idle, any commit that adds a job will wake us. A commit that raced
		 * ahead of us will have called executor_slot_flag_demand() instead, so check that flag
		 * before sleeping.
		 */
		pg_atomic_write_u32(idle, 1);
		pg_memory_barrier();
		if (executor_slot_clear_demand(executor.db))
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
