/*-------------------------------------------------------------------------
 *
 * task.h
 *		Scheduler tasks, which perform a database's background maintenance.
 *
 * A task runs when another process requests it with scheduler_request_task(), at the time chosen by
 * its previous run, or at the time returned by its due_time callback. The scheduler can check all
 * of these without starting a transaction.
 *
 * Each run does a bounded amount of work in a short transaction. If it fails, the scheduler logs
 * the error, undoes the run and retries it later (see background/scheduler_tasks.c). Other tasks
 * are unaffected.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_TASK_H
#define JOBQ_TASK_H

#include <signal.h>

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "shmem/shmem.h"

/* Reasons for the scheduler to exit. */
typedef enum SchedulerExitReason
{
	SCHEDULER_EXIT_NONE,
	SCHEDULER_EXIT_DROPPED,     /* the extension was dropped or re-created */
	SCHEDULER_EXIT_NOT_ADOPTED, /* the database is an unadopted copy */
	SCHEDULER_EXIT_FAILED       /* couldn't start a transaction; a restart may help */
} SchedulerExitReason;

/* State of the scheduler and of the task that it is currently running. */
typedef struct TaskContext
{
	DbSlot *db;
	Oid ext_oid;
	MemoryContext run_context; /* reset before each run */
	bool blocked_by_ddl;       /* extension is being altered or dropped; retry soon */
	SchedulerExitReason exit_reason;
	volatile sig_atomic_t got_sigterm; /* shutting down, so don't start another task */

	TaskId id;
	const char *name;
	bool xact_started;            /* task_begin_xact() succeeded */
	TimestampTz requested_run_at; /* earliest requested time, or DT_NOEND if none */

	/* Output fields, set by the task. */
	TimestampTz next_run_at; /* when to run again; defaults to DT_NOEND */
	int64 min_delay_usecs;   /* minimum delay before the next run */
} TaskContext;

typedef struct SchedulerTask
{
	const char *name;
	void (*run)(TaskContext *task);

	/* The remaining fields are optional. */

	/* Returns the time at which the task should run even if nobody requests it. */
	TimestampTz (*due_time)(TaskContext *task);
	/* Restores the task's shared memory state after an error. Must not fail. */
	void (*undo)(TaskContext *task);
	/* How long to postpone a requested run. */
	int64 delay_usecs;
	/* If true, running this task doesn't reset the scheduler's idle timeout. */
	bool allows_idle_exit;
} SchedulerTask;

/* task.c */
extern void task_prepare(TaskContext *task, TaskId id, const char *name, bool single_item);
extern void task_finish(TaskContext *task);
extern void task_restore_requests(TaskContext *task);
extern TimestampTz task_consume_request(TaskContext *task);
extern void task_request_all(TaskContext *task);
extern bool task_begin_xact(TaskContext *task);
extern void task_commit_xact(TaskContext *task);
extern void task_set_current_item(int64 id);
extern int64 task_current_item(void);
extern int task_batch_size(int default_size);
extern bool task_skip_item(bool lock_timed_out);
extern bool task_should_skip_item(int64 id, TimestampTz *until);
extern void task_retry_skipped_items(void);
extern bool task_owns_queue_slot(TaskContext *task, QueueSlot *slot);
extern QueueInfo *task_consume_queue_flag(TaskContext *task, QueueSlot *slot, bool *flag);

/* save_rates.c */
extern void save_rates_at_shutdown(TaskContext *task);

/* The tasks themselves. See background/scheduler_tasks.c for the order in which they run. */
extern const SchedulerTask cancel_members;
extern const SchedulerTask count_rolled_back_claims;
extern const SchedulerTask delete_expired_once_records;
extern const SchedulerTask delete_expired_unique_keys;
extern const SchedulerTask delete_unused_commands;
extern const SchedulerTask delete_unused_members;
extern const SchedulerTask delete_unused_outcomes;
extern const SchedulerTask drain_workers;
extern const SchedulerTask drop_command_queues;
extern const SchedulerTask reclaim_expired_leases;
extern const SchedulerTask reclaim_orphaned_leases;
extern const SchedulerTask expire_jobs;
extern const SchedulerTask find_lost_tickets;
extern const SchedulerTask fire_schedules;
extern const SchedulerTask log_dead_jobs;
extern const SchedulerTask promote_due_jobs;
extern const SchedulerTask notify_listeners;
extern const SchedulerTask send_events;
extern const SchedulerTask raise_dead_alerts;
extern const SchedulerTask recheck_dependencies;
extern const SchedulerTask recount_jobs;
extern const SchedulerTask resolve_dependents;
extern const SchedulerTask save_rates;
extern const SchedulerTask read_handlers;
extern const SchedulerTask sync_role_dependencies;
extern const SchedulerTask trim_history;
extern const SchedulerTask wake_next_waiter;

#endif /* JOBQ_TASK_H */
