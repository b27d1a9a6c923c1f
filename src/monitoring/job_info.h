/* job_info.h: all data of one job */
#ifndef JOBQ_JOB_INFO_H
#define JOBQ_JOB_INFO_H

#include "cache/queue_cache.h"
#include "store/store.h"

/* The columns of job(). */
enum
{
	JOB_JOB_ID,
	JOB_QUEUE,
	JOB_STATE,
	JOB_NAME,
	JOB_GROUP_KEY,
	JOB_ATTEMPT,
	JOB_MAX_ATTEMPTS,
	JOB_CREATED,
	JOB_LAST_ERROR,
	JOB_PAYLOAD,
	JOB_WORKER,
	JOB_RUN_AT,
	JOB_STARTED,
	JOB_FINISHED,
	JOB_RESULT,
	JOB_PROGRESS,
	JOB_PRIORITY,
	JOB_HEADERS,
	JOB_LEASE_UNTIL,
	JOB_FAILURES,
	JOB_DEADLINE,
	JOB_UNIQUE_KEY,
	JOB_EXPIRES,
	JOB_GROUP_SEQ,
	JOB_CRASHES,
	JOB_COST,
	JOB_OUTDATED,
	NUM_JOB_COLUMNS
};

/*
 * Where the job was found. This determines its state. explain_job() relies on the order: first the
 * ready jobs, then the other waiting jobs, then the rest.
 */
typedef enum JobLocation
{
	JOB_IN_READY,
	JOB_IN_BACKLOG,
	JOB_JOINING_GROUP, /* it joins the backlog of its group when this transaction commits */
	JOB_IN_DELAYED,
	JOB_IS_PENDING, /* its ticket is in delayed, without a time */
	JOB_IN_LEASE,
	JOB_IS_LOST,    /* it has a row, but neither a ticket nor a lease */
	JOB_IS_FINISHED /* it is a dead letter or in the history; see outcome */
} JobLocation;

typedef struct JobInfo
{
	int64 id;
	int64 token; /* of its lease, if the caller knows it; else 0 */
	JobLocation location;
	bool suspended; /* it waits for a signal, or with JOB_IS_PENDING in await() */
	JobOutcome outcome;
	int32 queue_id;
	QueueInfo *queue;        /* NULL: the queue was dropped */
	const text *enqueued_by; /* NULL: a role that manages the queue, or jobq */
	Datum values[NUM_JOB_COLUMNS];
	bool nulls[NUM_JOB_COLUMNS];
	TupleTableSlot *slot;     /* the job's row, or NULL; the values point into it */
	Ticket ticket;            /* if it is ready, delayed or pending */
	BacklogRow backlog_row;   /* if it is in the backlog of its group */
	TransactionId locker_xid; /* another transaction that has locked its ticket or backlog row */
	Lease lease;              /* if it is active */
	int lease_index;          /* of the job in the lease */
	const char *dead_reason;  /* why it is dead */
} JobInfo;

extern JobInfo *job_info_find(int64 id, Snapshot snapshot);
extern JobInfo *job_info_find_unchecked(int64 id, int64 token, Snapshot snapshot);
extern Datum job_info_live_state(int64 id, Snapshot snapshot);
extern bool job_info_may_read(const JobInfo *info);
extern void job_info_free(JobInfo *info);
extern const char *job_info_get_string(const JobInfo *info, int column);

#endif
