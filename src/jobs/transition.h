/*-------------------------------------------------------------------------
 *
 * transition.h
 *		State transitions: a job finishes, becomes a dead letter, or goes back to waiting.
 *
 * The caller must own the job. To own a waiting job, delete its ticket; to own an active job, lock
 * it while it still belongs to its lease. The caller must then read the job's row with a new
 * snapshot. Completing a job requires no prior lock, since deleting the row also locks it.
 *
 * These functions increment the counter for the job's new state. The caller is responsible for
 * decrementing the counter for the old state.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_TRANSITION_H
#define JOBQ_TRANSITION_H

#include "utils/jsonb.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/queue_cache.h"
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_job.h"
#include "store/store_lease.h"
#include "transaction/scheduler_request.h"

/* Header added to redriven jobs and to jobs sent to a dead-letter queue; see DeadJobOrigin */
#define ORIGIN_HEADER "jobq_origin"

/* Tables that transitions write to. They are opened on demand and closed by transition_end(). */
typedef struct JobTables
{
	StoreTable *job; /* opened by transition_begin() */
	StoreTable *ready;
	StoreTable *delayed;
	StoreTable *dead_letter;
	StoreTable *backlog;
	StoreTable *unique_window;
	StoreTable *history[NUM_TABLES - TABLE_HISTORY];
	int nhistory_buffered; /* number of rows waiting to be inserted into history_table */
	JobqTable history_table;
	TimestampTz now;
	TupleTableSlot *read_slots[STORE_BATCH_SIZE]; /* ring of slots for transition_read_job() */
	int next_read_slot;
	/* Batch history inserts? Safe only if all jobs are read with transition_read_job(). */
	bool batch_history;
} JobTables;

/* The attempt being finished. token is 0 if the job isn't running. */
typedef struct JobAttempt
{
	int64 token;
	/* The current attempt number. If the job isn't running, the number of attempts so far. */
	int32 number;
	TimestampTz leased_at;          /* lease start time */
	TimestampTz handler_started_at; /* in-database handler's start time, or 0 if none ran */
	int32 handler_attempts;         /* as in Lease */
	text *worker;
	Jsonb *result;
	/* True if the lease expired and this counted as a crash. The worker may still finish late. */
	bool lease_expired;
	/*
	 * True if the job was leased, but this run doesn't count as an attempt. In that case, "number"
	 * refers to the previous attempt.
	 */
	bool uncounted;
	/* Why a waiting job is being cancelled, unless someone called cancel(). */
	bool replaced;
	int64 failed_dependency;
} JobAttempt;

#define RETRY_IN_DEFAULT INT64CONST(-1)

/* Why an attempt failed, and how to handle the failure */
typedef struct JobFailure
{
	const text *error;    /* error text, or NULL */
	const char *reason;   /* value for jobq.dead_letters.reason, if the job isn't retried */
	int64 retry_in_usecs; /* retry delay, or RETRY_IN_DEFAULT for the queue's backoff */
	bool retryable;       /* if false, mark the job dead even if attempts remain */
	bool crashed;         /* crash_record_for_job() has counted the attempt as a crash */
	bool is_free_attempt; /* the attempt doesn't count toward max_attempts */
} JobFailure;

/*
 * Details of a dead job. When the job is redriven or copied to a dead-letter queue, they are stored
 * in the jobq_origin header.
 */
typedef struct DeadJobOrigin
{
	const char *queue_name;
	int64 job_id;
	int32 attempts;
	const char *reason;
	const text *error; /* error text, or NULL */
	TimestampTz died_at;
} DeadJobOrigin;

typedef enum JobFailResult
{
	FAIL_RETRY,
	FAIL_DEAD,
	/* The job was marked dead because its TTL would have expired before the retry. */
	FAIL_EXPIRED,
	FAIL_BLOCKED
} JobFailResult;

extern void transition_begin(JobTables *tables);
extern void transition_end(JobTables *tables);
extern JobAttempt attempt_from_lease(const Lease *lease, int position);
extern TupleTableSlot *transition_read_job(JobTables *tables, Snapshot snapshot, int64 job_id,
										   ItemPointer hint);
extern bool transition_finish(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
							  JobOutcome outcome, const JobAttempt *attempt);
extern void transition_expire(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
							  int32 attempts);
extern bool transition_cancel_outgoing(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
									   const JobAttempt *attempt, const text *error);
extern void transition_complete_dead(JobTables *tables, QueueInfo *queue, TupleTableSlot *dead,
									 const JobAttempt *attempt);
extern const text *transition_truncate_error(const text *error);
extern JobFailResult transition_fail(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
									 const JobAttempt *attempt, const JobFailure *failure,
									 TimestampTz *retry_at);
extern void transition_set_release_reason(JobTables *tables, TupleTableSlot *job,
										  const JobAttempt *attempt, const text *reason,
										  WorkerLacks lacked, TimestampTz since);
extern void transition_to_waiting(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								  int32 attempt, TimestampTz visible_at, bool suspended);

/* Shorthand for transition_to_waiting() with suspended = false. */
static inline void
transition_requeue(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, int32 attempt,
				   TimestampTz visible_at)
{
	transition_to_waiting(tables, queue, job, attempt, visible_at, false);
}

/* If a requeued job has a TTL, ask the scheduler to check it at its expiry time. */
static inline void
transition_schedule_expiry(TupleTableSlot *job)
{
	bool isnull;
	Datum expires = slot_datum(job, Anum_job_expires, &isnull);

	if (!isnull)
		scheduler_request_task(TASK_EXPIRE_JOBS, DatumGetTimestampTz(expires));
}

/*
 * Has the job's TTL expired as of *now? If *now is 0, it is set to the current time when first
 * needed. A loop thus reads the clock at most once, and not at all if no job has a TTL.
 */
static inline bool
job_ttl_expired(TupleTableSlot *job, TimestampTz *now)
{
	bool isnull;
	Datum expires = slot_datum(job, Anum_job_expires, &isnull);

	if (likely(isnull))
		return false;
	if (*now == 0)
		*now = clock_now();
	return DatumGetTimestampTz(expires) <= *now;
}

extern void transition_record_lost_job(QueueInfo *queue, int64 job_id);
extern bool transition_delete(JobTables *tables, QueueInfo *queue, TupleTableSlot *job);
extern Datum transition_add_origin_header(Datum headers, bool isnull, const DeadJobOrigin *source);

#endif
