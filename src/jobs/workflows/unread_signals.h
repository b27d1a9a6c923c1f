/* unread_signals.h: reporting the signals that a completed job has not read */
#ifndef JOBQ_UNREAD_SIGNALS_H
#define JOBQ_UNREAD_SIGNALS_H

#include "cache/queue_cache.h"
#include "store/store_step.h"

extern void unread_signals_report(const QueueInfo *queue, int64 job_id, int32 attempt,
								  RetainedStepData *retained);

#endif
