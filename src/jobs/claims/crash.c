/*-------------------------------------------------------------------------
 *
 * crash.c
 *		Per-job crash counting.
 *
 * An attempt counts as a crash if the worker never reports a result. One poison job can crash every
 * job on its worker, and the server cannot tell which job was to blame. A crashed attempt therefore
 * does not count toward max_attempts (attempts.h), although it still gets an attempt number and a
 * jobq_internal.failure row. Instead, we count each job's consecutive crashes. If jobs crash
 * repeatedly, suspect.c keeps them apart until the culprit is isolated.
 *
 * As in transition.c, the caller must own the job. On return, the job's slot holds the updated
 * tuple.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "base/counters.h"
#include "base/limits.h"
#include "jobs/attempts.h"
#include "jobs/claims/crash.h"
#include "store/store_failure.h"
#include "store/store_job.h"
#include "transaction/xact.h"

/*
 * Build the error text for a job that has reached the crash limit. The first line is constant, so
 * that all such jobs are grouped under the same error kind. The text must also make sense to
 * someone who dequeued the job by hand and only let its lease expire.
 */
static text *
build_crash_limit_error(int64 job_id, const JobAttempt *attempt, const text *cause)
{
	Snapshot snapshot = store_get_snapshot();
	LastFailure previous;
	bool found = store_failure_find_last(snapshot, job_id, &previous);
	const char *detail = "To count expired leases toward max_attempts, set on_crash to 'fail'.";

	store_release_snapshot(snapshot);
	if (found && previous.lease.worker && attempt->worker)
		detail = psprintf("The last two workers, \"%s\" and \"%s\", were running no other"
						  " suspected poison jobs.",
						  text_to_cstring(previous.lease.worker), text_to_cstring(attempt->worker));
	return cstring_to_text(
		psprintf("probable poison job: its lease expired or its worker crashed %d times in a row\n"
				 "Last crash: %s. %s",
				 JOBQ_MAX_CRASHES, text_to_cstring(cause), detail));
}

/*
 * Record a crash against a job and adjust *failure, which the caller should then pass to
 * transition_fail() or group_lease_fail_job().
 *
 * If the queue's on_crash setting makes crashes count as attempts, the crash limit doesn't apply,
 * and the job is retried until it runs out of attempts.
 */
void
crash_record_for_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
					 const JobAttempt *attempt, JobFailure *failure)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	int crashes = slot_int32_or_zero(job, Anum_job_crashes) + 1;

	xact_add_to_counter(queue, TOTAL_CRASHES, 1);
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
 * Record a crash against one of the later jobs in a group lease, meaning any job after the first
 * unfinished one.
 *
 * Such a job could be the culprit, because the worker may have started it before reporting the
 * earlier jobs. It is requeued without recording a failure or using an attempt. A suspect is always
 * first in its lease, so this can never push a job to the crash limit.
 */
void
crash_record_later_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job)
{
	int crashes = slot_int32_or_zero(job, Anum_job_crashes);

	if (crashes >= JOBQ_CRASHES_TO_SUSPECT)
		return;
	xact_add_to_counter(queue, TOTAL_CRASHES, 1);
	store_job_set_crashes(tables->job, job, crashes + 1, 0);
}
