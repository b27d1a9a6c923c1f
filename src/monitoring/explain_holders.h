/* explain_holders.h: diagnoses unresponsive workers, hung jobs, and the jobs that they block */
#ifndef JOBQ_EXPLAIN_HOLDERS_H
#define JOBQ_EXPLAIN_HOLDERS_H

#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"

/* The silent workers, hung jobs and abandoned transactions of some queues. */
typedef struct Holders
{
	const QueueStats *stats; /* of these queues */
	int n;
	TimestampTz now;
	ReasonList list;
	List *jobs; /* for each of the list, how many jobs it holds */
} Holders;

extern void holders_find(Holders *holders, const QueueStats *stats, int n, TimestampTz now);
extern Reason *holders_cause(Holders *holders, const QueueInfo *queue, const char *obstacle,
							 const char *group_key);
extern void explain_holder(ReasonList *list, int first, DbSlot *db, QueueInfo *queue,
						   const char *group_key);

#endif
