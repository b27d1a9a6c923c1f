/* enqueue_unique.h: enqueues a job that has a unique key */
#ifndef JOBQ_ENQUEUE_UNIQUE_H
#define JOBQ_ENQUEUE_UNIQUE_H

#include "api/enqueue_template.h"

typedef enum EnqueueResult
{
	ENQUEUE_RETRY, /* the holder of the key has changed, so the key is looked up again */
	ENQUEUE_INSERTED,
	ENQUEUE_REPLACED,
	ENQUEUE_DUPLICATE
} EnqueueResult;

extern EnqueueResult enqueue_unique(const JobTemplate *tmpl, JobInput *input);

#endif
