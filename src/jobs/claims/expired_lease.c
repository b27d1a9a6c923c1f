/*-------------------------------------------------------------------------
 *
 * expired_lease.c
 *		Cleans up leases that have expired or whose session has exited.
 *
 * The lease row is locked first, and then the rows of its jobs, all without waiting. Only a later
 * snapshot shows for certain which jobs of the lease have not ended. A lease is skipped if another
 * transaction has locked it, or one of its jobs. But the jobs of a shared lease do not wait for
 * each other: those that are not locked leave it, and its row stays.
 *
 * The scheduler does this for all queues (reclaim_leases.c). While no scheduler runs, a dequeue
 * does it for its own queue.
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
#include "jobs/claims/crash.h"
#include "jobs/claims/expired_lease.h"
#include "jobs/claims/session_liveness.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/outgoing_job.h"
#include "jobs/transition.h"
#include "shmem/lease_extension.h"
#include "shmem/worker_reports.h"
#include "store/ids_and_tokens.h"
#include "transaction/xact.h"

/*
 * While no scheduler runs, a session searches for expired leases at most once in SCAN_INTERVAL_USECS
 * microseconds, and then looks at no more than MAX_LEASES_PER_SCAN leases.
 */
#define SCAN_INTERVAL_USECS (200 * 1000)
#define MAX_LEASES_PER_SCAN 20000
/* The pause after an error in this search. */
#define ERROR_BACKOFF_USECS (10 * USECS_PER_SEC)

/*
 * Returns true if some jobs of a lease can expire without the others. In the lease of a group or of
 * an executor, it matters which job is the first.
 */
static bool
can_reclaim_partially(const Lease *row)
{
	return lease_is_shared(row) && row->session >= 0;
}

/*
 * Sets row->busy to the jobs of a lease that another transaction has locked. With lock, locks the
 * others. Returns false if some are busy, and no job can end without them.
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
	return (row->locked_jobs_mask == 0 && !(lock && row->keep_row)) ||
		   (any_unlocked && can_reclaim_partially(row));
}

/* Returns true if no extension keeps a lease. The caller has its row or its expiry lock. */
static bool
has_expired(StoreTable *lease_table, const Lease *row)
{
	TimestampTz now = clock_now(); /* before liveness_grace_deadline(), see lease_extension.c */
	Lease newest = *row;

	if (row->keep_row)
	{
		store_lease_merge_uncommitted(lease_table, &newest);
		/* That scan can miss a row that cancel() is updating. */
		if (newest.lease_until > now || !store_lease_reread(lease_table, &newest))
			return false;
	}
	return newest.lease_until <= now && liveness_grace_deadline(row) <= now;
}

/*
 * Locks an expired lease and its jobs, as far as this is possible, and sets row->busy and
 * row->stays. Returns TM_Ok if jobs can end, and TM_Deleted if the lease has ended.
 */
static TM_Result
lock_lease(StoreTable *lease_table, Lease *row, bool session_exited)
{
	TM_Result result;

	/* A lock that is of no use would keep the worker from extending or ending the lease. */
	if (!check_job_locks(row, false))
		return TM_WouldBlock;
	result = store_lease_lock(lease_table, row, LEASE_EXCLUSIVE, false);
	row->keep_row =
		result == TM_WouldBlock && can_reclaim_partially(row) &&
		!TransactionIdIsValid(store_get_blocking_xid(lease_table, &row->tid, LEASE_KEY_SHARE)) &&
		store_expiry_try_lock(lease_table, row->token, ExclusiveLock);
	if (result != TM_Ok && !row->keep_row)
		return result;
	if (!(session_exited || has_expired(lease_table, row)) || !check_job_locks(row, true))
	{
		if (row->keep_row)
			store_expiry_unlock(lease_table, row->token, ExclusiveLock);
		return TM_WouldBlock;
	}
	if (row->keep_row)
		(void) store_lease_reread(lease_table, row); /* Until now, cancel() could set bits. */
	row->keep_row |= row->locked_jobs_mask != 0;
	return TM_Ok;
}

/*
 * Locks leases as expired_lease_lock() does. With session_ended, also locks those that have not
 * expired.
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
			if (rows[i].keep_row && on_busy)
				on_busy(expires_at);
			rows[nlocked++] = rows[i];
		}
		else if (result != TM_Deleted && on_busy)
			on_busy(expires_at);
	}
	return nlocked;
}

/*
 * Locks leases that have expired. Removes those from the list that have ended, that another
 * transaction has locked, or that were extended meanwhile. For the last two kinds, calls busy,
 * unless it is NULL, with the end of the lease, so that the caller can look again. Returns how many
 * leases are left in the list.
 */
int
expired_lease_lock(StoreTable *lease_table, Lease *rows, int n, void (*on_busy)(TimestampTz ends))
{
	return lock_leases(lease_table, rows, n, false, on_busy);
}

/* Does the same for leases whose session has ended, even if they have not expired. */
int
expired_lease_lock_orphans(StoreTable *lease_table, Lease *rows, int n,
						   void (*on_busy)(TimestampTz ends))
{
	return lock_leases(lease_table, rows, n, true, on_busy);
}

/* Returns true if the lease has lasted until its deadline, so that it could not be extended. */
static bool
reached_deadline(const Lease *row)
{
	return row->lease_until >= row->deadline && row->deadline <= clock_now();
}

/*
 * Returns true if the end of a lease is a crash of its jobs. It is not for an executor, where it is
 * known which job ran. Nor is it at the deadline, if the worker was still alive shortly before,
 * unless earlier jobs of a group have used a part of the time: had_all_time is false then.
 */
