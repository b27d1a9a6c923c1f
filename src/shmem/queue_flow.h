/*
 * queue_flow.h: what a queue has done in each of the last minutes and hours
 *
 * The first commit of a minute or hour stores a sample of the totals, before it adds its own
 * numbers. All other commits only compare two times. So what happened in a minute is the difference
 * between its sample and the next one.
 *
 * A histogram for each minute would take too much memory. So only the latest sample has one, and
 * the others keep their percentiles.
 */
#ifndef JOBQ_QUEUE_FLOW_H
#define JOBQ_QUEUE_FLOW_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"

/* What happened in one minute or hour. */
typedef struct FlowPeriod
{
	FlowPercentiles percentiles;
	uint32 values[NUM_FLOW_METRICS]; /* that of FLOW_READY is the number at the end */
} FlowPeriod;

extern void queue_flow_sample(QueueSlot *slot, TimestampTz now);
extern void queue_flow_read(QueueSlot *slot, TimestampTz now, bool hourly, FlowPeriod *periods);

/* Call this before the counters of a queue change. The caller holds QueueSlot.mutex. */
static inline void
queue_flow_maybe_sample(QueueSlot *slot, TimestampTz now)
{
	if (now >= slot->next_sample_at)
		queue_flow_sample(slot, now);
}

#endif
