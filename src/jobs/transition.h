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
#include "transaction/tell_scheduler.h"

/*
 * The tables that a transition can write. They are opened when they are first needed, and
 * transition_end() closes them.
 */
typedef struct JobTables
{
	StoreTable *job; /* opened by transition_begin() */
	StoreTable *ready;
	StoreTable *delayed;
	StoreTable *dead;
	StoreTable *backlog;
	StoreTable *window;
	StoreTable *history[NUM_TABLES - TABLE_HISTORY];
	int nhistory; /* history rows that are not written yet, all for history_table */
	JobqTable history_table;
	TimestampTz now;
	TupleTableSlot *read_slots[STORE_BATCH]; /* used by transition_read_job() in turn */
	int next_read;
	/* The caller reads jobs only with transition_read_job(). So history rows can be batched. */
	bool batched;
} JobTables;

/* The attempt that ends, or none if token is 0. */
typedef struct Attempt
{
	int64 token;
	int32 attempt;       /* its number; without a token, the number of attempts counted so far */
	TimestampTz started; /* when the lease began */
	TimestampTz began;   /* when the handler began; 0: no handler has run the job */
	text *worker;
	Jsonb *result;
	bool expired;   /* it has crashed, but its token can still complete the job */
	bool uncounted; /* it has a token but does not count, so attempt is the previous number */
} Attempt;

#define RETRY_IN_DEFAULT INT64CONST(-1)

/* Why an attempt has failed, and what happens to the job then. */
typedef struct Failure
{
	const text *error;  /* NULL: none */
	const char *reason; /* for the column jobq.dead_letters.reason, if the job dies */
	int64 retry_in;     /* microseconds, or RETRY_IN_DEFAULT for the backoff of the queue */
	bool retry;         /* false: the job dies, even if attempts are left */
	bool crashed;       /* crash_count() has counted the attempt as a crash */
	bool is_free;       /* and this crash uses no attempt */
} Failure;

/* How a job has died. This is in its headers after a redrive, and in those of its report. */
typedef struct Origin
{
	const char *queue;
	int64 job_id;
	int32 attempts;
	const char *reason;
	const text *error; /* NULL: none */
	TimestampTz died;
} Origin;

typedef enum FailResult
{
	FAIL_RETRY,
	FAIL_DEAD,
	FAIL_OUTDATED, /* dead, because it would expire before its next attempt */
	FAIL_BLOCKED
} FailResult;

extern void transition_begin(JobTables *r);
extern void transition_end(JobTables *r);
extern Attempt transition_attempt(const Lease *lease, int position);
extern TupleTableSlot *transition_read_job(JobTables *r, Snapshot snapshot, int64 job_id,
										   ItemPointer hint);
extern bool transition_finish(JobTables *r, QueueInfo *queue, TupleTableSlot *job, Outcome outcome,
							  const Attempt *attempt);
extern bool transition_leave(JobTables *r, QueueInfo *queue, TupleTableSlot *job,
							 const Attempt *attempt, const text *error);
extern void transition_complete_dead(JobTables *r, QueueInfo *queue, TupleTableSlot *dead,
									 const Attempt *attempt);
extern const text *transition_cut_error(const text *error);
extern FailResult transition_fail(JobTables *r, QueueInfo *queue, TupleTableSlot *job,
								  const Attempt *attempt, const Failure *failure,
								  TimestampTz *retry_at);
extern void transition_write_reason(JobTables *r, TupleTableSlot *job, const Attempt *attempt,
									const text *reason, bool no_handler, TimestampTz since);
extern void transition_wait(JobTables *r, QueueInfo *queue, TupleTableSlot *job, int32 attempt,
							TimestampTz visible_at, bool suspended);

/* Does the same for a job that is not suspended. */
static inline void
transition_requeue(JobTables *r, QueueInfo *queue, TupleTableSlot *job, int32 attempt,
				   TimestampTz visible_at)
{
	transition_wait(r, queue, job, attempt, visible_at, false);
}

/* For a job that waits again: announces to the scheduler when its time to live ends. */
static inline void
transition_note_expiry(TupleTableSlot *job)
{
	bool isnull;
	Datum expires = slot_datum(job, Anum_job_expires, &isnull);

	if (!isnull)
		tell_scheduler(TASK_EXPIRE_JOBS, DatumGetTimestampTz(expires));
}

/*
 * Returns true if the job's time to live is over. *now is the time to compare with. If it is 0, the
 * function reads the clock and stores the time there, so that a loop reads the clock once, and only
 * if one of its jobs has a time to live.
 */
static inline bool
transition_job_expired(TupleTableSlot *job, TimestampTz *now)
{
	bool isnull;
	Datum expires = slot_datum(job, Anum_job_expires, &isnull);

	if (likely(isnull))
		return false;
	if (*now == 0)
		*now = clock_now();
	return DatumGetTimestampTz(expires) <= *now;
}

extern void transition_lost(QueueInfo *queue, int64 job_id);
extern bool transition_delete(JobTables *r, QueueInfo *queue, TupleTableSlot *job);
extern Datum transition_origin_headers(Datum headers, bool isnull, const Origin *from);

#endif
