/*-------------------------------------------------------------------------
 *
 * scheduler_tasks.c
 *		Runs each task of the scheduler when it is due. If a task fails, runs it again later.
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

#define MAX_BACKOFF_USECS (60 * USECS_PER_SEC) /* longest pause after a failure */
#define NUM_SINGLE_ITEM_RUNS 100 /* runs with one item per transaction, after a failure */

typedef struct TaskRetryState
{
	int consecutive_failures;  /* failed runs in a row */
	int single_item_runs_left; /* number of further runs with one item per transaction */
	TimestampTz not_before;    /* the task does not run before this time */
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
};

static TaskRetryState retry_states[NUM_TASKS];
static volatile sig_atomic_t task_running = false; /* a task runs */
static TimestampTz last_clock_reading = 0;         /* time of the last check_for_clock_jump() */

/* Undoes a run that failed, or that could not begin. Cannot fail. */
static void
undo_run(TaskContext *task)
{
	if (tasks[task->id]->undo)
		tasks[task->id]->undo(task);
	task_restore_requests(task);
	task_running = false;
}

/*
 * Logs the error that has ended a run, undoes the run, and decides when to try again. If the task
 * named the item that it worked on, the tasks skip this item for a while. Otherwise, the next runs
 * take one item per transaction, to find it. If this does not help either, the task pauses.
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
	undo_run(task);
	if (task_current_item() == 0 && task->xact_started && state->single_item_runs_left == 0)
		state->single_item_runs_left = NUM_SINGLE_ITEM_RUNS;
	else if (task_current_item() == 0 || !task_skip_item(lock_timed_out))
	{
		state->consecutive_failures = Min(state->consecutive_failures + 1, 16);
		state->not_before = clock_now() + Min((USECS_PER_SEC / 2) << state->consecutive_failures,
											  MAX_BACKOFF_USECS);
	}
	/* if this task could not start a transaction, the others cannot either */
	if (!task->xact_started && task->exit_reason == SCHEDULER_EXIT_NONE)
		task->exit_reason = SCHEDULER_EXIT_FAILED;
	RESUME_INTERRUPTS();
	MemoryContextSwitchTo(task->run_context);
}

/* Adds the name of the task to its error messages. */
static void
task_error_callback(void *arg)
{
	errcontext("jobq maintenance: %s", ((TaskContext *) arg)->name);
}

/* Runs a task once. Catches its errors. */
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
		if (task->got_sigterm) /* just before running was set */
			scheduler_tasks_interrupt();
		CHECK_FOR_INTERRUPTS();
		tasks[id]->run(task);
		if (task->blocked_by_ddl || task->exit_reason != SCHEDULER_EXIT_NONE)
			undo_run(task);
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

/* Has every task run if the clock was set back, because the times that they wait for are wrong. */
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
	task_retry_skipped();
	for (int i = 0; i < jobq_max_queues; i++)
	{
		SpinLockAcquire(&jobq_queues[i].mutex);
		if (task_owns_slot(task, &jobq_queues[i]))
			jobq_queues[i].next_due_at = DT_NOBEGIN;
		SpinLockRelease(&jobq_queues[i].mutex);
	}
	SpinLockAcquire(&task->db->mutex);
	task->db->next_rescan_at = DT_NOBEGIN;
	SpinLockRelease(&task->db->mutex);
	task_request_all(task);
	shmem_request_task(task->db, TASK_FIRE_SCHEDULES, DT_NOBEGIN);
}

/* Returns when a task runs next. */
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

/* Returns when the next task is due. */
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
 * Runs each task that is due once. Returns when the next one is due, which may be in the past. Sets
 * *worked if a task ran that keeps an idle scheduler from leaving (see is_tidying). Stops early if
 * the run of a task sets task->leave or task->blocked, or if a signal sets task->terminated. The
 * caller must respond to them.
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

/* Ends the run of a task with an error, if one runs. Called by a signal handler. */
void
scheduler_tasks_interrupt(void)
{
	if (!task_running)
		return;
	QueryCancelPending = true;
	InterruptPending = true;
}

/* Undoes the run of a task for a process that ends during it. Cannot fail. */
void
scheduler_tasks_undo(TaskContext *task)
{
	if (task_running)
		undo_run(task);
}
