/* enqueue_replace.h: enqueues a job with on_conflict => 'replace' */
#ifndef JOBQ_ENQUEUE_REPLACE_H
#define JOBQ_ENQUEUE_REPLACE_H

#include "jobq.h"

#include "api/enqueue_template.h"

extern bool enqueue_replace(const JobTemplate *t, JobInput *input);

#endif
