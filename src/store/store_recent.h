/* store_recent.h: reads the jobs that have finished lately, or a sample of them */
#ifndef JOBQ_STORE_RECENT_H
#define JOBQ_STORE_RECENT_H

#include "store/store.h"

/* Gets a row of the history, which stands for weight rows. */
typedef void (*RecentJobCallback)(TupleTableSlot *row, double weight, void *arg);

extern bool store_recent_foreach(Snapshot snapshot, int32 queue_id, TimestampTz since,
								 int max_pages, RecentJobCallback visit, void *arg);

#endif
