/*-------------------------------------------------------------------------
 *
 * promote_due_jobs.c
 *		Promotes delayed tickets to ready when they come due.
 *
 * We scan the delayed ticket index separately for each queue. The three timestamps described in
 * due_scan.h are stored in the queue's slot, as delayed_cursor, earliest_new_due_at and
 * next_due_at.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

#include "base/clock.h"
#include "base/guc.h"
#include "base/minmax.h"
#include "jobs/claims/due_ticket.h"
#include "jobs/groups/group_hold.h"
#include "jobs/groups/group_ticket.h"
#include "maintenance/due_scan.h"
#include "maintenance/task.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "store/store_ticket.h"
#include "transaction/xact.h"

#define MAX_TICKETS_PER_XACT 500
#define MAX_QUEUES_PER_XACT 64
#define MAX_ENTRIES_PER_QUEUE 5000        /* index entries per transaction, including dead ones */
#define SLOTLESS_POLL_USECS USECS_PER_SEC /* polling interval for queues without a slot */

/* Hash table entry that tracks the pass over one queue's delayed tickets. */
typedef struct QueuePassEntry
{
	int32 queue_id; /* hash key */
	DueScanPass pass;
} QueuePassEntry;

/* Per-queue working state for the current transaction. */
typedef struct QueuePromotionState
{
	DueScanPass *pass;
	QueueSlot *slot; /* NULL if the queue has no slot */
	int32 queue_id;
	TimestampTz earliest_new_due_at; /* saved from the slot before we reset it */
	DueScanState scan_state;
	StoreTable *delayed_table;
	StoreTable *job_table; /* NULL until first needed */
	Snapshot snapshot;
	int capacity;       /* allocated length of tickets[] */
	int ntickets;       /* number of delayed tickets deleted */
	int64 first_job_id; /* first ticket's job ID, or 0 if none */
	Ticket *tickets;
} QueuePromotionState;

static HTAB *passes_by_queue = NULL; /* entries are QueuePassEntry */
static QueuePromotionState due_queues[MAX_QUEUES_PER_XACT];
static int num_due_queues = 0;
static int next_slot = 0; /* round-robin position in jobq_queues */
static TimestampTz next_slotless_scan_at = DT_NOBEGIN;

