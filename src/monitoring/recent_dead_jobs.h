/* recent_dead_jobs.h: a queue's most recent dead letters, by error */
#ifndef JOBQ_RECENT_DEAD_JOBS_H
#define JOBQ_RECENT_DEAD_JOBS_H

#include "datatype/timestamp.h"

#include "store/store.h"

/* The most frequent errors are causes of their own. All others are the last cause together. */
#define MAX_ERROR_SUMMARIES 3

/* Which dead letters count. */
typedef struct DeadJobScan
{
	StoreTable *dead_table;
	Snapshot snapshot;
	int max_recent;            /* read this many of a queue's latest ones first */
	int max_per_kind;          /* if there are more, count up to this many of each error kind */
	const int64 *excluded_ids; /* not those with these ids, which are sorted */
	int nexcluded;
} DeadJobScan;

typedef struct ErrorSummary
{
	int njobs;           /* 0: there is no such cause */
	bool capped;         /* jobs is a lower bound */
	int64 latest_job_id; /* the id of the last one that died */
	int nids;
	int64 *ids;                  /* up to DeadJobScan.max of those that are not outdated */
	bool ids_truncated;          /* ids may be incomplete */
	TimestampTz first_failed_at; /* when the first of them died; 0: unknown */
	TimestampTz last_failed_at;  /* when the last of them died */
	char *error;                 /* the first line of the latest error */
	char *error_kind;            /* the kind of that error */
	bool mixed_kinds;            /* the errors are not all of one kind */
} ErrorSummary;

extern bool recent_dead_jobs_exist(const DeadJobScan *search, int32 queue_id);
extern void recent_dead_jobs_summarize(const DeadJobScan *search, int32 queue_id,
									   ErrorSummary summaries[MAX_ERROR_SUMMARIES]);

#endif
