/*-------------------------------------------------------------------------
 *
 * session_liveness.c
 *		Detects whether the session that holds a lease may still be alive.
 *
 * With the setting jobq.session_liveness, a session allocates a key, stores it in its slot in
 * shared memory, and writes it into its leases of groups. When the process ends, it clears the
 * slot. The scheduler then ends the leases whose key is in no slot, so that other workers can take
 * the groups at once. A process that dies without clearing its slot makes the server restart, which
 * clears all of them. An advisory lock would be less reliable, because a session can release it by
 * mistake.
 *
 * Session keys mean nothing for a lease taken before the last server start or promotion. Such a
 * lease lasts until it expires, plus a grace period in which its worker can reconnect and extend
 * it.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xlog.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "base/compat.h"
#include "base/guc.h"
#include "base/minmax.h"
#include "cache/installation.h"
#include "jobs/claims/session_liveness.h"
#include "shmem/executor_slots.h"
#include "shmem/lease_extension.h"
#include "store/ids_and_tokens.h"

/*
 * A lease from before the start is not ended earlier than this time after the start, in
 * microseconds. If the lease is shorter than this, its own length counts.
 */
#define RESTART_GRACE_USECS (30 * USECS_PER_SEC)

static int64 my_session_key = 0;

/*
 * Has the server look every second, also during a statement, whether the client of this session is
 * still connected. By default it finds out only at the end of the statement, and until then a dead
 * worker would keep its groups, and the jobs that its transaction has locked. If the user or the
 * administrator has chosen a value for client_connection_check_interval, it stays as it is.
 */
void
liveness_watch_client(void)
{
	static bool watched = false;

	if (watched)
		return;
	watched = true;
	if (MyProcPort && WaitEventSetCanReportClosed())
		(void) set_config_option("client_connection_check_interval", "1s", PGC_USERSET,
								 PGC_S_DYNAMIC_DEFAULT, GUC_ACTION_SET, true, 0, false);
}

/* Runs when the process exits. Clears its slot, and has the scheduler end its leases. */
static void
session_exit_callback(int code, Datum arg)
{
	DbSlot *db = (DbSlot *) DatumGetPointer(arg);

	pg_atomic_write_u64(&jobq_session_keys[backend_index_compat()], 0);
	shmem_request_task(db, TASK_RECLAIM_ORPHANED_LEASES, DT_NOBEGIN);
}

/*
 * Returns for how many microseconds the server has been running as a primary. The WAL writer is as
 * old as that, because it starts when the recovery has ended, and the server restarts if it dies.
 */
static int64
primary_uptime_usecs(void)
{
	int n = pgstat_fetch_stat_numbackends();
	int64 age = 0;

	for (int i = 1; i <= n; i++)
	{
		const PgBackendStatus *process = backend_status_compat(i);

		if (process->st_backendType == B_WAL_WRITER)
			age = GetCurrentTimestamp() - process->st_proc_start_timestamp;
	}
	pgstat_clear_backend_activity_snapshot();
	return Max(age, 0);
}

/*
 * Returns when the server was started or promoted, or 0 in recovery. Usually the launcher has noted
 * this time. But the launcher does not run if the server has no free slot for background workers.
 * Then the first session that asks finds it out.
 */
static TimestampTz
get_primary_start_time(void)
{
	if (jobq_shared->running_since == 0 && !RecoveryInProgress())
		jobq_shared->running_since = clock_now() - primary_uptime_usecs();
	return jobq_shared->running_since;
}

/*
 * Returns the key that marks the leases of groups of this session, or 0 if the session does not use
 * jobq.session_liveness. The first call allocates the key.
 */
int64
liveness_get_session_key(DbSlot *db)
{
	(void)
		get_primary_start_time(); /* liveness_grace_deadline() needs this time, whatever the setting is */
	if (!jobq_session_liveness)
		return 0;
	if (my_session_key == 0)
	{
		/* Ids are unique only in their database, but the slots belong to the whole server. */
		my_session_key = ((int64) (MyDatabaseId & 0x3fffff) << 41) |
						 (id_allocate(db) & ((INT64CONST(1) << 41) - 1));
		on_shmem_exit(session_exit_callback, PointerGetDatum(db));
		pg_atomic_write_u64(&jobq_session_keys[backend_index_compat()], (uint64) my_session_key);
	}
	return my_session_key;
}

/* Returns true if the lease is from before the server was started or promoted. */
static bool
predates_server_start(const Lease *lease)
{
	TimestampTz since = get_primary_start_time();

	return since == 0 || lease->started < since;
}

/* Returns true if the session or executor that took the lease has certainly ended. */
bool
liveness_owner_exited(const Lease *lease)
{
	/* An executor never survives the server, so it does not matter when the lease was made. */
	if (lease->session < 0)
		return !executor_slot_key_is_live(lease->session);
	if (lease->session == 0 || predates_server_start(lease))
		return false;
	for (int i = 0; i < MaxBackends; i++)
		if (pg_atomic_read_u64(&jobq_session_keys[i]) == (uint64) lease->session)
			return false;
	return true;
}

/*
 * Records that a full disk has kept a live worker from writing to its lease. Missing heartbeats
 * prove nothing then, so all of the database's leases get the same grace period as after a restart.
 * Touches only shared memory, so it is safe during error recovery.
 */
void
liveness_record_disk_full(DbSlot *db)
{
	pg_atomic_write_u64(&db->disk_full_at, (uint64) clock_now());
}

/*
 * Returns the time before which an expired lease must not be reclaimed, or DT_NOBEGIN. A lease gets
 * extra time if it was extended while its row was locked, or if it predates a full disk or a server
 * start. Executors exit with the server, so a start gives their leases no extra time.
 */
TimestampTz
liveness_grace_deadline(const Lease *lease)
{
	TimestampTz until = lease_extension_get_expiry(lease->token, NULL);
	TimestampTz outage = (TimestampTz) pg_atomic_read_u64(&installation_db_slot()->disk_full_at);
	int64 grace = Min(lease->lease_until - lease->started, RESTART_GRACE_USECS);

	if (outage != 0 && lease->started <= outage)
		until = max_int64(until, timestamp_add(outage, grace));
	if (lease->session >= 0 && predates_server_start(lease))
		until = max_int64(until, timestamp_add(get_primary_start_time(), grace));
	return until;
}
