/* scheduler_tasks.h: dispatching of the scheduler's tasks */
#ifndef JOBQ_SCHEDULER_TASKS_H
#define JOBQ_SCHEDULER_TASKS_H

#include "maintenance/task.h"

extern TimestampTz scheduler_tasks_run(TaskContext *task, bool *did_work);
extern TimestampTz scheduler_tasks_next_due(TaskContext *task);
extern void scheduler_tasks_undo(TaskContext *task);
extern void scheduler_tasks_interrupt(void);

#endif
