/*-------------------------------------------------------------------------
 *
 * find_job.c
 *		jobq.find_job(): finds a job by its unique key.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_unique.h"

static int64
find_job_by_key(JobqTable table_id, int index, Snapshot snapshot, const QueueInfo *queue,
				const text *key)
{
	StoreTable *table = store_open_read(table_id);
	int64 id = store_unique_find_job(table, index, snapshot, queue->id, key, NULL);

	store_close(table);
	return id;
}

/* Return the ID of the job that has the key reserved through unique_for, or 0 if none. */
static int64
find_reservation(Snapshot snapshot, const QueueInfo *queue, const text *key)
{
	StoreTable *table = store_open_read(TABLE_UNIQUE_WINDOW);
	int64 id = store_unique_window_find(table, snapshot, queue->id, key, clock_now()).job_id;

	store_close(table);
	return id;
}

/*
 * find_job(queue, unique_key): return the ID of the job that owns the key. Failing that, return a
 * superseded or cancelled job with this key that is still running, or else the job that has
 * reserved the key through unique_for. Returns null if there is none. Any privilege on the queue
 * suffices, since enqueueing the same key would reveal the ID anyway.
 *
 * We use a fresh snapshot, to match the functions that the ID will be passed to. The function is
 * nevertheless declared STABLE so that it can be used in an index condition.
 *
 * Errors: 42501 or 42704 for the queue; 22004 for a null queue name; 22023 for an invalid key.
 */
PG_FUNCTION_INFO_V1(jobq_find_job);
Datum
jobq_find_job(PG_FUNCTION_ARGS)
{
	QueueInfo *queue;
	text *key;
	Snapshot snapshot;
	int64 id;

	(void) check_call_allowed("find_job", CALL_READS);
	queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGES_GRANTABLE);
	key = arg_text(fcinfo, 1, "unique_key", JOBQ_MAX_NAME);
	if (key == NULL)
		PG_RETURN_NULL();
	snapshot = store_get_snapshot();
	id = find_job_by_key(TABLE_JOB, INDEX_JOB_UNIQUE_KEY, snapshot, queue, key);
	if (id == 0)
		id = find_job_by_key(TABLE_DEAD_LETTER, INDEX_DEAD_LETTER_KEY, snapshot, queue, key);
	if (id == 0)
		id = find_job_by_key(TABLE_JOB, INDEX_JOB_OUTGOING, snapshot, queue, key);
	if (id == 0)
		id = find_reservation(snapshot, queue, key);
	store_release_snapshot(snapshot);
	if (id == 0)
		PG_RETURN_NULL();
	PG_RETURN_INT64(id);
}
