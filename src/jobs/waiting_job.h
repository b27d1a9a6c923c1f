/* waiting_job.h: removes a waiting job from ready, delayed or its group's backlog */
#ifndef JOBQ_WAITING_JOB_H
#define JOBQ_WAITING_JOB_H

#include "cache/queue_cache.h"
#include "jobs/transition.h"
#include "store/store_group.h"
#include "store/store_ticket.h"

/* Where a job was waiting before we removed it from the queue */
typedef struct WaitingJobLocation
{
	int32 attempt;          /* number of attempts counted so far */
	TimestampTz visible_at; /* due time; DT_NOEND if pending, DT_NOBEGIN if ready */
	bool suspended;         /* was waiting for a signal or in await() */
	bool in_backlog;        /* was in its group's backlog; see backlog_row */
	bool joins_at_commit;   /* was going to join its group at commit; see backlog_row */
	BacklogRow backlog_row;
	/* The job's ticket, if it had one. ticket.seq is 0 unless it was a ready ticket. */
	Ticket ticket;
} WaitingJobLocation;

typedef enum JobRemoveResult
{
	JOB_REMOVE_OK,         /* we own the job, and have decremented its old state's counter */
	JOB_REMOVE_BUSY,       /* the job was concurrently removed or locked */
	JOB_REMOVE_NOT_WAITING /* the job is active */
} JobRemoveResult;

/* waiting_job.c */
extern JobRemoveResult waiting_job_remove(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
										  Snapshot snapshot, bool wait,
										  WaitingJobLocation *location);
extern JobRemoveResult waiting_job_remove_ticket(JobTables *tables, QueueInfo *queue,
												 TupleTableSlot *job, JobqTable table_id,
												 Snapshot snapshot, bool wait,
												 WaitingJobLocation *location);
extern JobRemoveResult waiting_job_remove_delayed(JobTables *tables, QueueInfo *queue,
												  TupleTableSlot *job, Snapshot snapshot, bool wait,
												  WaitingJobLocation *location);
extern void waiting_job_make_ready(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								   WaitingJobLocation *location);
extern void waiting_job_restore(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								WaitingJobLocation *location);

#endif
