/*-------------------------------------------------------------------------
 *
 * queue_counts.c
 *		queue_counts() and oldest_ready_age(), which back the jobq.queues view.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "funcapi.h"
#include "utils/fmgrprotos.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/clock.h"
#include "base/counters.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "monitoring/oldest_job.h"
#include "monitoring/queue_stats.h"

PG_FUNCTION_INFO_V1(jobq_queue_counts);
PG_FUNCTION_INFO_V1(jobq_oldest_ready_age);

/* Number of columns returned by queue_counts(). */
#define NUM_COUNTS_COLUMNS 19

static void
emit_counts_row(ReturnSetInfo *rsinfo, QueueStats *stats, TimestampTz totals_since)
{
	static const JobqCounter states[] = {COUNT_READY,   COUNT_DELAYED, COUNT_SUSPENDED,
										 COUNT_PENDING, COUNT_ACTIVE,  COUNT_DEAD,
										 COUNT_SUSPECTS};
	Datum values[NUM_COUNTS_COLUMNS];
	bool nulls[NUM_COUNTS_COLUMNS] = {false};
	int n = 0;

	for (int i = 0; i < lengthof(states); i++)
		values[n++] = Int64GetDatum(stats->counts[states[i]]);
	for (int i = TOTAL_ENQUEUED; i <= TOTAL_CRASHES; i++)
		values[n++] = Int64GetDatum(stats->counts[i]);
	nulls[n] = TIMESTAMP_IS_NOBEGIN(stats->next_due) || stats->next_due >= JOBQ_NO_TIMEOUT;
	values[n++] = TimestampTzGetDatum(stats->next_due);
	values[n++] = BoolGetDatum(stats->exact);
	values[n++] = TimestampTzGetDatum(totals_since);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * queue_counts(queue_id): return a queue's job counts by state, its cumulative totals since
 * totals_since, and the time at which its next delayed job is due. The "exact" column is true if
 * the counts came from shared memory. Returns no row if the queue isn't visible to the current
 * user.
 */
Datum
jobq_queue_counts(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = check_call_allowed("queue_counts", CALL_READS);
	QueueInfo *queue = PG_ARGISNULL(0) ? NULL : queue_by_id(PG_GETARG_INT32(0));
	QueueStats stats;

	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != NUM_COUNTS_COLUMNS)
		elog(ERROR, "queue_counts() must return %d columns", NUM_COUNTS_COLUMNS);
	if (queue && privileges_held(queue, PRIVILEGES_TO_LIST))
	{
		queue_stats_get(db, queue, &stats);
		emit_counts_row(rsinfo, &stats, db->totals_since);
	}
	return (Datum) 0;
}

/*
 * oldest_ready_age(queue_id): return how long a queue's oldest ready job has been waiting. Returns
 * null if no job is ready, or if the queue isn't visible to the current user.
 *
 * This has to read tables, so it is separate from queue_counts() and runs only when a query uses
 * its column.
 */
Datum
jobq_oldest_ready_age(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("oldest_ready_age", CALL_READS);
	QueueInfo *queue = PG_ARGISNULL(0) ? NULL : queue_by_id(PG_GETARG_INT32(0));
	QueueStats stats;

	if (queue == NULL || !privileges_held(queue, PRIVILEGES_TO_LIST))
		PG_RETURN_NULL();
	queue_stats_from_shmem(db, queue, &stats);

	/*
	 * If the counts are unknown, pretend that they are nonzero so that oldest_job_find() searches
	 * the queue. That is cheaper than counting the jobs first.
	 */
	if (!stats.exact)
		stats.counts[COUNT_READY] = stats.counts[COUNT_GROUPS] = 1;
	oldest_job_find(&stats, 1, DT_NOBEGIN);
	if (TIMESTAMP_IS_NOEND(stats.oldest_ready_at))
		PG_RETURN_NULL();
	return DirectFunctionCall2(timestamp_mi,
							   TimestampTzGetDatum(max_int64(clock_now(), stats.oldest_ready_at)),
							   TimestampTzGetDatum(stats.oldest_ready_at));
}
