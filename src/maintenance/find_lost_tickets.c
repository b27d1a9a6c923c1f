/*-------------------------------------------------------------------------
 *
 * find_lost_tickets.c
 *		Searches for tickets that the hints in shared memory have lost.
 *
 * Claims scan the tickets from a cursor on, and the tasks for delayed tickets, leases and times to
 * live begin at a time that they have reached. If an announcement is lost (COMMIT PREPARED makes
 * none), they never find a ticket that is before the cursor. So this task searches what is before
 * the cursors, a few thousand index entries in each transaction. A commit may be about to announce
 * the ticket itself. So the task looks again a second later, and announces the tickets that are
 * still there.
 *
 * A search starts only if there has been activity since the last one. The task spends at most 1% of
 * elapsed time searching.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"

#include "base/clock.h"
#include "base/guc.h"
#include "base/lanes.h"
#include "base/minmax.h"
#include "maintenance/task.h"
#include "shmem/claim_cursor.h"
#include "store/store.h"

#define RESCAN_WALK 5000 /* index entries in one transaction */
#define DESCENT_COST 20  /* a search in the index costs as much as so many entries */
#define TAIL_WALK 2000   /* index entries in one call of check_tail() */
#define MAX_SUSPECTS 256
#define SECOND_LOOK USECS_PER_SEC /* pause before it */
#define REST_FACTOR 100           /* pause after a search, as a multiple of the time that it took */

typedef enum RescanStage
{
	STAGE_IDLE,
	STAGE_QUEUES,     /* ready and delayed tickets of each queue */
	STAGE_LEASES,     /* leases that have expired */
	STAGE_EXPIRIES,   /* jobs whose time to live is over */
	STAGE_SECOND_LOOK /* announces the tickets that are still there */
} RescanStage;

/* Tickets that are before the start of a cursor, and which claims may not know. */
typedef struct Suspect
{
	QueueSlot *slot;
	int32 queue_id;
	int16 lane;
	int16 priority;
	int64 lo; /* the first and the last sequence number */
	int64 hi;
} Suspect;

/* The position of the running search, which takes many transactions. */
static RescanStage stage = STAGE_IDLE;
static int slot_index;    /* the current queue, in jobq_queues */
static int current_lane;  /* NUM_LANES: the delayed tickets of the queue */
static int priority_done; /* all priorities of the lane up to this one are searched */
static int64 walk_from;   /* the sequence number or time that the search has reached */
static int32 walk_queue;  /* queue and priority to which walk_from belongs */
static int16 walk_prio;
static int64 time_used; /* by this search, in microseconds */
static TimestampTz second_look_at;
static Suspect suspects[MAX_SUSPECTS];
static int nsuspects;
static int budget;             /* index entries that this transaction may still read */
static bool requested = false; /* another search was requested during this one */

/*
 * Returns when the next search begins. There is none if nothing was committed since the last one.
 */
static TimestampTz
due(TaskRun *task)
{
	TimestampTz due = DT_NOEND;

	if (stage != STAGE_IDLE || jobq_rescan_interval == 0)
		return DT_NOEND;
	SpinLockAcquire(&task->db->mutex);
	if (task->db->activity != task->db->rescan_activity)
		due = task->db->next_rescan;
	SpinLockRelease(&task->db->mutex);
	return due;
}

/* Advances to the next lane of the queue, to its delayed tickets, or to the next queue. */
static void
next_lane(void)
{
	priority_done = PG_INT16_MIN - 1;
	walk_from = PG_INT64_MIN;
	if (++current_lane > NUM_LANES)
	{
		current_lane = 0;
		slot_index++;
	}
}

/* Announces tickets again, unless an open interval of the cursor contains them already. */
static void
announce(Suspect *s)
{
	CursorScan scan;

	if (s->slot->queue_id != s->queue_id || s->slot->db_oid != MyDatabaseId)
		return;
	(void) claim_cursor_open(s->slot, s->queue_id, s->lane, s->priority, &scan);
	if (claim_cursor_is_open(&scan, s->lo, s->hi))
		return;
	claim_cursor_announce(s->slot, s->lane, s->priority, s->lo, s->hi);
	queue_waits_wake_all(&s->slot->waits);
}

/*
 * Adds a ticket that is before the cursor to the suspects. If the array is full, extends the last
 * entry, or announces it to free an entry.
 */
