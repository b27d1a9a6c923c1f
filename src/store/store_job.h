/* store_job.h: updates the rows of live jobs */
#ifndef JOBQ_STORE_JOB_H
#define JOBQ_STORE_JOB_H

#include "utils/jsonb.h"

#include "store/store.h"
#include "store/store_lease.h"

/* Why a worker has released a job that it could not run */
typedef enum WorkerLacks
{
	LACKS_NOTHING,
	LACKS_HANDLER,
	LACKS_TRANSACTION
} WorkerLacks;

/* How an unfinished job is leaving its lease */
typedef enum LeaseExit
{
	EXIT_UNSTARTED,
	EXIT_FAILED, /* including a crash */
	EXIT_YIELDED /* snoozed, suspended or continued as new */
} LeaseExit;

extern void store_job_set_returned(StoreTable *t, TupleTableSlot *job, const text *returned,
								   WorkerLacks lacked, TimestampTz since);
extern void store_job_set_crashes(StoreTable *t, TupleTableSlot *job, int crashes,
								  int extra_free_attempts);
extern void store_job_set_flag(StoreTable *t, TupleTableSlot *job, int column);
extern void store_job_replace_payload(StoreTable *t, TupleTableSlot *job, Datum payload);
extern void store_job_set_run_at(StoreTable *t, TupleTableSlot *job, TimestampTz run_at);
extern bool store_job_delete_leased(StoreTable *t, TupleTableSlot *job, int64 token);
extern void store_job_mark_left_lease(StoreTable *t, TupleTableSlot *job, const Lease *lease,
									  LeaseExit how);
extern void store_job_set_awaiting(StoreTable *t, TupleTableSlot *job, TimestampTz now);
extern void store_job_set_payload(TupleTableSlot *row, Datum payload, int64 size_bound);
extern void store_job_set_last_wait(StoreTable *t, TupleTableSlot *job, const text *wait);
extern void store_job_next_round(StoreTable *t, TupleTableSlot *job, const Jsonb *payload,
								 const Jsonb *headers);
extern int store_job_crash_count(StoreTable *t, Snapshot snapshot, int64 id, ItemPointer hint);

#endif
