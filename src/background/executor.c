/*-------------------------------------------------------------------------
 *
 * executor.c
 *		A process that takes jobs and runs their handlers.
 *
 * An executor takes a few jobs of one queue in one transaction. When that transaction has reached
 * the disk, the executor runs the jobs one after the other. Each run is one transaction, which
 * calls the handler with the privileges of its role and then completes the job. So both take
 * effect, or neither does. If a run fails, another transaction counts the failed attempt.
 *
 * If that fails too, the process exits. The scheduler then finds its leases by their key and ends
 * them. Only the first unfinished job of each lease counts an attempt. A full disk is the
 * exception: the executor keeps its leases and retries its own writes until there is space.
 *
 * An executor runs the handlers of one role only (handler_run.c). When jobs of other roles wait, it
 * exits, and the launcher starts a new process for them.
 *
 * Between jobs, and while it sleeps, an executor has no transaction and holds no lock.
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

#include "api/extend.h"
#include "api/finish.h"
#include "api/take.h"
#include "background/handler_run.h"
#include "background/pace.h"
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

/* A lease lasts this much longer than the longest run that the handlers may have. */
#define LEASE_SPARE (15 * USECS_PER_SEC)
/* Pause before the next try, while another session changes or drops the extension. */
#define PAUSE_MS 200
#define HANDLER_WAIT_MS 1000
/* Longest sleep while a limit or a lock holds jobs back. */
#define HELD_BACK_SLEEP_MS 1000
/* Delay before retrying a write that failed because the disk is full. */
#define DISK_FULL_DELAY_MS 1000
/* Pause before the next executor starts, while the database is read-only. */
#define READ_ONLY_PAUSE USECS_PER_SEC
/* As long as an executor has jobs of its role, it works at least this long before it exits. */
#define SHORTEST_LIFE USECS_PER_SEC

/* A job that this process has taken. */
typedef struct Delivery
{
	int64 job_id;
	int64 token;
	char *name; /* NULL: none */
	Datum values[NUM_DELIVERY];
	bool nulls[NUM_DELIVERY];
	int64 timeout;   /* the job's own, in microseconds; 0: none */
	uint32 handler;  /* number of the handler; 0 if the queue has only one */
	int concurrency; /* of the handler */
	TimeLimit limit; /* how long the run may take; the lease lasts longer */
	bool recheck;    /* some time has passed since the claim, so check the lease before the run */
	bool skipped;    /* the job must not run here and now, for example because it is cancelled */
	bool recording;  /* jobq is recording the outcome, so an error is not the handler's */
	bool done;       /* nothing is left to do for this job */
} Delivery;

static int my_slot;
static Oid ext_oid;
static DbSlot *db = NULL;
static int64 my_key; /* marks the leases of this process */
static text *my_name;
static bool entered = false;
static bool may_have_leases = false; /* run_jobs() has not ended all the jobs that it took */
static MemoryContext batch_context;  /* for the jobs of one claim */
static TupleDesc delivery_desc;
static bool others_wait = false;         /* there are jobs that only another process can run */
static TimestampTz try_again = DT_NOEND; /* when a rate limit or a lock may allow a claim */
static bool on_duty = false;             /* see wait_timer_begin_check() */

/* Passes the shared timer to an idle executor, before this process runs jobs or exits. */
static void
hand_over_timer(void)
{
	if (wait_timer_resign(&db->executor_timer, on_duty))
		executor_slot_wake_successors(db);
	on_duty = false;
}

/* Frees the slot when the process exits, and asks the scheduler to end the leases that are left. */
static void
executor_exit(int code, Datum arg)
{
	if (!entered)
		return;
	entered = false;
	if (code != 0)
		executor_slot_note_failure(db);
	(void) executor_slot_free(my_slot, MyProcPid);
	hand_over_timer();
	if (may_have_leases)
		shmem_tell_scheduler(db, TASK_END_LEASES_OF_ENDED_SESSIONS, DT_NOBEGIN);
	shmem_wake_launcher();
}

/*
 * Starts a transaction with an active snapshot, and locks the extension in it, so that it cannot be
 * dropped. commit() ends the transaction. Returns INSTALLATION_LOCKED. Any other result says why
 * the lock is not possible, and then there is no transaction.
 */
