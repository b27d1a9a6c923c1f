/*-------------------------------------------------------------------------
 *
 * task.c
 *		Transaction handling and error isolation for scheduler tasks.
 *
 * An "item" is a job or a lease. If one item makes a task fail, we put it on a skip list for a
 * while, so that it holds up neither later items nor other tasks. Group processing happens at
 * commit, where an error can't be attributed to a particular item. In that case the task falls back
 * to one item per transaction to find the culprit.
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
#define INITIAL_SKIP_USECS (10 * USECS_PER_SEC)     /* skip time after the first error */
#define LOCK_TIMEOUT_SKIP_USECS (2 * USECS_PER_SEC) /* skip time after the first lock timeout */
#define MAX_SKIP_USECS (10 * 60 * USECS_PER_SEC)

typedef struct SkippedItem
{
	/* Hash key: a job ID or a lease token. They can't collide, because tokens are far larger. */
	int64 id;
	TimestampTz skip_until;
	int64 backoff_usecs; /* length of the current skip period */
} SkippedItem;

/* A queue flag that task_consume_queue_flag() cleared, and that must be restored on error. */
typedef struct ConsumedFlag
{
	QueueSlot *slot;
	bool *flag;
} ConsumedFlag;

static int64 current_item = 0;        /* see task_set_current_item() */
static bool single_item_mode = false; /* process only one item per transaction? */
static HTAB *skipped_items = NULL;
static List *consumed_flags = NIL; /* ConsumedFlags for the current run */

/* Fetch and reset the current task's requested run time in shared memory. */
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

/* Prepare to run a task. If single_item is true, it processes one item per transaction. */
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
 * Finish a successful run. The next run is at the time that the task chose, or sooner if another
 * process has requested that in the meantime.
 */
void
task_finish(TaskContext *task)
{
	TaskSchedule *schedule = &task->db->tasks[task->id];

	SpinLockAcquire(&task->db->mutex);
	schedule->next_run_at = Min(task->next_run_at, schedule->requested_run_at);
	SpinLockRelease(&task->db->mutex);
}

/* Restore the requests that a failed run consumed from shared memory. Must not throw an error. */
void
task_restore_requests(TaskContext *task)
{
	ListCell *lc;

	foreach (lc, consumed_flags)
	{
		ConsumedFlag *consumed = lfirst(lc);

		SpinLockAcquire(&consumed->slot->mutex);
		if (task_owns_queue_slot(task, consumed->slot))
			*consumed->flag = true;
		SpinLockRelease(&consumed->slot->mutex);
	}
	consumed_flags = NIL;
	shmem_request_task(task->db, task->id, task->requested_run_at);
}

/*
 * Request a run of every task, after a change that the scheduler isn't otherwise notified of. We
 * omit the recount, since the counters don't depend on this, and schedule firing, which would have
 * to read every schedule.
 */
void
task_request_all(TaskContext *task)
{
	for (int i = 0; i < NUM_TASKS; i++)
		if (i != TASK_RECOUNT_JOBS && i != TASK_FIRE_SCHEDULES)
			shmem_request_task(task->db, i, DT_NOBEGIN);
}

/*
 * Start a transaction, and lock the extension so that it can't be dropped or updated.
 *
 * Returns false, with no transaction open, if that isn't possible. task->blocked_by_ddl or
 * task->exit_reason then tells the scheduler whether to wait or exit. Anything that must outlive
 * the transaction should be allocated in task->run_context.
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

/* Commit the transaction started by task_begin_xact(), and switch to task->run_context. */
void
task_commit_xact(TaskContext *task)
{
	xact_call_end(false);
	PopActiveSnapshot();
	CommitTransactionCommand();
	(void) pgstat_report_stat(false);
	MemoryContextSwitchTo(task->run_context);
}

/* Does this queue slot belong to our database and our installation of the extension? */
bool
task_owns_queue_slot(TaskContext *task, QueueSlot *slot)
{
	return slot->db_oid == MyDatabaseId && slot->ext_oid == task->ext_oid;
}

/*
 * Test and clear a flag in a queue's slot. Returns the queue if the flag was set, else NULL. The
 * flag is restored if the run fails.
 */
QueueInfo *
task_consume_queue_flag(TaskContext *task, QueueSlot *slot, bool *flag)
{
	MemoryContext old;
	ConsumedFlag *consumed;
	int32 queue_id;
	bool was_set;

	if (!*flag || !task_owns_queue_slot(task, slot))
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
 * Register the job or lease being processed (0 for none), so that it can be skipped for a while if
 * the task fails.
 */
void
task_set_current_item(int64 id)
{
	current_item = id;
}

/* Return the item registered with task_set_current_item(), or 0 if there is none. */
int64
task_current_item(void)
{
	return current_item;
}

/* Check whether an item is on the skip list. If so, set *until to the time to retry it. */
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

/* Remove skip list entries that expired long ago. */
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
 * Return the number of items to process per transaction: default_size, or 1 in single-item mode. In
 * that mode, the task must also call task_set_current_item() before task_commit_xact(), so that a
 * commit failure is blamed on the item.
 */
int
task_batch_size(int default_size)
{
	return single_item_mode ? 1 : default_size;
}

/*
 * Add the current item to the skip list, with exponential backoff. The delay is shorter if the
 * failure was a lock timeout. Returns false if the list is full.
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

/* Make all skipped items eligible for an immediate retry. */
void
task_retry_skipped_items(void)
{
	HASH_SEQ_STATUS seq;
	SkippedItem *item;

	if (skipped_items == NULL)
		return;
	hash_seq_init(&seq, skipped_items);
	while ((item = hash_seq_search(&seq)) != NULL)
		item->skip_until = clock_now();
}
