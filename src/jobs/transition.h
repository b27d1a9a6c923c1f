/*-------------------------------------------------------------------------
 *
 * transition.h
 *		State transitions: a job finishes, becomes a dead letter, or goes back to waiting.
 *
 * The caller of these functions must own the job: its transaction has deleted the job's ticket, or
 * has locked the job in its lease. A completion needs no lock, because it deletes the row. The
 * caller has read the job's row with a snapshot that it took after that. The functions write the
 * rows and note the counters of the job's new state. The caller notes the counter of the old state.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_TRANSITION_H
#define JOBQ_TRANSITION_H

#include "utils/jsonb.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/queue_cache.h"
#include "store/store.h"
#include "transaction/scheduler_request.h"

/*
 * The tables that a transition can write. They are opened when they are first needed, and
 * transition_end() closes them.
 */
typedef struct JobTables
{
	StoreTable *job; /* opened by transition_begin() */
	StoreTable *ready;
	StoreTable *delayed;
	StoreTable *dead_letter;
	StoreTable *backlog;
	StoreTable *unique_window;
	StoreTable *history[NUM_TABLES - TABLE_HISTORY];
	int nhistory_buffered; /* history rows that are not written yet, all for history_table */
	JobqTable history_table;
	TimestampTz now;
	TupleTableSlot *read_slots[STORE_BATCH_SIZE]; /* used by transition_read_job() in turn */
	int next_read_slot;
	/* The caller reads jobs only with transition_read_job(). So history rows can be batched. */
	bool batch_history;
} JobTables;

/* The attempt that ends, or none if token is 0. */
typedef struct JobAttempt
{
	int64 token;
	int32 number;          /* its number; without a token, the number of attempts counted so far */
	TimestampTz leased_at; /* when the lease began */
	TimestampTz handler_started_at; /* when the handler began; 0: no handler has run the job */
	text *worker;
	Jsonb *result;
	bool lease_expired; /* it has crashed, but its token can still complete the job */
	bool uncounted;     /* it has a token but does not count, so attempt is the previous number */
} JobAttempt;

#define RETRY_IN_DEFAULT INT64CONST(-1)

/* Why an attempt has failed, and what happens to the job then. */
typedef struct JobFailure
{
	const text *error;    /* NULL: none */
	const char *reason;   /* for the column jobq.dead_letters.reason, if the job dies */
	int64 retry_in_usecs; /* microseconds, or RETRY_IN_DEFAULT for the backoff of the queue */
	bool retryable;       /* false: the job dies, even if attempts are left */
	bool crashed;         /* crash_record() has counted the attempt as a crash */
	bool is_free_attempt; /* and this crash uses no attempt */
} JobFailure;

/* How a job has died. This is in its headers after a redrive, and in those of its report. */
typedef struct DeadJobOrigin
{
	const char *queue_name;
	int64 job_id;
	int32 attempts;
	const char *reason;
	const text *error; /* NULL: none */
	TimestampTz died_at;
} DeadJobOrigin;

typedef enum FailResult
{
	FAIL_RETRY,
	FAIL_DEAD,
	FAIL_EXPIRED, /* dead, because it would expire before its next attempt */
	FAIL_BLOCKED
} FailResult;

extern void transition_begin(JobTables *tables);
extern void transition_end(JobTables *tables);
extern JobAttempt attempt_from_lease(const Lease *lease, int position);
extern TupleTableSlot *transition_read_job(JobTables *tables, Snapshot snapshot, int64 job_id,
										   ItemPointer hint);
extern bool transition_finish(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
							  JobOutcome outcome, const JobAttempt *attempt);
extern bool transition_cancel_outgoing(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
									   const JobAttempt *attempt, const text *error);
extern void transition_complete_dead(JobTables *tables, QueueInfo *queue, TupleTableSlot *dead,
									 const JobAttempt *attempt);
extern const text *transition_truncate_error(const text *error);
extern FailResult transition_fail(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								  const JobAttempt *attempt, const JobFailure *failure,
								  TimestampTz *retry_at);
extern void transition_set_release_reason(JobTables *tables, TupleTableSlot *job,
										  const JobAttempt *attempt, const text *reason,
										  bool no_handler, TimestampTz since);
extern void transition_to_waiting(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								  int32 attempt, TimestampTz visible_at, bool suspended);

/* Does the same for a job that is not suspended. */
static inline void
transition_requeue(JobTables *tables, QueueInfo *queue, TupleTableSlot *job, int32 attempt,
				   TimestampTz visible_at)
{
	transition_to_waiting(tables, queue, job, attempt, visible_at, false);
}

/* For a job that waits again: announces to the scheduler when its time to live ends. */
static inline void
transition_schedule_expiry(TupleTableSlot *job)
{
	bool isnull;
	Datum expires = slot_datum(job, Anum_job_expires, &isnull);

	if (!isnull)
		scheduler_request_task(TASK_EXPIRE_JOBS, DatumGetTimestampTz(expires));
}

/*
 * Returns true if the job's time to live is over. *now is the time to compare with. If it is 0, the
 * function reads the clock and stores the time there, so that a loop reads the clock once, and only
 * if one of its jobs has a time to live.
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
