/*-------------------------------------------------------------------------
 *
 * find_job.c
 *		jobq.find_job(): finds a job by its unique key.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/group_settings.h"
#include "store/store.h"

/*
 * Returns the live job from which a pending one has taken over the key, or 0 if there is none. slot
 * is a slot for the rows of jobs.
 */
static int64
predecessor(StoreTable *job, TupleTableSlot *slot, int64 id, const QueueInfo *queue,
			const text *key)
{
	Snapshot snapshot = GetActiveSnapshot();
	Dependency row = {0};
	StoreTable *dependency;
	StoreScan scan;
	text *its_key;

	if (!store_job_fetch(job, snapshot, id, NULL, slot) ||
		slot_attisnull(slot, Anum_job_replaces) || slot_attisnull(slot, Anum_job_after_dead))
		return 0;
	dependency = store_open_read(TABLE_DEPENDENCY);
	store_dependencies_of(&scan, dependency, snapshot, id);
	if (store_scan_next(&scan))
		store_dependency_read(scan.slot, &row);
	store_scan_end(&scan);
	store_close(dependency);
	if (row.on_job == 0 || row.on_job == id ||
		!store_job_fetch(job, snapshot, row.on_job, NULL, slot) ||
		DatumGetInt32(slot_value(slot, Anum_job_queue_id)) != queue->id)
		return 0;
	its_key = slot_text(slot, Anum_job_unique_key);
	return its_key && same_key(its_key, key) ? row.on_job : 0;
}

/*
 * find_job(queue, unique_key): returns the id of the live job that has the key, or null if there is
 * none. If that job waits for one that it has replaced, returns this one, because signals and
 * cancellations are meant for the job that is at work. An enqueue with the same key returns such an
 * id, too, so any privilege on the queue is enough.
 *
 * Errors: 42501, 42704 queue; 22004 queue is null; 22023 bad key.
 */
PG_FUNCTION_INFO_V1(jobq_find_job);
Datum
jobq_find_job(PG_FUNCTION_ARGS)
{
	QueueInfo *queue;
	StoreTable *job;
	TupleTableSlot *slot;
	text *key;
	int64 id;
	int64 earlier;

	(void) call_check("find_job", CALL_READS);
	queue = privileges_queue_arg(fcinfo, 0, PRIVILEGES_GRANTED);
	key = arg_text(fcinfo, 1, "unique_key", JOBQ_MAX_NAME);
	if (key == NULL)
		PG_RETURN_NULL();
	job = store_open_read(TABLE_JOB);
	id = store_unique_job(job, GetActiveSnapshot(), queue->id, key);
	slot = store_read_slot(job);
	while (id != 0 && (earlier = predecessor(job, slot, id, queue, key)) != 0)
	{
		CHECK_FOR_INTERRUPTS();
		id = earlier;
	}
	ExecDropSingleTupleTableSlot(slot);
	store_close(job);
	if (id == 0)
		PG_RETURN_NULL();
	PG_RETURN_INT64(id);
}
