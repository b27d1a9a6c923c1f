/*-------------------------------------------------------------------------
 *
 * flow.c
 *		jobq.queue_flow(): what each queue has done in the last minutes or hours.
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
#include "cache/installation.h"
#include "cache/queue_cache.h"
#include "cache/privileges.h"
#include "shmem/queue_flow.h"

PG_FUNCTION_INFO_V1(jobq_queue_flow);

/* queue and since, a column for each value but FLOW_STARTED, and wait_seconds. */
#define FLOW_COLUMNS (2 + NUM_FLOW_VALUES)

/* Returns a value of all steps as an array. Before the first step, the elements are null. */
static Datum
value_array(const FlowStep *steps, int n, int first, FlowValue value)
{
	Datum elements[FLOW_MINUTES];
	bool nulls[FLOW_MINUTES];
	int lower = 1;

	for (int i = 0; i < n; i++)
	{
		uint32 number = steps[i].values[value];

		nulls[i] = i < first;
		/* For FLOW_STARTED: how long these jobs have waited on average, in seconds. */
		if (value != FLOW_STARTED)
			elements[i] = Int64GetDatum((int64) number);
		else
		{
			nulls[i] |= number == 0;
			elements[i] =
				Float8GetDatum(number == 0 ? 0 : (double) steps[i].waited / number / USECS_PER_SEC);
		}
	}
	return PointerGetDatum(construct_md_array(elements, nulls, 1, &n, &lower,
											  value == FLOW_STARTED ? FLOAT8OID : INT8OID, 8,
											  FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

/*
 * queue_flow(hours): returns a row for each queue that the current user may see, with an array for
 * each number. The arrays have an element for each of the last 60 minutes, or 48 hours. Elements
 * from before the start of the server are null.
 *
 * Errors: 22004.
 */
Datum
jobq_queue_flow(PG_FUNCTION_ARGS)
{
	static const FlowValue order[] = {FLOW_ENQUEUED,       FLOW_COMPLETED, FLOW_FAILED, FLOW_DEAD,
									  FLOW_EXPIRED_LEASES, FLOW_READY,     FLOW_STARTED};
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	DbSlot *db = call_check("queue_flow", CALL_READS);
	TimestampTz now = clock_now();
	bool hours;
	int64 length;
	int n;
	TimestampTz since;
	int first;
	int32 *ids;
	int queues;

	arg_not_null(fcinfo, 0, "hours");
	hours = PG_GETARG_BOOL(0);
	length = hours ? USECS_PER_HOUR : USECS_PER_MINUTE;
	n = hours ? FLOW_HOURS : FLOW_MINUTES;
	since = (now / length - (n - 1)) * length;
	/* The first step that did not end before the totals began. */
	first = db->totals_since > since ? (int) Min((db->totals_since - since) / length, n) : 0;
	InitMaterializedSRF(fcinfo, 0);
	if (rsinfo->setDesc->natts != FLOW_COLUMNS)
		elog(ERROR, "queue_flow() must return %d columns", FLOW_COLUMNS);
	queues = queue_ids(CurrentMemoryContext, &ids);
	for (int q = 0; q < queues; q++)
	{
		QueueInfo *queue = queue_by_id(ids[q]);
		FlowStep steps[FLOW_MINUTES];
		Datum values[FLOW_COLUMNS];
		bool nulls[FLOW_COLUMNS] = {false};

		CHECK_FOR_INTERRUPTS();
		if (queue == NULL || queue->slot == NULL || !privileges_has(queue, PRIVILEGES_SEE))
			continue;
		queue_flow_read(queue->slot, now, hours, steps);
		values[0] = CStringGetTextDatum(queue->name);
		values[1] = TimestampTzGetDatum(since);
		for (int i = 0; i < lengthof(order); i++)
			values[2 + i] = value_array(steps, n, first, order[i]);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
