/* problems.h: reports conditions that block jobs or need attention */
#ifndef JOBQ_PROBLEMS_H
#define JOBQ_PROBLEMS_H

#include "nodes/pg_list.h"

#include "monitoring/queue_stats.h"
#include "monitoring/reason.h"

typedef struct ProblemCount
{
	const char *queue; /* empty for a database-wide problem */
	const char *kind;
	const char *severity;
	int nproblems;
} ProblemCount;

extern List *problems_count(DbSlot *db);
extern void problems_explain_group(ReasonList *list, QueueStats *stats);

#endif