static bool
counts_as_crash(const Lease *row, bool had_full_timeout)
{
	return row->session >= 0 && !(had_full_timeout && row->extended_late && reached_deadline(row));
}

/*
 * Returns the error text of an attempt whose lease has expired. If the process of an executor has
 * ended, the handler may have caused this, so the error says so.
 */
static text *
build_expiry_error(const Lease *row, TupleTableSlot *job)
{
	if (row->session < 0)
		return cstring_to_text(
			"the process running the handler exited unexpectedly; see the server log for details");
	if (!reached_deadline(row))
		return cstring_to_text("lease expired");
	return cstring_to_text(
		psprintf("timed out after %s (%s timeout)%s", format_duration(row->deadline - row->started),
				 slot_attisnull(job, Anum_job_timeout) ? "queue" : "job",
				 row->extended_late ? "" : ", with no recent heartbeat from the worker"));
}

/*
 * Returns how the attempt of a job has failed whose lease has expired, and counts it if it is a
 * crash. After a crash that uses no attempt, the job runs again at once.
 */
static JobFailure
build_expiry_failure(JobTables *tables, QueueInfo *queue, const Lease *row, TupleTableSlot *job,
					 const JobAttempt *attempt, bool crashed)
{
	/* A timeout gets the same reason as when the worker reports it first, by calling fail(). */
	bool timed_out = row->session >= 0 && reached_deadline(row);
	JobFailure failure = {.error = build_expiry_error(row, job),
						  .reason = timed_out ? "max_attempts" : "lease_expired",
						  .retry_in_usecs = RETRY_IN_DEFAULT,
						  .retryable = true};

	if (crashed)
		crash_record(tables, queue, job, attempt, &failure);
	if (failure.is_free_attempt)
		failure.retry_in_usecs = 0;
	return failure;
}

/*
 * Ends the jobs of a lease without a group. A leaving job is cancelled, and for the others an
 * attempt has failed. Returns how many jobs there were.
 *
 * An executor runs the jobs of a lease one after the other. So only the first one that is left can
 * have begun, and the others are returned without counting an attempt.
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

		if ((row->locked_jobs_mask & (UINT64CONST(1) << i)) != 0 ||
			!store_lease_fetch_job(tables->job, snapshot, row, i, job))
			continue;
		if (outgoing_job_check(tables->job, row, i, job))
			(void) transition_cancel_outgoing(tables, queue, job, &attempt,
											  crashed ? NULL : build_expiry_error(row, job));
		else if (row->session < 0 && unfinished > 0)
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
 * Ends a group lease. The first job that is left is cancelled, or its attempt has failed. The jobs
 * after it return to the backlog. Returns how many jobs there were.
 *
 * Only if no jobs return, the worker can still complete the first one. It would continue with the
 * next job otherwise, while another worker may already have it.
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
	/* A dequeue that ends a lease may take only tickets with new numbers of this transaction. */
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
		else if (outgoing_job_check(tables->job, row, i, job))
		{
			group_lease_remember_key(&release, job);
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

/* Ends a locked lease, but keeps it for its busy jobs. Returns how many jobs have left it. */
static int
reclaim_lease(JobTables *tables, StoreTable *lease_table, Lease *row, Snapshot snapshot,
			  TupleTableSlot *job)
{
	QueueInfo *queue = queue_by_id(row->queue_id);
	int unfinished = 0;

	/* Each extension counts for the question whether this is a timeout or a crash. */
	if (row->keep_row)
		store_lease_merge_uncommitted(lease_table, row);
	row->lease_until = max_int64(row->lease_until, lease_extension_get_expiry(row->token, NULL));
	row->extended_late |= lease_extension_was_late(row->token);
	if (queue && row->group_id > 0)
		unfinished = reclaim_group_lease(tables, queue, row, snapshot, job);
	else if (queue)
		unfinished = reclaim_ungrouped_jobs(tables, queue, row, snapshot, job);
	if (unfinished > 0)
		xact_add_count(queue, COUNT_ACTIVE, -unfinished);
	if (row->keep_row)
		return unfinished;
	/* Alerts about crashing workers use this counter, so it excludes a live worker's timeouts. */
	if (unfinished > 0 && (row->session < 0 || counts_as_crash(row, true)))
	{
		xact_add_count(queue, TOTAL_EXPIRED_LEASES, 1);
		if (row->worker && counts_as_crash(row, true))
			worker_report_record_crash(text_to_cstring(row->worker), queue->id);
	}
	/* Without waiting, this would take our own lock for that of another transaction. */
	if (store_delete(lease_table, &row->tid, true) != TM_Ok)
		elog(ERROR, "lease " INT64_FORMAT " was concurrently modified while locked", row->token);
	return unfinished;
}

/*
 * Ends leases that expired_lease_lock() has locked. Calls working_on, unless it is NULL, with the
 * token of each lease before it ends the lease, and with 0 after that. Returns how many jobs the
 * leases had.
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
	int nreclaimed; /* the result */
} LeaseReclaimArgs;

/* Finds and ends expired leases of a queue. */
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
 * Ends up to max expired leases of a queue, in the transaction of a dequeue while no scheduler
 * runs. Leaves out leases of groups if groups is false. Returns how many leases it has ended.
 *
 * *first_seq is lowered to a number below those of the new tickets, which this transaction may
 * take. An error is written to the server log, and does not stop the dequeue.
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
		args.scan_from = DT_NOBEGIN; /* the scheduler knows nothing of this transaction's leases */
	else if (next > now || (now < not_before && not_before - now <= ERROR_BACKOFF_USECS))
		return 0;
	not_before = now + SCAN_INTERVAL_USECS;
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
