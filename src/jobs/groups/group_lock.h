/* group_lock.h: locking of groups at pre-commit */
#ifndef JOBQ_GROUP_LOCK_H
#define JOBQ_GROUP_LOCK_H

#include "storage/lockdefs.h"

#include "jobs/groups/group_ticket.h"

extern bool group_lock_queue(int32 queue_id, LOCKMODE mode, bool wait);
extern void group_lock_acquire(GroupCommitState *state, GroupCommitEntry *group);
extern int64 group_get_seq_bound(int32 queue_id, int64 group_id);
extern void group_lock_begin_reconcile(GroupCommitState *state, GroupCommitEntry *group);
extern bool group_lock_block_joins(GroupCommitState *state, GroupCommitEntry *group);
extern void group_lock_end_reconcile(GroupCommitEntry *group);

#endif
