/*-------------------------------------------------------------------------
 *
 * test_clock.c
 *		The clock of a test database, which jobq.test_clock() advances.
 *
 * DbSlot.clock_ahead says how far the clock is ahead of the server's. All sessions of the database
 * and its scheduler must use the same clock. A session that is ahead of the others would end their
 * leases. So only databases with jobq.test have such a clock, and all others read the server's.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"

#include "base/clock.h"
#include "base/guc.h"
#include "shmem/test_clock.h"

static TimestampTz (*server_clock)(void) = NULL; /* NULL: this session uses the server's clock */
static DbSlot *slot;
static uint32 changes_seen;   /* DbSlot.clock_changes when this session took the slot */
static int64 local_ahead = 0; /* added in the current transaction only */

static int64
current_ahead(void)
{
	return (int64) pg_atomic_read_u64(&slot->clock_ahead) + local_ahead;
}

static TimestampTz
test_now(void)
{
	return timestamp_add(server_clock(), current_ahead());
}

/* Replaces the clock of this session if its database is marked as a test. */
void
test_clock_use(DbSlot *db)
{
	if (slot != db)
		changes_seen = pg_atomic_read_u32(&db->clock_changes);
	slot = db;
	if (!jobq_test || server_clock)
		return;
	server_clock = jobq_clock.now;
	jobq_clock.now = test_now;
}

/*
 * Returns true if this process is older than the database's mark as a test, and does not know the
 * clock that another session has set. A background worker then makes way for a new one.
 */
bool
test_clock_missed(void)
{
	return !jobq_test && slot != NULL && pg_atomic_read_u32(&slot->clock_changes) != changes_seen;
}

/*
 * Sets how many microseconds the clock is ahead of the server's: for the whole database, or with
 * local only for the current transaction. The caller has called test_clock_use().
 */
void
test_clock_set(int64 ahead, bool local)
{
	if (local)
	{
		local_ahead = ahead - (int64) pg_atomic_read_u64(&slot->clock_ahead);
		return;
	}
	pg_atomic_write_u64(&slot->clock_ahead, (uint64) ahead);
	pg_atomic_fetch_add_u32(&slot->clock_changes, 1);
	shmem_set_replanned(slot, 0);
	/* The scheduler and all waiting sessions must look at the clock again. */
	for (int i = 0; i < jobq_max_queues; i++)
		if (jobq_queues[i].db_oid == MyDatabaseId)
			queue_waits_wake_all(&jobq_queues[i].waits);
	shmem_wake_scheduler(slot);
}

/* Called at the end of a transaction. */
void
test_clock_end_local(void)
{
	local_ahead = 0;
}

/* Returns the time of the server's clock at which this session's clock shows t. */
TimestampTz
test_clock_to_server(TimestampTz t)
{
	if (server_clock == NULL || TIMESTAMP_NOT_FINITE(t))
		return t;
	return timestamp_add(t, -current_ahead());
}
