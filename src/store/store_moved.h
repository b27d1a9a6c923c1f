/* store_moved.h: the rows of jobq.moved_job */
#ifndef JOBQ_STORE_MOVED_H
#define JOBQ_STORE_MOVED_H

#include "jobq.h"

#include "store/store.h"

extern int32 store_moved_from(Snapshot snapshot, int64 job_id);
extern void store_moved_write(TupleTableSlot *job, int32 to_queue);
extern void store_moved_restore(TupleTableSlot *job);
extern bool store_moved_delete(int64 job_id);

#endif
