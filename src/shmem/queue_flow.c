/*-------------------------------------------------------------------------
 *
 * queue_flow.c
 *		Recent queue activity, by minute and by hour.
 *
 * See queue_flow.h for how sampling works. Like all counters in shared memory, the samples are lost
 * when the server stops.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/counters.h"
#include "shmem/histogram.h"
#include "shmem/queue_flow.h"

/* Copy a queue's current totals into a sample. */
static void
fill_sample(const QueueSlot *slot, int64 period, FlowSample *sample)
{
	static const JobqCounter counters[] = {
		[FLOW_ENQUEUED] = TOTAL_ENQUEUED,
		[FLOW_COMPLETED] = TOTAL_COMPLETED,
		[FLOW_FAILED] = TOTAL_FAILED,
		[FLOW_DEAD] = TOTAL_DEAD,
		[FLOW_EXPIRED_LEASES] = TOTAL_EXPIRED_LEASES,
		[FLOW_READY] = COUNT_READY,
	};

	for (int i = 0; i < NUM_FLOW_METRICS; i++)
		sample->values[i] = (uint32) slot->counts[counters[i]];
	sample->values[FLOW_READY] = (uint32) Max(slot->counts[COUNT_READY], 0);
	sample->period = period;
}

/*
 * Estimate a percentile, in seconds, of the durations added to a histogram since baseline was
 * saved. We interpolate linearly within a bucket. Returns -1 if nothing has been added.
 */
static float4
percentile(const LatencyHistogram *h, const uint32 *baseline, double fraction)
{
	int64 total = 0;
	double rank;

	for (int i = 0; i < HISTOGRAM_BUCKETS; i++)
		total += (uint32) h->buckets[i] - baseline[i];
	rank = total * fraction;
	for (int i = 0; i < HISTOGRAM_BUCKETS && total > 0; i++)
	{
		uint32 n = (uint32) h->buckets[i] - baseline[i];
		int64 low = histogram_lower_bound(i);

		if (n >= rank)
			return (float4) ((low + (histogram_lower_bound(i + 1) - low) * rank / n) /
							 USECS_PER_SEC);
		rank -= n;
	}
	return -1;
}

/* Compute the latest sample's percentiles from the durations recorded so far. */
static void
update_percentiles(FlowSeries *series, const LatencyHistogram *times)
{
	FlowPercentiles *latest = &series->samples[series->latest_period % FLOW_MINUTES].percentiles;

	for (int t = 0; t < NUM_LATENCY_KINDS; t++)
	{
		latest->p50[t] = percentile(&times[t], series->baseline_buckets[t], 0.5);
		latest->p95[t] = percentile(&times[t], series->baseline_buckets[t], 0.95);
	}
}

/* Close the previous period and take the sample for a new one, unless already done. */
static void
begin_period(QueueSlot *slot, FlowSeries *series, int64 period)
{
	if (series->samples[period % FLOW_MINUTES].period == period)
		return;
	update_percentiles(series, slot->histograms);
	for (int t = 0; t < NUM_LATENCY_KINDS; t++)
		for (int i = 0; i < HISTOGRAM_BUCKETS; i++)
			series->baseline_buckets[t][i] = (uint32) slot->histograms[t].buckets[i];
	fill_sample(slot, period, &series->samples[period % FLOW_MINUTES]);
	series->latest_period = period;
}

/* Start a new minute and, if necessary, a new hour. The caller must hold slot->mutex. */
void
queue_flow_sample(QueueSlot *slot, TimestampTz now)
{
	int64 minute = now / USECS_PER_MINUTE;

	begin_period(slot, &slot->flow_by_minute, minute);
	begin_period(slot, &slot->flow_by_hour, now / USECS_PER_HOUR);
	slot->next_sample_at = (minute + 1) * USECS_PER_MINUTE;
}

/*
 * Fill periods[] with the activity of the last FLOW_MINUTES minutes or FLOW_HOURS hours, oldest
 * first. The last period is still in progress. A period with no sample had no activity.
 */
void
queue_flow_read(QueueSlot *slot, TimestampTz now, bool hourly, FlowPeriod *periods)
{
	int n = hourly ? FLOW_HOURS : FLOW_MINUTES;
	int64 last = now / (hourly ? USECS_PER_HOUR : USECS_PER_MINUTE);
	LatencyHistogram times[NUM_LATENCY_KINDS];
	FlowSeries series;
	FlowSample end;

	StaticAssertStmt(FLOW_HOURS <= FLOW_MINUTES, "samples[] must have room for the hours");
	SpinLockAcquire(&slot->mutex);
	series = hourly ? slot->flow_by_hour : slot->flow_by_minute;
	memcpy(times, slot->histograms, sizeof(times));
	fill_sample(slot, last + 1, &end);
	SpinLockRelease(&slot->mutex);
	update_percentiles(&series, times);
	for (int i = n - 1; i >= 0; i--)
	{
		int64 period = last - (n - 1 - i);
		const FlowSample *start = &series.samples[period % FLOW_MINUTES];

		for (int t = 0; t < NUM_LATENCY_KINDS; t++)
			periods[i].percentiles.p50[t] = periods[i].percentiles.p95[t] = -1;
		if (start->period == period)
			periods[i].percentiles = start->percentiles;
		else
			start = &end;
		for (int v = 0; v < NUM_FLOW_METRICS; v++)
			periods[i].values[v] = end.values[v] - start->values[v];
		periods[i].values[FLOW_READY] = end.values[FLOW_READY];
		end = *start;
	}
}