/* Find the pass state for a queue, creating it if necessary. */
static DueScanPass *
get_queue_pass(int32 queue_id)
{
	QueuePassEntry *state;
	bool found;

	if (passes_by_queue == NULL)
	{
		HASHCTL info = {.keysize = sizeof(int32),
						.entrysize = sizeof(QueuePassEntry),
						.hcxt = TopMemoryContext};

		passes_by_queue = hash_create("jobq passes over delayed tickets", 64, &info,
									  HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	state = hash_search(passes_by_queue, &queue_id, HASH_ENTER, &found);
	if (!found)
		state->pass = (DueScanPass) DUE_SCAN_PASS_INIT;
	return &state->pass;
}

/* Return the earliest due time of any delayed ticket in the database. */
static TimestampTz
next_due_time(TaskContext *task)
{
	TimestampTz due = DT_NOEND;

	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueSlot *slot = &jobq_queues[i];

		if (!task_owns_queue_slot(task, slot))
			continue;
		SpinLockAcquire(&slot->mutex);
		due = Min(due, slot->next_due_at);
		SpinLockRelease(&slot->mutex);
	}
	/* Queues without a slot have nowhere to record their due times, so we must poll them. */
	return task->db->queues_overflowed ? Min(due, next_slotless_scan_at) : due;
}

/* If the queue has a due ticket, add it to due_queues and consume its earliest_new_due_at. */
static void
add_queue_if_due(TaskContext *task, QueueSlot *slot, TimestampTz now)
{
	QueuePromotionState *state = &due_queues[num_due_queues];
	TimestampTz cursor = DT_NOBEGIN;
	bool is_due = false;

	if (!task_owns_queue_slot(task, slot) || slot->next_due_at > now)
		return;
	memset(state, 0, sizeof(*state));
	SpinLockAcquire(&slot->mutex);
	if (task_owns_queue_slot(task, slot) && slot->next_due_at <= now)
	{
		state->slot = slot;
		state->queue_id = slot->queue_id;
		cursor = slot->delayed_cursor;
		state->earliest_new_due_at = slot->earliest_new_due_at;
		slot->earliest_new_due_at = DT_NOEND;
		is_due = true;
	}
	SpinLockRelease(&slot->mutex);
	if (!is_due)
		return;
	num_due_queues++; /* from here on, the undo callback restores the slot on error */
	state->pass = get_queue_pass(state->queue_id);
	due_scan_begin(&state->scan_state, state->pass, cursor, state->earliest_new_due_at);
}

/* Check whether a job must wait before joining its group. If so, *until is the retry time. */
static bool
group_join_is_blocked(QueuePromotionState *state, Ticket *ticket, TimestampTz *until)
{
	text *key;
	TimestampTz since;

	if (!ticket->joins_group || !group_holds_exist())
		return false;
	key = due_ticket_group_key(&state->job_table, state->snapshot, ticket);
	since = key ? group_hold_check(state->queue_id, key, ticket->visible_at) : 0;
	*until = group_ticket_retry_time(since);
	return since != 0;
}

/*
 * Scan callback: delete a due ticket from the delayed table and collect it, unless it is locked or
 * has to be skipped for now. Returns false when the ticket array is full.
 */
static bool
remove_due_ticket(void *arg, TupleTableSlot *slot, TimestampTz visible_at)
{
	QueuePromotionState *state = arg;
	Ticket *ticket = &state->tickets[state->ntickets];
	TimestampTz until;
	TM_Result result;

	store_ticket_read(TABLE_DELAYED, slot, ticket);
	if (task_should_skip_item(ticket->job_id, &until) ||
		group_join_is_blocked(state, ticket, &until))
	{
		due_scan_skip(state->pass, visible_at, until);
		return true;
	}
	task_set_current_item(ticket->job_id);
	result = store_delete(state->delayed_table, &ticket->tid, false);
	task_set_current_item(0);
	if (result == TM_Ok)
		state->ntickets++;
	else if (result == TM_BeingModified || result == TM_WouldBlock)
		due_scan_skip_locked(state->pass, visible_at);
	return state->ntickets < state->capacity;
}

/* Promote up to "capacity" due tickets in one queue. Returns the number promoted. */
static int
promote_queue_tickets(TaskContext *task, QueuePromotionState *state, StoreTable *delayed,
					  StoreTable *ready, int capacity)
{
	DueScanSpec spec = {.table = delayed,
						.index = INDEX_DELAYED_DUE,
						.time_column = 2,
						.has_id_column = true,
						.max_entries = MAX_ENTRIES_PER_QUEUE,
						.callback = remove_due_ticket,
						.callback_arg = state};
	QueueInfo *queue = queue_by_id(state->queue_id);

	if (queue == NULL)
		return 0;
	ScanKeyInit(&spec.prefix_key, 1, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(state->queue_id));
	state->delayed_table = delayed;
	state->capacity = capacity;
	state->tickets = palloc(capacity * sizeof(Ticket));
	if (!state->pass->in_progress)
		group_holds_begin_pass(state->queue_id);
	state->snapshot = store_get_snapshot();
	due_scan_run(&state->scan_state, state->pass, &spec, state->snapshot, clock_now());
	store_release_snapshot(state->snapshot);
	store_close(state->job_table);
	state->first_job_id = state->ntickets > 0 ? state->tickets[0].job_id : 0;
	if (state->ntickets > 0)
		due_ticket_promote(task->db, queue, ready, state->tickets, state->ntickets);
	pfree(state->tickets);
	return state->ntickets;
}

/* After commit, store the new cursor and next due time in the queue's slot. */
static void
save_scan_progress(TaskContext *task, QueuePromotionState *state)
{
	QueueSlot *slot = state->slot;
	TimestampTz cursor;
	TimestampTz next;

	cursor = due_scan_end(&state->scan_state, state->pass, &next);
	if (!state->pass->in_progress)
		group_holds_end_pass(state->queue_id);
	if (slot == NULL)
		return;
	SpinLockAcquire(&slot->mutex);
	if (task_owns_queue_slot(task, slot) && slot->queue_id == state->queue_id)
	{
		slot->delayed_cursor = Min(cursor, slot->earliest_new_due_at);
		slot->next_due_at = Min(next, slot->earliest_new_due_at);
	}
	SpinLockRelease(&slot->mutex);
}

/*
 * Promote due tickets in queues that didn't get a shared memory slot. Returns the time at which to
 * poll again: DT_NOBEGIN for immediately, or DT_NOEND if every queue now has a slot.
 */
static TimestampTz
promote_in_slotless_queues(TaskContext *task, StoreTable *delayed, StoreTable *ready, int *capacity)
{
	int32 *ids;
	int n;
	TimestampTz next = DT_NOEND;

	/*
	 * Clear the flag before listing the queues. We may miss a queue that is created concurrently,
	 * but committing a delayed job to it will then set the flag again.
	 */
	task->db->queues_overflowed = false;
	pg_memory_barrier();
	n = queue_list_ids(task->run_context, &ids);
	for (int i = 0; i < n; i++)
	{
		QueueInfo *queue = queue_by_id(ids[i]);
		QueuePromotionState *state = &due_queues[num_due_queues];

		if (queue == NULL || queue->slot != NULL)
			continue;
		task->db->queues_overflowed = true;
		next = min_int64(next, clock_now() + SLOTLESS_POLL_USECS);
		if (*capacity <= 0 || num_due_queues == MAX_QUEUES_PER_XACT)
			return DT_NOBEGIN;
		memset(state, 0, sizeof(*state));
		num_due_queues++;
		state->queue_id = ids[i];
		state->pass = get_queue_pass(ids[i]);
		due_scan_begin(&state->scan_state, state->pass, DT_NOBEGIN, DT_NOEND);
		*capacity -= promote_queue_tickets(task, state, delayed, ready, *capacity);
	}
	return next;
}

/* Promote up to MAX_TICKETS_PER_XACT due tickets, from up to MAX_QUEUES_PER_XACT queues. */
static void
promote_due_jobs_run(TaskContext *task)
{
	StoreTable *delayed;
	StoreTable *ready;
	int limit = task_batch_size(MAX_TICKETS_PER_XACT);
	int capacity = limit;
	TimestampTz slotless = next_slotless_scan_at;

	num_due_queues = 0;
	if (!task_begin_xact(task))
		return;
	delayed = store_open(TABLE_DELAYED);
	ready = store_open(TABLE_READY);
	for (int i = 0; i < jobq_max_queues && capacity > 0 && num_due_queues < MAX_QUEUES_PER_XACT;
		 i++)
	{
		int before = num_due_queues;

		next_slot = (next_slot + 1) % jobq_max_queues;
		add_queue_if_due(task, &jobq_queues[next_slot], clock_now());
		if (num_due_queues > before)
			capacity -= promote_queue_tickets(task, &due_queues[before], delayed, ready, capacity);
	}
	if (capacity > 0 && num_due_queues < MAX_QUEUES_PER_XACT && task->db->queues_overflowed &&
		next_slotless_scan_at <= clock_now())
		slotless = promote_in_slotless_queues(task, delayed, ready, &capacity);
	store_close(ready);
	store_close(delayed);
	if (limit == 1 && capacity < limit)
		task_set_current_item(due_queues[num_due_queues - 1].first_job_id);
	task_commit_xact(task);
	for (int i = 0; i < num_due_queues; i++)
		save_scan_progress(task, &due_queues[i]);
	num_due_queues = 0;
	next_slotless_scan_at = TIMESTAMP_IS_NOEND(slotless) ? DT_NOBEGIN : slotless;
}

/*
 * Restore each slot's earliest_new_due_at after a failed run. We may also have failed partway
 * through the slotless queues, so set queues_overflowed to have them scanned again.
 */
static void
promote_due_jobs_undo(TaskContext *task)
{
	task->db->queues_overflowed = true;
	for (int i = 0; i < num_due_queues; i++)
	{
		QueuePromotionState *state = &due_queues[i];

		if (state->slot == NULL)
			continue;
		SpinLockAcquire(&state->slot->mutex);
		if (task_owns_queue_slot(task, state->slot) && state->slot->queue_id == state->queue_id)
			state->slot->earliest_new_due_at =
				Min(state->slot->earliest_new_due_at, state->earliest_new_due_at);
		SpinLockRelease(&state->slot->mutex);
	}
	num_due_queues = 0;
}

const SchedulerTask promote_due_jobs = {.name = "promote due jobs",
										.due_time = next_due_time,
										.run = promote_due_jobs_run,
										.undo = promote_due_jobs_undo};
