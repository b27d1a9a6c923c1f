/*-------------------------------------------------------------------------
 *
 * oldest_lease.c
 *		Finds the job of a queue that has run longest, and says whether it seems to hang.
 *
 * A worker extends the lease of a handler that hangs. So without a timeout, nothing ends that job.
 * It is enough to look at the oldest job of each queue, because such a job becomes the oldest.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#include "cache/spi.h"
#include "monitoring/oldest_lease.h"
#include "shmem/queue_flow.h"

/* No job counts as hung before so many minutes, and no queue as stalled. */
#define HUNG_MINUTES 10

/* Leaves only the ids of the active jobs in a lease. */
static void
keep_active_jobs(StoreTable *job, Snapshot snapshot, Lease *lease)
{
	int n = 0;

	store_make_read_slot(job);
	for (int i = 0; i < lease->njobs; i++)
		if (store_lease_job(job, snapshot, lease, i, job->read_slot))
			lease->job_ids[n++] = lease->job_ids[i];
	lease->njobs = n;
}

/*
 * Sets oldest_lease for n queues. Reads the leases in the order of their tokens, which is that of
 * their starts, until each queue with active jobs has one.
 */
void
oldest_lease_find(QueueStats *stats, int n)
{
	StoreTable *leases = store_open_read(TABLE_LEASE);
	StoreTable *job = store_open_read(TABLE_JOB);
	Snapshot snapshot = store_snapshot();
	List *missing = NIL;
	StoreScan scan;

	for (int i = 0; i < n; i++)
		if (stats[i].counts[COUNT_ACTIVE] > 0)
			missing = lappend(missing, &stats[i]);
	store_scan_begin(&scan, leases, INDEX_LEASE_PKEY, snapshot, NULL, 0);
	while (missing != NIL && store_scan_next(&scan))
	{
		int32 queue_id = DatumGetInt32(slot_value(scan.slot, Anum_lease_queue_id));
		ListCell *lc;

		CHECK_FOR_INTERRUPTS();
		foreach (lc, missing)
		{
			QueueStats *queue = lfirst(lc);
			Lease lease;

			if (queue->queue->id != queue_id)
				continue;
			store_lease_read(scan.slot, &lease);
			keep_active_jobs(job, snapshot, &lease);
			if (lease.njobs == 0)
				break;
			queue->oldest_lease = memcpy(palloc(sizeof(Lease)), &lease, sizeof(Lease));
			missing = foreach_delete_current (missing, lc);
		}
	}
	store_scan_end(&scan);
	store_snapshot_done(snapshot);
	store_close(job);
	store_close(leases);
}

/*
 * Returns the seconds in which 95 per cent of the jobs with the same name have completed in the
 * last day, or -1 if the history has none of them.
 */
static double
usual_seconds(const QueueInfo *queue, int64 job_id)
{
	static SpiStatement find = {
		.sql = "SELECT coalesce(max(s.run_p95), -1) FROM jobq._job_stats($1, 'name', '1 day') s"
			   " WHERE s.key IS NOT DISTINCT FROM (SELECT name FROM jobq_internal.job"
			   " WHERE id = $2)",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TEXTOID, INT8OID}};
	Datum values[] = {CStringGetTextDatum(queue->name), Int64GetDatum(job_id)};
	SpiScope scope;
	double seconds;
	bool isnull;

	spi_begin(&scope);
	(void) spi_run(&find, values, NULL);
	seconds = DatumGetFloat8(spi_value(0, 1, &isnull));
	spi_end(&scope);
	return seconds;
}

/* Returns true if jobs of a queue have waited for long, and no attempt has ended meanwhile. */
static bool
is_stalled(const QueueStats *stats, TimestampTz now)
{
	FlowStep steps[FLOW_MINUTES];

	if (stats->queue->slot == NULL || stats->queue->paused ||
		stats->oldest_ready > now - USECS_PER_MINUTE)
		return false;
	queue_flow_read(stats->queue->slot, now, false, steps);
	for (int i = FLOW_MINUTES - HUNG_MINUTES; i < FLOW_MINUTES; i++)
		if (steps[i].values[FLOW_COMPLETED] > 0 || steps[i].values[FLOW_FAILED] > 0)
			return false;
	return true;
}

/*
 * Adds a problem if the oldest job of a queue seems to hang: it has no timeout, and has run ten
 * times as long as is usual for its name, or for an hour if that is not known. If the queue is
 * stalled, twice as long is enough, or HUNG_MINUTES.
 */
void
explain_hung_job(ReasonList *list, const QueueStats *stats, TimestampTz now)
{
	const Lease *lease = stats->oldest_lease;
	const char *worker;
	Reason *problem;
	double seconds;
	double usual;
	bool stalled;

	if (lease == NULL || !TIMESTAMP_IS_NOEND(lease->deadline) ||
		lease->started > now - HUNG_MINUTES * USECS_PER_MINUTE)
		return;
	seconds = (double) (now - lease->started) / USECS_PER_SEC;
	usual = usual_seconds(stats->queue, lease->job_ids[0]);
	stalled = is_stalled(stats, now);
	if (seconds < (stalled ? 2 * usual : usual < 0 ? SECS_PER_HOUR : 10 * usual))
		return;
	worker = lease->worker ? text_to_cstring(lease->worker) : "";
	reason_add(
		list, "hung_job",
		"Job " INT64_FORMAT " of queue \"%s\" has been running since %s%s, and may hang.%s%s"
		" A timeout would end such a job.",
		lease->job_ids[0], stats->queue->name, reason_time(lease->started),
		lease->worker ? psprintf(" in worker \"%s\"", worker) : "",
		usual < 0 ? "" : psprintf(" Most jobs of its name take less than %.0f s.", usual + 1),
		stalled ? psprintf(" No job of the queue has ended for %d minutes.", HUNG_MINUTES) : "");
	reason_fix(list, "end_leases",
			   reason_arguments("{\"worker\": %s, \"queue\": %s}", reason_quote(worker),
								reason_quote(stats->queue->name)));
	problem = &list->reasons[list->n - 1];
	problem->queue = stats->queue->name;
	problem->key = lease->worker ? worker : NULL;
	problem->job_id = lease->job_ids[0];
	problem->since = lease->started;
	problem->waiting = stalled ? stats->counts[COUNT_READY] : 0;
}
