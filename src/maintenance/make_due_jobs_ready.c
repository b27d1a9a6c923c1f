/*-------------------------------------------------------------------------
 *
 * make_due_jobs_ready.c
 *		Makes delayed tickets ready when they are due.
 *
 * Each queue has its own walk over the index of delayed tickets (due_walk.h). Its times are in the
 * slot of the queue: delayed_cursor, delayed_low (the announced time) and next_due.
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
#include "maintenance/due_walk.h"
#include "maintenance/task.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "transaction/xact.h"

#define MAX_TICKETS 500 /* in one transaction */
#define MAX_QUEUES 64   /* in one transaction */
#define MAX_WALK 5000   /* index entries of one queue in one transaction, dead ones included */
#define SLOTLESS_PAUSE USECS_PER_SEC /* between searches in queues without a slot */

/* The pass over the delayed tickets of a queue. */
typedef struct QueuePass
{
	int32 queue_id; /* hash key */
	DuePass pass;
} QueuePass;

/* A queue whose tickets the running transaction makes ready. */
typedef struct DueQueue
{
	DuePass *pass;
	QueueSlot *slot; /* NULL: the queue has none */
	int32 queue_id;
	TimestampTz announced; /* the announced time, taken out of the slot */
	DueLook look;
	StoreTable *delayed;
	StoreTable *job; /* NULL: not open */
	Snapshot snapshot;
	int capacity;    /* for so many tickets */
	int ntickets;    /* number of tickets deleted from delayed */
	int64 first_job; /* job of the first ticket; 0: none */
	Ticket *tickets;
} DueQueue;

static HTAB *passes = NULL; /* of QueuePass */
static DueQueue due_queues[MAX_QUEUES];
static int ndue = 0;
static int next_slot = 0; /* the last slot that a run has looked at: the next one resumes there */
static TimestampTz slotless_due = DT_NOBEGIN; /* the next search in queues without a slot */

