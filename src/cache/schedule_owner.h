/* schedule_owner.h: whether the role of a schedule may enqueue its jobs */
#ifndef JOBQ_SCHEDULE_OWNER_H
#define JOBQ_SCHEDULE_OWNER_H

extern void schedule_check_owner(const char *owner, int32 queue_id);

#endif
