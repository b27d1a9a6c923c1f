/* problem_scan.h: state and helpers that the checks of problems() share */
#ifndef JOBQ_PROBLEM_SCAN_H
#define JOBQ_PROBLEM_SCAN_H

#include "nodes/pg_list.h"

#include "cache/spi.h"
#include "monitoring/explain_stalls.h"
#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"
#include "shmem/worker_reports.h"

/* Working state for one problems() call. */
typedef struct ProblemScan
{
	DbSlot *db;
	TimestampTz now;
	int64 min_wait;    /* don't report waits shorter than this (microseconds) */
	QueueStats *stats; /* one entry per queue that the user can monitor */
	int nqueues;
	Datum queue_ids;     /* int4 array of those queues' IDs */
	bool has_cool_downs; /* true if any of those queues may have a group in cool-down */
	int64 npending;      /* total pending and suspended jobs in those queues */
	WorkerReport *workers;
	int nworkers;
	StallReport stalls;
	SpiScope scope;
	ReasonList list;
	List *dead_jobs; /* ProblemJobLinks for dead jobs that we have reported */
} ProblemScan;

extern Reason *last_problem(ProblemScan *scan);
extern List *link_job_to_problem(List *jobs, int64 job_id, int problem);
extern int find_problem_for_job(const List *jobs, int64 job_id);
extern const int64 *problem_query_ids(uint64 row, int column, int *n);
extern void problem_attach_dead_job(ProblemScan *scan, int64 job_id, const char *error);
extern uint64 run_problem_query(ProblemScan *scan, SpiStatement *statement, TimestampTz time);
extern void set_problem_details(ProblemScan *scan, uint64 row);
extern void problem_attach_error(Reason *problem, uint64 row, int column);

#endif
