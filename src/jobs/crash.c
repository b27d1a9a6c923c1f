/*-------------------------------------------------------------------------
 *
 * crash.c
 *		Counts the crashes of jobs.
 *
 * An attempt that ends without a result is a crash. One job can cause the crashes of all jobs of
 * its worker, and the server cannot know which one. So a crash uses up no attempt: the attempt has
 * its number and its row in jobq.failure, but the job gets one more in max_attempts. Instead, the
 * job counts its crashes in a row. suspect.c keeps jobs with several crashes apart, until the one
 * that causes them crashes alone.
 *
 * The caller of each function owns the job, as for transition.c. The slot of the job contains the
 * new version of its row afterwards.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "jobs/crash.h"
#include "jobs/step.h"
#include "transaction/xact.h"

static const char *
worker_name(const text *worker)
{
	return worker ? psprintf("\"%s\"", text_to_cstring(worker)) : "unknown";
}

/*
 * Returns the error of a job that dies of its crashes. The first line is the same for all such
 * jobs, so that they have the same kind of error.
 */
static text *
last_error(int64 job_id, const Attempt *attempt, const text *cause)
{
	Snapshot snapshot = store_snapshot();
	LastFailure before;
	bool found = store_failure_last(snapshot, job_id, &before);

	store_snapshot_done(snapshot);
	return cstring_to_text(
		psprintf("crashed %d times in a row, the last two as the only suspect of its worker\n"
				 "The workers were %s and %s. The last crash: %s.",
				 JOBQ_MAX_CRASHES, worker_name(found ? before.lease.worker : NULL),
				 worker_name(attempt->worker), text_to_cstring(cause)));
}

/*
 * Counts the crash of a job, and changes *failure accordingly. The caller then passes it to
 * transition_fail() or group_lease_fail().
 *
 * The crash stays an ordinary failed attempt if the queue's on_crash is fail, or if the job is to
 * start only once. If the attempt has stored a step, the job makes progress, so its earlier crashes
 * do not count any more.
 */
void
crash_count(JobTables *r, QueueInfo *queue, TupleTableSlot *job, const Attempt *attempt,
			Failure *failure)
{
	int64 job_id = DatumGetInt64(slot_value(job, Anum_job_id));
	int crashes = slot_count(job, Anum_job_crashes);

	xact_count(queue, TOTAL_CRASHES, 1);
	if (queue->fail_on_crash || DatumGetInt32(slot_value(job, Anum_job_max_attempts)) == 1)
		return;
	if (crashes > 0 && steps_stored_by(queue, job_id, attempt->token))
		crashes = 0;
	store_job_set_crashes(r->job, job, ++crashes, 1);
	failure->crashed = true;
	if (crashes < JOBQ_MAX_CRASHES)
		return;
	failure->retry = false;
	failure->reason = "crashed";
	failure->error = last_error(job_id, attempt, failure->error);
}

/*
 * Counts a crash for a job that was behind the first unfinished one in the lease of its group. The
 * worker may have run it without having reported the jobs before it, so it can be the cause. It
 * returns without a failure and without an attempt. A suspect is never behind another job in a
 * lease, so it never dies of this.
 */
void
crash_count_follower(JobTables *r, QueueInfo *queue, TupleTableSlot *job)
{
	int crashes = slot_count(job, Anum_job_crashes);

	if (queue->fail_on_crash || crashes >= JOBQ_SUSPECT_CRASHES)
		return;
	xact_count(queue, TOTAL_CRASHES, 1);
	store_job_set_crashes(r->job, job, crashes + 1, 0);
}

/*
 * Called if a late worker reports that the job's last attempt has failed. If this attempt was
 * counted as a crash, takes back the further attempt that the job got for it.
 */
void
crash_take_back(JobTables *r, TupleTableSlot *job)
{
	if (slot_count(job, Anum_job_crashes) > 0 && slot_count(job, Anum_job_crashed_attempts) > 0)
		store_job_set_crashes(r->job, job, 0, -1);
}
