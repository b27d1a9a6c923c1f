/* oldest_job.h: finds the job of a queue that has waited longest for a worker */
#ifndef JOBQ_OLDEST_JOB_H
#define JOBQ_OLDEST_JOB_H

#include "monitoring/queue_stats.h"

extern void oldest_job_find(QueueStats *stats, int n, TimestampTz cutoff);

#endif
