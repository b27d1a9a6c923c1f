/*-------------------------------------------------------------------------
 *
 * test_clock.c
 *		An adjustable clock for test databases, advanced by jobq.test_clock().
 *
 * DbSlot.clock_offset_usecs holds the offset from the server clock. The scheduler and all sessions
 * in a database must agree on the time, since a session running ahead would expire the others'
 * leases. The test clock is therefore enabled per database, by jobq.test. All other databases use
 * the server clock.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"

#include "base/clock.h"
#include "base/guc.h"
#include "shmem/test_clock.h"

static TimestampTz (*server_clock)(void) = NULL; /* NULL unless the test clock is installed */
static DbSlot *my_db_slot;
static uint32 seen_clock_generation; /* DbSlot.clock_generation when we attached */
static int64 local_offset_usecs = 0; /* extra offset for the current transaction */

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

/* Switch this session to the test clock, if it is connected to a test database. */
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
 * Return true if another session has set the test clock, but we aren't using it because we started
 * before jobq.test was enabled. A background worker should then exit and be replaced.
 */
bool
test_clock_is_stale(void)
{
	return !jobq_test && my_db_slot != NULL &&
		   pg_atomic_read_u32(&my_db_slot->clock_generation) != seen_clock_generation;
}

/*
 * Set the test clock's offset from the server clock. This affects the whole database, or only the
 * current transaction if local is true. test_clock_attach() must have been called.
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
	/* Wake the scheduler and all waiting sessions, so that they notice the new time. */
	for (int i = 0; i < jobq_max_queues; i++)
		if (jobq_queues[i].db_oid == MyDatabaseId)
			queue_waiters_wake_all(&jobq_queues[i].waiters);
	shmem_wake_scheduler(my_db_slot);
}

/* Discard the transaction-local offset at transaction end. */
void
test_clock_reset_local(void)
{
	local_offset_usecs = 0;
}

/* Convert a timestamp from this session's clock to the server clock. */
TimestampTz
test_clock_to_server(TimestampTz t)
{
	if (server_clock == NULL || TIMESTAMP_NOT_FINITE(t))
		return t;
	return timestamp_add(t, -current_offset());
}
