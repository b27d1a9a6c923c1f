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

#define MAX_ENTRIES_PER_XACT 5000 /* index entries in one transaction */
#define INDEX_DESCENT_COST 20     /* a search in the index costs as much as so many entries */
#define MAX_TAIL_ENTRIES 2000     /* index entries in one call of check_tail() */
#define MAX_CANDIDATES 256
#define RECHECK_DELAY_USECS USECS_PER_SEC /* pause before it */
#define IDLE_TIME_FACTOR 100 /* pause after a search, as a multiple of the time that it took */

typedef enum RescanStage
{
	STAGE_IDLE,
	STAGE_QUEUES,       /* ready and delayed tickets of each queue */
	STAGE_LEASES,       /* leases that have expired */
	STAGE_EXPIRED_JOBS, /* jobs whose time to live is over */
	STAGE_RECHECK       /* announces the tickets that are still there */
} RescanStage;

/* Tickets that are before the start of a cursor, and which claims may not know. */
typedef struct LostTicketCandidate
{
	QueueSlot *slot;
	int32 queue_id;
	int16 lane;
	int16 priority;
	int64 lo; /* the first and the last sequence number */
	int64 hi;
} LostTicketCandidate;

/* The position of the running search, which takes many transactions. */
static RescanStage stage = STAGE_IDLE;
static int slot_index;            /* the current queue, in jobq_queues */
static int current_lane;          /* NUM_LANES: the delayed tickets of the queue */
static int last_scanned_priority; /* all priorities of the lane up to this one are searched */
static int64 resume_key;          /* the sequence number or time that the search has reached */
static int32 resume_queue_id;     /* queue and priority to which resume_key belongs */
static int16 resume_priority;
static int64 elapsed_usecs; /* by this search, in microseconds */
static TimestampTz recheck_at;
static LostTicketCandidate lost_candidates[MAX_CANDIDATES];
static int num_lost_candidates;
static int entry_budget;              /* index entries that this transaction may still read */
static bool rescan_requested = false; /* another search was requested during this one */

/*
 * Returns when the next search begins. There is none if nothing was committed since the last one.
 */
static TimestampTz
next_due_time(TaskContext *task)
{
	TimestampTz due = DT_NOEND;

	if (stage != STAGE_IDLE || jobq_rescan_interval == 0)
		return DT_NOEND;
	SpinLockAcquire(&task->db->mutex);
	if (task->db->activity_count != task->db->activity_at_rescan)
		due = task->db->next_rescan_at;
	SpinLockRelease(&task->db->mutex);
	return due;
}

/* Advances to the next lane of the queue, to its delayed tickets, or to the next queue. */
static void
next_lane(void)
{
	last_scanned_priority = PG_INT16_MIN - 1;
	resume_key = PG_INT64_MIN;
	if (++current_lane > NUM_LANES)
	{
		current_lane = 0;
		slot_index++;
	}
}

/* Announces tickets again, unless an open interval of the cursor contains them already. */
static void
republish_tickets(LostTicketCandidate *cand)
{
	CursorScan scan;

	if (cand->slot->queue_id != cand->queue_id || cand->slot->db_oid != MyDatabaseId)
		return;
	(void) claim_cursor_open(cand->slot, cand->queue_id, cand->lane, cand->priority, &scan);
	if (claim_cursor_in_open_interval(&scan, cand->lo, cand->hi))
		return;
	claim_cursor_publish(cand->slot, cand->lane, cand->priority, cand->lo, cand->hi);
	queue_waiters_wake_all(&cand->slot->waiters);
}

/*
 * Adds a ticket that is before the cursor to the suspects. If the array is full, extends the last
 * entry, or announces it to free an entry.
 */
static void
add_candidate(QueueSlot *slot, int32 queue_id, int16 priority, int64 seq)
{
	LostTicketCandidate *cand =
		num_lost_candidates > 0 ? &lost_candidates[num_lost_candidates - 1] : NULL;
	bool same =
		cand && cand->slot == slot && cand->lane == current_lane && cand->priority == priority;

	if (same && (cand->hi + 1 == seq || num_lost_candidates == MAX_CANDIDATES))
		cand->hi = seq;
	else
	{
		if (num_lost_candidates == MAX_CANDIDATES)
			republish_tickets(&lost_candidates[--num_lost_candidates]);
		cand = &lost_candidates[num_lost_candidates++];
		cand->slot = slot;
		cand->queue_id = queue_id;
		cand->lane = current_lane;
		cand->priority = priority;
		cand->lo = cand->hi = seq;
	}
}