static void
suspect(QueueSlot *slot, int32 queue_id, int16 priority, int64 seq)
{
	Suspect *s = nsuspects > 0 ? &suspects[nsuspects - 1] : NULL;
	bool same = s && s->slot == slot && s->lane == current_lane && s->priority == priority;

	if (same && (s->hi + 1 == seq || nsuspects == MAX_SUSPECTS))
		s->hi = seq;
	else
	{
		if (nsuspects == MAX_SUSPECTS)
			announce(&suspects[--nsuspects]);
		s = &suspects[nsuspects++];
		s->slot = slot;
		s->queue_id = queue_id;
		s->lane = current_lane;
		s->priority = priority;
		s->lo = s->hi = seq;
	}
}

/* Sets the scan keys for a lane of a queue, and returns their number. */
static int
lane_keys(ScanKey keys, int32 queue_id, int lane)
{
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(lane));
	return 2;
}

/*
 * Finds the next priority of the lane that has index entries. They may all be dead. Returns false
 * if there is none.
 */
static bool
next_priority(StoreTable *ready, Snapshot snapshot, int32 queue_id, int16 *priority)
{
	ScanKeyData keys[3];
	StoreWalk walk;
	int n = lane_keys(keys, queue_id, current_lane);
	bool visible;
	bool found;

	if (priority_done >= PG_INT16_MIN)
		ScanKeyInit(&keys[n++], 3, BTGreaterStrategyNumber, F_INT2GT,
					Int16GetDatum((int16) priority_done));
	store_walk_begin(&walk, ready, INDEX_READY_SCAN, snapshot, keys, n);
	found = store_walk_next(&walk, &visible);
	if (found)
		*priority = DatumGetInt16(store_walk_key(&walk, 3));
	store_walk_end(&walk);
	budget -= DESCENT_COST;
	return found;
}

/*
 * Checks the tickets from position on, if the cursor says that none are left, or if there is no
 * cursor. Announces the first one that it finds. If it finds only dead entries, and there are more,
 * announces the last of them, so that claims search from there.
 */
static void
check_tail(QueueSlot *slot, int32 queue_id, StoreTable *ready, Snapshot snapshot, int16 priority,
		   int64 position)
{
	ScanKeyData keys[4];
	StoreWalk walk;
	CursorScan scan;
	int n = lane_keys(keys, queue_id, current_lane);
	bool visible = false;
	int64 seq = 0;

	if (claim_cursor_first(slot, queue_id, current_lane, priority - 1, &scan) &&
		scan.priority == priority)
		return;
	ScanKeyInit(&keys[n++], 3, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(priority));
	if (position != PG_INT64_MIN)
		ScanKeyInit(&keys[n++], 4, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(position));
	store_walk_begin(&walk, ready, INDEX_READY_SCAN, snapshot, keys, n);
	while (!visible && walk.walked < TAIL_WALK && store_walk_next(&walk, &visible))
		seq = DatumGetInt64(store_walk_key(&walk, 4));
	budget -= walk.walked + DESCENT_COST;
	if (walk.walked > 0 && (visible || walk.walked == TAIL_WALK))
	{
		claim_cursor_announce(slot, current_lane, priority, seq, seq);
		queue_waits_wake_all(&slot->waits);
	}
	store_walk_end(&walk);
}

/*
 * Searches one priority of a lane: the tickets before its cursor, then those behind it
 * (check_tail). Stops when the budget is used up, and continues in the next transaction.
 */
static void
walk_priority(QueueSlot *slot, int32 queue_id, StoreTable *ready, Snapshot snapshot, int16 priority)
{
	ScanKeyData keys[5];
	StoreWalk walk;
	int n = lane_keys(keys, queue_id, current_lane);
	CursorScan cursor;
	int64 position =
		claim_cursor_find(slot, current_lane, priority, &cursor) ? cursor.start : PG_INT64_MIN;
	bool visible;
	bool end = true;

	if (walk_queue != queue_id || walk_prio != priority)
		walk_from = PG_INT64_MIN;
	walk_queue = queue_id;
	walk_prio = priority;
	if (position != PG_INT64_MIN)
	{
		ScanKeyInit(&keys[n++], 3, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(priority));
		ScanKeyInit(&keys[n++], 4, BTLessStrategyNumber, F_INT8LT, Int64GetDatum(position));
		if (walk_from != PG_INT64_MIN)
			ScanKeyInit(&keys[n++], 4, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(walk_from));
		store_walk_begin(&walk, ready, INDEX_READY_SCAN, snapshot, keys, n);
		while (store_walk_next(&walk, &visible))
		{
			CHECK_FOR_INTERRUPTS();
			walk_from = DatumGetInt64(store_walk_key(&walk, 4));
			if (visible && !claim_cursor_is_open(&cursor, walk_from, walk_from))
				suspect(slot, queue_id, priority, walk_from);
			if (--budget <= 0)
			{
				end = false;
				break;
			}
		}
		store_walk_end(&walk);
		budget -= DESCENT_COST;
	}
	if (!end)
		return;
	check_tail(slot, queue_id, ready, snapshot, priority, position);
	priority_done = priority;
	walk_from = PG_INT64_MIN;
}

