/* crash.h: per-job crash counting */
#ifndef JOBQ_CRASH_H
#define JOBQ_CRASH_H

#include "cache/queue_cache.h"
#include "jobs/transition.h"

extern void crash_record_for_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job,
								 const JobAttempt *attempt, JobFailure *failure);
extern void crash_record_later_job(JobTables *tables, QueueInfo *queue, TupleTableSlot *job);

#endif