/* Sets the scan keys for a lane of a queue, and returns their number. */
static int
init_lane_scan_keys(ScanKey keys, int32 queue_id, int lane)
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
	StoreEntryScan entry_scan;
	int n = init_lane_scan_keys(keys, queue_id, current_lane);
	bool visible;
	bool found;

	if (last_scanned_priority >= PG_INT16_MIN)
		ScanKeyInit(&keys[n++], 3, BTGreaterStrategyNumber, F_INT2GT,
					Int16GetDatum((int16) last_scanned_priority));
	store_entry_scan_begin(&entry_scan, ready, INDEX_READY_SCAN, snapshot, keys, n);
	found = store_entry_scan_next(&entry_scan, &visible);
	if (found)
		*priority = DatumGetInt16(store_entry_get_key(&entry_scan, 3));
	store_entry_scan_end(&entry_scan);
	entry_budget -= INDEX_DESCENT_COST;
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
	StoreEntryScan entry_scan;
	CursorScan scan;
	int n = init_lane_scan_keys(keys, queue_id, current_lane);
	bool visible = false;
	int64 seq = 0;

	if (claim_cursor_next_priority(slot, queue_id, current_lane, priority - 1, &scan) &&
		scan.priority == priority)
		return;
	ScanKeyInit(&keys[n++], 3, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(priority));
	if (position != PG_INT64_MIN)
		ScanKeyInit(&keys[n++], 4, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(position));
	store_entry_scan_begin(&entry_scan, ready, INDEX_READY_SCAN, snapshot, keys, n);
	while (!visible && entry_scan.nentries < MAX_TAIL_ENTRIES &&
		   store_entry_scan_next(&entry_scan, &visible))
		seq = DatumGetInt64(store_entry_get_key(&entry_scan, 4));
	entry_budget -= entry_scan.nentries + INDEX_DESCENT_COST;
	if (entry_scan.nentries > 0 && (visible || entry_scan.nentries == MAX_TAIL_ENTRIES))
	{
		claim_cursor_publish(slot, current_lane, priority, seq, seq);
		queue_waiters_wake_all(&slot->waiters);
	}
	store_entry_scan_end(&entry_scan);
}

/*
 * Searches one priority of a lane: the tickets before its cursor, then those behind it
 * (check_tail). Stops when the budget is used up, and continues in the next transaction.
 */
static void
scan_priority(QueueSlot *slot, int32 queue_id, StoreTable *ready, Snapshot snapshot, int16 priority)
{
	ScanKeyData keys[5];
	StoreEntryScan entry_scan;
	int n = init_lane_scan_keys(keys, queue_id, current_lane);
	CursorScan cursor;
	int64 position =
		claim_cursor_find(slot, current_lane, priority, &cursor) ? cursor.start_seq : PG_INT64_MIN;
	bool visible;
	bool complete = true;

	if (resume_queue_id != queue_id || resume_priority != priority)
		resume_key = PG_INT64_MIN;
	resume_queue_id = queue_id;
	resume_priority = priority;
	if (position != PG_INT64_MIN)
	{
		ScanKeyInit(&keys[n++], 3, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(priority));
		ScanKeyInit(&keys[n++], 4, BTLessStrategyNumber, F_INT8LT, Int64GetDatum(position));
		if (resume_key != PG_INT64_MIN)
			ScanKeyInit(&keys[n++], 4, BTGreaterStrategyNumber, F_INT8GT,
						Int64GetDatum(resume_key));
		store_entry_scan_begin(&entry_scan, ready, INDEX_READY_SCAN, snapshot, keys, n);
		while (store_entry_scan_next(&entry_scan, &visible))
		{
			CHECK_FOR_INTERRUPTS();
			resume_key = DatumGetInt64(store_entry_get_key(&entry_scan, 4));
			if (visible && !claim_cursor_in_open_interval(&cursor, resume_key, resume_key))
				add_candidate(slot, queue_id, priority, resume_key);
			if (--entry_budget <= 0)
			{
				complete = false;
				break;
			}
		}
		store_entry_scan_end(&entry_scan);
		entry_budget -= INDEX_DESCENT_COST;
	}
	if (!complete)
		return;
	check_tail(slot, queue_id, ready, snapshot, priority, position);
	last_scanned_priority = priority;
	resume_key = PG_INT64_MIN;
}

/*
 * Searches the index entries from resume_key up to the time `limit`, without it. Returns the time of
 * the first row that the snapshot shows, or DT_NOEND. Sets *end to false if it had to stop before
 * it has seen all entries.
 */
