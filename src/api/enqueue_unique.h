/* enqueue_unique.h: enqueueing a job that has a unique key */
#ifndef JOBQ_ENQUEUE_UNIQUE_H
#define JOBQ_ENQUEUE_UNIQUE_H

#include "api/enqueue_template.h"

typedef enum EnqueueResult
{
	ENQUEUE_RETRY, /* the key owner changed; repeat the lookup */
	ENQUEUE_INSERTED,
	ENQUEUE_REPLACED,
	ENQUEUE_DUPLICATE
} EnqueueResult;

extern EnqueueResult enqueue_unique(const JobTemplate *tmpl, JobInput *input);

#endif
