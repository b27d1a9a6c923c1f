/*-------------------------------------------------------------------------
 *
 * oldest_lease.c
 *		Find each queue's longest-running job.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"

#include "base/counters.h"
#include "monitoring/oldest_lease.h"
#include "store/store_entry_scan.h"
#include "store/store_lease.h"

/* Remove jobs that are no longer active from the in-memory lease's job_ids array. */
static void
keep_active_jobs(StoreTable *job, Snapshot snapshot, Lease *lease)
{
	int n = 0;

	store_ensure_read_slot(job);
	for (int i = 0; i < lease->njobs; i++)
		if (store_lease_fetch_job(job, snapshot, lease, i, job->read_slot))
			lease->job_ids[n++] = lease->job_ids[i];
	lease->njobs = n;
}

/*
 * Set oldest_lease for each of n queues. We scan the leases in token order, which is also the order
 * in which they started, and stop once we have found one for every queue with active jobs.
 */
void
oldest_lease_find(QueueStats *stats, int n)
{
	StoreTable *leases = store_open_read(TABLE_LEASE);
	StoreTable *job = store_open_read(TABLE_JOB);
	Snapshot snapshot = store_get_snapshot();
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
	store_release_snapshot(snapshot);
	store_close(job);
	store_close(leases);
}
