/*
 * queue_flow.h: recent queue activity, by minute and by hour
 *
 * The first commit in each minute or hour samples the queue's totals before applying its own
 * changes. Other commits pay only for a timestamp comparison. A period's activity is the difference
 * between its sample and the next.
 *
 * Keeping a histogram per minute would take too much memory, so we keep one for the latest sample
 * only, and reduce older ones to percentiles.
 */
#ifndef JOBQ_QUEUE_FLOW_H
#define JOBQ_QUEUE_FLOW_H

#include "datatype/timestamp.h"

#include "shmem/shmem.h"

/* A queue's activity during one minute or hour. */
typedef struct FlowPeriod
{
	FlowPercentiles percentiles;
	uint32 values[NUM_FLOW_METRICS]; /* FLOW_READY is the count at the end of the period */
} FlowPeriod;

extern void queue_flow_sample(QueueSlot *slot, TimestampTz now);
extern void queue_flow_read(QueueSlot *slot, TimestampTz now, bool hourly, FlowPeriod *periods);

/* Take a sample if one is due. Call this before updating counters, with QueueSlot.mutex held. */
static inline void
queue_flow_maybe_sample(QueueSlot *slot, TimestampTz now)
{
	if (now >= slot->next_sample_at)
		queue_flow_sample(slot, now);
}

#endif
