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

#define MAX_SKIPPED 10000
#define SKIP_FIRST (10 * USECS_PER_SEC) /* how long an item is skipped at first */
#define SKIP_WAITED (2 * USECS_PER_SEC) /* the same after a lock timeout */
#define SKIP_LONGEST (10 * 60 * USECS_PER_SEC)

typedef struct SkippedItem
{
	int64 id; /* hash key: id of a job or token of a lease; tokens are far greater than ids */
	TimestampTz until;
	int64 pause; /* how long it is skipped this time */
} SkippedItem;

/* A flag of a queue that task_take_flag() has taken. */
typedef struct TakenFlag
{
	QueueSlot *slot;
	bool *flag;
} TakenFlag;

static int64 current_item = 0; /* see task_working_on() */
static bool single = false;    /* the running task takes one item in each transaction */
static HTAB *skipped = NULL;
static List *flags = NIL; /* TakenFlags of the running task */

/* Takes the announced time of the running task out of shared memory, and returns it. */
TimestampTz
task_take_announced(TaskRun *task)
{
	TaskTime *time = &task->db->tasks[task->id];
	TimestampTz announced;

	SpinLockAcquire(&task->db->mutex);
	announced = time->announced;
	time->announced = DT_NOEND;
	SpinLockRelease(&task->db->mutex);
	return announced;
}

/* Begins the run of a task. single_item: the task takes one item in each transaction. */
void
task_prepare(TaskRun *task, TaskId id, const char *name, bool single_item)
{
	MemoryContextReset(task->cycle);
	MemoryContextSwitchTo(task->cycle);
	task->id = id;
	task->name = name;
	task->begun = false;
	task->announced = task_take_announced(task);
	task->next = DT_NOEND;
	task->pause = 0;
	current_item = 0;
	single = single_item;
	flags = NIL;
}

/*
 * Ends a run that succeeded: the task runs next at the time that it has set, or at one announced
 * meanwhile.
 */
void
task_finish(TaskRun *task)
{
	TaskTime *time = &task->db->tasks[task->id];

	SpinLockAcquire(&task->db->mutex);
	time->next = Min(task->next, time->announced);
	SpinLockRelease(&task->db->mutex);
}

/* Ends a run that failed: puts back what it has taken out of shared memory. Cannot fail. */
void
task_put_back(TaskRun *task)
{
	ListCell *lc;

	foreach (lc, flags)
	{
		TakenFlag *taken = lfirst(lc);

		SpinLockAcquire(&taken->slot->mutex);
		if (task_slot_is_ours(task, taken->slot))
			*taken->flag = true;
		SpinLockRelease(&taken->slot->mutex);
	}
	flags = NIL;
	shmem_tell_scheduler(task->db, task->id, task->announced);
}

/*
 * Makes every task run once, after a change that commits do not announce to the scheduler.
 * Recounting the jobs is left out, as the counters do not depend on it. So is firing schedules,
 * which would read all of them.
 */
void
task_run_all(TaskRun *task)
{
	for (int i = 0; i < NUM_TASKS; i++)
		if (i != TASK_RECOUNT_JOBS && i != TASK_FIRE_SCHEDULES)
			shmem_tell_scheduler(task->db, i, DT_NOBEGIN);
}

/*
 * Starts a transaction during which the extension cannot be dropped or updated. Returns false if
 * there is no transaction; `blocked` and `leave` of the task say whether the scheduler waits or
 * ends. Results that outlive the transaction are allocated in task->cycle.
 */
