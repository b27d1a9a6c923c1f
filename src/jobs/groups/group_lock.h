/* group_lock.h: the locks that a commit takes for a group */
#ifndef JOBQ_GROUP_LOCK_H
#define JOBQ_GROUP_LOCK_H

#include "storage/lockdefs.h"

#include "jobs/groups/group_ticket.h"

extern bool group_lock_queue(int32 queue_id, LOCKMODE mode, bool wait);
extern void group_lock(BacklogCommit *c, GroupWork *g);
extern int64 group_lock_bound(int32 queue_id, int64 group_id);
extern void group_lock_begin_settling(BacklogCommit *c, GroupWork *g);
extern bool group_lock_close(BacklogCommit *c, GroupWork *g);
extern void group_lock_end_settling(GroupWork *g);

#endif
