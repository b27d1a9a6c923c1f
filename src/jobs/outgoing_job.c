/*-------------------------------------------------------------------------
 *
 * outgoing_job.c
 *		Outgoing jobs, and the successors that are waiting for them to finish.
 *
 * An outgoing job is still active but must not start again, because it was superseded or its
 * cancellation was requested.
 *
 * An outgoing job with a unique key has the "outdated" flag set, which moves it from the
 * job_unique_key index to job_outgoing. A job without a key becomes outgoing only through
 * cancellation. cancel() records that in the lease or in the job row, whichever it can lock without
 * waiting. It tries the lease first, to avoid blocking the job's steps, unless other jobs share the
 * lease.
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
 * We wait for any transaction that is marking the job, and then record in the row that the job has
 * left its lease, so that later attempts to mark or finish this run will fail.
 */
bool
job_is_outgoing(StoreTable *table, const Lease *lease, int position, TupleTableSlot *job)
{
	/* The group lease's lock isn't enough, since some calls update an active job without it. */
	if (lease->group_id > 0 &&
		store_lease_lock_job(table, lease, position, job, LEASE_EXCLUSIVE, true) != TM_Ok)
		store_report_corrupt_job(lease->job_ids[position],
								 "was deleted, but its lease still exists");
	if (!slot_bool(job, Anum_job_outdated))
		store_job_mark_left_lease(table, job, lease->token);
	return slot_bool(job, Anum_job_outdated) || job_cancel_requested(lease, position, job);
}

/*
 * If a superseded or cancelled job with the same unique key as "job" is still active, lock it. It
 * must be locked before the key's owner, since its worker might finish it and then enqueue the same
 * key. Returns false if it was concurrently modified, in which case the caller must retry.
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
 * If "job" must wait for the previous owner of its unique key to finish, return that job's ID, else
 * 0. Takes no locks.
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
 * After deleting a job that had given up its unique key, arrange to check at commit whether the
 * key's new owner can start.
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
