/* enqueue_unique.h: enqueues a job that has a unique key */
#ifndef JOBQ_ENQUEUE_UNIQUE_H
#define JOBQ_ENQUEUE_UNIQUE_H

#include "api/enqueue_template.h"

typedef enum Enqueued
{
	ENQUEUED_NOT_YET, /* the holder of the key has changed, so the key is looked up again */
	ENQUEUED_NEW,
	ENQUEUED_REPLACED,
	ENQUEUED_DUPLICATE
} Enqueued;

extern Enqueued enqueue_unique(const JobTemplate *t, JobInput *input);

#endif