/* Returns the pass of a queue. Creates it if there is none. */
static DuePass *
pass_of(int32 queue_id)
{
	QueuePass *state;
	bool found;

	if (passes == NULL)
	{
		HASHCTL info = {
			.keysize = sizeof(int32), .entrysize = sizeof(QueuePass), .hcxt = TopMemoryContext};

		passes = hash_create("jobq passes over delayed tickets", 64, &info,
							 HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	state = hash_search(passes, &queue_id, HASH_ENTER, &found);
	if (!found)
		state->pass = (DuePass) DUE_PASS_INIT;
	return &state->pass;
}

/* Returns when the earliest delayed ticket of the database is due. */
static TimestampTz
due(TaskRun *task)
{
	TimestampTz due = DT_NOEND;

	for (int i = 0; i < jobq_max_queues; i++)
	{
		QueueSlot *slot = &jobq_queues[i];

		if (!task_slot_is_ours(task, slot))
			continue;
		SpinLockAcquire(&slot->mutex);
		due = Min(due, slot->next_due);
		SpinLockRelease(&slot->mutex);
	}
	/* Commits cannot announce the tickets of queues without a slot to the scheduler. */
	return task->db->queues_overflowed ? Min(due, slotless_due) : due;
}

/*
 * Adds a queue to due_queues if one of its tickets is due, and takes the announced time out of its
 * slot.
 */
static void
take_slot(TaskRun *task, QueueSlot *slot, TimestampTz now)
{
	DueQueue *d = &due_queues[ndue];
	TimestampTz cursor = DT_NOBEGIN;
	bool taken = false;

	if (!task_slot_is_ours(task, slot) || slot->next_due > now)
		return;
	memset(d, 0, sizeof(*d));
	SpinLockAcquire(&slot->mutex);
	if (task_slot_is_ours(task, slot) && slot->next_due <= now)
	{
		d->slot = slot;
		d->queue_id = slot->queue_id;
		cursor = slot->delayed_cursor;
		d->announced = slot->delayed_low;
		slot->delayed_low = DT_NOEND;
		taken = true;
	}
	SpinLockRelease(&slot->mutex);
	if (!taken)
		return;
	ndue++; /* from now on, undo() puts back the announced time */
	d->pass = pass_of(d->queue_id);
	due_walk_begin(&d->look, d->pass, cursor, d->announced);
}

/* Returns true if a job cannot join its group now, and sets *until to when to try again. */
static bool
is_held(DueQueue *d, Ticket *ticket, TimestampTz *until)
{
	text *key;
	TimestampTz since;

	if (!ticket->joins || !group_holds_exist())
		return false;
	key = due_ticket_group_key(&d->job, d->snapshot, ticket);
	since = key ? group_hold_check(d->queue_id, key, ticket->visible_at) : 0;
	*until = group_ticket_retry_at(since);
	return since != 0;
}

/*
 * Deletes a ticket that is due from delayed. Leaves it if another transaction has locked it, or if
 * the task must skip it. Returns false if the array of tickets is full.
 */
static bool
take_ticket(void *arg, TupleTableSlot *slot, TimestampTz visible_at)
{
	DueQueue *d = arg;
	Ticket *ticket = &d->tickets[d->ntickets];
	TimestampTz until;
	TM_Result result;

	store_ticket_read(TABLE_DELAYED, slot, ticket);
	if (task_is_skipped(ticket->job_id, &until) || is_held(d, ticket, &until))
	{
		due_walk_leave(d->pass, visible_at, until);
		return true;
	}
	task_working_on(ticket->job_id);
	result = store_delete(d->delayed, &ticket->tid, false);
	task_working_on(0);
	if (result == TM_Ok)
		d->ntickets++;
	else if (result == TM_BeingModified || result == TM_WouldBlock)
		due_walk_leave_busy(d->pass, visible_at);
	return d->ntickets < d->capacity;
}

/* Makes at most `capacity` due tickets of one queue ready, and returns their number. */
static int
make_ready(TaskRun *task, DueQueue *d, StoreTable *delayed, StoreTable *ready, int capacity)
{
	DueWalk walk = {.table = delayed,
					.index = INDEX_DELAYED_DUE,
					.column = 2,
					.has_id = true,
					.limit = MAX_WALK,
					.take = take_ticket,
					.arg = d};
	QueueInfo *queue = queue_by_id(d->queue_id);

	if (queue == NULL)
		return 0;
	ScanKeyInit(&walk.prefix, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(d->queue_id));
	d->delayed = delayed;
	d->capacity = capacity;
	d->tickets = palloc(capacity * sizeof(Ticket));
	if (!d->pass->running)
		group_holds_begin_pass(d->queue_id);
	d->snapshot = store_snapshot();
	due_walk_run(&d->look, d->pass, &walk, d->snapshot, clock_now());
	store_snapshot_done(d->snapshot);
	store_close(d->job);
	d->first_job = d->ntickets > 0 ? d->tickets[0].job_id : 0;
	if (d->ntickets > 0)
		due_ticket_make_ready(task->db, queue, ready, d->tickets, d->ntickets);
	pfree(d->tickets);
	return d->ntickets;
}

/* Stores the new times in the slot of the queue, after the commit. */
static void
apply(TaskRun *task, DueQueue *d)
{
	QueueSlot *slot = d->slot;
	TimestampTz cursor;
	TimestampTz next;

	cursor = due_walk_end(&d->look, d->pass, &next);
	if (!d->pass->running)
		group_holds_end_pass(d->queue_id);
	if (slot == NULL)
		return;
	SpinLockAcquire(&slot->mutex);
	if (task_slot_is_ours(task, slot) && slot->queue_id == d->queue_id)
	{
		slot->delayed_cursor = Min(cursor, slot->delayed_low);
		slot->next_due = Min(next, slot->delayed_low);
	}
	SpinLockRelease(&slot->mutex);
}

/*
 * Makes due tickets ready in queues that have no slot, because there are more queues than slots.
 * Returns when to search again: DT_NOBEGIN means at once, DT_NOEND that all queues have a slot.
 */
static TimestampTz
make_slotless_ready(TaskRun *task, StoreTable *delayed, StoreTable *ready, int *capacity)
{
	int32 *ids;
	int n;
	TimestampTz next = DT_NOEND;

	/*
	 * This comes before the search, which does not see queues whose creation is committed later.
	 * The next commit of a delayed job into such a queue sets the flag again.
	 */
	task->db->queues_overflowed = false;
	pg_memory_barrier();
	n = queue_ids(task->cycle, &ids);
	for (int i = 0; i < n; i++)
	{
		QueueInfo *queue = queue_by_id(ids[i]);
		DueQueue *d = &due_queues[ndue];

		if (queue == NULL || queue->slot != NULL)
			continue;
		task->db->queues_overflowed = true;
		next = min_int64(next, clock_now() + SLOTLESS_PAUSE);
		if (*capacity <= 0 || ndue == MAX_QUEUES)
			return DT_NOBEGIN;
		memset(d, 0, sizeof(*d));
		ndue++;
		d->queue_id = ids[i];
		d->pass = pass_of(ids[i]);
		due_walk_begin(&d->look, d->pass, DT_NOBEGIN, DT_NOEND);
		*capacity -= make_ready(task, d, delayed, ready, *capacity);
	}
	return next;
}

/* Makes due tickets ready, at most MAX_TICKETS of at most MAX_QUEUES queues. */
static void
run(TaskRun *task)
{
	StoreTable *delayed;
	StoreTable *ready;
	int limit = task_batch(MAX_TICKETS);
	int capacity = limit;
	TimestampTz slotless = slotless_due;

	ndue = 0;
	if (!task_begin(task))
		return;
	delayed = store_open(TABLE_DELAYED);
	ready = store_open(TABLE_READY);
	for (int i = 0; i < jobq_max_queues && capacity > 0 && ndue < MAX_QUEUES; i++)
	{
		int before = ndue;

		next_slot = (next_slot + 1) % jobq_max_queues;
		take_slot(task, &jobq_queues[next_slot], clock_now());
		if (ndue > before)
			capacity -= make_ready(task, &due_queues[before], delayed, ready, capacity);
	}
	if (capacity > 0 && ndue < MAX_QUEUES && task->db->queues_overflowed &&
		slotless_due <= clock_now())
		slotless = make_slotless_ready(task, delayed, ready, &capacity);
	store_close(ready);
	store_close(delayed);
	if (limit == 1 && capacity < limit)
		task_working_on(due_queues[ndue - 1].first_job);
	task_end(task);
	for (int i = 0; i < ndue; i++)
		apply(task, &due_queues[i]);
	ndue = 0;
	slotless_due = TIMESTAMP_IS_NOEND(slotless) ? DT_NOBEGIN : slotless;
}

/*
 * Puts the announced times back into the slots after a failed run. It may have ended its search for
 * queues without a slot too early, so the next run searches again.
 */
static void
undo(TaskRun *task)
{
	task->db->queues_overflowed = true;
	for (int i = 0; i < ndue; i++)
	{
		DueQueue *d = &due_queues[i];

		if (d->slot == NULL)
			continue;
		SpinLockAcquire(&d->slot->mutex);
		if (task_slot_is_ours(task, d->slot) && d->slot->queue_id == d->queue_id)
			d->slot->delayed_low = Min(d->slot->delayed_low, d->announced);
		SpinLockRelease(&d->slot->mutex);
	}
	ndue = 0;
}

const SchedulerTask make_due_jobs_ready = {.name = "promote due jobs",
										   .due = due,
										   .run = run,
										   .undo = undo};