/*
 * Searches the index entries from walk_from up to the time `limit`, without it. Returns the time of
 * the first row that the snapshot shows, or DT_NOEND. Sets *end to false if it had to stop before
 * it has seen all entries.
 */
static TimestampTz
walk_times(StoreTable *t, int index, Snapshot snapshot, ScanKey keys, int n, int column,
		   TimestampTz limit, bool *end)
{
	StoreWalk walk;
	bool visible = false;
	TimestampTz at = DT_NOEND;
	TimestampTz start = walk_from;

	*end = true;
	ScanKeyInit(&keys[n++], column, BTLessStrategyNumber, F_TIMESTAMPTZ_LT,
				TimestampTzGetDatum(limit));
	if (start != PG_INT64_MIN)
		ScanKeyInit(&keys[n++], column, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
					TimestampTzGetDatum(start));
	store_walk_begin(&walk, t, index, snapshot, keys, n);
	while (*end && !visible && store_walk_next(&walk, &visible))
	{
		CHECK_FOR_INTERRUPTS();
		at = DatumGetTimestampTz(store_walk_key(&walk, column));
		/* The next transaction begins at this time again, so continue until the time changes. */
		*end = --budget > 0 || at <= start;
	}
	store_walk_end(&walk);
	budget -= DESCENT_COST;
	walk_from = at;
	return visible ? at : DT_NOEND;
}

/*
 * Searches the delayed tickets of a queue that are before its cursor. At the end, has the scheduler
 * look for the next due ticket of the queue, because the time that it knows may be wrong.
 */
static void
walk_delayed(QueueSlot *slot, int32 queue_id, StoreTable *delayed, Snapshot snapshot)
{
	ScanKeyData keys[3];
	TimestampTz cursor;
	TimestampTz found = DT_NOEND;
	bool end = true;

	SpinLockAcquire(&slot->mutex);
	cursor = slot->delayed_cursor;
	SpinLockRelease(&slot->mutex);
	if (!TIMESTAMP_IS_NOBEGIN(cursor))
	{
		ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
		found = walk_times(delayed, INDEX_DELAYED_DUE, snapshot, keys, 1, 2, cursor, &end);
		if (!end && TIMESTAMP_IS_NOEND(found))
			return;
	}
	SpinLockAcquire(&slot->mutex);
	if (slot->queue_id == queue_id && slot->db_oid == MyDatabaseId)
	{
		slot->delayed_low = Min(slot->delayed_low, found);
		slot->next_due = DT_NOBEGIN;
	}
	SpinLockRelease(&slot->mutex);
	next_lane();
}

/* Searches the queues from the current position on, as far as the budget allows. */
static void
walk_queues(TaskRun *task, StoreTable *ready, StoreTable *delayed, Snapshot snapshot)
{
	while (budget > 0 && slot_index < jobq_max_queues)
	{
		QueueSlot *slot = &jobq_queues[slot_index];
		int32 queue_id = slot->queue_id;
		int16 priority;

		CHECK_FOR_INTERRUPTS();
		if (!task_slot_is_ours(task, slot))
		{
			current_lane = NUM_LANES;
			next_lane();
		}
		else if (current_lane == NUM_LANES)
			walk_delayed(slot, queue_id, delayed, snapshot);
		else if (next_priority(ready, snapshot, queue_id, &priority))
			walk_priority(slot, queue_id, ready, snapshot, priority);
		else
			next_lane();
	}
	if (slot_index >= jobq_max_queues)
	{
		stage = STAGE_LEASES;
		walk_from = PG_INT64_MIN;
	}
}

/*
 * Searches a table for rows whose time is before the cursor, and announces to the scheduler when
 * the task for them is due. Returns true if the search has ended.
 */
