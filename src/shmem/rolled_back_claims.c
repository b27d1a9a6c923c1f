/*-------------------------------------------------------------------------
 *
 * rolled_back_claims.c
 *		Counts how many claims of a job were rolled back in a row.
 *
 * A job whose payload makes each worker fail would otherwise be taken again and again, because no
 * attempt is counted. After ROLLBACK_LIMIT claims, the scheduler counts a crash
 * (maintenance/count_rolled_back_claims.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"

#include "shmem/shmem.h"

/*
 * Returns the slot of a job. The jobs of one claim usually have ids that are close together, and so
 * get different slots. Two that share a slot would reset each other's count again and again.
 */
static inline RollbackSlot *
rollback_slot(Oid db_oid, int64 job_id)
{
	return &jobq_shared->rollbacks[((uint64) job_id + murmurhash32(db_oid)) % ROLLBACK_SLOTS];
}

/*
 * Counts one more claim of a job that was rolled back. When there are ROLLBACK_LIMIT of them in a
 * row, wakes the scheduler, which counts a crash. It cannot fail, so it can be called in
 * an abort.
 */
void
shmem_rollback_increment(Oid db_oid, int32 queue_id, int64 job_id, DbSlot *db)
{
	RollbackSlot *slot = rollback_slot(db_oid, job_id);
	bool limit_reached;

	SpinLockAcquire(&jobq_shared->rollback_mutex);
	/* claims skip a job that has reached the limit, so the scheduler must find its count here */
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

/* Forgets the rolled back claims of a job, unless there are more than at_most. */
void
shmem_rollback_clear(Oid db_oid, int64 job_id, int max_count)
{
	RollbackSlot *slot = rollback_slot(db_oid, job_id);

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

/* Returns how many claims of a job were rolled back in a row. */
int
shmem_rollback_count(Oid db_oid, int64 job_id)
{
	RollbackSlot *slot = rollback_slot(db_oid, job_id);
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
 * Returns the next job of the database with at least at_least rolled back claims, or 0 if there are
 * no more. *position must be 0 before the first call; the function advances it.
 */
int64
shmem_rollback_next(Oid db_oid, int min_count, int *position, int32 *queue_id)
{
	int64 job_id = 0;

	while (*position < ROLLBACK_SLOTS && job_id == 0)
	{
		RollbackSlot *slot = &jobq_shared->rollbacks[(*position)++];

		/* A count that reaches the limit after this look makes the scheduler search again. */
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
