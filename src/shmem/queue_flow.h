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
typedef struct FlowStep
{
	FlowTimes times;
	uint32 values[NUM_FLOW_VALUES]; /* that of FLOW_READY is the number at the end */
} FlowStep;

extern void queue_flow_sample(QueueSlot *slot, TimestampTz now);
extern void queue_flow_read(QueueSlot *slot, TimestampTz now, bool hours, FlowStep *steps);

/* Call this before the counters of a queue change. The caller holds QueueSlot.mutex. */
static inline void
queue_flow_note(QueueSlot *slot, TimestampTz now)
{
	if (now >= slot->flow_next)
		queue_flow_sample(slot, now);
}

#endif
