/* oldest_job.h: finds each queue's longest-waiting ready job */
#ifndef JOBQ_OLDEST_JOB_H
#define JOBQ_OLDEST_JOB_H

#include "monitoring/queue_stats.h"

extern void oldest_job_find(QueueStats *stats, int n, TimestampTz cutoff);

#endif
