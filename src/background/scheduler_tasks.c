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

#define FAILURE_LONGEST (60 * USECS_PER_SEC) /* longest pause after a failure */
#define SINGLE_RUNS 100 /* runs with one item per transaction, after a failure */

typedef struct TaskState
{
	int failures;           /* failed runs in a row */
	int single_runs;        /* number of further runs with one item per transaction */
	TimestampTz not_before; /* the task does not run before this time */
} TaskState;

static const SchedulerTask *const tasks[NUM_TASKS] = {
	[TASK_MAKE_DUE_JOBS_READY] = &make_due_jobs_ready,
	[TASK_FIRE_SCHEDULES] = &fire_schedules,
	[TASK_END_EXPIRED_LEASES] = &end_expired_leases,
	[TASK_EXPIRE_JOBS] = &expire_jobs,
	[TASK_END_LEASES_OF_ENDED_SESSIONS] = &end_leases_of_ended_sessions,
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
	[TASK_LOG_DEATHS] = &log_deaths,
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

static TaskState states[NUM_TASKS];
static volatile sig_atomic_t running = false; /* a task runs */
static TimestampTz last_now = 0;              /* time of the last watch_clock() */

/* Undoes a run that failed, or that could not begin. Cannot fail. */
static void
undo_run(TaskRun *task)
{
	if (tasks[task->id]->undo)
		tasks[task->id]->undo(task);
	task_put_back(task);
	running = false;
}

/*
 * Logs the error that has ended a run, undoes the run, and decides when to try again. If the task
 * named the item that it worked on, the tasks skip this item for a while. Otherwise, the next runs
 * take one item per transaction, to find it. If this does not help either, the task pauses.
 */
static void
task_failed(TaskRun *task)
{
	TaskState *state = &states[task->id];
	bool waited = geterrcode() == ERRCODE_LOCK_NOT_AVAILABLE;

	HOLD_INTERRUPTS();
	if (!task->terminated || geterrcode() != ERRCODE_QUERY_CANCELED)
		EmitErrorReport();
	AbortOutOfAnyTransaction();
	FlushErrorState();
	undo_run(task);
	if (task_item() == 0 && task->begun && state->single_runs == 0)
		state->single_runs = SINGLE_RUNS;
	else if (task_item() == 0 || !task_skip_item(waited))
	{
		state->failures = Min(state->failures + 1, 16);
		state->not_before =
			clock_now() + Min((USECS_PER_SEC / 2) << state->failures, FAILURE_LONGEST);
	}
	/* if this task could not start a transaction, the others cannot either */
	if (!task->begun && task->leave == LEAVE_NOT)
		task->leave = LEAVE_FAILED;
	RESUME_INTERRUPTS();
	MemoryContextSwitchTo(task->cycle);
}

/* Adds the name of the task to its error messages. */
static void
error_context(void *arg)
{
	errcontext("jobq maintenance: %s", ((TaskRun *) arg)->name);
}

/* Runs a task once. Catches its errors. */
static void
run_task(TaskRun *task, TaskId id)
{
	TaskState *state = &states[id];
	ErrorContextCallback context;

	task_prepare(task, id, tasks[id]->name, state->single_runs > 0);
	running = true;
	context.callback = error_context;
	context.arg = task;
	context.previous = error_context_stack;
	error_context_stack = &context;
	PG_TRY();
	{
		if (task->terminated) /* just before running was set */
			scheduler_tasks_interrupt();
		CHECK_FOR_INTERRUPTS();
		tasks[id]->run(task);
		if (task->blocked || task->leave != LEAVE_NOT)
			undo_run(task);
		else
			task_finish(task);
		running = false;
		state->failures = 0;
		state->single_runs = Max(state->single_runs - 1, 0);
		state->not_before = task->pause > 0 ? clock_now() + task->pause : DT_NOBEGIN;
	}
	PG_CATCH();
	{
		error_context_stack = context.previous;
		task_failed(task);
	}
	PG_END_TRY();
	error_context_stack = context.previous;
}

/* Has every task run if the clock was set back, because the times that they wait for are wrong. */
static void
watch_clock(TaskRun *task)
{
	TimestampTz now = clock_now();
	bool set_back = now < last_now - USECS_PER_SEC;

	last_now = now;
	if (!set_back)
		return;
	for (int i = 0; i < NUM_TASKS; i++)
		states[i].not_before = DT_NOBEGIN;
	task_retry_skipped();
	for (int i = 0; i < jobq_max_queues; i++)
	{
		SpinLockAcquire(&jobq_queues[i].mutex);
		if (task_slot_is_ours(task, &jobq_queues[i]))
			jobq_queues[i].next_due = DT_NOBEGIN;
		SpinLockRelease(&jobq_queues[i].mutex);
	}
	SpinLockAcquire(&task->db->mutex);
	task->db->next_rescan = DT_NOBEGIN;
	SpinLockRelease(&task->db->mutex);
	task_run_all(task);
	shmem_tell_scheduler(task->db, TASK_FIRE_SCHEDULES, DT_NOBEGIN);
}

/* Returns when a task runs next. */
static TimestampTz
task_due(TaskRun *task, TaskId id)
{
	TimestampTz due;

	SpinLockAcquire(&task->db->mutex);
	due = task->db->tasks[id].next;
	SpinLockRelease(&task->db->mutex);
	if (!TIMESTAMP_NOT_FINITE(due))
		due = timestamp_add(due, tasks[id]->delay);
	if (tasks[id]->due)
	{
		TimestampTz own = tasks[id]->due(task);

		due = Min(due, own);
	}
	return TIMESTAMP_IS_NOEND(due) ? due : Max(due, states[id].not_before);
}

/* Returns when the next task is due. */
TimestampTz
scheduler_tasks_next(TaskRun *task)
{
	TimestampTz next = DT_NOEND;

	for (int i = 0; i < NUM_TASKS; i++)
	{
		TimestampTz due = task_due(task, i);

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
scheduler_tasks_run(TaskRun *task, bool *worked)
{
	*worked = false;
	watch_clock(task);
	for (int i = 0; i < NUM_TASKS; i++)
	{
		if (task->terminated)
			return DT_NOBEGIN;
		if (task_due(task, i) > clock_now())
			continue;
		run_task(task, i);
		if (task->leave != LEAVE_NOT || task->blocked)
			return DT_NOBEGIN;
		*worked |= !tasks[i]->is_tidying;
	}
	return scheduler_tasks_next(task);
}

/* Ends the run of a task with an error, if one runs. Called by a signal handler. */
void
scheduler_tasks_interrupt(void)
{
	if (!running)
		return;
	QueryCancelPending = true;
	InterruptPending = true;
}

/* Undoes the run of a task for a process that ends during it. Cannot fail. */
void
scheduler_tasks_undo(TaskRun *task)
{
	if (running)
		undo_run(task);
}
