/*-------------------------------------------------------------------------
 *
 * outgoing_job.c
 *		Leaving jobs, which are active but must not start again, and the jobs waiting for them to
 *		finish.
 *
 * A leaving job with a unique key has the "outdated" flag set, which moves it from the index of key
 * holders to the index of leaving jobs. A job without a key becomes leaving only through
 * cancellation. cancel() records that in the lease or in the job row, whichever it can lock without
 * waiting. It tries the lease first, to avoid blocking the job's steps, unless other jobs share the
 * lease.
 *
 * keys.md in this directory has the rules, with the reason for each one.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"

#include "jobs/groups/group_settings.h"
#include "jobs/outgoing_job.h"
#include "jobs/workflows/dependency.h"

/*
 * Locks a job, and outdates it if it has a key. A snapshot has shown this version of its row, and
 * that the job is active. Returns TM_Ok if that is still so, and otherwise as store_lock() does.
 */
TM_Result
outgoing_job_mark(StoreTable *table, TupleTableSlot *job, bool wait)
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
 * Returns true if the job at a position of a lease is leaving. The owner of the job must ask this
 * before it lets the job wait again or die. Waits for a transaction that is marking the job, and
 * notes in its row that the run is over, so that later attempts to mark or to end it fail.
 */
bool
outgoing_job_check(StoreTable *table, const Lease *lease, int position, TupleTableSlot *job)
{
	/* The lock on the lease of a group does not exclude all who keep one of its jobs active. */
	if (lease->group_id > 0 &&
		store_lease_lock_job(table, lease, position, job, LEASE_EXCLUSIVE, true) != TM_Ok)
		store_report_corrupt_job(lease->job_ids[position],
								 "was deleted, but its lease still exists");
	if (!slot_bool(job, Anum_job_outdated))
		store_job_mark_left_lease(table, job, lease->token);
	return slot_bool(job, Anum_job_outdated) || job_cancel_requested(lease, position, job);
}

/*
 * Locks the leaving job that the snapshot shows with the key of another job, if there is one. Its
 * worker may end it and then enqueue the key, so it comes before the holder in the order of locks.
 * Returns false if it has changed, so that the caller must look again.
 */
bool
outgoing_job_lock_predecessor(StoreTable *table, Snapshot snapshot, const QueueInfo *queue,
							  TupleTableSlot *job)
{
	text *key = slot_text(job, Anum_job_unique_key);
	TupleTableSlot *outgoing;
	bool locked;

	if (key == NULL || slot_bool(job, Anum_job_outdated) ||
		!store_keys_may_exist(table, INDEX_JOB_LEAVING, 0))
		return true;
	outgoing = store_create_slot(table);
	locked =
		store_unique_find_job(table, INDEX_JOB_LEAVING, snapshot, queue->id, key, outgoing) == 0 ||
		outgoing_job_mark(table, outgoing, true) == TM_Ok;
	ExecDropSingleTupleTableSlot(outgoing);
	return locked;
}

/*
 * Returns true if a leaving job keeps the holder of its key pending. group_key is that of the
 * holder, or NULL. In the same ordered group, the order keeps the two apart.
 */
bool
outgoing_job_blocks_successor(const QueueInfo *queue, TupleTableSlot *outgoing,
							  const text *group_key)
{
	text *outgoing_group = slot_text(outgoing, Anum_job_group_key);

	return queue_is_parallel(queue) || !group_key || !outgoing_group ||
		   !keys_equal(group_key, outgoing_group);
}

/* Returns the id of the leaving job that keeps a waiting job pending, or 0. Locks nothing. */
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
	id = store_unique_find_job(table, INDEX_JOB_LEAVING, snapshot, queue->id, key, outgoing);
	if (id != 0 &&
		!outgoing_job_blocks_successor(queue, outgoing, slot_text(job, Anum_job_group_key)))
		id = 0;
	ExecDropSingleTupleTableSlot(outgoing);
	return id;
}

/* Has the commit check the holder of a key. The caller has deleted the row of its leaving job. */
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
