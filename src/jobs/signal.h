/* signal.h: the rows that say for which signals a job waits, and which it has got */
#ifndef JOBQ_SIGNAL_H
#define JOBQ_SIGNAL_H

#include "jobq.h"

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

#include "cache/queue_cache.h"

/* How a wait has ended. The table stores these letters; an open wait has null. */
typedef enum SignalOutcome
{
	SIGNAL_OPEN = 0,
	SIGNAL_CAME = 's',
	SIGNAL_TIMED_OUT = 't'
} SignalOutcome;

typedef struct SignalRow
{
	TimestampTz
		until; /* when the wait is over without a signal; DT_NOBEGIN: the job has not waited */
	SignalOutcome outcome;
	Jsonb *payload; /* of the signal; NULL: none */
} SignalRow;

extern void signal_lock(QueueInfo *queue, int64 job_id, text *name, SignalRow *row);
extern void signal_write(int64 job_id, int64 token, text *name, const SignalRow *row);
extern void signal_delete(int64 job_id, text *name);
extern void signals_forget(int64 job_id);

#endif
