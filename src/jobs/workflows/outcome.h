/* outcome.h: records job outcomes for dependent jobs */
#ifndef JOBQ_OUTCOME_H
#define JOBQ_OUTCOME_H

#include "utils/jsonb.h"

#include "cache/queue_cache.h"
#include "jobs/workflows/dependency.h"
#include "store/store.h"

/*
 * A new row is kept for this long in any case, because the scheduler cannot see dependents that are
 * not committed yet. A transaction relies on a row that has half of this time left.
 */
#define OUTCOME_KEPT USECS_PER_HOUR

/* Searches for dependencies, and the one found last. Start with zeros, end with outcome_close(). */
typedef struct OutcomeSearch
{
	Outcome outcome; /* OUTCOME_NONE: the job is live, and has not died */
	int32 queue_id;
	bool mine;          /* it is live, and the current transaction has written its row */
	OutcomeRow row;     /* for outcome_details(); valid until the next search */
	bool only_reads;    /* set by a caller that has had the outcomes kept before */
	bool always_copies; /* set by a caller that cannot rely on the rows of others */
	StoreTable *job;
	StoreTable *kept;
	EndedSearch ended;
} OutcomeSearch;

extern NoteList named_jobs;

/* Returns true if a job or dead letter has a header of this name. */
static inline bool
outcome_has_header(TupleTableSlot *job, int headers_column, const char *name)
{
	bool isnull;
	Datum datum = slot_datum(job, headers_column, &isnull);
	Jsonb *headers = isnull ? NULL : DatumGetJsonbP(datum);
	JsonbValue buffer;

	return headers && JB_ROOT_IS_OBJECT(headers) &&
		   getKeyJsonValueFromContainer(&headers->root, name, strlen(name), &buffer) != NULL;
}

extern TimestampTz outcome_check_at(TaskId task);
extern void outcome_dismiss(TupleTableSlot *dead);
extern void outcome_note(QueueInfo *queue, TupleTableSlot *job, TimestampTz now, Outcome outcome,
						 const Jsonb *result, const text *error);
extern void outcome_note_deleted(QueueInfo *queue, int64 job_id, bool was_dead);
extern void outcome_change_error(TupleTableSlot *dead, const text *error);
extern TimestampTz outcome_held_until(DbSlot *db);
extern void outcome_keep(StoreTable **kept, const DependencyNote *note);
extern void outcome_keep_for_waiters(bool prepare);
extern void outcome_keep_deleted(TupleTableSlot *history);
extern bool outcome_find(OutcomeSearch *search, Snapshot snapshot, int64 job_id);
extern void outcome_revive(QueueInfo *queue, TupleTableSlot *dead);
extern void outcome_skip_past_deaths(int64 job_id, int64 from_job);
extern void outcome_note_named(int64 job_id, int32 queue_id);
extern bool outcome_has_uncommitted_dependents(int32 queue_id);
extern void outcome_renew_named(bool prepare);
extern void outcome_close(OutcomeSearch *search);

#endif
