/*-------------------------------------------------------------------------
 *
 * outgoing_job.c
 *		Handling of jobs that were superseded or cancelled but are still running.
 *
 * If an active job is superseded or its cancellation is requested, we call it "outgoing". It may
 * finish its current attempt, but must not start another.
 *
 * If the job has a unique key, we set its "outdated" flag, which moves it from the job_unique_key
 * index to the job_outgoing index.
 *
 * A job without a key can become outgoing only through cancellation. cancel() records the request
 * in the lease or in the job row, whichever it can lock without waiting. It normally tries the
 * lease first, so that the handler can still save steps. If other jobs share the lease, it tries
 * the job row first.
 *
 * See keys.md in this directory for the protocol and its rationale.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"

#include "jobs/groups/group_settings.h"
#include "jobs/outgoing_job.h"
#include "jobs/workflows/dependency.h"
#include "store/store_job.h"
#include "store/store_lease_lock.h"
#include "store/store_unique.h"

/*
 * Lock an active job, and mark it outdated if it has a unique key. The caller must have read this
 * tuple with a snapshot in which the job is active. The result is as for store_lock(); TM_Ok means
 * that the job is still active.
 */
TM_Result
outgoing_job_lock_and_outdate(StoreTable *table, TupleTableSlot *job, bool wait)
{
	Snapshot snapshot = store_get_snapshot();
	ItemPointerData tid = job->tts_tid;
	TM_Result result = store_lock(table, &tid, snapshot, job, LockTupleNoKeyExclusive, wait);

	store_release_snapshot(snapshot);
	if (result == TM_Ok && !slot_attisnull(job, Anum_job_unique_key))
		store_job_set_flag(table, job, Anum_job_outdated);
	return result;
}

/*
 * Return true if the job at "position" in the lease was superseded or its cancellation was
 * requested. The job's owner must call this before requeuing it or marking it dead.
 *
 * If another transaction is superseding or cancelling the job, we wait for it. We then record in
 * the job's row that it no longer belongs to the lease, so that no one else can supersede, cancel
 * or finish this attempt. If the job never started, its next claim is not sampled as a new wait.
 */
bool
job_is_outgoing(StoreTable *table, const Lease *lease, int position, TupleTableSlot *job,
				LeaseExit how)
{
	/* The group lease's lock isn't enough, since some calls update an active job without it. */
	if (lease->group_id > 0 &&
		store_lease_lock_job(table, lease, position, job, LEASE_EXCLUSIVE, true) != TM_Ok)
		store_report_corrupt_job(lease->job_ids[position],
								 "was deleted, but its lease still exists");
	if (!slot_bool(job, Anum_job_outdated))
		store_job_mark_left_lease(table, job, lease, how);
	return slot_bool(job, Anum_job_outdated) || job_cancel_requested(lease, position, job);
}

/*
 * Lock the previous owner of this job's unique key, if it is still running. Returns false if the
 * previous owner was concurrently modified, in which case the caller must retry.
 *
 * To avoid deadlock, this must be done before locking the current owner, since a worker might
 * finish the previous owner and then enqueue a job with the same key.
 */
bool
outgoing_job_lock_predecessor(StoreTable *table, Snapshot snapshot, const QueueInfo *queue,
							  TupleTableSlot *job)
{
	text *key = slot_text(job, Anum_job_unique_key);
	TupleTableSlot *outgoing;
	bool locked;

	if (key == NULL || slot_bool(job, Anum_job_outdated) ||
		!store_unique_keys_may_exist(table, INDEX_JOB_OUTGOING, 0))
		return true;
	outgoing = store_create_slot(table);
	locked =
		store_unique_find_job(table, INDEX_JOB_OUTGOING, snapshot, queue->id, key, outgoing) == 0 ||
		outgoing_job_lock_and_outdate(table, outgoing, true) == TM_Ok;
	ExecDropSingleTupleTableSlot(outgoing);
	return locked;
}

/*
 * Return true if a unique key's new owner must stay pending until "outgoing", the previous owner,
 * finishes. group_key is the new owner's group key, or NULL. There's no need to wait if both jobs
 * are in the same ordered group, which already prevents them from overlapping.
 */
bool
outgoing_job_blocks_successor(const QueueInfo *queue, TupleTableSlot *outgoing,
							  const text *group_key)
{
	text *outgoing_group = slot_text(outgoing, Anum_job_group_key);

	return queue_is_parallel(queue) || !group_key || !outgoing_group ||
		   !keys_equal(group_key, outgoing_group);
}

/*
 * Check whether "job" must wait for the previous owner of its unique key to finish. Returns the
 * previous owner's ID if so, or 0 if not. Takes no locks.
 */
int64
outgoing_job_find_blocker(StoreTable *table, Snapshot snapshot, const QueueInfo *queue,
						  TupleTableSlot *job)
{
	text *key = slot_text(job, Anum_job_unique_key);
	TupleTableSlot *outgoing;
	int64 id;

	if (key == NULL)
		return 0;
	outgoing = store_create_slot(table);
	id = store_unique_find_job(table, INDEX_JOB_OUTGOING, snapshot, queue->id, key, outgoing);
	if (id != 0 &&
		!outgoing_job_blocks_successor(queue, outgoing, slot_text(job, Anum_job_group_key)))
		id = 0;
	ExecDropSingleTupleTableSlot(outgoing);
	return id;
}

/*
 * Called after deleting an outdated job. Another job may have taken over its unique key and be
 * waiting for it to finish, so arrange to check at commit whether that job can start.
 */
void
outgoing_job_recheck_successor(StoreTable *table, TupleTableSlot *job)
{
	int32 queue_id = DatumGetInt32(slot_value(job, Anum_job_queue_id));
	text *key = slot_text(job, Anum_job_unique_key);
	Snapshot snapshot = store_get_snapshot();
	int64 key_owner =
		key ? store_unique_find_job(table, INDEX_JOB_UNIQUE_KEY, snapshot, queue_id, key, NULL) : 0;

	store_release_snapshot(snapshot);
	if (key_owner != 0)
		dependency_record_action(DEP_ACTION_CHECK_READY, key_owner, 0);
}
