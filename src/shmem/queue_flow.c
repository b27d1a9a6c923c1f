/*-------------------------------------------------------------------------
 *
 * queue_flow.c
 *		What a queue has done in each of the last minutes and hours.
 *
 * queue_flow.h explains the samples. They are lost when the server stops, like all counters in
 * shared memory.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/counters.h"
#include "shmem/histogram.h"
#include "shmem/queue_flow.h"

/* Stores the present totals of a queue in a sample. */
static void
fill_sample(const QueueSlot *slot, int64 number, FlowSample *sample)
{
	static const JobqCounter counters[] = {
		[FLOW_ENQUEUED] = TOTAL_ENQUEUED,
		[FLOW_COMPLETED] = TOTAL_COMPLETED,
		[FLOW_FAILED] = TOTAL_FAILED,
		[FLOW_DEAD] = TOTAL_DEAD,
		[FLOW_EXPIRED_LEASES] = TOTAL_EXPIRED_LEASES,
		[FLOW_READY] = COUNT_READY,
	};

	for (int i = 0; i < NUM_FLOW_VALUES; i++)
		sample->values[i] = (uint32) slot->counts[counters[i]];
	sample->values[FLOW_READY] = (uint32) Max(slot->counts[COUNT_READY], 0);
	sample->number = number;
}

/*
 * Returns a percentile of the times that a histogram has got since it had the given buckets, in
 * seconds. Returns -1 if it has got none. The times of a bucket count as evenly spread over it.
 */
static float4
percentile(const TimeHistogram *h, const uint32 *before, double part)
{
	int64 total = 0;
	double rank;

	for (int i = 0; i < TIME_BUCKETS; i++)
		total += (uint32) h->buckets[i] - before[i];
	rank = total * part;
	for (int i = 0; i < TIME_BUCKETS && total > 0; i++)
	{
		uint32 n = (uint32) h->buckets[i] - before[i];
		int64 low = histogram_bound(i);

		if (n >= rank)
			return (float4) ((low + (histogram_bound(i + 1) - low) * rank / n) / USECS_PER_SEC);
		rank -= n;
	}
	return -1;
}

/* Sets the percentiles of the latest sample of a series, as far as its times are known. */
static void
update_times(FlowSeries *series, const TimeHistogram *times)
{
	FlowTimes *latest = &series->samples[series->latest % FLOW_MINUTES].times;

	for (int t = 0; t < NUM_TIMES; t++)
	{
		latest->p50[t] = percentile(&times[t], series->buckets[t], 0.5);
		latest->p95[t] = percentile(&times[t], series->buckets[t], 0.95);
	}
}

/* Stores the sample with this number, unless the series has it. */
static void
begin_step(QueueSlot *slot, FlowSeries *series, int64 number)
{
	if (series->samples[number % FLOW_MINUTES].number == number)
		return;
	update_times(series, slot->times);
	for (int t = 0; t < NUM_TIMES; t++)
		for (int i = 0; i < TIME_BUCKETS; i++)
			series->buckets[t][i] = (uint32) slot->times[t].buckets[i];
	fill_sample(slot, number, &series->samples[number % FLOW_MINUTES]);
	series->latest = number;
}

/* Begins a new minute, and perhaps a new hour. The caller holds the mutex of the slot. */
void
queue_flow_sample(QueueSlot *slot, TimestampTz now)
{
	int64 minute = now / USECS_PER_MINUTE;

	begin_step(slot, &slot->minutes, minute);
	begin_step(slot, &slot->hours, now / USECS_PER_HOUR);
	slot->flow_next = (minute + 1) * USECS_PER_MINUTE;
}

/*
 * Returns what happened in the last FLOW_MINUTES minutes or FLOW_HOURS hours, the oldest first. The
 * last one has not ended yet. Without a sample, nothing happened in a minute.
 */
void
queue_flow_read(QueueSlot *slot, TimestampTz now, bool hours, FlowStep *steps)
{
	int n = hours ? FLOW_HOURS : FLOW_MINUTES;
	int64 last = now / (hours ? USECS_PER_HOUR : USECS_PER_MINUTE);
	TimeHistogram times[NUM_TIMES];
	FlowSeries series;
	FlowSample end;

	StaticAssertStmt(FLOW_HOURS <= FLOW_MINUTES, "samples[] must have room for the hours");
	SpinLockAcquire(&slot->mutex);
	series = hours ? slot->hours : slot->minutes;
	memcpy(times, slot->times, sizeof(times));
	fill_sample(slot, last + 1, &end);
	SpinLockRelease(&slot->mutex);
	update_times(&series, times);
	for (int i = n - 1; i >= 0; i--)
	{
		int64 number = last - (n - 1 - i);
		const FlowSample *start = &series.samples[number % FLOW_MINUTES];

		for (int t = 0; t < NUM_TIMES; t++)
			steps[i].times.p50[t] = steps[i].times.p95[t] = -1;
		if (start->number == number)
			steps[i].times = start->times;
		else
			start = &end;
		for (int v = 0; v < NUM_FLOW_VALUES; v++)
			steps[i].values[v] = end.values[v] - start->values[v];
		steps[i].values[FLOW_READY] = end.values[FLOW_READY];
		end = *start;
	}
}
