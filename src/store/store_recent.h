/* store_recent.h: reads or samples recently finished jobs */
#ifndef JOBQ_STORE_RECENT_H
#define JOBQ_STORE_RECENT_H

#include "store/store.h"

/* Called for each sampled history row. weight is the number of rows that it represents. */
typedef void (*RecentJobCallback)(TupleTableSlot *row, double weight, void *arg);

extern bool store_recent_foreach_job(Snapshot snapshot, int32 queue_id, TimestampTz since,
									 int max_pages, RecentJobCallback visit, void *arg);

#endif