static bool
walk_before_cursor(TaskRun *task, JobqTable which, int index, Snapshot snapshot,
				   const TimestampTz *shared_cursor, TaskId due_task)
{
	StoreTable *table = store_open(which);
	ScanKeyData keys[2];
	TimestampTz cursor;
	TimestampTz found = DT_NOEND;
	bool end = true;

	SpinLockAcquire(&task->db->mutex);
	cursor = *shared_cursor;
	SpinLockRelease(&task->db->mutex);
	if (!TIMESTAMP_IS_NOBEGIN(cursor))
		found = walk_times(table, index, snapshot, keys, 0, 1, cursor, &end);
	store_close(table);
	if (!end && TIMESTAMP_IS_NOEND(found))
		return false;
	shmem_tell_scheduler(task->db, due_task, Min(found, cursor));
	return true;
}

static void
walk_leases(TaskRun *task, Snapshot snapshot)
{
	if (!walk_before_cursor(task, TABLE_LEASE, INDEX_LEASE_UNTIL, snapshot, &task->db->lease_cursor,
							TASK_END_EXPIRED_LEASES))
		return;
	stage = STAGE_EXPIRIES;
	walk_from = PG_INT64_MIN;
}

/*
 * Searches for jobs whose time to live has ended. This also finds active jobs, which the task
 * expire_jobs then skips once more.
 */
static void
walk_expiries(TaskRun *task, Snapshot snapshot)
{
	if (!walk_before_cursor(task, TABLE_JOB, INDEX_JOB_EXPIRES, snapshot, &task->db->expiry_cursor,
							TASK_EXPIRE_JOBS))
		return;
	stage = STAGE_SECOND_LOOK;
	second_look_at = nsuspects > 0 ? clock_now() + SECOND_LOOK : DT_NOBEGIN;
}

/* Announces the suspects of which at least one ticket still exists. */
static void
second_look(StoreTable *ready, Snapshot snapshot)
{
	while (nsuspects > 0 && budget > 0)
	{
		Suspect *s = &suspects[--nsuspects];
		StoreScan scan;
		bool found;

		CHECK_FOR_INTERRUPTS();
		store_ready_scan(&scan, ready, snapshot, s->queue_id, s->lane, s->priority, s->lo, s->hi);
		found = store_scan_next(&scan);
		store_scan_end(&scan);
		budget -= DESCENT_COST;
		if (found)
			announce(s);
	}
}

/* Begins a search. */
static void
start(TaskRun *task)
{
	stage = STAGE_QUEUES;
	requested = false;
	slot_index = 0;
	current_lane = -1;
	next_lane();
	nsuspects = 0;
	time_used = 0;
	SpinLockAcquire(&task->db->mutex);
	task->db->rescan_activity = task->db->activity;
	/* In case this process ends before the search does. finish() sets the final time. */
	task->db->next_rescan = clock_now() + jobq_rescan_interval * USECS_PER_SEC;
	SpinLockRelease(&task->db->mutex);
}

/* Ends a search, and sets when the next one may begin. */
static void
finish(TaskRun *task)
{
	stage = STAGE_IDLE;
	SpinLockAcquire(&task->db->mutex);
	task->db->next_rescan =
		clock_now() + Max(jobq_rescan_interval * USECS_PER_SEC, REST_FACTOR * time_used);
	SpinLockRelease(&task->db->mutex);
}

/* Does one part of a search in a transaction, and begins a search if none is running. */
static void
run(TaskRun *task)
{
	TimestampTz began = clock_now();
	StoreTable *ready;
	StoreTable *delayed;
	Snapshot snapshot;

	requested |= stage != STAGE_IDLE && !TIMESTAMP_IS_NOEND(task->announced);
	if (!task_begin(task))
		return;
	if (stage == STAGE_IDLE)
		start(task);
	budget = RESCAN_WALK;
	ready = store_open(TABLE_READY);
	delayed = store_open(TABLE_DELAYED);
	snapshot = store_snapshot();
	if (stage == STAGE_QUEUES)
		walk_queues(task, ready, delayed, snapshot);
	else if (stage == STAGE_LEASES)
		walk_leases(task, snapshot);
	else if (stage == STAGE_EXPIRIES)
		walk_expiries(task, snapshot);
	else
		second_look(ready, snapshot);
	store_snapshot_done(snapshot);
	store_close(delayed);
	store_close(ready);
	task_end(task);
	time_used += max_int64(clock_now() - began, 0);
	if (stage == STAGE_SECOND_LOOK && nsuspects == 0)
		finish(task);
	if (stage == STAGE_SECOND_LOOK)
		task->next = second_look_at;
	else if (stage != STAGE_IDLE || requested)
		task->next = DT_NOBEGIN;
}

const SchedulerTask find_lost_tickets = {.name = "find lost tickets", .run = run, .due = due};
