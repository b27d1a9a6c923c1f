/*-------------------------------------------------------------------------
 *
 * crash.c
 *		Counts the crashes of jobs.
 *
 * A crash is an attempt that reports no result. One poison job can crash every job on its worker,
 * and the server cannot tell which job was to blame. A crashed attempt therefore gets a number and
 * a jobq_internal.failure row, but does not count toward the limit (attempts.h). Instead, each job
 * counts its consecutive crashes. suspect.c separates jobs that crash repeatedly, until the culprit
 * crashes alone.
 *
 * The caller of each function owns the job, as for transition.c. The slot of the job contains the
 * new version of its row afterwards.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "base/counters.h"
#include "base/limits.h"
#include "jobs/attempts.h"
#include "jobs/claims/crash.h"
#include "transaction/xact.h"

static const char *
quote_worker_name(const text *worker)
{
	return worker ? psprintf("\"%s\"", text_to_cstring(worker)) : "unknown";
}

/*
 * Returns the error of a job that dies of its crashes. The first line is the same for all such
 * jobs, so that they have the same kind of error.
 */
static text *
build_crash_limit_error(int64 job_id, const JobAttempt *attempt, const text *cause)
{
	Snapshot snapshot = store_get_snapshot();
	LastFailure previous;
	bool found = store_failure_find_last(snapshot, job_id, &previous);

	store_release_snapshot(snapshot);
	return cstring_to_text(
		psprintf("probable poison job: its worker crashed %d times in a row\n"
				 "The last two workers, %s and %s, were running no other suspected poison jobs."
				 " Last crash: %s.",
				 JOBQ_MAX_CRASHES, quote_worker_name(found ? previous.lease.worker : NULL),
				 quote_worker_name(attempt->worker), text_to_cstring(cause)));
}

/*
 * Counts the crash of a job, and changes *failure accordingly. The caller then passes it to
 * transition_fail() or group_lease_fail_job().
 *
 * Depending on the queue's on_crash, the crash also uses an attempt. The job then dies only when it
 * has none left.
 */
void
crash_record(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, const JobAttempt *attempt,
			 JobFailure *failure)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	int crashes = slot_int32_or_zero(job, Anum_job_crashes) + 1;

	xact_add_count(queue, TOTAL_CRASHES, 1);
	failure->crashed = true;
	failure->is_free_attempt = !attempts_include_crashes(queue, job);
	store_job_set_crashes(tables->job, job, crashes, failure->is_free_attempt ? 1 : 0);
	if (!failure->is_free_attempt || crashes < JOBQ_MAX_CRASHES)
		return;
	failure->retryable = false;
	failure->reason = "crashed";
	failure->error = build_crash_limit_error(job_id, attempt, failure->error);
}

/*
 * Counts a crash for a job that was behind the first unfinished one in the lease of its group. The
 * worker may have run it without having reported the jobs before it, so it can be the cause. It
 * returns without a failure and without an attempt. A suspect is never behind another job in a
 * lease, so it never dies of this.
 */
void
crash_record_later_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job)
{
	int crashes = slot_int32_or_zero(job, Anum_job_crashes);

	if (crashes >= JOBQ_CRASHES_TO_SUSPECT)
		return;
	xact_add_count(queue, TOTAL_CRASHES, 1);
	store_job_set_crashes(tables->job, job, crashes + 1, 0);
}
