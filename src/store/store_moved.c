/*-------------------------------------------------------------------------
 *
 * store_moved.c
 *		Jobs in dead letter queues: the rows of jobq.moved_job.
 *
 * Such a job keeps its id, but has the settings of its new queue, and neither a group nor a unique
 * key. Its row here has what it had before. Only the transaction that owns the job changes the row.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "utils/datum.h"

#include "store/store_moved.h"

/* The columns of jobq.job that a row keeps as they are, and the columns in which it does so. */
static const struct
{
	int job;
	int moved;
} kept[] = {
	{Anum_job_timeout, Anum_moved_job_timeout},
	{Anum_job_group_key, Anum_moved_job_group_key},
	{Anum_job_group_lease, Anum_moved_job_group_lease},
	{Anum_job_unique_key, Anum_moved_job_unique_key},
	{Anum_job_unique_started, Anum_moved_job_unique_started},
};

/* Returns the row of a job in t->read_slot, or NULL. snapshot NULL: with a new one. */
static TupleTableSlot *
find_row(StoreTable *t, Snapshot snapshot, int64 job_id)
{
	Snapshot used = snapshot ? snapshot : store_snapshot();
	bool found;

	store_make_read_slot(t);
	found = store_fetch(t, INDEX_MOVED_JOB_PKEY, used, job_id, t->read_slot);
	if (snapshot == NULL)
		store_snapshot_done(used);
	return found ? t->read_slot : NULL;
}

/*
 * Returns the queue in which a job has died, or 0 if the job is not in a dead letter queue.
 * snapshot can be NULL.
 */
int32
store_moved_from(Snapshot snapshot, int64 job_id)
{
	StoreTable *t = store_open_read(TABLE_MOVED_JOB);
	TupleTableSlot *row = find_row(t, snapshot, job_id);
	int32 queue_id = row ? DatumGetInt32(slot_value(row, Anum_moved_job_from_queue)) : 0;

	store_close(t);
	return queue_id;
}

/*
 * Writes the row of a job that moves to a dead letter queue. job has its row from before. If the
 * job comes from another dead letter queue, the row keeps what it had before the first move.
 */
void
store_moved_write(TupleTableSlot *job, int32 to_queue)
{
	StoreTable *t = store_open(TABLE_MOVED_JOB);
	TupleTableSlot *old = find_row(t, NULL, DatumGetInt64(slot_value(job, Anum_job_id)));
	TupleTableSlot *row;

	if (old && store_delete_newest(t, old))
		row = store_slot_copy(t, old, Natts_moved_job);
	else
	{
		row = store_slot(t, 0);
		slot_getallattrs(job);
		slot_copy(row, Anum_moved_job_job_id, job, Anum_job_id);
		slot_copy(row, Anum_moved_job_from_queue, job, Anum_job_queue_id);
		slot_set(row, Anum_moved_job_max_attempts,
				 Int32GetDatum(DatumGetInt32(slot_value(job, Anum_job_max_attempts)) -
							   slot_count(job, Anum_job_crashed_attempts)));
		for (int i = 0; i < lengthof(kept); i++)
			slot_copy(row, kept[i].moved, job, kept[i].job);
	}
	slot_set(row, Anum_moved_job_to_queue, Int32GetDatum(to_queue));
	store_insert(t, &row, 1);
	store_close(t);
}

/*
 * Sets the columns that a job had before its move, in a slot of store_slot() that has its id. The
 * values are allocated in the current memory context.
 */
void
store_moved_restore(TupleTableSlot *job)
{
	StoreTable *t = store_open(TABLE_MOVED_JOB);
	TupleTableSlot *row = find_row(t, NULL, DatumGetInt64(job->tts_values[Anum_job_id - 1]));

	if (row)
	{
		store_slot_detach(row);
		slot_getallattrs(row);
		slot_copy(job, Anum_job_max_attempts, row, Anum_moved_job_max_attempts);
		for (int i = 0; i < lengthof(kept); i++)
		{
			Form_pg_attribute att = TupleDescAttr(row->tts_tupleDescriptor, kept[i].moved - 1);
			Datum *value = &job->tts_values[kept[i].job - 1];

			slot_copy(job, kept[i].job, row, kept[i].moved);
			if (!job->tts_isnull[kept[i].job - 1])
				*value = datumCopy(*value, att->attbyval, att->attlen);
		}
	}
	store_close(t);
}

/* Deletes the row of a job that leaves its dead letter queue. Returns false if it has none. */
bool
store_moved_delete(int64 job_id)
{
	StoreTable *t = store_open(TABLE_MOVED_JOB);
	TupleTableSlot *row = find_row(t, NULL, job_id);
	bool deleted = row && store_delete_newest(t, row);

	store_close(t);
	return deleted;
}
