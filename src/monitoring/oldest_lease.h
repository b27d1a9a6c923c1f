/* oldest_lease.h: finds the job of a queue that has run longest */
#ifndef JOBQ_OLDEST_LEASE_H
#define JOBQ_OLDEST_LEASE_H

#include "monitoring/queue_stats.h"

extern void oldest_lease_find(QueueStats *stats, int n);

#endif
