/* signal.h: the rows that say for which signals a job waits, and which it has got */
#ifndef JOBQ_SIGNAL_H
#define JOBQ_SIGNAL_H

#include "jobq.h"

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "store/store_step.h"

/* How a wait has ended. The table stores these letters; an open wait has null. */
typedef enum SignalOutcome
{
	SIGNAL_OPEN = 0,
	SIGNAL_CAME = 's',
	SIGNAL_TIMED_OUT = 't'
} SignalOutcome;

/* A row that this transaction has locked. */
typedef struct SignalRow
{
	int64 job_id;
	SignalKind kind;
	text *name;
	TimestampTz at; /* when it last changed */
	TimestampTz
		until; /* when the wait is over without a signal; DT_NOBEGIN: the job has not waited */
	SignalOutcome outcome;
	Jsonb *payload; /* of the signal; NULL: none */
	text *wait;     /* the last wait with any_of that has asked for the signal; NULL: none */
} SignalRow;

/* Returns true if signal_lock() has just created the row. It must be written or deleted then. */
static inline bool
signal_is_new(const SignalRow *row)
{
	return row->outcome == SIGNAL_OPEN && TIMESTAMP_IS_NOBEGIN(row->until) && row->wait == NULL;
}

extern void signal_lock(QueueInfo *queue, int64 job_id, SignalKind kind, text *name,
						SignalRow *row);
extern void signal_write(const SignalRow *row, int64 token);
extern void signal_delete(const SignalRow *row);
extern void signal_end_wait(SignalRow *wait, const SignalRow *first);
extern void signals_forget(int64 job_id);

#endif
