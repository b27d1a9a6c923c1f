/* related_jobs.h: bounded searches along the dependencies between jobs */
#ifndef JOBQ_RELATED_JOBS_H
#define JOBQ_RELATED_JOBS_H

#include "nodes/pg_list.h"
#include "utils/hsearch.h"

#include "store/store.h"

typedef struct RelatedJob
{
	int64 id;
	bool readable;      /* if false, nothing about the job may be shown */
	bool retained;      /* it is unfinished, dead or in the history */
	JobOutcome outcome; /* OUTCOME_NONE: unfinished */
	int32 queue_id;
	const char *name;    /* or NULL */
	bool may_be_blocked; /* it is unfinished, and has had dependencies */

	/* Set by related_jobs_find_blockers(): the next job on the path back to where the search began. */
	struct RelatedJob *blocked_job;
} RelatedJob;

typedef struct RelatedJobSearch
{
	Snapshot snapshot;
	int nscanned;    /* index entries read so far */
	HTAB *job_cache; /* of RelatedJob */
	StoreTable *job_table;
	StoreTable *member_table;
	StoreTable *dependency_table;
	TupleTableSlot *slot;
	FinishedJobLookup finished_lookup;
} RelatedJobSearch;

typedef enum JobRelationship
{
	RELATED_DEPENDENCIES,    /* in any state, including batch members and children */
	RELATED_DEPENDENTS,      /* in any state, including batch callbacks and parents */
	RELATED_FAILED,          /* dependencies of an unfinished job that did not complete */
	RELATED_FAILED_BLOCKING, /* the subset of those that it still waits for */
	RELATED_OLDEST_BLOCKING, /* all dependencies that it still waits for, oldest first */
	RELATED_NEWEST_BLOCKING  /* the same, newest first */
} JobRelationship;

extern void related_jobs_begin(RelatedJobSearch *search, Snapshot snapshot);
extern void related_jobs_end(RelatedJobSearch *search);
extern RelatedJob *related_jobs_lookup(RelatedJobSearch *search, int64 id);
extern bool related_jobs_collect(RelatedJobSearch *search, const RelatedJob *job,
								 JobRelationship relationship, int limit, List **found);
extern List *related_jobs_find_blockers(RelatedJobSearch *search, RelatedJob *start, int limit,
										bool *complete);

#endif