bool
task_begin(TaskRun *task)
{
	InstallationLock lock;

	SetCurrentStatementStartTimestamp();
	pgstat_report_activity(STATE_RUNNING, task->name);
	StartTransactionCommand();

	lock = installation_lock(task->ext_oid);
	task->blocked = lock == INSTALLATION_BLOCKED;
	if (lock == INSTALLATION_GONE)
		task->leave = LEAVE_GONE;
	else if (lock == INSTALLATION_NOT_ADOPTED)
		task->leave = LEAVE_NOT_ADOPTED;
	if (task->blocked || task->leave != LEAVE_NOT)
	{
		AbortCurrentTransaction();
		MemoryContextSwitchTo(task->cycle);
		return false;
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	task->db = call_check("maintenance", CALL_WRITES);
	xact_call_begin(task->db);
	task->begun = true;
	return true;
}

/* Commits the transaction that task_begin() started, and switches to task->cycle. */
void
task_end(TaskRun *task)
{
	xact_call_end(false);
	PopActiveSnapshot();
	CommitTransactionCommand();
	(void) pgstat_report_stat(false);
	MemoryContextSwitchTo(task->cycle);
}

/* Returns true if a queue's slot belongs to this installation of the extension. */
bool
task_slot_is_ours(TaskRun *task, QueueSlot *slot)
{
	return slot->db_oid == MyDatabaseId && slot->ext_oid == task->ext_oid;
}

/*
 * Takes a flag out of the slot of a queue. Returns the queue if the flag was set, else NULL. If the
 * run fails, the flag is set again.
 */
QueueInfo *
task_take_flag(TaskRun *task, QueueSlot *slot, bool *flag)
{
	MemoryContext old;
	TakenFlag *taken;
	int32 queue_id;
	bool was;

	if (!*flag || !task_slot_is_ours(task, slot))
		return NULL;
	old = MemoryContextSwitchTo(task->cycle);
	taken = palloc(sizeof(TakenFlag));
	taken->slot = slot;
	taken->flag = flag;
	flags = lappend(flags, taken);
	MemoryContextSwitchTo(old);
	SpinLockAcquire(&slot->mutex);
	was = *flag;
	*flag = false;
	queue_id = slot->queue_id;
	SpinLockRelease(&slot->mutex);
	return was ? queue_by_id(queue_id) : NULL;
}

/*
 * Names the item that the task works on, or 0 for none. If the task fails, the item is skipped for
 * a while.
 */
void
task_working_on(int64 id)
{
	current_item = id;
}

/* Returns the item that task_working_on() has named, or 0. */
int64
task_item(void)
{
	return current_item;
}

/* Returns true if the task must skip an item, and sets *until to the end of that time. */
bool
task_is_skipped(int64 id, TimestampTz *until)
{
	SkippedItem *item;

	if (skipped == NULL || hash_get_num_entries(skipped) == 0)
		return false;
	item = hash_search(skipped, &id, HASH_FIND, NULL);
	if (item == NULL || item->until <= clock_now())
		return false;
	*until = item->until;
	return true;
}

/* Forgets the items that no task has met for a long time. */
static void
forget_skipped(TimestampTz now)
{
	HASH_SEQ_STATUS seq;
	SkippedItem *item;

	hash_seq_init(&seq, skipped);
	while ((item = hash_seq_search(&seq)) != NULL)
		if (item->until < now - SKIP_LONGEST)
			(void) hash_search(skipped, &item->id, HASH_REMOVE, NULL);
}

/*
 * Returns how many items a task may take in one transaction: `usual`, or 1. If it is 1, the task
 * must name the item (task_working_on) before task_end(), too.
 */
int
task_batch(int usual)
{
	return single ? 1 : usual;
}

/*
 * Has the tasks skip the current item, each time for longer. waited: it failed with a lock timeout.
 * Returns false if there are too many such items.
 */
bool
task_skip_item(bool waited)
{
	TimestampTz now = clock_now();
	SkippedItem *item;
	bool found;

	if (skipped == NULL)
	{
		HASHCTL info = {
			.keysize = sizeof(int64), .entrysize = sizeof(SkippedItem), .hcxt = TopMemoryContext};

		skipped =
			hash_create("jobq skipped items", 64, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	if (hash_get_num_entries(skipped) >= MAX_SKIPPED)
		forget_skipped(now);
	if (hash_get_num_entries(skipped) >= MAX_SKIPPED)
		return false;
	item = hash_search(skipped, &current_item, HASH_ENTER, &found);
	item->pause = found ? item->pause * 2 : SKIP_WAITED;
	item->pause =
		waited ? Min(item->pause, SKIP_FIRST) : Min(Max(item->pause, SKIP_FIRST), SKIP_LONGEST);
	item->until = now + item->pause;
	return true;
}

/* Has the tasks try all skipped items again. */
void
task_retry_skipped(void)
{
	HASH_SEQ_STATUS seq;
	SkippedItem *item;

	if (skipped == NULL)
		return;
	hash_seq_init(&seq, skipped);
	while ((item = hash_seq_search(&seq)) != NULL)
		item->until = clock_now();
}
