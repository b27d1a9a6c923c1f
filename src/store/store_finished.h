/* store_finished.h: looks up finished jobs */
#ifndef JOBQ_STORE_FINISHED_H
#define JOBQ_STORE_FINISHED_H

#include "store/job_outcome.h"
#include "store/store.h"

/* State for looking up finished jobs, including the most recent result. */
typedef struct FinishedJobLookup
{
	JobOutcome outcome;
	int32 queue_id;
	text *enqueued_by; /* may be NULL; valid until the next lookup */
	JobqTable found_in;
	TupleTableSlot *row;                 /* valid until the next lookup */
	StoreTable *open_tables[NUM_TABLES]; /* opened on demand */
} FinishedJobLookup;

extern JobOutcome store_finished_find(FinishedJobLookup *lookup, Snapshot snapshot, int64 job_id);
extern void store_finished_close(FinishedJobLookup *lookup);

#endif
