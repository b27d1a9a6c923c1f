/*-------------------------------------------------------------------------
 *
 * scheduler_tasks.c
 *		Runs the scheduler's tasks as they come due, and retries those that fail.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#include "background/scheduler_tasks.h"
#include "base/clock.h"
#include "base/guc.h"

#define MAX_BACKOFF_USECS (60 * USECS_PER_SEC) /* maximum retry delay */
/* After a failure, process one item per transaction for this many runs. */
#define NUM_SINGLE_ITEM_RUNS 100

typedef struct TaskRetryState
{
	int consecutive_failures;
	int single_item_runs_left; /* remaining runs in single-item mode */
	TimestampTz not_before;    /* earliest time for the next run */
} TaskRetryState;

static const SchedulerTask *const tasks[NUM_TASKS] = {
	[TASK_PROMOTE_DUE_JOBS] = &promote_due_jobs,
	[TASK_FIRE_SCHEDULES] = &fire_schedules,
	[TASK_RECLAIM_EXPIRED_LEASES] = &reclaim_expired_leases,
	[TASK_EXPIRE_JOBS] = &expire_jobs,
	[TASK_RECLAIM_ORPHANED_LEASES] = &reclaim_orphaned_leases,
	[TASK_DRAIN_WORKERS] = &drain_workers,
	[TASK_COUNT_ROLLED_BACK_CLAIMS] = &count_rolled_back_claims,
	[TASK_READ_HANDLERS] = &read_handlers,
	[TASK_SYNC_ROLE_DEPENDENCIES] = &sync_role_dependencies,
	[TASK_NOTIFY_LISTENERS] = &notify_listeners,
	[TASK_WAKE_NEXT_WAITER] = &wake_next_waiter,
	[TASK_CANCEL_MEMBERS] = &cancel_members,
	[TASK_RESOLVE_DEPENDENTS] = &resolve_dependents,
	[TASK_RECHECK_DEPENDENCIES] = &recheck_dependencies,
	[TASK_RAISE_DEAD_ALERTS] = &raise_dead_alerts,
	[TASK_LOG_DEAD_JOBS] = &log_dead_jobs,
	[TASK_SEND_EVENTS] = &send_events,
	[TASK_SAVE_RATES] = &save_rates,
	[TASK_RECOUNT_JOBS] = &recount_jobs,
	[TASK_FIND_LOST_TICKETS] = &find_lost_tickets,
	[TASK_TRIM_HISTORY] = &trim_history,
	[TASK_DELETE_EXPIRED_ONCE_RECORDS] = &delete_expired_once_records,
	[TASK_DELETE_EXPIRED_UNIQUE_KEYS] = &delete_expired_unique_keys,
	[TASK_DELETE_UNUSED_MEMBERS] = &delete_unused_members,
	[TASK_DELETE_UNUSED_OUTCOMES] = &delete_unused_outcomes,
	[TASK_DELETE_UNUSED_COMMANDS] = &delete_unused_commands,
	[TASK_DROP_COMMAND_QUEUES] = &drop_command_queues,
};

static TaskRetryState retry_states[NUM_TASKS];
static volatile sig_atomic_t task_running = false;
static TimestampTz last_clock_reading = 0; /* time of the last check_for_clock_jump() */

/* Undo the effects of a run that failed or could not start. Must not throw an error. */
static void
undo_task_run(TaskContext *task)
{
	if (tasks[task->id]->undo)
		tasks[task->id]->undo(task);
	task_restore_requests(task);
	task_running = false;
}

/*
 * Log a task's error, undo the run, and decide how to retry.
 *
 * If the task registered the item it was working on, all tasks skip that item for a while.
 * Otherwise we switch to one item per transaction to isolate the bad item. If that doesn't help
 * either, the whole task backs off.
 */
static void
handle_task_failure(TaskContext *task)
{
	TaskRetryState *state = &retry_states[task->id];
	bool lock_timed_out = geterrcode() == ERRCODE_LOCK_NOT_AVAILABLE;

	HOLD_INTERRUPTS();
	if (!task->got_sigterm || geterrcode() != ERRCODE_QUERY_CANCELED)
		EmitErrorReport();
	AbortOutOfAnyTransaction();
	FlushErrorState();
	undo_task_run(task);
	if (task_current_item() == 0 && task->xact_started && state->single_item_runs_left == 0)
		state->single_item_runs_left = NUM_SINGLE_ITEM_RUNS;
	else if (task_current_item() == 0 || !task_skip_item(lock_timed_out))
	{
		state->consecutive_failures = Min(state->consecutive_failures + 1, 16);
		state->not_before = clock_now() + Min((USECS_PER_SEC / 2) << state->consecutive_failures,
											  MAX_BACKOFF_USECS);
	}
	/* If this task could not even start a transaction, no other task will be able to. */
	if (!task->xact_started && task->exit_reason == SCHEDULER_EXIT_NONE)
		task->exit_reason = SCHEDULER_EXIT_FAILED;
	RESUME_INTERRUPTS();
	MemoryContextSwitchTo(task->run_context);
}

