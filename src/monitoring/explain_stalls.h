/* explain_stalls.h: diagnoses unresponsive workers, hung jobs, and the jobs that they block */
#ifndef JOBQ_EXPLAIN_STALLS_H
#define JOBQ_EXPLAIN_STALLS_H

#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"

/* The silent workers, hung jobs and abandoned transactions found in a set of queues. */
typedef struct StallReport
{
	const QueueStats *stats; /* the queues that were checked */
	int nqueues;
	TimestampTz now;
	ReasonList list;
	List *job_counts; /* number of jobs held by each stall, parallel to list */
} StallReport;

extern void stalls_detect(StallReport *stalls, const QueueStats *stats, int n, TimestampTz now);
extern Reason *stalls_find_root_cause(StallReport *stalls, const QueueInfo *queue,
									  const char *reason_kind, const char *group_key);
extern void explain_stall(ReasonList *list, int first, DbSlot *db, QueueInfo *queue,
						  const char *group_key);

#endif
