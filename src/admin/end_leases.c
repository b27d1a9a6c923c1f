/*-------------------------------------------------------------------------
 *
 * end_leases.c
 *		jobq.end_leases(): reclaims the jobs of a worker that has stopped responding.
 *
 * The leases are treated as expired. If the worker turns out to be alive, its results are not lost:
 * it can still complete a job until another worker claims that job.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/claims/expired_lease.h"
#include "store/store_lease.h"
#include "transaction/xact.h"

#define MAX_LEASES_PER_CALL 1000

/*
 * Return true if the lease matches the given worker and queue. Leases held by in-database handlers
 * never match, because they are reclaimed when their process exits.
 */
static bool
lease_matches(TupleTableSlot *slot, const text *worker, const QueueInfo *queue)
{
	int32 queue_id = DatumGetInt32(slot_value(slot, Anum_lease_queue_id));
	bool isnull;
	int64 session = DatumGetInt64(slot_datum(slot, Anum_lease_session, &isnull));

	if ((!isnull && session < 0) || !text_equals(slot_text(slot, Anum_lease_worker), worker))
		return false;
	return queue ? queue->id == queue_id : privileges_held_on_queue_id(queue_id, PRIVILEGE_MANAGE);
}

/*
 * end_leases(worker, queue): reclaim up to MAX_LEASES_PER_CALL of a worker's leases, and return the
 * number of jobs in them.
 *
 * An empty worker name selects unnamed workers, and queue '*' selects all queues that the current
 * user manages. Leases locked by another transaction are skipped, since their jobs are about to
 * finish.
 *
 * Errors: 42501 or 42704 for the queue; 22004 or 22023 for an invalid argument.
 */
PG_FUNCTION_INFO_V1(jobq_end_leases);
Datum
jobq_end_leases(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("end_leases", CALL_WRITES);
	text *worker =
		arg_name_or_none(fcinfo, 0, "worker", "Pass an empty string to select unnamed workers.");
	QueueInfo *queue = NULL;
	Lease *rows = palloc(MAX_LEASES_PER_CALL * sizeof(Lease));
	StoreTable *lease_table;
	TupleTableSlot *slot;
	Snapshot snapshot;
	StoreFullScan *scan;
	int64 njobs;
	int n = 0;

	arg_require_filter(fcinfo, 1, "queue",
					   "Omit the argument to select all queues that you manage.");
	if (!text_equals(PG_GETARG_TEXT_PP(1), cstring_to_text("*")))
		queue = privileges_require_queue_arg(fcinfo, 1, PRIVILEGE_MANAGE);
	else
		privileges_check_any_queue("end_leases", PRIVILEGE_MANAGE);
	xact_call_begin(db);
	lease_table = store_open(TABLE_LEASE);
	slot = store_create_slot(lease_table);
	snapshot = store_get_snapshot();
	scan = store_full_scan_begin(lease_table, snapshot);
	while (n < MAX_LEASES_PER_CALL && store_full_scan_next(scan, slot))
	{
		CHECK_FOR_INTERRUPTS();
		if (!lease_matches(slot, worker, queue))
			continue;
		store_lease_read(slot, &rows[n]);
		n += expired_lease_lock_orphans(lease_table, &rows[n], 1, NULL);
	}
	store_full_scan_end(scan);
	store_release_snapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	njobs = expired_lease_reclaim(lease_table, rows, n, NULL);
	store_close(lease_table);
	xact_call_end(false);
	PG_RETURN_INT64(njobs);
}
