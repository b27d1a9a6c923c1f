/* related_jobs.h: bounded traversal of the job dependency graph */
#ifndef JOBQ_RELATED_JOBS_H
#define JOBQ_RELATED_JOBS_H

#include "nodes/pg_list.h"
#include "utils/hsearch.h"

#include "store/job_outcome.h"
#include "store/store.h"
#include "store/store_finished.h"

typedef struct RelatedJob
{
	int64 id;
	bool readable;      /* if false, nothing about the job may be shown */
	bool retained;      /* still stored as a live, dead or history row */
	JobOutcome outcome; /* OUTCOME_NONE if unfinished */
	int32 queue_id;
	const char *name;    /* NULL if unnamed or unknown */
	bool may_be_blocked; /* unfinished, and has had dependencies */

	/* Next job on the path back to the starting job. Set by related_jobs_find_blockers(). */
	struct RelatedJob *blocked_job;
} RelatedJob;

typedef struct RelatedJobSearch
{
	Snapshot snapshot;
	int nscanned;    /* index entries read so far */
	HTAB *job_cache; /* RelatedJob entries, keyed by job ID */
	StoreTable *job_table;
	StoreTable *member_table;
	StoreTable *dependency_table;
	TupleTableSlot *slot;
	FinishedJobLookup finished_lookup;
} RelatedJobSearch;

typedef enum JobRelationship
{
	RELATED_DEPENDENCIES,    /* all dependencies, including batch members and children */
	RELATED_DEPENDENTS,      /* all dependents, including batch callbacks and parents */
	RELATED_FAILED,          /* an unfinished job's dependencies that failed to complete */
	RELATED_FAILED_BLOCKING, /* failed dependencies that are still blocking the job */
	RELATED_OLDEST_BLOCKING, /* all blocking dependencies, oldest first */
	RELATED_NEWEST_BLOCKING  /* all blocking dependencies, newest first */
} JobRelationship;

extern void related_jobs_begin(RelatedJobSearch *search, Snapshot snapshot);
extern void related_jobs_end(RelatedJobSearch *search);
extern RelatedJob *related_jobs_lookup(RelatedJobSearch *search, int64 id);
extern bool related_jobs_collect(RelatedJobSearch *search, const RelatedJob *job,
								 JobRelationship relationship, int limit, List **found);
extern List *related_jobs_find_blockers(RelatedJobSearch *search, RelatedJob *start, int limit,
										bool *complete);

#endif
