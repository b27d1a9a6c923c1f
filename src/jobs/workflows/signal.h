/* signal.h: stores the signals sent to a job, and matches them to the job's waits */
#ifndef JOBQ_SIGNAL_H
#define JOBQ_SIGNAL_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"
#include "utils/snapshot.h"

#include "cache/queue_cache.h"

/* Outcome of a wait. The letters are stored in the table; SIGNAL_WAITING is stored as null. */
typedef enum SignalOutcome
{
	SIGNAL_WAITING = 0,
	SIGNAL_RECEIVED = 's',
	SIGNAL_TIMED_OUT = 't'
} SignalOutcome;

/* A job's request to wait for a signal */
typedef struct SignalWait
{
	int64 job_id;
	text *name;
	Datum *signal_names; /* text Datums naming the signals that satisfy the wait */
	int nsignal_names;
	bool any_of; /* include the signal's name in the result? */
	TimestampTz started_at;
	TimestampTz deadline;   /* when the wait times out */
	TimestampTz checked_at; /* see signal_peek_outcome() */
	SignalOutcome outcome;
	Jsonb *result; /* NULL if there is none */
} SignalWait;

extern void signals_lock_inbox(QueueInfo *queue, int64 job_id);
extern bool signals_try_lock_inbox(int64 job_id);
extern bool signal_append(int32 queue_id, int64 job_id, text *name, const Jsonb *payload,
						  text *unique_key, TimestampTz now);
extern bool signal_matches_wait(const SignalWait *wait, const text *name, TimestampTz received_at);
extern bool signal_get_current_wait(Snapshot snapshot, int64 job_id, SignalWait *wait);
extern SignalOutcome signal_peek_outcome(SignalWait *wait);
extern void signal_register_wait(int32 queue_id, int64 token, SignalWait *wait, bool has_inbox);
extern void signal_answer_last_wait(int32 queue_id, int64 job_id, int64 token);
extern void signals_end_round(int64 job_id);
extern void signals_redrive(QueueInfo *queue, int64 job_id, bool reset_waits);

#endif
