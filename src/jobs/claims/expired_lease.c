/*-------------------------------------------------------------------------
 *
 * expired_lease.c
 *		Reclaiming leases that have expired or whose session has exited.
 *
 * We lock the lease row and then its job rows, without waiting. We then take a new snapshot to see
 * which jobs are still unfinished; an earlier snapshot could be out of date. If another transaction
 * has locked the lease or any of its jobs, we skip the lease. The exception is a worker's lease
 * with several ungrouped jobs, which must not hold each other up. In that case, we reclaim the
 * unlocked jobs and keep the lease row for the rest.
 *
 * Normally the scheduler reclaims leases for all queues (reclaim_leases.c). When it is not running,
 * dequeue reclaims the leases of its own queue.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/debug.h"
#include "base/minmax.h"
#include "base/subtransaction.h"
#include "cache/installation.h"
#include "jobs/claims/crash.h"
#include "jobs/claims/expired_lease.h"
#include "jobs/claims/session_liveness.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "shmem/lease_extension.h"
#include "shmem/lease_grace.h"
#include "shmem/worker_reports.h"
#include "store/ids_and_tokens.h"
#include "store/store_lease_lock.h"
#include "transaction/xact.h"

/*
 * When no scheduler is running, each session scans for expired leases at most once per
 * SCAN_INTERVAL_USECS, examining at most MAX_LEASES_PER_SCAN leases.
 */
#define SCAN_INTERVAL_USECS (200 * 1000)
#define MAX_LEASES_PER_SCAN 20000
/* How long to wait before scanning again after an error */
#define ERROR_BACKOFF_USECS (10 * USECS_PER_SEC)

/*
 * Can this lease's jobs be reclaimed independently of each other? Not for group and executor
 * leases, where the first unfinished job is treated specially.
 */
static bool
can_reclaim_partially(const Lease *row)
{
	return lease_has_independent_jobs(row) && row->session >= 0;
}

/*
 * Find which of the lease's jobs are locked by other transactions, and record them in
 * row->locked_jobs_mask. If "lock" is true, lock the remaining jobs ourselves. Returns false if
 * conflicting locks leave us with no jobs to reclaim.
 */
static bool
check_job_locks(Lease *row, bool lock)
{
	StoreTable *table = store_open(TABLE_JOB);
	TupleTableSlot *job = store_create_slot(table);
	Snapshot snapshot = store_get_snapshot();
	bool any_unlocked = false;

	row->locked_jobs_mask = 0;
	for (int i = 0; i < row->njobs; i++)
	{
		if (!store_lease_fetch_job(table, snapshot, row, i, job))
			continue;
		if (lock ? store_lease_lock_job(table, row, i, job, LEASE_EXCLUSIVE, false) == TM_WouldBlock
				 : TransactionIdIsValid(
					   store_get_blocking_xid(table, &job->tts_tid, LEASE_EXCLUSIVE)))
			row->locked_jobs_mask |= UINT64CONST(1) << i;
		else
			any_unlocked = true;
	}
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(job);
	store_close(table);
	return (row->locked_jobs_mask == 0 && !(lock && row->keep_lease_row)) ||
		   (any_unlocked && can_reclaim_partially(row));
}

/*
 * Recheck that the lease has expired, allowing for concurrent extensions and grace periods. The
 * caller must have locked the lease, either by locking its row or with store_expiry_try_lock().
 */
static bool
lease_has_expired(StoreTable *lease_table, const Lease *row)
{
	/* Read the clock before calling liveness_grace_deadline(); see lease_extension.c. */
	TimestampTz now = clock_now();
	Lease newest = *row;

	if (row->keep_lease_row)
	{
		store_lease_merge_uncommitted(lease_table, &newest);
		/* Reread the lease, since the scan above can miss a row that cancel() is updating. */
		if (newest.lease_until > now || !store_lease_reread(lease_table, &newest))
			return false;
	}
	return newest.lease_until <= now && liveness_grace_deadline(row) <= now;
}

