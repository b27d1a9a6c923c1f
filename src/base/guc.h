/* guc.h: the jobq.* settings */
#ifndef JOBQ_GUC_H
#define JOBQ_GUC_H

extern bool jobq_enabled;
extern bool jobq_test;
extern int jobq_max_databases;
extern int jobq_max_queues;
extern int jobq_max_cursors;
extern int jobq_max_workers;
extern bool jobq_async_dequeue;
extern int jobq_rescan_interval; /* seconds */
extern int jobq_commit_timeout;  /* milliseconds */
extern bool jobq_session_liveness;
extern int jobq_scheduler_idle_timeout; /* seconds */
extern int jobq_event_buffer;           /* number of events */
extern int jobq_max_executors;
extern int jobq_max_commands;
extern int jobq_executor_idle_timeout; /* seconds */
extern int jobq_stop_timeout;          /* milliseconds */
extern int jobq_preempt_after;         /* milliseconds */
#ifdef JOBQ_DEBUG
extern char *jobq_debug_point;
extern int jobq_debug_clock; /* milliseconds */
#endif

extern void guc_init(void);

#endif
