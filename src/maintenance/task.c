/*-------------------------------------------------------------------------
 *
 * task.c
 *		What the scheduler's tasks have in common: their transactions, and the
 *		items that they skip.
 *
 * An item is a job or a lease. If a task fails because of one item, the item
 * is skipped for a while, so that it delays neither the items behind it nor
 * the other tasks. The work for groups happens at commit and fails for the
 * whole transaction. The task then takes a single item in each transaction,
 * which shows the item that fails.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#include "base/background_worker.h"
#include "base/clock.h"
#include "cache/installation.h"
#include "maintenance/task.h"
#include "transaction/xact.h"

#define MAX_SKIPPED_ITEMS 10000
#define INITIAL_SKIP_USECS (10 * USECS_PER_SEC)     /* how long an item is skipped at first */
#define LOCK_TIMEOUT_SKIP_USECS (2 * USECS_PER_SEC) /* the same after a lock timeout */
#define MAX_SKIP_USECS (10 * 60 * USECS_PER_SEC)

typedef struct SkippedItem
{
	int64 id; /* hash key: id of a job or token of a lease; tokens are far greater than ids */
	TimestampTz skip_until;
	int64 backoff_usecs; /* how long it is skipped this time */
} SkippedItem;

/* A flag of a queue that task_consume_flag() has taken. */
typedef struct ConsumedFlag
{
	QueueSlot *slot;
	bool *flag;
} ConsumedFlag;

static int64 current_item = 0;        /* see task_set_current_item() */
static bool single_item_mode = false; /* the running task takes one item in each transaction */
static HTAB *skipped_items = NULL;
static List *consumed_flags = NIL; /* TakenFlags of the running task */

/* Takes the announced time of the running task out of shared memory, and returns it. */
TimestampTz
task_consume_request(TaskContext *task)
{
	TaskSchedule *schedule = &task->db->tasks[task->id];
	TimestampTz requested_run_at;

	SpinLockAcquire(&task->db->mutex);
	requested_run_at = schedule->requested_run_at;
	schedule->requested_run_at = DT_NOEND;
	SpinLockRelease(&task->db->mutex);
	return requested_run_at;
}

/* Begins the run of a task. single_item: the task takes one item in each transaction. */
void
task_prepare(TaskContext *task, TaskId id, const char *name, bool single_item)
{
	MemoryContextReset(task->run_context);
	MemoryContextSwitchTo(task->run_context);
	task->id = id;
	task->name = name;
	task->xact_started = false;
	task->requested_run_at = task_consume_request(task);
	task->next_run_at = DT_NOEND;
	task->min_delay_usecs = 0;
	current_item = 0;
	single_item_mode = single_item;
	consumed_flags = NIL;
}

/*
 * Ends a run that succeeded: the task runs next at the time that it has set, or at one announced
 * meanwhile.
 */
void
task_finish(TaskContext *task)
{
	TaskSchedule *schedule = &task->db->tasks[task->id];

	SpinLockAcquire(&task->db->mutex);
	schedule->next_run_at = Min(task->next_run_at, schedule->requested_run_at);
	SpinLockRelease(&task->db->mutex);
}

/* Ends a run that failed: puts back what it has taken out of shared memory. Cannot fail. */
void
task_restore_requests(TaskContext *task)
{
	ListCell *lc;

	foreach (lc, consumed_flags)
	{
		ConsumedFlag *consumed = lfirst(lc);

		SpinLockAcquire(&consumed->slot->mutex);
		if (task_owns_slot(task, consumed->slot))
			*consumed->flag = true;
		SpinLockRelease(&consumed->slot->mutex);
	}
	consumed_flags = NIL;
	shmem_request_task(task->db, task->id, task->requested_run_at);
}

/*
 * Makes every task run once, after a change that commits do not announce to the scheduler.
 * Recounting the jobs is left out, as the counters do not depend on it. So is firing schedules,
 * which would read all of them.
 */
void
task_request_all(TaskContext *task)
{
	for (int i = 0; i < NUM_TASKS; i++)
		if (i != TASK_RECOUNT_JOBS && i != TASK_FIRE_SCHEDULES)
			shmem_request_task(task->db, i, DT_NOBEGIN);
}

/*
 * Starts a transaction during which the extension cannot be dropped or updated. Returns false if
 * there is no transaction; `blocked` and `leave` of the task say whether the scheduler waits or
 * ends. Results that outlive the transaction are allocated in task->cycle.
 */
