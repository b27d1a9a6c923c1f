/* workers.h: draining a worker's group leases */
#ifndef JOBQ_WORKERS_H
#define JOBQ_WORKERS_H

#include "datatype/timestamp.h"

extern int64 worker_drain_step(text *worker, int step, TimestampTz requested_at);

#endif
