/*-------------------------------------------------------------------------
 *
 * queue_counts.c
 *		jobq._queue_counts(), for the view jobq.queues.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "funcapi.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "cache/installation.h"
#include "monitoring/oldest_job.h"
#include "monitoring/queue_stats.h"

PG_FUNCTION_INFO_V1(jobq_queue_counts);

/* Columns of _queue_counts(). It returns all counters but those of groups. */
#define COUNTS_COLUMNS 21

static void
put_row(ReturnSetInfo *rsinfo, QueueStats *stats, TimestampTz totals_since)
{
	static const JobqCounter states[] = {COUNT_READY,   COUNT_DELAYED, COUNT_SUSPENDED,
										 COUNT_PENDING, COUNT_ACTIVE,  COUNT_DEAD,
										 COUNT_SUSPECTS};
	Datum values[COUNTS_COLUMNS];
	bool nulls[COUNTS_COLUMNS] = {false};
	int n = 0;

	values[n++] = Int32GetDatum(stats->queue->id);
	for (int i = 0; i < lengthof(states); i++)
		values[n++] = Int64GetDatum(stats->counts[states[i]]);
	for (int i = TOTAL_ENQUEUED; i < NUM_COUNTERS; i++)
		values[n++] = Int64GetDatum(stats->counts[i]);
	nulls[n] = TIMESTAMP_IS_NOEND(stats->oldest_ready);
	values[n++] = TimestampTzGetDatum(stats->oldest_ready);
	nulls[n] = TIMESTAMP_IS_NOBEGIN(stats->next_due) || stats->next_due >= JOBQ_NO_TIMEOUT;
	values[n++] = TimestampTzGetDatum(stats->next_due);
	values[n++] = BoolGetDatum(stats->exact);
	values[n++] = TimestampTzGetDatum(totals_since);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * _queue_counts(): returns a row for each queue that the current user may see: its id, the number
 * of jobs in each state, the totals, since when the oldest job is ready, and when the next
 * delayed job is due. exact shows whether the counters come from shared memory. The totals count
 * from totals_since.
 */
Datum
jobq_queue_counts(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = call_check("_queue_counts", CALL_READS);
	QueueStats *stats;
	int n;

	InitMaterializedSRF(fcinfo, 0);
	if (rsinfo->setDesc->natts != COUNTS_COLUMNS)
		elog(ERROR, "_queue_counts() must return %d columns", COUNTS_COLUMNS);
	stats = queue_stats_collect(db, DT_NOBEGIN, &n);
	oldest_job_find(stats, n);
	for (int i = 0; i < n; i++)
		put_row(rsinfo, &stats[i], db->totals_since);
	pfree(stats);
	return (Datum) 0;
}