static InstallationLock
begin_at(const char *activity, int isolation_level)
{
	InstallationLock lock;

	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(STATE_RUNNING, activity);
	background_worker_begin();
	XactIsoLevel = isolation_level;
	lock = installation_lock(ext_oid);
	if (lock != INSTALLATION_LOCKED)
	{
		AbortCurrentTransaction();
		return lock;
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	return lock;
}

/* Does the same for the executor's own work. */
static InstallationLock
begin(const char *activity)
{
	return begin_at(activity, XACT_READ_COMMITTED);
}

static void
commit(void)
{
	PopActiveSnapshot();
	CommitTransactionCommand();
	/* If this was a run, no timeout and no cancel() can hit it any more. */
	(void) handler_run_end();
	(void) pgstat_report_stat(false);
}

/* Sleeps for ms milliseconds, or until the latch is set. Then handles interrupts. */
static void
sleep_for(long ms)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms,
					 wait_event_compat());
	ResetLatch(MyLatch);
	QueryCancelPending = false; /* the cancel was meant for a handler that has ended */
	CHECK_FOR_INTERRUPTS();
	background_worker_reload();
}

/* Sleeps for DISK_FULL_DELAY_MS even if the latch is set, unless the process must exit. */
static void
disk_full_backoff(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), DISK_FULL_DELAY_MS);
	long remaining = DISK_FULL_DELAY_MS;

	while (remaining > 0 && !handler_run_stopping())
	{
		sleep_for(remaining);
		remaining = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);
	}
}

/*
 * Call this in PG_CATCH. If the error is a full disk, logs it, aborts the transaction, sleeps, and
 * returns true so that the caller can retry. Returns false and leaves the error alone if it has
 * another cause, or if the process must exit.
 */
static bool
wait_if_disk_full(void)
{
	if (geterrcode() != ERRCODE_DISK_FULL || handler_run_stopping())
		return false;
	HOLD_INTERRUPTS();
	EmitErrorReport();
	AbortOutOfAnyTransaction();
	MemoryContextSwitchTo(batch_context);
	FlushErrorState();
	RESUME_INTERRUPTS();
	liveness_disk_full(db);
	disk_full_backoff();
	return true;
}

/*
 * Reads the n jobs of a claim into batch_context. lease is the length of their lease in
 * microseconds.
 */
static Delivery *
read_deliveries(Tuplestorestate *store, QueueInfo *queue, int64 lease, int n)
{
	Delivery *deliveries = MemoryContextAllocZero(batch_context, n * sizeof(Delivery));
	TupleTableSlot *slot = MakeSingleTupleTableSlot(delivery_desc, &TTSOpsMinimalTuple);
	bool several = handler_count(queue) > 1;
	MemoryContext old = MemoryContextSwitchTo(batch_context);

	for (int i = 0; i < n && tuplestore_gettupleslot(store, true, false, slot); i++)
	{
		Delivery *d = &deliveries[i];
		const Handler *handler;

		slot_getallattrs(slot);
		for (int a = 0; a < NUM_DELIVERY; a++)
		{
			Form_pg_attribute attr = TupleDescAttr(delivery_desc, a);

			d->nulls[a] = slot->tts_isnull[a];
			if (d->nulls[a])
				continue;
			/* A pointer into the TOAST table is valid only in the transaction that has read it. */
			d->values[a] = attr->attlen == -1
							   ? PointerGetDatum(PG_DETOAST_DATUM_COPY(slot->tts_values[a]))
							   : datumCopy(slot->tts_values[a], attr->attbyval, attr->attlen);
		}
		d->job_id = DatumGetInt64(d->values[DELIVERY_JOB_ID]);
		d->token = DatumGetInt64(d->values[DELIVERY_TOKEN]);
		/* the deadline minus the start of the lease */
		if (!d->nulls[DELIVERY_DEADLINE])
			d->timeout = DatumGetTimestampTz(d->values[DELIVERY_DEADLINE]) -
						 (DatumGetTimestampTz(d->values[DELIVERY_LEASE_UNTIL]) - lease);
		d->name = d->nulls[DELIVERY_NAME] ? NULL : TextDatumGetCString(d->values[DELIVERY_NAME]);
		handler = handler_find(queue, d->name);
		if (handler == NULL)
			continue; /* the attempt will fail */
		d->limit = handler_time_limit(handler, queue, d->timeout);
		if (several)
		{
			d->handler = handler->number;
			d->concurrency = handler->concurrency;
		}
	}
	MemoryContextSwitchTo(old);
	ExecDropSingleTupleTableSlot(slot);
	return deliveries;
}