/* Error context callback that identifies the running task. */
static void
task_error_callback(void *arg)
{
	errcontext("jobq maintenance: %s", ((TaskContext *) arg)->name);
}

/* Run a task once, catching any error. */
static void
run_task(TaskContext *task, TaskId id)
{
	TaskRetryState *state = &retry_states[id];
	ErrorContextCallback context;

	task_prepare(task, id, tasks[id]->name, state->single_item_runs_left > 0);
	task_running = true;
	context.callback = task_error_callback;
	context.arg = task;
	context.previous = error_context_stack;
	error_context_stack = &context;
	PG_TRY();
	{
		if (task->got_sigterm) /* signal arrived before we set task_running */
			scheduler_tasks_interrupt();
		CHECK_FOR_INTERRUPTS();
		tasks[id]->run(task);
		if (task->blocked_by_ddl || task->exit_reason != SCHEDULER_EXIT_NONE)
			undo_task_run(task);
		else
			task_finish(task);
		task_running = false;
		state->consecutive_failures = 0;
		state->single_item_runs_left = Max(state->single_item_runs_left - 1, 0);
		state->not_before =
			task->min_delay_usecs > 0 ? clock_now() + task->min_delay_usecs : DT_NOBEGIN;
	}
	PG_CATCH();
	{
		error_context_stack = context.previous;
		handle_task_failure(task);
	}
	PG_END_TRY();
	error_context_stack = context.previous;
}

/* If the clock has gone backwards, the stored due times are wrong, so run every task now. */
static void
check_for_clock_jump(TaskContext *task)
{
	TimestampTz now = clock_now();
	bool clock_went_back = now < last_clock_reading - USECS_PER_SEC;

	last_clock_reading = now;
	if (!clock_went_back)
		return;
	for (int i = 0; i < NUM_TASKS; i++)
		retry_states[i].not_before = DT_NOBEGIN;
	task_retry_skipped_items();
	for (int i = 0; i < jobq_max_queues; i++)
	{
		SpinLockAcquire(&jobq_queues[i].mutex);
		if (task_owns_queue_slot(task, &jobq_queues[i]))
			jobq_queues[i].next_due_at = DT_NOBEGIN;
		SpinLockRelease(&jobq_queues[i].mutex);
	}
	SpinLockAcquire(&task->db->mutex);
	task->db->next_rescan_at = DT_NOBEGIN;
	SpinLockRelease(&task->db->mutex);
	task_request_all(task);
	shmem_request_task(task->db, TASK_FIRE_SCHEDULES, DT_NOBEGIN);
}

/* Return the time at which a task should run next. */
static TimestampTz
task_due_time(TaskContext *task, TaskId id)
{
	TimestampTz due;

	SpinLockAcquire(&task->db->mutex);
	due = task->db->tasks[id].next_run_at;
	SpinLockRelease(&task->db->mutex);
	if (!TIMESTAMP_NOT_FINITE(due))
		due = timestamp_add(due, tasks[id]->delay_usecs);
	if (tasks[id]->due_time)
	{
		TimestampTz callback_due = tasks[id]->due_time(task);

		due = Min(due, callback_due);
	}
	return TIMESTAMP_IS_NOEND(due) ? due : Max(due, retry_states[id].not_before);
}

/* Return the earliest due time of any task. */
TimestampTz
scheduler_tasks_next_due(TaskContext *task)
{
	TimestampTz next = DT_NOEND;

	for (int i = 0; i < NUM_TASKS; i++)
	{
		TimestampTz due = task_due_time(task, i);

		next = Min(next, due);
	}
	return next;
}

/*
 * Run each due task once, and return the next due time, which may be in the past. Sets *did_work if
 * we ran a task that resets the idle timeout (see allows_idle_exit).
 *
 * We stop early if a task sets exit_reason or blocked_by_ddl, or a signal sets got_sigterm. The
 * caller must check all three fields.
 */
TimestampTz
scheduler_tasks_run(TaskContext *task, bool *did_work)
{
	*did_work = false;
	check_for_clock_jump(task);
	for (int i = 0; i < NUM_TASKS; i++)
	{
		if (task->got_sigterm)
			return DT_NOBEGIN;
		if (task_due_time(task, i) > clock_now())
			continue;
		run_task(task, i);
		if (task->exit_reason != SCHEDULER_EXIT_NONE || task->blocked_by_ddl)
			return DT_NOBEGIN;
		*did_work |= !tasks[i]->allows_idle_exit;
	}
	return scheduler_tasks_next_due(task);
}

/* Cancel the running task, if any. Called from a signal handler. */
void
scheduler_tasks_interrupt(void)
{
	if (!task_running)
		return;
	QueryCancelPending = true;
	InterruptPending = true;
}

/* Undo the current run if the process exits in the middle of a task. Must not throw an error. */
void
scheduler_tasks_undo(TaskContext *task)
{
	if (task_running)
		undo_task_run(task);
}
