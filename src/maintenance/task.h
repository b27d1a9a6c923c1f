/*-------------------------------------------------------------------------
 *
 * task.h
 *		Scheduler tasks: the background work of a database.
 *
 * A task runs when another process has announced work for it (tell_scheduler()), at the time that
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
typedef enum TaskLeave
{
	LEAVE_NOT,
	LEAVE_GONE,        /* the extension was dropped, or is another installation */
	LEAVE_NOT_ADOPTED, /* the database is a copy of another one */
	LEAVE_FAILED       /* no transaction could be started; a new process may succeed */
} TaskLeave;

/* The scheduler, and the run of a task. */
typedef struct TaskRun
{
	DbSlot *db;
	Oid ext_oid;
	MemoryContext cycle; /* reset before each run */
	bool blocked;        /* a session changes or drops the extension: wait a moment */
	TaskLeave leave;
	volatile sig_atomic_t terminated; /* the server or a user ends this process: start no task */

	TaskId id;
	const char *name;
	bool begun;            /* task_begin() succeeded */
	TimestampTz announced; /* the earliest announced time; DT_NOEND: none */

	/* For the run to set. */
	TimestampTz next; /* when the task has something to do again; at first DT_NOEND */
	int64 pause;      /* the task does not run again before this time has passed */
} TaskRun;

typedef struct SchedulerTask
{
	const char *name;
	void (*run)(TaskRun *task);

	/* The rest may be 0. */
	TimestampTz (*due)(TaskRun *task); /* when the task is due, if commits do not announce it */
	void (*undo)(TaskRun *task);       /* undoes a failed run in shared memory; must not fail */
	int64 delay;     /* the task may run this much later than the announced time */
	bool is_tidying; /* does not keep an idle scheduler from leaving */
} SchedulerTask;

/* task.c */
extern void task_prepare(TaskRun *task, TaskId id, const char *name, bool single_item);
extern void task_finish(TaskRun *task);
extern void task_put_back(TaskRun *task);
extern TimestampTz task_take_announced(TaskRun *task);
extern void task_run_all(TaskRun *task);
extern bool task_begin(TaskRun *task);
extern void task_end(TaskRun *task);
extern void task_working_on(int64 id);
extern int64 task_item(void);
extern int task_batch(int usual);
extern bool task_skip_item(bool waited);
extern bool task_is_skipped(int64 id, TimestampTz *until);
extern void task_retry_skipped(void);
extern bool task_slot_is_ours(TaskRun *task, QueueSlot *slot);
extern QueueInfo *task_take_flag(TaskRun *task, QueueSlot *slot, bool *flag);

/* save_rates.c */
extern void save_last_rates(TaskRun *task);

/* The tasks, by the names of their files; background/scheduler_tasks.c lists them. */
extern const SchedulerTask cancel_members;
extern const SchedulerTask count_rolled_back_claims;
extern const SchedulerTask delete_expired_once_records;
extern const SchedulerTask delete_expired_unique_keys;
extern const SchedulerTask delete_unused_members;
extern const SchedulerTask delete_unused_outcomes;
extern const SchedulerTask drain_workers;
extern const SchedulerTask end_expired_leases;
extern const SchedulerTask end_leases_of_ended_sessions;
extern const SchedulerTask expire_jobs;
extern const SchedulerTask find_lost_tickets;
extern const SchedulerTask fire_schedules;
extern const SchedulerTask log_deaths;
extern const SchedulerTask make_due_jobs_ready;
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