/* Takes jobs of a queue in a transaction that waits for the disk. Returns their number. */
static int
claim_jobs(QueueSlot *slot, Delivery **deliveries)
{
	static bool may_run = false; /* A later stop_handlers() asks this process to leave. */
	InstallationLock lock = begin("claim jobs");
	ClaimRequest request;
	Tuplestorestate *store;
	MemoryContext old;
	int n;

	if (lock != INSTALLATION_LOCKED)
	{
		/* The launcher counts on this process, so it must not sleep while the jobs wait. */
		if (lock == INSTALLATION_BLOCKED)
			try_again = min_int64(try_again, clock_now() + PAUSE_MS * 1000);
		else
			others_wait = true;
		return 0;
	}
	/* a handler may crash the server, so the attempt must be on disk, but not on a standby */
	if (synchronous_commit < SYNCHRONOUS_COMMIT_LOCAL_FLUSH)
		(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
	memset(&request, 0, sizeof(request));
	request.db = call_check("executor", CALL_TAKES);
	request.queue = queue_by_id(slot->queue_id);
	/* The scheduler may not have read the latest change of the handlers yet. */
	may_run = may_run || !handlers_stopped();
	if (!may_run || request.queue == NULL || handler_count(request.queue) == 0 ||
		handler_any(request.queue, handler_is_unconfirmed))
	{
		commit();
		return 0;
	}
	if (!handler_any(request.queue, handler_run_fits))
	{
		others_wait = true;
		commit();
		return 0;
	}
	request.max_jobs = pace_batch_size(slot);
	request.group_batch = request.max_jobs;
	request.lease = handler_longest_timeout(request.queue) + LEASE_SPARE;
	request.worker = my_name;
	request.executor = my_key;
	old = MemoryContextSwitchTo(batch_context);
	store = tuplestore_begin_heap(false, false, work_mem);
	MemoryContextSwitchTo(old);
	xact_call_begin(request.db);
	n = take_jobs(&request, &(Deliveries){.rows = store, .desc = delivery_desc});
	xact_call_end(false);
	if (n == 0)
	{
		DEBUG_POINT("executor-claimed-nothing");
		try_again = Min(try_again, request.queue->retry_at);
	}
	else
	{
		hand_over_timer();
		*deliveries = read_deliveries(store, request.queue, request.lease, n);
		/* Do this before the commit, because cancel() can find the lease from then on. */
		executor_slot_begin_job(my_slot, (*deliveries)[0].job_id);
	}
	tuplestore_end(store);
	commit();
	return n;
}

/*
 * Ends the attempt of a job that was not completed, in a transaction of its own. With an error, the
 * attempt has failed. With NULL, the job is released, and the attempt does not count. Raises JQ001
 * if the lease is lost.
 */
static void
end_attempt(Delivery *d, const text *error)
{
	InstallationLock lock;

	while ((lock = begin(error ? "record a failed attempt" : "release a job")) ==
		   INSTALLATION_BLOCKED)
		sleep_for(PAUSE_MS);
	if (lock != INSTALLATION_LOCKED)
		return;
	xact_call_begin(call_check("executor", CALL_WRITES));
	if (error)
		finish_fail_one(d->job_id, d->token, error);
	else
		finish_release_one(d->job_id, d->token);
	xact_call_end(false);
	commit();
}

/*
 * Calls end_attempt() and catches its errors. If the lease is lost, there is nothing left to do.
 * Retries while the disk is full. After any other error the process exits.
 */
static void
end_attempt_safely(Delivery *d, const text *error)
{
	MemoryContext context = CurrentMemoryContext;

	do
	{
		d->done = true;
		PG_TRY();
		{
			end_attempt(d, error);
		}
		PG_CATCH();
		{
			MemoryContextSwitchTo(context);
			if (wait_if_disk_full())
				d->done = false;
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
									error ? "record a failed attempt for" : "release", d->job_id),
							 errdetail("The executor will exit, and the scheduler will "
									   "reclaim its leases.")));
					proc_exit(1);
				}
			}
		}
		PG_END_TRY();
	} while (!d->done);
	MemoryContextSwitchTo(context);
}

