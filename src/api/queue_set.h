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
	text *names[JOBQ_MAX_DEQUEUE_QUEUES];
	int max_jobs
		[JOBQ_MAX_DEQUEUE_QUEUES]; /* for all queues of the name together; 0: leave them out */
	bool exact_names;              /* each name must be that of a queue */

	/* Set by queue_set_resolve(). */
	bool can_grow;     /* a queue that is created later can belong to the set */
	uint32 generation; /* installation_generation at that time */
	int nqueues;
	int capacity;
	QueueInfo **queues; /* in the order of their names */
	int *name_indexes;  /* for each queue, the position of its name */
} QueueSet;

extern void queue_set_from_name(QueueSet *set, text *name);
extern void queue_set_from_arg(QueueSet *set, FunctionCallInfo fcinfo, int argno);
extern void queue_set_resolve(QueueSet *set);
extern List *get_consumable_queues(FunctionCallInfo fcinfo, int argno);

#endif
