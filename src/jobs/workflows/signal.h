/* signal.h: stores the signals sent to a job, and matches them to the job's waits */
#ifndef JOBQ_SIGNAL_H
#define JOBQ_SIGNAL_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"
#include "utils/snapshot.h"

#include "cache/queue_cache.h"

/* How a wait has ended. The table stores these letters; an open wait has null. */
typedef enum SignalOutcome
{
	SIGNAL_OPEN = 0,
	SIGNAL_CAME = 's',
	SIGNAL_TIMED_OUT = 't'
} SignalOutcome;

/* A wait of a job for a signal. */
typedef struct SignalWait
{
	int64 job_id;
	text *name;
	Datum *names; /* of the signals that can answer it, as texts */
	int nnames;
	bool any_of; /* the answer also has the name of the signal */
	TimestampTz started;
	TimestampTz until; /* its deadline */
	SignalOutcome outcome;
	Jsonb *answer; /* NULL: none */
} SignalWait;

extern void signals_lock(QueueInfo *queue, int64 job_id);
extern bool signals_try_lock(int64 job_id);
extern bool signal_append(int32 queue_id, int64 job_id, text *name, const Jsonb *payload,
						  text *unique_key, TimestampTz now);
extern bool signal_answers(const SignalWait *wait, const text *name, TimestampTz came);
extern bool signal_current_wait(Snapshot snapshot, int64 job_id, SignalWait *wait);
extern SignalOutcome signal_foresee(SignalWait *wait);
extern void signal_wait(int32 queue_id, int64 token, SignalWait *wait, bool has_inbox);
extern void signals_redrive(QueueInfo *queue, int64 job_id, bool forget_waits);

#endif
