/* schedule_owner.h: check a schedule owner's privileges */
#ifndef JOBQ_SCHEDULE_OWNER_H
#define JOBQ_SCHEDULE_OWNER_H

extern void schedule_check_owner(const char *owner, int32 queue_id);

#endif
