/* outcome.h: records job outcomes for dependent jobs */
#ifndef JOBQ_OUTCOME_H
#define JOBQ_OUTCOME_H

#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "jobs/workflows/dependency.h"
#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_finished.h"
#include "store/store_outcome.h"

/*
 * Minimum lifetime of an outcome row. A row that looks unused to the scheduler may still be needed
 * by an uncommitted dependent. If a transaction commits more than half this time after referencing
 * a job, it rechecks the job's outcome first.
 */
#define OUTCOME_RETENTION_USECS USECS_PER_HOUR

/* State and results of outcome_find(). Zero-initialize; call outcome_lookup_close() when done. */
typedef struct OutcomeLookup
{
	JobOutcome outcome; /* OUTCOME_NONE if the job is live */
	int32 queue_id;
	bool is_own_job; /* the job is live, and our transaction wrote its row */
	OutcomeRow row;  /* the finished job's details; valid until the next lookup */
	/* Input: if true, only look up the outcome, and never write to jobq_internal.outcome. */
	bool read_only;
	/* Input: if true, insert a new outcome row even if the job already has one. */
	bool force_outcome_copy;
	StoreTable *job_table;
	StoreTable *outcome_table;
	FinishedJobLookup finished_lookup;
} OutcomeLookup;

extern DeferredList referenced_jobs;

/* Does the job or dead letter have a header with this name? */
static inline bool
job_has_header(TupleTableSlot *job, int headers_column, const char *name)
{
	bool isnull;
	Datum datum = slot_datum(job, headers_column, &isnull);
	Jsonb *headers = isnull ? NULL : DatumGetJsonbP(datum);
	JsonbValue buffer;

	return headers && JB_ROOT_IS_OBJECT(headers) &&
		   getKeyJsonValueFromContainer(&headers->root, name, strlen(name), &buffer) != NULL;
}

extern TimestampTz outcome_schedule_cleanup(TaskId task);
extern void outcome_record_dismissal(TupleTableSlot *dead);
extern void outcome_record_finished_job(QueueInfo *queue, TupleTableSlot *job, TimestampTz started,
										TimestampTz now, JobOutcome outcome, const Jsonb *result,
										const text *error);
extern void outcome_record_deletion(QueueInfo *queue, int64 job_id, bool was_dead);
extern void outcome_update_error(TupleTableSlot *dead, const text *error);
extern TimestampTz outcome_retain_until(DbSlot *db);
extern void outcome_save(StoreTable **table, const DependencyAction *action);
extern void outcome_precommit(bool prepare);
extern void outcome_save_before_delete(TupleTableSlot *history);
extern bool outcome_find(OutcomeLookup *lookup, Snapshot snapshot, int64 job_id);
extern void outcome_record_revival(QueueInfo *queue, TupleTableSlot *dead);
extern void outcome_ignore_earlier_failures(int64 job_id, int64 from_job);
extern void outcome_record_reference(int64 job_id, int32 queue_id);
extern bool outcome_has_uncommitted_dependents(int32 queue_id);
extern void outcome_renew_referenced(bool prepare);
extern void outcome_lookup_close(OutcomeLookup *lookup);

#endif
