/* oldest_lease.h: finds each queue's longest-running job */
#ifndef JOBQ_OLDEST_LEASE_H
#define JOBQ_OLDEST_LEASE_H

#include "monitoring/queue_stats.h"

extern void oldest_lease_find(QueueStats *stats, int n);

#endif