/*
 * Lock an expired lease and as many of its jobs as possible, setting row->locked_jobs_mask and
 * row->keep_lease_row. Returns TM_Ok if the caller can go on to reclaim jobs, or TM_Deleted if the
 * lease no longer exists.
 */
static TM_Result
lock_lease(StoreTable *lease_table, Lease *row, bool session_exited)
{
	TM_Result result;

	/*
	 * Check the jobs first. Locking a lease that we can't reclaim would only keep the worker from
	 * extending or releasing it.
	 */
	if (!check_job_locks(row, false))
		return TM_WouldBlock;
	result = store_lease_lock(lease_table, row, LEASE_EXCLUSIVE, false);
	row->keep_lease_row =
		result == TM_WouldBlock && can_reclaim_partially(row) &&
		!TransactionIdIsValid(store_get_blocking_xid(lease_table, &row->tid, LEASE_KEY_SHARE)) &&
		store_expiry_try_lock(lease_table, row->token, ExclusiveLock);
	if (result != TM_Ok && !row->keep_lease_row)
		return result;
	if (!(session_exited || lease_has_expired(lease_table, row)) || !check_job_locks(row, true))
	{
		if (row->keep_lease_row)
			store_expiry_unlock(lease_table, row->token, ExclusiveLock);
		return TM_WouldBlock;
	}
	if (row->keep_lease_row)
		(void) store_lease_reread(lease_table, row); /* pick up any new cancel bits */
	row->keep_lease_row |= row->locked_jobs_mask != 0;
	return TM_Ok;
}

/*
 * Workhorse for expired_lease_lock() and expired_lease_lock_orphans(). If session_exited is true,
 * the leases need not have expired.
 */
static int
lock_leases(StoreTable *lease_table, Lease *rows, int n, bool session_exited,
			void (*on_busy)(TimestampTz ends))
{
	int nlocked = 0;

	for (int i = 0; i < n; i++)
	{
		TimestampTz expires_at = rows[i].lease_until;
		TM_Result result;

		DEBUG_POINT("lease-expired");
		result = lock_lease(lease_table, &rows[i], session_exited);
		if (result == TM_Ok)
		{
			if (rows[i].keep_lease_row && on_busy)
				on_busy(expires_at);
			rows[nlocked++] = rows[i];
		}
		else if (result != TM_Deleted && on_busy)
			on_busy(expires_at);
	}
	return nlocked;
}

/*
 * Lock expired leases in preparation for reclaiming them. Leases that were concurrently deleted,
 * locked or extended are removed from the array; returns the number remaining.
 *
 * If on_busy is not NULL, it is called with the expiry time of each locked or extended lease, so
 * that the caller can schedule a retry.
 */
int
expired_lease_lock(StoreTable *lease_table, Lease *rows, int n, void (*on_busy)(TimestampTz ends))
{
	return lock_leases(lease_table, rows, n, false, on_busy);
}

/*
 * Like expired_lease_lock(), but for orphaned leases. Their sessions have exited, so the leases
 * need not have expired.
 */
int
expired_lease_lock_orphans(StoreTable *lease_table, Lease *rows, int n,
						   void (*on_busy)(TimestampTz ends))
{
	return lock_leases(lease_table, rows, n, true, on_busy);
}

/* Did the lease run all the way to its deadline, beyond which it can't be extended? */
static bool
reached_deadline(const Lease *row)
{
	return row->lease_until >= row->deadline && row->deadline <= clock_now();
}

/*
 * Should losing this lease count as a crash for its jobs? It does, with two exceptions:
 *
 * - The lease belonged to an executor, so we know which job was running.
 * - The job simply timed out: the lease reached its deadline while the worker was still sending
 *   heartbeats. This requires had_full_timeout, meaning that no earlier job in the group used up
 *   part of the time.
 */
static bool
counts_as_crash(const Lease *row, bool had_full_timeout)
{
	return row->session >= 0 && !(had_full_timeout && row->extended_late && reached_deadline(row));
}

