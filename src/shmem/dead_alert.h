/* dead_alert.h: detects when a queue has too many dead letters */
#ifndef JOBQ_DEAD_ALERT_H
#define JOBQ_DEAD_ALERT_H

#include "shmem/shmem.h"

extern bool dead_alert_check(QueueSlot *slot, int threshold, int64 interval, int64 ndead,
							 TimestampTz now);

#endif
