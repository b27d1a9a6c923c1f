/*-------------------------------------------------------------------------
 *
 * flow.c
 *		jobq._queue_flow(): each queue's activity over recent minutes or hours.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/queue_cache.h"
#include "shmem/queue_flow.h"
#include "shmem/queue_versions.h"

PG_FUNCTION_INFO_V1(jobq_queue_flow);

/* One array column per metric, plus p50 and p95 arrays for each kind of latency. */
#define NUM_FLOW_ARRAYS (NUM_FLOW_METRICS + 2 * NUM_LATENCY_KINDS)

/* Result columns that follow queue, began_at and the array columns. */
enum
{
	COLUMN_FIRST_COUNTED_AT = 2 + NUM_FLOW_ARRAYS,
	COLUMN_VERSIONS,
	COLUMN_DEPLOYED_AT,
	NUM_FLOW_COLUMNS
};

/* Convert one time bucket to NUM_FLOW_ARRAYS datums, one for each array column. */
static void
fill_bucket_columns(const FlowPeriod *bucket, Datum *values, bool *nulls)
{
	int n = 0;

	for (; n < NUM_FLOW_METRICS; n++)
	{
		values[n] = Int64GetDatum((int64) bucket->values[n]);
		nulls[n] = false;
	}
	for (int t = 0; t < NUM_LATENCY_KINDS; t++, n += 2)
	{
		values[n] = Float4GetDatum(bucket->percentiles.p50[t]);
		values[n + 1] = Float4GetDatum(bucket->percentiles.p95[t]);
		nulls[n] = nulls[n + 1] = bucket->percentiles.p50[t] < 0;
	}
}

/* Transpose n buckets into one array per column. Elements before index "first" are null. */
static void
build_column_arrays(const FlowPeriod *buckets, int n, int first, Datum *arrays)
{
	Datum values[FLOW_MINUTES][NUM_FLOW_ARRAYS];
	bool missing[FLOW_MINUTES][NUM_FLOW_ARRAYS];
	int lbound = 1;

	for (int i = 0; i < n; i++)
		fill_bucket_columns(&buckets[i], values[i], missing[i]);
	for (int column = 0; column < NUM_FLOW_ARRAYS; column++)
	{
		Datum elements[FLOW_MINUTES];
		bool nulls[FLOW_MINUTES];

		for (int i = 0; i < n; i++)
		{
			elements[i] = values[i][column];
			nulls[i] = i < first || missing[i][column];
		}
		arrays[column] = PointerGetDatum(
			column < NUM_FLOW_METRICS
				? construct_md_array(elements, nulls, 1, &n, &lbound, INT8OID, sizeof(int64),
									 FLOAT8PASSBYVAL, TYPALIGN_DOUBLE)
				: construct_md_array(elements, nulls, 1, &n, &lbound, FLOAT4OID, sizeof(float4),
									 true, TYPALIGN_INT));
	}
}

/* Fill in a queue's deploy history. The arrays are empty unless the user can monitor the queue. */
static void
fill_deploy_columns(QueueInfo *queue, Datum *values)
{
	QueueVersionHistory versions = {0};
	Datum names[MAX_QUEUE_VERSIONS];
	Datum times[MAX_QUEUE_VERSIONS];
	int n = 0;

	if (privileges_held(queue, PRIVILEGES_TO_MONITOR))
		queue_versions_read(queue->slot, &versions);
	for (const QueueVersion *v = versions.entries; v < versions.entries + versions.nentries; v++)
	{
		if (!v->is_deploy)
			continue;
		names[n] = CStringGetTextDatum(v->name);
		times[n++] = TimestampTzGetDatum(v->first_seen);
	}
	values[COLUMN_VERSIONS] =
		PointerGetDatum(construct_array(names, n, TEXTOID, -1, false, TYPALIGN_INT));
	values[COLUMN_DEPLOYED_AT] = PointerGetDatum(construct_array(
		times, n, TIMESTAMPTZOID, sizeof(TimestampTz), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

/*
 * _queue_flow(hours, only_queue): return one row per queue visible to the current user, with an
 * array for each metric. The arrays have one element for each of the last 60 minutes, or for each
 * of the last 48 hours if "hours" is true. Elements that predate server start are null.
 *
 * Raises 22004 if "hours" is null.
 */
Datum
jobq_queue_flow(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = check_call_allowed("_queue_flow", CALL_READS);
	TimestampTz now = clock_now();
	bool hourly;
	int64 bucket_usecs;
	int n;
	TimestampTz since;
	int first;
	int32 *ids;
	int nqueues;

	arg_not_null(fcinfo, 0, "hours");
	hourly = PG_GETARG_BOOL(0);
	bucket_usecs = hourly ? USECS_PER_HOUR : USECS_PER_MINUTE;
	n = hourly ? FLOW_HOURS : FLOW_MINUTES;
	since = (now / bucket_usecs - (n - 1)) * bucket_usecs;
	/* Skip buckets that ended before we started collecting statistics. */
	first = db->totals_since > since ? (int) Min((db->totals_since - since) / bucket_usecs, n) : 0;
	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != NUM_FLOW_COLUMNS)
		elog(ERROR, "_queue_flow() must return %d columns", NUM_FLOW_COLUMNS);
	if (PG_ARGISNULL(1))
		nqueues = queue_list_ids(CurrentMemoryContext, &ids);
	else
	{
		QueueInfo *queue = queue_find(PG_GETARG_TEXT_PP(1));

		if (queue == NULL)
			return (Datum) 0;
		ids = &queue->id;
		nqueues = 1;
	}
	for (int q = 0; q < nqueues; q++)
	{
		QueueInfo *queue = queue_by_id(ids[q]);
		FlowPeriod buckets[FLOW_MINUTES];
		Datum values[NUM_FLOW_COLUMNS];
		bool nulls[NUM_FLOW_COLUMNS] = {false};

		CHECK_FOR_INTERRUPTS();
		if (queue == NULL || queue->slot == NULL || !privileges_held(queue, PRIVILEGES_TO_LIST))
			continue;
		queue_flow_read(queue->slot, now, hourly, buckets);
		values[0] = CStringGetTextDatum(queue->name);
		values[1] = TimestampTzGetDatum(since);
		build_column_arrays(buckets, n, first, &values[2]);
		values[COLUMN_FIRST_COUNTED_AT] = TimestampTzGetDatum(Max(since, db->totals_since));
		fill_deploy_columns(queue, values);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