/*
 * Build the error text for an attempt whose lease is being reclaimed. For an executor, we report
 * the process exit, since the handler may have caused it.
 */
static text *
build_expiry_error(const Lease *row, TupleTableSlot *job)
{
	if (row->session < 0 && !installation_is_adopted())
		return cstring_to_text("the command was running when this database was copied, and may "
							   "have done part of its work");
	if (row->session < 0)
		return cstring_to_text(
			"the process running the handler exited unexpectedly; see the server log for details");
	if (!reached_deadline(row))
		return cstring_to_text("lease expired");
	return cstring_to_text(
		psprintf("timed out after %s (%s timeout)%s", format_duration(row->deadline - row->started),
				 store_lease_timeout_source(row, job),
				 row->extended_late ? "" : ", with no recent heartbeat from the worker"));
}

/*
 * Build the JobFailure for a job whose lease has expired, and record a crash if "crashed" is true.
 * If the crash doesn't count toward max_attempts, the job is retried without a delay.
 */
static JobFailure
build_expiry_failure(JobTables *tables, QueueInfo *queue, const Lease *row, TupleTableSlot *job,
					 const JobAttempt *attempt, bool crashed)
{
	/* For a timeout, use the same reason as if the worker had reported it with fail(). */
	bool timed_out = row->session >= 0 && reached_deadline(row);
	JobFailure failure = {.error = build_expiry_error(row, job),
						  .reason = timed_out ? "max_attempts" : "lease_expired",
						  .retry_in_usecs = RETRY_IN_DEFAULT,
						  .retryable = true};

	if (crashed)
		crash_record_for_job(tables, queue, job, attempt, &failure);
	if (failure.is_free_attempt)
		failure.retry_in_usecs = 0;
	return failure;
}

/*
 * Reclaim the unfinished jobs of an ungrouped lease, and return the number of jobs reclaimed. If a
 * job was superseded or has a pending cancel request, we cancel it. Otherwise we record a failed
 * attempt.
 *
 * An executor runs its jobs sequentially, so only the first unfinished job can have started. The
 * later jobs are requeued without using an attempt.
 */
static int
reclaim_ungrouped_jobs(JobTables *tables, QueueInfo *queue, Lease *row, Snapshot snapshot,
					   TupleTableSlot *job)
{
	bool crashed = counts_as_crash(row, true);
	int unfinished = 0;

	for (int i = 0; i < row->njobs; i++)
	{
		JobAttempt attempt = attempt_from_lease(row, i);
		bool is_unstarted = row->session < 0 && unfinished > 0;

		if ((row->locked_jobs_mask & (UINT64CONST(1) << i)) != 0 ||
			!store_lease_fetch_job(tables->job, snapshot, row, i, job))
			continue;
		if (job_is_outgoing(tables->job, row, i, job, is_unstarted ? EXIT_UNSTARTED : EXIT_FAILED))
			(void) transition_cancel_outgoing(tables, queue, job, &attempt,
											  crashed ? NULL : build_expiry_error(row, job));
		else if (is_unstarted)
		{
			transition_requeue(tables, queue, job, attempt.number - 1, tables->now);
			event_emit_job(queue, EVENT_WAITING, job, attempt.number - 1, EVENT_NO_DELAY, NULL);
		}
		else
		{
			JobFailure failure = build_expiry_failure(tables, queue, row, job, &attempt, crashed);

			attempt.lease_expired = crashed;
			(void) transition_fail(tables, queue, job, &attempt, &failure, NULL);
		}
		unfinished++;
	}
	return unfinished;
}

/*
 * Reclaim the unfinished jobs of a group lease, and return the number of jobs reclaimed. We fail or
 * cancel the first unfinished job, and return the rest to the group's backlog.
 *
 * Late completion is allowed only if there is just one unfinished job. Otherwise the worker would
 * go on to its next job, which another worker might have claimed by then.
 */
