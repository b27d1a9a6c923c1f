/* store_recent.h: reads the jobs that have finished lately, or a sample of them */
#ifndef JOBQ_STORE_RECENT_H
#define JOBQ_STORE_RECENT_H

#include "store/store.h"

/* Gets a row of the history, which stands for weight rows. */
typedef void (*RecentVisitor)(TupleTableSlot *row, double weight, void *arg);

extern bool store_recent_visit(Snapshot snapshot, int32 queue_id, TimestampTz since, int max_pages,
							   RecentVisitor visit, void *arg);

#endif
