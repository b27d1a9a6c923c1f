/*-------------------------------------------------------------------------
 *
 * find_lost_tickets.c
 *		Periodically rescans for tickets that the shared memory cursors have missed.
 *
 * Claims start scanning at a cursor, as do the tasks that handle delayed tickets, leases and TTLs.
 * If a ticket commits behind the cursor without being published (as happens with COMMIT PREPARED),
 * they will never find it. This task therefore scans the index ranges behind the cursors, a few
 * thousand entries per transaction. A ticket found there may belong to a commit that is just about
 * to publish it, so we recheck a second later and publish only the tickets that still exist.
 *
 * A rescan starts only if there has been activity since the last one, and rescans take up at most
 * 1% of elapsed time.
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
#include "store/store_entry_scan.h"
#include "store/store_ticket.h"

#define MAX_ENTRIES_PER_XACT 5000 /* index entry budget per transaction */
#define INDEX_DESCENT_COST 20     /* cost of one index descent, in entries */
#define MAX_TAIL_ENTRIES 2000     /* index entries per check_tickets_past_cursor() call */
#define MAX_CANDIDATES 256
#define RECHECK_DELAY_USECS USECS_PER_SEC /* delay before STAGE_RECHECK */
#define IDLE_TIME_FACTOR 100              /* minimum ratio of idle time to rescan time */

typedef enum RescanStage
{
	STAGE_IDLE,
	STAGE_QUEUES,       /* each queue's ready and delayed tickets */
	STAGE_LEASES,       /* expired leases */
	STAGE_EXPIRED_JOBS, /* jobs whose TTL has run out */
	STAGE_RECHECK       /* publish the candidates that still exist */
} RescanStage;

/* A range of tickets behind a claim cursor, which claims may have missed. */
typedef struct LostTicketCandidate
{
	QueueSlot *slot;
	int32 queue_id;
	int16 lane;
	int16 priority;
	int64 lo; /* inclusive range of sequence numbers */
	int64 hi;
} LostTicketCandidate;

/* State of the current rescan, which spans many transactions. */
static RescanStage stage = STAGE_IDLE;
static int slot_index;            /* current queue's index in jobq_queues */
static int current_lane;          /* NUM_LANES stands for the delayed tickets */
static int last_scanned_priority; /* last priority fully scanned in this lane */
static int64 resume_key;          /* sequence number or timestamp to resume from */
static int32 resume_queue_id;     /* queue and priority that resume_key applies to */
static int16 resume_priority;
static int64 elapsed_usecs; /* time spent on this rescan so far */
static TimestampTz recheck_at;
static LostTicketCandidate lost_candidates[MAX_CANDIDATES];
static int num_lost_candidates;
static int entry_budget;              /* index entries left for this transaction */
static bool rescan_requested = false; /* another rescan was requested during this one */

/*
 * Return the time at which the next rescan is due, or DT_NOEND if there has been no activity since
 * the previous rescan.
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

/* Advance to the queue's next lane, then to its delayed tickets, then to the next queue. */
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

/* Publish a ticket range to its claim cursor, unless the cursor is already due to rescan it. */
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
 * Remember a ticket that we found behind the cursor. If the array is full, widen the last range if
 * possible, or else publish that range now to free its entry.
 */
static void
add_lost_ticket_candidate(QueueSlot *slot, int32 queue_id, int16 priority, int64 seq)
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

/* Initialize the scan keys that select one lane of a queue. Returns the number of keys. */
static int
init_lane_scan_keys(ScanKey keys, int32 queue_id, int lane)
{
	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(lane));
	return 2;
}

/*
 * Find the next priority in the current lane that has any index entries, live or dead. Returns
 * false if there is none.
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
 * If the cursor is exhausted or missing, verify that there really are no tickets at or after
 * "position", and publish the first one if there are. If we hit the scan limit having seen only
 * dead entries, publish the last of those so that claims continue from there.
 */
static void
check_tickets_past_cursor(QueueSlot *slot, int32 queue_id, StoreTable *ready, Snapshot snapshot,
						  int16 priority, int64 position)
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
 * Scan one priority in the current lane: first the range that its cursor has passed, then the rest
 * with check_tickets_past_cursor(). If the budget runs out, we resume in the next transaction.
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
				add_lost_ticket_candidate(slot, queue_id, priority, resume_key);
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
	check_tickets_past_cursor(slot, queue_id, ready, snapshot, priority, position);
	last_scanned_priority = priority;
	resume_key = PG_INT64_MIN;
}

/*
 * Scan a time-ordered index from resume_key up to, but not including, limit. Returns the timestamp
 * of the first visible row, or DT_NOEND if there is none. Sets *complete to false if the budget ran
 * out.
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
		/* We will resume at this timestamp, so get past the start time to guarantee progress. */
		*complete = --entry_budget > 0 || at <= start;
	}
	store_entry_scan_end(&entry_scan);
	entry_budget -= INDEX_DESCENT_COST;
	resume_key = at;
	return visible ? at : DT_NOEND;
}

/*
 * Look for delayed tickets behind a queue's cursor. When done, make the scheduler recompute the
 * queue's next due time, since the cached value may be wrong.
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

/* Continue scanning the queues until we finish or run out of budget. */
static void
scan_queues(TaskContext *task, StoreTable *ready, StoreTable *delayed, Snapshot snapshot)
{
	while (entry_budget > 0 && slot_index < jobq_max_queues)
	{
		QueueSlot *slot = &jobq_queues[slot_index];
		int32 queue_id = slot->queue_id;
		int16 priority;

		CHECK_FOR_INTERRUPTS();
		if (!task_owns_queue_slot(task, slot))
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
 * Look for rows behind due_task's cursor, and ask that task to resume from the earliest one found.
 * Returns true if the scan is finished.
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
 * Look for missed jobs whose TTL has run out. This also turns up active jobs, but the expire_jobs
 * task will just skip them again.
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

/* Publish each candidate range that still contains a ticket. */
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
	/* Provisional value, in case we exit before finish_rescan() sets the real one. */
	task->db->next_rescan_at = clock_now() + jobq_rescan_interval * USECS_PER_SEC;
	SpinLockRelease(&task->db->mutex);
}

/* Finish the rescan, and set the earliest time for the next one. */
static void
finish_rescan(TaskContext *task)
{
	stage = STAGE_IDLE;
	SpinLockAcquire(&task->db->mutex);
	task->db->next_rescan_at =
		clock_now() + Max(jobq_rescan_interval * USECS_PER_SEC, IDLE_TIME_FACTOR * elapsed_usecs);
	SpinLockRelease(&task->db->mutex);
}

/* Do one transaction's worth of rescanning, starting a new rescan if none is in progress. */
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