static int
reclaim_group_lease(JobTables *tables, QueueInfo *queue, Lease *row, Snapshot snapshot,
					TupleTableSlot *job)
{
	bool crashed = counts_as_crash(row, store_lease_fetch_job(tables->job, snapshot, row, 0, job));
	GroupReleaseState release;
	int unfinished = 0;
	int last = row->njobs - 1;

	while (last > 0 && !store_lease_fetch_job(tables->job, snapshot, row, last, job))
		last--;
	group_lease_begin_release(&release, tables, queue, row);
	/*
	 * Give the group's ticket a new sequence number, so that a dequeue in progress can claim it.
	 * dequeue skips its own transaction's tickets unless their numbers were just allocated.
	 */
	release.ticket_return.return_seq = 0;
	for (int i = 0; i < row->njobs; i++)
	{
		JobAttempt attempt = attempt_from_lease(row, i);

		if (!store_lease_fetch_job(tables->job, snapshot, row, i, job))
			continue;
		if (unfinished++ > 0)
		{
			if (crashed)
				crash_record_later_job(tables, queue, job);
			group_lease_return_unstarted(&release, i, job, &attempt);
		}
		else if (job_is_outgoing(tables->job, row, i, job, EXIT_FAILED))
		{
			group_lease_save_group_key(&release, job);
			(void) transition_cancel_outgoing(tables, queue, job, &attempt,
											  crashed ? NULL : build_expiry_error(row, job));
		}
		else
		{
			JobFailure failure = build_expiry_failure(tables, queue, row, job, &attempt, crashed);

			attempt.lease_expired = crashed && i == last;
			(void) group_lease_fail_job(&release, i, job, &attempt, &failure);
		}
	}
	group_lease_finish_release(&release);
	return unfinished;
}

/*
 * Reclaim a lease's jobs, and return the number of jobs reclaimed. The caller must have locked the
 * lease. The lease row is deleted unless row->keep_lease_row is set.
 */
static int
reclaim_lease(JobTables *tables, StoreTable *lease_table, Lease *row, Snapshot snapshot,
			  TupleTableSlot *job)
{
	QueueInfo *queue = queue_by_id(row->queue_id);
	int unfinished = 0;

	/*
	 * To tell a timeout from a crash, we need the worker's latest heartbeat. That may be
	 * uncommitted, or recorded only in shared memory.
	 */
	if (row->keep_lease_row)
		store_lease_merge_uncommitted(lease_table, row);
	row->lease_until = max_int64(row->lease_until, lease_extension_get_expiry(row->token, NULL));
	row->extended_late |= lease_extension_was_late(row->token);
	if (queue && row->group_id > 0)
		unfinished = reclaim_group_lease(tables, queue, row, snapshot, job);
	else if (queue)
		unfinished = reclaim_ungrouped_jobs(tables, queue, row, snapshot, job);
	if (unfinished > 0)
		xact_add_to_counter(queue, COUNT_ACTIVE, -unfinished);
	if (row->keep_lease_row)
		return unfinished;
	/* This counter drives crash alerts, so skip it if the worker is alive and merely timed out. */
	if (unfinished > 0 && (row->session < 0 || counts_as_crash(row, true)))
	{
		xact_add_to_counter(queue, TOTAL_EXPIRED_LEASES, 1);
		if (row->worker && counts_as_crash(row, true))
			worker_report_record_crash(text_to_cstring(row->worker), queue->id);
	}
	/* Pass wait = true, or store_delete() would mistake our own lock for a conflict. */
	if (store_delete(lease_table, &row->tid, true) != TM_Ok)
		elog(ERROR, "lease " INT64_FORMAT " was concurrently modified while locked", row->token);
	return unfinished;
}

/*
 * Reclaim leases locked by expired_lease_lock(), and return the number of jobs reclaimed. If
 * report_token is not NULL, it is called with each lease's token before processing the lease, and
 * with 0 afterward.
 */