static TimestampTz
scan_time_index(StoreTable *t, int index, Snapshot snapshot, ScanKey keys, int n, int column,
				TimestampTz limit, bool *complete)
{
	StoreEntryScan entry_scan;
	bool visible = false;
	TimestampTz at = DT_NOEND;
	TimestampTz start = resume_key;

	*complete = true;
	ScanKeyInit(&keys[n++], column, BTLessStrategyNumber, F_TIMESTAMPTZ_LT,
				TimestampTzGetDatum(limit));
	if (start != PG_INT64_MIN)
		ScanKeyInit(&keys[n++], column, BTGreaterEqualStrategyNumber, F_TIMESTAMPTZ_GE,
					TimestampTzGetDatum(start));
	store_entry_scan_begin(&entry_scan, t, index, snapshot, keys, n);
	while (*complete && !visible && store_entry_scan_next(&entry_scan, &visible))
	{
		CHECK_FOR_INTERRUPTS();
		at = DatumGetTimestampTz(store_entry_get_key(&entry_scan, column));
		/* The next transaction begins at this time again, so continue until the time changes. */
		*complete = --entry_budget > 0 || at <= start;
	}
	store_entry_scan_end(&entry_scan);
	entry_budget -= INDEX_DESCENT_COST;
	resume_key = at;
	return visible ? at : DT_NOEND;
}

/*
 * Searches the delayed tickets of a queue that are before its cursor. At the end, has the scheduler
 * look for the next due ticket of the queue, because the time that it knows may be wrong.
 */
static void
scan_delayed_tickets(QueueSlot *slot, int32 queue_id, StoreTable *delayed, Snapshot snapshot)
{
	ScanKeyData keys[3];
	TimestampTz cursor;
	TimestampTz found = DT_NOEND;
	bool complete = true;

	SpinLockAcquire(&slot->mutex);
	cursor = slot->delayed_cursor;
	SpinLockRelease(&slot->mutex);
	if (!TIMESTAMP_IS_NOBEGIN(cursor))
	{
		ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
		found =
			scan_time_index(delayed, INDEX_DELAYED_DUE, snapshot, keys, 1, 2, cursor, &complete);
		if (!complete && TIMESTAMP_IS_NOEND(found))
			return;
	}
	SpinLockAcquire(&slot->mutex);
	if (slot->queue_id == queue_id && slot->db_oid == MyDatabaseId)
	{
		slot->earliest_new_due_at = Min(slot->earliest_new_due_at, found);
		slot->next_due_at = DT_NOBEGIN;
	}
	SpinLockRelease(&slot->mutex);
	next_lane();
}

/* Searches the queues from the current position on, as far as the budget allows. */
static void
scan_queues(TaskContext *task, StoreTable *ready, StoreTable *delayed, Snapshot snapshot)
{
	while (entry_budget > 0 && slot_index < jobq_max_queues)
	{
		QueueSlot *slot = &jobq_queues[slot_index];
		int32 queue_id = slot->queue_id;
		int16 priority;

		CHECK_FOR_INTERRUPTS();
		if (!task_owns_slot(task, slot))
		{
			current_lane = NUM_LANES;
			next_lane();
		}
		else if (current_lane == NUM_LANES)
			scan_delayed_tickets(slot, queue_id, delayed, snapshot);
		else if (next_priority(ready, snapshot, queue_id, &priority))
			scan_priority(slot, queue_id, ready, snapshot, priority);
		else
			next_lane();
	}
	if (slot_index >= jobq_max_queues)
	{
		stage = STAGE_LEASES;
		resume_key = PG_INT64_MIN;
	}
}

/*
 * Searches a table for rows whose time is before the cursor, and announces to the scheduler when
 * the task for them is due. Returns true if the search has ended.
 */
static bool
scan_behind_cursor(TaskContext *task, JobqTable table_id, int index, Snapshot snapshot,
				   const TimestampTz *shared_cursor, TaskId due_task)
{
	StoreTable *table = store_open(table_id);
	ScanKeyData keys[2];
	TimestampTz cursor;
	TimestampTz found = DT_NOEND;
	bool complete = true;

	SpinLockAcquire(&task->db->mutex);
	cursor = *shared_cursor;
	SpinLockRelease(&task->db->mutex);
	if (!TIMESTAMP_IS_NOBEGIN(cursor))
		found = scan_time_index(table, index, snapshot, keys, 0, 1, cursor, &complete);
	store_close(table);
	if (!complete && TIMESTAMP_IS_NOEND(found))
		return false;
	shmem_request_task(task->db, due_task, Min(found, cursor));
	return true;
}

