/*-------------------------------------------------------------------------
 *
 * rolled_back_claims.c
 *		Counts each job's consecutive rolled-back claims.
 *
 * A rolled-back claim doesn't use an attempt, so a job whose payload makes every worker abort would
 * be retried forever. After ROLLBACK_LIMIT rollbacks, the scheduler records a crash for the job
 * (see maintenance/count_rolled_back_claims.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"

#include "shmem/shmem.h"

/*
 * Return the slot for a job. We don't hash the job ID, so that jobs claimed together, which usually
 * have nearby IDs, get distinct slots. Two jobs sharing a slot would keep resetting each other's
 * count.
 */
static inline RolledBackClaimSlot *
rollback_slot(Oid db_oid, int64 job_id)
{
	return &jobq_shared->rollbacks[((uint64) job_id + murmurhash32(db_oid)) % ROLLBACK_SLOTS];
}

/*
 * Count a rolled-back claim. On reaching ROLLBACK_LIMIT, wake the scheduler to record a crash. This
 * cannot fail, so it is safe to call during abort.
 */
void
shmem_rollback_increment(Oid db_oid, int32 queue_id, int64 job_id, DbSlot *db)
{
	RolledBackClaimSlot *slot = rollback_slot(db_oid, job_id);
	bool limit_reached;

	SpinLockAcquire(&jobq_shared->rollback_mutex);
	/* Never evict a job at the limit. Claims skip it, so the scheduler has to find it here. */
	if ((slot->job_id != job_id || slot->db_oid != db_oid) && slot->job_id != 0 &&
		slot->count >= ROLLBACK_LIMIT)
	{
		SpinLockRelease(&jobq_shared->rollback_mutex);
		return;
	}
	if (slot->job_id != job_id || slot->db_oid != db_oid || slot->queue_id != queue_id)
	{
		if (slot->job_id == 0)
			pg_atomic_fetch_add_u32(&jobq_shared->nrollbacks, 1);
		slot->db_oid = db_oid;
		slot->queue_id = queue_id;
		slot->job_id = job_id;
		slot->count = 0;
	}
	limit_reached = ++slot->count >= ROLLBACK_LIMIT;
	SpinLockRelease(&jobq_shared->rollback_mutex);
	if (limit_reached)
		shmem_request_task(db, TASK_COUNT_ROLLED_BACK_CLAIMS, DT_NOBEGIN);
}

/* Reset a job's rollback count, unless it exceeds max_count. */
void
shmem_rollback_clear(Oid db_oid, int64 job_id, int max_count)
{
	RolledBackClaimSlot *slot = rollback_slot(db_oid, job_id);

	if (slot->job_id != job_id)
		return;
	SpinLockAcquire(&jobq_shared->rollback_mutex);
	if (slot->job_id == job_id && slot->db_oid == db_oid && slot->count <= max_count)
	{
		slot->job_id = 0;
		pg_atomic_fetch_sub_u32(&jobq_shared->nrollbacks, 1);
	}
	SpinLockRelease(&jobq_shared->rollback_mutex);
}

/* Return a job's number of consecutive rolled-back claims. */
int
shmem_rollback_count(Oid db_oid, int64 job_id)
{
	RolledBackClaimSlot *slot = rollback_slot(db_oid, job_id);
	int count = 0;

	if (pg_atomic_read_u32(&jobq_shared->nrollbacks) == 0 || slot->job_id != job_id)
		return 0;
	SpinLockAcquire(&jobq_shared->rollback_mutex);
	if (slot->job_id == job_id && slot->db_oid == db_oid)
		count = slot->count;
	SpinLockRelease(&jobq_shared->rollback_mutex);
	return count;
}

/*
 * Iterate over a database's jobs that have at least min_count rolled-back claims. Returns the next
 * job ID, or 0 when done. Initialize *position to 0 before the first call.
 */
int64
shmem_rollback_next(Oid db_oid, int min_count, int *position, int32 *queue_id)
{
	int64 job_id = 0;

	while (*position < ROLLBACK_SLOTS && job_id == 0)
	{
		RolledBackClaimSlot *slot = &jobq_shared->rollbacks[(*position)++];

		/* An unlocked check is OK, since a job that reaches the limit later triggers a new scan. */
		if (slot->job_id == 0)
			continue;
		SpinLockAcquire(&jobq_shared->rollback_mutex);
		if (slot->job_id != 0 && slot->db_oid == db_oid && slot->count >= min_count)
		{
			job_id = slot->job_id;
			*queue_id = slot->queue_id;
		}
		SpinLockRelease(&jobq_shared->rollback_mutex);
	}
	return job_id;
}