int64
expired_lease_reclaim(StoreTable *lease_table, Lease *rows, int n,
					  void (*report_token)(int64 token))
{
	JobTables tables;
	Snapshot snapshot;
	TupleTableSlot *job;
	int64 jobs = 0;

	if (n == 0)
		return 0;
	transition_begin(&tables);
	job = store_create_slot(tables.job);
	snapshot = store_get_snapshot();
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (report_token)
			report_token(rows[i].token);
		jobs += reclaim_lease(&tables, lease_table, &rows[i], snapshot, job);
		if (report_token)
			report_token(0);
	}
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(job);
	transition_end(&tables);
	return jobs;
}

typedef struct LeaseReclaimArgs
{
	QueueInfo *queue;
	int max_leases;
	TimestampTz scan_from;
	bool include_groups;
	int nreclaimed; /* output: number of leases reclaimed */
} LeaseReclaimArgs;

/* subtransaction_run() callback to find and reclaim a queue's expired leases */
static bool
reclaim_queue_leases(void *arg)
{
	LeaseReclaimArgs *args = arg;
	StoreTable *lease_table = store_open(TABLE_LEASE);
	Snapshot snapshot = store_get_snapshot();
	Lease *rows = palloc(args->max_leases * sizeof(Lease));
	int n = 0;
	int nscanned = 0;
	StoreScan scan;

	store_lease_scan(&scan, lease_table, snapshot, args->scan_from, clock_now());
	while (n < args->max_leases && nscanned++ < MAX_LEASES_PER_SCAN && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		if (DatumGetInt32(slot_value(scan.slot, Anum_lease_queue_id)) != args->queue->id)
			continue;
		store_lease_read(scan.slot, &rows[n]);
		if ((rows[n].group_id > 0 && !args->include_groups) ||
			liveness_grace_deadline(&rows[n]) > clock_now())
			continue;
		n++;
	}
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	args->nreclaimed = expired_lease_lock(lease_table, rows, n, NULL);
	expired_lease_reclaim(lease_table, rows, args->nreclaimed, NULL);
	store_close(lease_table);
	pfree(rows);
	return true;
}

/*
 * Reclaim up to "max" of a queue's expired leases, and return the number reclaimed. dequeue calls
 * this when no scheduler is running. Group leases are skipped unless include_groups is true.
 *
 * *first_seq is lowered to below the new tickets' sequence numbers, which allows our transaction to
 * claim them. Errors other than query cancellation are logged and don't abort the dequeue.
 */
int
expired_lease_reclaim_for_queue(DbSlot *db, QueueInfo *queue, int max, bool include_groups,
								int64 *first_seq)
{
	static TimestampTz not_before = 0;
	LeaseReclaimArgs args = {.queue = queue, .max_leases = max, .include_groups = include_groups};
	TimestampTz now = clock_now();
	TimestampTz next;
	ErrorData *error;

	SpinLockAcquire(&db->mutex);
	next = db->tasks[TASK_RECLAIM_EXPIRED_LEASES].next_run_at;
	args.scan_from = Min(db->lease_cursor, db->tasks[TASK_RECLAIM_EXPIRED_LEASES].requested_run_at);
	SpinLockRelease(&db->mutex);
	if (xact_is_test)
		args.scan_from = DT_NOBEGIN; /* the lease cursor doesn't cover our uncommitted leases */
	else if (next > now || (now < not_before && not_before - now <= ERROR_BACKOFF_USECS))
		return 0;
	not_before = now + SCAN_INTERVAL_USECS;
	lease_grace_renew_if_stalled(db);
	*first_seq = min_int64(*first_seq, id_allocate(db));
	if (!subtransaction_run(reclaim_queue_leases, &args, &error))
	{
		if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
			ReThrowError(error);
		ereport(LOG, (errmsg("jobq could not reclaim an expired lease: %s", error->message)));
		not_before = now + ERROR_BACKOFF_USECS;
		return 0;
	}
	return args.nreclaimed;
}
