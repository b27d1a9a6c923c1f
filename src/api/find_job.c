/*-------------------------------------------------------------------------
 *
 * find_job.c
 *		jobq.find_job(): finds a job by its unique key.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/snapmgr.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "store/store.h"

/*
 * find_job(queue, unique_key): returns the id of the live job that has the key, or null if there is
 * none. Reads one entry of an index. An enqueue with the same key returns the same id, so any
 * privilege on the queue is enough.
 *
 * Errors: 42501, 42704 queue; 22004 queue is null; 22023 bad key.
 */
PG_FUNCTION_INFO_V1(jobq_find_job);
Datum
jobq_find_job(PG_FUNCTION_ARGS)
{
	QueueInfo *queue;
	StoreTable *job;
	text *key;
	int64 id;

	(void) call_check("find_job", CALL_READS);
	queue = privileges_queue_arg(fcinfo, 0, PRIVILEGES_GRANTED);
	key = arg_text(fcinfo, 1, "unique_key", JOBQ_MAX_NAME);
	if (key == NULL)
		PG_RETURN_NULL();
	job = store_open_read(TABLE_JOB);
	id = store_unique_job(job, GetActiveSnapshot(), queue->id, key);
	store_close(job);
	if (id == 0)
		PG_RETURN_NULL();
	PG_RETURN_INT64(id);
}
