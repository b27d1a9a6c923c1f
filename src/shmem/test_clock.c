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
static DbSlot *my_db_slot;
static uint32 seen_clock_generation; /* DbSlot.clock_changes when this session took the slot */
static int64 local_offset_usecs = 0; /* added in the current transaction only */

static int64
current_offset(void)
{
	return (int64) pg_atomic_read_u64(&my_db_slot->clock_offset_usecs) + local_offset_usecs;
}

static TimestampTz
test_now(void)
{
	return timestamp_add(server_clock(), current_offset());
}

/* Replaces the clock of this session if its database is marked as a test. */
void
test_clock_attach(DbSlot *db)
{
	if (my_db_slot != db)
		seen_clock_generation = pg_atomic_read_u32(&db->clock_generation);
	my_db_slot = db;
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
test_clock_is_stale(void)
{
	return !jobq_test && my_db_slot != NULL &&
		   pg_atomic_read_u32(&my_db_slot->clock_generation) != seen_clock_generation;
}

/*
 * Sets how many microseconds the clock is ahead of the server's: for the whole database, or with
 * local only for the current transaction. The caller has called test_clock_attach().
 */
void
test_clock_set(int64 offset_usecs, bool local)
{
	if (local)
	{
		local_offset_usecs =
			offset_usecs - (int64) pg_atomic_read_u64(&my_db_slot->clock_offset_usecs);
		return;
	}
	pg_atomic_write_u64(&my_db_slot->clock_offset_usecs, (uint64) offset_usecs);
	pg_atomic_fetch_add_u32(&my_db_slot->clock_generation, 1);
	shmem_set_replan_time(my_db_slot, 0);
	/* The scheduler and all waiting sessions must look at the clock again. */
	for (int i = 0; i < jobq_max_queues; i++)
		if (jobq_queues[i].db_oid == MyDatabaseId)
			queue_waiters_wake_all(&jobq_queues[i].waiters);
	shmem_wake_scheduler(my_db_slot);
}

/* Called at the end of a transaction. */
void
test_clock_reset_local(void)
{
	local_offset_usecs = 0;
}

/* Returns the time of the server's clock at which this session's clock shows t. */
TimestampTz
test_clock_to_server(TimestampTz t)
{
	if (server_clock == NULL || TIMESTAMP_NOT_FINITE(t))
		return t;
	return timestamp_add(t, -current_offset());
}