static void
scan_leases(TaskContext *task, Snapshot snapshot)
{
	if (!scan_behind_cursor(task, TABLE_LEASE, INDEX_LEASE_UNTIL, snapshot, &task->db->lease_cursor,
							TASK_RECLAIM_EXPIRED_LEASES))
		return;
	stage = STAGE_EXPIRED_JOBS;
	resume_key = PG_INT64_MIN;
}

/*
 * Searches for jobs whose time to live has ended. This also finds active jobs, which the task
 * expire_jobs then skips once more.
 */
static void
scan_expired_jobs(TaskContext *task, Snapshot snapshot)
{
	if (!scan_behind_cursor(task, TABLE_JOB, INDEX_JOB_EXPIRES, snapshot, &task->db->expiry_cursor,
							TASK_EXPIRE_JOBS))
		return;
	stage = STAGE_RECHECK;
	recheck_at = num_lost_candidates > 0 ? clock_now() + RECHECK_DELAY_USECS : DT_NOBEGIN;
}

/* Announces the suspects of which at least one ticket still exists. */
static void
recheck_candidates(StoreTable *ready, Snapshot snapshot)
{
	while (num_lost_candidates > 0 && entry_budget > 0)
	{
		LostTicketCandidate *cand = &lost_candidates[--num_lost_candidates];
		StoreScan scan;
		bool found;

		CHECK_FOR_INTERRUPTS();
		store_ready_scan(&scan, ready, snapshot, cand->queue_id, cand->lane, cand->priority,
						 cand->lo, cand->hi);
		found = store_scan_next(&scan);
		store_scan_end(&scan);
		entry_budget -= INDEX_DESCENT_COST;
		if (found)
			republish_tickets(cand);
	}
}

/* Begins a search. */
static void
start_rescan(TaskContext *task)
{
	stage = STAGE_QUEUES;
	rescan_requested = false;
	slot_index = 0;
	current_lane = -1;
	next_lane();
	num_lost_candidates = 0;
	elapsed_usecs = 0;
	SpinLockAcquire(&task->db->mutex);
	task->db->activity_at_rescan = task->db->activity_count;
	/* In case this process ends before the search does. finish() sets the final time. */
	task->db->next_rescan_at = clock_now() + jobq_rescan_interval * USECS_PER_SEC;
	SpinLockRelease(&task->db->mutex);
}

/* Ends a search, and sets when the next one may begin. */
static void
finish_rescan(TaskContext *task)
{
	stage = STAGE_IDLE;
	SpinLockAcquire(&task->db->mutex);
	task->db->next_rescan_at =
		clock_now() + Max(jobq_rescan_interval * USECS_PER_SEC, IDLE_TIME_FACTOR * elapsed_usecs);
	SpinLockRelease(&task->db->mutex);
}

/* Does one part of a search in a transaction, and begins a search if none is running. */
static void
find_lost_tickets_run(TaskContext *task)
{
	TimestampTz start_time = clock_now();
	StoreTable *ready;
	StoreTable *delayed;
	Snapshot snapshot;

	rescan_requested |= stage != STAGE_IDLE && !TIMESTAMP_IS_NOEND(task->requested_run_at);
	if (!task_begin_xact(task))
		return;
	if (stage == STAGE_IDLE)
		start_rescan(task);
	entry_budget = MAX_ENTRIES_PER_XACT;
	ready = store_open(TABLE_READY);
	delayed = store_open(TABLE_DELAYED);
	snapshot = store_get_snapshot();
	if (stage == STAGE_QUEUES)
		scan_queues(task, ready, delayed, snapshot);
	else if (stage == STAGE_LEASES)
		scan_leases(task, snapshot);
	else if (stage == STAGE_EXPIRED_JOBS)
		scan_expired_jobs(task, snapshot);
	else
		recheck_candidates(ready, snapshot);
	store_release_snapshot(snapshot);
	store_close(delayed);
	store_close(ready);
	task_commit_xact(task);
	elapsed_usecs += max_int64(clock_now() - start_time, 0);
	if (stage == STAGE_RECHECK && num_lost_candidates == 0)
		finish_rescan(task);
	if (stage == STAGE_RECHECK)
		task->next_run_at = recheck_at;
	else if (stage != STAGE_IDLE || rescan_requested)
		task->next_run_at = DT_NOBEGIN;
}

const SchedulerTask find_lost_tickets = {.name = "find lost tickets",
										 .run = find_lost_tickets_run,
										 .due_time = next_due_time};
