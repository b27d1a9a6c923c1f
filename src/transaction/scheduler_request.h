/* scheduler_request.h: scheduler task requests that are deferred until commit */
#ifndef JOBQ_SCHEDULER_REQUEST_H
#define JOBQ_SCHEDULER_REQUEST_H

#include "shmem/shmem.h"

extern void scheduler_request_task(TaskId task, TimestampTz when);
extern bool scheduler_request_exists(TaskId task);
extern bool scheduler_request_at_commit(DbSlot *db);
extern void scheduler_request_reset(void);

#endif
