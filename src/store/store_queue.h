/* store_queue.h: finds the rows that belong to one queue */
#ifndef JOBQ_STORE_QUEUE_H
#define JOBQ_STORE_QUEUE_H

#include "utils/array.h"

#include "store/store.h"

/* A scan of one queue's rows in a table. Each fetch overwrites the slot. */
typedef struct QueueScan
{
	TupleTableSlot *slot;
	StoreScan index_scan;
	StoreFullScan *full_scan; /* used instead if the table has no index on queue_id */
	int queue_column;         /* column that the full scan filters on */
	int32 queue_id;
} QueueScan;

extern void store_queue_scan_begin(QueueScan *scan, StoreTable *t, Snapshot snapshot,
								   int32 queue_id);
extern bool store_queue_scan_next(QueueScan *scan);
extern void store_queue_scan_end(QueueScan *scan);
extern ArrayBuildState *store_id_list_create(void);
extern void store_id_list_append(ArrayBuildState *ids, Datum id);
extern void store_queue_collect_job_ids(Snapshot snapshot, int32 queue_id, ArrayBuildState *ids);

#endif
