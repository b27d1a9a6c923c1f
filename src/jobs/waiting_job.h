/* waiting_job.h: removes a waiting job from ready, delayed or its group's backlog */
#ifndef JOBQ_WAITING_JOB_H
#define JOBQ_WAITING_JOB_H

#include "cache/queue_cache.h"
#include "jobs/transition.h"
#include "store/store.h"

/* Where a job waited that was taken. */
typedef struct WaitingJobLocation
{
	int32 attempt;          /* number of attempts counted so far */
	TimestampTz visible_at; /* when a delayed job is due; DT_NOEND: pending; DT_NOBEGIN: neither */
	bool suspended;         /* it waited for a signal, or in await() */
	bool in_backlog;        /* row has the place of the job in the backlog of its group */
	bool joins_at_commit;   /* it was to join its group at the commit, and row has its turn */
	BacklogRow backlog_row;
	Ticket ticket; /* its ticket, if the job was in ready or delayed; seq 0: not in ready */
} WaitingJobLocation;

typedef enum JobRemoveResult
{
	JOB_REMOVE_OK,   /* this transaction owns the job; the counter of its old state is noted */
	JOB_REMOVE_BUSY, /* another transaction has taken or locked the job since the snapshot */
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
