/*-------------------------------------------------------------------------
 *
 * task.h
 *		Scheduler tasks: the background work of a database.
 *
 * A task runs when another process has announced work for it (scheduler_request_task()), at the time that
 * its last run has set, or when its own due() says so. All this is in shared memory and needs no
 * transaction.
 *
 * A run does a limited amount of work in a short transaction. If it fails, the scheduler undoes and
 * logs it, and tries it again later (background/scheduler_tasks.c). The other tasks continue.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_TASK_H
#define JOBQ_TASK_H

#include <signal.h>

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "shmem/shmem.h"

/* Why the scheduler ends. */
typedef enum SchedulerExitReason
{
	SCHEDULER_EXIT_NONE,
	SCHEDULER_EXIT_DROPPED,     /* the extension was dropped, or is another installation */
	SCHEDULER_EXIT_NOT_ADOPTED, /* the database is a copy of another one */
	SCHEDULER_EXIT_FAILED       /* no transaction could be started; a new process may succeed */
} SchedulerExitReason;

/* The scheduler, and the run of a task. */
typedef struct TaskContext
{
	DbSlot *db;
	Oid ext_oid;
	MemoryContext run_context; /* reset before each run */
	bool blocked_by_ddl;       /* a session changes or drops the extension: wait a moment */
	SchedulerExitReason exit_reason;
	volatile sig_atomic_t got_sigterm; /* the server or a user ends this process: start no task */

	TaskId id;
	const char *name;
	bool xact_started;            /* task_begin_xact() succeeded */
	TimestampTz requested_run_at; /* the earliest announced time; DT_NOEND: none */

	/* For the run to set. */
	TimestampTz next_run_at; /* when the task has something to do again; at first DT_NOEND */
	int64 min_delay_usecs;   /* the task does not run again before this time has passed */
} TaskContext;

typedef struct SchedulerTask
{
	const char *name;
	void (*run)(TaskContext *task);

	/* The rest may be 0. */
	TimestampTz (*due_time)(
		TaskContext *task);          /* when the task is due, if commits do not announce it */
	void (*undo)(TaskContext *task); /* undoes a failed run in shared memory; must not fail */
	int64 delay_usecs;               /* the task may run this much later than the announced time */
	bool allows_idle_exit;           /* does not keep an idle scheduler from leaving */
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
extern void task_retry_skipped(void);
extern bool task_owns_slot(TaskContext *task, QueueSlot *slot);
extern QueueInfo *task_consume_flag(TaskContext *task, QueueSlot *slot, bool *flag);

/* save_rates.c */
extern void save_rates_at_shutdown(TaskContext *task);

/* The tasks, by the names of their files; background/scheduler_tasks.c lists them. */
extern const SchedulerTask cancel_members;
extern const SchedulerTask count_rolled_back_claims;
extern const SchedulerTask delete_expired_once_records;
extern const SchedulerTask delete_expired_unique_keys;
extern const SchedulerTask delete_unused_members;
extern const SchedulerTask delete_unused_outcomes;
extern const SchedulerTask drain_workers;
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