/*
 * Extends the lease of a job, unless it lasts long enough for the run. If the lease is lost,
 * the job is checked again before it runs.
 */
static void
try_extend_lease(Delivery *d)
{
	TimestampTz until = DatumGetTimestampTz(d->values[DELIVERY_LEASE_UNTIL]);
	TimestampTz now = clock_now();

	if (until - now >= d->limit.usecs + LEASE_SPARE / 3)
		return;
	if (begin("extend a lease") != INSTALLATION_LOCKED)
		return;
	xact_call_begin(call_check("executor", CALL_WRITES));
	until = extend_one(d->job_id, d->token, d->limit.usecs + LEASE_SPARE);
	xact_call_end(true);
	commit();
	if (TIMESTAMP_IS_NOBEGIN(until))
		d->recheck = true;
	else
		d->values[DELIVERY_LEASE_UNTIL] = TimestampTzGetDatum(until);
}

/* Like try_extend_lease(), but retries while the disk is full. */
static void
extend_lease(Delivery *d)
{
	volatile bool done = false;

	while (!done)
	{
		PG_TRY();
		{
			try_extend_lease(d);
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
 * Returns the handler of a job. Raises 42704 if there is none, and JQ001 if the queue was dropped.
 */
static const Handler *
find_handler(const Delivery *d, QueueInfo *queue)
{
	const Handler *handler;

	if (queue == NULL)
		ereport(ERROR, (errcode(ERRCODE_JOBQ_LEASE_LOST), errmsg("the job's queue was dropped")));
	handler = handler_find(queue, d->name);
	if (handler == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						d->name ? errmsg("queue \"%s\" has no handler for jobs named \"%s\"",
										 queue->name, d->name)
								: errmsg("queue \"%s\" has no handler for jobs without a name",
										 queue->name),
						errhint("Register a handler with jobq.set_handler(). Omit the job name to "
								"make it the queue's default handler.")));
	return handler;
}

/*
 * Returns true if the whole server or database is read-only, as when its disk is nearly full. That
 * is not the fault of a job, so none may use an attempt. This process then exits, because only a
 * new one sees a change by ALTER DATABASE.
 */
static bool
pause_if_read_only(void)
{
	if (!role_session_database_is_read_only())
		return false;
	if (executor_slot_pause(db, READ_ONLY_PAUSE))
		ereport(LOG, (errmsg("jobq handlers are paused because database \"%s\" is read-only",
							 get_database_name(MyDatabaseId)),
					  errdetail("Handlers will resume when default_transaction_read_only is turned "
								"off.")));
	return true;
}

static text *
group_key_of(const Delivery *d)
{
	return d->nulls[DELIVERY_GROUP_KEY] ? NULL : DatumGetTextPP(d->values[DELIVERY_GROUP_KEY]);
}

/*
 * Calls the handler of a job, and ends the job in the same transaction. What the handler itself has
 * said of the job comes first: if it has completed, failed, released or cancelled the job, that
 * holds, and its return value does not matter. Otherwise the job is completed.
 *
 * Raises the errors of the handler and of the completion. Raises P0001 if a boolean handler has
 * returned false or null. Returns the result of begin(): if it is not INSTALLATION_LOCKED, the
 * handler was not called. With INSTALLATION_BLOCKED the caller tries again.
 */
static InstallationLock
run_and_end(Delivery *d, QueueSlot *slot)
{
	InstallationLock lock = begin_at("run a handler", DefaultXactIsoLevel);
	QueueInfo *queue;
	const Handler *handler;
	TimestampTz began;
	Jsonb *result;
	bool refused;
	TimeLimit limit;

	if (lock != INSTALLATION_LOCKED)
		return lock;
	(void) call_check("executor", CALL_WRITES);
	queue = queue_by_id(slot->queue_id);
	/*
	 * The last handler may have been dropped since the claim. The job may be cancelled, or an
	 * earlier one may have failed or begun a cool-down.
	 */
	if ((queue && handler_count(queue) == 0) ||
		(d->recheck && (extend_look(d->job_id, d->token) != ITEM_OK ||
						(queue && cool_down_applies(queue, group_key_of(d))))))
	{
		d->skipped = true;
		commit();
		return lock;
	}
	handler = find_handler(d, queue);
	if (!handler->confirmed || !handler_run_fits(handler))
	{
		d->skipped = others_wait = true;
		commit();
		return lock;
	}
	if (handler_run_start_session(handler))
	{
		/* The settings of the role apply from the next transaction on. */
		commit();
		return run_and_end(d, slot);
	}
	if (pause_if_read_only())
	{
		d->skipped = true;
		commit();
		return lock;
	}
	limit = handler_time_limit(handler, queue, d->timeout);
	/* The lease is long enough only for the limit that the job had at the claim. */
	if (d->limit.usecs == 0 || limit.usecs < d->limit.usecs)
		d->limit = limit;
	if (role_session_time_limit(d->limit.usecs) < d->limit.usecs)
		d->limit = (TimeLimit){role_session_time_limit(d->limit.usecs), "statement_timeout"};
	pgstat_report_activity(STATE_RUNNING, psprintf("job " INT64_FORMAT " in queue \"%s\": %s",
												   d->job_id, queue->name, handler->signature));
	began = clock_now();
	d->values[DELIVERY_DEADLINE] = TimestampTzGetDatum(timestamp_add(began, d->limit.usecs));
	d->nulls[DELIVERY_DEADLINE] = false;
	result = handler_run(handler, d->values[DELIVERY_PAYLOAD],
						 heap_form_tuple(delivery_desc, d->values, d->nulls), delivery_desc,
						 d->limit.usecs, &refused);
	d->recording = true;
	if (!xact_ended_here(d->job_id, d->token))
	{
		if (refused && !xact_cancelled_here(d->job_id))
			ereport(ERROR, (errcode(ERRCODE_RAISE_EXCEPTION),
							errmsg("the handler returned %s", result ? "false" : "null"),
							errhint("A handler that returns boolean must return true to complete "
									"the job.")));
		xact_call_begin(call_check("complete", CALL_WRITES));
		finish_run(d->job_id, d->token, result, began);
		xact_call_end(false);
	}
	/* Deferred triggers are the handler's work, so run them apart from the rest of the commit. */
	d->recording = false;
	AfterTriggerFireDeferred();
	d->recording = true;
	commit();
	return INSTALLATION_LOCKED;
}

/*
 * Runs one job. If it fails, counts the attempt. If it was interrupted or must not run, releases
 * it. Either way, a cancelled job ends. Returns false if the extension could not be locked. The job
 * is then unchanged, and the caller tries again.
 */
static bool
run_job(Delivery *d, QueueSlot *slot)
{
	volatile HandlerInterrupt why = HANDLER_RAN;
	volatile InstallationLock lock = INSTALLATION_LOCKED;
	volatile bool disk_full = false;
	text *volatile error = NULL;

	PG_TRY();
	{
		lock = run_and_end(d, slot);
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
		why = handler_run_end();
		if (why == HANDLER_RAN && handler_run_hit_shutdown(edata))
			why = HANDLER_STOPPED;
		/* The handler's own errors always count, because it may be what fills the disk. */
		disk_full = d->recording && edata->sqlerrcode == ERRCODE_DISK_FULL;
		error = handler_run_error(edata, why, d->limit);
		ereport(disk_full ? LOG : DEBUG1,
				(errmsg("job " INT64_FORMAT " failed: %s", d->job_id, edata->message)));
		FreeErrorData(edata);
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(batch_context);
	handler_run_reset();
	if (lock == INSTALLATION_BLOCKED)
	{
		sleep_for(PAUSE_MS);
		return false;
	}
	if (lock != INSTALLATION_LOCKED)
		proc_exit(0); /* the extension was dropped, and its jobs with it */
	d->done = true;
	if (disk_full)
		disk_full_backoff();
	if (d->skipped || disk_full || why == HANDLER_STOPPED || why == HANDLER_CANCELLED)
		end_attempt_safely(d, NULL);
	else if (error)
		end_attempt_safely(d, error);
	else if (db->executor_failures > 0)
		db->executor_failures = 0; /* this process works, whatever ended earlier ones */
	return true;
}

/* Waits until the handler's concurrency allows this run. Returns false to end the process. */
static bool
wait_for_handler(Delivery *d)
{
	if (d->handler == 0)
		return true;
	while (!executor_slot_take_handler(my_slot, d->handler, d->concurrency))
	{
		if (handler_run_stopping())
			return false;
		d->recheck = true;
		sleep_for(HANDLER_WAIT_MS);
		extend_lease(d);
	}
	return true;
}

/* Takes jobs of a queue and runs them. Returns false if there were none. */
static bool
run_jobs(QueueSlot *slot)
{
	Delivery *deliveries = NULL;
	MemoryContext old;
	int n;

	MemoryContextReset(batch_context);
	old = MemoryContextSwitchTo(batch_context);
	may_have_leases = true;
	n = claim_jobs(slot, &deliveries);
	for (int i = 0; i < n && !handler_run_stopping(); i++)
	{
		Delivery *d = &deliveries[i];
		TimestampTz began = GetCurrentTimestamp();

		MemoryContextSwitchTo(batch_context);
		d->recheck = i > 0;
		if (i > 0)
			executor_slot_begin_job(my_slot, d->job_id);
		if (!wait_for_handler(d))
			break;
		extend_lease(d);
		while (!run_job(d, slot) && !handler_run_stopping())
			;
		if (d->handler)
			executor_slot_leave_handler(my_slot);
		pace_note_run(slot->queue_id, began);
		background_worker_reload();
	}
	/* the process must exit: release the jobs that have not run */
	for (int i = 0; i < n; i++)
		if (!deliveries[i].done)
			end_attempt_safely(&deliveries[i], NULL);
	may_have_leases = false;
	MemoryContextSwitchTo(old);
	return n > 0;
}

/* Returns true if shared memory does not rule out that the queue has a job for an executor. */
static bool
may_have_work(QueueSlot *slot)
{
	bool may;

	if (slot->db_oid != MyDatabaseId || pg_atomic_read_u32(&slot->handlers) == 0)
		return false;
	SpinLockAcquire(&slot->mutex);
	may = !slot->exact || slot->counts[COUNT_READY] > 0;
	SpinLockRelease(&slot->mutex);
	return may;
}

/*
 * Runs jobs of the next queue that has any, starting after the queue that the executors of this
 * database have visited last, so that all queues get their share. Returns false if no queue has a
 * job.
 */
static bool
visit_queues(void)
{
	int last = db->last_queue;
	bool worked = false;

	try_again = DT_NOEND;
	on_duty |= wait_timer_begin_check(&db->executor_timer);
	for (int i = 0; i < jobq_max_queues && !handler_run_stopping(); i++)
	{
		QueueSlot *slot = &jobq_queues[(last + 1 + i) % jobq_max_queues];

		if (!may_have_work(slot) || !executor_share_take_queue(my_slot, slot))
			continue;
		db->last_queue = slot - jobq_queues;
		handler_run_watch(true);
		worked = run_jobs(slot);
		executor_slot_leave_queue(my_slot);
		if (worked)
			break;
	}
	return worked;
}

/*
 * Enters the slot of this process. Returns false if the database has no extension or was not
 * adopted, or if the process started too late and the slot was freed. Raises 55P03 if a table
 * stays locked for START_LOCK_TIMEOUT.
 */
static bool
enter_slot(void)
{
	bool found;

	background_worker_begin();
	(void) set_config_option("lock_timeout", START_LOCK_TIMEOUT, PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_LOCAL, true, 0, false);
	(void) GetTransactionSnapshot();
	ext_oid = installation_extension_oid(true);
	found = OidIsValid(ext_oid) && installation_is_adopted();
	if (found)
	{
		TupleDesc desc = lookup_rowtype_tupdesc(handler_delivery_type(), -1);
		MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);

		delivery_desc = CreateTupleDescCopyConstr(desc);
		MemoryContextSwitchTo(old);
		ReleaseTupleDesc(desc);
		if (delivery_desc->natts != NUM_DELIVERY)
			elog(ERROR, "jobq.delivery has %d columns instead of %d", delivery_desc->natts,
				 NUM_DELIVERY);
		db = installation_db();
		my_key = -(((int64) MyProcPid << 31 ^ id_allocate(db)) & PG_INT64_MAX) - 1;
	}
	CommitTransactionCommand();
	if (!found || !executor_slot_enter(my_slot, my_key))
		return false;
	entered = true;
	return true;
}

/* Arms the shared timer, and returns how many milliseconds to sleep, or 0 if it is time to exit. */
static long
plan_sleep(TimestampTz now, TimestampTz last_work)
{
	TimestampTz exit_at = last_work + jobq_executor_idle_timeout * USECS_PER_SEC;
	long ms = wait_timer_arm(&db->executor_timer, wait_timer_delay(now, try_again));

	on_duty = false;
	if (TIMESTAMP_IS_NOEND(try_again))
		return TimestampDifferenceMilliseconds(now, exit_at);
	return Min(ms, HELD_BACK_SLEEP_MS);
}

/*
 * Sleeps for up to ms milliseconds. While jobs are held back, a set latch alone does not end the
 * sleep: each claim leaves an alarm from handler_run_watch() behind, which would trigger the next.
 */
static void
sleep_while_idle(long ms)
{
	TimestampTz end = TimestampTzPlusMilliseconds(clock_now(), ms);

	do
	{
		sleep_for(ms);
		ms = TimestampDifferenceMilliseconds(clock_now(), end);
		if (ms > HELD_BACK_SLEEP_MS)
			break; /* nothing is held back, or the clock was set back */
	} while (ms > 0 && !TIMESTAMP_IS_NOEND(try_again) && !handler_run_stopping() &&
			 pg_atomic_read_u32(&jobq_executors[my_slot].idle) != 0);
}

/* The main function of an executor. arg is the index of its slot. */
void
jobq_executor_main(Datum arg)
{
	TimestampTz started = clock_now();
	TimestampTz last_work;
	char name[64];

	my_slot = DatumGetInt32(arg);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	before_shmem_exit(executor_exit, (Datum) 0);
	handler_run_init(&jobq_executors[my_slot]);
	role_session_connect();
	handler_run_watch(true);

	batch_context =
		AllocSetContextCreate(TopMemoryContext, "jobq claimed jobs", ALLOCSET_DEFAULT_SIZES);
	snprintf(name, sizeof(name), EXECUTOR_NAME, MyProcPid);
	my_name = cstring_to_text(name);
	if (!jobq_enabled || !enter_slot())
		proc_exit(0);
	last_work = clock_now();
	while (!handler_run_stopping() && !test_clock_missed())
	{
		pg_atomic_uint32 *idle = &jobq_executors[my_slot].idle;
		TimestampTz now;
		long ms;

		others_wait = false;
		if (visit_queues())
		{
			last_work = clock_now();
			if ((last_work < started || last_work - started > SHORTEST_LIFE) &&
				(others_wait || executor_share_give_up(my_slot, false)))
				break;
			continue;
		}
		if (others_wait || executor_share_give_up(my_slot, true))
			break;
		/*
		 * From here on, a commit with a new job wakes this process. A commit before this has called
		 * executor_slot_want() instead, so look at its note.
		 */
		pg_atomic_write_u32(idle, 1);
		pg_memory_barrier();
		if (executor_slot_clear_want(db))
		{
			pg_atomic_write_u32(idle, 0);
			continue;
		}
		now = clock_now();
		if (last_work > now)
			last_work = now; /* the clock was set back */
		ms = plan_sleep(now, last_work);
		if (ms == 0)
			break;
		pgstat_report_activity(STATE_IDLE, NULL);
		(void) pgstat_report_stat(true);
		handler_run_watch(false);
		sleep_while_idle(ms);
		pg_atomic_write_u32(idle, 0);
	}
	handler_run_watch(true); /* the exit can commit, and so wait for a standby */
	proc_exit(0);
}
