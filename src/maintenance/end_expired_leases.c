/*-------------------------------------------------------------------------
 *
 * end_expired_leases.c
 *		Ends leases that have expired, and leases whose session has ended.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/tuptable.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#include "base/clock.h"
#include "base/minmax.h"
#include "jobs/claims/expired_lease.h"
#include "jobs/claims/session_liveness.h"
#include "maintenance/due_walk.h"
#include "maintenance/task.h"
#include "store/store.h"
#include "transaction/xact.h"

#define EXPIRE_LEASES 50       /* in one transaction */
#define EXPIRE_WALK 5000       /* index entries in one transaction */
#define BUSY_PAUSE (50 * 1000) /* before locked leases of ended sessions are tried again */

/* The leases that one transaction ends. */
typedef struct Ended
{
	TimestampTz now;
	int n;        /* number of leases */
	int capacity; /* size of the array */
	Lease *leases;
} Ended;

static DuePass pass = DUE_PASS_INIT;
static TimestampTz retry = DT_NOEND; /* when to try leases of ended sessions again */

/*
 * Returns the next free element of the array, and enlarges it if necessary. There can be more than
 * EXPIRE_LEASES, because the walk does not stop between leases that expire at the same time.
 */
static Lease *
next_lease(Ended *e)
{
	if (e->n == e->capacity)
	{
		e->capacity = Max(EXPIRE_LEASES, e->capacity * 2);
		if (e->leases == NULL)
			e->leases = palloc(e->capacity * sizeof(Lease));
		else
			e->leases = repalloc(e->leases, e->capacity * sizeof(Lease));
	}
	return &e->leases[e->n];
}

/*
 * Collects a lease whose time is over. Leaves it if the task must skip it, or if its worker still
 * has time (liveness_grace). Returns false if there are enough for this transaction.
 */
static bool
find_expired(void *arg, TupleTableSlot *slot, TimestampTz ends)
{
	Ended *e = arg;
	int64 token = DatumGetInt64(slot_value(slot, Anum_lease_token));
	Lease *row = next_lease(e);
	TimestampTz until;

	if (task_is_skipped(token, &until))
	{
		due_walk_leave(&pass, ends, until);
		return true;
	}
	task_working_on(token);
	store_lease_read(slot, row);
	task_working_on(0);
	until = liveness_grace(row);
	if (until > e->now)
		due_walk_leave(&pass, ends, until);
	else
		e->n++;
	return e->n < EXPIRE_LEASES;
}

/* Notes that another transaction has locked an expired lease. */
static void
leave_busy(TimestampTz ends)
{
	due_walk_leave_busy(&pass, ends);
}

/* Ends at most EXPIRE_LEASES leases that have expired. */
static void
expired_run(TaskRun *task)
{
	DueWalk walk = {
		.index = INDEX_LEASE_UNTIL, .column = 1, .limit = EXPIRE_WALK, .take = find_expired};
	Ended ended = {.n = 0};
	StoreTable *lease;
	Snapshot snapshot;
	TimestampTz cursor;
	DueLook look;

	if (!task_begin(task))
		return;
	due_walk_begin(&look, &pass, task->db->lease_cursor, task->announced);
	lease = walk.table = store_open(TABLE_LEASE);
	walk.arg = &ended;
	snapshot = store_snapshot();
	ended.now = clock_now();
	due_walk_run(&look, &pass, &walk, snapshot, ended.now);
	store_snapshot_done(snapshot);
	ended.n = expired_lease_lock(lease, ended.leases, ended.n, leave_busy);
	if (ended.n > 1 && task_batch(EXPIRE_LEASES) == 1)
	{
		/* This transaction ends only the first lease. The next walk begins at the second one. */
		ended.n = 1;
		look.more = true;
		look.reached = ended.leases[1].lease_until;
	}
	expired_lease_end(lease, ended.leases, ended.n, task_working_on);
	store_close(lease);
	if (ended.n == 1)
		task_working_on(ended.leases[0].token);
	task_end(task);

	cursor = due_walk_end(&look, &pass, &task->next);
	SpinLockAcquire(&task->db->mutex);
	task->db->lease_cursor = cursor;
	SpinLockRelease(&task->db->mutex);
}

/* Notes that another transaction has locked a lease of an ended session. */
static void
leave_orphan(TimestampTz ends)
{
	retry = min_int64(retry, clock_now() + BUSY_PAUSE);
}

/*
 * Locks leases whose session has ended, at most EXPIRE_LEASES, and returns their number. Passes
 * those that another transaction has locked, so that they do not hold up the others.
 */
static int
lock_orphans(StoreTable *lease, Lease *rows)
{
	TupleTableSlot *slot = store_read_slot(lease);
	Snapshot snapshot = store_snapshot();
	StoreFullScan *scan = store_full_scan_begin(lease, snapshot);
	int n = 0;

	while (n < EXPIRE_LEASES && store_full_scan_next(scan, slot))
	{
		TimestampTz until;
		bool isnull;

		CHECK_FOR_INTERRUPTS();
		(void) slot_datum(slot, Anum_lease_session, &isnull);
		if (isnull)
			continue;
		store_lease_read(slot, &rows[n]);
		if (!liveness_has_ended(&rows[n]))
			continue;
		if (task_is_skipped(rows[n].token, &until))
			retry = Min(retry, until);
		else
			n += expired_lease_lock_orphans(lease, &rows[n], 1, leave_orphan);
	}
	store_full_scan_end(scan);
	store_snapshot_done(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	return n;
}

/* Ends leases whose session has ended, although they have not expired yet. */
static void
sessions_run(TaskRun *task)
{
	StoreTable *lease;
	Lease *rows;
	bool more;
	int n;

	retry = DT_NOEND;
	if (!task_begin(task))
		return;
	lease = store_open(TABLE_LEASE);
	rows = palloc(EXPIRE_LEASES * sizeof(Lease));
	n = lock_orphans(lease, rows);
	more = n == EXPIRE_LEASES;
	if (n > 1 && task_batch(EXPIRE_LEASES) == 1)
	{
		n = 1;
		more = true;
	}
	expired_lease_end(lease, rows, n, task_working_on);
	store_close(lease);
	if (n == 1)
		task_working_on(rows[0].token);
	task_end(task);
	task->next = more ? DT_NOBEGIN : retry;
}

const SchedulerTask end_expired_leases = {.name = "reclaim expired leases", .run = expired_run};

const SchedulerTask end_leases_of_ended_sessions = {.name =
														"reclaim leases from disconnected sessions",
													.run = sessions_run};
