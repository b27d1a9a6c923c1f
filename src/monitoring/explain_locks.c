/*-------------------------------------------------------------------------
 *
 * explain_locks.c
 *		Identifies the open transaction that has locked a job, and suggests how to abort it.
 *
 * When a worker's machine vanishes in the middle of a transaction, its session keeps its locks
 * until TCP keepalives close the connection. Lease expiry and end_leases() both skip locked jobs,
 * so only aborting the transaction frees them. jobq leaves that decision to an administrator.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/subtrans.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "utils/timestamp.h"

#include "cache/spi.h"
#include "jobs/claims/session_liveness.h"
#include "monitoring/explain_locks.h"
#include "store/store_entry_scan.h"
#include "store/store_lease_lock.h"

/* Return the XID of another open transaction that has locked a leased job's row, if any. */
static TransactionId
get_job_row_locker(StoreTable *jobs, const Lease *lease, int position, Snapshot snapshot)
{
	if (!store_lease_fetch_job(jobs, snapshot, lease, position, jobs->read_slot))
		return InvalidTransactionId;
	return store_get_blocking_xid(jobs, &jobs->read_slot->tts_tid, LEASE_EXCLUSIVE);
}

/*
 * Return the XID of another open transaction or subtransaction that has locked an active job or its
 * lease. Returns InvalidTransactionId if there is none, or if the job is no longer part of the
 * lease. A group lease expires as a whole, so a lock on any of its jobs counts.
 */
TransactionId
get_active_job_locker(const Lease *lease, int position, Snapshot snapshot)
{
	StoreTable *leases = store_open_read(TABLE_LEASE);
	StoreTable *jobs = store_open_read(TABLE_JOB);
	ItemPointerData tid = lease->tid;
	TransactionId xid = InvalidTransactionId;

	store_ensure_read_slot(jobs);
	if (store_lease_fetch_job(jobs, snapshot, lease, position, jobs->read_slot))
	{
		xid = get_job_row_locker(jobs, lease, position, snapshot);
		if (!TransactionIdIsValid(xid))
			xid = store_get_blocking_xid(leases, &tid, LEASE_EXCLUSIVE);
		for (int i = 0; lease->group_id > 0 && i < lease->njobs && !TransactionIdIsValid(xid); i++)
			xid = get_job_row_locker(jobs, lease, i, snapshot);
	}
	store_close(jobs);
	store_close(leases);
	return xid;
}

/* Return true if a lease has expired, and no heartbeat or grace period is keeping it alive. */
bool
lease_is_overdue(const Lease *lease, TimestampTz now)
{
	return lease->lease_until <= now && liveness_grace_deadline(lease) <= now;
}

/*
 * Extend a reason's message to identify the session or prepared transaction that owns xid, and
 * replace its fix with a statement that aborts the transaction. Returns false without changing
 * anything if the transaction has finished, is newer than started_before, or belongs to a
 * background process. Must not be called inside an SPI scope.
 *
 * abandoned means that the worker has stopped sending heartbeats. The fix is commented out unless
 * abandoned is true and the session is waiting for its client.
 *
 * PostgreSQL shows PIDs, XIDs and prepared transactions to everyone, but not session state, so we
 * use the state only if the current user could see it in pg_stat_activity.
 */
bool
explain_lock_holder(Reason *reason, TransactionId xid, TimestampTz started_before, bool abandoned)
{
	static SpiStatement query = {
		.sql = "SELECT NULL, pid::bigint, ((wait_event_type = 'Client'"
			   " AND (pg_has_role($3, usesysid, 'USAGE')"
			   " OR pg_has_role($3, 'pg_read_all_stats', 'USAGE'))) IS TRUE)::int::bigint"
			   " FROM pg_stat_get_activity(NULL) WHERE backend_xid = $1"
			   " AND backend_type = 'client backend' AND (xact_start > $2) IS NOT TRUE"
			   " UNION ALL SELECT gid, 0, 0 FROM pg_prepared_xacts"
			   " WHERE transaction = $1 AND prepared <= $2",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {XIDOID, TIMESTAMPTZOID, OIDOID}};
	TransactionId top_xid = SubTransGetTopmostTransaction(xid);
	Datum values[] = {TransactionIdGetDatum(top_xid), TimestampTzGetDatum(started_before),
					  ObjectIdGetDatum(GetUserId())};
	SpiScope scope;
	const char *gid;
	int pid;
	bool idle;

	pgstat_clear_backend_activity_snapshot();
	spi_begin(&scope);
	if (spi_run(&query, values, NULL) == 0)
	{
		spi_end(&scope);
		return false;
	}
	MemoryContextSwitchTo(scope.caller_context);
	gid = spi_text(0, 1);
	pid = (int) spi_int64(0, 2);
	idle = spi_int64(0, 3) != 0;
	spi_end(&scope);

	reason->fix_function = NULL;
	if (gid)
	{
		reason->message =
			psprintf("%s Prepared transaction \"%s\" holds the lock.", reason->message, gid);
		reason->fix_command = psprintf("ROLLBACK PREPARED %s;", reason_quote_literal(gid));
		reason->fix_warning = "Roll it back only if its transaction manager will not commit it.";
		return true;
	}
	reason->message = psprintf("%s The session with PID %d holds the lock%s.", reason->message, pid,
							   idle ? " and is waiting for its client" : "");

	/*
	 * Make the suggested statement match the XID as well as the PID. By the time someone runs it, a
	 * pooled session may be serving another client.
	 */
	reason->fix_command = psprintf("SELECT pg_catalog.pg_terminate_backend(pid)"
								   " FROM pg_catalog.pg_stat_get_activity(%d)"
								   " WHERE backend_xid OPERATOR(pg_catalog.=) '%u';",
								   pid, top_xid);
	reason->fix_warning =
		abandoned && idle ? NULL : "Terminate it only if its client is gone or hung.";
	return true;
}
