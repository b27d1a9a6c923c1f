/* recent_dead_jobs.h: groups a queue's dead jobs by error kind */
#ifndef JOBQ_RECENT_DEAD_JOBS_H
#define JOBQ_RECENT_DEAD_JOBS_H

#include "datatype/timestamp.h"

#include "store/store.h"

/* The most frequent error kinds get a summary each, and the rest are merged into the last one. */
#define MAX_ERROR_SUMMARIES 3

/* Parameters for scanning dead jobs. */
typedef struct DeadJobScan
{
	StoreTable *dead_table;
	Snapshot snapshot;
	TimestampTz cutoff;  /* jobs that died before this are old, and are counted separately */
	int max_recent_jobs; /* number of recent dead jobs to read in the first pass */
	int max_jobs_per_error_kind; /* maximum jobs to count per error kind in the second pass */
	const int64 *excluded_ids;   /* sorted array of job IDs to ignore */
	int nexcluded;
} DeadJobScan;

typedef struct ErrorSummary
{
	int njobs;           /* 0 if this summary is unused */
	bool capped;         /* njobs is only a lower bound */
	int64 latest_job_id; /* the job that failed most recently */
	int nids;
	int64 *ids;                  /* up to max_recent_jobs job IDs, excluding outdated jobs */
	bool ids_truncated;          /* ids may be incomplete */
	TimestampTz first_failed_at; /* earliest failure, or 0 if unknown */
	TimestampTz last_failed_at;  /* latest failure */
	char *error;                 /* first line of the latest error */
	char *error_kind;            /* normalized error; see store_error_kind() */
	bool mixed_kinds;            /* several error kinds were merged into this summary */
} ErrorSummary;

extern bool recent_dead_jobs_exist(const DeadJobScan *search, int32 queue_id);
extern void recent_dead_jobs_summarize(const DeadJobScan *search, int32 queue_id,
									   ErrorSummary summaries[MAX_ERROR_SUMMARIES]);
extern ErrorSummary old_dead_jobs_summarize(const DeadJobScan *search, int32 queue_id);

#endif
