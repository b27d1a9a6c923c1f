/* job_info.h: look up a single job's details */
#ifndef JOBQ_JOB_INFO_H
#define JOBQ_JOB_INFO_H

#include "cache/queue_cache.h"
#include "store/job_outcome.h"
#include "store/store_group.h"
#include "store/store_lease.h"
#include "store/store_ticket.h"

/* Result columns of job(). */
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
	JOB_ROUND,
	NUM_JOB_COLUMNS
};

/*
 * Where a job was found, which determines its state. explain_job() depends on the order of these
 * values: ready jobs first, then other waiting jobs, then the rest.
 */
typedef enum JobLocation
{
	JOB_IN_READY,
	JOB_IN_BACKLOG,
	JOB_JOINING_GROUP, /* will join its group's backlog when this transaction commits */
	JOB_IN_DELAYED,
	JOB_IS_PENDING, /* has a ticket in the delayed table, with no due time */
	JOB_IN_LEASE,
	JOB_IS_LOST,    /* has a job row, but neither a ticket nor a lease */
	JOB_IS_FINISHED /* dead or in the history; see JobInfo.outcome */
} JobLocation;

typedef struct JobInfo
{
	int64 id;
	int64 token; /* lease token supplied by the caller, or 0 */
	JobLocation location;

	/* True if the job is waiting for a signal or, when location is JOB_IS_PENDING, in await(). */
	bool suspended;
	JobOutcome outcome;
	int32 queue_id;
	QueueInfo *queue;        /* NULL if the queue was dropped */
	const text *enqueued_by; /* NULL if enqueued by a queue manager or by jobq itself */
	Datum values[NUM_JOB_COLUMNS];
	bool nulls[NUM_JOB_COLUMNS];
	TupleTableSlot *slot;        /* the job's tuple, or NULL; values[] points into it */
	Ticket ticket;               /* valid if the job is ready, delayed or pending */
	BacklogRow backlog_row;      /* valid if the job is in a group backlog */
	TransactionId locker_xid;    /* other transaction locking the ticket or backlog row, if any */
	Lease lease;                 /* valid if the job is active */
	int lease_index;             /* the job's position in the lease */
	const char *attempts_source; /* see attempts_source(); NULL if the job is in the history */
	const char *dead_reason;     /* dead_letter.reason, if the job is dead */
	bool replaced;               /* the job was cancelled because a newer one took its key */
	int64 failed_dependency;     /* the dependency that got the job cancelled, or 0 */
} JobInfo;

extern JobInfo *job_info_find(int64 id, Snapshot snapshot);
extern JobInfo *job_info_find_unchecked(int64 id, int64 token, Snapshot snapshot);
extern Datum job_info_live_state(int64 id, Snapshot snapshot);
extern bool job_info_may_read(const JobInfo *info);
extern void job_info_free(JobInfo *info);
extern const char *job_info_get_string(const JobInfo *info, int column);

#endif
