/* queue_set.h: the queues that a list of names and patterns stands for */
#ifndef JOBQ_QUEUE_SET_H
#define JOBQ_QUEUE_SET_H

#include "fmgr.h"
#include "nodes/pg_list.h"

#include "base/limits.h"
#include "cache/queue_cache.h"

typedef struct QueueSet
{
	int nnames;
	text *names[JOBQ_MAX_ANY_QUEUES];
	int max_jobs[JOBQ_MAX_ANY_QUEUES]; /* for all queues of the name together; 0: leave them out */
	bool literal;                      /* each name must be that of a queue */

	/* Set by queue_set_resolve(). */
	bool open;      /* a queue that is created later can belong to the set */
	uint32 changes; /* installation_changes at that time */
	int n;
	int capacity;
	QueueInfo **queues; /* in the order of their names */
	int *name_of;       /* for each queue, the position of its name */
} QueueSet;

extern void queue_set_of_name(QueueSet *set, text *name);
extern void queue_set_of_arg(QueueSet *set, FunctionCallInfo fcinfo, int argno);
extern void queue_set_resolve(QueueSet *set);
extern List *queue_set_consumable(FunctionCallInfo fcinfo, int argno);

#endif