bool
task_begin_xact(TaskContext *task)
{
	InstallationLockResult lock;

	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(STATE_RUNNING, task->name);
	StartTransactionCommand();

	lock = installation_try_lock(task->ext_oid);
	task->blocked_by_ddl = lock == INSTALLATION_BLOCKED;
	if (lock == INSTALLATION_DROPPED)
		task->exit_reason = SCHEDULER_EXIT_DROPPED;
	else if (lock == INSTALLATION_NOT_ADOPTED)
		task->exit_reason = SCHEDULER_EXIT_NOT_ADOPTED;
	if (task->blocked_by_ddl || task->exit_reason != SCHEDULER_EXIT_NONE)
	{
		AbortCurrentTransaction();
		MemoryContextSwitchTo(task->run_context);
		return false;
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	task->db = check_call_allowed("maintenance", CALL_WRITES);
	xact_call_begin(task->db);
	task->xact_started = true;
	return true;
}

/* Commits the transaction that task_begin_xact() started, and switches to task->cycle. */
void
task_commit_xact(TaskContext *task)
{
	xact_call_end(false);
	PopActiveSnapshot();
	CommitTransactionCommand();
	(void) pgstat_report_stat(false);
	MemoryContextSwitchTo(task->run_context);
}

/* Returns true if a queue's slot belongs to this installation of the extension. */
bool
task_owns_slot(TaskContext *task, QueueSlot *slot)
{
	return slot->db_oid == MyDatabaseId && slot->ext_oid == task->ext_oid;
}

/*
 * Takes a flag out of the slot of a queue. Returns the queue if the flag was set, else NULL. If the
 * run fails, the flag is set again.
 */
QueueInfo *
task_consume_flag(TaskContext *task, QueueSlot *slot, bool *flag)
{
	MemoryContext old;
	ConsumedFlag *consumed;
	int32 queue_id;
	bool was_set;

	if (!*flag || !task_owns_slot(task, slot))
		return NULL;
	old = MemoryContextSwitchTo(task->run_context);
	consumed = palloc(sizeof(ConsumedFlag));
	consumed->slot = slot;
	consumed->flag = flag;
	consumed_flags = lappend(consumed_flags, consumed);
	MemoryContextSwitchTo(old);
	SpinLockAcquire(&slot->mutex);
	was_set = *flag;
	*flag = false;
	queue_id = slot->queue_id;
	SpinLockRelease(&slot->mutex);
	return was_set ? queue_by_id(queue_id) : NULL;
}

/*
 * Names the item that the task works on, or 0 for none. If the task fails, the item is skipped for
 * a while.
 */
void
task_set_current_item(int64 id)
{
	current_item = id;
}

/* Returns the item that task_set_current_item() has named, or 0. */
int64
task_current_item(void)
{
	return current_item;
}

/* Returns true if the task must skip an item, and sets *until to the end of that time. */
bool
task_should_skip_item(int64 id, TimestampTz *until)
{
	SkippedItem *item;

	if (skipped_items == NULL || hash_get_num_entries(skipped_items) == 0)
		return false;
	item = hash_search(skipped_items, &id, HASH_FIND, NULL);
	if (item == NULL || item->skip_until <= clock_now())
		return false;
	*until = item->skip_until;
	return true;
}

/* Forgets the items that no task has met for a long time. */
static void
prune_skipped_items(TimestampTz now)
{
	HASH_SEQ_STATUS seq;
	SkippedItem *item;

	hash_seq_init(&seq, skipped_items);
	while ((item = hash_seq_search(&seq)) != NULL)
		if (item->skip_until < now - MAX_SKIP_USECS)
			(void) hash_search(skipped_items, &item->id, HASH_REMOVE, NULL);
}

/*
 * Returns how many items a task may take in one transaction: `usual`, or 1. If it is 1, the task
 * must name the item (task_set_current_item) before task_commit_xact(), too.
 */
int
task_batch_size(int default_size)
{
	return single_item_mode ? 1 : default_size;
}

/*
 * Has the tasks skip the current item, each time for longer. waited: it failed with a lock timeout.
 * Returns false if there are too many such items.
 */
bool
task_skip_item(bool lock_timed_out)
{
	TimestampTz now = clock_now();
	SkippedItem *item;
	bool found;

	if (skipped_items == NULL)
	{
		HASHCTL info = {
			.keysize = sizeof(int64), .entrysize = sizeof(SkippedItem), .hcxt = TopMemoryContext};

		skipped_items =
			hash_create("jobq skipped items", 64, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	if (hash_get_num_entries(skipped_items) >= MAX_SKIPPED_ITEMS)
		prune_skipped_items(now);
	if (hash_get_num_entries(skipped_items) >= MAX_SKIPPED_ITEMS)
		return false;
	item = hash_search(skipped_items, &current_item, HASH_ENTER, &found);
	item->backoff_usecs = found ? item->backoff_usecs * 2 : LOCK_TIMEOUT_SKIP_USECS;
	item->backoff_usecs = lock_timed_out
							  ? Min(item->backoff_usecs, INITIAL_SKIP_USECS)
							  : Min(Max(item->backoff_usecs, INITIAL_SKIP_USECS), MAX_SKIP_USECS);
	item->skip_until = now + item->backoff_usecs;
	return true;
}

/* Has the tasks try all skipped items again. */
void
task_retry_skipped(void)
{
	HASH_SEQ_STATUS seq;
	SkippedItem *item;

	if (skipped_items == NULL)
		return;
	hash_seq_init(&seq, skipped_items);
	while ((item = hash_seq_search(&seq)) != NULL)
		item->skip_until = clock_now();
}
