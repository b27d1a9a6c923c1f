/* related_jobs.h: bounded searches along the dependencies between jobs */
#ifndef JOBQ_RELATED_JOBS_H
#define JOBQ_RELATED_JOBS_H

#include "nodes/pg_list.h"
#include "utils/hsearch.h"

#include "store/store.h"

typedef struct RelatedJob
{
	int64 id;
	bool readable;   /* if false, nothing about the job may be shown */
	bool retained;   /* it is unfinished, dead or in the history */
	Outcome outcome; /* OUTCOME_NONE: unfinished */
	int32 queue_id;
	const char *name; /* or NULL */
	bool may_wait;    /* it is unfinished, and has had dependencies */

	/* Set by related_blockers(): the next job on the path back to where the search began. */
	struct RelatedJob *blocks;
} RelatedJob;

typedef struct RelatedSearch
{
	Snapshot snapshot;
	int walked; /* index entries read so far */
	HTAB *jobs; /* of RelatedJob */
	StoreTable *job;
	StoreTable *member;
	StoreTable *dependency;
	TupleTableSlot *slot;
	EndedSearch ended;
} RelatedSearch;

typedef enum Relationship
{
	RELATED_DEPENDENCIES,    /* in any state, including batch members and children */
	RELATED_DEPENDENTS,      /* in any state, including batch callbacks and parents */
	RELATED_FAILED,          /* dependencies of an unfinished job that did not complete */
	RELATED_FAILED_BLOCKING, /* the subset of those that it still waits for */
	RELATED_OLDEST_BLOCKING, /* all dependencies that it still waits for, oldest first */
	RELATED_NEWEST_BLOCKING  /* the same, newest first */
} Relationship;

extern void related_begin(RelatedSearch *search, Snapshot snapshot);
extern void related_end(RelatedSearch *search);
extern RelatedJob *related_job(RelatedSearch *search, int64 id);
extern bool related_collect(RelatedSearch *search, const RelatedJob *job, Relationship relationship,
							int limit, List **found);
extern List *related_blockers(RelatedSearch *search, RelatedJob *start, int limit, bool *complete);

#endif
