/* crash.h: counts the crashes of jobs */
#ifndef JOBQ_CRASH_H
#define JOBQ_CRASH_H

#include "cache/queue_cache.h"
#include "jobs/transition.h"

extern void crash_count(JobTables *r, QueueInfo *queue, TupleTableSlot *job, const Attempt *attempt,
						Failure *failure);
extern void crash_count_follower(JobTables *r, QueueInfo *queue, TupleTableSlot *job);

#endif
