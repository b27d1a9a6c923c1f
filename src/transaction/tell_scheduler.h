/* tell_scheduler.h: what a transaction announces to the scheduler when it commits */
#ifndef JOBQ_TELL_SCHEDULER_H
#define JOBQ_TELL_SCHEDULER_H

#include "shmem/shmem.h"

extern void tell_scheduler(TaskId task, TimestampTz when);
extern bool tell_scheduler_has(TaskId task);
extern bool tell_scheduler_committed(DbSlot *db);
extern void tell_scheduler_forget(void);

#endif
